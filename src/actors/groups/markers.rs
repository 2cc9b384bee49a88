//! The ends of transactions that committed offsets to groups of a shard.
//!
//! The partition hands its markers to the shard, which writes them in order with what its groups write,
//! and tells the groups. Invariant: a marker is answered when it is committed, in its leader epoch.

use std::collections::VecDeque;

use actix::prelude::*;

use super::messages::{AppendRecords, TransactionEnded};
use super::shard::GroupShardActor;
use crate::partition::host::questions::Question;
use crate::partition::messages::{
    AppendAnswer, AppendReply, WriteError, WriteHandedMarker, WriteMarker,
};
use crate::runtime::gather::{Slot, gather};
use milena_replication::WriteOutcome;
use milena_wire::model::{Moment, Offset};

/// A marker that is in the log.
struct Uncommitted {
    /// The offset behind it.
    end: Offset,
    deadline: Moment,
    slot: Slot<AppendReply>,
    answer: AppendAnswer,
}

/// Markers that are in the log and not committed, oldest first.
#[derive(Default)]
pub(super) struct UncommittedMarkers {
    waiting: VecDeque<Uncommitted>,
    has_timer: bool,
}

impl UncommittedMarkers {
    /// Records are committed up to here.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        for marker in self.take_while(|marker| marker.end <= high_watermark) {
            marker.slot.answer(Ok(marker.answer));
        }
    }

    /// The leader epoch is over: nobody knows what becomes of them.
    pub(super) fn leave(&mut self) {
        for marker in self.waiting.drain(..) {
            let outcome = WriteError::Ended(WriteOutcome::LeaderChanged);
            marker.slot.answer(Err(outcome));
        }
    }

    fn take_while(
        &mut self,
        is_due: impl Fn(&Uncommitted) -> bool,
    ) -> impl Iterator<Item = Uncommitted> {
        let due = self.waiting.iter().take_while(|marker| is_due(marker));
        let due = due.count();
        self.waiting.drain(..due)
    }

    fn give_up(&mut self, now: Moment) {
        for marker in self.take_while(|marker| marker.deadline <= now) {
            let outcome = WriteError::Ended(WriteOutcome::TimedOut);
            marker.slot.answer(Err(outcome));
        }
    }
}

impl Handler<WriteMarker> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, marker: WriteMarker, ctx: &mut Context<Self>) {
        if !self.is_serving() {
            return marker.refuse();
        }
        self.close_gate(&marker.marker, ctx);
        self.appends.push_marker(marker);
        self.append_next(ctx);
    }
}

impl GroupShardActor {
    /// Remembers whom to tell of the end of a transaction.
    pub(super) fn note_transaction(&mut self, step: &AppendRecords) {
        if let (Some(producer), Some(record)) = (step.transaction, step.records.first()) {
            let groups = self.transactions.entry(producer.id).or_default();
            groups.insert(record.group().clone());
        }
    }

    pub(super) fn append_marker(&mut self, write: WriteMarker, ctx: &mut Context<Self>) {
        let (slots, written) = gather(1);
        let handed = slots.into_iter().map(|slot| {
            let handed = WriteHandedMarker {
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
                Some(Err(error)) => write.slot.answer(Err(error)),
                // Dropped as well: the partition is offline.
                None => {}
            }
            shard.go_on(ctx);
        }));
    }

    /// A marker is in the log: tells the groups, and its coordinator when it is committed.
    fn end_transaction(
        &mut self,
        write: WriteMarker,
        answer: AppendAnswer,
        ctx: &mut Context<Self>,
    ) {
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
