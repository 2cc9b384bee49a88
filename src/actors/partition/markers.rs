//! The end of transactions: the coordinator's decision becomes a control batch of this partition.
//!
//! Invariants: a marker is written by the leader alone and answered when it is committed, so that a
//! coordinator that has all answers may call the transaction complete; one of a partition of
//! `__consumer_offsets` goes through the groups of that partition, in order with what they write.

use actix::prelude::*;

use super::PartitionActor;
use super::host::questions::Question;
use super::messages::{Append, HandMarkersTo, Marker, WriteHandedMarker, WriteMarker};
use crate::log::messages::{AppendMarker, AppendToLog};
use milena_replication::{Acks, AppendRefusal};
use milena_wire::model::{CONSUMER_OFFSETS, Timestamp};
use milena_wire::record::{EndTransactionMarker, Scratch, ValidBatch};

/// From this transaction version on a producer's epoch is raised with each end of a transaction.
const FIRST_TO_RAISE_EPOCHS: i8 = 2;

impl Marker {
    /// Whether its epoch lies above that of the transaction's records.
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

impl Question for WriteMarker {
    fn refuse(self) {
        self.slot.answer(Err(AppendRefusal::NotLeader.into()));
    }
}

impl Question for HandMarkersTo {
    fn refuse(self) {}
}

impl Question for WriteHandedMarker {
    fn refuse(self) {
        self.slot.answer(Err(AppendRefusal::NotLeader.into()));
    }
}

impl Handler<HandMarkersTo> for PartitionActor {
    type Result = ();

    fn handle(&mut self, HandMarkersTo(coordinator): HandMarkersTo, _: &mut Context<Self>) {
        self.markers_to = Some(coordinator);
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
                deadline,
                slot,
            });
        }
        match &self.markers_to {
            Some(coordinator) => coordinator.do_send(write),
            // Its groups are not loaded yet: the transaction's coordinator comes again.
            None => write.refuse(),
        }
    }
}

impl Handler<WriteHandedMarker> for PartitionActor {
    type Result = ();

    fn handle(&mut self, write: WriteHandedMarker, ctx: &mut Context<Self>) {
        self.write_marker(write.marker, ctx, |batch| Append {
            batch,
            transaction: None,
            acks: Acks::Appended,
            current_epoch: Some(write.current_epoch),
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
            // Dropped, and asked again: one small record always makes a batch.
            return;
        };
        let append = append(batch);
        // A marker needs as many replicas in sync as what it commits, also when nobody waits for them.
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
            Err(refusal) => append.slot.answer(Err(refusal.into())),
        }
    }
}
