//! Writes the transaction markers that commit or abort transactional offset commits.
//!
//! The partition forwards its markers to the shard, which appends them in order with the groups'
//! records and notifies the affected groups. Invariant: a marker is acknowledged only once it is
//! committed in the shard's leader epoch.

use actix::prelude::*;

use super::messages::{AppendRecords, TransactionEnded};
use super::shard::GroupShardActor;
use super::uncommitted_markers::UncommittedMarker;
use crate::partition::messages::{AppendInfo, PartitionRequest, WriteForwardedMarker, WriteMarker};
use crate::runtime::gather::gather;

impl Handler<WriteMarker> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, marker: WriteMarker, ctx: &mut Context<Self>) {
        if !self.log.is_serving() {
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
        let leadership = self.log.leadership();
        let (slots, written) = gather(1);
        let forwarded = slots.into_iter().map(|slot| {
            let forwarded = WriteForwardedMarker {
                marker: write.marker,
                current_epoch: leadership.epoch,
                deadline: write.deadline,
                slot,
            };
            (leadership.key, forwarded)
        });
        self.context.partitions.send(forwarded.collect());
        let written = written.all().into_actor(self);
        ctx.spawn(written.map(move |mut replies, shard, ctx| {
            shard.appends.marker_finished();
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
    fn end_transaction(&mut self, write: WriteMarker, reply: AppendInfo, ctx: &mut Context<Self>) {
        let ended = TransactionEnded {
            producer: write.marker.producer_id,
            at: reply.base_offset,
            committed: write.marker.committed,
            high_watermark: self.log.high_watermark(),
        };
        let end = reply.base_offset + 1;
        let groups = self.transactions.remove(&ended.producer);
        for id in groups.into_iter().flatten() {
            if let Some(group) = self.group(&id).cloned() {
                group.do_send(ended);
                if end > self.log.high_watermark() {
                    self.waiting.push_back((end, group.recipient()));
                }
            }
        }
        self.markers.push(UncommittedMarker {
            end,
            deadline: write.deadline,
            slot: write.slot,
            reply,
        });
        self.markers.commit(self.log.high_watermark());
        self.arm_marker_timer(ctx);
    }

    fn arm_marker_timer(&mut self, ctx: &mut Context<Self>) {
        let Some(deadline) = self.markers.next_deadline() else {
            return;
        };
        if !std::mem::replace(&mut self.markers.has_timer, true) {
            let wait = self.context.clock.until(deadline);
            ctx.run_later(wait, |shard, ctx| {
                shard.markers.has_timer = false;
                shard.markers.expire(shard.context.clock.now());
                shard.arm_marker_timer(ctx);
            });
        }
    }
}
