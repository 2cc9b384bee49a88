//! Reads the committed offsets of all groups for monitoring, with the sizes of their topics. A share
//! group has no commits; its progress is read from the share coordinator.
//!
//! The read does not wait for the high watermark, because the caller polls again soon. Invariant: a
//! reply is smaller than the state of its group, which `milena.group.state.bytes.max` limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::{Instant, timeout_at};

use super::group::GroupActor;
use super::shard::GroupShardActor;
use super::share_state::read_summaries;
use crate::runtime::gather::{Slot, gather};
use milena_coordination::lag::share_progress;
use milena_wire::model::share::Waiting;
use milena_wire::model::{Offset, Timestamp, TopicPartition};

/// How long a share group waits for the share coordinators. It is shorter than the caller's timeout,
/// so that an unavailable coordinator does not hide the lag of the other groups.
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);

/// How far a group has consumed a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The group has committed `offset` at the time `at`.
    Committed { offset: Offset, at: Timestamp },
    /// A share group has the start offset `start`. `offset` adds the finished records after it.
    /// Only the partition's leader knows which records are `waiting`.
    Shared {
        start: Offset,
        offset: Offset,
        waiting: Option<Waiting>,
    },
    /// The group subscribes to the partition, but has no offset for it.
    Missing,
    /// The group has offsets only for other partitions of the topic, and is not known to read this
    /// one. Its clients may assign themselves only some partitions.
    Unclaimed,
    /// The share coordinator did not respond.
    Unavailable,
}

impl Progress {
    /// Returns the offset whose distance from the end of the log is the lag.
    pub fn offset(self) -> Option<Offset> {
        match self {
            Progress::Committed { offset, .. } | Progress::Shared { offset, .. } => Some(offset),
            Progress::Missing | Progress::Unclaimed | Progress::Unavailable => None,
        }
    }

    /// Returns the offset before which the group has finished all records.
    pub fn start(self) -> Option<Offset> {
        match self {
            Progress::Shared { start, .. } => Some(start),
            other => other.offset(),
        }
    }

    /// Returns the records that are not due yet, and so are no lag.
    pub fn waiting(self) -> Option<Waiting> {
        match self {
            Progress::Shared { waiting, .. } => waiting,
            _ => None,
        }
    }

    /// Clients commit a negative offset to mean that they have none.
    fn of_commit(offset: Offset, at: Timestamp) -> Progress {
        if offset < Offset::ZERO {
            Progress::Missing
        } else {
            Progress::Committed { offset, at }
        }
    }
}

/// The progress of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    pub group: Arc<str>,
    pub members: usize,
    /// The partitions for which the group has state, sorted.
    pub offsets: Vec<(TopicPartition, Progress)>,
    /// The topics that it has state for or subscribes to. Each has its number of partitions, and the
    /// progress of those that are not in `offsets`.
    pub topics: BTreeMap<Arc<str>, (usize, Progress)>,
}

impl GroupOffsets {
    /// Returns the part of `offsets` that belongs to a topic.
    pub fn offsets_in(&self, topic: &str) -> &[(TopicPartition, Progress)] {
        let start = self.offsets.partition_point(|it| &*it.0.topic < topic);
        let end = self.offsets.partition_point(|it| &*it.0.topic <= topic);
        &self.offsets[start..end]
    }

    /// Returns the number of partitions that the group has state for or subscribes to.
    pub fn claimed(&self) -> usize {
        let subscribed = self
            .topics
            .iter()
            .filter(|(_, it)| it.1 == Progress::Missing);
        let missing =
            subscribed.map(|(topic, it)| it.0.saturating_sub(self.offsets_in(topic).len()));
        self.offsets.len() + missing.sum::<usize>()
    }

    pub fn has_commits(&self) -> bool {
        let is_commit = |(_, progress): &(_, _)| matches!(progress, Progress::Committed { .. });
        self.offsets.iter().any(is_commit)
    }

    /// Forgets the topics that the group subscribes to only to restore its state: the
    /// changelogs to which it never commits, although it commits to other topics.
    pub fn forget_changelogs(&mut self, is_changelog: impl Fn(&str) -> bool) {
        if self.has_commits() {
            let mut topics = std::mem::take(&mut self.topics);
            topics.retain(|topic, _| !self.offsets_in(topic).is_empty() || !is_changelog(topic));
            self.topics = topics;
        }
    }

    fn with_offsets(self, mut offsets: Vec<(TopicPartition, Progress)>) -> GroupOffsets {
        offsets.sort_by(|one, other| one.0.cmp(&other.0));
        offsets.shrink_to_fit();
        GroupOffsets { offsets, ..self }
    }
}

/// Reads the committed offsets of a shard's groups. A shard that is loading drops the slot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadCommits(pub Slot<Vec<GroupOffsets>>);

impl Handler<ReadCommits> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ReadCommits(slot): ReadCommits, ctx: &mut Context<Self>) {
        if !self.log.is_serving() {
            return;
        }
        let groups = self.group_actors();
        let (slots, commits) = gather(groups.len());
        for (group, slot) in groups.into_iter().zip(slots) {
            group.do_send(ReadGroupCommits(slot));
        }
        let reply = async move { slot.reply(commits.all().await.into_iter().flatten().collect()) };
        ctx.spawn(reply.into_actor(self));
    }
}

/// Reads the committed offsets of one group.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadGroupCommits(Slot<GroupOffsets>);

impl Handler<ReadGroupCommits> for GroupActor {
    type Result = ();

    fn handle(&mut self, ReadGroupCommits(slot): ReadGroupCommits, ctx: &mut Context<Self>) {
        let Some((topics, client)) = self.used_share_partitions() else {
            let committed = self.committed_offsets();
            let offsets = committed.commits().map(|(topic, index, offset, at)| {
                (
                    TopicPartition::new(Arc::clone(topic), index),
                    Progress::of_commit(offset, at),
                )
            });
            return slot.reply(
                self.without_offsets(committed.topics())
                    .with_offsets(offsets.collect()),
            );
        };
        let group = self.without_offsets(topics.values().map(|topic| &topic.name));
        let reads: Vec<_> = read_summaries(self.id(), &topics, client).collect();
        let deadline = Instant::now() + SHARE_TIMEOUT;
        let reply = async move {
            let mut offsets = Vec::new();
            for (name, reply) in reads {
                let progress = match timeout_at(deadline, reply).await {
                    Ok(Ok(summary)) => match summary.start_offset.zip(share_progress(&summary)) {
                        Some((start, offset)) => Progress::Shared {
                            start,
                            offset,
                            waiting: None,
                        },
                        None => Progress::Missing,
                    },
                    _ => Progress::Unavailable,
                };
                offsets.push((name, progress));
            }
            slot.reply(group.with_offsets(offsets));
        };
        ctx.spawn(reply.into_actor(self));
    }
}

impl GroupActor {
    /// Starts the reply of a group that has state for these topics.
    fn without_offsets<'a>(&self, with_state: impl Iterator<Item = &'a Arc<str>>) -> GroupOffsets {
        let image = self.image();
        let mut topics = BTreeMap::new();
        for topic in with_state.filter_map(|name| image.topic(name)) {
            topics.insert(
                Arc::clone(&topic.name),
                (topic.partitions.len(), Progress::Unclaimed),
            );
        }
        for (name, size) in self.consumed_topics() {
            topics.insert(name, (size, Progress::Missing));
        }
        GroupOffsets {
            group: Arc::clone(self.id()),
            members: self.member_count(),
            offsets: Vec::new(),
            topics,
        }
    }
}
