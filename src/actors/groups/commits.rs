//! Reads the committed offsets of all groups for monitoring, and lists the partitions of their
//! topics without one. A share group has no commits; its progress is read from the share coordinator.
//!
//! The read does not wait for the high watermark, because the caller polls again soon. Invariant:
//! after [`Budget::settle`], the replies together contain no more partitions than the budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::time::{Instant, timeout_at};

use super::group::GroupActor;
use super::shard::GroupShardActor;
use super::share_state::read_summaries;
use crate::runtime::gather::{Slot, gather};
use crate::share_state::ShareStateClient;
use milena_coordination::group::offsets::CommittedOffsets;
use milena_coordination::lag::share_progress;
use milena_metadata::Image;
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::protocol::consumer_offsets::share::StateTopics;

/// How long a share group waits for the share coordinators. It is shorter than the caller's timeout,
/// so that an unavailable coordinator does not hide the lag of the other groups.
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);
/// An offset counts once more for every this many bytes of its group's id, which each of its
/// metric series repeats.
const ID_BYTES_PER_OFFSET: usize = 256;

/// How far a group has consumed a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The group has committed `offset` at the time `at`.
    Committed { offset: Offset, at: Timestamp },
    /// A share group has the start offset `start`. `offset` adds the finished records after it.
    Shared { start: Offset, offset: Offset },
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
pub struct GroupCommits {
    pub group: Arc<str>,
    /// Sorted, and truncated to the budget.
    pub partitions: Vec<(TopicPartition, Progress)>,
    /// The number of partitions that exceeded the budget.
    pub left_out: usize,
}

impl GroupCommits {
    /// Adds those of a topic's `size` partitions that are not `known`, as far as the budget allows.
    fn add_unclaimed(
        &mut self,
        topic: &Arc<str>,
        size: usize,
        known: &BTreeSet<i32>,
        budget: &Budget,
    ) {
        let all = 0..i32::try_from(size).unwrap_or(i32::MAX);
        let count = all.len() - known.range(all.clone()).count();
        let included = reserve(&budget.unclaimed, &self.group, count);
        let unclaimed = all
            .filter(|index| !known.contains(index))
            .take(included)
            .map(|index| {
                (
                    TopicPartition::new(Arc::clone(topic), index),
                    Progress::Unclaimed,
                )
            });
        self.partitions.extend(unclaimed);
        self.left_out += count - included;
    }

    fn sort(&mut self) {
        self.partitions.sort_by(|one, other| one.0.cmp(&other.0));
    }
}

/// The number of partitions that one read of all groups may still return. Unclaimed partitions get
/// only what the others leave, so that they never displace a committed offset.
#[derive(Debug)]
pub struct Budget {
    claimed: AtomicUsize,
    unclaimed: AtomicUsize,
}

impl Budget {
    /// Creates a budget of `partitions_max` partitions.
    pub fn new(partitions_max: usize) -> Budget {
        Budget {
            claimed: AtomicUsize::new(partitions_max),
            unclaimed: AtomicUsize::new(partitions_max),
        }
    }

    /// Removes the unclaimed partitions that do not fit, once all groups have replied.
    pub fn settle(&self, groups: &mut [GroupCommits]) {
        for group in groups {
            let count = group.partitions.len();
            group.partitions.retain(|(_, progress)| {
                *progress != Progress::Unclaimed || reserve(&self.claimed, &group.group, 1) == 1
            });
            group.left_out += count - group.partitions.len();
        }
    }
}

/// Reads the committed offsets of a shard's groups. A shard that is loading drops the slot.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadCommits {
    /// Shared by all shards and groups.
    pub budget: Arc<Budget>,
    pub slot: Slot<Vec<GroupCommits>>,
}

impl Handler<ReadCommits> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ReadCommits { budget, slot }: ReadCommits, ctx: &mut Context<Self>) {
        if !self.log.is_serving() {
            return;
        }
        let groups = self.group_actors();
        let (slots, commits) = gather(groups.len());
        for (group, slot) in groups.into_iter().zip(slots) {
            let budget = Arc::clone(&budget);
            group.do_send(ReadGroupCommits { budget, slot });
        }
        let reply = async move { slot.reply(commits.all().await.into_iter().flatten().collect()) };
        ctx.spawn(reply.into_actor(self));
    }
}

/// Reads the committed offsets of one group.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadGroupCommits {
    budget: Arc<Budget>,
    slot: Slot<GroupCommits>,
}

impl Handler<ReadGroupCommits> for GroupActor {
    type Result = ();

    fn handle(&mut self, read: ReadGroupCommits, ctx: &mut Context<Self>) {
        let id = self.id();
        let image = self.image();
        if let Some((topics, client)) = self.used_share_partitions() {
            let commits = read_share_group(id, &topics, &image, client, &read.budget);
            ctx.spawn(async move { read.slot.reply(commits.await) }.into_actor(self));
            return;
        }
        let topics = self.consumed_topics();
        let committed = self.committed_offsets();
        let mut commits = read_group(id, committed, &topics, &read.budget.claimed);
        let unsubscribed = committed.topics().filter(|it| !topics.contains_key(*it));
        for topic in unsubscribed.filter_map(|name| image.topic(name)) {
            let known = committed.partitions(&topic.name).collect_tree();
            commits.add_unclaimed(&topic.name, topic.partitions.len(), &known, &read.budget);
        }
        commits.sort();
        read.slot.reply(commits);
    }
}

/// Reads a group's progress on all partitions of `topics`, and on the others that have a commit.
fn read_group(
    group: &Arc<str>,
    committed: &CommittedOffsets,
    topics: &BTreeMap<Arc<str>, usize>,
    room: &AtomicUsize,
) -> GroupCommits {
    let others = || {
        let commits = committed.commits();
        commits.filter(|(topic, ..)| !topics.contains_key(*topic))
    };
    let count = topics.values().sum::<usize>() + others().count();
    let included = reserve(room, group, count);
    let subscribed = topics.iter().flat_map(|(topic, partitions)| {
        (0..).take(*partitions).map(move |partition| {
            let commit = committed.get(topic, partition);
            let progress = commit.map(|it| Progress::of_commit(it.offset, it.committed));
            (topic, partition, progress.unwrap_or(Progress::Missing))
        })
    });
    let others = others()
        .map(|(topic, partition, offset, at)| (topic, partition, Progress::of_commit(offset, at)));
    let partitions = subscribed
        .chain(others)
        .take(included)
        .map(|(topic, index, progress)| (TopicPartition::new(Arc::clone(topic), index), progress))
        .collect();
    GroupCommits {
        group: Arc::clone(group),
        partitions,
        left_out: count - included,
    }
}

/// Takes up to `count` offsets from the budget, and returns how many were available.
fn reserve(room: &AtomicUsize, group: &str, count: usize) -> usize {
    let cost = 1 + group.len() / ID_BYTES_PER_OFFSET;
    let included = |room: usize| count.min(room / cost);
    let take = |room: usize| Some(room - included(room) * cost);
    let before = room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
    included(before.unwrap_or(0))
}

/// Reads the progress of a share group.
fn read_share_group(
    group: &Arc<str>,
    topics: &StateTopics,
    image: &Image,
    client: &ShareStateClient,
    budget: &Budget,
) -> impl Future<Output = GroupCommits> + use<> {
    let count = topics.values().map(|topic| topic.partitions.len()).sum();
    let included = reserve(&budget.claimed, group, count);
    let reads: Vec<_> = read_summaries(group, topics, client)
        .take(included)
        .collect();
    let mut commits = GroupCommits {
        group: Arc::clone(group),
        partitions: Vec::new(),
        left_out: count - included,
    };
    for (id, topic) in topics {
        let size = image.topic_by_id(id).map_or(0, |it| it.partitions.len());
        commits.add_unclaimed(&topic.name, size, &topic.partitions, budget);
    }
    let deadline = Instant::now() + SHARE_TIMEOUT;
    async move {
        for (name, reply) in reads {
            let progress = match timeout_at(deadline, reply).await {
                Ok(Ok(summary)) => match summary.start_offset.zip(share_progress(&summary)) {
                    Some((start, offset)) => Progress::Shared { start, offset },
                    None => Progress::Missing,
                },
                _ => Progress::Unavailable,
            };
            commits.partitions.push((name, progress));
        }
        commits.sort();
        commits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_of_a_group_with_a_long_id_take_more_of_the_budget() {
        let room = AtomicUsize::new(100);
        assert_eq!(reserve(&room, &"g".repeat(10_000), 50), 2);
        assert_eq!(reserve(&room, "g", 50), 20);
    }

    #[test]
    fn unclaimed_partitions_get_only_the_budget_that_offsets_leave() {
        let budget = Budget::new(10);
        let mut groups = [GroupCommits {
            group: "first".into(),
            partitions: Vec::new(),
            left_out: 0,
        }];
        groups[0].add_unclaimed(&"t".into(), 100, &BTreeSet::from([0, 100]), &budget);
        assert_eq!(reserve(&budget.claimed, "second", 8), 8);
        budget.settle(&mut groups);
        let indexes = groups[0].partitions.iter().map(|(name, _)| name.partition);
        assert_eq!(indexes.collect::<Vec<_>>(), [1, 2]);
        assert_eq!(groups[0].left_out, 97);
    }
}
