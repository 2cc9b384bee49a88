//! Schedules the flushes of a log and reports them to its partition.
//!
//! Flushes run one at a time, on the directory's disk threads or through its journal. Each covers
//! everything appended before it starts. Invariant: an append that needs a flush is followed by the
//! report of one, which never covers offsets that were truncated in the meantime.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::messages::FromLog;
use super::{LogActor, Ownership};
use milena_storage::journal::ENTRY_BYTES_MAX;
use milena_storage::{Flushed, Log, StorageError};
use milena_wire::model::{CONSUMER_OFFSETS, Offset, SHARE_GROUP_STATE};
use milena_wire::record::BatchHeader;

/// The delay before retrying a flush that hit the limit on open files.
const FLUSH_RETRY: Duration = Duration::from_millis(100);
/// The base sequence with which a coordinator marks a batch that each replica must flush, whatever
/// the topic's flush policy. The field has no other meaning in a batch without a producer.
pub(crate) const FLUSH_SEQUENCE: i32 = -2;

/// The flush state of one log.
#[derive(Default)]
pub(super) struct FlushState {
    /// Whether [`FLUSH_SEQUENCE`] applies. Clients must not be able to force flushes.
    is_coordinator_log: bool,
    /// Whether a mirror's copy is being promoted, which cannot be undone.
    pub(super) is_sealing: bool,
    in_progress: bool,
    /// A flush was requested while another was running or the log was on a disk thread. It starts
    /// afterwards.
    pub(super) wanted: bool,
    /// The timer for `flush.ms`.
    pub(super) timer: Option<SpawnHandle>,
    /// The partition is waiting for a flush up to this offset.
    owed: Option<Offset>,
    /// The number of truncations. A flush that began before one does not cover the records appended
    /// after it.
    truncations: u64,
}

impl FlushState {
    pub(super) fn new(log: &Log) -> FlushState {
        let name = log.directory().file_name().and_then(|name| name.to_str());
        let topic = name.and_then(|name| Some(name.rsplit_once('-')?.0));
        FlushState {
            is_coordinator_log: matches!(topic, Some(CONSUMER_OFFSETS | SHARE_GROUP_STATE)),
            ..FlushState::default()
        }
    }

    /// Whether each replica must flush this batch, whatever the topic's flush policy.
    pub(super) fn is_requested_by(&self, header: &BatchHeader) -> bool {
        self.is_sealing || self.is_coordinator_log && header.base_sequence == FLUSH_SEQUENCE
    }
}

impl LogActor {
    pub(super) fn arm_flush_timer(&mut self, ctx: &mut Context<Self>) {
        let Ok(after) = u64::try_from(self.config.flush_ms) else {
            return;
        };
        if self.config.flush_ms == i64::MAX || self.flush.timer.is_some() {
            return;
        }
        self.flush.timer = Some(ctx.run_later(Duration::from_millis(after), |actor, ctx| {
            actor.flush.timer = None;
            actor.start_flush(ctx);
        }));
    }

    /// Starts a flush on a disk thread. It covers all appends so far (group commit).
    pub(super) fn start_flush(&mut self, ctx: &mut Context<Self>) {
        let Ownership::Here(log) = &mut self.ownership else {
            self.flush.wanted = true;
            return;
        };
        self.flush.wanted = self.flush.in_progress;
        if self.flush.in_progress {
            return;
        }
        let has_policy =
            self.config.flush_messages < i64::MAX.unsigned_abs() || self.config.flush_ms < i64::MAX;
        let is_small = has_policy && (1..=ENTRY_BYTES_MAX).contains(&log.unflushed_bytes());
        if is_small && !self.retired && self.device.journal().is_open() {
            log.join_journal();
        }
        let Some(job) = log.flush_job() else {
            let left = log.unflushed_messages() > 0;
            let upto = log.recovery_point();
            match log.refuse_if_poisoned() {
                Err(error) => self.fail(&error),
                Ok(()) if left => {
                    ctx.run_later(FLUSH_RETRY, LogActor::start_flush);
                }
                // The cleaner or a directory move has already flushed it.
                Ok(()) => self.notify_flushed(upto),
            }
            return;
        };
        self.flush.in_progress = true;
        let device = Arc::clone(&self.device);
        let small_at = is_small.then(|| self.clock.now());
        self.bytes_unflushed = 0;
        let in_flight = self.device.count_in_flight(&mut self.dirty);
        let seconds = self.device.metrics().log_flush_seconds.clone();
        let truncations = self.flush.truncations;
        let run = async move {
            let begun = tokio::time::Instant::now();
            let result = device.flush(job, small_at).await;
            seconds.observe(begun.elapsed().as_secs_f64());
            drop(in_flight);
            (result, device)
        };
        ctx.spawn(
            run.into_actor(self)
                .map(move |(result, device), actor, ctx| {
                    actor.flush.in_progress = false;
                    if !Arc::ptr_eq(&device, &actor.device) {
                        // The log has moved in the meantime, and the move flushed all of it.
                        return actor.start_flush(ctx);
                    }
                    match result {
                        Ok(Ok(flushed)) => actor.flushed(flushed, truncations, ctx),
                        // A directory could not be opened, so no flush has failed.
                        Ok(Err(StorageError::TooManyFiles { .. })) => {
                            ctx.run_later(FLUSH_RETRY, LogActor::start_flush);
                        }
                        Ok(Err(error)) => {
                            actor.with_log(Log::flush_failed);
                            actor.fail(&error);
                        }
                        Err(failure) => actor.handle_job_failure(failure, ctx),
                    }
                }),
        );
    }

    fn flushed(&mut self, flushed: Flushed, truncations: u64, ctx: &mut Context<Self>) {
        let end = flushed.upto;
        let gauges = Arc::clone(&self.gauges);
        self.with_log(move |log: &mut Log| {
            log.flushed(&flushed);
            gauges.set_recovery_point(log.recovery_point());
        });
        self.trim_cache();
        if truncations != self.flush.truncations {
            return self.start_flush(ctx);
        }
        if let Some(partition) = &self.partition {
            partition.do_send(FromLog::OnDisk(end));
        }
        self.flush.owed = self.flush.owed.filter(|owed| *owed > end);
        if self.flush.wanted {
            self.start_flush(ctx);
        }
    }

    /// Drops the older part of the log from the page cache, if that is configured. Compacted and
    /// tiered logs are exempt, because the broker itself reads their closed segments again.
    fn trim_cache(&mut self) {
        let is_read_again = self.config.compacts || self.local_retention.is_some();
        if let Some(bytes) = self.device.cached_bytes().filter(|_| !is_read_again)
            && let Ownership::Here(log) = &mut self.ownership
            && let Some(trim) = log.cache_trim(bytes, self.clock.wall())
        {
            self.device.threads().run_unwatched(move || trim.run());
        }
    }

    /// Notifies a waiting partition that nothing is left to flush.
    fn notify_flushed(&mut self, upto: Offset) {
        if self.flush.owed.take().is_some()
            && let Some(partition) = &self.partition
        {
            partition.do_send(FromLog::OnDisk(upto));
        }
    }

    /// Accounts for appended batches. `owed` is the offset up to which the partition needs a flush.
    /// Call this after reporting the batches, so that the partition sees them before their flush.
    pub(super) fn count_for_flush(
        &mut self,
        bytes: usize,
        owed: Option<Offset>,
        rolled: bool,
        ctx: &mut Context<Self>,
    ) {
        self.flush.owed = self.flush.owed.max(owed);
        self.count_for_write_back(bytes, owed.is_some() || rolled, ctx);
    }

    /// Accounts for a truncation to `end`, and flushes again if the partition is still waiting.
    pub(super) fn count_truncation(&mut self, end: Offset, ctx: &mut Context<Self>) {
        self.flush.truncations += 1;
        self.flush.owed = self.flush.owed.map(|owed| owed.min(end));
        if self.flush.owed.is_some() {
            self.start_flush(ctx);
        }
    }

    /// Starts a flush if `at_once` is set or enough bytes are dirty. Early write-back keeps the
    /// kernel from throttling the arbiter.
    fn count_for_write_back(&mut self, bytes: usize, at_once: bool, ctx: &mut Context<Self>) {
        self.bytes_unflushed += bytes as u64;
        self.device.count_written(&mut self.dirty, bytes as u64);
        if at_once || self.bytes_unflushed >= self.device.write_back_bytes() {
            self.start_flush(ctx);
        } else {
            self.arm_flush_timer(ctx);
        }
    }
}

/// Flushes the log on the calling thread, and returns whether all its records are durable.
pub(super) fn flush_now(log: &mut Log) -> bool {
    match log.flush_job().map(|job| job.run()) {
        Some(Ok(flushed)) => log.flushed(&flushed),
        Some(Err(StorageError::TooManyFiles { .. })) | None => {}
        // The next append or flush takes the partition offline.
        Some(Err(error)) => {
            log::error!("{error}");
            log.flush_failed();
        }
    }
    log.unflushed_messages() == 0
}
