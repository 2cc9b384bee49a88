//! One transactional id: who may produce under it, and where its transaction stands.
//!
//! `actors::transactions::shard` is its shell. A [`Transaction`] decides and does not change: its state
//! is the last record of its id, and a decision is the next one. Invariant: [`Transaction::replay`]
//! alone changes it, so that it always equals what a replay of the log would make. The rules are those
//! of Kafka's `TransactionCoordinator` and `TransactionMetadata`; by which a request is judged follows
//! its own version ([`messages::ClientVersion`]).

mod ending;
mod filter;
mod history;
mod initialising;
pub mod messages;
mod partitions;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::ending::Ending;
pub use self::filter::Filter;
use self::history::History;
pub use self::history::MissingMarker;
use self::messages::{Description, Reply, Request, TransactionError};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{TransactionState, TransactionValue};

/// The last epoch that a producer may have. The one above it ends what it may have left open, and then
/// a new producer id is due.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// What follows from a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Nothing changes. The answer may be given when all records of the id are committed, for it may
    /// tell what the last one says.
    Answer(Reply),
    /// Append this state and replay it; the answer may be given when it is committed.
    Store(Box<TransactionValue>, Reply),
    /// Append this state, replay it, and ask the same again.
    StoreAndAskAgain(Box<TransactionValue>),
    /// The transaction is ending. Ask again when it has ended; who cannot wait is told
    /// [`TransactionError::ConcurrentTransactions`].
    AskWhenEnded,
    /// Ask again with a producer id that nobody has had.
    NeedsProducerId,
}

impl Decision {
    fn refuse(error: TransactionError) -> Decision {
        Decision::Answer(Reply::Failed(error))
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Transaction {
    value: Option<Box<TransactionValue>>,
    /// Not in the log, and changes nothing.
    history: History,
}

impl Transaction {
    /// What the last record of its id says; `None` is a tombstone.
    pub fn replay(&mut self, value: Option<TransactionValue>) {
        self.value = value.map(Box::new);
    }

    /// The last record of its id.
    pub fn value(&self) -> Option<&TransactionValue> {
        self.value.as_deref()
    }

    /// Whether nothing is known of the id.
    pub fn is_gone(&self) -> bool {
        self.value.is_none()
    }

    /// What follows from a request at this time. `fresh` is a producer id that nobody has had, for
    /// whoever was told that one is needed.
    pub fn decide(&self, request: &Request, now: Timestamp, fresh: Option<ProducerId>) -> Decision {
        if let Request::InitProducerId(request) = request {
            return initialising::decide(self.value(), request, now, fresh);
        }
        let Some(known) = self.value() else {
            return Decision::refuse(match request {
                Request::Describe | Request::Explain { .. } => {
                    TransactionError::TransactionalIdNotFound
                }
                _ => TransactionError::InvalidProducerIdMapping,
            });
        };
        let decision = match request {
            Request::AddPartitions(request) => partitions::decide(known, request, now),
            Request::End(request) => ending::decide(known, request, now, fresh),
            // The shell explains: it knows who has not answered.
            Request::InitProducerId(_) | Request::Describe | Request::Explain { .. } => {
                Decision::Answer(Reply::Describe(Description::of(known)))
            }
        };
        let stores = matches!(
            decision,
            Decision::Store(..) | Decision::StoreAndAskAgain(_)
        );
        assert!(
            !(stores && is_ending(known)),
            "a decided transaction changes only when its markers are written"
        );
        decision
    }

    /// The state to append if the transaction has been open for longer than its producer asked for: it
    /// is aborted, and the producer's epoch is over.
    pub fn time_out(&self, now: Timestamp) -> Option<TransactionValue> {
        let known = self.value()?;
        let due = known.started.0.saturating_add(known.timeout_ms.into());
        let is_over = known.state == TransactionState::Ongoing && due < now.0;
        let is_over = is_over && known.timeout_ms != messages::NO_TIMEOUT;
        is_over.then(|| ending::abort(known, now))
    }

    /// The markers that are to be written, while there are any.
    pub fn ending(&self) -> Option<Ending<'_>> {
        Ending::of(self.value()?)
    }

    /// The state to append when all markers are written.
    pub fn complete(&self, now: Timestamp) -> Option<TransactionValue> {
        ending::complete(self.value()?, now)
    }

    /// Whether nobody has used the id for so long, so that it may be forgotten.
    pub fn is_expired(&self, now: Timestamp, expiration: Duration) -> bool {
        let expiration = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        self.value().is_some_and(|known| {
            let is_idle = !matches!(
                known.state,
                TransactionState::Ongoing
                    | TransactionState::PrepareCommit
                    | TransactionState::PrepareAbort
            );
            is_idle && known.updated.0 <= now.0.saturating_sub(expiration)
        })
    }
}

/// A producer, as its requests name it.
type Producer = (ProducerId, ProducerEpoch);

/// The producer of now: the one that goes on when a transaction that is ending has ended, and the one that
/// has kept an open transaction to decide it.
fn successor(known: &TransactionValue) -> Producer {
    match known.next_producer_id {
        ProducerId::NONE => (known.producer_id, known.producer_epoch),
        next => (next, ProducerEpoch(known.next_producer_epoch.0.max(0))),
    }
}

/// Whether a producer has kept a transaction that another one wrote (KIP-939).
fn is_kept(known: &TransactionValue) -> bool {
    known.state == TransactionState::Ongoing && known.next_producer_id != ProducerId::NONE
}

/// Why requests of this producer are refused, if it is not the one of now.
fn objection(now: Producer, asked: Producer) -> Option<TransactionError> {
    if asked.0 != now.0 {
        return Some(TransactionError::InvalidProducerIdMapping);
    }
    (asked.1 != now.1).then_some(TransactionError::ProducerFenced)
}

fn is_ending(known: &TransactionValue) -> bool {
    matches!(
        known.state,
        TransactionState::PrepareCommit | TransactionState::PrepareAbort
    )
}

fn next_epoch(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}
