//! Requests, replies and errors of a group. `api/errors` maps [`GroupError`] to Kafka's error
//! codes.

use std::sync::Arc;

use bytes::Bytes;

use super::group::share::messages::{ShareReply, ShareRequest};
use super::group::streams::messages as streams;
use super::topic_access::TopicAccess;
use super::transaction::messages::TransactionError;
pub use crate::member::{Client, ConsumerHeartbeatReply};
use milena_wire::model::{
    Explanation, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, Uuid,
};
use milena_wire::protocol::consumer_offsets::Assignment;

/// A request to one group.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// JoinGroup.
    Join(Join),
    /// SyncGroup.
    Sync(Sync),
    /// Heartbeat of the classic protocol.
    Heartbeat(Identity),
    /// LeaveGroup.
    Leave(Vec<LeavingMember>),
    /// ConsumerGroupHeartbeat (KIP-848).
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// A request of a share group (KIP-932).
    Share(ShareRequest),
    /// OffsetCommit.
    CommitOffsets(CommitOffsets),
    /// OffsetFetch.
    FetchOffsets(FetchOffsets),
    /// OffsetDelete: topics by name, with partitions.
    DeleteOffsets(Vec<(Arc<str>, Vec<i32>)>),
    /// DescribeGroups.
    DescribeClassic,
    /// ConsumerGroupDescribe.
    DescribeConsumer,
    /// StreamsGroupHeartbeat (KIP-1071).
    StreamsHeartbeat(Box<streams::Heartbeat>),
    /// StreamsGroupDescribe.
    DescribeStreams,
    /// ListGroups.
    Summarize,
    /// DeleteGroups.
    Delete,
    /// `milena why group`.
    Explain,
}

/// JoinGroup (versions 0–9).
#[derive(Debug, Clone, PartialEq)]
pub struct Join {
    pub client: Client,
    /// Empty for a new member.
    pub member_id: Arc<str>,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// The supported protocols (assignors) and their metadata, in order of preference.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    pub session_timeout_ms: i32,
    /// Equals the session timeout in version 0, which has no such field.
    pub rebalance_timeout_ms: i32,
    /// The client's reason for joining (KIP-800).
    pub reason: Option<Arc<str>>,
    /// Whether a new dynamic member must rejoin with the member id it is assigned (KIP-394, version
    /// 4).
    pub requires_known_member_id: bool,
    /// Whether the client supports `SkipAssignment` (KIP-814, version 9).
    pub supports_skipping_assignment: bool,
    /// The random part of a new member id, which is `client.id-UUID` or `instance.id-UUID`.
    pub fresh: Uuid,
}

/// SyncGroup (versions 0–5).
#[derive(Debug, Clone, PartialEq)]
pub struct Sync {
    pub identity: Identity,
    /// Validated if present (version 5).
    pub protocol_type: Option<Arc<str>>,
    /// Validated if present (version 5).
    pub protocol_name: Option<Arc<str>>,
    /// The assignment of each member. Empty unless the leader sends the request.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// Identifies a member and its generation or member epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub member_id: Arc<str>,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The generation of a classic group, the member epoch of a consumer group; negative for none.
    pub generation: i32,
}

/// A member that leaves the group or is removed by an admin client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// Empty if an admin client specifies only the instance id.
    pub member_id: Arc<str>,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The client's reason for leaving (KIP-800).
    pub reason: Option<Arc<str>>,
}

/// ConsumerGroupHeartbeat (versions 0–1). `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerHeartbeat {
    pub client: Client,
    /// Chosen by the client. In version 0 it may be empty on joining, and `fresh` is used instead.
    pub member_id: Arc<str>,
    /// 0 to join, -1 to leave, -2 for a static member that leaves temporarily, otherwise the member
    /// epoch.
    pub member_epoch: i32,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<i32>,
    pub subscribed_topics: Option<Vec<Arc<str>>>,
    /// A regex in RE2 syntax that must match whole topic names. Empty removes the regex
    /// subscription.
    pub subscribed_regex: Option<Arc<str>>,
    /// The preferred server-side assignor. `Some("")` clears the preference.
    pub server_assignor: Option<Arc<str>>,
    /// The partitions that the member currently owns.
    pub owned: Option<Assignment>,
    /// Restricts the topics that the regex may match. `None` if the broker has no authorizer.
    pub access: Option<TopicAccess>,
    /// A random value for a generated member id.
    pub fresh: Uuid,
}

/// OffsetCommit for one group (versions 2–10). The handler has already removed unknown topics and
/// partitions.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitOffsets {
    /// A committer that is not a group member sends generation -1 and an empty member id.
    pub identity: Identity,
    /// Overrides the offset retention time (versions 2–4).
    pub retention_ms: Option<i64>,
    /// The request version, which determines some error codes.
    pub version: i16,
    /// For TxnOffsetCommit (versions 0–6): the producer whose transaction commits the offsets.
    pub transaction: Option<TransactionalProducer>,
    /// Used to verify the transaction with its coordinator. `None` if no verification is needed.
    pub transactional_id: Option<Arc<str>>,
    pub offsets: Vec<CommitOffset>,
}

/// The id and epoch of a transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionalProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// One partition of a [`CommitOffsets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffset {
    pub topic: Arc<str>,
    /// [`TopicId::ZERO`] if unknown.
    pub topic_id: TopicId,
    pub partition: i32,
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last record read, [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
    /// An opaque string from the client.
    pub metadata: Arc<str>,
}

/// OffsetFetch for one group (versions 1–10).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchOffsets {
    /// The member id and epoch (version 9), which are validated if the id is set.
    pub member: Option<(Arc<str>, i32)>,
    /// Whether partitions with pending transactional offsets fail with UNSTABLE_OFFSET_COMMIT.
    pub require_stable: bool,
    /// `None` requests all offsets of the group.
    pub wanted: Option<Vec<RequestedOffsets>>,
}

/// One topic of a [`FetchOffsets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedOffsets {
    pub topic: Arc<str>,
    /// Set from version 10 on, otherwise [`TopicId::ZERO`]. Offsets that were committed for another
    /// topic with the same name are not returned.
    pub topic_id: TopicId,
    pub partitions: Vec<i32>,
}

/// The reply to the [`Request`] variant of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Join(Result<Joined, JoinError>),
    Sync(Result<Synced, GroupError>),
    Heartbeat(Result<(), GroupError>),
    /// One result per member, in request order.
    Leave(Result<Vec<Result<(), GroupError>>, GroupError>),
    ConsumerHeartbeat(Result<ConsumerHeartbeatReply, GroupError>),
    Share(ShareReply),
    /// One result per partition, in request order.
    CommitOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    FetchOffsets(Result<Vec<FetchedOffset>, GroupError>),
    /// One result per partition, in request order.
    DeleteOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    DescribeClassic(Result<ClassicDescription, GroupError>),
    DescribeConsumer(Result<ConsumerDescription, GroupError>),
    StreamsHeartbeat(Result<Box<streams::HeartbeatReply>, GroupError>),
    DescribeStreams(Result<streams::Description, GroupError>),
    /// `None` if the group does not exist.
    Summarize(Option<Summary>),
    Delete(Result<(), GroupError>),
    Explain {
        explanation: Result<Explanation, GroupError>,
        /// The topics for which the group has offsets.
        topics: Vec<Arc<str>>,
    },
    /// The reply to any request that could not be processed.
    Failed(GroupError),
}

/// A successful JoinGroup response.
#[derive(Debug, Clone, PartialEq)]
pub struct Joined {
    pub generation: i32,
    pub protocol_type: Arc<str>,
    /// The selected protocol.
    pub protocol: Arc<str>,
    /// The member id of the group leader.
    pub leader: Arc<str>,
    pub member_id: Arc<str>,
    /// Whether the leader must skip computing the assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members with their metadata for the selected protocol. Sent only to the leader.
    pub members: Vec<JoinedMember>,
}

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq)]
pub struct JoinedMember {
    pub member_id: Arc<str>,
    /// `group.instance.id`, if it is static.
    pub instance_id: Option<Arc<str>>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A failed JoinGroup response.
#[derive(Debug, Clone, PartialEq)]
pub struct JoinError {
    pub error: GroupError,
    /// The newly assigned id for MEMBER_ID_REQUIRED, otherwise the id from the request.
    pub member_id: Arc<str>,
}

/// A successful SyncGroup response.
#[derive(Debug, Clone, PartialEq)]
pub struct Synced {
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol.
    pub protocol: Option<Arc<str>>,
    /// The assignment that the leader computed for this member.
    pub assignment: Bytes,
}

/// A committed offset; offset -1 when there is none.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The offset, or `Offset::NONE`.
    pub offset: Offset,
    /// The leader epoch, or `LeaderEpoch::NONE`.
    pub leader_epoch: LeaderEpoch,
    pub metadata: Arc<str>,
    /// The request required stable offsets, and an open transaction has a pending offset for this
    /// partition.
    pub unstable: bool,
}

/// A group in a DescribeGroups response.
#[derive(Debug, Clone, PartialEq)]
pub struct ClassicDescription {
    /// `Stable`, `PreparingRebalance`, `CompletingRebalance`, `Empty`, `Dead`.
    pub state: &'static str,
    pub protocol_type: Arc<str>,
    /// The selected protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    pub members: Vec<ClassicMemberDescription>,
}

/// A member in a [`ClassicDescription`].
#[derive(Debug, Clone, PartialEq)]
pub struct ClassicMemberDescription {
    pub member_id: Arc<str>,
    /// `group.instance.id`, if it is static.
    pub instance_id: Option<Arc<str>>,
    pub client: Client,
    /// The metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// During a rebalance this is the previous assignment, or empty.
    pub assignment: Bytes,
}

/// A group in a ConsumerGroupDescribe response.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerDescription {
    /// `Empty`, `Assigning`, `Reconciling`, `Stable`, `Dead`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The assignor in use.
    pub assignor: Arc<str>,
    pub members: Vec<ConsumerMemberDescription>,
}

/// A member in a [`ConsumerDescription`].
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerMemberDescription {
    pub member_id: Arc<str>,
    /// `group.instance.id`, if it is static.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    pub member_epoch: i32,
    pub client: Client,
    pub subscribed_topics: Vec<Arc<str>>,
    pub subscribed_regex: Option<Arc<str>>,
    /// The current assignment.
    pub assigned: Assignment,
    /// The target assignment.
    pub target: Assignment,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

/// A group in a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub group_id: Arc<str>,
    /// `consumer`, `connect`, …; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// See [`ClassicDescription::state`] and [`ConsumerDescription::state`].
    pub state: &'static str,
    /// The type, such as `classic` or `share`, as Kafka writes it on the wire.
    pub group_type: &'static str,
}

/// The errors of group requests. Each variant maps to a Kafka error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// UNKNOWN_MEMBER_ID.
    #[error("the member id is not known to the group")]
    UnknownMemberId,
    /// ILLEGAL_GENERATION.
    #[error("the generation id does not match the group's current generation")]
    IllegalGeneration,
    /// INCONSISTENT_GROUP_PROTOCOL.
    #[error("the member's protocols are incompatible with those of the group")]
    InconsistentGroupProtocol,
    /// INVALID_SESSION_TIMEOUT.
    #[error(
        "the session timeout is not between group.min.session.timeout.ms and group.max.session.timeout.ms"
    )]
    InvalidSessionTimeout,
    /// REBALANCE_IN_PROGRESS.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// MEMBER_ID_REQUIRED.
    #[error("rejoin the group with the member id from this response")]
    MemberIdRequired,
    /// FENCED_INSTANCE_ID.
    #[error("fenced by another member with the same group.instance.id")]
    FencedInstanceId,
    /// UNRELEASED_INSTANCE_ID.
    #[error("the group.instance.id is in use by another member")]
    UnreleasedInstanceId,
    /// GROUP_MAX_SIZE_REACHED.
    #[error("the group has reached its maximum size")]
    GroupMaxSizeReached,
    /// POLICY_VIOLATION.
    #[error("the broker has reached its limit of groups (milena.groups.max)")]
    TooManyGroups,
    /// POLICY_VIOLATION. A retriable error would have the assignment computed again and again.
    #[error("the groups on this broker have used up their memory (milena.group.state.bytes.max)")]
    OutOfMemory,
    /// GROUP_ID_NOT_FOUND.
    #[error("{0}")]
    GroupIdNotFound(String),
    /// NON_EMPTY_GROUP.
    #[error("The group is not empty.")]
    NonEmptyGroup,
    /// INVALID_GROUP_ID.
    #[error("the group id is invalid")]
    InvalidGroupId,
    /// INVALID_REQUEST.
    #[error("{0}")]
    InvalidRequest(String),
    /// UNSUPPORTED_ASSIGNOR.
    #[error("{0}")]
    UnsupportedAssignor(String),
    /// INVALID_REGULAR_EXPRESSION.
    #[error("{0}")]
    InvalidRegularExpression(String),
    /// STREAMS_INVALID_TOPOLOGY.
    #[error("{0}")]
    InvalidTopology(String),
    /// INVALID_REQUEST: a member's topology differs from that of its streams group.
    #[error(
        "Topology updates are not supported yet. Use a new application.id, or delete the group."
    )]
    TopologyChanged,
    /// FENCED_MEMBER_EPOCH.
    #[error("{0}")]
    FencedMemberEpoch(String),
    /// STALE_MEMBER_EPOCH.
    #[error("the member epoch is stale; retry after the next heartbeat")]
    StaleMemberEpoch,
    /// OFFSET_METADATA_TOO_LARGE.
    #[error("the offset metadata is larger than offset.metadata.max.bytes")]
    OffsetMetadataTooLarge,
    /// INVALID_COMMIT_OFFSET_SIZE for an offset commit, otherwise UNKNOWN_SERVER_ERROR: the records
    /// of one request do not fit in a batch.
    #[error("the records of this request are larger than max.message.bytes of __consumer_offsets")]
    TooLarge,
    /// GROUP_SUBSCRIBED_TO_TOPIC.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// UNSTABLE_OFFSET_COMMIT.
    #[error("an open transaction has a pending offset for the partition")]
    UnstableOffsetCommit,
    /// The transaction coordinator did not confirm that the group's partition is part of the
    /// transaction.
    #[error("the group is not part of the transaction: {0}")]
    NotInTransaction(TransactionError),
    /// INVALID_PRODUCER_EPOCH.
    #[error("the producer was fenced by a newer one")]
    InvalidProducerEpoch,
    /// UNSUPPORTED_VERSION: this group type does not support the request version.
    #[error("{0}")]
    UnsupportedVersion(String),
    /// UNKNOWN_TOPIC_OR_PARTITION.
    #[error("the topic or partition does not exist")]
    UnknownTopicOrPartition,
    /// NOT_COORDINATOR.
    #[error("this broker does not coordinate the group")]
    NotCoordinator,
    /// COORDINATOR_LOAD_IN_PROGRESS.
    #[error("the coordinator is loading the group")]
    LoadInProgress,
    /// COORDINATOR_NOT_AVAILABLE.
    #[error("the group coordinator cannot write to __consumer_offsets")]
    CoordinatorNotAvailable,
    /// COORDINATOR_NOT_AVAILABLE. The request may have taken effect, in whole or in part.
    #[error("the share coordinator has not confirmed the change; retry the request")]
    ShareCoordinatorNotAvailable,
}
