//! Creates a log's directory and first segment, and rolls new segments.

use std::sync::Arc;

use crate::disk::OpenMode;
use crate::index_file::IndexEntry;
use crate::offset_index::OffsetEntry;
use crate::own_file::OwnFile;
use crate::partition_metadata::{PARTITION_METADATA, partition_metadata_to_text};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::time_index::TimeEntry;
use crate::transaction_index::mark::Mark;
use crate::{StorageError, segment_times};
use milena_wire::model::{Offset, Timestamp};

use super::Log;
use super::active_segment::ActiveSegment;

/// The number of rolls between writes of `milena-segment-times`, and the minimum segment count for
/// having that file.
const SEGMENT_TIMES_EVERY: usize = 512;

impl Log {
    /// Rolls the active segment if it is not empty, and returns whether it did. Retention and
    /// compaction call this. Appends roll automatically.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn roll(&mut self, now: Timestamp) -> Result<bool, StorageError> {
        self.refuse_if_poisoned()?;
        match &self.active {
            Some(active) if active.size > 0 => self.roll_to(self.log_end_offset, now),
            _ => Ok(false),
        }
    }

    /// Creates the directory, `partition.metadata` and the first segment.
    pub(super) fn make_first_segment(
        &mut self,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        let made = self
            .make_directory()
            .and_then(|()| self.make_segment(base_offset, now));
        self.note_failure(made)
    }

    pub(super) fn make_directory(&mut self) -> Result<(), StorageError> {
        let directory = self.shared.directory.clone();
        self.shared.disk.create_dir_all(&directory)?;
        if let Some(topic_id) = self.topic_id {
            let path = directory.join(PARTITION_METADATA);
            if !self.shared.disk.exists(&path)? {
                let text = partition_metadata_to_text(topic_id);
                self.replace_file(&path, text.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Closes the active segment and creates the next. On a full disk the log is unchanged, except
    /// that the old segment's indexes may have been completed.
    pub(super) fn roll_to(
        &mut self,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<bool, StorageError> {
        let rolled = self.try_roll_to(base_offset, now);
        self.note_failure(rolled)
    }

    fn try_roll_to(&mut self, base_offset: Offset, now: Timestamp) -> Result<bool, StorageError> {
        let empty = self.active.as_ref().filter(|active| active.size == 0);
        if let Some(empty) = empty.map(|active| active.base_offset) {
            // The segment is empty and cannot hold the next batch's offset, so replace it.
            self.shared.view().segments.remove_segment(empty);
            self.shared.handles.forget(empty);
            for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
                let name = FileName::live(empty, kind).to_string();
                self.shared
                    .disk
                    .remove_file(&self.shared.directory.join(name))?;
            }
            self.make_segment(base_offset, now)?;
            return Ok(false);
        }
        self.finish_active()?;
        let old = self.active.as_ref().map(|active| active.base_offset);
        if let Err(error) = self.make_segment(base_offset, now) {
            if error.is_passing() {
                self.remove_partial_segment(base_offset, old)?;
            }
            return Err(error);
        }
        // Snapshot last. On a full disk the steps above are retried by every append.
        self.write_snapshot()?;
        if let Some(old) = old {
            self.shared.handles.forget(old);
        }
        self.note_segment_times();
        Ok(true)
    }

    /// Rewrites `milena-segment-times` every [`SEGMENT_TIMES_EVERY`] segments.
    fn note_segment_times(&mut self) {
        let count = self.segments();
        if count == 0 || !count.is_multiple_of(SEGMENT_TIMES_EVERY) {
            return;
        }
        let bytes = {
            let view = self.shared.view();
            let (_, closed) = view.segments.split_last().unzip();
            segment_times::encode(closed.unwrap_or_default())
        };
        let disk = &*self.shared.disk;
        let written = bytes.map(|it| OwnFile::SegmentTimes.write(disk, self.directory(), &it));
        // A failure only slows down the next startup after a crash.
        if let Some(Err(error)) = written {
            log::warn!("cannot write the segment timestamp cache: {error}");
        }
    }

    /// Creates a segment's files and makes it the active segment.
    fn make_segment(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let shared = Arc::clone(&self.shared);
        // The cache may still hold a truncated segment's files under the same base offset.
        shared.handles.forget(base_offset);
        let open = |kind, mode| {
            let name = FileName::live(base_offset, kind).to_string();
            shared.disk.open(&shared.directory.join(name), mode)
        };
        let log = open(FileKind::Log, OpenMode::Create)?;
        if log.length()? > 0 {
            return Err(StorageError::corrupt(
                log.path(),
                "a new segment's file is not empty",
            ));
        }
        if shared.has_aborts() {
            Mark::Earlier.set(&*log);
        }
        open(FileKind::OffsetIndex, OpenMode::Truncate)?;
        open(FileKind::TimeIndex, OpenMode::Truncate)?;
        shared
            .handles
            .insert(base_offset, FileKind::Log, Arc::clone(&log));
        self.directory_dirty = true;
        let mut active = ActiveSegment::new(base_offset, &self.config, &mut self.random, now);
        active.log = Some(Arc::downgrade(&log));
        self.active = Some(active);
        let mut view = shared.view();
        view.segments.push(SegmentInfo::empty(base_offset, now));
        view.tail.restart(0);
        Ok(())
    }

    /// Removes the files of a segment whose creation ran out of space. Until the removal is
    /// durable, recovery may treat the previous segment as closed, so its indexes are flushed too.
    fn remove_partial_segment(
        &mut self,
        base_offset: Offset,
        old: Option<Offset>,
    ) -> Result<(), StorageError> {
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
            let name = FileName::live(base_offset, kind).to_string();
            let path = self.shared.directory.join(name);
            // Delete only empty files, never batches.
            let found = self.shared.disk.look(&path)?;
            if found.is_some_and(|found| found.length == 0) {
                self.shared.disk.remove_file(&path)?;
            }
        }
        self.shared.handles.forget(base_offset);
        self.directory_dirty = true;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            if let Some(old) = old {
                let name = FileName::live(old, kind).to_string();
                self.note_unflushed(&self.shared.directory.join(name));
            }
        }
        Ok(())
    }

    /// Completes the active segment's indexes and releases its unused preallocated space.
    pub(super) fn finish_active(&mut self) -> Result<(), StorageError> {
        let Some(active) = &mut self.active else {
            return Ok(());
        };
        let entry = active.next_time_entry();
        let trim = active.allocated > active.size;
        let base_offset = active.base_offset;
        let size = active.size;
        active.allocated = active.size;
        self.shared.view().tail.pending_times.extend(entry);
        self.write_pending_indexes()?;
        if trim {
            // The file ends at `size`, so this frees only blocks that hold no batch.
            let log = self.shared.handle(base_offset, FileKind::Log)?;
            let trimmed = log.truncate(size);
            self.note_failure(trimmed)?;
        }
        Ok(())
    }

    /// Writes the buffered index entries. On a full disk they stay buffered.
    pub(super) fn write_pending_indexes(&mut self) -> Result<(), StorageError> {
        let (info, offsets, times) = {
            let view = self.shared.view();
            let Some(info) = view.segments.last() else {
                return Ok(());
            };
            let tail = &view.tail;
            (
                *info,
                tail.pending_offsets.clone(),
                tail.pending_times.clone(),
            )
        };
        let base = info.base_offset;
        // These come first, because recovery assumes that they cover the offset index.
        if !times.is_empty() {
            let written = self
                .shared
                .handle(base, FileKind::TimeIndex)
                .and_then(|file| TimeEntry::write_entries(&*file, info.time_entries, base, &times));
            self.note_failure(written)?;
            let mut view = self.shared.view();
            view.tail.pending_times.clear();
            if let Some(info) = view.segments.last_mut() {
                info.time_entries += u32::try_from(times.len()).unwrap_or(0);
            }
        }
        if !offsets.is_empty() {
            let written = self
                .shared
                .handle(base, FileKind::OffsetIndex)
                .and_then(|file| {
                    OffsetEntry::write_entries(&*file, info.offset_entries, base, &offsets)
                });
            self.note_failure(written)?;
            let mut view = self.shared.view();
            view.tail.pending_offsets.clear();
            if let Some(info) = view.segments.last_mut() {
                info.offset_entries += u32::try_from(offsets.len()).unwrap_or(0);
            }
        }
        Ok(())
    }
}
