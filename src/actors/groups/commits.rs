//! What all groups have committed, for those who watch them.
//!
//! Nothing is written or decided here, and nothing waits for a commit: who asks looks again soon. Invariant: an
//! answer holds no more offsets than there was room for.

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
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The next record to be read.
    pub offset: Offset,
    /// When it was committed.
    pub at: Timestamp,
}

/// What one group has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCommits {
    /// The group's id.
    pub group: Arc<str>,
    /// By topic and partition, as many as there was room for.
    pub offsets: Vec<CommittedOffset>,
    /// How many there are besides.
    pub left_out: usize,
}

/// Ask for what the groups of a shard have committed. One that is loading has none.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadCommits {
    /// How many offsets may still be told, by all who are asked together.
    pub room: Arc<AtomicUsize>,
    /// Where the answer goes.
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
        let told = async move { slot.answer(commits.all().await.into_iter().flatten().collect()) };
        ctx.spawn(told.into_actor(self));
    }
}

/// The same of one group.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadGroupCommits {
    room: Arc<AtomicUsize>,
    slot: Slot<GroupCommits>,
}

impl Handler<ReadGroupCommits> for GroupActor {
    type Result = ();

    fn handle(&mut self, read: ReadGroupCommits, _: &mut Context<Self>) {
        let (id, committed) = (self.id(), self.committed_offsets());
        let count = committed.len();
        let take = |room: usize| Some(room.saturating_sub(count));
        let room = read
            .room
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        let told = room.unwrap_or(0).min(count);
        let offsets = committed.commits().take(told);
        let offsets = offsets.map(|(topic, partition, offset, at)| CommittedOffset {
            topic: Arc::clone(topic),
            partition,
            offset,
            at,
        });
        read.slot.answer(GroupCommits {
            group: Arc::clone(id),
            offsets: offsets.collect(),
            left_out: count - told,
        });
    }
}
