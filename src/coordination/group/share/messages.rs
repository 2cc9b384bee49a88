//! The requests and replies of share groups, and the work that they request from the share
//! coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::member::{Client, ConsumerHeartbeatReply};
use milena_wire::model::{ErrorCode, Offset, TopicId};
use milena_wire::protocol::consumer_offsets::Assignment;

/// The name of the only assignor of share groups.
pub const ASSIGNOR: &str = "simple";

/// A request to a share group. The handler has already validated its fields and removed unknown
/// topics and partitions.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Heartbeat(ShareHeartbeat),
    /// ShareGroupDescribe.
    Describe,
    /// Lists the partitions that have delivery state or wait for it, for DescribeShareGroupOffsets.
    ListPartitions,
    /// AlterShareGroupOffsets.
    AlterOffsets(Vec<StartOffset>),
    /// DeleteShareGroupOffsets.
    DeleteOffsets(BTreeSet<TopicId>),
}

impl ShareRequest {
    /// Whether the request creates its group if that does not exist.
    pub fn may_create(&self) -> bool {
        match self {
            ShareRequest::Heartbeat(heartbeat) => heartbeat.member_epoch == 0,
            ShareRequest::AlterOffsets(_) => true,
            ShareRequest::Describe
            | ShareRequest::ListPartitions
            | ShareRequest::DeleteOffsets(_) => false,
        }
    }
}

/// The successful reply to the [`ShareRequest`] variant of the same name. An error is returned as
/// `Reply::Failed`.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareReply {
    Heartbeat(ConsumerHeartbeatReply),
    Describe(ShareDescription),
    /// Empty if the group does not exist or has another type.
    ListPartitions(Assignment),
    AlterOffsets,
    /// The requested topics that had delivery state.
    DeleteOffsets(BTreeSet<TopicId>),
}

/// ShareGroupHeartbeat (version 1). `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct ShareHeartbeat {
    pub client: Client,
    /// Chosen by the client.
    pub member_id: Arc<str>,
    /// 0 to join, -1 to leave, otherwise the member epoch.
    pub member_epoch: i32,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    pub subscribed_topics: Option<Vec<Arc<str>>>,
}

/// A partition, and the offset at which its delivery starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartOffset {
    pub topic: TopicId,
    pub partition: i32,
    /// `None` lets the partition's leader apply `share.auto.offset.reset`.
    pub offset: Option<Offset>,
}

/// A group in a ShareGroupDescribe response.
#[derive(Debug, Clone, PartialEq)]
pub struct ShareDescription {
    /// `Empty` or `Stable`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    pub members: Vec<ShareMemberDescription>,
}

/// A member in a [`ShareDescription`].
#[derive(Debug, Clone, PartialEq)]
pub struct ShareMemberDescription {
    pub member_id: Arc<str>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    pub member_epoch: i32,
    pub client: Client,
    pub subscribed_topics: Vec<Arc<str>>,
    pub assigned: Assignment,
}

/// A request for the group's delivery state at the share coordinator.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareStateWork {
    /// Replaces the state of the partitions with empty state that has this state epoch.
    Initialize {
        state_epoch: i32,
        partitions: Vec<StartOffset>,
    },
    /// Deletes the state of the partitions, unless it has this state epoch or a later one.
    Delete {
        state_epoch: i32,
        partitions: Vec<(TopicId, i32)>,
    },
    /// Finds those of the partitions whose state the share coordinator has lost.
    Verify(Vec<(TopicId, i32)>),
}

/// The result of a [`ShareStateWork`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShareStateOutcome {
    /// The partitions for which the change is stored.
    pub done: Vec<(TopicId, i32)>,
    /// Set if the change failed, or may have failed, for the other partitions.
    pub error: Option<ErrorCode>,
    /// The highest stored state epoch that fenced the change.
    pub fenced_by: Option<i32>,
    /// The partitions that a verification found without state.
    pub lost: Vec<(TopicId, i32)>,
}
