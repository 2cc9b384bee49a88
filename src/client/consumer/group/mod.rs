//! A consumer's membership in its group, in either protocol.
//!
//! [`classic`] and [`reconciled`] decide: they are given the time and the coordinator's answers, and say what is
//! to be asked, given up and taken. Invariants: one question is under way at a time; partitions are given up
//! before anybody else is told that they are free, and taken only when the coordinator gave them.

pub(super) mod assigning;
pub(super) mod classic;
pub(super) mod reconciled;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::settings::Strategy;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{TopicId, TopicPartition};
use milena_wire::protocol::consumer_protocol::Subscription;

/// What a member wants to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subscribed {
    /// These topics, in order.
    Topics(Vec<Arc<str>>),
    /// Those whose names the coordinator finds to match.
    Pattern(String),
}

/// What is to be done for a member.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// To be asked of the coordinator.
    Ask(Question),
    /// These are to be given up; they are lost if others may have them already.
    Release {
        partitions: Vec<TopicPartition>,
        is_lost: bool,
    },
    /// These came.
    Take(Vec<TopicPartition>),
    /// The member cannot go on.
    Fail(ClientError),
}

/// What the coordinator is asked.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Question {
    /// JoinGroup, with what is told to whoever leads the group, by strategy.
    Join(Vec<(Strategy, Bytes)>),
    /// SyncGroup, with what the leader assigned.
    Sync(Strategy, Vec<(String, Bytes)>),
    /// Heartbeat.
    Heartbeat,
    /// ConsumerGroupHeartbeat.
    Reconcile(Reconcile),
}

/// What a member of the consumer protocol says; `None` is what the coordinator knows.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reconcile {
    /// What it wants.
    pub(super) subscribed: Option<Subscribed>,
    /// What it has.
    pub(super) owned: Option<Vec<(TopicId, i32)>>,
}

/// What the coordinator answers.
#[derive(Debug)]
pub(super) enum Answer {
    /// The member has an id now, and has to join again.
    Named(String),
    /// All members are there.
    Joined(Joined),
    /// What the leader assigned.
    Synced(Vec<TopicPartition>),
    /// The group stands as it did.
    Unchanged,
    /// The answer to [`Question::Reconcile`].
    Reconciled(Reconciled),
}

/// A generation of a classic group.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) member_id: String,
    pub(super) generation: i32,
    pub(super) strategy: Strategy,
    /// Whom this member leads, if it is to assign.
    pub(super) led: Option<Led>,
}

/// What the leader of a classic group knows.
#[derive(Debug)]
pub(super) struct Led {
    pub(super) members: Vec<MemberOfGroup>,
    /// How many partitions their topics have.
    pub(super) partitions: BTreeMap<Arc<str>, i32>,
}

/// A member as its leader sees it.
#[derive(Debug, Clone)]
pub(super) struct MemberOfGroup {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) subscription: Subscription,
}

/// What the coordinator says to a member of the consumer protocol.
#[derive(Debug)]
pub(super) struct Reconciled {
    pub(super) member_id: Option<String>,
    pub(super) epoch: i32,
    pub(super) heartbeat_interval: Duration,
    /// What the member is to have, if that has changed.
    pub(super) assigned: Option<Vec<(TopicId, TopicPartition)>>,
    /// Whether every topic of it is known here.
    pub(super) is_whole: bool,
}

/// A member, whatever the protocol.
pub(super) trait Member {
    /// Wants something else from now on.
    fn subscribe(&mut self, subscribed: Subscribed, now: Instant);
    /// What is to be done now.
    fn steps(&mut self, now: Instant) -> Vec<Step>;
    /// When to ask again, if nothing happens before.
    fn next_timeout(&self) -> Option<Instant>;
    /// What became of the question that is under way.
    fn handle_answer(&mut self, answer: Result<Answer, ClientError>, now: Instant);
    /// What was to be given up is.
    fn handle_released(&mut self, now: Instant);
    /// The topics of a group that it leads, also those it does not read itself.
    fn led_topics(&self) -> Vec<Arc<str>> {
        Vec::new()
    }
    /// How many partitions topics have now.
    fn handle_topics(&mut self, partitions: &dyn Fn(&str) -> Option<i32>, now: Instant);
    /// The program has not polled for too long: the group does without it.
    fn step_out(&mut self);
    /// It polls again.
    fn come_back(&mut self, now: Instant);
    /// Who commits.
    fn metadata(&self) -> &ConsumerGroupMetadata;
}

/// Whether an error says nothing of the member: the coordinator is another one, or not to be reached.
fn is_of_coordinator(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Undecided(_))
}
