//! Exports the committed offsets of a shard, and the start offsets of its share groups, for the
//! backup in the object store.

use std::sync::Arc;

use actix::prelude::*;

use super::group::GroupActor;
use super::shard::GroupShardActor;
use super::share_state::read_summaries;
use crate::runtime::gather::{Slot, gather};
use milena_wire::model::{Offset, TopicPartition};

/// The committed offsets of one group, each with its metadata string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    pub group: Arc<str>,
    pub offsets: Vec<(TopicPartition, Offset, Arc<str>)>,
    /// The start offsets, if it is a share group.
    pub start_offsets: Vec<(TopicPartition, Offset)>,
}

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardOffsets {
    pub partition: i32,
    pub groups: Vec<GroupOffsets>,
}

/// Reads the offsets of a shard. The slot is dropped unless the result is complete.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExportOffsets(pub Slot<ShardOffsets>);

impl Handler<ExportOffsets> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ExportOffsets(slot): ExportOffsets, ctx: &mut Context<Self>) {
        if !self.log.is_serving() {
            return;
        }
        let partition = self.log.partition();
        let actors = self.group_actors();
        let (slots, replies) = gather(actors.len());
        for (actor, slot) in actors.into_iter().zip(slots) {
            actor.do_send(ExportGroupOffsets(slot));
        }
        let reply = async move {
            if let Some(groups) = replies.all().await.into_iter().collect() {
                slot.reply(ShardOffsets { partition, groups });
            }
        };
        ctx.spawn(reply.into_actor(self));
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ExportGroupOffsets(Slot<GroupOffsets>);

impl Handler<ExportGroupOffsets> for GroupActor {
    type Result = ();

    fn handle(&mut self, ExportGroupOffsets(slot): ExportGroupOffsets, ctx: &mut Context<Self>) {
        let committed = self.committed_offsets();
        let offsets = committed.commits().filter_map(|(topic, partition, ..)| {
            let value = committed.get(topic, partition)?;
            let partition = TopicPartition::new(Arc::clone(topic), partition);
            Some((partition, value.offset, value.metadata))
        });
        let mut exported = GroupOffsets {
            group: Arc::clone(self.id()),
            offsets: offsets.collect(),
            start_offsets: Vec::new(),
        };
        let Some((topics, client)) = self.share_partitions() else {
            return slot.reply(exported);
        };
        let reads: Vec<_> = read_summaries(self.id(), &topics, client).collect();
        let reply = async move {
            for (partition, reply) in reads {
                let Ok(summary) = reply.await else {
                    return;
                };
                exported
                    .start_offsets
                    .extend(summary.start_offset.map(|offset| (partition, offset)));
            }
            slot.reply(exported);
        };
        ctx.spawn(reply.into_actor(self));
    }
}
