//! The state machine of one transactional id: its producer and the state of its transaction.
//!
//! `actors::transactions::shard` drives it. The state of a [`Transaction`] is the last record for
//! its id, and a [`Decision`] contains the next record. Invariant: only [`Transaction::replay`]
//! changes that state, so it always equals the result of replaying the log.
//!
//! The rules follow Kafka's `TransactionCoordinator` and `TransactionMetadata`. Each request is
//! validated according to its own transaction version ([`messages::ClientVersion`]).

mod add_partitions;
mod end_txn;
mod filter;
mod finished;
mod history;
mod init_producer_id;
pub mod messages;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::end_txn::PendingMarkers;
pub use self::filter::Filter;
pub use self::finished::{Finished, early_retention};
use self::history::History;
pub use self::history::MissingMarker;
use self::messages::{Description, Reply, Request, TransactionError};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{TransactionState, TransactionValue};

/// The highest epoch that a producer may use. The next one is reserved for the markers of its last
/// transaction; after that the producer needs a new id.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// The result of [`Transaction::decide`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// No state change. Send the reply once all records for the id are committed, because it may
    /// expose the latest one.
    Reply(Reply),
    /// Append and replay this state. Send the reply once the record is committed.
    Store(Box<TransactionValue>, Reply),
    /// Append and replay this state, then retry the request.
    StoreAndRetry(Box<TransactionValue>),
    /// The transaction is completing. Retry the request afterwards, or reply with
    /// [`TransactionError::ConcurrentTransactions`] if it cannot wait.
    RetryWhenComplete,
    /// Retry the request with a newly allocated producer id.
    NeedsProducerId,
}

impl Decision {
    fn refuse(error: TransactionError) -> Decision {
        Decision::Reply(Reply::Failed(error))
    }
}

/// The coordinator's state for one transactional id.
#[derive(Debug, Default)]
pub struct Transaction {
    value: Option<Box<TransactionValue>>,
    /// Soft state for `milena why`. It never affects a decision.
    history: History,
}

impl Transaction {
    /// Applies a record for this id. `None` is a tombstone.
    pub fn replay(&mut self, value: Option<TransactionValue>) {
        self.value = value.map(Box::new);
    }

    /// Returns the value of the last record for this id.
    pub fn value(&self) -> Option<&TransactionValue> {
        self.value.as_deref()
    }

    /// Whether the id has no state: it was never stored, or was deleted.
    pub fn is_gone(&self) -> bool {
        self.value.is_none()
    }

    /// Decides how to handle a request. `fresh` is a newly allocated producer id, passed when
    /// retrying after [`Decision::NeedsProducerId`].
    pub fn decide(&self, request: &Request, now: Timestamp, fresh: Option<ProducerId>) -> Decision {
        if let Request::InitProducerId(request) = request {
            return init_producer_id::decide(self.value(), request, now, fresh);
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
            Request::AddPartitions(request) => add_partitions::decide(known, request, now),
            Request::End(request) => end_txn::decide(known, request, now, fresh),
            // The shard handles Explain itself, because only it knows the missing markers.
            Request::InitProducerId(_) | Request::Describe | Request::Explain { .. } => {
                Decision::Reply(Reply::Describe(Description::of(known)))
            }
        };
        if let Decision::Store(next, _) | Decision::StoreAndRetry(next) = &decision {
            debug_assert!(
                next.producer_id != known.producer_id
                    || next.producer_epoch >= known.producer_epoch,
                "the epoch of {known:?} would move back in {next:?}"
            );
            debug_assert!(
                next.state != TransactionState::PrepareCommit
                    || known.state == TransactionState::Ongoing,
                "only an open transaction commits, not {known:?}"
            );
        }
        let stores = matches!(decision, Decision::Store(..) | Decision::StoreAndRetry(_));
        assert!(
            !(stores && is_completing(known)),
            "a decided transaction changes only when its markers are written"
        );
        decision
    }

    /// Returns the time until the open transaction has exceeded its timeout, if it has one. A start
    /// in the future counts as `now`.
    pub fn time_left(&self, now: Timestamp) -> Option<Duration> {
        let known = self.value()?;
        let age = now.0.saturating_sub(known.started.0).max(0);
        let left = (i64::from(known.timeout_ms) + 1).saturating_sub(age);
        let can_time_out =
            known.state == TransactionState::Ongoing && known.timeout_ms != messages::NO_TIMEOUT;
        can_time_out.then(|| Duration::from_millis(left.max(0).unsigned_abs()))
    }

    /// Returns the state to append once [`Self::time_left`] has passed. It aborts the transaction
    /// and bumps the producer epoch.
    pub fn time_out(&self, now: Timestamp) -> Option<TransactionValue> {
        self.time_left(now)
            .and(self.value())
            .map(|known| end_txn::abort(known, now))
    }

    /// Returns the markers to write while the transaction is in a prepare state.
    pub fn pending_markers(&self) -> Option<PendingMarkers<'_>> {
        PendingMarkers::of(self.value()?)
    }

    /// Returns the state to append once all markers are written.
    pub fn complete(&self, now: Timestamp) -> Option<TransactionValue> {
        end_txn::complete(self.value()?, now)
    }

    /// Whether the id has no active transaction and has been unused for `expiration`.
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

/// A producer id and epoch.
type Producer = (ProducerId, ProducerEpoch);

/// Returns the id and epoch that the current producer uses. They differ from those of the
/// transaction if the producer took over an open transaction, or got a new id while its transaction
/// completes.
fn current_producer(known: &TransactionValue) -> Producer {
    match known.next_producer_id {
        ProducerId::NONE => (known.producer_id, known.producer_epoch),
        next => (next, ProducerEpoch(known.next_producer_epoch.0.max(0))),
    }
}

/// Whether a new producer has taken over the open transaction (KIP-939).
fn is_kept(known: &TransactionValue) -> bool {
    known.state == TransactionState::Ongoing && known.next_producer_id != ProducerId::NONE
}

/// Returns the error for a request from `requested`, unless that is the current producer `now`.
fn validate_producer(now: Producer, requested: Producer) -> Option<TransactionError> {
    if requested.0 != now.0 {
        return Some(TransactionError::InvalidProducerIdMapping);
    }
    (requested.1 != now.1).then_some(TransactionError::ProducerFenced)
}

fn is_completing(known: &TransactionValue) -> bool {
    matches!(
        known.state,
        TransactionState::PrepareCommit | TransactionState::PrepareAbort
    )
}

fn next_epoch(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}
