//! Runs the fetcher tasks that take several steps: reading a log's position, truncating and
//! realigning. The fetcher sends appends to the partition itself.

use actix::WeakRecipient;

use super::error::FollowError;
use super::requests;
use crate::log::messages::{FollowerReply, NotFollowed, ReadPosition, Truncate};
use crate::partition::host::PartitionRouter;
use crate::partition::messages::{FetchedBy, FetchingReplica, GetView, LogStartMoved, View};
use crate::partition::tiered::ResumeFromTier;
use milena_net::connector::Connector;
use milena_replication::fetcher::{Position, Step, Task};
use milena_replication::{Truncation, truncation_offset};

/// The local partition of a task.
pub struct FollowedLog {
    pub(super) router: PartitionRouter,
    pub(super) fetcher: WeakRecipient<LogStartMoved>,
}

impl FollowedLog {
    /// Returns the log's position, once the partition is open.
    ///
    /// # Errors
    /// If the partition is offline, or no longer in the task's leader epoch.
    pub async fn position(&self, task: &Task) -> Result<Position, FollowError> {
        self.router.opened(task.key).await;
        // A fetcher that follows an outdated epoch must not replace the current one.
        let epoch = task.epoch;
        let reply = self
            .router
            .call(task.key, |slot| ReadPosition { epoch, slot })
            .await;
        let position = reply.ok_or(FollowError::Offline)??;
        let fetched_by = FetchedBy(self.fetcher.clone());
        self.router.send(vec![(task.key, fetched_by)]);
        Ok(position)
    }

    /// Runs a follower's task and returns the log's new position.
    pub(super) async fn follow_leader(
        &self,
        task: &Task,
        topic: &str,
        leader: &Connector,
        replica: FetchingReplica,
    ) -> Result<Position, FollowError> {
        match task.step {
            Step::ReadPosition | Step::Append { .. } => self.position(task).await,
            Step::Truncate(diverging) => {
                let View {
                    log,
                    high_watermark,
                    ..
                } = self.fetch_view(task).await?;
                let own = log.end_offset_for_epoch(diverging.0);
                let to = truncation_offset(diverging, own, log.log_end_offset());
                if to < high_watermark {
                    let (_, index) = task.key;
                    log::error!(
                        "{topic}-{index} must discard the committed records from offset {to} to {high_watermark}: its leader was elected uncleanly, or has lost them"
                    );
                }
                self.truncate(task, topic, Truncation::To(to)).await
            }
            Step::Realign => {
                let (_, index) = task.key;
                let bounds = requests::bounds(leader, replica.id, topic, index, task.epoch);
                let (start, end) = bounds.await?;
                let log_end = self.fetch_view(task).await?.log.log_end_offset();
                let to = Truncation::for_out_of_range(log_end, start..end);
                self.truncate(task, topic, to).await
            }
            Step::ResumeFromTier => {
                let epoch = task.epoch;
                let reply = self
                    .router
                    .call(task.key, |slot| ResumeFromTier { epoch, slot })
                    .await;
                Ok(reply.ok_or(FollowError::Offline)??)
            }
        }
    }

    async fn truncate(
        &self,
        task: &Task,
        topic: &str,
        to: Truncation,
    ) -> Result<Position, FollowError> {
        let (_, index) = task.key;
        let epoch = task.epoch;
        log::info!("truncating {topic}-{index} to match its leader in epoch {epoch}: {to:?}");
        task_result(
            self.router
                .call(task.key, |slot| Truncate { to, epoch, slot })
                .await,
        )
    }

    /// Returns a view of the partition if it is still in the task's leader epoch.
    ///
    /// # Errors
    /// If it is not, or is offline.
    pub async fn fetch_view(&self, task: &Task) -> Result<View, FollowError> {
        let fetch_view = |slot| GetView {
            current_epoch: None,
            any_replica: true,
            slot,
        };
        let view = self
            .router
            .call(task.key, fetch_view)
            .await
            .ok_or(FollowError::Offline)??;
        if view.leader_epoch != task.epoch {
            return Err(NotFollowed::OtherEpoch.into());
        }
        Ok(view)
    }
}

/// Converts a partition's reply into a task result.
pub(super) fn task_result(reply: Option<FollowerReply>) -> Result<Position, FollowError> {
    Ok(reply.ok_or(FollowError::LogFailed)??)
}
