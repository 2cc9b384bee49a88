//! The tasks that the leader of a tiered partition runs: copying, total retention and garbage
//! collection.
//!
//! They are independent, so a slow upload or an unreachable store does not delay retention. The
//! partition actor cancels them when the leader epoch or the topic's settings change. Invariant:
//! only the copy task writes manifests, and only after it has surveyed the store.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::replica::{Phase, Replica};
use super::{TieringError, manifest_id, manifest_ref};
use crate::deletion_hold::{Cause, Wait, decide};
use crate::log::gauges::PartitionGauges;
use milena_metadata::Refusal;
use milena_metadata::controller::RemoteLogUpdate;
use milena_replication::tiering::{
    CopyStep, Limits, LocalLog, LocalSegment, RetentionStep, TierSettings, next_copy_step,
    next_retention_step,
};
use milena_telemetry::tier_metrics::{TierCount, TierGauge, TierOperation};
use milena_tier::{Manifest, ManifestChange, ObjectId, SegmentSource, Sweep, TierError, Upload};
use milena_wire::model::{
    BrokerId, CopiedSegment, LeaderEpoch, Offset, RemoteLog, RemoteLogChange, Timestamp,
};

/// The maximum number of local segments that one retention step examines.
const RETENTION_SEGMENTS_MAX: usize = 1024;
/// The number of task intervals after which the committed manifest is checked again.
const CHECK_INTERVALS: u32 = 20;
const BY_SIZE: Cause = Cause::Size { leads: true };
const BY_AGE: Cause = Cause::Age { leads: true };

/// One leadership of a tiered partition.
pub(crate) struct Leader {
    replica: Rc<Replica>,
    /// This broker and its leader epoch.
    leadership: (BrokerId, LeaderEpoch),
    /// `None` if tiering is disabled and only the cleanup remains.
    settings: Option<TierSettings>,
    /// `file.delete.delay.ms`: the time for reads of obsolete objects to finish.
    read_grace: Duration,
    /// When the store was last found to match the metadata. `None` requests a survey.
    checked_at: Cell<Option<Instant>>,
    /// The upload that is not committed yet, with the leader epoch of its last record.
    upload: Cell<Option<(Upload, Option<LeaderEpoch>)>>,
    /// The newest upload beyond the tier that this leadership has found, once it has looked.
    abandoned: Cell<Option<Option<ObjectId>>>,
    /// The first offset that is not uploaded, and the time of its record.
    oldest_pending: Cell<Option<(Offset, Timestamp)>>,
    gauges: Arc<PartitionGauges>,
    /// Whether the store may have objects of abandoned uploads or discarded segments.
    needs_full_sweep: Cell<bool>,
    /// The bytes and segments that were removed from the manifest but not yet from the store.
    undeleted: Cell<(u64, u64)>,
}

impl Leader {
    pub(crate) fn new(
        replica: Rc<Replica>,
        leadership: (BrokerId, LeaderEpoch),
        settings: Option<TierSettings>,
        read_grace: Duration,
        gauges: Arc<PartitionGauges>,
    ) -> Leader {
        Leader {
            replica,
            leadership,
            settings,
            read_grace,
            checked_at: Cell::default(),
            upload: Cell::default(),
            abandoned: Cell::default(),
            oldest_pending: Cell::default(),
            gauges,
            needs_full_sweep: Cell::new(true),
            undeleted: Cell::default(),
        }
    }

    /// Runs the tasks until the future is dropped.
    pub(crate) async fn run(self) {
        let copy = self.repeat(TierOperation::Copy, "copying to remote storage", || {
            self.copy_step()
        });
        let retain = self.repeat(TierOperation::Delete, "retention of the tiered log", || {
            self.retention_step()
        });
        tokio::join!(biased; copy, retain, self.collect_garbage());
    }

    /// Repeats a step that returns whether it made progress. An idle step runs again after the task
    /// interval, or when the committed state or the hold changes.
    async fn repeat<F>(
        &self,
        operation: TierOperation,
        description: &'static str,
        step: impl Fn() -> F,
    ) where
        F: Future<Output = Result<bool, TieringError>>,
    {
        let mut attempts = self.replica.attempts(operation, description);
        let mut updates = self.replica.remote.subscribe();
        let hold = &self.replica.tiering.hold;
        loop {
            updates.mark_unchanged();
            let hold_changed = hold.change();
            if attempts.check(self.note_loss(step().await)).await == Some(false) {
                tokio::select! {
                    biased;
                    _ = updates.changed() => {}
                    () = hold_changed => {}
                    () = tokio::time::sleep(self.replica.tiering.interval) => {}
                }
            }
        }
    }

    /// Requests a survey if an operation has found an object missing or damaged.
    fn note_loss<T>(&self, result: Result<T, TieringError>) -> Result<T, TieringError> {
        if result.as_ref().is_err_and(TieringError::is_lost) {
            self.checked_at.set(None);
        }
        result
    }

    /// Surveys the store if that was requested, or if a periodic check finds the manifest lost.
    async fn check_store(&self) -> Result<(), TieringError> {
        let replica = &self.replica;
        let interval = replica.tiering.interval.saturating_mul(CHECK_INTERVALS);
        let checked_at = self.checked_at.get();
        if self.settings.is_none() || checked_at.is_some_and(|at| at.elapsed() < interval) {
            return Ok(());
        }
        let check = async {
            if checked_at.is_none() || replica.check_manifest(&replica.remote()).await?.is_none() {
                replica.survey(self.leadership, Phase::Leading).await?;
            }
            self.checked_at.set(Some(Instant::now()));
            Ok(())
        };
        let result = replica.tiering.surveys.while_leading(check).await;
        if matches!(result, Err(TieringError::StoreIsAhead)) {
            // The log can restart only between two leaderships.
            replica.awaited_survey.set(Some(Phase::Blocked));
            let generation = replica.remote().generation;
            replica
                .commit(self.leadership, generation, RemoteLogUpdate::NEW_EPOCH)
                .await?;
        }
        result
    }

    /// Publishes the time of the oldest record that waits for its upload.
    async fn publish_oldest_pending(&self, offset: Offset) {
        let replica = &self.replica;
        let mut pending = self
            .oldest_pending
            .get()
            .filter(|(known, _)| *known == offset);
        if pending.is_none() && offset < self.gauges.high_watermark() {
            let now = replica.tiering.clock.wall();
            let header = replica.read_log(move |log| log.batch_header(offset)).await;
            let time = header.ok().flatten().map(|it| it.max_timestamp);
            let time = time.filter(|it| (Timestamp(0)..now).contains(it));
            pending = Some((offset, time.unwrap_or(now)));
        }
        self.oldest_pending.set(pending);
        replica
            .metrics
            .set_oldest_pending(pending.map(|(_, time)| time));
    }

    /// Reads the part of the local log that `remote` does not cover, and publishes the gauges.
    async fn local_log(
        &self,
        remote: &RemoteLog,
        segments_max: usize,
    ) -> Result<LocalLog, TieringError> {
        let high_watermark = self.gauges.high_watermark();
        let last_stable_offset = self.gauges.last_stable_offset();
        let from = remote.resume_offset();
        let backlog = self
            .replica
            .read_log(move |log| log.backlog(from, segments_max));
        let backlog = backlog.await?;
        let metrics = &self.replica.metrics;
        metrics.set(TierGauge::CopyLagBytes, backlog.closed_bytes);
        metrics.set(TierGauge::CopyLagSegments, backlog.closed_segments);
        metrics.set(TierGauge::SizeBytes, remote.size_bytes);
        metrics.set(TierGauge::Segments, remote.segments);
        let now = self.replica.tiering.clock.wall();
        let segments = backlog.oldest.iter().map(|segment| LocalSegment {
            base_offset: segment.base_offset,
            end_offset: segment.end_offset,
            size: segment.size,
            timestamp: segment.timestamp.unwrap_or(now),
        });
        Ok(LocalLog {
            start: backlog.log_start_offset,
            segments: segments.collect(),
            bytes: backlog.closed_bytes + backlog.active_bytes,
            high_watermark,
            last_stable_offset,
        })
    }

    async fn retention_step(&self) -> Result<bool, TieringError> {
        let Some(mut settings) = self.settings else {
            return Ok(false);
        };
        let replica = &self.replica;
        let tiering = &replica.tiering;
        // During a hold, the step only tells the review whether it would delete.
        let is_review = tiering.permit(BY_SIZE) == Err(Wait::Hold);
        if !is_review {
            self.gauges.set_tier_retention_due(None);
        }
        if !is_review && !tiering.applies_retention() {
            settings.retention = Limits::default();
        }
        let remote = replica.remote();
        let local = self.local_log(&remote, RETENTION_SEGMENTS_MAX).await?;
        if !settings.is_copy_disabled {
            self.publish_oldest_pending(remote.resume_offset().max(local.start))
                .await;
        }
        let mut facts = tiering.hold.facts(tiering.clock);
        if is_review {
            facts = facts.after_hold();
        }
        if decide(BY_AGE, facts).is_err() {
            settings.retention.ms = None;
        }
        let now = facts.wall;
        let change = match next_retention_step(&settings, &remote, &local, now) {
            None => None,
            Some(RetentionStep::Commit(change)) => Some(change),
            Some(RetentionStep::SearchManifest {
                expired_before,
                excess_bytes,
            }) => {
                let manifest = replica.manifest_of(&remote).await?;
                let store = replica.store()?;
                let start = store.retention_start(&manifest, expired_before, excess_bytes);
                let start = start.await?;
                (start > remote.log_start).then_some(RemoteLogChange::AdvanceStart(start))
            }
        };
        if is_review {
            self.gauges.set_tier_retention_due(Some(change.is_some()));
        }
        let Some(change) = change.filter(|_| !is_review && tiering.permit(BY_SIZE).is_ok()) else {
            return Ok(false);
        };
        replica
            .commit(self.leadership, remote.generation, change)
            .await?;
        log::info!(
            "{}: retention moved the log start offset to {}",
            replica.name,
            replica.remote().log_start
        );
        Ok(true)
    }

    async fn copy_step(&self) -> Result<bool, TieringError> {
        self.check_store().await?;
        if self.replica.tiering.is_read_only() {
            return Ok(false);
        }
        let remote = self.replica.remote();
        let local = self.local_log(&remote, 1).await?;
        let base = self.replica.manifest_of(&remote).await?;
        let offsets = base.log_start_offset()..base.end_offset();
        let now = self.replica.tiering.clock.wall();
        let Some(step) = next_copy_step(self.settings.as_ref(), &remote, offsets, &local, now)
        else {
            // Retention has passed the upload, which holds its file open.
            self.upload.take();
            return Ok(false);
        };
        let base = match step {
            // An upload would make the loss of a segment final.
            CopyStep::Copy(_) if self.gauges.gaps().is_pending() => return Ok(false),
            CopyStep::Copy(_) => self.after_abandoned_uploads(base).await?,
            _ => base,
        };
        let result = self.run_copy_step(step, &remote, &base).await;
        if result.is_err() {
            self.needs_full_sweep.set(true);
        }
        if let Err(TieringError::Store(TierError::Full { .. })) = result
            && self.replica.tiering.permit(Cause::RemoteObjects).is_ok()
        {
            self.make_room(step, &base).await?;
        }
        result.map(|()| true)
    }

    /// Returns a base whose uploads have higher ids than the abandoned ones. After a rollback,
    /// those can have this leader epoch and other records, and a rebuild chooses by id.
    async fn after_abandoned_uploads(&self, base: Manifest) -> Result<Manifest, TieringError> {
        let abandoned = match self.abandoned.get() {
            Some(abandoned) => abandoned,
            None => {
                self.replica
                    .store()?
                    .newest_upload_from(base.end_offset())
                    .await?
            }
        };
        self.abandoned.set(Some(abandoned));
        Ok(match abandoned {
            Some(id) if id.leader_epoch >= self.leadership.1 => base.after(id),
            _ => base,
        })
    }

    /// Deletes the segments that `step` would remove from the manifest, had the store room for it.
    async fn make_room(&self, step: CopyStep, base: &Manifest) -> Result<(), TieringError> {
        let start = match step {
            CopyStep::Trim(start) => start,
            CopyStep::Discard => base.end_offset(),
            CopyStep::Skip(_) | CopyStep::Copy(_) => return Ok(()),
        };
        tokio::time::sleep(self.read_grace).await;
        let collected = self.replica.store()?.delete_expired(base, start).await?;
        self.replica
            .metrics
            .add(TierCount::DeleteRequests, collected.segments);
        Ok(())
    }

    /// Asks to continue the tier at `offset`. The controller elects another leader instead, if one
    /// may have the records before it.
    async fn skip_to(&self, offset: Offset, remote: &RemoteLog) -> Result<(), TieringError> {
        let change = RemoteLogChange::SkipTo(offset);
        match self
            .replica
            .commit(self.leadership, remote.generation, change)
            .await
        {
            Err(TieringError::Rejected(Refusal::InvalidReplicaAssignment(gap))) => {
                return Err(TieringError::Gap(gap));
            }
            result => result?,
        }
        if remote.has_records() {
            log::error!(
                "{}: offsets {} to {} are neither on any replica nor in remote storage; consumers skip them",
                self.replica.name,
                remote.end,
                offset + -1
            );
        }
        Ok(())
    }

    async fn run_copy_step(
        &self,
        step: CopyStep,
        remote: &RemoteLog,
        base: &Manifest,
    ) -> Result<(), TieringError> {
        let mut change = ManifestChange::default();
        let mut copied = None;
        match step {
            CopyStep::Discard => change.truncate_to = Some(Offset::ZERO),
            CopyStep::Trim(start) => change.log_start_offset = Some(start),
            CopyStep::Skip(offset) => return self.skip_to(offset, remote).await,
            CopyStep::Copy(segment) => {
                copied = Some(self.upload(segment, base, &mut change).await?)
            }
        }
        let (_, epoch) = self.leadership;
        let replica = &self.replica;
        let manifest = replica.store()?.write_manifest(base, epoch, change).await?;
        let change = RemoteLogChange::Manifest {
            previous: remote.manifest,
            next: manifest_id(&manifest).ok_or(TieringError::Stopped)?,
            size_bytes: manifest.size_bytes(),
            segments: manifest.segment_count(),
            copied,
        };
        let (bytes, segments) = self.undeleted.get();
        let undeleted = (
            bytes + base.size_bytes().saturating_sub(manifest.size_bytes()),
            segments
                + base
                    .segment_count()
                    .saturating_sub(manifest.segment_count()),
        );
        self.set_undeleted(undeleted);
        replica.manifest.replace(manifest);
        replica
            .commit(self.leadership, remote.generation, change)
            .await?;
        if !matches!(step, CopyStep::Trim(_)) {
            self.upload.take();
        }
        Ok(())
    }

    async fn begin_upload(
        &self,
        segment: LocalSegment,
        base: &Manifest,
    ) -> Result<(Upload, Option<LeaderEpoch>), TieringError> {
        let replica = &self.replica;
        let export = replica.read_log(move |log| log.export_segment(segment.base_offset));
        let export = export.await?;
        let source = SegmentSource {
            file: export.file,
            range: 0..segment.size,
            base_offset: segment.base_offset,
            end_offset: segment.end_offset,
            modified: segment.timestamp,
            aborted: export.aborted,
            producer_snapshot: export.producer_snapshot,
            leader_epochs: export.leader_epochs,
        };
        let upload = replica
            .store()?
            .begin_upload(base, self.leadership.1, source)?;
        Ok((upload, export.last_epoch))
    }

    /// Uploads a segment, or the rest of it, and adds it to `change`.
    async fn upload(
        &self,
        segment: LocalSegment,
        base: &Manifest,
        change: &mut ManifestChange,
    ) -> Result<CopiedSegment, TieringError> {
        let replica = &self.replica;
        let store = replica.store()?;
        let permit = replica.tiering.copiers.acquire().await;
        let _permit = permit.map_err(|_| TieringError::Stopped)?;
        replica.metrics.add(TierCount::CopyRequests, 1);
        let (mut upload, last_epoch) = match self.upload.take() {
            Some(earlier) if earlier.0.continues(base, segment.end_offset) => earlier,
            _ => self.begin_upload(segment, base).await?,
        };
        let uploaded = store.upload(&mut upload, &*replica.tiering).await;
        if let Err(TierError::DamagedSource(_)) = uploaded {
            // Once the damaged range is known, it can be repaired, and retries upload nothing.
            replica.reader.suspect(segment.base_offset);
        } else {
            self.upload.set(Some((upload, last_epoch)));
        }
        let uploaded = uploaded?;
        let info = uploaded.info;
        replica.metrics.add(TierCount::CopyBytes, info.size);
        log::debug!(
            "{}: uploaded offsets {} to {}, {} bytes",
            replica.name,
            info.base_offset,
            info.end_offset,
            info.size
        );
        change.append = Some(uploaded);
        Ok(CopiedSegment {
            end: info.end_offset,
            last_epoch,
            timestamp: info.retention_timestamp,
        })
    }

    /// Deletes the objects that each committed manifest has made obsolete, after the grace time.
    async fn collect_garbage(&self) {
        if self.replica.tiering.is_read_only() {
            return;
        }
        let description = "deleting from remote storage";
        let mut attempts = self.replica.attempts(TierOperation::Delete, description);
        let mut updates = self.replica.remote.subscribe();
        let mut collected = None;
        loop {
            let changed = updates
                .wait_for(|remote| remote.manifest != collected)
                .await;
            let Ok(remote) = changed.map(|remote| *remote) else {
                return;
            };
            // Only a manifest of this epoch proves that earlier uploads were abandoned.
            let is_own = remote
                .manifest
                .is_some_and(|id| id.leader_epoch == self.leadership.1);
            let is_full = is_own && self.needs_full_sweep.replace(false);
            let sweep = if is_full { Sweep::Full } else { Sweep::Expired };
            let undeleted = self.undeleted.get();
            tokio::time::sleep(self.read_grace.max(self.replica.tiering.delete_delay)).await;
            loop {
                self.replica.tiering.hold.wait_for(false).await;
                let tiering = &self.replica.tiering;
                if tiering.permit(Cause::RemoteObjects).is_err() {
                    tokio::time::sleep(tiering.interval).await;
                    continue;
                }
                let result = self.note_loss(self.collect(&remote, sweep, undeleted).await);
                let is_lost = result.as_ref().is_err_and(TieringError::is_lost);
                if attempts.check(result).await.is_some() {
                    collected = remote.manifest;
                    break;
                } else if is_lost {
                    // A later manifest takes over.
                    self.needs_full_sweep.set(true);
                    break;
                }
            }
        }
    }

    /// Runs one collection, which deletes the given bytes and segments of the backlog.
    async fn collect(
        &self,
        remote: &RemoteLog,
        sweep: Sweep,
        (bytes, segments): (u64, u64),
    ) -> Result<(), TieringError> {
        let Some(id) = remote.manifest else {
            return Ok(());
        };
        let store = self.replica.store()?;
        let collected = store.collect_garbage(manifest_ref(id), sweep).await?;
        if collected.is_unfinished {
            self.needs_full_sweep.set(true);
        }
        self.replica
            .metrics
            .add(TierCount::DeleteRequests, collected.segments);
        let (all_bytes, all_segments) = self.undeleted.get();
        self.set_undeleted((all_bytes - bytes, all_segments - segments));
        Ok(())
    }

    fn set_undeleted(&self, (bytes, segments): (u64, u64)) {
        self.undeleted.set((bytes, segments));
        self.replica.metrics.set(TierGauge::DeleteLagBytes, bytes);
        self.replica
            .metrics
            .set(TierGauge::DeleteLagSegments, segments);
    }
}
