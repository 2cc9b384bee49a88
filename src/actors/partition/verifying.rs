//! Batches of transactions wait here until their coordinator knows that this partition is part of them.
//!
//! The rules are those of [`TransactionGate`]. Invariant: a batch that needs no coordinator, or whose
//! transaction is known to have the partition, goes on at once.

use std::sync::Arc;

use actix::prelude::*;

use super::PartitionActor;
use super::messages::{Append, WriteError};
use crate::actors::runtime::gather::Slot;
use crate::actors::runtime::probe::{self, Point};
use crate::coordination::transaction::messages::TransactionError;
use crate::model::{ProducerEpoch, ProducerId, TopicPartition};
use crate::replication::AppendRefusal;
use crate::replication::gate::{Answer, Entry, TransactionGate};
use crate::storage::AppendError;
use crate::storage::producer_state::SequenceError;

/// By what the coordinator of a transaction is asked about it.
#[derive(Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// Whether a partition is added by being written to, as with transaction version 2; else the
    /// producer has to have added it.
    pub adds: bool,
}

/// Ask the coordinator of a transaction whether that has a partition, or to add it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Verify {
    /// Which transaction.
    pub transaction: Arc<Transaction>,
    /// Who writes.
    pub producer_id: ProducerId,
    /// In which epoch.
    pub producer_epoch: ProducerEpoch,
    /// To which partition.
    pub partition: TopicPartition,
    /// Where the answer goes: why it is not so.
    pub slot: Slot<Result<(), TransactionError>>,
}

/// The coordinator's answer to a partition's question.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Verified {
    producer: (ProducerId, ProducerEpoch),
    question: u64,
    answer: Result<(), TransactionError>,
}

/// See the module.
pub(super) struct Verifying {
    gate: TransactionGate<Append>,
    /// Asks coordinators. Without it all transactions are believed to have the partition.
    verifier: Option<Recipient<Verify>>,
}

impl Verifying {
    pub(super) fn new(verifier: Option<Recipient<Verify>>) -> Verifying {
        Verifying {
            gate: TransactionGate::default(),
            verifier,
        }
    }

    /// A marker is about to be written.
    pub(super) fn end(&mut self, producer: ProducerId, epoch: ProducerEpoch, is_raised: bool) {
        for late in self.gate.handle_marker(producer, epoch, is_raised) {
            refuse(late, TransactionError::InvalidTxnState);
        }
    }

    /// This broker leads in another epoch now, or not any more.
    pub(super) fn leave(&mut self) {
        for append in self.gate.clear() {
            append.slot.answer(Err(AppendRefusal::NotLeader.into()));
        }
    }
}

impl PartitionActor {
    /// Takes a batch that names its transaction.
    pub(super) fn append_in(
        &mut self,
        transaction: Arc<Transaction>,
        append: Append,
        ctx: &mut Context<Self>,
    ) {
        let Some(verifier) = &self.verifying.verifier else {
            return self.pass_on(append);
        };
        if self.partition.check_leader(append.current_epoch).is_err() {
            return append.slot.answer(Err(AppendRefusal::NotLeader.into()));
        }
        let header = &append.batch.header;
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        let producer = (producer_id, producer_epoch);
        let sequence = header.base_sequence;
        match self.verifying.gate.enter(producer, sequence, append) {
            Entry::Open(append) => self.pass_on(append),
            Entry::Waits => {}
            Entry::TooEarly(append, first) => {
                let error = SequenceError::OutOfOrder {
                    producer_id,
                    sequence,
                    last_sequence: first - 1,
                };
                let error = AppendError::Sequence(error);
                append.slot.answer(Err(WriteError::Log(error)));
            }
            Entry::Ask(question) => {
                probe::reach(Point::TransactionVerifying);
                let partition = ctx.address();
                verifier.do_send(Verify {
                    transaction,
                    producer_id,
                    producer_epoch,
                    partition: self.name.clone(),
                    slot: Slot::calling(move |answer| {
                        partition.do_send(Verified {
                            producer,
                            question,
                            answer: answer
                                .unwrap_or(Err(TransactionError::CoordinatorNotAvailable)),
                        });
                    }),
                });
            }
        }
    }
}

impl Handler<Verified> for PartitionActor {
    type Result = ();

    fn handle(&mut self, verified: Verified, _: &mut Context<Self>) {
        let Verified {
            producer,
            question,
            answer,
        } = verified;
        let gate = &mut self.verifying.gate;
        for append in gate.handle_answer(producer, question, answer_of(&answer)) {
            match answer {
                Ok(()) => self.pass_on(append),
                Err(error) => refuse(append, error),
            }
        }
    }
}

/// What an answer means to those who wait for it.
pub fn answer_of(answer: &Result<(), TransactionError>) -> Answer {
    match answer {
        Ok(()) => Answer::Yes,
        Err(
            TransactionError::ConcurrentTransactions
            | TransactionError::NotCoordinator
            | TransactionError::LoadInProgress
            | TransactionError::CoordinatorNotAvailable,
        ) => Answer::Later,
        Err(_) => Answer::No,
    }
}

fn refuse(append: Append, error: TransactionError) {
    append.slot.answer(Err(WriteError::NotInTransaction(error)));
}
