//! Swaps a compacted segment in for the segments it was built from.
//!
//! The writer calls this for each [`Replacement`]. The steps follow Kafka's
//! `LocalLog.replaceSegments`:
//!
//! 1. The new files are renamed to `.swap` and flushed. From here on, recovery completes the swap.
//! 2. Readers switch to the new segment, through pinned handles.
//! 3. The old files are renamed to `.deleted`, and the directory is flushed.
//! 4. The new files get their final names, and the directory is flushed.
//!
//! At every step the directory holds either all the old data or all the new data.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::StorageError;
use crate::cleaner::segment_writer::{CleanedSegment, KINDS};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, Stage};
use milena_wire::model::Offset;

use super::retention::DeletionReason;
use super::{DeletedFiles, Log};

/// Identifies a compaction round, so that the output of a stale one is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoundId {
    /// Incremented by each truncation.
    pub(super) generation: u64,
    /// Incremented by each round.
    pub(super) round: u64,
}

/// A compacted segment, written and flushed as `.cleaned` files. Dropping it deletes the files.
#[derive(Debug)]
pub struct Replacement {
    new: CleanedSegment,
    old: Vec<SegmentInfo>,
    identity: RoundId,
    in_place: bool,
    /// Set if this is dropped without being installed.
    refused: Arc<AtomicBool>,
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.in_place {
            self.refused.store(true, Ordering::Release);
        }
    }
}

impl Replacement {
    pub(super) fn new(
        new: CleanedSegment,
        old: Vec<SegmentInfo>,
        identity: RoundId,
        refused: Arc<AtomicBool>,
    ) -> Replacement {
        Replacement {
            new,
            old,
            identity,
            in_place: false,
            refused,
        }
    }

    /// Returns the base offset of the new segment.
    pub fn base_offset(&self) -> Offset {
        self.new.info.base_offset
    }

    /// Returns the number of segments being replaced.
    pub fn segments(&self) -> usize {
        self.old.len()
    }

    /// Returns the total size of the old segments and the size of the new one.
    pub fn bytes(&self) -> (u64, u64) {
        let old = self.old.iter().map(|segment| segment.size).sum();
        (old, self.new.info.size)
    }
}

impl Log {
    /// Installs a compacted segment and returns the old segments' files, to be unlinked later. If
    /// the old segments have changed, discards the replacement and returns an empty list. Blocks on
    /// the device, so call it on a disk thread.
    ///
    /// # Errors
    /// Fails if a file cannot be renamed. If the first step runs out of space, the log is
    /// unchanged. Otherwise the next startup completes or rolls back the swap.
    pub fn replace_segments(
        &mut self,
        mut replacement: Replacement,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        if !self.is_replaceable(&replacement) {
            log::info!(
                "{}: discarding the compacted segment {}, because the log changed during cleaning",
                self.directory().display(),
                replacement.base_offset()
            );
            return Ok(Vec::new());
        }
        self.leave_journal()?;
        // The new segment has every record that is retained. Recovery accepts its gaps only below the
        // recovery point.
        let last = replacement.old.last().map(|segment| segment.base_offset);
        assert!(
            last.is_some_and(|last| last < self.recovery_point),
            "segment {last:?} would be replaced above the recovery point {}",
            self.recovery_point
        );
        let begun = self.begin_swap(&mut replacement);
        self.note_failure(begun)?;
        replacement.in_place = true;
        self.publish_replacement(&replacement);
        let ended = self.end_swap(&replacement);
        self.note_interruption(ended)
    }

    /// Returns whether the old segments are unchanged since the cleaner read them.
    fn is_replaceable(&self, replacement: &Replacement) -> bool {
        let view = self.shared.view();
        let at = view.segments.position_of(replacement.base_offset());
        let there = at.and_then(|at| view.segments.get(at..at + replacement.old.len()));
        // The active segment is never replaced.
        let closed = at.is_some_and(|at| at + replacement.old.len() < view.segments.len());
        let same = |(known, old): (&SegmentInfo, &SegmentInfo)| {
            (known.base_offset, known.size) == (old.base_offset, old.size)
        };
        self.identity() == replacement.identity
            && closed
            && there.is_some_and(|there| there.iter().zip(&replacement.old).all(same))
    }

    /// Renames the new files to `.swap`, which commits the replacement.
    fn begin_swap(&mut self, replacement: &mut Replacement) -> Result<(), StorageError> {
        let files = &mut replacement.new.files;
        let disk = &self.shared.disk;
        for (done, kind) in KINDS.into_iter().enumerate() {
            let renamed = disk.rename(
                &files.path(kind, Stage::Cleaned),
                &files.path(kind, Stage::Swap),
            );
            if let Err(error) = renamed {
                // The swap is not committed while any file is still named `.cleaned`.
                for kind in KINDS.into_iter().take(done) {
                    disk.remove_file(&files.path(kind, Stage::Swap))?;
                }
                disk.sync_dir(&self.shared.directory)?;
                return Err(error);
            }
        }
        files.keep();
        disk.sync_dir(&self.shared.directory)
    }

    /// Replaces the old segments with the new one in the readers' view.
    fn publish_replacement(&mut self, replacement: &Replacement) {
        let new = &replacement.new;
        let mut view = self.shared.view();
        let first = new.info.base_offset;
        let count = replacement.old.len();
        let Some(at) = view.segments.position_of(first) else {
            return;
        };
        view.segments
            .change(|segments| drop(segments.splice(at..at + count, [new.info])));
        view.replacements += 1;
        // Invalidate running inspections of the old segments.
        view.inspection_generation += 1;
        view.tail.clear_read_hints();
        for old in &replacement.old {
            view.damages.forget(old.base_offset);
            self.shared.handles.forget(old.base_offset);
        }
        self.shared.handles.pin(first, new.open.clone());
    }

    /// Renames the old files to `.deleted`, then gives the new files their final names.
    fn end_swap(&mut self, replacement: &Replacement) -> Result<Vec<DeletedFiles>, StorageError> {
        self.directory_dirty = true;
        let directory = self.shared.directory.clone();
        let mut deleted = Vec::new();
        for old in &replacement.old {
            // Keep the producer snapshot at the first base offset, where the new segment starts.
            let kinds = if old.base_offset == replacement.base_offset() {
                &FileKind::ALL[..4]
            } else {
                &FileKind::ALL[..]
            };
            deleted.push(self.rename_kinds(old, kinds, DeletionReason::Compaction)?);
        }
        let disk = &self.shared.disk;
        disk.sync_dir(&directory)?;
        let files = &replacement.new.files;
        for kind in KINDS.into_iter().rev() {
            let live = files.path(kind, Stage::Live);
            disk.rename(&files.path(kind, Stage::Swap), &live)?;
            if kind == FileKind::TransactionIndex && !replacement.new.info.has_aborted {
                disk.remove_file(&live)?;
            }
        }
        disk.sync_dir(&directory)?;
        self.shared.handles.unpin();
        Ok(deleted)
    }
}
