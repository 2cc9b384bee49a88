//! A partition's log, stored in Kafka's segment format.
//!
//! [`Log`] is the single writer. It is a plain value, owned by a log actor or temporarily by a disk
//! thread. [`LogReader`]s read concurrently.
//!
//! - A leader assigns offsets once and without gaps.
//! - Readers see only complete batches that have been written to the files.
//! - An append that runs out of space leaves the log unchanged.
//! - An I/O error poisons the log, which then rejects all writes.
//!
//! Files are created by the first append. After [`Log::close_idle`] the log has no open files.

mod active_segment;
mod append;
mod append_replicated;
mod append_run;
mod cache_trim;
mod clean_shutdown;
mod cleanable;
mod cleaning;
mod damaged_ranges;
mod deferred_read;
mod first_batch;
mod flush;
mod flush_job;
mod index_check;
mod index_rebuild;
mod inspection;
mod journaling;
mod log_copy;
mod producers;
mod reader;
mod recency;
mod repair;
mod retention;
mod roll;
mod segment_swap;
mod shared;
#[cfg(test)]
mod tests;
mod tiering;
mod timestamps;
mod trimming;
mod truncate;
mod unlink_check;
mod verification;
mod view;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use append::{AppendError, Appended};
pub use append_replicated::Replicated;
pub use append_run::{RUN_BATCHES_MAX, RUN_BYTES_MAX};
pub use cache_trim::CacheTrim;
pub use cleanable::Cleanable;
pub use cleaning::{Cleaning, CleaningHold};
pub use deferred_read::DeferredRead;
pub(crate) use flush_job::UnflushedTail;
pub use flush_job::{FlushJob, Flushed};
pub use inspection::{Inspection, Verdict};
pub use log_copy::{Chunk, CopyError, CopySettings};
pub use reader::{LogReader, ReadError};
pub use retention::{DeletedFiles, DeletionReason, Expiry};
pub use segment_swap::Replacement;
pub use shared::{DamageWatch, Suspect};
pub use tiering::{Backlog, SegmentExport, SegmentSummary};
pub use timestamps::TimestampedOffset;

use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};

use super::disk::Disk;
use super::flush_guard::FlushGuard;
use super::journal::Link;
use super::leader_epochs::LEADER_EPOCH_CHECKPOINT;
use super::producer_state::{ProducerShare, ProducerStates};
use super::recovery::{
    self, ClosedLog, Progress, Recovered, RecoveryContext, RecoveryInput, RecoveryOptions,
    RecoveryReport,
};
use super::segment::SegmentInfo;
use super::segment::open_files::OpenFiles;
use super::{LogConfig, StorageError};
use active_segment::ActiveSegment;
use damaged_ranges::Damages;
use flush_job::InFlightFlush;
use shared::SharedLog;
use view::{Tail, View};

/// Returns the base offset of the segment that contains `offset`, or else of the first segment.
fn floor_segment(segments: &[SegmentInfo], offset: Offset) -> Offset {
    let above = segments.partition_point(|segment| segment.base_offset <= offset);
    segments
        .get(above.saturating_sub(1))
        .map_or(Offset::ZERO, |segment| segment.base_offset)
}

/// Returns the base offset of the first segment that may have unflushed data. A roll's writes are
/// known to be durable only once the recovery point is past the next segment's base offset.
fn first_unflushed_segment(segments: &[SegmentInfo], recovery_point: Offset) -> Offset {
    floor_segment(segments, Offset(recovery_point.0.saturating_sub(1)))
}

/// Logs a transient error and maps it to `None`, for a step that can be skipped.
fn unless_transient<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(error) if error.is_passing() => {
            log::warn!("{error}; skipping this step");
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The writer of one partition's log.
#[derive(Debug)]
pub struct Log {
    shared: Arc<SharedLog>,
    config: Arc<LogConfig>,
    producers: ProducerStates,
    /// The part of a shared limit that `producers` takes.
    producer_share: Option<ProducerShare>,
    /// The active segment, or `None` before the first append.
    active: Option<ActiveSegment>,
    log_end_offset: Offset,
    recovery_point: Offset,
    latest_epoch: LeaderEpoch,
    /// Whether the epochs in memory are newer than their checkpoint.
    epochs_changed: bool,
    /// Whether the checkpoint may lack an epoch of the batches, or have one that was truncated.
    epochs_untrusted: bool,
    /// Whether the latest epoch has no batch yet and exists only in memory.
    epoch_unwritten: bool,
    topic_id: Option<TopicId>,
    random: u64,
    poisoned: bool,
    /// Whether a full disk has cut a write short, and no write has succeeded since.
    was_cut_short: bool,
    /// Incremented by each truncation, which invalidates flushes that started earlier.
    generation: u64,
    /// For a copy: the generation of the original log that its batches came from.
    copied_generation: u64,
    /// The number of compaction rounds started.
    cleanings: u64,
    /// Cloned by every `CleaningHold`. No round starts while a clone exists.
    cleaning_held: Arc<()>,
    bytes_appended: u64,
    bytes_flushed: u64,
    unflushed_since: Option<Timestamp>,
    /// The first segment that may have unflushed changes: batches, a truncated tail, or index
    /// entries written by a roll.
    dirty_from: Offset,
    /// Whether the directory's entries have changed since it was last flushed.
    directory_dirty: bool,
    /// The names of small files that were written but not flushed.
    unflushed_files: Vec<Box<str>>,
    /// The work of the flush job in flight.
    in_flight: Option<InFlightFlush>,
    flush_guard: FlushGuard,
    /// The number of flush jobs created.
    flush_jobs: u64,
    /// Set while the directory's journal may have entries of this log. Records below the recovery
    /// point may then be durable only in the journal.
    journal: Option<Arc<Link>>,
    /// `Some` if the log was opened from its clean shutdown summary. Holds the directory's
    /// modification time at that point, if known.
    untouched_since: Option<Option<Timestamp>>,
    /// Whether the warning about future timestamps delaying retention has been logged.
    warned_future_timestamp: bool,
    is_deletion_blocked: bool,
}

impl Log {
    /// Opens and recovers the log in `directory`, which need not exist.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if a truncation or write that recovery needs fails.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        now: Timestamp,
    ) -> Result<(Log, RecoveryReport), StorageError> {
        Log::open_with(
            disk,
            directory,
            config,
            input,
            now,
            RecoveryOptions::default(),
        )
    }

    /// Like [`Self::open`], but reports progress. `closed` is the log's clean shutdown summary, if
    /// there is one, and is used to exclude segments that were added since.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn open_telling(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        now: Timestamp,
        progress: &dyn Progress,
        closed: Option<&ClosedLog>,
    ) -> Result<(Log, RecoveryReport), StorageError> {
        let options = RecoveryOptions {
            progress,
            closed,
            ..RecoveryOptions::default()
        };
        Log::open_with(disk, directory, config, input, now, options)
    }

    /// Like [`Self::open`], with options.
    #[doc(hidden)]
    pub fn open_with(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        now: Timestamp,
        options: RecoveryOptions<'_>,
    ) -> Result<(Log, RecoveryReport), StorageError> {
        let context = RecoveryContext {
            options,
            ..RecoveryContext::of(&disk, &directory, &config)
        };
        let recovered = recovery::recover(&context, input, now)?;
        let report = recovered.report.clone();
        let has_new_epoch = recovered.has_new_epoch;
        let mut log = Log::of(recovered, disk, directory, config, input, now);
        if has_new_epoch {
            // The recovery after a kill relies on the checkpoint.
            log.write_changed_epochs()?;
        }
        log.set_copy_boundary(options.boundary.cloned());
        log.verify_recovered_transaction_indexes(options.closed)?;
        Ok((log, report))
    }

    fn of(
        recovered: Recovered,
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        now: Timestamp,
    ) -> Log {
        let mut random = input.random;
        let active = recovered
            .active
            .zip(recovered.segments.last())
            .map(|(facts, info)| ActiveSegment::opened(info, &facts, &config, &mut random, now));
        let mut unflushed_files = recovered.unflushed_files;
        if !input.clean_shutdown {
            // After a crash the checkpoint may exist only in the page cache.
            unflushed_files.push(LEADER_EPOCH_CHECKPOINT.into());
        }
        let mut tail = Tail::default();
        tail.restart(active.as_ref().map_or(0, |active| active.size));
        let dirty_from = first_unflushed_segment(&recovered.segments, recovered.recovery_point);
        let mut damages = Damages::recovered(&recovered.report);
        damages.note_replay(&recovered.report, dirty_from..recovered.log_end_offset);
        let view = View {
            log_start_offset: recovered.log_start_offset,
            log_end_offset: recovered.log_end_offset,
            segments: recovered.segments.into(),
            replacements: 0,
            tail,
            epochs: recovered.epochs,
            boundary: None,
            damages,
            inspection_generation: 0,
            summaries: Default::default(),
            cache_window: Default::default(),
        };
        let latest = view.epochs.latest();
        Log {
            shared: Arc::new(SharedLog::new(disk, directory, view)),
            config,
            producers: recovered.producers,
            producer_share: None,
            active,
            log_end_offset: recovered.log_end_offset,
            recovery_point: recovered.recovery_point,
            latest_epoch: latest.map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            epochs_changed: recovered.epochs_changed,
            epochs_untrusted: recovered.epochs_changed && !input.clean_shutdown,
            epoch_unwritten: false,
            topic_id: input.topic_id,
            random,
            poisoned: false,
            was_cut_short: false,
            generation: 0,
            copied_generation: 0,
            cleanings: 0,
            cleaning_held: Arc::default(),
            bytes_appended: 0,
            bytes_flushed: 0,
            unflushed_since: None,
            dirty_from,
            // A crashed process may have left unflushed directory entries.
            directory_dirty: !input.clean_shutdown,
            unflushed_files,
            in_flight: None,
            flush_guard: FlushGuard::default(),
            flush_jobs: 0,
            journal: None,
            untouched_since: None,
            warned_future_timestamp: false,
            is_deletion_blocked: false,
        }
    }

    /// Returns a reader that can be used on any thread.
    pub fn reader(&self) -> LogReader {
        LogReader {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Returns the partition directory, which may not exist yet.
    pub fn directory(&self) -> &Path {
        &self.shared.directory
    }

    /// Returns the current configuration.
    pub fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Replaces the configuration, effective from the next append.
    pub fn set_config(&mut self, config: Arc<LogConfig>) {
        self.producers
            .set_expiration_ms(config.producer_id_expiration_ms);
        self.config = config;
    }

    /// Returns the first offset of the log.
    pub fn log_start_offset(&self) -> Offset {
        self.shared.view().log_start_offset
    }

    /// Returns the offset of the next record to be appended.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Returns the offset below which all records are durable.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Returns the total size of all segments, as reported by DescribeLogDirs.
    pub fn size(&self) -> u64 {
        self.shared.view().size()
    }

    /// Returns the number of segments.
    pub fn segments(&self) -> usize {
        self.shared.view().segments.len()
    }

    /// Makes this log's files count towards a shared limit. Call this before using the log.
    pub fn bound_open_files(&self, limit: Arc<OpenFiles>) {
        self.shared.handles.set_limit(limit);
    }

    /// Returns the number of open files.
    pub fn open_files(&self) -> usize {
        self.shared.handles.count()
    }

    /// Returns whether an earlier I/O error has taken the log offline.
    pub fn is_poisoned(&self) -> bool {
        self.poisoned
    }

    /// Returns the state of the log's idempotent and transactional producers.
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// Removes producers that have been idle for longer than `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now);
        if let Some(share) = &mut self.producer_share {
            share.expire_early(&mut self.producers, now);
        }
    }

    /// Updates the high watermark, which determines when completed transactions become stable.
    pub fn advance_high_watermark(&mut self, high_watermark: Offset) {
        self.producers.advance_high_watermark(high_watermark);
    }

    /// Returns the first offset of the oldest open or unreplicated transaction. The partition
    /// derives its last stable offset from it.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        self.producers.first_unstable_offset()
    }

    /// Starts a new leader epoch at the log end offset. Called on becoming leader and after every
    /// unclean startup.
    ///
    /// The checkpoint is written only with the epoch's first batch. An empty epoch cannot diverge,
    /// and a crash with 10,000 logs would otherwise rewrite as many files.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch) {
        self.producers.enter_epoch(epoch);
        if epoch <= self.latest_epoch {
            return;
        }
        if self.shared.view().epochs.assign(epoch, self.log_end_offset) {
            self.epoch_unwritten = true;
            self.latest_epoch = epoch;
        }
    }

    /// Returns whether the epoch checkpoint must be written before the next batch.
    fn epochs_need_checkpoint(&self) -> bool {
        self.epochs_changed || self.epoch_unwritten
    }

    fn note_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if self.shared.view().epochs.assign(epoch, start_offset) {
            self.epochs_changed = true;
            self.latest_epoch = epoch;
        }
    }

    /// Replaces the epoch checkpoint. The next flush makes it durable.
    fn write_epochs(&mut self) -> Result<(), StorageError> {
        let text = self.shared.view().epochs.to_text();
        let path = self.directory().join(LEADER_EPOCH_CHECKPOINT);
        let result = self.replace_file(&path, text.as_bytes());
        self.note_failure(result)?;
        self.epochs_changed = false;
        self.epochs_untrusted = false;
        self.epoch_unwritten = false;
        Ok(())
    }

    /// Updates the epoch checkpoint before a flush or a shutdown, after which recovery trusts it.
    /// On a full disk, an untrusted one is deleted, so that it is rebuilt from the batches.
    fn write_changed_epochs(&mut self) -> Result<(), StorageError> {
        if self.epochs_changed {
            unless_transient(self.write_epochs())?;
        }
        if self.epochs_untrusted {
            let path = self.directory().join(LEADER_EPOCH_CHECKPOINT);
            match self.shared.disk.remove_file(&path) {
                Err(error) if error.is_not_found() => {}
                result => self.note_failure(result)?,
            }
            self.epochs_untrusted = false;
            self.directory_dirty = true;
        }
        Ok(())
    }

    /// Replaces a small file by renaming. The next flush makes it durable.
    fn replace_file(&mut self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        let disk = &self.shared.disk;
        let file = disk.open(&temporary, super::disk::OpenMode::Truncate)?;
        super::disk::write_whole(&*file, bytes)?;
        disk.rename(&temporary, path)?;
        self.note_unflushed(path);
        self.directory_dirty = true;
        Ok(())
    }

    /// Adds a file to the next flush.
    fn note_unflushed(&mut self, path: &Path) {
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(name) = name
            && !self.unflushed_files.iter().any(|known| **known == *name)
        {
            self.unflushed_files.push(name.into());
        }
    }

    /// Returns the id of the log's topic, if it was opened with one.
    #[doc(hidden)]
    pub fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }

    /// Poisons the log on any non-transient error, since the on-disk state is then unknown.
    fn note_failure<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result
            && !error.is_passing()
        {
            self.poisoned = true;
        }
        result
    }

    /// Poisons the log on any error of a change that is half done, which only recovery can finish.
    /// The returned error is never transient, because a retry would not help.
    fn note_interruption<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result {
            self.poisoned = true;
            if error.is_passing() {
                log::error!("a change of segments was interrupted: {error}");
                self.refuse_if_poisoned()?;
            }
        }
        result
    }

    /// Checks that the log has not been taken offline by an earlier I/O error.
    ///
    /// # Errors
    /// Returns [`StorageError::Poisoned`] if it has.
    pub fn refuse_if_poisoned(&self) -> Result<(), StorageError> {
        if self.poisoned {
            return Err(StorageError::Poisoned {
                path: self.directory().to_owned(),
            });
        }
        Ok(())
    }

    /// Writes buffered index entries and closes all files. They are reopened on demand.
    ///
    /// # Errors
    /// Fails if the index entries cannot be written.
    pub fn close_idle(&mut self) -> Result<(), StorageError> {
        self.write_pending_indexes()?;
        if let Some(active) = &mut self.active {
            active.log = None;
        }
        self.shared.view().tail.recent = std::collections::VecDeque::new();
        self.shared.handles.clear();
        Ok(())
    }

    /// Closes the log: completes the indexes, trims preallocated space, writes a producer snapshot
    /// and flushes everything. The caller then records the recovery point and the clean shutdown.
    ///
    /// # Errors
    /// Fails on an I/O error. The next startup must then recover the log.
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.finish()?;
        if !self.flush_now_with(true)? {
            self.refuse_if_unflushed()?;
        }
        self.close_idle()
    }

    /// Like [`Self::close`], but without the flush. For callers that sync the whole file system
    /// once for all logs and record the recovery points afterwards.
    ///
    /// # Errors
    /// See [`Self::close`].
    pub fn close_unflushed(&mut self) -> Result<(), StorageError> {
        self.finish()?;
        self.close_idle()
    }

    /// Fails if the final flush was postponed because too many files are open.
    fn refuse_if_unflushed(&self) -> Result<(), StorageError> {
        if self.active.is_some() && self.unflushed_messages() > 0 {
            return Err(StorageError::TooManyFiles {
                path: self.directory().to_owned(),
            });
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), StorageError> {
        self.refuse_if_poisoned()?;
        if self.active.is_some() && !self.is_untouched() {
            // A full disk is tolerated here. Short indexes only slow down the next startup.
            let finished = self.finish_active();
            if unless_transient(finished)?.is_none() {
                let mut view = self.shared.view();
                // Otherwise the next run would roll the segment without its largest timestamp.
                if let Some(active) = &mut self.active
                    && !view.tail.pending_times.is_empty()
                {
                    active.last_time_entry = None;
                }
                view.tail.restart(0);
            }
            self.write_changed_epochs()?;
            self.write_snapshot()?;
        }
        Ok(())
    }
}
