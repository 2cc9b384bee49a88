//! The follower side of the partition actor.
//!
//! The replica fetcher passes in the leader's responses, and the log appends or truncates.
//! Invariant: a reply reports a log end offset only after the records before it satisfy the topic's
//! flush policy, because the next fetch acknowledges that offset to the leader.

use actix::prelude::*;

use super::PartitionActor;
use super::messages::{FetchedBy, LogStartMoved, PartitionRequest};
use crate::deletion_hold::Cause;
use crate::log::messages::{
    FollowerReply, MoveLogStart, ReadPosition, Replicate, Replicated, Truncate,
};
use crate::runtime::gather::Slot;
use crate::runtime::probe::{self, Event, Point};
use milena_replication::fetcher::Position;
use milena_storage::AppendError;
use milena_wire::model::Offset;
use milena_wire::model::SHARE_GROUP_STATE;

/// Replies to the fetcher that wait for a flush, in offset order.
#[derive(Default)]
pub(super) struct PendingReplies(Vec<(Offset, Slot<FollowerReply>)>);

impl PendingReplies {
    /// Drops the replies, which the fetcher sees as failures.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Removes the first reply if its batches are stored.
    fn next(&mut self, stored_end: Offset) -> Option<(Offset, Slot<FollowerReply>)> {
        let is_stored = self.0.first().is_some_and(|(end, _)| *end <= stored_end);
        is_stored.then(|| self.0.remove(0))
    }
}

impl Handler<FetchedBy> for PartitionActor {
    type Result = ();

    fn handle(&mut self, FetchedBy(fetcher): FetchedBy, _: &mut Context<Self>) {
        self.fetcher = Some(fetcher);
    }
}

impl Handler<ReadPosition> for PartitionActor {
    type Result = ();

    fn handle(&mut self, read: ReadPosition, _: &mut Context<Self>) {
        self.log.do_send(read);
    }
}

impl Handler<Replicate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, mut replicate: Replicate, ctx: &mut Context<Self>) {
        if self.mirror.is_some() && !self.admits_copy(&replicate, ctx) {
            return replicate.refuse();
        }
        replicate.is_mirrored = self.is_copy();
        self.partition.handle_leader_offsets(
            replicate.epoch,
            replicate.high_watermark,
            replicate.log_start_offset,
            &mut self.effects,
        );
        self.apply_effects(ctx);
        self.log.do_send(replicate);
    }
}

impl Handler<Truncate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, truncate: Truncate, _: &mut Context<Self>) {
        // The log of a mirror's leader would accept it.
        if self.partition.check_leader(None).is_ok() {
            return truncate.refuse();
        }
        self.log.do_send(truncate);
    }
}

impl PartitionActor {
    /// Handles the log's report that it has appended the leader's batches.
    pub(super) fn replicated(&mut self, replicated: Replicated, ctx: &mut Context<Self>) {
        let Replicated {
            start,
            end,
            flush_owed,
            bytes,
            transactions,
            slot,
        } = replicated;
        if let Some(transactions) = transactions {
            self.partition.handle_transactions(transactions);
        }
        self.bytes_uncommitted = self.bytes_uncommitted.saturating_add(bytes);
        if let Some(mirror) = self.mirror.as_mut().filter(|_| self.partition.is_led()) {
            mirror.awaited_commit = start;
            self.note_waiting_followers();
        }
        self.partition
            .handle_appended(start, end, flush_owed, None, &mut self.effects);
        self.reply_when_stored(end, slot, ctx);
    }

    /// Sends the fetcher its position once the records before `end` satisfy the flush policy.
    pub(super) fn reply_when_stored(
        &mut self,
        end: Offset,
        slot: Slot<FollowerReply>,
        ctx: &mut Context<Self>,
    ) {
        self.pending_replies.0.push((end, slot));
        self.apply_effects(ctx);
    }

    /// Handles the log's report that it was truncated to `end`.
    pub(super) fn truncated(
        &mut self,
        end: Offset,
        slot: Slot<FollowerReply>,
        ctx: &mut Context<Self>,
    ) {
        probe::reach(Point::FollowerTruncated);
        let high_watermark = self.partition.high_watermark();
        if end == Offset::ZERO && self.gauges.is_being_replaced() {
            // The fetcher has not requested this truncation, and must read its position again.
            self.report_log_start();
        } else if end < high_watermark {
            log::warn!(
                "data loss in {}: truncated to offset {end} to match the leader, below the high watermark {high_watermark}; check for an unclean leader election",
                self.name
            );
            probe::report(Event::TruncatedCommitted((self.key.0, &self.name), end));
        }
        self.partition.handle_truncated(end);
        self.partition
            .handle_known_committed(self.reader.log_start_offset(), &mut self.effects);
        self.publish_offsets();
        self.pending_replies.clear();
        if let Some(dir) = self.dirs.directory_of(&self.name) {
            dir.logs.note_truncated(&self.name, end);
        }
        // Checkpoint the lowered recovery point first, or recovery would skip the records appended
        // next.
        self.checkpoint_and_reply(self.position(end), true, slot);
        self.apply_effects(ctx);
    }

    /// Notifies the fetcher of a new log start offset, once the checkpoints contain it: the leader
    /// relies on the reported offset to complete DeleteRecords.
    pub(super) fn report_log_start(&mut self) {
        let is_leader = self.partition.check_leader(None).is_ok();
        let Some(fetcher) = self.fetcher.clone().filter(|_| !is_leader) else {
            return;
        };
        let key = self.key;
        let notify = Slot::calling(move |_| {
            if let Some(fetcher) = fetcher.upgrade() {
                fetcher.do_send(LogStartMoved(key));
            }
        });
        self.reply_after_checkpoint(self.position(self.partition.log_end_offset()), notify);
    }

    /// Replies once the log's start offset is checkpointed.
    fn reply_after_checkpoint(&mut self, position: Position, slot: Slot<FollowerReply>) {
        self.checkpoint_and_reply(position, self.gauges.is_being_replaced(), slot);
    }

    /// The checkpoint of a log that `is_truncated` includes its recovery point.
    fn checkpoint_and_reply(
        &mut self,
        position: Position,
        is_truncated: bool,
        slot: Slot<FollowerReply>,
    ) {
        let name = self.name.clone();
        self.checkpointed_start = position.log_start;
        let dir = self.dirs.directory_of(&self.name);
        milena_net::spawn(async move {
            let kept = match dir {
                Some(dir) if is_truncated => dir.logs.checkpoint_bounds().await,
                Some(dir) => dir.logs.checkpoint_log_start(&name).await,
                None => Ok(()),
            };
            let kept = kept.map_err(|error| AppendError::Storage(error).into());
            slot.reply(kept.map(|()| position));
        });
    }

    /// Sends the replies whose batches satisfy the flush policy.
    pub(super) fn send_stored_replies(&mut self) {
        let awaited_commit = self.mirror.as_ref().map(|it| it.awaited_commit);
        if awaited_commit.is_some_and(|offset| offset > self.partition.high_watermark()) {
            return;
        }
        while let Some((end, slot)) = self
            .pending_replies
            .next(self.partition.stored_end_offset())
        {
            match self.position(end) {
                // The leader completes DeleteRecords on this offset, so the deleted records must
                // not reappear after a restart.
                moved if moved.log_start > self.checkpointed_start => {
                    self.reply_after_checkpoint(moved, slot)
                }
                position => slot.reply(Ok(position)),
            }
        }
    }

    /// Returns the follower's position for the log end offset `end`.
    fn position(&self, end: Offset) -> Position {
        Position {
            log_start: self.reader.log_start_offset(),
            log_end: end,
            last_epoch: self.reader.epoch_for(end + -1),
            high_watermark: self.partition.high_watermark(),
        }
    }

    /// Advances the log start offset to follow the leader's.
    pub(super) fn follow_log_start(&mut self, before: Offset) {
        let Ok(permit) = self.permit(Cause::DecidedStart) else {
            return;
        };
        self.update_gaps(|gaps| gaps.handle_deletion(before));
        self.log.do_send(MoveLogStart {
            before,
            permit,
            flush_first: self.holds_snapshots(),
            caller: None,
        });
    }

    /// Whether the partition's old records are deleted because newer ones replace them.
    pub(super) fn holds_snapshots(&self) -> bool {
        *self.name.topic == *SHARE_GROUP_STATE
    }
}
