//! What a transactional id is asked, and what it answers.

use std::sync::Arc;

use milena_wire::model::{Explanation, ProducerEpoch, ProducerId, Timestamp};
pub use milena_wire::protocol::transaction_state::ClientVersion;
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// A question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// A producer begins, or goes on after an error.
    InitProducerId(InitProducerId),
    /// A producer writes to partitions.
    AddPartitions(AddPartitions),
    /// Commit or abort.
    End(End),
    /// Tell where the transaction stands.
    Describe,
    /// Tell why; with the names of its partitions, or only their number.
    Explain {
        /// Whether who asks may see the names.
        named: bool,
    },
}

/// The timeout of transactions that end by nobody but their producers, as Kafka writes it.
pub const NO_TIMEOUT: i32 = i32::MAX;

/// See [`Request::InitProducerId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitProducerId {
    /// How long its transactions may stay open; [`NO_TIMEOUT`] for those that somebody else decides.
    pub timeout_ms: i32,
    /// Whether a transaction that is open is kept, to be decided by this producer, instead of aborted
    /// (KIP-939).
    pub keeps_open: bool,
    /// Who the producer was before, if it goes on (KIP-360).
    pub producer: Option<(ProducerId, ProducerEpoch)>,
}

/// See [`Request::AddPartitions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    /// Who writes.
    pub producer_id: ProducerId,
    /// In which epoch.
    pub producer_epoch: ProducerEpoch,
    /// To which partitions: topic and index.
    pub partitions: Vec<(Arc<str>, i32)>,
    /// Whether only to tell if they belong to the transaction (KIP-890).
    pub verify_only: bool,
    /// The producer's rules.
    pub version: ClientVersion,
}

/// See [`Request::End`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// In which epoch.
    pub producer_epoch: ProducerEpoch,
    /// Committed, or else aborted.
    pub committed: bool,
    /// The producer's rules.
    pub version: ClientVersion,
}

/// An answer: that of its question, or `Failed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Who the producer is from now on.
    InitProducerId(ProducerId, ProducerEpoch),
    /// The same, and by whom the transaction was written that was kept.
    Kept {
        /// Who the producer is from now on.
        producer: (ProducerId, ProducerEpoch),
        /// Who it was in the transaction.
        open: (ProducerId, ProducerEpoch),
    },
    /// For each partition, in the order in which they were asked.
    AddPartitions(Vec<Result<(), TransactionError>>),
    /// It is decided. Who the producer is from now on.
    End(ProducerId, ProducerEpoch),
    /// Where the transaction stands.
    Describe(Description),
    /// Why it is as it is.
    Explain {
        /// The sentences.
        explanation: Box<Explanation>,
        /// The topics that they may name.
        topics: Vec<Arc<str>>,
    },
    /// To be asked again with a producer id that nobody has had.
    NeedsProducerId,
    /// Nothing has changed, unless the error says otherwise.
    Failed(TransactionError),
}

/// See [`Reply::Describe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// Where the transaction stands.
    pub state: TransactionState,
    /// How long it may stay open.
    pub timeout_ms: i32,
    /// When it began, [`Timestamp::NONE`] before the first one.
    pub started: Timestamp,
    /// What it has written to.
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

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The id.
    pub id: Arc<str>,
    /// The producer.
    pub producer_id: ProducerId,
    /// Where the transaction stands.
    pub state: TransactionState,
}

/// Why something was not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The transactional id belongs to another producer id, or to none.
    #[error("the producer id is not that of the transactional id")]
    InvalidProducerIdMapping,
    /// A newer producer has taken over.
    #[error("a newer producer with the same transactional id has taken over")]
    ProducerFenced,
    /// The transaction before is still ending: to be asked again.
    #[error("the transaction before is still ending")]
    ConcurrentTransactions,
    /// What was asked does not fit the state of the transaction.
    #[error("the transaction is not in a state for that")]
    InvalidTxnState,
    /// The partition is not part of the transaction: the producer is to abort.
    #[error("the partition is not part of the transaction")]
    TransactionAbortable,
    /// Nobody has used the transactional id, or not for long.
    #[error("the transactional id is not known")]
    TransactionalIdNotFound,
    /// The id is empty, or longer than a record can say.
    #[error("the transactional id is empty or too long")]
    InvalidTransactionalId,
    /// There are as many ids as this broker takes.
    #[error(
        "this broker coordinates as many transactional ids as milena.transactional.ids.max allows"
    )]
    TooManyIds,
    /// The partitions do not fit in a record.
    #[error("the transaction has more partitions than a record can hold")]
    TooLarge,
    /// This broker does not coordinate the id.
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    /// The coordinator is reading its log.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// Its log did not take the change, or not in time. It may still happen.
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
}
