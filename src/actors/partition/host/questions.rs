//! What is asked of the partitions of a host, and what is answered for one that is not open here.
//!
//! As with Kafka, a partition that the metadata has here and that is still being opened, or that was
//! moved to other brokers, answers NOT_LEADER_OR_FOLLOWER: clients look at the metadata and try again.
//! A question about one that is offline or deleted is dropped, and the asker finds out which it is.

use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::PartitionHost;
use crate::partition::PartitionActor;
use crate::partition::messages::{
    Append, DeleteRecords, ListProducers, Listen, Look, PartitionKey, Read,
};
use crate::partition::opening::find;
use crate::runtime::unfinished::Unfinished;
use milena_replication::{Acks, AppendRefusal, FetchRefusal};

/// Something a partition can be asked.
pub trait Question: Message<Result = ()> + Send + 'static {
    /// Answers that this broker does not lead the partition; nothing has happened.
    fn refuse(self);

    /// Whether it is refused while the leader lease suspends the partition. Replication and coordinators are exempt, so
    /// that both continue when the lease is renewed in the same leader epoch.
    fn needs_lease(&self) -> bool {
        false
    }
}

impl Question for Append {
    fn needs_lease(&self) -> bool {
        self.acks != Acks::Appended
    }

    fn refuse(self) {
        self.slot.answer(Err(AppendRefusal::NotLeader.into()));
    }
}

impl Question for Read {
    fn needs_lease(&self) -> bool {
        self.replica.is_none()
    }

    fn refuse(self) {
        self.slot.answer(Err(FetchRefusal::NotLeader.into()));
    }
}

impl Question for Look {
    fn refuse(self) {
        self.slot.answer(Err(FetchRefusal::NotLeader));
    }
}

impl Question for DeleteRecords {
    fn needs_lease(&self) -> bool {
        true
    }

    fn refuse(self) {
        self.slot.answer(Err(FetchRefusal::NotLeader.into()));
    }
}

impl Question for ListProducers {
    fn refuse(self) {
        self.slot.answer(Err(FetchRefusal::NotLeader));
    }
}

impl Question for Listen {
    fn refuse(self) {}
}

/// Questions to partitions of one host, each with the partition it is for.
pub struct ToPartitions<M>(pub Vec<(PartitionKey, M)>);

impl<M: Question> Message for ToPartitions<M> {
    type Result = ();
}

impl<M> Handler<ToPartitions<M>> for PartitionHost
where
    M: Question,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    type Result = ();

    fn handle(&mut self, ToPartitions(questions): ToPartitions<M>, _: &mut Context<Self>) {
        for (key, question) in questions {
            match self.partitions.get(&key) {
                Some(hosted) => hosted.partition.do_send(question),
                None if self.is_elsewhere_or_to_come(&key) => question.refuse(),
                None => {}
            }
        }
    }
}

impl PartitionHost {
    fn is_elsewhere_or_to_come(&self, key: &PartitionKey) -> bool {
        let exists_elsewhere =
            || find(&self.image, key).is_some() && !self.opening.is_assigned(key, &self.image);
        self.to_come.contains_key(key) || exists_elsewhere()
    }
}

/// Drop `until` when the partition is open, or is not about to be.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct AwaitOpen {
    pub(super) key: PartitionKey,
    pub(super) until: Unfinished,
}

impl Handler<AwaitOpen> for PartitionHost {
    type Result = ();

    fn handle(&mut self, AwaitOpen { key, until }: AwaitOpen, _: &mut Context<Self>) {
        if let Some(to_come) = self.to_come.get_mut(&key) {
            to_come.awaited.push(until);
        }
    }
}
