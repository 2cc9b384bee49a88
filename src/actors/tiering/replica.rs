//! The tasks that every replica of a tiered partition runs: allowing local deletion, and restarting
//! the local log at the end of the tier.
//!
//! Invariant: a replica deletes copied segments only after it has read the manifest that lists them
//! from its own object store. A broker that is configured with another store keeps its records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::{oneshot, watch};

use super::{Tiering, TieringError, manifest_id, manifest_ref};
use crate::log::LogActor;
use crate::log::messages::{FollowerReply, ReadPosition};
use crate::log::tiering::{LocalRetention, RestartFromTier, SetLocalRetention, replica_log};
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use milena_metadata::controller::{RemoteLogUpdate, Request};
use milena_replication::PartitionKey;
use milena_replication::fetcher::Position;
use milena_replication::tiering::Limits;
use milena_storage::LogReader;
use milena_storage::producer_state::ProducerStates;
use milena_telemetry::tier_metrics::{PartitionTierMetrics, TierCount, TierOperation};
use milena_tier::{Manifest, PartitionTier, TierError};
use milena_wire::model::{BrokerId, LeaderEpoch, RemoteLog, RemoteLogChange, TopicPartition};

/// The state of the leadership in which a survey runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients wait for the survey, so it rebuilds nothing.
    Starting,
    /// The replica does not lead until the survey has succeeded.
    Blocked,
    /// The replica accepts writes, so the tier must not extend beyond its log.
    Leading,
}

/// The backoff after the first failure. It doubles up to the task interval.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);

/// The state of one tiered replica that its tasks share. They all run on the partition's thread.
pub(crate) struct Replica {
    pub(super) key: PartitionKey,
    pub(super) name: TopicPartition,
    pub(super) tiering: Arc<Tiering>,
    pub(super) reader: LogReader,
    log: Addr<LogActor>,
    /// The disk threads of the log's directory.
    pub(super) threads: RefCell<DiskThreads>,
    /// The committed state, as the partition actor last received it.
    pub(super) remote: watch::Sender<RemoteLog>,
    /// The manifest that was read or committed last.
    pub(super) manifest: RefCell<Manifest>,
    pub(crate) metrics: PartitionTierMetrics,
    /// The survey of the store that must precede this replica's next leadership, if any.
    pub(crate) awaited_survey: Cell<Option<Phase>>,
    /// The last logged error of each failing operation.
    logged_errors: RefCell<BTreeMap<&'static str, String>>,
}

/// Reports the results of one repeated operation, and backs off after its failures.
pub(super) struct Attempts<'a> {
    replica: &'a Replica,
    operation: TierOperation,
    description: &'static str,
    backoff: Duration,
}

impl Attempts<'_> {
    /// Returns the value of a success. After a failure, waits and returns `None`.
    pub(super) async fn check<T>(&mut self, result: Result<T, TieringError>) -> Option<T> {
        let Attempts {
            replica,
            description,
            ..
        } = *self;
        let name = &replica.name;
        let error = match result {
            Ok(value) => {
                self.backoff = INITIAL_BACKOFF;
                if replica
                    .logged_errors
                    .borrow_mut()
                    .remove(description)
                    .is_some()
                {
                    replica.metrics.succeeded(self.operation);
                    log::info!("{name}: {description} works again");
                }
                return Some(value);
            }
            Err(error) => error,
        };
        // These pass by themselves, or precede a leader change or a shutdown.
        if matches!(
            error,
            TieringError::Stopped
                | TieringError::Store(
                    TierError::Stopped | TierError::CheckingWriters | TierError::DeletionHeld
                )
                | TieringError::Rejected(_)
        ) {
            log::debug!("{name}: {description} was interrupted: {error}");
        } else {
            replica.metrics.failed(self.operation, &error);
            let text = error.to_string();
            let logged = replica
                .logged_errors
                .borrow_mut()
                .insert(description, text.clone());
            if logged != Some(text) {
                log::warn!("{name}: {description} failed and will be retried: {error}");
            }
        }
        self.backoff = self.backoff.min(replica.tiering.interval);
        tokio::time::sleep(self.backoff).await;
        self.backoff = self.backoff.saturating_mul(2);
        None
    }
}

impl Replica {
    pub(crate) fn new(
        (key, name): (PartitionKey, TopicPartition),
        tiering: Arc<Tiering>,
        (log, reader): (Addr<LogActor>, LogReader),
        threads: DiskThreads,
    ) -> Replica {
        let may_be_restored = tiering.tier().is_some()
            && (tiering.surveys.is_starting() || tiering.hold.is_since_start());
        Replica {
            key,
            metrics: tiering.metrics.partition(&name),
            awaited_survey: Cell::new(may_be_restored.then_some(Phase::Starting)),
            name,
            tiering,
            reader,
            log,
            threads: RefCell::new(threads),
            remote: watch::Sender::default(),
            manifest: RefCell::default(),
            logged_errors: RefCell::default(),
        }
    }

    /// Returns the committed state of the remote tier.
    pub(crate) fn remote(&self) -> RemoteLog {
        *self.remote.borrow()
    }

    /// Publishes a newly committed state to the tasks.
    pub(crate) fn set_remote(&self, remote: RemoteLog) {
        self.remote
            .send_if_modified(|current| std::mem::replace(current, remote) != remote);
    }

    /// Replaces the disk threads after the log has moved to another directory.
    pub(crate) fn set_threads(&self, threads: DiskThreads) {
        self.threads.replace(threads);
    }

    /// Clears the gauges and failures of tasks that were cancelled.
    pub(crate) fn clear_status(&self) {
        self.metrics.clear();
        self.logged_errors.borrow_mut().clear();
    }

    pub(super) fn attempts(
        &self,
        operation: TierOperation,
        description: &'static str,
    ) -> Attempts<'_> {
        Attempts {
            replica: self,
            operation,
            description,
            backoff: INITIAL_BACKOFF,
        }
    }

    pub(super) fn store(&self) -> Result<PartitionTier, TieringError> {
        let tier = self.tiering.tier().ok_or(TieringError::Disabled)?;
        Ok(tier.partition(self.key.0, self.key.1))
    }

    /// Returns the manifest of a committed state.
    pub(super) async fn manifest_of(&self, remote: &RemoteLog) -> Result<Manifest, TieringError> {
        let Some(id) = remote.manifest else {
            return Ok(Manifest::default());
        };
        let cached = self.manifest.borrow().clone();
        if manifest_id(&cached) == Some(id) {
            return Ok(cached);
        }
        let manifest = self.store()?.load_manifest(manifest_ref(id)).await?;
        self.manifest.replace(manifest.clone());
        Ok(manifest)
    }

    /// Runs a blocking read of the local log on a disk thread.
    pub(super) async fn read_log<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LogReader) -> Result<T, milena_storage::StorageError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let reader = self.reader.clone();
        let threads = self.threads.borrow().clone();
        Ok(threads.run(move || read(&reader)).await??)
    }

    /// Commits a change as the leader, and waits until this replica has received the result.
    pub(crate) async fn commit(
        &self,
        (leader, leader_epoch): (BrokerId, LeaderEpoch),
        generation: u32,
        change: RemoteLogChange,
    ) -> Result<(), TieringError> {
        let update = RemoteLogUpdate {
            topic_id: self.key.0,
            partition: self.key.1,
            leader,
            leader_epoch,
            generation,
            change,
        };
        self.tiering
            .request(Request::AlterRemoteLog(update))
            .await?;
        let is_applied = |remote: &RemoteLog| {
            remote
                .apply(generation, &change)
                .is_none_or(|after| after == *remote)
        };
        let mut updates = self.remote.subscribe();
        let applied = updates.wait_for(is_applied).await;
        applied.map(drop).map_err(|_| TieringError::Stopped)
    }

    /// Passes each committed state to the log, which may then delete the copied segments.
    pub(crate) async fn allow_local_deletion(&self, limits: Limits) {
        let mut attempts =
            self.attempts(TierOperation::BuildAuxState, "reading the remote manifest");
        let mut updates = self.remote.subscribe();
        loop {
            let remote = *updates.borrow_and_update();
            if attempts
                .check(self.manifest_of(&remote).await)
                .await
                .is_none()
            {
                continue;
            }
            self.log
                .do_send(SetLocalRetention(Some(LocalRetention { limits, remote })));
            if updates.changed().await.is_err() {
                return;
            }
        }
    }

    /// Prepares the log of a new leader, so that it continues the tier. Retries until it succeeds.
    pub(crate) async fn prepare_to_lead(&self, leadership: (BrokerId, LeaderEpoch)) {
        self.survey_during_hold(leadership).await;
        let surveys = &self.tiering.surveys;
        if self.awaited_survey.get() == Some(Phase::Starting) {
            // After any other failure, the leader repeats the survey before it uploads.
            let result = surveys
                .before_leading(self.survey(leadership, Phase::Starting))
                .await;
            let is_behind = matches!(result, Some(Err(TieringError::StoreIsAhead)));
            self.awaited_survey.set(is_behind.then_some(Phase::Blocked));
        }
        let description = "restarting the leader's log at the end of remote storage";
        let mut attempts = self.attempts(TierOperation::BuildAuxState, description);
        let survey = || surveys.while_leading(self.survey(leadership, Phase::Blocked));
        let prepare = async || {
            if self.awaited_survey.get().is_some() {
                survey().await?;
                self.awaited_survey.set(None);
            }
            match self.try_prepare_to_lead(leadership.1).await {
                Err(error) if error.is_lost() => survey().await?,
                result => return result,
            }
            self.try_prepare_to_lead(leadership.1).await
        };
        while attempts.check(prepare().await).await.is_none() {}
    }

    async fn try_prepare_to_lead(&self, epoch: LeaderEpoch) -> Result<(), TieringError> {
        // Batches of the previous leader may still be queued for the log.
        let position = self.call_log(|slot| ReadPosition { epoch, slot });
        let log_end = position.await?.log_end;
        let remote = self.remote();
        let resume = remote.resume_offset();
        if log_end >= resume {
            if replica_log(&self.reader, &remote).continues(&remote) {
                return Ok(());
            }
            // Epoch caches may differ where compaction has left gaps. Only a batch is proof.
            let found = self.read_log(move |log| log.batch_epoch(remote.end + -1));
            let found = found.await?;
            if found.is_none() || found == remote.last_epoch {
                return Ok(());
            }
        }
        self.restart(&remote, epoch).await?;
        log::warn!(
            "{}: the local log, which ended at offset {log_end}, lacked records that are in remote storage; the leader continues at offset {resume}",
            self.name
        );
        Ok(())
    }

    /// Restarts a follower's log at the end of the tier.
    pub(crate) async fn restart_follower(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Position, TieringError> {
        let remote = self.remote();
        let restarted = self.restart(&remote, epoch).await;
        match &restarted {
            Ok(position) => {
                self.metrics.succeeded(TierOperation::BuildAuxState);
                log::info!(
                    "{}: replication resumes at offset {}, the end of remote storage",
                    self.name,
                    position.log_end
                );
            }
            Err(error) => self.metrics.failed(TierOperation::BuildAuxState, error),
        }
        restarted
    }

    async fn restart(
        &self,
        remote: &RemoteLog,
        epoch: LeaderEpoch,
    ) -> Result<Position, TieringError> {
        self.metrics.add(TierCount::BuildAuxStateRequests, 1);
        let producers = self.producer_snapshot(remote).await?;
        self.call_log(|slot| RestartFromTier {
            offset: remote.resume_offset(),
            producers: producers.unwrap_or_else(|| ProducerStates::new(0).to_snapshot()),
            epoch,
            slot,
        })
        .await
    }

    /// Sends the log a follower operation, and returns its position afterwards.
    async fn call_log<M>(
        &self,
        operation: impl FnOnce(Slot<FollowerReply>) -> M,
    ) -> Result<Position, TieringError>
    where
        M: Message<Result = ()> + Send + 'static,
        LogActor: Handler<M> + Actor<Context = Context<LogActor>>,
    {
        let (reply_tx, reply) = oneshot::channel();
        self.log.do_send(operation(Slot::calling(move |result| {
            // The task may have been cancelled.
            let _ = reply_tx.send(result);
        })));
        let reply = reply.await.ok().flatten();
        Ok(reply.ok_or(TieringError::Stopped)??)
    }

    /// Returns the producer state at the end of the tier, if the tier has it and it is trusted.
    async fn producer_snapshot(&self, remote: &RemoteLog) -> Result<Option<Vec<u8>>, TieringError> {
        if !remote.has_records() || remote.last_epoch.is_none() {
            return Ok(None);
        }
        let last = self.manifest_of(remote).await?.last_segment();
        let Some(last) = last.filter(|last| last.end_offset == remote.end) else {
            return Ok(None);
        };
        match self.store()?.load_producer_snapshot(&last).await {
            Err(error) if error.is_lost() => {
                log::error!(
                    "{}: {error}; this replica cannot detect retries of batches below offset {}",
                    self.name,
                    remote.end
                );
                Ok(None)
            }
            loaded => Ok(Some(loaded?)),
        }
    }
}

impl Drop for Replica {
    /// The cache of failed reads can keep the status alive, although nothing retries these tasks.
    fn drop(&mut self) {
        self.clear_status();
    }
}
