//! Adds partitions to the open transaction, and fails it together with any of its batches.

use std::sync::Arc;

use actix::prelude::*;

use super::ProducerActor;
use crate::ClientError;
use crate::producer::lock;
use crate::producer::topic::Partition;

impl ProducerActor {
    /// Sends AddPartitionsToTxn, as protocol V1 requires, unless such a request is already in
    /// flight.
    pub(super) fn add_partitions(
        &mut self,
        partitions: Vec<Arc<Partition>>,
        ctx: &mut Context<Self>,
    ) {
        let Some(transactions) = self.transactions.clone() else {
            return;
        };
        if partitions.is_empty() || std::mem::replace(&mut self.is_adding_partitions, true) {
            return;
        }
        let identity = {
            let mut state = lock(&transactions.state);
            state.is_known = true;
            state.identity
        };
        let coordinator = transactions.coordinator.clone();
        let cluster = self.cluster.clone();
        let names: Vec<_> = partitions
            .iter()
            .map(|it| (Arc::clone(&it.topic), it.index))
            .collect();
        let added = async move { coordinator.add_partitions(&cluster, identity, names).await };
        ctx.spawn(added.into_actor(self).map(move |added, actor, ctx| {
            actor.is_adding_partitions = false;
            match added {
                Ok(()) => actor.sender.added(&partitions),
                Err(error) => actor.sender.abandon(&error),
            }
            actor.run(ctx);
        }));
    }

    /// Records the failure of a batch, which also fails the open transaction.
    pub(super) fn note_failure(&self, error: &ClientError) {
        self.accumulator.note_failure(error);
        if let Some(transactions) = &self.transactions {
            let mut state = lock(&transactions.state);
            state.failed(error);
            self.accumulator.refuse(state.refusal());
        }
    }
}
