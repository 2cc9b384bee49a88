//! Why a partition did not do what its handle was asked for.
//!
//! Made of what actors and storage answer, read by programs that have a broker inside. Invariant: no
//! error says that nothing was stored where nobody knows.

use std::sync::Arc;

use milena_actors::partition::messages::{ReadFailure, WriteError};
use milena_replication::AppendRefusal;
use milena_storage::producer_state::SequenceError;
use milena_storage::{AppendError as LogError, ReadError as LogReadError, StorageError};
use milena_wire::model::Offset;
use milena_wire::record::InvalidBatch;

/// Why a batch was not appended.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// There is no such partition, or another broker leads it.
    #[error("there is no partition {1} of topic {0} here")]
    NotHere(Arc<str>, i32),
    /// The batch breaks the format, or the topic's rules.
    #[error(transparent)]
    Invalid(#[from] InvalidBatch),
    /// A batch like this is not taken, whatever is in it.
    #[error("the batch is refused: {0}")]
    Refused(String),
    /// Its producer's epoch or sequence number does not follow.
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    /// Fewer replicas are in sync than `min.insync.replicas`: nothing was stored.
    #[error("too few replicas are in sync")]
    TooFewReplicas,
    /// The log cannot be written: nothing was stored. When there is no space, later again.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// It is not known whether the batch was stored, or that it is not stored safely enough.
    #[error("it is not known whether the batch is safely stored")]
    Undecided,
    /// The broker has stopped. What it had not answered may be stored, or not.
    #[error("the broker has stopped")]
    Stopped,
}

/// Why nothing could be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// There is no such partition, or another broker leads it.
    #[error("there is no partition {1} of topic {0} here")]
    NotHere(Arc<str>, i32),
    /// The log has no such offset: it was deleted, or is not written yet.
    #[error(
        "offset {offset} is not in the log, which holds {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        /// What was asked for.
        offset: Offset,
        /// The first offset there is.
        log_start_offset: Offset,
        /// The offset behind the last.
        log_end_offset: Offset,
    },
    /// The next batch lies in bytes that are damaged; reading may go on behind them.
    #[error("the offsets {first_offset} up to {next_offset} are damaged: {why}")]
    Damaged {
        /// The first offset that may be in there.
        first_offset: Offset,
        /// The first offset behind.
        next_offset: Offset,
        /// Where, and what is wrong.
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
    /// What a failed write to a partition of `topic` means.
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
            WriteError::Ended(_) => AppendError::Undecided,
        }
    }
}

impl ReadError {
    /// What a failed read from a partition of `topic` means.
    pub(super) fn of_read(failure: ReadFailure, topic: &Arc<str>, partition: i32) -> ReadError {
        match failure {
            ReadFailure::Refused(_) => ReadError::NotHere(Arc::clone(topic), partition),
            ReadFailure::Log(LogReadError::Storage(error)) => error.into(),
            ReadFailure::Log(LogReadError::Damaged(damage)) => ReadError::Damaged {
                first_offset: damage.first_offset,
                next_offset: damage.next_offset,
                why: damage.to_string(),
            },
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
