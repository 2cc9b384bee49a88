//! What the machine of a partition is told, and what it answers.

use std::time::Duration;

use super::parked::Ticket;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

/// How many replicas must have a record before its producer is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: nobody waits.
    None,
    /// `acks=1`: the leader.
    Leader,
    /// `acks=-1`: every replica in sync.
    All,
    /// Nobody: the caller is answered as soon as the leader's log took the records, on disk or not.
    /// For coordinators, which go on with them and wait for the commit themselves.
    Appended,
}

/// The cluster's word on a partition, as its metadata has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The leader, or `BrokerId::NONE`.
    pub leader: BrokerId,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// Rises with every change, also of the replicas in sync.
    pub partition_epoch: i32,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas in sync.
    pub isr: Vec<BrokerId>,
}

/// What settings say about replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionConfig {
    /// `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`: who has not been caught up for so long is not in sync.
    pub replica_lag_time_max: Duration,
}

/// Who reads, and so how far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// A consumer, up to the high watermark.
    Consumer,
    /// A consumer that reads committed transactions only, up to the last stable offset.
    CommittedConsumer,
    /// Another replica, or a tool that poses as one: up to the log's end.
    Replica,
}

/// What a broker is to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It takes writes and serves reads.
    Leader,
    /// It copies from the leader, if there is one.
    Follower,
}

/// What a broker is to a partition, and in which leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// Leader or follower.
    pub role: Role,
    /// The epoch of the leader, whoever it is.
    pub epoch: LeaderEpoch,
}

/// A producer who waits for its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingWrite {
    /// Who it is, for the shell.
    pub ticket: Ticket,
    /// What it waits for.
    pub acks: Acks,
    /// When it is answered all the same.
    pub deadline: Moment,
    /// The leader epoch in which the write was accepted.
    pub epoch: LeaderEpoch,
}

/// Another replica asks for records, and so tells that it has all before `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// Who it is.
    pub follower: BrokerId,
    /// The epoch in which that broker is registered, -1 when it does not say (KIP-903).
    pub broker_epoch: i64,
    /// The leader epoch it believes in, if it names one.
    pub current_epoch: Option<LeaderEpoch>,
    /// Where its log ends.
    pub offset: Offset,
    /// Where its log begins.
    pub log_start: Offset,
    /// The cluster has that run of it alive: the controller lets it join the replicas in sync.
    pub may_join: bool,
}

/// Replicas in sync as the leader wants them, or without a replica that wants to leave, for the controller to decide about (KIP-497).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrChange {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the leader knows; the controller refuses another.
    pub partition_epoch: i32,
    /// The new replicas in sync with their broker epochs, -1 where none is known.
    pub isr: Vec<(BrokerId, i64)>,
}

/// Why a write is refused before anything was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppendRefusal {
    /// Another broker leads, or nobody does.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// `acks=all`, and fewer replicas are in sync than the topic demands.
    #[error("{in_sync} replicas are in sync, {required} are required")]
    NotEnoughReplicas {
        /// How many are in sync.
        in_sync: usize,
        /// How many the topic requires.
        required: usize,
    },
}

/// Why a read is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FetchRefusal {
    /// Another broker leads, or nobody does.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The reader's leader epoch is older than this leader's.
    #[error("the leader epoch is older than the current one, {0}")]
    FencedEpoch(LeaderEpoch),
    /// The reader's leader epoch is newer than this leader's.
    #[error("the leader epoch is newer than the current one, {0}")]
    UnknownEpoch(LeaderEpoch),
}

/// How a parked write ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteOutcome {
    /// As safe as was asked for.
    #[error("stored")]
    Done,
    /// Stored, and when the deadline came not yet as safe as was asked for: nobody knows.
    #[error("not on enough replicas in time; whether it stays is not known")]
    TimedOut,
    /// Stored here, but another broker leads now: nobody knows.
    #[error("another broker leads now; whether it stays is not known")]
    LeaderChanged,
    /// Stored here, but the log has failed since, and others may have it: nobody knows.
    #[error("the log has failed since; whether it stays is not known")]
    LogFailed,
    /// Safe on every replica in sync, but those are fewer than the topic demands.
    #[error("stored, but on fewer replicas than min.insync.replicas")]
    TooFewReplicas,
}

/// What the shell has to do after a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Answer this caller.
    Answer(Ticket, WriteOutcome),
    /// The high watermark moved to this offset: wake readers, tell listeners.
    Committed(Offset),
    /// The leader's log begins there: move the start of the follower's log.
    MoveLogStart(Offset),
    /// Ask the controller for other replicas in sync, again and again until it answers.
    AlterIsr(Box<IsrChange>),
}
