//! The client requests that a partition checks and passes on to its log, with their replies.
//!
//! Callers address them to the partition, whose `messages` module re-exports them.

use std::sync::Arc;

use actix::Message;

use crate::runtime::gather::Slot;
use milena_coordination::transaction::messages::TransactionError;
use milena_replication::{Acks, AppendRefusal, FetchRefusal, WriteOutcome};
use milena_storage::producer_state::SequenceError;
use milena_storage::{AppendError, StorageError};
use milena_wire::model::{LeaderEpoch, Moment, Offset, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::record::ValidBatch;

/// The transaction of a produce request.
#[derive(Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// Whether the write adds the partition to the transaction (transaction version 2). Otherwise
    /// the producer must have added it.
    pub adds: bool,
}

/// Appends one batch that has passed request validation.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Append {
    pub batch: ValidBatch,
    /// The transaction to verify with its coordinator. `None` if the batch is not transactional or
    /// is already verified.
    pub transaction: Option<Arc<Transaction>>,
    pub acks: Acks,
    /// The leader epoch that the caller expects; in any other, nothing is stored. Set by
    /// coordinators, whose decisions rest on the state that they loaded in that epoch.
    pub current_epoch: Option<LeaderEpoch>,
    /// Whether the batch may come from a producer that the partition does not know yet.
    pub may_add_producer: bool,
    /// Whether the producer has sent an earlier batch that the log may lack, and that it would then
    /// send again.
    pub follows_unconfirmed: bool,
    /// When the write times out.
    pub deadline: Moment,
    pub slot: Slot<AppendReply>,
}

impl Append {
    /// Replies with the log's error. A gap in the sequence is not final if a retry may fill it.
    pub(super) fn reject(self, error: AppendError) {
        let error = match error {
            AppendError::Sequence(SequenceError::OutOfOrder { .. }) if self.follows_unconfirmed => {
                WriteError::EarlierBatchMissing
            }
            error => WriteError::Log(error),
        };
        self.slot.reply(Err(error));
    }
}

/// The result of an append.
pub type AppendReply = Result<AppendInfo, WriteError>;

/// A write that meets its `acks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the first record. For a duplicate, that of the original batch.
    pub base_offset: Offset,
    /// The append time if the topic uses `LogAppendTime`, else `Timestamp::NONE`.
    pub log_append_time: Timestamp,
    pub log_start_offset: Offset,
}

/// The reason why a write failed, or why its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The partition rejected the batch. Nothing was stored.
    #[error(transparent)]
    Refused(#[from] AppendRefusal),
    /// The log rejected the batch. Nothing was stored.
    #[error(transparent)]
    Log(#[from] AppendError),
    /// The transaction could not be verified to include the partition. Nothing was stored.
    #[error("Unable to verify the partition has been added to the transaction: {0}")]
    NotInTransaction(TransactionError),
    /// There is no memory for the state of another producer. Nothing was stored.
    #[error(
        "the topic's idempotent producers have used up their share of milena.producer.state.bytes.max; raise it, or wait until idle producers expire"
    )]
    ProducerStateFull,
    /// The log lacks an earlier batch, which the producer will send again. Nothing was stored.
    #[error("an earlier batch of the producer was not stored, and must be sent again first")]
    EarlierBatchMissing,
    /// The partition copies the records of another cluster. Nothing was stored.
    #[error("the topic is a read-only mirror; write to its source, or promote it")]
    ReadOnlyMirror,
    /// The partition is a mirror that is about to become writable. Nothing was stored.
    #[error("the topic is a mirror whose promotion has not finished")]
    BeingPromoted,
    /// The batch was appended locally but did not meet its `acks`. Never [`WriteOutcome::Done`].
    #[error("{0}")]
    Ended(WriteOutcome),
}

/// The reason why a DeleteRecords request failed.
#[derive(Debug, thiserror::Error)]
pub enum DeleteRecordsError {
    /// This broker is not the leader.
    #[error(transparent)]
    Refused(#[from] FetchRefusal),
    /// The offset is negative or beyond the high watermark.
    #[error("the offset {asked} lies outside the committed range, which ends at {high_watermark}")]
    OutOfRange {
        asked: Offset,
        high_watermark: Offset,
    },
    /// The log could not be changed.
    #[error(transparent)]
    Log(#[from] StorageError),
    /// The leader has deleted the records, but not all followers have.
    #[error("the followers have not deleted the records in time")]
    TimedOut,
}

/// The state of one producer in a partition (DescribeProducers, KIP-664).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescribedProducer {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The last sequence number of its last batch.
    pub last_sequence: i32,
    /// The largest timestamp of its last batch.
    pub last_timestamp: Timestamp,
    /// The epoch of the transaction coordinator that ended its last transaction; -1 for none.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// Lists the producers that have state in the partition.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListProducers {
    pub slot: Slot<Result<Vec<DescribedProducer>, FetchRefusal>>,
}
