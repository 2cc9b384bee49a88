//! When a log's files are put on the device, and what the partition hears of it.
//!
//! Used by the log's actor. A flush runs on the directory's disk threads, one at a time, and
//! everything appended until it starts shares it. Invariant: the partition is told that the log is on
//! disk up to an offset only after it was told of what lies before it, and never of offsets that were
//! given back meanwhile.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::messages::FromLog;
use super::{LogActor, Ownership};
use milena_storage::{Flushed, Log};
use milena_wire::model::Offset;

/// How long a flush waits that found too many files open.
const FLUSH_RETRY: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Default)]
pub(super) struct FlushState {
    under_way: bool,
    /// Asked for while one was under way or the log was away: started as soon as that is over.
    pub(super) wanted: bool,
    /// `flush.ms` runs.
    pub(super) timer: Option<SpawnHandle>,
    /// The partition waits to hear that the log is on disk up to here.
    owed: Option<Offset>,
    /// How often the log was cut back: a flush from before says nothing of what came after it.
    truncations: u64,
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

    /// Flushes on a disk thread. Everything appended until it starts shares it: group commit.
    pub(super) fn start_flush(&mut self, ctx: &mut Context<Self>) {
        let Ownership::Here(log) = &mut self.ownership else {
            self.flush.wanted = true;
            return;
        };
        self.flush.wanted = self.flush.under_way;
        if self.flush.under_way {
            return;
        }
        let Some(job) = log.flush_job() else {
            let (left, upto) = (log.unflushed_messages() > 0, log.recovery_point());
            match log.refuse_if_poisoned() {
                Err(error) => self.fail(&error),
                Ok(()) if left => {
                    ctx.run_later(FLUSH_RETRY, LogActor::start_flush);
                }
                // The cleaner flushed it, or a move did.
                Ok(()) => self.tell_on_disk(upto),
            }
            return;
        };
        self.flush.under_way = true;
        let device = Arc::clone(&self.device);
        let threads = device.threads().clone();
        let on_its_way = self
            .device
            .count_on_its_way(std::mem::take(&mut self.bytes_unflushed));
        let seconds = self.device.metrics().log_flush_seconds.clone();
        let truncations = self.flush.truncations;
        let run = async move {
            let begun = tokio::time::Instant::now();
            let result = threads.run(move || job.run()).await;
            seconds.observe(begun.elapsed().as_secs_f64());
            drop(on_its_way);
            result
        };
        ctx.spawn(run.into_actor(self).map(move |result, actor, ctx| {
            actor.flush.under_way = false;
            if !Arc::ptr_eq(&device, &actor.device) {
                // The log has moved meanwhile, and all of it was flushed where it is now.
                return actor.start_flush(ctx);
            }
            match result {
                Ok(Ok(flushed)) => actor.flushed(flushed, truncations, ctx),
                Ok(Err(error)) => {
                    actor.with_log(Log::flush_failed);
                    actor.fail(&error);
                }
                Err(_) => actor.lose(ctx),
            }
        }));
    }

    fn flushed(&mut self, flushed: Flushed, truncations: u64, ctx: &mut Context<Self>) {
        let (end, gauges) = (flushed.upto, Arc::clone(&self.gauges));
        self.with_log(move |log: &mut Log| {
            log.flushed(&flushed);
            gauges.set_recovery_point(log.recovery_point());
        });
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

    /// Nothing is left to flush: tells so if somebody waits for it.
    fn tell_on_disk(&mut self, upto: Offset) {
        if self.flush.owed.take().is_some()
            && let Some(partition) = &self.partition
        {
            partition.do_send(FromLog::OnDisk(upto));
        }
    }

    /// Batches were written; up to `owed` the partition waits for the disk. Said behind what it is told
    /// of them: it must not hear of the flush before it hears of the batches.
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

    /// The log was cut back and ends there. What is owed of the rest is flushed anew.
    pub(super) fn count_truncation(&mut self, end: Offset, ctx: &mut Context<Self>) {
        self.flush.truncations += 1;
        self.flush.owed = self.flush.owed.map(|owed| owed.min(end));
        if self.flush.owed.is_some() {
            self.start_flush(ctx);
        }
    }

    /// Has a disk thread write back early, so that the kernel never has to stop this arbiter for it;
    /// or at once.
    fn count_for_write_back(&mut self, bytes: usize, at_once: bool, ctx: &mut Context<Self>) {
        self.bytes_unflushed += bytes as u64;
        if at_once || self.bytes_unflushed >= self.device.write_back_bytes() {
            self.start_flush(ctx);
        } else {
            self.arm_flush_timer(ctx);
        }
    }
}
