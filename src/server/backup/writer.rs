//! The task that checks the object store at startup and then writes backups periodically.
//!
//! It runs on every broker. The unfenced broker with the lowest id writes the cluster's metadata,
//! and each broker writes the group offsets that it coordinates if they have changed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::{BackupError, ClusterBackup, GroupBackup};
use milena_actors::groups::export::ExportOffsets;
use milena_actors::groups::router::GroupRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_metadata::{ConfigTables, Image};
use milena_telemetry::problems::{Alarm, Problems};
use milena_telemetry::tier_metrics::TierMetrics;
use milena_tier::{BackupKind, Tier, TierError};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, Timestamp};

/// How soon a failure is retried, and a new topic or partition is backed up.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the task asks whether it may write yet, which needs no request.
const PERMISSION_INTERVAL: Duration = Duration::from_millis(50);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a persistent failure is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A backup that has failed for this long is a problem.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(15);

/// The dependencies of the task.
pub(crate) struct BackupWriter {
    pub(crate) tier: Tier,
    pub(crate) cluster_id: String,
    pub(crate) broker: BrokerId,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) tables: ConfigTables,
    pub(crate) groups: GroupRouter,
    pub(crate) clock: Clock,
    pub(crate) metrics: TierMetrics,
    pub(crate) problems: Problems,
    /// `milena.tier.backup.interval.ms`; `None` disables backups.
    pub(crate) interval: Option<Duration>,
}

/// What the task has written so far.
#[derive(Default)]
struct Progress {
    is_store_checked: bool,
    /// The time of the last complete backup.
    written_at: Option<Instant>,
    /// When this broker's part of the backup was last complete. Until then, the time of the
    /// metadata backup that it found at its start.
    complete_time: Timestamp,
    /// The [`topics_hash`] of the last complete backup.
    topics: u64,
    /// The hash of the last backup of each shard that this broker still coordinates.
    shards: BTreeMap<i32, u64>,
}

impl BackupWriter {
    /// Runs until it is dropped, or until the store has been checked if backups are disabled.
    pub(crate) async fn run(self) {
        let mut progress = Progress::default();
        let mut logged_at: Option<Instant> = None;
        let mut alarm = self.problems.alarm();
        loop {
            self.metrics
                .set_backup_time(self.interval.map(|_| progress.complete_time));
            match self.poll(&mut progress).await {
                Err(BackupError::Tier(TierError::CheckingWriters | TierError::Stopped)) => {
                    tokio::time::sleep(PERMISSION_INTERVAL).await;
                    continue;
                }
                Ok(()) => {
                    alarm.clear();
                    if logged_at.take().is_some() {
                        log::info!("the object store {} works again", self.tier.location());
                    }
                    if self.interval.is_none() {
                        return;
                    }
                }
                Err(error) => {
                    if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                        log::error!("cannot use the object store of tiered storage: {error}");
                        logged_at = Some(Instant::now());
                    }
                    if self.interval.is_some() {
                        report_failure(&mut alarm, "metadata", &error);
                    }
                }
            }
            let pause = self.interval.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL);
            tokio::time::sleep(pause).await;
        }
    }

    async fn poll(&self, progress: &mut Progress) -> Result<(), BackupError> {
        if !progress.is_store_checked {
            self.tier.check_owner().await?;
            if self.interval.is_some() {
                progress.complete_time = self.check_previous_backup().await?;
            }
            log::info!("tiered storage uses {}", self.tier.location());
            progress.is_store_checked = true;
        }
        let Some(interval) = self.interval else {
            return Ok(());
        };
        let image = self.image.load_full();
        let topics = topics_hash(&image);
        let is_due = progress
            .written_at
            .is_none_or(|at| at.elapsed() >= interval);
        if !is_due && topics == progress.topics {
            return Ok(());
        }
        let started = Instant::now();
        let now = self.clock.wall();
        let skipped = self.write_groups(&mut progress.shards).await?;
        if self.writes_cluster(&image) {
            self.write_cluster(image).await?;
        }
        if skipped == 0 {
            progress.complete_time = now;
            self.metrics.set_backup_time(Some(now));
        } else {
            log::info!(
                "{skipped} partitions of __consumer_offsets keep their previous backup, because their groups or share state are unavailable"
            );
        }
        progress.written_at = Some(started);
        progress.topics = topics;
        Ok(())
    }

    fn writes_cluster(&self, image: &Image) -> bool {
        image.alive_brokers().map(|broker| broker.id).min() == Some(self.broker)
    }

    /// Protects the backups of a cluster that lost its disks and was started empty under its old
    /// id. Such a cluster has no topic in common with its backup. Returns the time of that backup.
    async fn check_previous_backup(&self) -> Result<Timestamp, BackupError> {
        let previous: Option<ClusterBackup> =
            super::read(&self.tier, BackupKind::Cluster, &mut Vec::new()).await?;
        let ClusterBackup {
            topics, time_ms, ..
        } = previous.unwrap_or_default();
        let image = self.image.load_full();
        let is_known = |id| image.keeps_topic(id) || image.remote_deletions.contains(id);
        if topics.iter().any(|topic| is_known(&topic.id)) {
            return Ok(Timestamp(time_ms));
        }
        let with_snapshots = self.tier.snapshot_topic_ids().await?;
        for topic in topics {
            if with_snapshots.contains(&topic.id)
                || topic.is_tiered && !self.tier.partitions(topic.id).await?.is_empty()
            {
                return Err(BackupError::EarlierCluster(topic.name));
            }
        }
        Ok(Timestamp(time_ms))
    }

    async fn write_cluster(&self, image: Arc<Image>) -> Result<(), BackupError> {
        let tables = self.tables.clone();
        let writer = (self.cluster_id.clone(), self.broker);
        let now = self.clock.wall();
        let encode = move || serde_json::to_vec(&ClusterBackup::of(&image, &tables, writer, now));
        let content = self.tier.blocking().run(encode).await??;
        self.tier.write_backup(BackupKind::Cluster, content).await?;
        Ok(())
    }

    /// Returns the number of shards whose offsets could not be read.
    async fn write_groups(&self, written: &mut BTreeMap<i32, u64>) -> Result<usize, BackupError> {
        let mut skipped = 0;
        let mut previous = std::mem::take(written);
        for shard in self.groups.shards() {
            // A later image could give the offsets of a deleted topic the id of its successor.
            let image = self.image.load_full();
            let (slots, replies) = gather(1);
            for slot in slots {
                shard.do_send(ExportOffsets(slot));
            }
            let replies = tokio::time::timeout(EXPORT_TIMEOUT, replies.all()).await;
            // A shard that is loading or moving keeps its previous backup until the next round.
            let Some(offsets) = replies.ok().and_then(|mut it| it.pop().flatten()) else {
                skipped += 1;
                continue;
            };
            let partition = offsets.partition;
            let encode = move || serde_json::to_vec(&GroupBackup::of_shard(&offsets, &image));
            let content = self.tier.blocking().run(encode).await??;
            let mut hasher = DefaultHasher::new();
            content.hash(&mut hasher);
            if previous.remove(&partition) != Some(hasher.finish()) {
                let kind = BackupKind::Groups(partition);
                self.tier.write_backup(kind, content).await?;
            }
            written.insert(partition, hasher.finish());
        }
        Ok(skipped)
    }
}

/// Reports that the backup of `subject` has failed.
pub(super) fn report_failure(alarm: &mut Alarm, subject: &str, error: &dyn std::fmt::Display) {
    let message = format!("the backup of {subject} fails, so a restore would be outdated: {error}");
    let advice = "correct what the error names; the broker retries by itself";
    let problem = Problem::new(Severity::Warning, Kind::BackupStalled, message, advice);
    alarm.raise_after(FAILURE_TIME_MAX, problem.about(subject));
}

/// Returns a hash that changes when topics or partitions are added or removed, or tiering is
/// switched.
fn topics_hash(image: &Image) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, id) in &image.topic_ids {
        let partitions = image.topic_by_id(id).map(|topic| topic.partitions.len());
        (id, partitions, milena_metadata::is_tiered(image, name)).hash(&mut hasher);
    }
    hasher.finish()
}
