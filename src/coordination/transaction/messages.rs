//! Requests, replies and errors of a transactional id.

use std::sync::Arc;

use milena_wire::model::{Explanation, ProducerEpoch, ProducerId, Timestamp};
pub use milena_wire::protocol::transaction_state::ClientVersion;
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// A request for one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// InitProducerId.
    InitProducerId(InitProducerId),
    /// AddPartitionsToTxn, or AddOffsetsToTxn.
    AddPartitions(AddPartitions),
    /// EndTxn.
    End(End),
    /// DescribeTransactions.
    Describe,
    /// `milena why transaction`.
    Explain {
        /// Whether the caller may see partition names. Otherwise partitions are only counted.
        named: bool,
    },
}

/// The timeout that Kafka stores for transactions that never time out (two-phase commit).
pub const NO_TIMEOUT: i32 = i32::MAX;

/// Initializes a producer, or bumps its epoch after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitProducerId {
    /// `transaction.timeout.ms`, or [`NO_TIMEOUT`] for two-phase commit.
    pub timeout_ms: i32,
    /// Whether an open transaction is handed to this producer instead of being aborted (KIP-939).
    pub keeps_open: bool,
    /// The current id and epoch of a producer that requests an epoch bump (KIP-360).
    pub producer: Option<(ProducerId, ProducerEpoch)>,
}

/// Adds partitions to the transaction, or verifies that they are part of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// Topic names and partition indexes.
    pub partitions: Vec<(Arc<str>, i32)>,
    /// Only checks that the partitions are part of the transaction (KIP-890).
    pub verify_only: bool,
    /// The transaction version that the producer uses.
    pub version: ClientVersion,
}

/// Commits or aborts the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// `true` to commit, `false` to abort.
    pub committed: bool,
    /// The transaction version that the producer uses.
    pub version: ClientVersion,
}

/// The reply to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The producer's new id and epoch.
    InitProducerId(ProducerId, ProducerEpoch),
    /// InitProducerId kept an open transaction (KIP-939).
    Kept {
        /// The producer's new id and epoch.
        producer: (ProducerId, ProducerEpoch),
        /// The id and epoch that wrote the open transaction.
        open: (ProducerId, ProducerEpoch),
    },
    /// One result per partition, in request order.
    AddPartitions(Vec<Result<(), TransactionError>>),
    /// The commit or abort is durable. Carries the id and epoch for the next transaction.
    End(ProducerId, ProducerEpoch),
    Describe(Description),
    Explain {
        explanation: Box<Explanation>,
        /// The topics that the explanation may mention.
        topics: Vec<Arc<str>>,
    },
    /// The caller must allocate a producer id and retry with it.
    NeedsProducerId,
    /// The request had no effect, unless the error's documentation states otherwise.
    Failed(TransactionError),
}

impl Reply {
    /// Whether any error in the reply [rejects the producer](TransactionError::rejects_producer).
    pub fn rejects_producer(&self) -> bool {
        match self {
            Reply::Failed(error) => error.rejects_producer(),
            Reply::AddPartitions(results) => results
                .iter()
                .any(|result| result.is_err_and(TransactionError::rejects_producer)),
            _ => false,
        }
    }
}

/// A transactional id in a DescribeTransactions response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub state: TransactionState,
    pub timeout_ms: i32,
    /// The start of the latest transaction, or [`Timestamp::NONE`] before the first one.
    pub started: Timestamp,
    pub partitions: Partitions,
}

impl Description {
    pub(super) fn of(known: &TransactionValue) -> Description {
        Description {
            producer_id: known.producer_id,
            producer_epoch: known.producer_epoch,
            state: known.state,
            timeout_ms: known.timeout_ms,
            started: known.started,
            partitions: known.partitions.clone(),
        }
    }
}

/// A transactional id in a ListTransactions response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub id: Arc<str>,
    pub producer_id: ProducerId,
    pub state: TransactionState,
}

/// The errors of transaction coordinator requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The transactional id is unknown or has a different producer id.
    #[error("the producer id is not assigned to the transactional id")]
    InvalidProducerIdMapping,
    #[error("the producer was fenced by a newer one with the same transactional id")]
    ProducerFenced,
    /// The client should retry.
    #[error("the previous transaction is still completing")]
    ConcurrentTransactions,
    #[error("the transaction's state does not allow the operation")]
    InvalidTxnState,
    /// The producer must abort the transaction.
    #[error("the partition is not part of the transaction")]
    TransactionAbortable,
    /// The transactional id was never used, or has expired.
    #[error("the transactional id is not known")]
    TransactionalIdNotFound,
    /// The id is empty, or too long for a record key.
    #[error("the transactional id is empty or too long")]
    InvalidTransactionalId,
    #[error("the broker has reached its limit of transactional ids (milena.transactional.ids.max)")]
    TooManyIds,
    #[error("the transaction has more partitions than a record can hold")]
    TooLarge,
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    /// The coordinator is still reading its partition of `__transaction_state`.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// The append failed or timed out. The change may still take effect.
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
}

impl TransactionError {
    /// Whether the error depends on the coordinator's state, and ends the producer's transaction.
    pub fn rejects_producer(self) -> bool {
        matches!(
            self,
            TransactionError::InvalidProducerIdMapping
                | TransactionError::ProducerFenced
                | TransactionError::InvalidTxnState
                | TransactionError::TransactionAbortable
        )
    }
}
