//! The task that copies the compacted partitions which this broker leads to the object store.
//!
//! It handles one partition and one part at a time. A round appends the new records to the previous
//! snapshot, unless that could keep a deleted key or has grown much larger than the log.
//!
//! Invariant: no compaction begins during a copy. It could remove a value in favour of one beyond
//! the copy's end, or the tombstone of a key that the copy already has.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::committed::{self, CopyError};
use super::writer::report_failure;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::messages::{GetView, PartitionKey, PauseCompaction, View};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_actors::tiering::Tiering;
use milena_metadata::{ConfigTables, Image, TopicSettings};
use milena_storage::CleaningHold;
use milena_telemetry::problems::{Alarm, Problems};
use milena_telemetry::tier_metrics::TierMetrics;
use milena_tier::{PartitionTier, Snapshot, Throttle as _, Tier, TierError};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, Timestamp, TopicId, shown};

/// The bytes that are read for one part.
const PART_BYTES: usize = 4 << 20;
/// A last part below this size is replaced instead of followed, which limits the number of parts.
const SMALL_PART_BYTES: u64 = 1 << 20;
/// The age at which a snapshot is written anew, so that deleted values leave the store.
const REWRITE_AGE_MS: i64 = 7 * 24 * 60 * 60 * 1000;
/// How soon a failed round is repeated, and a new partition is copied.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The dependencies of the task.
pub(crate) struct SnapshotWriter {
    pub(crate) tier: Tier,
    /// Limits the rate of uploads.
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) broker: BrokerId,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) tables: ConfigTables,
    pub(crate) router: PartitionRouter,
    pub(crate) clock: Clock,
    pub(crate) metrics: TierMetrics,
    pub(crate) problems: Problems,
    /// `milena.tier.snapshot.interval.ms`.
    pub(crate) interval: Duration,
    /// `milena.tier.delete.delay.ms`.
    pub(crate) delete_delay: Duration,
}

#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Log(#[from] CopyError),
    #[error("this broker is not its leader")]
    NotLeader,
}

/// A compacted partition that this broker leads.
struct Source {
    key: PartitionKey,
    name: String,
    leader_epoch: LeaderEpoch,
    delete_retention_ms: i64,
}

/// What the task knows about a partition in one leader epoch.
#[derive(Default)]
struct Progress {
    /// The offsets of the newest snapshot, and when they were last those of the log.
    saved: Option<(Range<Offset>, Timestamp)>,
    /// The end and last checksum of a snapshot that is known to come from this log. The log keeps
    /// its history during a leader epoch, even if compaction changes that batch.
    known_end: Option<(Offset, u32)>,
    /// The snapshot whose upload has failed, with its finished parts.
    unfinished: Option<Snapshot>,
    collected_at: Option<Instant>,
    /// When a part was last found intact, and the index of the next one to check.
    checked: Option<(Instant, usize)>,
}

type Partitions = BTreeMap<(PartitionKey, LeaderEpoch), Progress>;

impl SnapshotWriter {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut partitions = Partitions::new();
        let mut uncompacted = BTreeMap::new();
        self.metrics.set_snapshot_time(self.clock.wall());
        let mut alarm = self.problems.alarm();
        let mut next_round = Instant::now();
        loop {
            let until_round = next_round.saturating_duration_since(Instant::now());
            let pause = Some(until_round).filter(|it| !it.is_zero());
            tokio::time::sleep(pause.unwrap_or(self.interval).min(RETRY_INTERVAL)).await;
            let started = self.clock.wall();
            let is_round = Instant::now() >= next_round;
            let is_complete = self.copy_all(&mut partitions, is_round, &mut alarm).await;
            if !is_round {
                continue;
            }
            if is_complete {
                self.metrics.set_snapshot_time(started);
                next_round = Instant::now() + self.interval;
            }
            if let Err(error) = self.delete_uncompacted(&mut uncompacted).await {
                log::debug!("cannot delete the snapshots of topics without compaction: {error}");
            }
        }
    }

    /// Returns whether all snapshots are up to date. Between rounds, it copies only new partitions.
    async fn copy_all(
        &self,
        partitions: &mut Partitions,
        is_round: bool,
        alarm: &mut Alarm,
    ) -> bool {
        let mut previous = std::mem::take(partitions);
        let mut failures = 0;
        let mut is_complete = true;
        for source in self.sources() {
            let key = (source.key, source.leader_epoch);
            let progress = previous.remove(&key).unwrap_or_default();
            let progress = partitions.entry(key).or_insert(progress);
            if !is_round && progress.saved.is_some() {
                continue;
            }
            let updated = self.update(&source, progress).await;
            is_complete &= updated.is_ok();
            match updated {
                Ok(())
                | Err(
                    SnapshotError::NotLeader
                    | SnapshotError::Tier(TierError::CheckingWriters | TierError::Stopped),
                ) => {}
                Err(error) if failures == 0 => {
                    let error = format!("cannot write the snapshot of {}: {error}", source.name);
                    log::warn!("{error}");
                    report_failure(alarm, "compacted topics", &error);
                    failures += 1;
                }
                Err(_) => failures += 1,
            }
        }
        if failures == 0 {
            alarm.clear();
        } else if failures > 1 {
            log::warn!("the snapshots of {failures} compacted partitions are not up to date");
        }
        is_complete
    }

    fn sources(&self) -> Vec<Source> {
        let image = self.image.load();
        let mut sources = Vec::new();
        for topic in image.topics.values() {
            let partitions = (0..).zip(&topic.partitions);
            let mut led = partitions
                .filter(|(_, it)| it.leader == self.broker)
                .peekable();
            if led.peek().is_none() || topic.is_internal() {
                continue;
            }
            let settings = TopicSettings::resolve(&image, &self.tables, self.broker, &topic.name);
            if !settings.is_compacted() {
                continue;
            }
            sources.extend(led.map(|(index, partition)| Source {
                key: (topic.id, index),
                name: format!("{}-{index}", shown(&topic.name)),
                leader_epoch: partition.leader_epoch,
                delete_retention_ms: settings.delete_retention_ms,
            }));
        }
        sources
    }

    /// Brings a partition's snapshot up to date. An idle partition causes requests only once per
    /// deletion delay, which also finds lost objects.
    async fn update(&self, source: &Source, progress: &mut Progress) -> Result<(), SnapshotError> {
        let now = self.clock.wall();
        let view = self.view(source).await?;
        let offsets = view.log_start_offset..view.last_stable_offset;
        if view.has_stale_high_watermark || view.may_lack_segments() {
            return Err(SnapshotError::NotLeader);
        }
        let partition = self.tier.partition(source.key.0, source.key.1);
        let delay = self.delete_delay.max(self.interval);
        let is_check_due = progress.collected_at.is_none_or(|at| at.elapsed() >= delay);
        let saved = progress.saved.as_mut().filter(|it| it.0 == offsets);
        let mut copied = Ok(());
        match saved {
            Some(saved) if !is_check_due => saved.1 = now,
            _ => copied = self.copy(source, &partition, progress).await,
        }
        // This runs after a failure too, because a full store needs the room.
        if is_check_due {
            let unfinished = progress.unfinished.as_ref().map_or(&[][..], |it| &it.parts);
            let collected = partition.collect_snapshots(unfinished, delay, self.clock.wall());
            match collected.await {
                Ok(()) | Err(TierError::DeletionHeld) => {
                    progress.collected_at = Some(Instant::now())
                }
                Err(error) => {
                    log::debug!("cannot delete old snapshots of {}: {error}", source.name)
                }
            }
        }
        copied
    }

    async fn copy(
        &self,
        source: &Source,
        partition: &PartitionTier,
        progress: &mut Progress,
    ) -> Result<(), SnapshotError> {
        let stored = partition.snapshots().await?;
        let _paused = self.pause_compaction(source).await?;
        let now = self.clock.wall();
        let view = &self.view(source).await?;
        let (start, bound) = (view.log_start_offset, view.last_stable_offset);
        let mut newest = stored.newest.clone();
        // An emptied log must not replace a snapshot that has records.
        if bound == Offset::ZERO && newest.as_ref().is_some_and(|it| it.end > bound) {
            progress.saved = Some((start..bound, now));
            return Ok(());
        }
        if let Some(snapshot) = &newest
            && !(self.is_from_log(snapshot, view, progress).await?
                && self
                    .check_part(source, partition, snapshot, progress)
                    .await?)
        {
            newest = None;
        }
        let is_extensible = |snapshot: &Snapshot| {
            let saved = progress
                .saved
                .as_ref()
                .filter(|it| it.0.end == snapshot.end);
            let current_at = saved.map_or(snapshot.time, |it| it.1.max(snapshot.time));
            // The cleaner may have removed tombstones that were written after that time.
            let has_all_tombstones = snapshot.end >= bound
                || now.0.saturating_sub(current_at.0) < source.delete_retention_ms;
            has_all_tombstones && snapshot.start <= start && !is_outgrown(snapshot, view, now)
        };
        let unfinished = progress.unfinished.take().filter(is_extensible);
        let newest = newest.filter(is_extensible);
        let is_current = |it: &Snapshot| it.start >= start && it.end >= bound;
        if newest.as_ref().is_some_and(is_current) && stored.damaged.is_empty() {
            progress.saved = Some((start..bound, now));
            return Ok(());
        }
        let base = unfinished.or(newest);
        let base = base.unwrap_or_else(|| Snapshot::empty(start, now));
        let snapshot = progress.unfinished.insert(base);
        snapshot.start = start;
        snapshot.end = snapshot.end.max(start);
        snapshot.parts.retain(|part| part.end > start);
        while snapshot.end < bound {
            let extended = self.extend(source, partition, view, snapshot).await;
            if matches!(&extended, Err(SnapshotError::Tier(error)) if error.is_lost()) {
                // The next attempt must not build on the lost part.
                *snapshot = Snapshot::empty(start, now);
            }
            extended?;
        }
        snapshot.time = now;
        let written = partition.write_snapshot(snapshot, &stored, self.clock.wall());
        written.await?;
        progress.known_end = Some((snapshot.end, snapshot.last_checksum));
        progress.saved = Some((start..bound, now));
        progress.unfinished = None;
        Ok(())
    }

    /// Whether the log still has the history that a snapshot was read from.
    async fn is_from_log(
        &self,
        snapshot: &Snapshot,
        view: &View,
        progress: &mut Progress,
    ) -> Result<bool, TierError> {
        let (end, checksum) = (snapshot.end, snapshot.last_checksum);
        if end <= view.log_start_offset || progress.known_end == Some((end, checksum)) {
            return Ok(true);
        }
        let log = view.log.clone();
        let read = move || committed::checksum_before(&log, end);
        let is_same = self.tier.blocking().run(read).await? == Some(checksum);
        progress.known_end = is_same.then_some((end, checksum));
        Ok(is_same)
    }

    /// Downloads one part per deletion delay, each in its turn. Returns false if it is damaged.
    async fn check_part(
        &self,
        source: &Source,
        partition: &PartitionTier,
        snapshot: &Snapshot,
        progress: &mut Progress,
    ) -> Result<bool, TierError> {
        let is_due = |(at, _): (Instant, usize)| at.elapsed() >= self.delete_delay;
        let index = progress.checked.map_or(0, |(_, index)| index);
        let part = snapshot.parts.iter().cycle().nth(index);
        let Some(part) = part.filter(|_| progress.checked.is_none_or(is_due)) else {
            return Ok(true);
        };
        match partition.read_snapshot_part(part).await {
            Err(error) if error.is_lost() => {
                log::warn!("writing a new snapshot of {}: {error}", source.name);
                return Ok(false);
            }
            read => drop(read?),
        }
        progress.checked = Some((Instant::now(), (index + 1) % snapshot.parts.len()));
        Ok(true)
    }

    /// Adds one part to a snapshot.
    async fn extend(
        &self,
        source: &Source,
        partition: &PartitionTier,
        view: &View,
        snapshot: &mut Snapshot,
    ) -> Result<(), SnapshotError> {
        let (log, offsets) = (view.log.clone(), (snapshot.end, view.last_stable_offset));
        let read = move || committed::read(&log, offsets, PART_BYTES);
        let mut committed = self.tier.blocking().run(read).await??;
        // A later leader may have truncated the log during the read.
        self.view(source).await?;
        if !committed.batches.is_empty() {
            let small = snapshot
                .parts
                .last()
                .filter(|it| it.bytes < SMALL_PART_BYTES);
            let kept_parts = snapshot.parts.len() - usize::from(small.is_some());
            if let Some(small) = small {
                let earlier = partition.read_snapshot_part(small).await?;
                committed.batches = [&earlier[..], &committed.batches].concat();
            }
            self.tiering.acquire(committed.batches.len() as u64).await;
            let (batches, now) = (committed.batches.into(), self.clock.wall());
            let part = partition.write_snapshot_part(batches, committed.end, now);
            let part = part.await?;
            snapshot.parts.truncate(kept_parts);
            snapshot.parts.push(part);
        }
        snapshot.end = committed.end;
        snapshot.last_epoch = committed.last_epoch;
        snapshot.last_checksum = committed.last_checksum;
        Ok(())
    }

    async fn pause_compaction(&self, source: &Source) -> Result<CleaningHold, SnapshotError> {
        let (slots, replies) = gather(1);
        let requests = slots
            .into_iter()
            .map(|slot| (source.key, PauseCompaction(slot)));
        self.router.send(requests.collect());
        let hold = replies.all().await.pop().flatten();
        hold.ok_or(SnapshotError::NotLeader)
    }

    async fn view(&self, source: &Source) -> Result<View, SnapshotError> {
        let (slots, replies) = gather(1);
        let request = |slot| GetView {
            current_epoch: Some(source.leader_epoch),
            any_replica: false,
            slot,
        };
        let requests = slots.into_iter().map(|slot| (source.key, request(slot)));
        self.router.send(requests.collect());
        let reply = replies.all().await.pop().flatten();
        reply.and_then(Result::ok).ok_or(SnapshotError::NotLeader)
    }

    /// Deletes the snapshots of topics that have not been compacted for the deletion delay. `since`
    /// has the time at which each was noticed. The leader of a topic's first partition does this.
    async fn delete_uncompacted(
        &self,
        since: &mut BTreeMap<TopicId, Instant>,
    ) -> Result<(), TierError> {
        let ids = self.tier.snapshot_topic_ids().await?;
        let image = self.image.load_full();
        let is_obsolete = |id: &TopicId| {
            image.topic_by_id(id).is_some_and(|topic| {
                let settings =
                    TopicSettings::resolve(&image, &self.tables, self.broker, &topic.name);
                let is_leader = topic
                    .partition(0)
                    .is_some_and(|it| it.leader == self.broker);
                is_leader && !settings.is_compacted()
            })
        };
        let noticed = |id| (id, since.get(&id).copied().unwrap_or_else(Instant::now));
        *since = ids
            .into_iter()
            .filter(is_obsolete)
            .map(noticed)
            .collect_tree();
        for (id, at) in since {
            if at.elapsed() >= self.delete_delay {
                self.tier.delete_snapshots(*id).await?;
            }
        }
        Ok(())
    }
}

/// Whether a snapshot has many records that compaction has removed, or has had them for long.
fn is_outgrown(snapshot: &Snapshot, view: &View, now: Timestamp) -> bool {
    snapshot.size_bytes() > view.log.size().saturating_mul(2)
        || now.0.saturating_sub(snapshot.created.0) > REWRITE_AGE_MS
}
