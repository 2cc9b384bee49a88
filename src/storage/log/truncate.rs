//! Truncates a log, as a follower does when it has diverged from its leader.

use std::path::Path;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{DiskFile, copy_tail};
use crate::index_file::IndexEntry;
use crate::leader_epochs::LeaderEpochs;
use crate::offset_index::{self, OffsetEntry};
use crate::producer_state::delete_snapshots;
use crate::recovery::{self, RecoveryContext, RecoveryInput};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::time_index::{self, TimeEntry};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

use super::active_segment::ActiveSegment;
use super::damaged_ranges::{Damages, IntactRange};
use super::producers::cut_transaction_index;
use super::retention::{DeletedFiles, DeletionReason};
use super::{Log, first_unflushed_segment};

impl Log {
    /// Removes all records at or above `offset`, including the whole batch that contains it, then
    /// reloads the log from disk.
    ///
    /// # Errors
    /// After a transient error the log is unchanged. Any other error poisons it.
    pub fn truncate_to(
        &mut self,
        offset: Offset,
        now: Timestamp,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.prepare_truncation(offset)?;
        if offset >= self.log_end_offset {
            // The next leader does not know an epoch in which this broker led but wrote nothing.
            self.forget_epochs_without_batches();
            return Ok(Vec::new());
        }
        let first = self.shared.view().segments.first().map(|s| s.base_offset);
        if first.is_none_or(|first| offset < first) {
            return self.truncate_fully(offset);
        }
        let cut = self.cut(offset, now);
        self.note_interruption(cut)
    }

    /// Performs the step of [`Self::truncate_to`] that needs space, and removes no records.
    ///
    /// # Errors
    /// See [`Self::truncate_to`].
    #[doc(hidden)]
    pub fn prepare_truncation(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.refuse_if_poisoned()?;
        let first = self.shared.view().segments.first().map(|s| s.base_offset);
        if first.is_some_and(|first| (first..self.log_end_offset).contains(&offset)) {
            self.finish_active()?;
            self.leave_journal()?;
        }
        Ok(())
    }

    /// Saves the batches that [`Self::truncate_to`] would remove as segment files in `target`, a
    /// new directory two levels below the log directory. They are durable when this returns.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written. The log is unchanged, and `target` is removed.
    #[doc(hidden)]
    pub fn save_tail(&self, offset: Offset, target: &Path) -> Result<(), StorageError> {
        self.refuse_if_poisoned()?;
        let disk = &self.shared.disk;
        let saved = disk.create_dir_all(target).and_then(|()| {
            self.save_segments(offset, target)?;
            target
                .ancestors()
                .take(3)
                .try_for_each(|it| disk.sync_dir(it))
        });
        if saved.is_err() {
            // Whatever remains expires like a complete copy.
            let _ = disk.remove_dir_all(target);
        }
        saved
    }

    /// Returns the base offset of the newest segments that together have at least `bytes`, or else
    /// that of the first one.
    #[doc(hidden)]
    pub fn start_of_newest(&self, bytes: u64) -> Offset {
        let mut start = self.log_end_offset;
        let mut total = 0;
        for segment in self.shared.view().segments.iter().rev() {
            if total >= bytes {
                break;
            }
            total += segment.size;
            start = segment.base_offset;
        }
        start
    }

    fn save_segments(&self, offset: Offset, target: &Path) -> Result<(), StorageError> {
        let segments = self.shared.view().segments.to_vec();
        let kept = segments.partition_point(|s| s.base_offset <= offset);
        let file = |directory: &Path, base| {
            directory.join(FileName::live(base, FileKind::Log).to_string())
        };
        let disk = &*self.shared.disk;
        // This segment is truncated in place, so it cannot be linked.
        if let Some(last) = segments[..kept].last() {
            let position = self.truncation_position(last, offset)?;
            if position < last.size {
                let from = file(&self.shared.directory, last.base_offset);
                copy_tail(disk, &from, position, &file(target, offset))?;
            }
        }
        for base in segments[kept..].iter().map(|it| it.base_offset) {
            match disk.link(&file(&self.shared.directory, base), &file(target, base)) {
                // A missing file has no records to save, and must not block the replacement.
                Err(error) if error.is_not_found() => {}
                linked => linked?,
            }
        }
        Ok(())
    }

    /// Deletes all segments and restarts the log at `offset`.
    ///
    /// # Errors
    /// Fails and poisons the log if a file cannot be renamed.
    pub fn truncate_fully(&mut self, offset: Offset) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        let mut segments = self.shared.view().segments.change(std::mem::take);
        if offset <= self.log_start_offset() {
            // A crash must not leave a log that is up to date, but lacks its beginning.
            segments.reverse();
        }
        let mut deleted = Vec::new();
        for segment in &segments {
            self.shared.handles.forget(segment.base_offset);
            let renamed = self.rename_deleted(segment, DeletionReason::Truncation);
            // The remaining files are out of the view, and a retry would leave them behind.
            deleted.push(self.note_interruption(renamed)?);
        }
        deleted.sort_by_key(|files| files.base_offset);
        if !deleted.is_empty() {
            let directory = &self.shared.directory;
            let flushed = delete_snapshots(&*self.shared.disk, directory, |_| true)
                .and_then(|()| self.shared.disk.sync_dir(directory));
            self.note_interruption(flushed)?;
        }
        let removed = self.remove_journal_id();
        self.note_interruption(removed)?;
        self.generation += 1;
        self.active = None;
        self.log_end_offset = offset;
        self.recovery_point = offset;
        self.dirty_from = Offset::ZERO;
        self.producers.restart_at(offset);
        let boundary = self.shared.view().boundary.clone();
        self.producers
            .expect(boundary.as_deref(), &LeaderEpochs::default());
        self.note_replaced_producers();
        self.latest_epoch = LeaderEpoch::NONE;
        self.epochs_changed = true;
        let mut view = self.shared.view();
        view.log_start_offset = offset;
        view.log_end_offset = offset;
        view.epochs.clear();
        view.restart_damages();
        view.damages = Damages::default();
        view.tail.restart(0);
        Ok(deleted)
    }

    /// Like [`Self::truncate_fully`], but first creates the directory. Without it, the next startup
    /// would ignore the log's checkpoints and start at offset 0.
    ///
    /// The first segment is created by the first batch, which may start before `offset`.
    #[doc(hidden)]
    pub fn restart_at(&mut self, offset: Offset) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        let made = self.make_directory().and_then(|()| {
            let directory = &self.shared.directory;
            self.shared
                .disk
                .sync_dir(directory.parent().unwrap_or(directory))
        });
        self.note_failure(made)?;
        self.truncate_fully(offset)
    }

    fn cut(&mut self, offset: Offset, now: Timestamp) -> Result<Vec<DeletedFiles>, StorageError> {
        // The caller has decided that these records go. A replay of the journal would write them back
        // over the next ones.
        assert!(
            self.journal.is_none(),
            "the log must leave the journal first"
        );
        let (last, gone) = {
            let mut view = self.shared.view();
            let kept = view.segments.partition_point(|s| s.base_offset <= offset);
            let last = kept
                .checked_sub(1)
                .and_then(|at| view.segments.get(at))
                .copied();
            (last, view.segments.change(|all| all.split_off(kept)))
        };
        let mut deleted = Vec::new();
        // The newest first, so that a crash leaves no gap.
        for segment in gone.iter().rev() {
            self.shared.handles.forget(segment.base_offset);
            deleted.push(self.rename_deleted(segment, DeletionReason::Truncation)?);
        }
        deleted.reverse();
        if let Some(last) = last {
            self.cut_segment(&last, offset)?;
        }
        self.shared.view().epochs.truncate_from_end(offset);
        self.epochs_changed = true;
        self.epochs_untrusted = true;
        self.write_changed_epochs()?;
        self.shared.disk.sync_dir(&self.shared.directory)?;
        self.generation += 1;
        self.reload(offset, now)?;
        self.restore_marked_transaction_indexes()?;
        // Make the deletion of producer snapshots above the new end durable.
        self.shared.disk.sync_dir(&self.shared.directory)?;
        self.directory_dirty = true;
        Ok(deleted)
    }

    /// Returns the position of the first byte that a truncation at `offset` removes from a segment.
    fn truncation_position(
        &self,
        segment: &SegmentInfo,
        offset: Offset,
    ) -> Result<u64, StorageError> {
        let intact_range = self
            .shared
            .view()
            .damages
            .intact_range(segment.base_offset, offset);
        // A damaged range that spans the truncation point is removed entirely.
        let intact_range = match intact_range {
            Ok(intact_range) => intact_range,
            Err(damage) => return Ok(damage.position),
        };
        let search = self.shared.search(*segment, Vec::new(), &intact_range)?;
        let batch = search.batch_reaching(offset)?;
        Ok(batch.map_or(search.info.size, |batch| batch.position))
    }

    fn cut_segment(&mut self, segment: &SegmentInfo, offset: Offset) -> Result<(), StorageError> {
        let base = segment.base_offset;
        let position = self.truncation_position(segment, offset)?;
        let log = self.shared.handle(base, FileKind::Log)?;
        let index = self.shared.handle(base, FileKind::OffsetIndex)?;
        let entries = OffsetEntry::entries_below(&*index, segment.offset_entries, base, offset)?;
        index.truncate(u64::from(entries) * offset_index::ENTRY_SIZE as u64)?;
        let times = self.shared.handle(base, FileKind::TimeIndex)?;
        let entries = TimeEntry::entries_below(&*times, segment.time_entries, base, offset)?;
        times.truncate(u64::from(entries) * time_index::ENTRY_SIZE as u64)?;
        if segment.has_aborted {
            cut_transaction_index(&self.shared, base, offset)?;
            let name = FileName::live(base, FileKind::TransactionIndex).to_string();
            self.note_unflushed(&self.shared.directory.join(name));
        }
        // Otherwise a power loss could restore the truncated bytes over the new leader's data, or
        // their index entries, which recovery trusts below the recovery point.
        self.flush_guard.run(log.path(), || {
            index.sync_data()?;
            times.sync_data()?;
            cut_durably(&*log, position, segment.size)
        })
    }

    /// Returns a segment's largest timestamp, given the last entry of its time index. Recovery reads
    /// only from the last offset index entry, but a full disk or a crash can leave gaps in the time
    /// index, and a truncation can end in one.
    fn max_timestamp_from(
        &self,
        segment: &SegmentInfo,
        mut max: TimeEntry,
    ) -> Result<TimeEntry, StorageError> {
        let search = self
            .shared
            .search(*segment, Vec::new(), &IntactRange::WHOLE)?;
        let first = search.batch_reaching(max.offset)?;
        let mut scan = search.scan(first.map_or(0, |first| first.position));
        while let Some(located) = scan.next()? {
            max = recovery::later(max, &located);
        }
        Ok(max)
    }

    /// Reloads the log's state from disk.
    fn reload(&mut self, offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let config = Arc::clone(&self.config);
        // The old state must not count while the new one is built. A failure poisons the log.
        let share = self.producer_share.take();
        let memory = share.map(|share| Arc::clone(share.memory()));
        let mut context = RecoveryContext::of(&self.shared.disk, &self.shared.directory, &config);
        context.options.producer_memory = memory.as_ref();
        let boundary = self.shared.view().boundary.clone();
        context.options.boundary = boundary.as_deref();
        let input = RecoveryInput {
            recovery_point: self.recovery_point,
            log_start_offset: self.log_start_offset().min(offset),
            clean_shutdown: true,
            topic_id: self.topic_id,
            random: self.random,
        };
        let mut recovered = recovery::recover(&context, &input, now)?;
        self.shared.handles.clear();
        let indexed = recovered.active.as_ref().and_then(|it| it.last_time_entry);
        if let Some((last, indexed)) = recovered.segments.last_mut().zip(indexed) {
            match self.max_timestamp_from(last, indexed) {
                // Reads find the damage, and report it.
                Err(StorageError::Corrupt { .. }) => {}
                max => last.max_timestamp = Some(max?),
            }
        }
        let active = recovered.active.zip(recovered.segments.last());
        self.active = active.map(|(facts, info)| {
            ActiveSegment::opened(info, &facts, &config, &mut self.random, now)
        });
        self.producers = recovered.producers;
        if let Some(memory) = &memory {
            self.bound_producers(memory);
        }
        self.log_end_offset = recovered.log_end_offset;
        self.recovery_point = self.recovery_point.min(recovered.log_end_offset);
        let latest = recovered.epochs.latest();
        self.latest_epoch = latest.map_or(LeaderEpoch::NONE, |latest| latest.epoch);
        let unsettled = first_unflushed_segment(&recovered.segments, self.recovery_point);
        self.dirty_from = self.dirty_from.min(unsettled);
        let mut view = self.shared.view();
        view.log_start_offset = recovered.log_start_offset;
        view.log_end_offset = recovered.log_end_offset;
        view.segments = recovered.segments.into();
        view.epochs = recovered.epochs;
        let size = view.segments.last().map_or(0, |last| last.size);
        view.tail.restart(size);
        let replayed = unsettled..recovered.log_end_offset;
        view.damages.note_replay(&recovered.report, replayed);
        let suspected = view.restart_damages();
        drop(view);
        for segment in suspected {
            self.shared.suspect(segment);
        }
        Ok(())
    }
}

/// Truncates a log file of `length` bytes to `position`, so that a power loss cannot undo it.
pub(super) fn cut_durably(
    log: &dyn DiskFile,
    position: u64,
    length: u64,
) -> Result<(), StorageError> {
    assert!(
        position <= length,
        "{position} is beyond the file's {length} bytes"
    );
    if position < length {
        log.truncate(position + recovery::TRUNCATION_MARK_BYTES)?;
        log.sync_data()?;
    }
    log.truncate(position)?;
    log.sync_data()
}
