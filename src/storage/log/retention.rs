//! Deletes whole segments by age, by log size, or because they are below the log start offset.
//!
//! The log actor calls this in each retention pass. Files are renamed at once and unlinked later,
//! so that recovery can finish an interrupted deletion and reads in progress keep their data.
//!
//! Invariants: nothing at or above the high watermark is deleted. Each segment's deletion is
//! durable before the next begins, so a power loss leaves no gap between the remaining segments.

use std::path::PathBuf;

use crate::disk::Disk;
use crate::segment::SegmentInfo;
use crate::segment::names::{DELETED_SUFFIX, FileKind, FileName};
use crate::{LogConfig, StorageError};
use milena_wire::model::{Offset, Timestamp};

use super::{Log, LogReader, unless_transient};

/// Timestamps up to this far ahead cause no warning. Topics accept them by default, for scheduled
/// records too.
const USUAL_LEAD_MS: i64 = 3_600_000;

/// The number of segments removed from the view at once. Each removal shifts the remaining ones.
const REMOVAL_CHUNK: usize = 256;

/// The age and size limits of one retention pass. `None` means no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retention {
    pub(super) ms: Option<i64>,
    pub(super) bytes: Option<u64>,
    /// Whether the records remain in the remote tier. A future timestamp then holds nothing back.
    pub(super) is_local: bool,
}

/// The limits that a retention pass applies. It always deletes the segments below the log start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Expiry {
    None,
    Size,
    SizeAndAge,
}

/// The reason why a segment was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionReason {
    /// Its largest timestamp is older than `retention.ms`.
    Time,
    /// The log is larger than `retention.bytes`.
    Size,
    /// It is entirely below the log start offset (DeleteRecords).
    StartOffset,
    /// The log was truncated.
    Truncation,
    /// A compacted segment replaced it.
    Compaction,
}

impl DeletionReason {
    /// Whether the segment can stay until a later attempt.
    fn can_wait(self) -> bool {
        !matches!(self, Self::Truncation | Self::Compaction)
    }

    /// Returns the reason as text for log messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            DeletionReason::Time => "retention.ms",
            DeletionReason::Size => "retention.bytes",
            DeletionReason::StartOffset => "deleted records",
            DeletionReason::Truncation => "truncation",
            DeletionReason::Compaction => "compaction",
        }
    }
}

/// The renamed files of a deleted segment, waiting to be unlinked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedFiles {
    /// The base offset of the segment.
    pub base_offset: Offset,
    /// The size of the segment's log file.
    pub size: u64,
    /// The reason for the deletion.
    pub reason: DeletionReason,
    /// The files to unlink after `file.delete.delay.ms`.
    pub paths: Vec<PathBuf>,
}

impl DeletedFiles {
    /// Unlinks the files, ignoring missing ones. Can be called on any thread.
    ///
    /// # Errors
    /// Fails if a file cannot be unlinked. The next startup tries again.
    pub fn unlink(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        for path in &self.paths {
            disk.remove_file_if_present(path)?;
        }
        Ok(())
    }
}

impl LogReader {
    /// Returns whether retention under `config` would delete records, once they are committed.
    ///
    /// # Errors
    /// Fails if a timestamp cannot be read.
    #[doc(hidden)]
    pub fn exceeds_retention(
        &self,
        config: &LogConfig,
        now: Timestamp,
    ) -> Result<bool, StorageError> {
        self.follow(|reader| {
            let view = reader.shared.view();
            let has_records = view.log_start_offset < view.log_end_offset;
            let retained = &view.segments[view.segment_at(view.log_start_offset).unwrap_or(0)..];
            let Some((&oldest, newer)) = retained
                .split_first()
                .filter(|_| has_records && config.deletes)
            else {
                return Ok(false);
            };
            let newer_bytes: u64 = newer.iter().map(|segment| segment.size).sum();
            drop(view);
            if config.retention_bytes.is_some_and(|max| newer_bytes >= max) {
                return Ok(true);
            }
            let Some(ms) = config.retention_ms else {
                return Ok(false);
            };
            let newest = reader.retention_timestamp(&oldest)?;
            Ok(newest.is_some_and(|newest| now.0.saturating_sub(newest.0) > ms))
        })
    }

    /// Returns the time by which a segment expires: its largest timestamp, or else its
    /// modification time.
    pub(super) fn retention_timestamp(
        &self,
        segment: &SegmentInfo,
    ) -> Result<Option<Timestamp>, StorageError> {
        Ok(match self.max_timestamp_of(segment)? {
            largest if largest.timestamp >= Timestamp(0) => Some(largest.timestamp),
            _ => segment.modified,
        })
    }
}

impl Log {
    /// Deletes the segments that exceed retention or are below the log start offset. May read a
    /// segment's largest timestamp from disk, once per segment.
    ///
    /// # Errors
    /// Fails if a file cannot be read or renamed. Segments deleted before the error stay deleted.
    pub fn delete_retained(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.delete_expired(now, high_watermark, Expiry::SizeAndAge)
    }

    /// Like [`Self::delete_retained`], with only some of the topic's limits.
    #[doc(hidden)]
    pub fn delete_expired(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        expiry: Expiry,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.delete_below(high_watermark, self.retention(expiry), now)
    }

    pub(super) fn retention(&self, expiry: Expiry) -> Retention {
        let applies = self.config.deletes && expiry != Expiry::None;
        Retention {
            ms: self
                .config
                .retention_ms
                .filter(|_| applies && expiry == Expiry::SizeAndAge),
            bytes: self.config.retention_bytes.filter(|_| applies),
            is_local: false,
        }
    }

    /// Whether the last retention pass has left segments that are due, usually for lack of space.
    #[doc(hidden)]
    pub fn is_deletion_blocked(&self) -> bool {
        self.is_deletion_blocked
    }

    /// Deletes the segments that end at or below `limit`, and exceed `retention` or are below the
    /// log start offset.
    pub(super) fn delete_below(
        &mut self,
        limit: Offset,
        retention: Retention,
        now: Timestamp,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        let mut due = self.due_for_deletion(limit, retention, now)?;
        let due_count = due.len();
        self.is_deletion_blocked = due_count > 0;
        let all = due_count == self.segments();
        if all && !due.is_empty() {
            // The log needs an active segment, so roll before deleting the last one.
            let rolled = self.roll(now);
            if unless_transient(rolled)?.is_none() {
                due.pop();
            }
        }
        let first_kept = self
            .shared
            .view()
            .segments
            .get(due.len())
            .map(|it| it.base_offset);
        assert!(
            due.is_empty() || first_kept.is_some_and(|start| start <= limit),
            "retention would delete up to {first_kept:?}, beyond the limit {limit}"
        );
        if !due.is_empty() {
            if self.journal.is_some() {
                // The journal cannot flush a segment during its rename, which may still be undone.
                self.flush_now()?;
            }
            // The next segment may be new. Without its name, a power loss would lower the log end.
            let flushed = self.shared.disk.sync_dir(&self.shared.directory);
            self.note_failure(flushed)?;
        }
        let mut deleted = Vec::new();
        for some in due.chunks(REMOVAL_CHUNK) {
            self.remove_oldest(some.len());
            for (at, (segment, reason)) in some.iter().enumerate() {
                match self.rename_deleted(segment, *reason) {
                    Ok(files) => deleted.push(files),
                    Err(error) => {
                        // Put the rest back. They are below the log start offset now, so the next
                        // pass deletes them.
                        let left = some[at..].iter().map(|(segment, _)| *segment);
                        let mut view = self.shared.view();
                        view.segments.change(|all| drop(all.splice(..0, left)));
                        drop(view);
                        if error.is_passing() && !deleted.is_empty() {
                            // Return the renamed files, because unlinking them frees space.
                            log::warn!(
                                "{error}; the remaining segments are deleted in the next pass"
                            );
                            return Ok(deleted);
                        }
                        return Err(error);
                    }
                }
            }
        }
        self.is_deletion_blocked = deleted.len() < due_count;
        if !deleted.is_empty() && self.epochs_changed {
            // A full disk must not block deletion. The next append writes the checkpoint.
            let written = self.write_epochs();
            unless_transient(written)?;
        }
        Ok(deleted)
    }

    /// Returns the offset at which the oldest `count` segments end, if the log has more.
    #[doc(hidden)]
    pub fn end_of_oldest(&self, count: usize) -> Option<Offset> {
        let view = self.shared.view();
        view.segments.get(count).map(|next| next.base_offset)
    }

    /// Advances the log start offset (DeleteRecords) and returns whether it changed. The next
    /// [`Self::delete_retained`] deletes the segments below it. The caller must keep `offset` at or
    /// below the high watermark and checkpoint it.
    pub fn advance_log_start_offset(&mut self, offset: Offset) -> bool {
        self.advance_start(offset)
    }

    /// The same, for deletions that were permitted before they reached this crate.
    pub(super) fn advance_start(&mut self, offset: Offset) -> bool {
        {
            let mut view = self.shared.view();
            if offset <= view.log_start_offset || offset > view.log_end_offset {
                return false;
            }
            view.log_start_offset = offset;
        }
        self.note_start(offset);
        true
    }

    fn note_start(&mut self, start: Offset) {
        if self.shared.view().epochs.truncate_from_start(start) {
            self.epochs_changed = true;
        }
    }

    /// Removes the oldest `count` segments from the view and advances the log start offset.
    fn remove_oldest(&mut self, count: usize) {
        let (gone, start) = {
            let mut view = self.shared.view();
            let gone: Vec<SegmentInfo> = view.segments.change(|all| all.drain(..count).collect());
            for segment in &gone {
                view.damages.forget(segment.base_offset);
            }
            let first = view.segments.first().map(|first| first.base_offset);
            view.log_start_offset = view.log_start_offset.max(first.unwrap_or_default());
            (gone, view.log_start_offset)
        };
        for segment in gone {
            self.shared.handles.forget(segment.base_offset);
        }
        self.note_start(start);
    }

    /// Returns the prefix of segments to delete, each with its reason.
    fn due_for_deletion(
        &mut self,
        limit: Offset,
        retention: Retention,
        now: Timestamp,
    ) -> Result<Vec<(SegmentInfo, DeletionReason)>, StorageError> {
        let (size, log_start_offset) = {
            let mut view = self.shared.view();
            (view.size(), view.log_start_offset)
        };
        let mut excess = retention.bytes.map_or(0, |max| size.saturating_sub(max));
        let mut due = Vec::new();
        // Fetch one segment at a time, since the loop usually stops at the first.
        for at in 0.. {
            let (segment, next) = {
                let view = self.shared.view();
                let next = view.segments.get(at + 1).map(|next| next.base_offset);
                (view.segments.get(at).copied(), next)
            };
            let Some(segment) = segment else { break };
            let end = next.unwrap_or(self.log_end_offset);
            let empty_last = next.is_none() && segment.size == 0;
            if empty_last || end > limit {
                break;
            }
            let reason = if end <= log_start_offset {
                DeletionReason::StartOffset
            } else if excess > 0 && excess >= segment.size {
                DeletionReason::Size
            } else if self.is_expired(&segment, retention, now)?
                && (next.is_none() || self.reader().confirms_max_timestamp(&segment)?)
            {
                DeletionReason::Time
            } else {
                break;
            };
            excess = excess.saturating_sub(segment.size);
            due.push((segment, reason));
        }
        Ok(due)
    }

    pub(super) fn is_expired(
        &mut self,
        segment: &SegmentInfo,
        retention: Retention,
        now: Timestamp,
    ) -> Result<bool, StorageError> {
        let Some(retention_ms) = retention.ms else {
            return Ok(false);
        };
        let mut largest = self.reader().retention_timestamp(segment)?;
        let is_future = largest.is_some_and(|largest| largest > now);
        if is_future && retention.is_local {
            largest = segment.modified;
        } else if largest.is_some_and(|largest| largest.0 > now.0.saturating_add(USUAL_LEAD_MS))
            && !std::mem::replace(&mut self.warned_future_timestamp, true)
        {
            log::warn!(
                "{}: segment {} has a record whose timestamp is in the future, and is retained until retention.ms after that time",
                self.directory().display(),
                segment.base_offset
            );
        }
        Ok(largest.is_some_and(|largest| now.0.saturating_sub(largest.0) > retention_ms))
    }

    /// Renames all files of a segment to `.deleted`. The segment must be out of the view.
    pub(super) fn rename_deleted(
        &mut self,
        segment: &SegmentInfo,
        reason: DeletionReason,
    ) -> Result<DeletedFiles, StorageError> {
        self.rename_kinds(segment, &FileKind::ALL, reason)
    }

    /// Renames the given files of a segment to `.deleted`. The segment must be out of the view.
    /// If there is no space for the longer names, a deletion that cannot wait unlinks the files.
    ///
    /// The rename of the log file is flushed at once. Otherwise a power loss could restore that file
    /// without its transaction index, or without a segment that was deleted later.
    pub(super) fn rename_kinds(
        &mut self,
        segment: &SegmentInfo,
        kinds: &[FileKind],
        reason: DeletionReason,
    ) -> Result<DeletedFiles, StorageError> {
        let mut paths: Vec<PathBuf> = Vec::new();
        let mut renamed: Vec<PathBuf> = Vec::new();
        for kind in kinds {
            let name = FileName::live(segment.base_offset, *kind).to_string();
            let live = self.shared.directory.join(&name);
            let gone = self
                .shared
                .directory
                .join(format!("{name}{DELETED_SUFFIX}"));
            let result = match self.shared.disk.rename(&live, &gone) {
                Err(error) if error.is_out_of_space() && !reason.can_wait() => {
                    self.shared.disk.remove_file(&live)
                }
                result => result,
            };
            let result = result.and_then(|()| {
                paths.push(gone);
                renamed.push(live);
                // The `.swap` file of a compaction already replaces the segment durably.
                if *kind == FileKind::Log && reason != DeletionReason::Compaction {
                    self.shared.disk.sync_dir(&self.shared.directory)?;
                }
                Ok(())
            });
            match result {
                Ok(()) => {}
                Err(error) if error.is_not_found() => {}
                Err(error) => {
                    // A rename can fail on a full disk. Undo the others and leave the segment for
                    // later.
                    for (gone, live) in paths.iter().zip(&renamed) {
                        let back = self.shared.disk.rename(gone, live);
                        if back.is_err() {
                            self.poisoned = true;
                        }
                    }
                    // The log file's rename was flushed, so a power loss would otherwise repeat it.
                    if !paths.is_empty()
                        && self.shared.disk.sync_dir(&self.shared.directory).is_err()
                    {
                        self.poisoned = true;
                    }
                    return self.note_failure(Err(error));
                }
            }
        }
        self.directory_dirty = true;
        Ok(DeletedFiles {
            base_offset: segment.base_offset,
            size: segment.size,
            reason,
            paths,
        })
    }
}
