//! Runs the fetcher tasks that take several steps: reading a log's position, truncating and
//! realigning. The fetcher sends appends to the partition itself.

use std::sync::Arc;

use actix::WeakRecipient;
use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::error::FollowError;
use super::requests;
use crate::log::messages::{FollowerReply, NotFollowed, ReadPosition, Truncate};
use crate::partition::PartitionActor;
use crate::partition::host::PartitionRouter;
use crate::partition::messages::PartitionRequest;
use crate::partition::messages::{FetchedBy, FetchingReplica, GetView, LogStartMoved, View};
use crate::partition::tiered::ResumeFromTier;
use crate::runtime::gather::{Slot, gather};
use milena_net::connector::Connector;
use milena_replication::fetcher::{Position, Step, Task};
use milena_replication::{Truncation, truncation_offset};

/// The context of a task: the local partition and the connection to its leader.
pub(super) struct FollowedLog {
    pub(super) topic: Arc<str>,
    pub(super) router: PartitionRouter,
    pub(super) leader: Connector,
    pub(super) replica: FetchingReplica,
    pub(super) fetcher: WeakRecipient<LogStartMoved>,
}

impl FollowedLog {
    /// Runs a task and returns the log's new position.
    pub(super) async fn run(&self, task: &Task) -> Result<Position, FollowError> {
        match task.step {
            Step::ReadPosition | Step::Append { .. } => {
                self.router.opened(task.key).await;
                // A fetcher that follows an outdated epoch must not replace the current one.
                let epoch = task.epoch;
                let reply = self.call(task, |slot| ReadPosition { epoch, slot }).await;
                let position = reply.ok_or(FollowError::Offline)??;
                let fetched_by = FetchedBy(self.fetcher.clone());
                self.router.send(vec![(task.key, fetched_by)]);
                Ok(position)
            }
            Step::Truncate(diverging) => {
                let View {
                    log,
                    high_watermark,
                    ..
                } = self.fetch_view(task).await?;
                let own = log.end_offset_for_epoch(diverging.0);
                let to = truncation_offset(diverging, own, log.log_end_offset());
                if to < high_watermark {
                    let topic = &self.topic;
                    let (_, index) = task.key;
                    log::error!(
                        "{topic}-{index} must discard the committed records from offset {to} to {high_watermark}: its leader was elected uncleanly, or has lost them"
                    );
                }
                self.truncate(task, Truncation::To(to)).await
            }
            Step::Realign => {
                let (_, index) = task.key;
                let bounds =
                    requests::bounds(&self.leader, self.replica, &self.topic, index, task.epoch);
                let (start, end) = bounds.await?;
                let log_end = self.fetch_view(task).await?.log.log_end_offset();
                let to = Truncation::for_out_of_range(log_end, start..end);
                self.truncate(task, to).await
            }
            Step::ResumeFromTier => {
                let epoch = task.epoch;
                let reply = self.call(task, |slot| ResumeFromTier { epoch, slot }).await;
                Ok(reply.ok_or(FollowError::Offline)??)
            }
        }
    }

    async fn truncate(&self, task: &Task, to: Truncation) -> Result<Position, FollowError> {
        let topic = &self.topic;
        let (_, index) = task.key;
        let epoch = task.epoch;
        log::info!("truncating {topic}-{index} to match its leader in epoch {epoch}: {to:?}");
        task_result(self.call(task, |slot| Truncate { to, epoch, slot }).await)
    }

    /// Returns a view of the partition if it is still in the task's leader epoch.
    async fn fetch_view(&self, task: &Task) -> Result<View, FollowError> {
        let fetch_view = |slot| GetView {
            current_epoch: None,
            any_replica: true,
            slot,
        };
        let view = self
            .call(task, fetch_view)
            .await
            .ok_or(FollowError::Offline)??;
        if view.leader_epoch != task.epoch {
            return Err(NotFollowed::OtherEpoch.into());
        }
        Ok(view)
    }

    /// Sends a request to the partition. Returns `None` if it is offline or deleted.
    async fn call<M, A>(&self, task: &Task, request: impl FnOnce(Slot<A>) -> M) -> Option<A>
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        let (mut slots, gathered) = gather(1);
        let request = slots.pop().map(|slot| (task.key, request(slot)));
        self.router.send(request.into_iter().collect());
        gathered.all().await.pop().flatten()
    }
}

/// Converts a partition's reply into a task result.
pub(super) fn task_result(reply: Option<FollowerReply>) -> Result<Position, FollowError> {
    Ok(reply.ok_or(FollowError::LogFailed)??)
}
