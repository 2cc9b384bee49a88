//! Writes the transaction markers that commit or abort transactional offset commits.
//!
//! The partition forwards its markers to the shard, which appends them in order with the groups'
//! records and notifies the affected groups. Invariant: a marker is acknowledged only once it is
//! committed in the shard's leader epoch.

use std::collections::VecDeque;

use actix::prelude::*;

use super::messages::{AppendRecords, TransactionEnded};
use super::shard::GroupShardActor;
use crate::partition::messages::PartitionRequest;
use crate::partition::messages::{
    AppendInfo, AppendReply, WriteError, WriteForwardedMarker, WriteMarker,
};
use crate::runtime::gather::{Slot, gather};
use milena_replication::WriteOutcome;
use milena_wire::model::{Moment, Offset};

/// An appended marker that waits for the high watermark.
struct Uncommitted {
    /// The offset after the marker.
    end: Offset,
    deadline: Moment,
    slot: Slot<AppendReply>,
    answer: AppendInfo,
}

/// Appended markers that are not committed yet, oldest first.
#[derive(Default)]
pub(super) struct UncommittedMarkers {
    waiting: VecDeque<Uncommitted>,
    has_timer: bool,
}

impl UncommittedMarkers {
    /// Acknowledges the markers below the high watermark.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        for marker in self.take_while(|marker| marker.end <= high_watermark) {
            marker.slot.reply(Ok(marker.answer));
        }
    }

    /// Fails all markers because the leader epoch has ended and their outcome is unknown.
    pub(super) fn leave(&mut self) {
        for marker in self.waiting.drain(..) {
            let outcome = WriteError::Ended(WriteOutcome::LeaderChanged);
            marker.slot.reply(Err(outcome));
        }
    }

    fn take_while(
        &mut self,
        is_due: impl Fn(&Uncommitted) -> bool,
    ) -> impl Iterator<Item = Uncommitted> {
        let due = self
            .waiting
            .iter()
            .take_while(|marker| is_due(marker))
            .count();
        self.waiting.drain(..due)
    }

    fn give_up(&mut self, now: Moment) {
        for marker in self.take_while(|marker| marker.deadline <= now) {
            let outcome = WriteError::Ended(WriteOutcome::TimedOut);
            marker.slot.reply(Err(outcome));
        }
    }
}

impl Handler<WriteMarker> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, marker: WriteMarker, ctx: &mut Context<Self>) {
        if !self.is_serving() {
            return marker.refuse();
        }
        self.end_verification(&marker.marker, ctx);
        self.appends.push_marker(marker);
        self.append_next(ctx);
    }
}

impl GroupShardActor {
    /// Records which group must be notified when the step's transaction ends.
    pub(super) fn track_transaction(&mut self, step: &AppendRecords) {
        if let (Some(producer), Some(record)) = (step.transaction, step.records.first()) {
            let groups = self.transactions.entry(producer.id).or_default();
            groups.insert(record.group().clone());
        }
    }

    pub(super) fn append_marker(&mut self, write: WriteMarker, ctx: &mut Context<Self>) {
        let (slots, written) = gather(1);
        let handed = slots.into_iter().map(|slot| {
            let handed = WriteForwardedMarker {
                marker: write.marker,
                current_epoch: self.epoch,
                deadline: write.deadline,
                slot,
            };
            (self.key, handed)
        });
        self.context.partitions.send(handed.collect());
        let written = written.all().into_actor(self);
        ctx.spawn(written.map(move |mut replies, shard, ctx| {
            shard.appends.marker_settled();
            match replies.pop().flatten() {
                Some(Ok(stored)) => shard.end_transaction(write, stored, ctx),
                Some(Err(error)) => write.slot.reply(Err(error)),
                // The partition is offline. Drop the caller's slot too.
                None => {}
            }
            shard.after_append(ctx);
        }));
    }

    /// Applies an appended marker to the groups, and acknowledges it once it is committed.
    fn end_transaction(&mut self, write: WriteMarker, answer: AppendInfo, ctx: &mut Context<Self>) {
        let ended = TransactionEnded {
            producer: write.marker.producer_id,
            at: answer.base_offset,
            committed: write.marker.committed,
            high_watermark: self.high_watermark,
        };
        let end = answer.base_offset + 1;
        let groups = self.transactions.remove(&ended.producer);
        for id in groups.into_iter().flatten() {
            if let Some(group) = self.group(&id).cloned() {
                group.do_send(ended);
                if end > self.high_watermark {
                    self.waiting.push_back((end, group.recipient()));
                }
            }
        }
        self.markers.waiting.push_back(Uncommitted {
            end,
            deadline: write.deadline,
            slot: write.slot,
            answer,
        });
        self.markers.commit(self.high_watermark);
        self.arm_marker_timer(ctx);
    }

    fn arm_marker_timer(&mut self, ctx: &mut Context<Self>) {
        let Some(oldest) = self.markers.waiting.front() else {
            return;
        };
        if !std::mem::replace(&mut self.markers.has_timer, true) {
            let wait = self.context.clock.until(oldest.deadline);
            ctx.run_later(wait, |shard, ctx| {
                shard.markers.has_timer = false;
                shard.markers.give_up(shard.context.clock.now());
                shard.arm_marker_timer(ctx);
            });
        }
    }
}
