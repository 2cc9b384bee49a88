//! The requests, responses and errors of the share coordinator.

use milena_wire::model::share::{EpochStarts, ShareState, StateSummary, StateWrite};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};

/// A request for one share-partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Creates the state, or replaces the state of an older epoch.
    Initialize {
        state_epoch: i32,
        start_offset: Option<Offset>,
        /// The partition's leader epoch when the start offset was chosen.
        log_epoch: Option<LeaderEpoch>,
        /// The epochs of that leader's log, once the coordinator has looked them up.
        epochs: EpochStarts,
    },
    /// Returns the state as far as it applies to a log with these epochs, and fences older leaders.
    /// Kafka and earlier releases send no epochs.
    Read(LeaderEpoch, EpochStarts),
    Write(StateWrite),
    /// Discards the state of the offsets from `end` on, whose records the log has lost. It has no
    /// effect once anything was written in this leader epoch, so a delayed copy is harmless.
    Truncate {
        state_epoch: i32,
        leader_epoch: LeaderEpoch,
        end: Offset,
    },
    /// Deletes the state of older epochs, and fences their requests. Kafka and earlier releases send
    /// no epoch, which deletes any state.
    Delete {
        state_epoch: Option<i32>,
    },
    ReadSummary,
}

impl Request {
    pub(super) fn has_negative_epoch(&self) -> bool {
        match self {
            Request::Initialize { state_epoch, .. } => *state_epoch < 0,
            Request::Read(leader_epoch, _) => leader_epoch.0 < 0,
            Request::Write(write) => write.state_epoch < 0 || write.leader_epoch.0 < 0,
            Request::Truncate {
                state_epoch,
                leader_epoch,
                ..
            } => *state_epoch < 0 || leader_epoch.0 < 0,
            Request::Delete { state_epoch } => state_epoch.is_some_and(|epoch| epoch < 0),
            Request::ReadSummary => false,
        }
    }
}

/// The result of a successful [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The result of `Initialize`, `Write`, `Truncate` and `Delete`.
    Done,
    State(ShareState),
    Summary(StateSummary),
}

/// The reason why a request failed. The messages are those of Kafka where it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("The partition id cannot be a negative number.")]
    NegativePartition,
    #[error("An epoch cannot be a negative number.")]
    NegativeEpoch,
    #[error("The group id is empty or too long.")]
    InvalidGroupId,
    #[error("A state batch has a negative offset or count, an unknown state, or no offsets.")]
    InvalidBatch,
    #[error("The share partition has too many state batches.")]
    TooManyBatches,
    #[error(
        "This partition of __share_group_state has too many share partitions. Recently deleted ones count too; see milena.group.state.bytes.max."
    )]
    TooManyPartitions,
    #[error("Read operation on uninitialized share partition not allowed.")]
    ReadUninitialized,
    #[error("Write operation on uninitialized share partition not allowed.")]
    WriteUninitialized,
    #[error("The leader epoch in the request is older than the epoch on the broker.")]
    FencedLeaderEpoch,
    #[error(
        "The share coordinator rejected the request because the share-group state epoch did not match."
    )]
    FencedStateEpoch,
    #[error("The read needs the leader epochs of the records in tiered storage.")]
    TieredEpochsNeeded,
    #[error("This server does not host this topic-partition.")]
    UnknownPartition,
    #[error("The coordinator is loading and hence can't process requests.")]
    LoadInProgress,
    /// The request may have taken effect.
    #[error("The coordinator is not available.")]
    NotAvailable,
    /// The request may have taken effect.
    #[error("This is not the correct coordinator.")]
    NotCoordinator,
}

impl StateError {
    /// Returns Kafka's error code. Callers on the same broker see the same code as remote ones.
    pub fn code(self) -> ErrorCode {
        match self {
            StateError::NegativePartition
            | StateError::NegativeEpoch
            | StateError::InvalidGroupId
            | StateError::InvalidBatch
            | StateError::TooManyBatches
            | StateError::TooManyPartitions
            | StateError::ReadUninitialized
            | StateError::WriteUninitialized => ErrorCode::InvalidRequest,
            StateError::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            StateError::FencedStateEpoch => ErrorCode::FencedStateEpoch,
            StateError::TieredEpochsNeeded => ErrorCode::OffsetMovedToTieredStorage,
            StateError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            StateError::LoadInProgress => ErrorCode::CoordinatorLoadInProgress,
            StateError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
            StateError::NotCoordinator => ErrorCode::NotCoordinator,
        }
    }
}
