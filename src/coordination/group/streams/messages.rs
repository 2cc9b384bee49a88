//! The requests and replies of a streams group.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::member::Client;
use milena_wire::protocol::consumer_offsets::streams::{
    Endpoint, InternalTopic, MemberValue, Pairs, Tasks, Topology,
};

/// The sum of the changelog offsets of each task, by subtopology id and partition.
pub type TaskOffsets = BTreeMap<(Arc<str>, i32), i64>;

/// StreamsGroupHeartbeat (versions 0–1). `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct Heartbeat {
    pub client: Client,
    /// Chosen by the client.
    pub member_id: Arc<str>,
    /// 0 to join, -1 to leave, -2 for a static member that leaves temporarily, otherwise the member
    /// epoch.
    pub member_epoch: i32,
    /// The epoch of the endpoint information that the member has.
    pub endpoints_epoch: i32,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<i32>,
    /// Present exactly when the member joins.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member currently owns.
    pub owned: Option<Tasks>,
    pub process_id: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    pub client_tags: Option<Pairs>,
    /// How far the member has restored the state of each task.
    pub task_offsets: Option<TaskOffsets>,
    /// The end offsets of the same changelogs.
    pub task_end_offsets: Option<TaskOffsets>,
    /// Whether the member asks all members to shut down.
    pub requests_shutdown: bool,
}

/// A successful StreamsGroupHeartbeat response.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HeartbeatReply {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    pub statuses: Vec<Status>,
    /// `None` if the member already has its current assignment.
    pub assignment: Option<Tasks>,
    pub endpoints_epoch: i32,
    /// `None` if the member already has this epoch of the endpoint information.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// The internal topics that the handler must create with the member's permissions.
    pub missing_topics: Vec<InternalTopic>,
}

/// A condition that a successful heartbeat response reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

/// The codes of [`Status`], with their values on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

/// Partition indexes by topic name.
pub type TopicPartitions = BTreeMap<Arc<str>, Vec<i32>>;

/// The input partitions of the tasks at one endpoint, for routing interactive queries.
#[derive(Debug, Clone, PartialEq)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: TopicPartitions,
    pub standby: TopicPartitions,
}

/// A group in a StreamsGroupDescribe response.
#[derive(Debug, Clone, PartialEq)]
pub struct Description {
    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    /// If the topology is ready, its internal topics have their partition counts.
    pub topology: Option<Topology>,
    pub members: Vec<MemberDescription>,
}

/// A member in a [`Description`].
#[derive(Debug, Clone, PartialEq)]
pub struct MemberDescription {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    pub value: Arc<MemberValue>,
    pub task_offsets: TaskOffsets,
    pub task_end_offsets: TaskOffsets,
    /// The current assignment.
    pub assigned: Tasks,
    /// The target assignment.
    pub target: Arc<Tasks>,
}
