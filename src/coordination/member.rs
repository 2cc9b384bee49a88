//! The parts of requests and replies that several types of group have in common.

use std::sync::Arc;

use milena_wire::protocol::consumer_offsets::Assignment;

/// The client that sent a request, as DescribeGroups reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// `client.id`; empty if it has none.
    pub id: Arc<str>,
    /// The client's address with a leading slash, as Kafka formats it.
    pub host: Arc<str>,
}

/// A successful ConsumerGroupHeartbeat or ShareGroupHeartbeat response.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerHeartbeatReply {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None` if the member already has its current assignment.
    pub assignment: Option<Assignment>,
}
