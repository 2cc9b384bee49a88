//! The messages between request handlers, group shards and group actors.

use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use crate::runtime::gather::Slot;
use milena_coordination::config::GroupConfig;
use milena_coordination::messages::{GroupError, Reply, Request, Summary, TransactionalProducer};
use milena_coordination::topic_watch::TopicChange;
use milena_wire::model::{Offset, ProducerId};
use milena_wire::protocol::consumer_offsets::GroupRecord;

/// A request for one group. A dropped reply slot means that this broker is not its coordinator.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GroupCall {
    pub group: Arc<str>,
    pub request: Request,
    pub slot: Slot<Reply>,
}

/// Lists the groups of a shard.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListGroups {
    pub slot: Slot<Result<Vec<Summary>, GroupError>>,
}

/// A request that the shard forwards to the group's actor.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ForwardedRequest {
    pub(super) request: Request,
    pub(super) slot: Slot<Reply>,
}

/// The high watermark has advanced to this offset.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Committed(pub(super) Offset);

/// Topics were created, expanded or deleted.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) struct TopicsChanged(pub(super) Arc<TopicChange>);

/// Triggers the check for expired offsets.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Expire;

/// The group's configuration changed.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) struct Configure(pub(super) Arc<GroupConfig>);

/// Stops a group actor, because the group is gone or this broker no longer coordinates it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct StopGroup;

/// A message from a group actor to its shard.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FromGroup {
    /// The shard's load generation when the group was started. Messages from earlier loads are
    /// ignored.
    pub(super) load: u32,
    pub(super) event: GroupEvent,
}

/// The payload of [`FromGroup`].
pub(super) enum GroupEvent {
    /// Append the records of one step atomically.
    Append(AppendRecords),
    /// The group has no state left.
    Gone {
        group: Arc<str>,
        /// The number of requests it has handled, so that the shard can detect one in transit.
        handled: u64,
    },
}

/// The records of one step.
pub(super) struct AppendRecords {
    pub(super) records: Vec<GroupRecord>,
    /// The producer whose transaction the records belong to.
    pub(super) transaction: Option<TransactionalProducer>,
    /// Notified when the records are committed.
    pub(super) group: Recipient<Committed>,
    pub(super) done: oneshot::Sender<Result<Appended, StepError>>,
}

/// The records of a step were appended to the leader's log.
#[derive(Debug)]
pub(super) struct Appended {
    /// The records, for replay.
    pub(super) records: Vec<GroupRecord>,
    /// The offset after the last of them.
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
}

/// The reason why none of a step's records were appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepError {
    /// They need a batch of this many bytes, which exceeds the limit.
    TooLarge(usize),
    /// A string is too long for the record format.
    NameTooLong,
    /// The records would exceed `milena.group.state.bytes.max`.
    OutOfMemory,
    /// The append failed.
    Failed,
    /// This broker no longer leads the partition.
    NotLeader,
    /// The producer was fenced by a newer one.
    Fenced,
    /// The producer's transaction has already ended.
    TransactionEnded,
}

/// A marker for a producer with pending offsets in this group was appended.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct TransactionEnded {
    pub(super) producer: ProducerId,
    /// The offset of the marker.
    pub(super) at: Offset,
    pub(super) committed: bool,
    pub(super) high_watermark: Offset,
}
