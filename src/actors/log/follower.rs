//! The follower operations of a log: appending the leader's batches, and truncating.
//!
//! Sent by the partition actor, also on a leader that copies from a mirror's source.
//!
//! Invariants: an operation runs only in the leader epoch for which it
//! was decided, fetched batches are appended only at the offset from which they were fetched, and
//! a rejected operation changes nothing.

use std::ops::Range;
use std::sync::Arc;

use actix::prelude::*;

use super::free_space::Writer;
use super::lifecycle::unlink_later;
use super::messages::{
    FollowPromotion, FollowerReply, FromLog, LeadMirror, NotFollowed, ReadPosition, Replicate,
    Replicated, Truncate, transactions_of,
};
use super::truncation::Truncator;
use super::truncation_checkpoint::resuming;
use super::{LogActor, Ownership, Queued, publish_gauges, writer_of};
use crate::runtime::gather::Slot;

use milena_replication::{Leadership, Role, Transactions};
use milena_storage::{AppendError, DeletedFiles, Log, StorageError};
use milena_telemetry::record_metrics::AppendedRecords;
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::record::{BatchHeader, batches};

/// A queued log operation whose result is reported to the partition in queue order.
pub(super) type Step = Box<dyn FnOnce(&mut Log) -> StepResult + Send>;

/// The result of a [`Step`].
pub(super) enum StepResult {
    Led(LeaderEpoch, Offset),
    /// These offsets must be flushed now.
    FlushOwed(Range<Offset>),
    /// The log ends at this offset.
    Position(Offset, Slot<FollowerReply>),
    Refused(NotFollowed, Slot<FollowerReply>),
    Failed(StorageError, Slot<FollowerReply>),
    Replicated {
        result: Result<milena_storage::Replicated, AppendError>,
        replicated: Replicated,
        unflushed_messages: u64,
        /// The segments of an emptied log that was restarted for these batches.
        deleted: Vec<DeletedFiles>,
    },
    Truncated {
        result: Result<Vec<DeletedFiles>, StorageError>,
        end: Offset,
        transactions: Transactions,
        slot: Slot<FollowerReply>,
    },
}

impl LogActor {
    pub(super) fn follows_in(&self, epoch: LeaderEpoch) -> bool {
        let role = if self.is_mirroring {
            Role::Leader
        } else {
            Role::Follower
        };
        !self.retired && self.leadership == Some(Leadership { role, epoch })
    }

    /// Runs a step immediately if the log is local and the queue is empty, and queues it otherwise.
    /// A step that `blocks` runs on a disk thread.
    pub(super) fn take_step(&mut self, blocks: bool, step: Step, ctx: &mut Context<Self>) {
        match &mut self.ownership {
            Ownership::Here(log) if self.queue.is_empty() && !blocks => {
                let stepped = step(log);
                self.report_step(stepped, ctx);
            }
            _ => {
                self.enqueue(Queued::Step(step));
                if blocks {
                    self.lend_to_disk_thread(ctx);
                }
            }
        }
    }

    /// A mirror's leader counts its records as if they were produced.
    fn count_replicated(&self, stored: &milena_storage::Replicated) {
        let topic = self.gauges.topic();
        if self.is_mirroring {
            let appended = AppendedRecords {
                batches: stored.batches,
                records: stored.records,
                bytes: stored.bytes as u64,
                ..AppendedRecords::default()
            };
            topic.appended(appended);
            self.device.metrics().records.appended(appended);
        } else {
            topic.add(TopicCount::ReplicationBytesIn, stored.bytes as u64);
        }
    }

    /// Reports the result of a step to the partition.
    pub(super) fn report_step(&mut self, mut stepped: StepResult, ctx: &mut Context<Self>) {
        if let StepResult::Replicated { deleted, .. }
        | StepResult::Truncated {
            result: Ok(deleted),
            ..
        } = &mut stepped
            && !deleted.is_empty()
        {
            let delay = self.file_delete_delay();
            let device = Arc::clone(&self.device);
            milena_net::spawn(unlink_later(std::mem::take(deleted), device, delay));
        }
        match stepped {
            StepResult::Led(epoch, end) => self.notify_partition(FromLog::Led { epoch, end }),
            StepResult::FlushOwed(offsets) if offsets.is_empty() => {}
            StepResult::FlushOwed(offsets) => {
                let end = offsets.end;
                self.notify_partition(FromLog::FlushOwed(offsets));
                self.count_for_flush(0, Some(end), false, ctx);
            }
            StepResult::Position(end, slot) => {
                self.notify_partition(FromLog::Position { end, slot })
            }
            StepResult::Refused(reason, slot) => slot.reply(Err(reason)),
            StepResult::Replicated {
                result: Err(error),
                replicated,
                ..
            } => {
                self.handle_append_error(&error);
                replicated.slot.reply(Err(error.into()));
            }
            StepResult::Replicated {
                result: Ok(stored),
                mut replicated,
                unflushed_messages,
                ..
            } => {
                if stored.bytes == 0 {
                    return self.notify_partition(FromLog::Replicated(replicated));
                }
                self.device.note_written();
                self.written_to = true;
                self.count_replicated(&stored);
                replicated.flush_owed |= unflushed_messages >= self.config.flush_messages;
                let owed = replicated.flush_owed.then_some(replicated.end);
                self.notify_partition(FromLog::Replicated(replicated));
                self.count_for_flush(stored.bytes, owed, stored.rolled, ctx);
            }
            StepResult::Failed(error, slot)
            | StepResult::Truncated {
                result: Err(error),
                slot,
                ..
            } => {
                let error = AppendError::Storage(error);
                self.handle_append_error(&error);
                slot.reply(Err(error.into()));
            }
            StepResult::Truncated {
                result: Ok(_),
                end,
                transactions,
                slot,
            } => {
                self.notify_partition(FromLog::Transactions(transactions));
                let slot = resuming(ctx.address(), slot);
                self.notify_partition(FromLog::Truncated { end, slot });
                self.count_truncation(end, ctx);
            }
        }
    }
}

impl Handler<LeadMirror> for LogActor {
    type Result = ();

    fn handle(&mut self, LeadMirror(epoch): LeadMirror, ctx: &mut Context<Self>) {
        let role = Role::Leader;
        self.leadership = Some(Leadership { role, epoch });
        self.is_mirroring = true;
        let lead = move |log: &mut Log| StepResult::Led(epoch, log.log_end_offset());
        self.take_step(false, Box::new(lead), ctx);
    }
}

impl Handler<FollowPromotion> for LogActor {
    type Result = ();

    fn handle(&mut self, promotion: FollowPromotion, ctx: &mut Context<Self>) {
        self.with_log(|log| log.set_copy_boundary(promotion.boundary));
        self.flush.is_sealing = promotion.is_sealing;
        if promotion.is_sealing {
            let unflushed =
                |log: &mut Log| StepResult::FlushOwed(log.recovery_point()..log.log_end_offset());
            self.take_step(false, Box::new(unflushed), ctx);
        }
    }
}

impl Handler<ReadPosition> for LogActor {
    type Result = ();

    fn handle(&mut self, ReadPosition { epoch, slot }: ReadPosition, ctx: &mut Context<Self>) {
        if !self.follows_in(epoch) {
            return slot.reply(Err(NotFollowed::OtherEpoch));
        }
        let step = move |log: &mut Log| match log.refuse_if_poisoned() {
            Ok(()) => StepResult::Position(log.log_end_offset(), slot),
            Err(error) => StepResult::Failed(error, slot),
        };
        self.take_step(false, Box::new(step), ctx);
    }
}

impl Handler<Replicate> for LogActor {
    type Result = ();

    fn handle(&mut self, replicate: Replicate, ctx: &mut Context<Self>) {
        let Replicate {
            from,
            bytes,
            epoch,
            is_mirrored,
            slot,
            ..
        } = replicate;
        if !self.follows_in(epoch) {
            return slot.reply(Err(NotFollowed::OtherEpoch));
        }
        if !bytes.is_empty()
            && let Err(error) = self.check_checkpoint()
        {
            self.handle_append_error(&error);
            return slot.reply(Err(error.into()));
        }
        let now = self.clock.wall();
        let gauges = Arc::clone(&self.gauges);
        let first = BatchHeader::parse(&bytes).ok();
        let overlapping = first.filter(|first| first.base_offset < from);
        let blocks = !self.device.keeps_up()
            || overlapping.is_some()
            || first.is_some_and(|first| self.makes_files_for(first, bytes.len()));
        let is_flush_requested = batches(&bytes)
            .flatten()
            .any(|(header, _)| self.flush.is_requested_by(&header));
        let device = Arc::clone(&self.device);
        let leads = self.is_mirroring;
        let step = move |log: &mut Log| {
            if is_mirrored && !bytes.is_empty() && !device.admits_mirror(leads, bytes.len()) {
                return StepResult::Refused(NotFollowed::NoRoom, slot);
            }
            let start = log.log_end_offset();
            if start != from {
                // The log accepts gaps, which compaction leaves, and so cannot detect this itself.
                let log_end = start;
                return StepResult::Refused(NotFollowed::Moved { from, log_end }, slot);
            }
            if !bytes.is_empty()
                && let Err(error) = device.space().admit(|| writer(log, &bytes), bytes.len())
            {
                return StepResult::Failed(error, slot);
            }
            let restarted = overlapping.map(|first| log.restart_if_emptied_inside(&first));
            let (deleted, result) = match restarted.unwrap_or(Ok(Vec::new())) {
                Ok(deleted) => (deleted, log.append_run_as_follower(&bytes, now)),
                Err(error) => (Vec::new(), Err(error.into())),
            };
            let stored = result.as_ref().is_ok_and(|stored| stored.bytes > 0);
            StepResult::Replicated {
                replicated: Replicated {
                    start,
                    end: log.log_end_offset(),
                    bytes: result.as_ref().map_or(0, |stored| stored.bytes),
                    flush_owed: stored && is_flush_requested,
                    transactions: stored.then(|| transactions_of(log, gauges.high_watermark())),
                    slot,
                },
                result,
                unflushed_messages: log.unflushed_messages(),
                deleted,
            }
        };
        self.take_step(blocks, Box::new(step), ctx);
    }
}

fn writer(log: &Log, fetched: &[u8]) -> Writer {
    if batches(fetched)
        .flatten()
        .all(|(header, _)| header.is_control())
    {
        return Writer::Coordinator;
    }
    writer_of(log, Writer::Replica)
}

impl LogActor {
    /// Whether appending `length` bytes of batches may create a segment.
    fn makes_files_for(&self, first: BatchHeader, length: usize) -> bool {
        let Ownership::Here(log) = &self.ownership else {
            return false;
        };
        let all = BatchHeader {
            batch_length: i32::try_from(length).unwrap_or(i32::MAX),
            ..first
        };
        log.makes_files(&all, self.clock.wall())
    }
}

impl Handler<Truncate> for LogActor {
    type Result = ();

    fn handle(&mut self, truncate: Truncate, ctx: &mut Context<Self>) {
        let Truncate { to, epoch, slot } = truncate;
        if !self.follows_in(epoch) {
            return slot.reply(Err(NotFollowed::OtherEpoch));
        }
        let truncator = self.truncator(epoch);
        self.truncate_with(move |log| truncator.run(log, to), slot, ctx);
    }
}

impl LogActor {
    pub(super) fn truncator(&self, epoch: LeaderEpoch) -> Truncator {
        Truncator {
            device: Arc::clone(&self.device),
            gauges: Arc::clone(&self.gauges),
            epoch,
            clock: self.clock,
        }
    }

    /// Runs a truncation on a disk thread, and reports the result to the partition.
    pub(super) fn truncate_with(
        &mut self,
        truncate: impl FnOnce(&mut Log) -> Result<Vec<DeletedFiles>, StorageError> + Send + 'static,
        slot: Slot<FollowerReply>,
        ctx: &mut Context<Self>,
    ) {
        let gauges = Arc::clone(&self.gauges);
        let step = move |log: &mut Log| {
            let result = truncate(log);
            publish_gauges(log, &gauges);
            StepResult::Truncated {
                result,
                end: log.log_end_offset(),
                transactions: transactions_of(log, gauges.high_watermark()),
                slot,
            }
        };
        self.take_step(true, Box::new(step), ctx);
    }
}
