//! The records of `__transaction_state`, in Kafka's schema (`TransactionLogKey.json`,
//! `TransactionLogValue.json`).
//!
//! The key is a transactional id, and the value is its complete state. `coordination::transaction`
//! generates and replays them. Invariant: everything that Kafka writes can be read, and Kafka's
//! `TransactionLogMessageFormatter` can read everything that is written here.

mod codec;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use codec::{decode, encode};

use crate::model::{ProducerEpoch, ProducerId, Timestamp};

/// A transaction coordinator record. `value: None` is a tombstone, which deletes the transactional
/// id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The transactional id.
    pub id: Arc<str>,
    /// The complete state of the transactional id.
    pub value: Option<TransactionValue>,
}

/// Partitions by topic.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// The persistent state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionValue {
    /// The producer id in use.
    pub producer_id: ProducerId,
    /// The previous producer id, which identifies a producer that has not yet learned of the
    /// change.
    pub previous_producer_id: ProducerId,
    /// The producer id to use after the transaction ends, or [`ProducerId::NONE`] if it does not
    /// change. For a prepared transaction that a new producer has kept, this is the new producer's
    /// id (KIP-939).
    pub next_producer_id: ProducerId,
    /// The epoch of the next producer id; [`ProducerEpoch::NONE`] means its initial epoch.
    pub next_producer_epoch: ProducerEpoch,
    /// The producer epoch. While the transaction is ending, this is the epoch of its markers.
    pub producer_epoch: ProducerEpoch,
    /// The same producer's previous epoch, or [`ProducerEpoch::NONE`] if that epoch belonged to
    /// another producer. Kafka does not persist this field and loses it when the coordinator
    /// changes.
    pub last_producer_epoch: ProducerEpoch,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// The state of the current or last transaction.
    pub state: TransactionState,
    /// The partitions in the transaction.
    pub partitions: Partitions,
    /// The time of the last update.
    pub updated: Timestamp,
    /// When the transaction began, [`Timestamp::NONE`] before the first one.
    pub started: Timestamp,
    /// The transaction protocol version of the producer.
    pub client_version: ClientVersion,
}

/// Kafka's `TransactionState`, without the two states that are never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionState {
    /// No transaction has started.
    Empty,
    /// Open.
    Ongoing,
    /// Committed; markers are being written.
    PrepareCommit,
    /// Aborted; markers are being written.
    PrepareAbort,
    /// Committed; all markers are written.
    CompleteCommit,
    /// Aborted; all markers are written.
    CompleteAbort,
}

impl TransactionState {
    /// All states, indexed by their id in the records.
    pub const ALL: [TransactionState; 6] = [
        TransactionState::Empty,
        TransactionState::Ongoing,
        TransactionState::PrepareCommit,
        TransactionState::PrepareAbort,
        TransactionState::CompleteCommit,
        TransactionState::CompleteAbort,
    ];

    /// Returns the name used in requests and by tools.
    pub fn name(self) -> &'static str {
        match self {
            TransactionState::Empty => "Empty",
            TransactionState::Ongoing => "Ongoing",
            TransactionState::PrepareCommit => "PrepareCommit",
            TransactionState::PrepareAbort => "PrepareAbort",
            TransactionState::CompleteCommit => "CompleteCommit",
            TransactionState::CompleteAbort => "CompleteAbort",
        }
    }
}

impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The transaction protocol that a producer uses. It follows from the version of its requests,
/// regardless of the finalized `transaction.version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientVersion {
    /// The producer adds partitions before it writes to them, and keeps its epoch across
    /// transactions (levels 0 and 1 of `transaction.version`).
    V1,
    /// Partition leaders add their partitions, and the epoch is bumped with each transaction (level
    /// 2, KIP-890).
    V2,
}

impl ClientVersion {
    /// Returns the `transaction.version` level that represents this protocol in records and
    /// markers.
    pub fn level(self) -> i16 {
        match self {
            ClientVersion::V1 => 0,
            ClientVersion::V2 => 2,
        }
    }
}
