//! Reads the committed offsets of all groups for monitoring. A share group has none; its progress is
//! read from the share coordinator instead.
//!
//! The read does not wait for the high watermark, because the caller polls again soon. Invariant:
//! the replies together contain no more offsets than the caller's budget.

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
use milena_coordination::lag::share_progress;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::protocol::consumer_offsets::share::StateTopics;

/// How long a share group waits for the share coordinators. It is shorter than the caller's timeout,
/// so that an unavailable coordinator does not hide the lag of the other groups.
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);
/// An offset counts once more for every this many bytes of its group's id, which each of its
/// metric series repeats.
const ID_BYTES_PER_OFFSET: usize = 256;

/// An offset that a group has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The offset of the next record to consume. For a share group, the start offset plus the
    /// number of finished records after it.
    pub offset: Offset,
    /// The commit time; `None` for a share group.
    pub at: Option<Timestamp>,
}

/// The committed offsets of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCommits {
    pub group: Arc<str>,
    /// Sorted by topic and partition, and truncated to the budget.
    pub offsets: Vec<CommittedOffset>,
    /// The number of offsets that exceeded the budget.
    pub left_out: usize,
}

/// Reads the committed offsets of a shard's groups. A shard that is loading returns none.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadCommits {
    /// The remaining budget of offsets, shared by all shards and groups.
    pub room: Arc<AtomicUsize>,
    pub slot: Slot<Vec<GroupCommits>>,
}

impl Handler<ReadCommits> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ReadCommits { room, slot }: ReadCommits, ctx: &mut Context<Self>) {
        let groups = self.group_actors();
        let (slots, commits) = gather(groups.len());
        for (group, slot) in groups.into_iter().zip(slots) {
            let room = Arc::clone(&room);
            group.do_send(ReadGroupCommits { room, slot });
        }
        let reply = async move { slot.reply(commits.all().await.into_iter().flatten().collect()) };
        ctx.spawn(reply.into_actor(self));
    }
}

/// Reads the committed offsets of one group.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadGroupCommits {
    room: Arc<AtomicUsize>,
    slot: Slot<GroupCommits>,
}

impl Handler<ReadGroupCommits> for GroupActor {
    type Result = ();

    fn handle(&mut self, read: ReadGroupCommits, ctx: &mut Context<Self>) {
        let id = self.id();
        if let Some((topics, client)) = self.share_partitions() {
            let commits = read_share_group(id, topics, client, &read.room);
            ctx.spawn(async move { read.slot.reply(commits.await) }.into_actor(self));
            return;
        }
        let committed = self.committed_offsets();
        let included = reserve(&read.room, id, committed.len());
        let offsets = committed
            .commits()
            .take(included)
            .map(|(topic, partition, offset, at)| CommittedOffset {
                topic: Arc::clone(topic),
                partition,
                offset,
                at: Some(at),
            });
        read.slot.reply(GroupCommits {
            group: Arc::clone(id),
            offsets: offsets.collect(),
            left_out: committed.len() - included,
        });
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

/// Reads the progress of a share group. Partitions are omitted if they have no start offset yet, or
/// if their coordinator does not respond in time.
fn read_share_group(
    group: &Arc<str>,
    topics: &StateTopics,
    client: &ShareStateClient,
    room: &AtomicUsize,
) -> impl Future<Output = GroupCommits> + use<> {
    let count = topics.values().map(|topic| topic.partitions.len()).sum();
    let included = reserve(room, group, count);
    let reads: Vec<_> = read_summaries(group, topics, client)
        .take(included)
        .collect();
    let mut commits = GroupCommits {
        group: Arc::clone(group),
        offsets: Vec::new(),
        left_out: count - included,
    };
    let deadline = Instant::now() + SHARE_TIMEOUT;
    async move {
        for (name, reply) in reads {
            if let Ok(Ok(summary)) = timeout_at(deadline, reply).await
                && let Some(offset) = share_progress(&summary)
            {
                commits.offsets.push(CommittedOffset {
                    topic: name.topic,
                    partition: name.partition,
                    offset,
                    at: None,
                });
            }
        }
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
}
