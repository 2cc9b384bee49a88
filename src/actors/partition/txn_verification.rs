//! Holds back transactional batches until their coordinator confirms that the transaction includes
//! this partition.
//!
//! [`TxnVerification`] has the rules. A batch that needs no verification, or whose transaction is
//! already verified, proceeds immediately.

use std::sync::Arc;

use actix::prelude::*;

use super::PartitionActor;
use super::messages::{Append, Marker, Transaction, WriteError};
use crate::runtime::gather::Slot;
use crate::runtime::probe::{self, Point};
use milena_coordination::transaction::messages::TransactionError;
use milena_replication::AppendRefusal;
use milena_replication::first_sequences::FirstSequences;
use milena_replication::txn_verification::{Admission, TxnVerification};
use milena_wire::model::{Moment, ProducerEpoch, ProducerId, TopicPartition};

/// Requests that the coordinator verify that a transaction includes a partition, or add it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Verify {
    pub transaction: Arc<Transaction>,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub partition: TopicPartition,
    pub slot: Slot<Result<(), TransactionError>>,
}

impl Verify {
    /// Builds a request whose response is sent to `reply_to`. `verification` is the number from
    /// [`Admission::Verify`].
    pub(crate) fn new(
        transaction: Arc<Transaction>,
        producer: (ProducerId, ProducerEpoch),
        partition: TopicPartition,
        verification: u64,
        reply_to: Recipient<Verified>,
    ) -> Verify {
        Verify {
            transaction,
            producer_id: producer.0,
            producer_epoch: producer.1,
            partition,
            slot: Slot::calling(move |response| {
                reply_to.do_send(Verified {
                    producer,
                    verification,
                    response: response.unwrap_or(Err(TransactionError::CoordinatorNotAvailable)),
                });
            }),
        }
    }
}

/// The coordinator's response to a [`Verify`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Verified {
    pub(crate) producer: (ProducerId, ProducerEpoch),
    pub(crate) verification: u64,
    pub(crate) response: Result<(), TransactionError>,
}

/// The verification state of one partition.
pub(super) struct Verification {
    gate: TxnVerification<Append>,
    /// Survives leader epochs: a batch that a leader change rejected is retried first.
    first_sequences: FirstSequences,
    /// Contacts the coordinators. Without it, verification is skipped.
    verifier: Option<Recipient<Verify>>,
}

impl Verification {
    pub(super) fn new(verifier: Option<Recipient<Verify>>) -> Verification {
        Verification {
            gate: TxnVerification::default(),
            first_sequences: FirstSequences::default(),
            verifier,
        }
    }

    /// A marker is about to be written. Returns the batches that must be verified again.
    pub(super) fn end(&mut self, marker: &Marker) -> Vec<Append> {
        let producer = marker.producer_id;
        let epoch = marker.producer_epoch;
        self.first_sequences.forget((producer, epoch));
        self.gate.handle_marker(producer, epoch, marker.is_raised())
    }

    /// Records a batch that may be rejected, so that its successor does not overtake its retry.
    pub(super) fn note_attempt(&mut self, append: &Append, now: Moment) {
        let header = &append.batch.header;
        let producer = (header.producer_id, header.producer_epoch);
        if header.has_producer_id() {
            self.first_sequences
                .note(producer, header.base_sequence, now);
        }
    }

    /// The highest sequence at which a batch may start if the log does not know its producer.
    ///
    /// Under transaction version 2 every transaction has a new epoch, and so starts at zero.
    pub(super) fn first_sequence_max(&self, append: &Append) -> Option<i32> {
        if append.transaction.as_ref().is_some_and(|it| it.adds) {
            return Some(0);
        }
        let header = &append.batch.header;
        self.first_sequences
            .lowest((header.producer_id, header.producer_epoch))
    }

    /// Rejects all queued batches after a change of the leader epoch.
    pub(super) fn leave(&mut self) {
        for append in self.gate.clear() {
            append.slot.reply(Err(AppendRefusal::NotLeader.into()));
        }
    }
}

impl PartitionActor {
    /// Handles a transactional batch: forwards it to the log, or queues it for verification.
    pub(super) fn append_in(
        &mut self,
        transaction: Arc<Transaction>,
        append: Append,
        ctx: &mut Context<Self>,
    ) {
        let header = &append.batch.header;
        let producer = (header.producer_id, header.producer_epoch);
        if !transaction.adds {
            self.verifying.note_attempt(&append, self.clock.now());
        }
        let Some(verifier) = &self.verifying.verifier else {
            return self.send_to_log(append);
        };
        if self.partition.check_leader(append.current_epoch).is_err() {
            return append.slot.reply(Err(AppendRefusal::NotLeader.into()));
        }
        match self.verifying.gate.enter(producer, append) {
            Admission::Admitted(append) => self.send_to_log(append),
            Admission::Queued => {}
            Admission::Verify(verification) => {
                probe::reach(Point::TransactionVerifying);
                verifier.do_send(Verify::new(
                    transaction,
                    producer,
                    self.name.clone(),
                    verification,
                    ctx.address().recipient(),
                ));
            }
        }
    }
}

impl Handler<Verified> for PartitionActor {
    type Result = ();

    fn handle(&mut self, verified: Verified, _: &mut Context<Self>) {
        let Verified {
            producer,
            verification,
            response,
        } = verified;
        if response.is_err_and(|error| !is_retriable(error)) {
            self.verifying.first_sequences.forget(producer);
        }
        let gate = &mut self.verifying.gate;
        for append in gate.handle_response(producer, verification, response.is_ok()) {
            match response {
                Ok(()) => self.send_to_log(append),
                Err(error) => refuse(append, error),
            }
        }
    }
}

/// Whether the producer sends the same batch again after this error.
fn is_retriable(error: TransactionError) -> bool {
    matches!(
        error,
        TransactionError::ConcurrentTransactions
            | TransactionError::NotCoordinator
            | TransactionError::LoadInProgress
            | TransactionError::CoordinatorNotAvailable
    )
}

fn refuse(append: Append, error: TransactionError) {
    append.slot.reply(Err(WriteError::NotInTransaction(error)));
}
