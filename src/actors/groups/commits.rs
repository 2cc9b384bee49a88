//! Reads the committed offsets of all groups for monitoring.
//!
//! The read does not wait for the high watermark, because the caller polls again soon. Invariant:
//! the replies together contain no more offsets than the caller's budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix::prelude::*;

use super::group::GroupActor;
use super::shard::GroupShardActor;
use crate::runtime::gather::{Slot, gather};
use milena_wire::model::{Offset, Timestamp};

/// An offset that a group has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The commit time.
    pub at: Timestamp,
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

    fn handle(&mut self, read: ReadGroupCommits, _: &mut Context<Self>) {
        let id = self.id();
        let committed = self.committed_offsets();
        let count = committed.len();
        let take = |room: usize| Some(room.saturating_sub(count));
        let room = read
            .room
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        let included = room.unwrap_or(0).min(count);
        let offsets = committed
            .commits()
            .take(included)
            .map(|(topic, partition, offset, at)| CommittedOffset {
                topic: Arc::clone(topic),
                partition,
                offset,
                at,
            });
        read.slot.reply(GroupCommits {
            group: Arc::clone(id),
            offsets: offsets.collect(),
            left_out: count - included,
        });
    }
}
