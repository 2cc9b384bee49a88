//! Holds transactional offset commits until the transaction coordinator confirms that the group's
//! partition is part of the transaction (KIP-890).
//!
//! Ordinary partitions do the same for batches. The shard is the only writer of its partition, so
//! it runs the verification itself.

use std::sync::Arc;

use actix::prelude::*;

use super::messages::GroupCall;
use super::shard::GroupShardActor;
use crate::partition::messages::{Marker, Transaction};
use crate::partition::txn_verification::{Verified, Verify};
use milena_coordination::messages::{GroupError, Reply, Request, TransactionalProducer};
use milena_replication::txn_verification::Admission;
use milena_wire::model::{CONSUMER_OFFSETS, TopicPartition};

/// The first version of TxnOffsetCommit that adds the group to the transaction (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 5;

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
        let transaction = transaction_of(&call.request);
        let Some((verifier, (producer, transaction))) =
            self.context.settings.verifier.as_ref().zip(transaction)
        else {
            return self.forward(call, ctx);
        };
        let key = (producer.id, producer.epoch);
        match self.gate.enter(key, call) {
            Admission::Admitted(call) => self.forward(call, ctx),
            Admission::Queued => {}
            Admission::Verify(verification) => {
                let partition = TopicPartition {
                    topic: Arc::from(CONSUMER_OFFSETS),
                    partition: self.log.partition(),
                };
                verifier.do_send(Verify::new(
                    Arc::new(transaction),
                    key,
                    partition,
                    verification,
                    ctx.address().recipient(),
                ));
            }
        }
    }

    /// Called when a marker is queued, which precedes all later commits in the log. Waiting commits
    /// are verified again.
    pub(super) fn end_verification(&mut self, marker: &Marker, ctx: &mut Context<Self>) {
        let producer = marker.producer_id;
        let epoch = marker.producer_epoch;
        for call in self.gate.handle_marker(producer, epoch, marker.is_raised()) {
            ctx.notify(call);
        }
    }

    /// Whether the producer may still append, that is, no marker for its transaction is queued.
    pub(super) fn is_transaction_open(&self, producer: TransactionalProducer) -> bool {
        self.context.settings.verifier.is_none() || self.gate.is_open(producer.id, producer.epoch)
    }
}

impl Handler<Verified> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, verified: Verified, ctx: &mut Context<Self>) {
        let Verified {
            producer,
            verification,
            response,
        } = verified;
        for call in self
            .gate
            .handle_response(producer, verification, response.is_ok())
        {
            match response {
                // Start over, because the shard may have been reloaded.
                Ok(()) => ctx.notify(call),
                Err(error) => call
                    .slot
                    .reply(Reply::Failed(GroupError::NotInTransaction(error))),
            }
        }
    }
}
