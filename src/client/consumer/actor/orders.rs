//! What the program tells its consumer to do.

use actix::prelude::*;
use tokio::time::Instant;

use super::{AskedPosition, ConsumerActor, Ctx, Told};
use crate::cluster::Cluster;
use crate::consumer::coordinator::Committed;
use crate::consumer::intake::Event;
use crate::consumer::partitions::Start;
use crate::{ClientError, ConsumerGroupMetadata};
use milena_wire::model::{Offset, TopicPartition};

impl ConsumerActor {
    /// Reads these and no others.
    pub(in crate::consumer) fn assign(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        if self.member.is_some() {
            let reason = "topics are subscribed to; unsubscribe before you assign partitions";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        let gone = self
            .partitions
            .names()
            .filter(|one| !partitions.contains(one));
        let gone: Vec<_> = gone.cloned().collect();
        self.partitions.remove(&gone);
        self.partitions.add(partitions, Start::Committed);
        Ok(())
    }

    /// What is read.
    pub(in crate::consumer) fn assignment(&self) -> Vec<TopicPartition> {
        self.partitions.names().cloned().collect()
    }

    fn missing(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let mut missing = partitions.iter().filter(|one| !self.partitions.has(one));
        match missing.next() {
            None => Ok(()),
            Some(partition) => {
                let reason = format!("{partition} is not assigned to this consumer");
                Err(ClientError::Invalid(reason))
            }
        }
    }

    /// Reads them from there on.
    pub(in crate::consumer) fn seek(
        &mut self,
        partitions: &[TopicPartition],
        start: Start,
    ) -> Result<(), ClientError> {
        self.missing(partitions)?;
        for partition in partitions {
            self.partitions.start(partition, start);
        }
        Ok(())
    }

    /// Gives nothing of them for now, or again.
    pub(in crate::consumer) fn pause(
        &mut self,
        partitions: &[TopicPartition],
        is_paused: bool,
    ) -> Result<(), ClientError> {
        self.missing(partitions)?;
        for partition in partitions {
            self.partitions.pause(partition, is_paused);
        }
        Ok(())
    }

    /// Tells the next offset that the program gets, as soon as it is known.
    pub(in crate::consumer) fn position(&mut self, partition: TopicPartition, told: Told<Offset>) {
        if let Err(error) = self.missing(std::slice::from_ref(&partition)) {
            let _ = told.send(Err(error));
            return;
        }
        let deadline = self.deadline(Instant::now());
        self.asked_positions.push(AskedPosition {
            partition,
            deadline,
            told,
        });
    }

    /// What questions need that change nothing here; and whether they are about decided transactions.
    pub(in crate::consumer) fn cluster(&self) -> (Cluster, bool) {
        (self.cluster.clone(), self.settings.committed_only)
    }

    /// Tells what the group has committed.
    pub(in crate::consumer) fn tell_committed(
        &self,
        partitions: Vec<TopicPartition>,
        told: Told<Committed>,
    ) {
        let Some(coordinator) = self.coordinator.clone() else {
            let _ = told.send(Err(no_group()));
            return;
        };
        let deadline = self.deadline(Instant::now());
        actix_rt::spawn(async move {
            // Who asked may not wait any more.
            let _ = told.send(coordinator.committed(partitions, deadline).await);
        });
    }

    /// The group and who this is in it.
    pub(in crate::consumer) fn group_metadata(&self) -> Result<ConsumerGroupMetadata, ClientError> {
        let coordinator = self.coordinator.as_ref().ok_or_else(no_group)?;
        Ok(coordinator.member().clone())
    }

    /// Whether the group gives the partitions, and takes them.
    pub(in crate::consumer) fn is_member(&self) -> bool {
        self.member.is_some()
    }

    /// Commits what is done, leaves the group and reads nothing any more.
    pub(in crate::consumer) fn leave(
        &mut self,
        then: impl FnOnce(&mut Ctx) + 'static,
        ctx: &mut Ctx,
    ) {
        let offsets = match self.settings.auto_commit {
            Some(_) => self.take_news().1,
            None => Vec::new(),
        };
        let names = self.assignment();
        self.partitions.remove(&names);
        self.topics.clear();
        self.pattern = None;
        self.pulse.set_missed(false);
        let member = self.member.take().map(|member| member.metadata().clone());
        self.left += 1;
        self.tell(Event::Left);
        let coordinator = self.coordinator.clone();
        let coordinator = coordinator.map(|coordinator| (coordinator.committer(), coordinator));
        let timeout = self.cluster.settings().request_timeout;
        let work = async move {
            let Some((committer, coordinator)) = coordinator else {
                return;
            };
            let deadline = Instant::now() + timeout;
            if let Err(error) = coordinator.commit(committer, offsets, deadline).await {
                log::warn!("what was read last is read again: {error}");
            }
            if let Some(member) = member {
                coordinator.leave(member, timeout).await;
            }
        };
        let then = |actor: &mut ConsumerActor, (), ctx: &mut Ctx| {
            // Whoever assigns partitions now commits for the group without being in it.
            if let (None, Some(coordinator)) = (&actor.member, &actor.coordinator) {
                coordinator.forget_member();
            }
            then(ctx);
        };
        self.after(work, then, ctx);
    }

    /// Leaves, and ends.
    pub(in crate::consumer) fn close(&mut self, told: Option<Told<()>>, ctx: &mut Ctx) {
        let end = |ctx: &mut Ctx| {
            drop(told.map(|told| told.send(Ok(()))));
            ctx.stop();
        };
        self.leave(end, ctx);
    }
}

pub(super) fn no_group() -> ClientError {
    ClientError::Invalid("there is no group without a group.id".to_owned())
}
