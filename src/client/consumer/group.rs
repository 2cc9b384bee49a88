//! Group membership state machines for the classic and the KIP-848 protocol.
//!
//! [`classic`] and [`consumer_group`] perform no I/O. The actor passes in the time and the
//! coordinator's responses, and executes the [`Step`]s they return. At most one request is in
//! flight. A partition is reported as free only after the application has released it, and is
//! consumed only after the coordinator has assigned it.

pub(super) mod assignors;
pub(super) mod classic;
pub(super) mod consumer_group;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::settings::Strategy;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{TopicId, TopicPartition};
use milena_wire::protocol::consumer_protocol::Subscription;

/// A consumer's subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subscribed {
    /// A sorted list of topics.
    Topics(Vec<Arc<str>>),
    /// A regular expression that the coordinator matches against topic names.
    Pattern(String),
}

/// An action that the actor performs for the member.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// Send a request to the coordinator.
    Request(GroupRequest),
    /// Revoke partitions. They are lost if other members may already own them.
    Release {
        partitions: Vec<TopicPartition>,
        is_lost: bool,
    },
    /// Start consuming newly assigned partitions.
    Take(Vec<TopicPartition>),
    /// Report a fatal error. The member has left the group.
    Fail(ClientError),
}

/// A request to the group coordinator.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum GroupRequest {
    /// JoinGroup, with the encoded subscription for each strategy.
    Join(Vec<(Strategy, Bytes)>),
    /// SyncGroup, with the assignments if this member is the leader.
    Sync(Strategy, Vec<(String, Bytes)>),
    /// The Heartbeat of the classic protocol.
    Heartbeat,
    /// ConsumerGroupHeartbeat.
    Reconcile(Reconcile),
}

/// The contents of a ConsumerGroupHeartbeat request. `None` means unchanged since the last one.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reconcile {
    pub(super) subscribed: Option<Subscribed>,
    pub(super) owned: Option<Vec<(TopicId, i32)>>,
}

/// A successful response from the group coordinator.
#[derive(Debug)]
pub(super) enum GroupResponse {
    /// MEMBER_ID_REQUIRED: the member must rejoin with this id.
    MemberIdRequired(String),
    /// The JoinGroup response.
    Joined(Joined),
    /// The SyncGroup response, with this member's assignment.
    Synced(Vec<TopicPartition>),
    /// A Heartbeat response: no rebalance is in progress.
    Unchanged,
    /// The response to [`GroupRequest::Reconcile`].
    Reconciled(Reconciled),
}

/// The result of a JoinGroup request.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) member_id: String,
    pub(super) generation: i32,
    pub(super) strategy: Strategy,
    /// Set if this member is the leader and must compute the assignment.
    pub(super) led: Option<LeaderView>,
}

/// The leader's input for computing an assignment.
#[derive(Debug)]
pub(super) struct LeaderView {
    pub(super) members: Vec<MemberOfGroup>,
    /// The partition count of each subscribed topic.
    pub(super) partitions: BTreeMap<Arc<str>, i32>,
}

/// A member as listed in the leader's JoinGroup response.
#[derive(Debug, Clone)]
pub(super) struct MemberOfGroup {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) subscription: Subscription,
}

/// The result of a ConsumerGroupHeartbeat request.
#[derive(Debug)]
pub(super) struct Reconciled {
    pub(super) member_id: Option<String>,
    pub(super) epoch: i32,
    pub(super) heartbeat_interval: Duration,
    /// The target assignment, if it has changed.
    pub(super) assigned: Option<Vec<(TopicId, TopicPartition)>>,
    /// Whether all topic ids in the assignment could be resolved to names.
    pub(super) is_whole: bool,
}

/// The interface that both group protocols implement.
pub(super) trait Member {
    /// Replaces the subscription.
    fn subscribe(&mut self, subscribed: Subscribed, now: Instant);
    /// Returns the actions that are due.
    fn steps(&mut self, now: Instant) -> Vec<Step>;
    /// Returns the time at which `steps` must be called again if no other event occurs.
    fn next_timeout(&self) -> Option<Instant>;
    /// Handles the result of the request in flight.
    fn handle_response(&mut self, response: Result<GroupResponse, ClientError>, now: Instant);
    /// Handles the completion of a [`Step::Release`].
    fn handle_released(&mut self, now: Instant);
    /// Returns the topics of all members if this member is the leader, so that their metadata is
    /// tracked.
    fn led_topics(&self) -> Vec<Arc<str>> {
        Vec::new()
    }
    /// Handles new metadata. `partitions` returns the partition count of a topic.
    fn handle_topics(&mut self, partitions: &dyn Fn(&str) -> Option<i32>, now: Instant);
    /// Leaves the group because the application exceeded `max.poll.interval.ms`.
    fn leave_on_poll_timeout(&mut self);
    /// Rejoins the group because the application is polling again.
    fn resume_polling(&mut self, now: Instant);
    /// Returns the member identity used for offset commits.
    fn metadata(&self) -> &ConsumerGroupMetadata;
}

/// Returns whether `error` means that the coordinator has moved or is unreachable, which does not
/// affect the membership.
fn is_coordinator_error(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Undecided(_))
}
