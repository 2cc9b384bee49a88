//! Routes requests to the partitions of a host, and handles those for partitions that are not open.
//!
//! As in Kafka, a partition that is still being opened, or that was moved to other brokers,
//! responds with `NOT_LEADER_OR_FOLLOWER`, so that clients refresh their metadata and retry. A
//! request for an offline or deleted partition is dropped; its handler chooses the error from the
//! metadata.

use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::PartitionHost;
use crate::partition::PartitionActor;
use crate::partition::lookup::find;
use crate::partition::messages::{PartitionKey, PartitionRequest};
use crate::runtime::unfinished::Unfinished;

/// A batch of requests for the partitions of one host.
pub struct ToPartitions<M>(pub Vec<(PartitionKey, M)>);

impl<M: PartitionRequest> Message for ToPartitions<M> {
    type Result = ();
}

impl<M> Handler<ToPartitions<M>> for PartitionHost
where
    M: PartitionRequest,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    type Result = ();

    fn handle(&mut self, ToPartitions(requests): ToPartitions<M>, _: &mut Context<Self>) {
        for (key, request) in requests {
            match self.partitions.get(&key) {
                Some(hosted) => hosted.partition.do_send(request),
                None if self.is_reassigned_or_opening(&key) => request.refuse(),
                None => {}
            }
        }
    }
}

impl PartitionHost {
    fn is_reassigned_or_opening(&self, key: &PartitionKey) -> bool {
        let exists_elsewhere =
            || find(&self.image, key).is_some() && !self.opener.is_assigned(key, &self.image);
        self.pending.contains_key(key) || exists_elsewhere()
    }
}

/// Holds `until` while the partition is being opened.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct AwaitOpen {
    pub(super) key: PartitionKey,
    pub(super) until: Unfinished,
}

impl Handler<AwaitOpen> for PartitionHost {
    type Result = ();

    fn handle(&mut self, AwaitOpen { key, until }: AwaitOpen, _: &mut Context<Self>) {
        if let Some(pending) = self.pending.get_mut(&key) {
            pending.awaited.push(until);
        }
    }
}
