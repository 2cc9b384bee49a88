//! The errors of a `PartitionHandle`, converted from those of the partition actor and the log.
//!
//! Invariant: an error claims that nothing was stored only if that is certain.

use std::io;
use std::sync::Arc;

use milena_actors::partition::messages::{ReadFailure, WriteError};
use milena_replication::AppendRefusal;
use milena_storage::producer_state::SequenceError;
use milena_storage::{AppendError as LogError, ReadError as LogReadError, StorageError};
use milena_tier::TierError;
use milena_wire::model::Offset;
use milena_wire::record::InvalidBatch;

/// Why a batch was not appended.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// There is no such partition, or another broker leads it. A tiered partition also returns this
    /// while its leader adopts records from the object store.
    #[error("partition {1} of topic {0} does not exist or is not led by this broker")]
    NotHere(Arc<str>, i32),
    /// The batch is malformed or violates the topic's settings.
    #[error(transparent)]
    Invalid(#[from] InvalidBatch),
    /// This kind of append is not allowed, for example to an internal topic.
    #[error("the batch is refused: {0}")]
    Refused(String),
    /// The producer epoch or sequence number is out of order.
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    /// The ISR is smaller than `min.insync.replicas`. Nothing was stored.
    #[error("too few replicas are in sync")]
    TooFewReplicas,
    /// The log cannot be written. Nothing was stored; after a full disk, a later retry can succeed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The batch may have been stored, but its replication is not confirmed.
    #[error("it is not known whether the batch is safely stored")]
    Undecided,
    /// The broker has stopped. An append that was in flight may or may not be stored.
    #[error("the broker has stopped")]
    Stopped,
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// There is no such partition, or another broker leads it. A tiered partition also returns this
    /// while its leader adopts records from the object store.
    #[error("partition {1} of topic {0} does not exist or is not led by this broker")]
    NotHere(Arc<str>, i32),
    /// The offset was deleted, or is not written yet.
    #[error(
        "offset {offset} is not in the log, which holds {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset in the log.
        log_start_offset: Offset,
        /// The offset after the last record.
        log_end_offset: Offset,
    },
    /// The next batch is corrupt. Reading can resume at `next_offset`.
    #[error("the offsets {first_offset} up to {next_offset} are damaged: {why}")]
    Damaged {
        /// The first offset that may be affected.
        first_offset: Offset,
        /// The first offset after the damage.
        next_offset: Offset,
        /// The location and kind of the damage.
        why: String,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The broker has stopped.
    #[error("the broker has stopped")]
    Stopped,
}

impl AppendError {
    /// Converts the error of a write to this partition.
    pub(super) fn of_write(error: WriteError, topic: &Arc<str>, partition: i32) -> AppendError {
        match error {
            WriteError::Refused(AppendRefusal::NotLeader) => {
                AppendError::NotHere(Arc::clone(topic), partition)
            }
            WriteError::Refused(AppendRefusal::NotEnoughReplicas { .. }) => {
                AppendError::TooFewReplicas
            }
            WriteError::Log(LogError::Storage(error)) => error.into(),
            WriteError::Log(LogError::Sequence(error)) => error.into(),
            WriteError::Log(error) => AppendError::Refused(error.to_string()),
            WriteError::NotInTransaction(error) => AppendError::Refused(error.to_string()),
            error @ (WriteError::ProducerStateFull
            | WriteError::EarlierBatchMissing
            | WriteError::ReadOnlyMirror
            | WriteError::BeingPromoted) => AppendError::Refused(error.to_string()),
            WriteError::Ended(_) => AppendError::Undecided,
        }
    }
}

impl ReadError {
    /// Converts the error of a read from the remote tier.
    pub(super) fn of_tier(error: TierError) -> ReadError {
        match error {
            TierError::Stopped => ReadError::Stopped,
            TierError::Corrupt { key, detail } => ReadError::Storage(StorageError::Corrupt {
                path: key.into(),
                detail,
            }),
            error => ReadError::Storage(StorageError::Failed {
                operation: "read",
                path: "tiered storage".into(),
                source: io::Error::other(error),
            }),
        }
    }

    /// Converts the error of a read from this partition.
    pub(super) fn of_read(failure: ReadFailure, topic: &Arc<str>, partition: i32) -> ReadError {
        match failure {
            // Only replicas are sent to the remote tier.
            ReadFailure::Refused(_) | ReadFailure::MovedToTier | ReadFailure::MayBeLost => {
                ReadError::NotHere(Arc::clone(topic), partition)
            }
            ReadFailure::Log(LogReadError::Storage(error)) => error.into(),
            ReadFailure::Log(LogReadError::Damaged(damage)) | ReadFailure::Repairing(damage) => {
                ReadError::Damaged {
                    first_offset: damage.first_offset,
                    next_offset: damage.next_offset,
                    why: damage.to_string(),
                }
            }
            ReadFailure::Log(LogReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            }) => ReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            },
        }
    }
}
