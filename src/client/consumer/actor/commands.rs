//! The actor's side of the `Consumer` methods: assign, seek, pause, position, unsubscribe and
//! close.

use actix::prelude::*;
use tokio::time::Instant;

use super::{ConsumerActor, Ctx, PositionQuery, Reply};
use crate::cluster::Cluster;
use crate::consumer::coordinator::Committed;
use crate::consumer::fetch_buffer::Event;
use crate::consumer::partitions::Start;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{Offset, TopicPartition};

impl ConsumerActor {
    /// Replaces the manual assignment.
    pub(in crate::consumer) fn assign(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        if self.member.is_some() {
            let reason = "cannot assign partitions while subscribed to topics; unsubscribe first";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        let removed: Vec<_> = self
            .partitions
            .names()
            .filter(|partition| !partitions.contains(partition))
            .cloned()
            .collect();
        self.partitions.remove(&removed);
        self.partitions.add(partitions, Start::Committed);
        Ok(())
    }

    /// Returns the assigned partitions.
    pub(in crate::consumer) fn assignment(&self) -> Vec<TopicPartition> {
        self.partitions.names().cloned().collect()
    }

    fn check_assigned(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        match partitions
            .iter()
            .find(|partition| !self.partitions.has(partition))
        {
            None => Ok(()),
            Some(partition) => {
                let reason = format!("{partition} is not assigned to this consumer");
                Err(ClientError::Invalid(reason))
            }
        }
    }

    /// Moves the position of `partitions` to `start`.
    pub(in crate::consumer) fn seek(
        &mut self,
        partitions: &[TopicPartition],
        start: Start,
    ) -> Result<(), ClientError> {
        self.check_assigned(partitions)?;
        for partition in partitions {
            self.partitions.start(partition, start);
        }
        Ok(())
    }

    /// Pauses or resumes `partitions`.
    pub(in crate::consumer) fn pause(
        &mut self,
        partitions: &[TopicPartition],
        is_paused: bool,
    ) -> Result<(), ClientError> {
        self.check_assigned(partitions)?;
        for partition in partitions {
            self.partitions.pause(partition, is_paused);
        }
        Ok(())
    }

    pub(in crate::consumer) fn positions(
        &self,
    ) -> std::collections::BTreeMap<TopicPartition, (Offset, milena_wire::model::LeaderEpoch)> {
        let positions = self.partitions.names().filter_map(|partition| {
            let taken = self.partitions.progress_of(partition)?.taken();
            Some((partition.clone(), (taken.offset, taken.leader_epoch)))
        });
        positions.collect()
    }

    /// Replies with the position of `partition` as soon as it is known.
    pub(in crate::consumer) fn position(
        &mut self,
        partition: TopicPartition,
        reply: Reply<Offset>,
    ) {
        if let Err(error) = self.check_assigned(std::slice::from_ref(&partition)) {
            let _ = reply.send(Err(error));
            return;
        }
        let deadline = self.deadline(Instant::now());
        self.position_queries.push(PositionQuery {
            partition,
            deadline,
            reply,
        });
    }

    /// Returns the connections for an offset lookup, and whether the isolation level is
    /// `read_committed`.
    pub(in crate::consumer) fn cluster(&self) -> (Cluster, bool) {
        (self.cluster.clone(), self.settings.committed_only)
    }

    /// Replies with the group's committed offsets.
    pub(in crate::consumer) fn fetch_committed(
        &self,
        partitions: Vec<TopicPartition>,
        reply: Reply<Committed>,
    ) {
        let Some(coordinator) = self.coordinator.clone() else {
            let _ = reply.send(Err(no_group()));
            return;
        };
        let deadline = self.deadline(Instant::now());
        milena_net::spawn(async move {
            // The caller may have stopped waiting.
            let _ = reply.send(coordinator.committed(partitions, deadline).await);
        });
    }

    /// Returns the group id and this consumer's current member identity.
    pub(in crate::consumer) fn group_metadata(&self) -> Result<ConsumerGroupMetadata, ClientError> {
        let coordinator = self.coordinator.as_ref().ok_or_else(no_group)?;
        Ok(coordinator.member().clone())
    }

    /// Returns whether the group manages the assignment, as opposed to a manual assignment.
    pub(in crate::consumer) fn is_member(&self) -> bool {
        self.member.is_some()
    }

    /// Commits the processed offsets if auto-commit is enabled, leaves the group and clears the
    /// assignment.
    pub(in crate::consumer) fn leave(
        &mut self,
        then: impl FnOnce(&mut Ctx) + 'static,
        ctx: &mut Ctx,
    ) {
        let offsets = match self.settings.auto_commit {
            Some(_) => self.take_uncommitted().1,
            None => Vec::new(),
        };
        let names = self.assignment();
        self.partitions.remove(&names);
        self.topics.clear();
        self.pattern = None;
        self.poll_timer.set_expired(false);
        let member = self.member.take().map(|member| member.metadata().clone());
        self.left += 1;
        self.notify(Event::Left);
        let coordinator = self.coordinator.clone();
        let coordinator = coordinator.map(|coordinator| (coordinator.committer(), coordinator));
        let timeout = self.cluster.settings().request_timeout;
        let work = async move {
            let Some((committer, coordinator)) = coordinator else {
                return;
            };
            let deadline = Instant::now() + timeout;
            if let Err(error) = coordinator.commit(committer, offsets, deadline).await {
                log::warn!("final offset commit failed; records may be redelivered: {error}");
            }
            if let Some(member) = member {
                coordinator.leave(member, timeout).await;
            }
        };
        let then = |actor: &mut ConsumerActor, (), ctx: &mut Ctx| {
            // After a later manual assignment, offsets are committed without a member id.
            if let (None, Some(coordinator)) = (&actor.member, &actor.coordinator) {
                coordinator.forget_member();
            }
            then(ctx);
        };
        self.after(work, then, ctx);
    }

    /// Leaves the group and stops the actor.
    pub(in crate::consumer) fn close(&mut self, reply: Option<Reply<()>>, ctx: &mut Ctx) {
        let end = |ctx: &mut Ctx| {
            drop(reply.map(|reply| reply.send(Ok(()))));
            ctx.stop();
        };
        self.leave(end, ctx);
    }
}

pub(super) fn no_group() -> ClientError {
    ClientError::Invalid("this operation requires group.id to be set".to_owned())
}
