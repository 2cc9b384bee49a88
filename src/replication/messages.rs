//! The inputs and outputs of the partition state machine.

use std::time::Duration;

use super::purgatory::Ticket;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset, TopicId};

/// A topic id and a partition index.
pub type PartitionKey = (TopicId, i32);

/// The condition under which a write is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the producer expects no response.
    None,
    /// `acks=1`: the leader has stored the records.
    Leader,
    /// `acks=-1`: every ISR member has stored the records.
    All,
    /// The leader's log has accepted the records, flushed or not. Used by coordinators, which
    /// replay the records at that point and wait for the commit themselves.
    Appended,
}

/// A partition's leader, replicas and ISR according to the cluster metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The leader, or `BrokerId::NONE`.
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change to the partition, including ISR changes.
    pub partition_epoch: i32,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
}

/// The settings that affect replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionConfig {
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`: a follower that has not caught up for this long leaves the ISR.
    pub replica_lag_time_max: Duration,
}

impl PartitionConfig {
    /// Returns the settings of a partition with `isr` in-sync and `eligible` eligible leader
    /// replicas (KIP-966). While it has any of the latter, the ISR counts as below the minimum
    /// regardless of this node's configuration, so that nothing is committed that they lack.
    pub fn protecting_eligible_leaders(mut self, isr: usize, eligible: usize) -> PartitionConfig {
        if eligible > 0 {
            self.min_insync_replicas = self.min_insync_replicas.max(isr + 1);
        }
        self
    }
}

/// The kind of reader, which determines how far it may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// A consumer, up to the high watermark.
    Consumer,
    /// A `read_committed` consumer, up to the last stable offset.
    CommittedConsumer,
    /// Another replica, or a tool that poses as one, up to the log end offset.
    Replica,
}

/// The role of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Accepts writes and serves reads.
    Leader,
    /// Replicates from the leader, if there is one.
    Follower,
}

/// The role of a replica in a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    pub role: Role,
    /// The partition's leader epoch, whichever broker leads.
    pub epoch: LeaderEpoch,
}

/// A write that waits for its acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingWrite {
    /// Identifies the caller to the actor.
    pub ticket: Ticket,
    pub acks: Acks,
    /// When the write times out.
    pub deadline: Moment,
    /// The leader epoch in which the write was accepted.
    pub epoch: LeaderEpoch,
}

/// A follower's fetch request for one partition. It also confirms all records before `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    pub follower: BrokerId,
    /// The follower's broker epoch, or -1 if the request has none (KIP-903).
    pub broker_epoch: i64,
    /// The leader epoch in the request, if it has one.
    pub current_epoch: Option<LeaderEpoch>,
    /// The fetch offset, which is the follower's log end offset.
    pub offset: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// Whether the follower is eligible for the ISR: the metadata shows this incarnation of its
    /// broker as alive.
    pub may_join: bool,
}

/// A request to the controller to change the ISR (KIP-497). It comes from the leader, or from a
/// replica that wants to leave the ISR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrChange {
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on. The controller rejects a stale one.
    pub partition_epoch: i32,
    /// The proposed ISR with broker epochs, -1 where unknown.
    pub isr: Vec<(BrokerId, i64)>,
}

/// The reason why a write is rejected before it reaches the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppendRefusal {
    /// Another broker is the leader, or the partition has none.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The write has `acks=all`, and the ISR is smaller than `min.insync.replicas`.
    #[error("{in_sync} replicas are in sync, {required} are required")]
    NotEnoughReplicas {
        /// The size of the ISR.
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        required: usize,
    },
}

/// The reason why a read is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FetchRefusal {
    /// Another broker is the leader, or the partition has none.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The reader's leader epoch is older than this leader's.
    #[error("the leader epoch is older than the current one, {0}")]
    FencedEpoch(LeaderEpoch),
    /// The reader's leader epoch is newer than this leader's.
    #[error("the leader epoch is newer than the current one, {0}")]
    UnknownEpoch(LeaderEpoch),
}

/// The outcome of a write that reached the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteOutcome {
    /// The write meets the requested `acks`.
    #[error("stored")]
    Done,
    /// The deadline passed before the write met the requested `acks`. It may still be committed.
    #[error("timed out waiting for replication; the write may or may not be committed")]
    TimedOut,
    /// The leader changed after the local append. The write may still be committed.
    #[error("the leader changed; the write may or may not be committed")]
    LeaderChanged,
    /// The log failed after the local append. Other replicas may have the write.
    #[error("the log failed after the append; the write may or may not be committed")]
    LogFailed,
    /// Every ISR member has the write, but the ISR is smaller than `min.insync.replicas`.
    #[error("stored, but on fewer replicas than min.insync.replicas")]
    TooFewReplicas,
}

/// An action that the partition actor must take after a step of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Respond to this caller.
    Respond(Ticket, WriteOutcome),
    /// The high watermark advanced to this offset: wake delayed fetches and notify listeners.
    Committed(Offset),
    /// Advance the log start offset to follow that of the leader, or of a mirror's source.
    MoveLogStart(Offset),
    /// Send this ISR change to the controller, and retry until it responds.
    AlterIsr(Box<IsrChange>),
}
