//! Carrying out the tasks of a fetcher that take more than one step. Appending what came takes one: the
//! fetcher itself hands it to the partition.
//!
//! Invariant: whatever became of a task, the answer says where the log stands afterwards, or nothing.

use std::sync::Arc;

use actix::WeakRecipient;
use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::requests;
use crate::log::following::{FollowerReply, Truncate, Truncation};
use crate::partition::PartitionActor;
use crate::partition::host::PartitionRouter;
use crate::partition::host::questions::Question;
use crate::partition::messages::{FetchedBy, FetchingReplica, LogStartMoved, Look, View};
use crate::runtime::gather::{Slot, gather};
use milena_net::connector::Connector;
use milena_replication::fetcher::{Position, Step, Task};
use milena_replication::truncation_offset;

/// The partition that a task is for, and the two who know of it.
pub(super) struct FollowedLog {
    pub(super) topic: Arc<str>,
    pub(super) router: PartitionRouter,
    pub(super) leader: Connector,
    pub(super) replica: FetchingReplica,
    pub(super) fetcher: WeakRecipient<LogStartMoved>,
}

impl FollowedLog {
    /// Does what is to be done.
    ///
    /// # Errors
    /// A sentence.
    pub(super) async fn carry_out(&self, task: &Task) -> Result<Position, String> {
        match task.step {
            Step::Look | Step::Append { .. } => {
                self.router.opened(task.key).await;
                // A fetcher that follows an outdated epoch must not replace the current one.
                let view = self.look(task).await?;
                let fetched_by = FetchedBy(self.fetcher.clone());
                self.router.send(vec![(task.key, fetched_by)]);
                Ok(position(&view))
            }
            Step::Truncate(diverging) => {
                let View {
                    log,
                    high_watermark,
                    ..
                } = self.look(task).await?;
                let own = log.end_offset_for_epoch(diverging.0);
                let to = truncation_offset(diverging, own, log.log_end_offset());
                if to < high_watermark {
                    let (topic, (_, index)) = (&self.topic, task.key);
                    log::error!(
                        "{topic}-{index} gives up the committed records from offset {to} to {high_watermark}: its leader was elected uncleanly, or has lost them"
                    );
                }
                self.truncate(task, Truncation::To(to)).await
            }
            Step::Realign => {
                let (_, index) = task.key;
                let bounds =
                    requests::bounds(&self.leader, self.replica, &self.topic, index, task.epoch);
                let (start, end) = bounds.await?;
                let log_end = self.look(task).await?.log.log_end_offset();
                let to = match log_end < start {
                    true => Truncation::RestartAt(start),
                    false => Truncation::To(end),
                };
                self.truncate(task, to).await
            }
        }
    }

    async fn truncate(&self, task: &Task, to: Truncation) -> Result<Position, String> {
        let (topic, (_, index), epoch) = (&self.topic, task.key, task.epoch);
        log::info!("{topic}-{index} is cut back for its leader in epoch {epoch}: {to:?}");
        taken(self.ask(task, |slot| Truncate { to, epoch, slot }).await)
    }

    /// Where the log stands, if it is followed in the epoch of the task.
    async fn look(&self, task: &Task) -> Result<View, String> {
        let look = |slot| Look {
            current_epoch: None,
            any_replica: true,
            slot,
        };
        match self.ask(task, look).await {
            Some(Ok(view)) if view.leader_epoch == task.epoch => Ok(view),
            Some(Ok(_)) => Err("it is in another leader epoch".to_owned()),
            Some(Err(refusal)) => Err(refusal.to_string()),
            None => Err("it is offline".to_owned()),
        }
    }

    /// Asks the partition; nothing comes back when it is gone.
    async fn ask<M, A>(&self, task: &Task, question: impl FnOnce(Slot<A>) -> M) -> Option<A>
    where
        M: Question,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        let (mut slots, gathered) = gather(1);
        let question = slots.pop().map(|slot| (task.key, question(slot)));
        self.router.send(question.into_iter().collect());
        gathered.all().await.pop().flatten()
    }
}

/// Where the log stands after what was asked of it.
pub(super) fn taken(reply: Option<FollowerReply>) -> Result<Position, String> {
    match reply {
        Some(Ok(position)) => Ok(position),
        Some(Err(refusal)) => Err(refusal.to_string()),
        None => Err("its log failed".to_owned()),
    }
}

fn position(view: &View) -> Position {
    let (log_start, log_end) = view.log.bounds();
    Position {
        log_start,
        log_end,
        last_epoch: view.log.epoch_for(log_end + -1),
        high_watermark: view.high_watermark,
    }
}
