//! Writes transaction markers: the control batches that record a coordinator's commit or abort.
//!
//! Invariants: only the leader writes a marker, and it replies after the marker is committed, so a
//! coordinator that has all replies may complete the transaction. A marker for `__consumer_offsets`
//! goes through that partition's group coordinator, in order with its other writes.

use actix::prelude::*;

use super::PartitionActor;
use super::messages::{
    Append, AppendInfo, ForwardMarkersTo, Marker, PartitionRequest, WriteForwardedMarker,
    WriteMarker,
};
use crate::log::messages::{AppendMarker, AppendToLog};
use milena_replication::Acks;
use milena_wire::model::{CONSUMER_OFFSETS, Offset, Timestamp};
use milena_wire::record::{EndTransactionMarker, Scratch, ValidBatch};

/// The first transaction version that bumps the producer epoch at the end of each transaction.
const FIRST_TO_RAISE_EPOCHS: i8 = 2;

impl Marker {
    /// Whether the marker's producer epoch is higher than that of the transaction's records.
    pub fn is_raised(&self) -> bool {
        self.transaction_version >= FIRST_TO_RAISE_EPOCHS
    }

    fn batch(&self, now: Timestamp) -> Option<ValidBatch> {
        let marker = EndTransactionMarker {
            committed: self.committed,
            coordinator_epoch: self.coordinator_epoch,
        };
        let batch = marker.batch(self.producer_id, self.producer_epoch, now);
        ValidBatch::from_builder(batch.ok()?, &mut Scratch::new()).ok()
    }
}

impl Handler<ForwardMarkersTo> for PartitionActor {
    type Result = ();

    fn handle(&mut self, ForwardMarkersTo(coordinator): ForwardMarkersTo, _: &mut Context<Self>) {
        self.marker_coordinator = Some(coordinator);
    }
}

impl Handler<WriteMarker> for PartitionActor {
    type Result = ();

    fn handle(&mut self, write: WriteMarker, ctx: &mut Context<Self>) {
        if &*self.name.topic != CONSUMER_OFFSETS {
            let WriteMarker {
                marker,
                deadline,
                slot,
            } = write;
            return self.write_marker(marker, ctx, |batch| Append {
                batch,
                transaction: None,
                acks: Acks::All,
                current_epoch: None,
                may_add_producer: true,
                follows_unconfirmed: false,
                deadline,
                slot,
            });
        }
        match &self.marker_coordinator {
            Some(coordinator) => coordinator.do_send(write),
            // The groups are not loaded yet. The transaction coordinator retries.
            None => write.refuse(),
        }
    }
}

impl Handler<WriteForwardedMarker> for PartitionActor {
    type Result = ();

    fn handle(&mut self, write: WriteForwardedMarker, ctx: &mut Context<Self>) {
        self.write_marker(write.marker, ctx, |batch| Append {
            batch,
            transaction: None,
            acks: Acks::Appended,
            current_epoch: Some(write.current_epoch),
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline: write.deadline,
            slot: write.slot,
        });
    }
}

impl PartitionActor {
    fn write_marker(
        &mut self,
        marker: Marker,
        ctx: &mut Context<Self>,
        append: impl FnOnce(ValidBatch) -> Append,
    ) {
        let Some(batch) = marker.batch(self.clock.wall()) else {
            // One small record always fits into a batch. If not, the dropped request is retried.
            return;
        };
        let append = append(batch);
        if self.mirror.is_some() {
            // No local transaction has records here. An operator's marker has no coordinator.
            let is_needless = self.partition.is_led() && marker.coordinator_epoch >= 0;
            let nothing = AppendInfo {
                base_offset: Offset::NONE,
                log_append_time: Timestamp::NONE,
                log_start_offset: self.reader.log_start_offset(),
            };
            let reply = is_needless.then_some(nothing);
            return append
                .slot
                .reply(reply.ok_or_else(|| self.mirror_refusal()));
        }
        // A marker needs `min.insync.replicas` like the records it commits, even if the caller does
        // not wait for the commit.
        match self
            .partition
            .handle_append(Acks::All, append.current_epoch)
        {
            Ok(epoch) => {
                let is_raised = marker.is_raised();
                let waiting = self.verifying.end(&marker);
                let marker = AppendToLog {
                    append,
                    epoch,
                    first_sequence_max: None,
                };
                self.log.do_send(AppendMarker { marker, is_raised });
                for append in waiting {
                    self.handle(append, ctx);
                }
            }
            Err(refusal) => append.slot.reply(Err(refusal.into())),
        }
    }
}
