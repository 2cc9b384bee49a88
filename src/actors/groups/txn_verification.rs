//! Holds transactional offset commits until the transaction coordinator confirms that the group's
//! partition is part of the transaction (KIP-890).
//!
//! Ordinary partitions do the same for batches. The shard is the only writer of its partition, so
//! it runs the verification itself.

use std::sync::Arc;

use actix::prelude::*;

use super::messages::{AppendRecords, GroupCall, StepError};
use super::shard::GroupShardActor;
use crate::partition::messages::Marker;
use crate::partition::messages::Transaction;
use crate::partition::txn_verification::Verify;
use crate::runtime::gather::Slot;
use milena_coordination::messages::{GroupError, Reply, Request, TransactionalProducer};
use milena_coordination::transaction::messages::TransactionError;
use milena_replication::txn_verification::Admission;
use milena_wire::model::{CONSUMER_OFFSETS, ProducerEpoch, ProducerId, TopicPartition};

/// The first version of TxnOffsetCommit that adds the group to the transaction (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 5;

/// The coordinator of a transaction has answered.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Verified {
    producer: (ProducerId, ProducerEpoch),
    call: u64,
    answer: Result<(), TransactionError>,
}

/// Returns the transaction of a request that needs verification.
fn transaction_of(request: &Request) -> Option<(TransactionalProducer, Transaction)> {
    let Request::CommitOffsets(commit) = request else {
        return None;
    };
    let id = Arc::clone(commit.transactional_id.as_ref()?);
    let adds = commit.version >= IMPLICIT_ADD_SINCE;
    Some((commit.transaction?, Transaction { id, adds }))
}

impl GroupShardActor {
    /// Forwards a request to its group, after verifying its transaction if it has one.
    pub(super) fn verify(&mut self, call: GroupCall, ctx: &mut Context<Self>) {
        let asked = transaction_of(&call.request);
        let Some((verifier, (producer, transaction))) =
            self.context.settings.verifier.as_ref().zip(asked)
        else {
            return self.forward(call, ctx);
        };
        let key = (producer.id, producer.epoch);
        match self.gate.enter(key, call) {
            Admission::Admitted(call) => self.forward(call, ctx),
            Admission::Queued => {}
            Admission::Verify(call) => {
                let shard = ctx.address();
                verifier.do_send(Verify {
                    transaction: Arc::new(transaction),
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    partition: TopicPartition {
                        topic: Arc::from(CONSUMER_OFFSETS),
                        partition: self.key.1,
                    },
                    slot: Slot::calling(move |answer| {
                        shard.do_send(Verified {
                            producer: key,
                            call,
                            answer: answer
                                .unwrap_or(Err(TransactionError::CoordinatorNotAvailable)),
                        });
                    }),
                });
            }
        }
    }

    /// Called when a marker is queued, which precedes all later commits in the log. Waiting commits
    /// are verified again.
    pub(super) fn end_verification(&mut self, marker: &Marker, ctx: &mut Context<Self>) {
        let (producer, epoch) = (marker.producer_id, marker.producer_epoch);
        for late in self.gate.handle_marker(producer, epoch, marker.is_raised()) {
            ctx.notify(late);
        }
    }

    /// Rejects a step whose transaction's marker is already queued ahead of it. Returns the step
    /// otherwise.
    pub(super) fn admit(&self, step: AppendRecords) -> Option<AppendRecords> {
        let is_open = step.transaction.is_none_or(|producer| {
            self.context.settings.verifier.is_none()
                || self.gate.is_open(producer.id, producer.epoch)
        });
        if is_open {
            return Some(step);
        }
        // If the group's actor has stopped, it has already dropped its callers.
        let _ = step.done.send(Err(StepError::TransactionEnded));
        None
    }
}

impl Handler<Verified> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, verified: Verified, ctx: &mut Context<Self>) {
        let Verified {
            producer,
            call,
            answer,
        } = verified;
        let waited = self.gate.handle_response(producer, call, answer.is_ok());
        for waited in waited {
            match answer {
                // Start over, because the shard may have been reloaded.
                Ok(()) => ctx.notify(waited),
                Err(error) => refuse(waited, error),
            }
        }
    }
}

pub(super) fn refuse(call: GroupCall, error: TransactionError) {
    let refusal = GroupError::NotInTransaction(error);
    call.slot.reply(Reply::Failed(refusal));
}
