//! Loads the entries of a segment's offset and time index before its batches are scanned.
//!
//! Entries must increase and point into the log file. The first one that does not is dropped with
//! all that follow. Allocations are bounded by the size of the log file, however large an index
//! file is.

use std::collections::VecDeque;

use crate::StorageError;
use crate::disk::OpenMode;
use crate::index_file::IndexEntry;
use crate::offset_index::OffsetEntry;
use crate::segment::names::FileKind;
use crate::time_index::TimeEntry;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::{BatchHeader, HEADER_SIZE};

use super::context::RecoveryContext;
use super::inventory::SegmentFiles;

/// The plausible entries of both index files.
#[derive(Debug, Default)]
pub(super) struct ExistingIndexes {
    pub(super) offsets: VecDeque<OffsetEntry>,
    pub(super) times: VecDeque<TimeEntry>,
    /// Whether any entry was invalid.
    pub(super) was_wrong: bool,
}

impl ExistingIndexes {
    /// Reads both index files. A missing file has no entries.
    pub(super) fn read(
        context: &RecoveryContext<'_>,
        base_offset: Offset,
        found: &SegmentFiles,
    ) -> Result<ExistingIndexes, StorageError> {
        let mut existing = ExistingIndexes::default();
        // There is at most one entry per batch.
        let entries_max = found.length / HEADER_SIZE as u64;
        let offsets = (FileKind::OffsetIndex, found.offset_index);
        match read(context, base_offset, offsets, entries_max)? {
            Some(entries) => existing.take_offsets(entries, base_offset, found.length),
            None => existing.was_wrong = true,
        }
        let times = (FileKind::TimeIndex, found.time_index);
        match read(context, base_offset, times, entries_max)? {
            Some(entries) => existing.take_times(entries, base_offset),
            None => existing.was_wrong = true,
        }
        Ok(existing)
    }

    fn take_offsets(&mut self, entries: Vec<OffsetEntry>, base_offset: Offset, length: u64) {
        let mut before: Option<OffsetEntry> = None;
        for entry in entries {
            let rises = before.is_none_or(|before| {
                entry.offset > before.offset && entry.position > before.position
            });
            if !rises || entry.offset < base_offset || u64::from(entry.position) >= length {
                self.was_wrong = true;
                return;
            }
            before = Some(entry);
            self.offsets.push_back(entry);
        }
    }

    fn take_times(&mut self, entries: Vec<TimeEntry>, base_offset: Offset) {
        let mut before: Option<TimeEntry> = None;
        for entry in entries {
            let rises = before.is_none_or(|before| {
                entry.offset > before.offset && entry.timestamp > before.timestamp
            });
            if !rises || entry.offset < base_offset || entry.timestamp < Timestamp(0) {
                self.was_wrong = true;
                return;
            }
            before = Some(entry);
            self.times.push_back(entry);
        }
    }

    /// Whether the first time entry is right, if it refers to the segment's first batch. An entry
    /// that a power loss has zeroed refers to that batch, and no earlier entry contradicts it.
    pub(super) fn agrees_with_first(&self, batch: &BatchHeader) -> bool {
        self.times.front().is_none_or(|entry| {
            entry.offset > batch.last_offset() || entry.timestamp == batch.max_timestamp
        })
    }

    /// Removes and returns the entries up to and including `offset`.
    pub(super) fn take_upto(&mut self, offset: Offset) -> (Vec<OffsetEntry>, Vec<TimeEntry>) {
        let offsets = self.offsets.partition_point(|entry| entry.offset <= offset);
        let times = self.times.partition_point(|entry| entry.offset <= offset);
        (
            self.offsets.drain(..offsets).collect(),
            self.times.drain(..times).collect(),
        )
    }

    /// Returns the last offset index entry at or below `offset` that the time index also covers.
    pub(super) fn complete_upto(&self, offset: Offset) -> Option<OffsetEntry> {
        // A later time entry proves nothing, because it may be that of a lost batch.
        let flushed = self.times.partition_point(|entry| entry.offset <= offset);
        let limit = self.times.get(flushed.checked_sub(1)?)?.offset;
        let above = self.offsets.partition_point(|entry| entry.offset <= limit);
        let entry = *self.offsets.get(above.checked_sub(1)?)?;
        // After a full disk has emptied the time index, it lacks its earliest entries.
        (self.times.front()?.offset <= entry.offset).then_some(entry)
    }
}

/// Reads an index file of `length` bytes. Returns `None` if it has more than `entries_max` entries.
fn read<const SIZE: usize, E: IndexEntry<SIZE>>(
    context: &RecoveryContext<'_>,
    base_offset: Offset,
    (kind, length): (FileKind, Option<u64>),
    entries_max: u64,
) -> Result<Option<Vec<E>>, StorageError> {
    let entries = length.unwrap_or(0) / SIZE as u64;
    if entries == 0 {
        return Ok(Some(Vec::new()));
    }
    let entries = u32::try_from(entries).unwrap_or(u32::MAX);
    let file = context
        .disk
        .open(&context.path(base_offset, kind), OpenMode::Read)?;
    let entries = E::entries_in_use(&*file, entries)?;
    if u64::from(entries) > entries_max {
        return Ok(None);
    }
    E::read_entries(&*file, entries, base_offset).map(Some)
}
