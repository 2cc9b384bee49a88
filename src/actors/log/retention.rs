//! Applies retention to a log, together with its other periodic work.
//!
//! Invariants: only a leader applies the topic's limits, and a follower deletes what is below its
//! leader's log start offset. Nothing expires by age while the node's clock is in doubt.

use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::device::Device;
use super::lifecycle::unlink_later;
use super::messages::FromLog;
use super::tiering::LocalRetention;
use super::{LogActor, publish_gauges};
use crate::deletion_hold::{Cause, Permit, decide};
use crate::runtime::clock::Clock;
use milena_replication::Role;
use milena_storage::{DeletedFiles, Expiry, Log, StorageError};
use milena_wire::model::Offset;

/// The maximum segments that one disk job deletes. Each needs a flush, and appends wait for the
/// job.
const SEGMENTS_PER_JOB_MAX: usize = 16;

/// Deletes expired segments, expires idle producers and closes idle files. Replies when done.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ApplyRetention {
    /// Records at or above it are not deleted.
    pub high_watermark: Offset,
}

/// Only deletes expired segments. Replies when done.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DeleteSegments(pub(crate) Urgency);

/// How much a deletion does beyond whole segments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    None,
    /// Some disk is full, so a leader applies its limits to single batches.
    ExpireBatches,
    /// This disk is full, so it also frees part of a segment.
    Trim {
        checkpointed: Offset,
    },
}

/// Expires idle producers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpireProducers;

impl Handler<ExpireProducers> for LogActor {
    type Result = ();

    fn handle(&mut self, _: ExpireProducers, _: &mut Context<Self>) {
        if let Ok(permit) = self.device.hold().permit(Cause::IdleState, self.clock)
            && !self.retired
        {
            self.with_log(move |log| log.expire_producers(permit.time()));
        }
    }
}

impl Handler<ApplyRetention> for LogActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, request: ApplyRetention, ctx: &mut Context<Self>) -> Self::Result {
        let permit = self.device.hold().permit(Cause::IdleState, self.clock);
        let is_idle = !std::mem::replace(&mut self.written_to, false);
        let gauges = Arc::clone(&self.gauges);
        let hanging = Arc::clone(&self.hanging);
        // A copy can end in the middle of an old transaction.
        let idle_ms =
            (self.leads() && !self.is_mirroring).then_some(self.config.hanging_transaction_ms);
        let maintain = move |log: &mut Log| {
            if let Ok(now) = permit.map(Permit::time) {
                gauges.set_hanging_transaction(hanging.check(log, idle_ms, now));
                log.expire_producers(now);
            }
            super::repair::rebuild_indexes(log);
            if is_idle && let Err(error) = log.close_idle() {
                log::warn!("could not close the files of an idle log: {error}");
            }
        };
        self.delete_segments(
            request.high_watermark,
            Urgency::None,
            Box::new(maintain),
            ctx,
        )
    }
}

impl Handler<DeleteSegments> for LogActor {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        DeleteSegments(urgency): DeleteSegments,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        self.delete_segments(self.gauges.high_watermark(), urgency, Box::new(|_| {}), ctx)
    }
}

/// One disk job of retention.
struct Deletion {
    device: Arc<Device>,
    local: Option<Arc<LocalRetention>>,
    leads: bool,
    urgency: Urgency,
    clock: Clock,
    high_watermark: Offset,
}

impl Deletion {
    fn run(&self, log: &mut Log) -> Vec<DeletedFiles> {
        log.advance_high_watermark(self.high_watermark);
        let mut result = self.attempt(log);
        let has_deleted = result.as_ref().is_ok_and(|files| !files.is_empty());
        if !has_deleted && log.is_deletion_blocked() && self.device.space().release_reserve() {
            result = self.attempt(log);
        }
        let deleted = result.unwrap_or_else(|error| {
            // A full disk is reported by itself, and is retried every few seconds.
            if !self.device.needs_space() {
                log::warn!("retention failed and will be retried: {error}");
            }
            self.device.fail_if_device(&error);
            Vec::new()
        });
        log_deleted_segments(log, &deleted);
        deleted
    }

    fn attempt(&self, log: &mut Log) -> Result<Vec<DeletedFiles>, StorageError> {
        let job_end = log.end_of_oldest(SEGMENTS_PER_JOB_MAX);
        let limit = job_end.map_or(self.high_watermark, |end| end.min(self.high_watermark));
        // The job may have waited for its thread, so the decision is made here.
        let facts = self.device.hold().facts(self.clock);
        if let Some(retention) = &self.local {
            let permit = decide(Cause::UploadedSegments, facts);
            return permit.map_or(Ok(Vec::new()), |permit| {
                retention.apply(log, permit.time(), limit)
            });
        }
        let leads = self.leads;
        // Without a permit, the segments below the log start offset are still deleted.
        let expiry =
            match [Cause::Size { leads }, Cause::Age { leads }].map(|cause| decide(cause, facts)) {
                [Ok(_), Ok(_)] => Expiry::SizeAndAge,
                [Ok(_), Err(_)] => Expiry::Size,
                [Err(_), _] => Expiry::None,
            };
        let now = facts.wall;
        let deleted = log.delete_expired(now, limit, expiry)?;
        if self.urgency == Urgency::None || !deleted.is_empty() {
            return Ok(deleted);
        }
        let level = self.device.space().measure()?;
        // The full disk may be a follower's, whose floor is assumed to be the same.
        let free_bytes = level.when_full().copied_bytes_max();
        log.expire_batches(now, self.high_watermark, expiry, free_bytes)?;
        let Urgency::Trim { checkpointed } = self.urgency else {
            return Ok(deleted);
        };
        let free_bytes = level.copied_bytes_max();
        log.trim(now, checkpointed.min(self.high_watermark), free_bytes)
    }
}

impl LogActor {
    fn leads(&self) -> bool {
        self.leadership.is_some_and(|it| it.role == Role::Leader)
    }

    /// Deletes the segments that are due, and runs `then` in the same disk job.
    fn delete_segments(
        &mut self,
        high_watermark: Offset,
        urgency: Urgency,
        then: Box<dyn FnOnce(&mut Log) + Send>,
        ctx: &mut Context<Self>,
    ) -> ResponseFuture<()> {
        if self.retired {
            return Box::pin(std::future::ready(()));
        }
        let deletion = Deletion {
            device: Arc::clone(&self.device),
            local: self.local_retention.clone(),
            leads: self.leads(),
            urgency,
            clock: self.clock,
            high_watermark,
        };
        let gauges = Arc::clone(&self.gauges);
        let (reply, result) = oneshot::channel();
        let job = move |log: &mut Log| {
            let start = log.log_start_offset();
            let deleted = deletion.run(log);
            then(log);
            publish_gauges(log, &gauges);
            // If the actor has stopped, the next start removes the files.
            let _ = reply.send((deleted, log.log_start_offset() > start));
        };
        self.on_disk_thread(job, ctx);
        let delay = self.file_delete_delay();
        let device = Arc::clone(&self.device);
        let partition = self.partition.clone();
        let actor = ctx.address();
        Box::pin(async move {
            let (deleted, has_moved) = result.await.unwrap_or_default();
            let count = deleted.len();
            if let Some(partition) = partition.filter(|_| has_moved || count > 0) {
                partition.do_send(FromLog::SegmentsDeleted);
            }
            if count > 0 {
                device.metrics().segments_deleted.inc_by(count as u64);
                milena_net::spawn(unlink_later(deleted, device, delay));
            }
            if count >= SEGMENTS_PER_JOB_MAX {
                // A log whose actor has stopped needs no retention.
                let _ = actor.send(DeleteSegments(urgency)).await;
            }
        })
    }
}

/// Logs one line for all segments that a retention run deleted from a log.
fn log_deleted_segments(log: &Log, deleted: &[DeletedFiles]) {
    let (Some(first), Some(last)) = (deleted.first(), deleted.last()) else {
        return;
    };
    let mut reasons: Vec<&str> = Vec::new();
    for reason in deleted.iter().map(|deleted| deleted.reason.as_str()) {
        if reasons.last() != Some(&reason) {
            reasons.push(reason);
        }
    }
    log::info!(
        "{}: deleted {} segments of {} bytes, from {} to {}, because of {}; the local log starts at {}",
        log.directory().display(),
        deleted.len(),
        deleted.iter().map(|deleted| deleted.size).sum::<u64>(),
        first.base_offset,
        last.base_offset,
        reasons.join(" and "),
        log.log_start_offset()
    );
}
