//! The records of `__transaction_state`, in Kafka's own schema: what a transaction coordinator writes
//! and loads.
//!
//! The key is a transactional id, the value all that is known of it (`TransactionLogKey.json`,
//! `TransactionLogValue.json`). `coordination::transaction` plans and replays them. Invariant: whatever
//! Kafka wrote can be read here, and what is written here Kafka's `TransactionLogMessageFormatter`
//! reads.

mod codec;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use codec::{decode, encode};

use crate::model::{ProducerEpoch, ProducerId, Timestamp};

/// One record. `value: None` is a tombstone: the transactional id is forgotten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The transactional id.
    pub id: Arc<str>,
    /// All that is known of it.
    pub value: Option<TransactionValue>,
}

/// Partitions by topic.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// See [`Record::value`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionValue {
    /// The producer id in use.
    pub producer_id: ProducerId,
    /// The one before it, by which a producer is known that has not heard of the change.
    pub previous_producer_id: ProducerId,
    /// The one that is in use when the transaction has ended, [`ProducerId::NONE`] if it stays. Of an open
    /// transaction that another producer has kept: that producer (KIP-939).
    pub next_producer_id: ProducerId,
    /// The epoch of the next producer id; [`ProducerEpoch::NONE`] is its first.
    pub next_producer_epoch: ProducerEpoch,
    /// The producer's epoch; the one of the markers while the transaction is ending.
    pub producer_epoch: ProducerEpoch,
    /// The epoch that the same producer had before, [`ProducerEpoch::NONE`] if another one had it. In
    /// Kafka's records it is not there, and is forgotten with the coordinator.
    pub last_producer_epoch: ProducerEpoch,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// Where the transaction stands.
    pub state: TransactionState,
    /// What it has written to.
    pub partitions: Partitions,
    /// When this was written.
    pub updated: Timestamp,
    /// When the transaction began, [`Timestamp::NONE`] before the first one.
    pub started: Timestamp,
    /// By which rules the producer goes.
    pub client_version: ClientVersion,
}

/// Kafka's `TransactionState`, but for the two that are never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionState {
    /// Nothing was written yet.
    Empty,
    /// Open.
    Ongoing,
    /// Committed; markers are being written.
    PrepareCommit,
    /// Aborted; markers are being written.
    PrepareAbort,
    /// Committed, and every partition knows.
    CompleteCommit,
    /// Aborted, and every partition knows.
    CompleteAbort,
}

impl TransactionState {
    /// All, by their numbers in the records.
    pub const ALL: [TransactionState; 6] = [
        TransactionState::Empty,
        TransactionState::Ongoing,
        TransactionState::PrepareCommit,
        TransactionState::PrepareAbort,
        TransactionState::CompleteCommit,
        TransactionState::CompleteAbort,
    ];

    /// As requests and tools name it.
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

/// The rules by which a producer goes. They follow the version of its requests, whatever level of
/// `transaction.version` is finalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientVersion {
    /// It names partitions before it writes to them, and keeps its epoch from one transaction to the
    /// next (levels 0 and 1 of `transaction.version`).
    V1,
    /// Its partitions are added by their leaders, and each transaction has an epoch of its own (level
    /// 2, KIP-890).
    V2,
}

impl ClientVersion {
    /// The level of `transaction.version` that stands for it in records and markers.
    pub fn level(self) -> i16 {
        match self {
            ClientVersion::V1 => 0,
            ClientVersion::V2 => 2,
        }
    }
}
