//! Maps the errors of the other crates to Kafka's error codes.
//!
//! The matches are exhaustive, so a new error variant does not compile until it has a code here.

use super::fetch_session::SessionError;
use milena_actors::control_plane::ControllerUnavailable;
use milena_actors::mover::NotMoved;
use milena_actors::partition::messages::{DeleteRecordsError, ReadFailure, WriteError};
use milena_actors::share_partition::messages::ShareFailure;
use milena_coordination::messages::GroupError;
use milena_coordination::share_partition::AcknowledgeError;
use milena_coordination::share_partition::sessions::ShareSessionError;
use milena_coordination::transaction::messages::TransactionError;
use milena_metadata::{Image, Refusal};
use milena_replication::{AppendRefusal, FetchRefusal, WriteOutcome};
use milena_storage::producer_state::SequenceError;
use milena_storage::{AppendError, ReadError, StorageError};
use milena_tier::TierError;
use milena_wire::model::{ErrorCode, shown};
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::messages::StrBytes;
use milena_wire::record::InvalidBatch;

/// The maximum length of an error message, in characters. Some messages list all valid values.
const MESSAGE_LETTERS_MAX: usize = 10_000;

/// An error code and message for a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// `None` is sent as null, for which clients show their default message.
    pub message: Option<StrBytes>,
}

impl ApiError {
    /// No error.
    pub const NONE: ApiError = ApiError {
        code: ErrorCode::None,
        message: None,
    };

    /// Creates an error with a message. The message is sanitized and truncated, because it may
    /// contain client-chosen names and tools print it.
    pub fn new(code: ErrorCode, message: impl Into<StrBytes>) -> ApiError {
        let message = shown(message.into()).up_to(MESSAGE_LETTERS_MAX);
        ApiError {
            code,
            message: Some(message.to_string().into()),
        }
    }

    /// Creates an INVALID_REQUEST error with a message.
    pub fn invalid_request(message: impl Into<StrBytes>) -> ApiError {
        ApiError::new(ErrorCode::InvalidRequest, message)
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> ApiError {
        ApiError {
            code,
            message: None,
        }
    }
}

impl From<&Refusal> for ApiError {
    fn from(refusal: &Refusal) -> ApiError {
        let code = refusal_code(refusal);
        refusal
            .message()
            .map_or_else(|| code.into(), |message| ApiError::new(code, message))
    }
}

impl From<Result<(), Refusal>> for ApiError {
    /// Converts the controller's result for one item.
    fn from(result: Result<(), Refusal>) -> ApiError {
        match result {
            Ok(()) => ApiError::NONE,
            Err(refusal) => (&refusal).into(),
        }
    }
}

impl From<&GroupError> for ApiError {
    fn from(error: &GroupError) -> ApiError {
        ApiError::new(group_code(error), error.to_string())
    }
}

impl From<&ShareFailure> for ApiError {
    fn from(failure: &ShareFailure) -> ApiError {
        match failure {
            ShareFailure::NotLeader => ErrorCode::NotLeaderOrFollower.into(),
            ShareFailure::NotLoaded => ErrorCode::UnknownTopicOrPartition.into(),
            ShareFailure::Offline => ErrorCode::KafkaStorageError.into(),
            ShareFailure::Read(failure) => read_code(failure).into(),
            ShareFailure::Tier(error) => tier_code(error).into(),
            // Kafka's code. Its consumers retry on it, and fail on the codes that would fit better.
            ShareFailure::NoState => ApiError::new(
                ErrorCode::UnknownServerError,
                "The share group has no state for the partition; a member must subscribe to it first.",
            ),
            ShareFailure::Acknowledge(error) => {
                ApiError::new(acknowledge_code(*error), error.to_string())
            }
        }
    }
}

impl From<ControllerUnavailable> for ApiError {
    /// Maps to a retriable error. The request may have taken effect.
    fn from(unavailable: ControllerUnavailable) -> ApiError {
        match unavailable {
            ControllerUnavailable::Undecided => ErrorCode::RequestTimedOut.into(),
            ControllerUnavailable::Full => ApiError::new(
                ErrorCode::KafkaStorageError,
                "The disk of the metadata log is full; delete topics or free space, then retry.",
            ),
            ControllerUnavailable::NotController { .. } | ControllerUnavailable::Busy => {
                ApiError::new(
                    ErrorCode::RequestTimedOut,
                    "The controller is not available at the moment.",
                )
            }
        }
    }
}

/// Maps a rejection by the controller.
pub fn refusal_code(refusal: &Refusal) -> ErrorCode {
    match refusal {
        Refusal::InvalidTopic(_) => ErrorCode::InvalidTopicException,
        Refusal::TopicAlreadyExists(_) => ErrorCode::TopicAlreadyExists,
        Refusal::UnknownTopicOrPartition(_) => ErrorCode::UnknownTopicOrPartition,
        Refusal::UnknownTopicId(_) => ErrorCode::UnknownTopicId,
        Refusal::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        Refusal::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        Refusal::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        Refusal::InvalidConfig(_) => ErrorCode::InvalidConfig,
        Refusal::InvalidRequest(_) => ErrorCode::InvalidRequest,
        Refusal::PolicyViolation(_) => ErrorCode::PolicyViolation,
        Refusal::InvalidUpdateVersion(_) => ErrorCode::InvalidUpdateVersion,
        Refusal::BrokerIdNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
        Refusal::StaleBrokerEpoch(_) => ErrorCode::StaleBrokerEpoch,
        Refusal::FencedLeaderEpoch(_) => ErrorCode::FencedLeaderEpoch,
        Refusal::NotController(_) => ErrorCode::NotController,
        Refusal::IneligibleReplica(_) => ErrorCode::IneligibleReplica,
        Refusal::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        Refusal::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        Refusal::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
        Refusal::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        Refusal::Exhausted(_) => ErrorCode::UnknownServerError,
        Refusal::DuplicateBrokerRegistration(_) => ErrorCode::DuplicateBrokerRegistration,
        Refusal::UnsupportedVersion(_) => ErrorCode::UnsupportedVersion,
        Refusal::ResourceNotFound(_) => ErrorCode::ResourceNotFound,
        Refusal::DelegationTokenNotFound => ErrorCode::DelegationTokenNotFound,
    }
}

/// Maps a group coordinator error.
pub fn group_code(error: &GroupError) -> ErrorCode {
    match error {
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::TooManyGroups | GroupError::OutOfMemory => ErrorCode::PolicyViolation,
        GroupError::GroupIdNotFound(_) => ErrorCode::GroupIdNotFound,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        GroupError::UnsupportedAssignor(_) => ErrorCode::UnsupportedAssignor,
        GroupError::InvalidRegularExpression(_) => ErrorCode::InvalidRegularExpression,
        GroupError::FencedMemberEpoch(_) => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::InvalidTopology(_) => ErrorCode::StreamsInvalidTopology,
        GroupError::TopologyChanged => ErrorCode::InvalidRequest,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::TooLarge => ErrorCode::UnknownServerError,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
        GroupError::NotInTransaction(error) => transaction_code(*error),
        GroupError::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        GroupError::UnsupportedVersion(_) => ErrorCode::UnsupportedVersion,
        GroupError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::LoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        GroupError::CoordinatorNotAvailable | GroupError::ShareCoordinatorNotAvailable => {
            ErrorCode::CoordinatorNotAvailable
        }
    }
}

/// Maps a transaction coordinator error.
pub fn transaction_code(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::InvalidProducerIdMapping => ErrorCode::InvalidProducerIdMapping,
        TransactionError::ProducerFenced => ErrorCode::ProducerFenced,
        TransactionError::ConcurrentTransactions => ErrorCode::ConcurrentTransactions,
        TransactionError::InvalidTxnState => ErrorCode::InvalidTxnState,
        TransactionError::TransactionAbortable => ErrorCode::TransactionAbortable,
        TransactionError::TransactionalIdNotFound => ErrorCode::TransactionalIdNotFound,
        TransactionError::InvalidTransactionalId => ErrorCode::InvalidRequest,
        TransactionError::TooManyIds => ErrorCode::PolicyViolation,
        TransactionError::TooLarge => ErrorCode::UnknownServerError,
        TransactionError::NotCoordinator => ErrorCode::NotCoordinator,
        TransactionError::LoadInProgress => ErrorCode::CoordinatorLoadInProgress,
        TransactionError::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
    }
}

/// Maps the group coordinator's result for one item.
pub fn group_result_code(result: &Result<(), GroupError>) -> ErrorCode {
    result
        .as_ref()
        .map_or_else(group_code, |()| ErrorCode::None)
}

/// Maps a fetch session error.
pub fn session_code(error: SessionError) -> ErrorCode {
    match error {
        SessionError::UnknownSession => ErrorCode::FetchSessionIdNotFound,
        SessionError::WrongEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::MixedTopicIds => ErrorCode::FetchSessionTopicIdError,
    }
}

/// Maps a share session error.
pub fn share_session_code(error: ShareSessionError) -> ErrorCode {
    match error {
        ShareSessionError::NotFound => ErrorCode::ShareSessionNotFound,
        ShareSessionError::WrongEpoch => ErrorCode::InvalidShareSessionEpoch,
        ShareSessionError::LimitReached => ErrorCode::ShareSessionLimitReached,
    }
}

/// Maps rejected acknowledgements of a share consumer.
pub fn acknowledge_code(error: AcknowledgeError) -> ErrorCode {
    match error {
        AcknowledgeError::Malformed | AcknowledgeError::PastAcquired => ErrorCode::InvalidRequest,
        AcknowledgeError::NotAcquired
        | AcknowledgeError::NotOwner
        | AcknowledgeError::RenewalDisabled => ErrorCode::InvalidRecordState,
    }
}

/// Maps a batch validation error.
pub fn batch_code(invalid: &InvalidBatch) -> ErrorCode {
    match invalid {
        InvalidBatch::Corrupt { .. } => ErrorCode::CorruptMessage,
        InvalidBatch::TooLarge { .. } => ErrorCode::MessageTooLarge,
        InvalidBatch::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        InvalidBatch::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        InvalidBatch::UnsupportedCompression { .. } => ErrorCode::UnsupportedCompressionType,
    }
}

/// Maps a storage error. All of them are retriable, on this broker or on another replica.
pub fn storage_code(error: &StorageError) -> ErrorCode {
    match error {
        StorageError::OutOfSpace { .. }
        | StorageError::TooManyFiles { .. }
        | StorageError::NotFound { .. }
        | StorageError::Failed { .. }
        | StorageError::Poisoned { .. }
        | StorageError::UnknownVersion { .. }
        | StorageError::Corrupt { .. } => ErrorCode::KafkaStorageError,
    }
}

/// Maps a storage error on the read path, where corruption has its own code.
pub fn read_storage_code(error: &StorageError) -> ErrorCode {
    match error {
        // The index is being rebuilt from its segment, so the client should retry.
        StorageError::Corrupt { path, .. }
            if path.extension().is_some_and(|it| it == "txnindex") =>
        {
            ErrorCode::KafkaStorageError
        }
        StorageError::Corrupt { .. } => ErrorCode::CorruptMessage,
        other => storage_code(other),
    }
}

/// Maps a producer sequence or epoch error.
pub fn sequence_code(error: &SequenceError) -> ErrorCode {
    match error {
        SequenceError::OutOfOrder { .. } => ErrorCode::OutOfOrderSequenceNumber,
        SequenceError::StaleEpoch { .. } | SequenceError::LateMarker { .. } => {
            ErrorCode::InvalidProducerEpoch
        }
        SequenceError::TransactionOpen { .. } => ErrorCode::InvalidTxnState,
        SequenceError::StaleCoordinator { .. } => ErrorCode::TransactionCoordinatorFenced,
    }
}

/// Maps an append that was rejected before anything was written.
pub fn append_refusal_code(refusal: AppendRefusal) -> ErrorCode {
    match refusal {
        AppendRefusal::NotLeader => ErrorCode::NotLeaderOrFollower,
        AppendRefusal::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
    }
}

/// Maps a rejected read.
pub fn fetch_refusal_code(refusal: FetchRefusal) -> ErrorCode {
    match refusal {
        FetchRefusal::NotLeader => ErrorCode::NotLeaderOrFollower,
        FetchRefusal::FencedEpoch(_) => ErrorCode::FencedLeaderEpoch,
        FetchRefusal::UnknownEpoch(_) => ErrorCode::UnknownLeaderEpoch,
    }
}

/// Maps the outcome of an append that was written and then waited for replication.
pub fn write_outcome_code(outcome: WriteOutcome) -> ErrorCode {
    match outcome {
        WriteOutcome::Done => ErrorCode::None,
        // The next leader may or may not have the records. Clients interpret NOT_LEADER_OR_FOLLOWER
        // as "not written", so it cannot be used.
        WriteOutcome::TimedOut | WriteOutcome::LeaderChanged | WriteOutcome::LogFailed => {
            ErrorCode::RequestTimedOut
        }
        WriteOutcome::TooFewReplicas => ErrorCode::NotEnoughReplicasAfterAppend,
    }
}

/// Maps the log's rejection of a batch.
pub fn append_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Storage(error) => storage_code(error),
        AppendError::Sequence(error) => sequence_code(error),
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::Damaged(_) => ErrorCode::CorruptMessage,
        AppendError::OutOfOrder { .. } => ErrorCode::UnknownServerError,
    }
}

/// Maps a write that failed or whose outcome is unknown.
pub fn write_code(error: &WriteError) -> ErrorCode {
    match error {
        WriteError::Refused(refusal) => append_refusal_code(*refusal),
        WriteError::Log(error) => append_code(error),
        WriteError::NotInTransaction(error) => transaction_code(*error),
        // A retriable code that tells the client that nothing was written.
        WriteError::ProducerStateFull
        | WriteError::EarlierBatchMissing
        | WriteError::BeingPromoted => ErrorCode::NotEnoughReplicas,
        WriteError::ReadOnlyMirror => ErrorCode::PolicyViolation,
        WriteError::Ended(outcome) => write_outcome_code(*outcome),
    }
}

/// Maps a failed read.
pub fn read_code(failure: &ReadFailure) -> ErrorCode {
    match failure {
        ReadFailure::Refused(refusal) => fetch_refusal_code(*refusal),
        ReadFailure::Log(ReadError::OffsetOutOfRange { .. }) => ErrorCode::OffsetOutOfRange,
        ReadFailure::Log(ReadError::Damaged(_)) => ErrorCode::CorruptMessage,
        ReadFailure::Log(ReadError::Storage(error)) => read_storage_code(error),
        ReadFailure::Repairing(_) | ReadFailure::MayBeLost => ErrorCode::KafkaStorageError,
        ReadFailure::MovedToTier => ErrorCode::OffsetMovedToTieredStorage,
    }
}

/// Maps a failed read from the remote tier. Everything except damage is retriable: a missing object
/// may have expired just now, and OFFSET_OUT_OF_RANGE would make consumers skip records.
pub fn tier_code(error: &TierError) -> ErrorCode {
    if error.is_corrupt() {
        ErrorCode::CorruptMessage
    } else {
        ErrorCode::KafkaStorageError
    }
}

/// Maps a DeleteRecords failure.
pub fn delete_records_code(error: &DeleteRecordsError) -> ErrorCode {
    match error {
        DeleteRecordsError::Refused(refusal) => fetch_refusal_code(*refusal),
        DeleteRecordsError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteRecordsError::Log(error) => storage_code(error),
        DeleteRecordsError::TimedOut => ErrorCode::RequestTimedOut,
    }
}

/// Maps a rejected move to another log directory.
pub fn not_moved_code(not_moved: NotMoved) -> ErrorCode {
    match not_moved {
        NotMoved::UnknownDirectory => ErrorCode::LogDirNotFound,
        NotMoved::DirectoryOffline | NotMoved::PartitionOffline => ErrorCode::KafkaStorageError,
        NotMoved::Cordoned => ErrorCode::InvalidReplicaAssignment,
        NotMoved::NotHere => ErrorCode::ReplicaNotAvailable,
    }
}

/// Returns the code for a partition that dropped a message without replying. It is offline if the
/// newest metadata image (`PartitionRouter::newest`) contains it, and deleted otherwise.
pub fn absent_partition_code(image: &Image, topic: &TopicKey, partition: i32) -> ErrorCode {
    match super::data_path::find_topic(image, topic) {
        Ok(topic) if topic.partition(partition).is_some() => ErrorCode::KafkaStorageError,
        _ => ErrorCode::UnknownTopicOrPartition,
    }
}
