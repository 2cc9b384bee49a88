//! Builds a segment's offset and time index from its batches, as appends would have.
//!
//! Existing entries are kept as long as they match the batches, so a correct index is not
//! rewritten.

use crate::LogConfig;
use crate::StorageError;
use crate::disk::OpenMode;
use crate::index_file::IndexEntry;
use crate::offset_index::{self, OffsetEntry};
use crate::segment::names::FileKind;
use crate::segment::scan::Located;
use crate::time_index::{self, TimeEntry};
use milena_wire::model::{Offset, Timestamp};

use super::context::RecoveryContext;
use super::existing_indexes::ExistingIndexes;

/// Returns the placeholder maximum of a segment without timestamps.
pub(super) fn no_timestamp(base_offset: Offset) -> TimeEntry {
    TimeEntry {
        timestamp: Timestamp::NONE,
        offset: base_offset,
    }
}

/// Returns `max`, or the batch's entry if its timestamp is larger.
pub(crate) fn later(max: TimeEntry, located: &Located) -> TimeEntry {
    if located.header.max_timestamp <= max.timestamp {
        return max;
    }
    TimeEntry {
        timestamp: located.header.max_timestamp,
        offset: located.header.last_offset(),
    }
}

/// Builds both indexes of a segment from a sequence of batches.
pub(crate) struct IndexBuilder {
    base_offset: Offset,
    interval: u64,
    offsets_max: usize,
    times_max: usize,
    indexed: u64,
    /// The position after the last batch.
    end: u64,
    pub(super) max: TimeEntry,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    /// Entries from the files that have not been matched to a batch yet.
    existing: ExistingIndexes,
    /// New entries that are used only if the next existing entry never matches a batch.
    fallback: (Vec<OffsetEntry>, Vec<TimeEntry>),
    /// Whether the files had invalid entries.
    pub(super) was_wrong: bool,
}

impl IndexBuilder {
    /// Starts at the first batch, with the entries read from the index files.
    pub(super) fn new(
        config: &LogConfig,
        base_offset: Offset,
        existing: ExistingIndexes,
    ) -> IndexBuilder {
        let bytes_max = config.index_bytes_max as usize;
        IndexBuilder {
            base_offset,
            interval: config.index_interval_bytes,
            offsets_max: bytes_max / offset_index::ENTRY_SIZE,
            // Reserve one entry for the final timestamp written when the segment is closed.
            times_max: (bytes_max / time_index::ENTRY_SIZE).saturating_sub(1),
            indexed: 0,
            end: 0,
            max: no_timestamp(base_offset),
            offsets: Vec::new(),
            times: Vec::new(),
            fallback: (Vec::new(), Vec::new()),
            was_wrong: existing.was_wrong,
            existing,
        }
    }

    /// Starts with no existing entries, for a new segment.
    pub(crate) fn for_new(config: &LogConfig, base_offset: Offset) -> IndexBuilder {
        IndexBuilder::new(config, base_offset, ExistingIndexes::default())
    }

    /// Starts after the batch `indexed` and trusts all entries up to it.
    pub(super) fn behind(
        config: &LogConfig,
        base_offset: Offset,
        mut existing: ExistingIndexes,
        indexed: &Located,
    ) -> IndexBuilder {
        let (offsets, times) = existing.take_upto(indexed.header.last_offset());
        IndexBuilder {
            indexed: indexed.position,
            end: indexed.end(),
            max: times.last().copied().unwrap_or(no_timestamp(base_offset)),
            offsets,
            times,
            ..IndexBuilder::new(config, base_offset, existing)
        }
    }

    /// Indexes the next batch.
    pub(crate) fn add(&mut self, located: &Located) {
        self.max = later(self.max, located);
        self.end = located.end();
        self.keep_time(located);
        let Ok(position) = u32::try_from(located.position) else {
            return;
        };
        let entry = OffsetEntry {
            offset: located.header.last_offset(),
            position,
        };
        let kept = self.keep_offset(entry);
        let entries = self.offsets.len() + self.fallback.0.len();
        let is_due = located.position - self.indexed > self.interval && entries < self.offsets_max;
        if !kept && !is_due {
            return;
        }
        self.indexed = located.position;
        if !kept {
            if self.existing.offsets.is_empty() {
                self.offsets.push(entry);
            } else {
                self.fallback.0.push(entry);
            }
        }
        if self.times.len() + self.fallback.1.len() < self.times_max {
            self.push_time();
        }
    }

    /// Keeps the next existing offset entry if it equals `entry`, and returns whether it did.
    fn keep_offset(&mut self, entry: OffsetEntry) -> bool {
        let next = self.existing.offsets.front();
        let Some(next) = next.filter(|next| next.position <= entry.position) else {
            return false;
        };
        if *next == entry {
            self.existing.offsets.pop_front();
            self.fallback.0.clear();
            self.offsets.push(entry);
            return true;
        }
        self.was_wrong = true;
        self.existing.offsets.clear();
        self.offsets.append(&mut self.fallback.0);
        false
    }

    /// Keeps the next existing time entry if it matches the batch.
    fn keep_time(&mut self, located: &Located) {
        let next = self.existing.times.front().copied();
        let last_offset = located.header.last_offset();
        let Some(next) = next.filter(|next| next.offset <= last_offset) else {
            return;
        };
        let matches_batch = next.offset >= located.header.base_offset
            && next.timestamp == located.header.max_timestamp
            && next.timestamp == self.max.timestamp;
        if matches_batch {
            self.existing.times.pop_front();
            self.fallback.1.clear();
            self.times.push(next);
        } else {
            self.was_wrong = true;
            self.existing.times.clear();
            self.times.append(&mut self.fallback.1);
        }
    }

    fn push_time(&mut self) {
        let last = self.fallback.1.last().or(self.times.last());
        let last = last.map_or(Timestamp::NONE, |last| last.timestamp);
        if self.max.timestamp > last {
            if self.existing.times.is_empty() {
                self.times.push(self.max);
            } else {
                self.fallback.1.push(self.max);
            }
        }
    }

    /// Ends the time index with the segment's largest timestamp and returns its last entry.
    /// Existing entries that matched no batch are dropped.
    pub(crate) fn finish(&mut self) -> Option<TimeEntry> {
        self.existing = ExistingIndexes::default();
        self.offsets.append(&mut self.fallback.0);
        self.times.append(&mut self.fallback.1);
        self.push_time();
        self.times.last().copied()
    }

    pub(crate) fn offsets(&self) -> &[OffsetEntry] {
        &self.offsets
    }

    pub(crate) fn times(&self) -> &[TimeEntry] {
        &self.times
    }

    /// Returns the largest timestamp of the batches added so far.
    pub(crate) fn max(&self) -> TimeEntry {
        self.max
    }

    /// Returns the last of the first `entries` time index entries.
    pub(super) fn time_entry_before(&self, entries: u32) -> Option<TimeEntry> {
        let at = (entries as usize).checked_sub(1)?;
        self.times.get(at).copied()
    }

    /// Writes both files and returns their entry counts. A matching prefix is not rewritten, so a
    /// full disk does not destroy a valid index.
    pub(super) fn write(
        &self,
        context: &RecoveryContext<'_>,
        sync: bool,
    ) -> Result<(u32, u32), StorageError> {
        let base = self.base_offset;
        let file = context
            .disk
            .open(&context.path(base, FileKind::OffsetIndex), OpenMode::Read);
        let verified = file
            .ok()
            .and_then(|it| offset_index::read_verified(&*it, base, self.end));
        // Rebuilding it would confirm a damaged base offset.
        let verified = verified.filter(|all| {
            all.last()
                .is_some_and(|it| u64::from(it.position) < self.end)
        });
        let offsets = verified.as_ref().map_or(&*self.offsets, |all| &all[1..]);
        let offset_entries = write(context, base, FileKind::OffsetIndex, offsets, sync)?;
        let time_entries = write(context, base, FileKind::TimeIndex, &self.times, sync)?;
        Ok((offset_entries, time_entries))
    }
}

/// Writes `entries` to an index file and returns how many it holds, which is fewer on a full disk.
fn write<const SIZE: usize, E: IndexEntry<SIZE>>(
    context: &RecoveryContext<'_>,
    base_offset: Offset,
    kind: FileKind,
    entries: &[E],
    sync: bool,
) -> Result<u32, StorageError> {
    let bytes = E::encode_entries(base_offset, entries);
    let count = |bytes: usize| u32::try_from(bytes / SIZE).unwrap_or(u32::MAX);
    let file = context
        .disk
        .open(&context.path(base_offset, kind), OpenMode::Create)?;
    let length = usize::try_from(file.length()?).unwrap_or(usize::MAX);
    let mut existing = vec![0; length.min(bytes.len())];
    file.read_exact_at(&mut existing, 0)?;
    let same = existing
        .iter()
        .zip(&bytes)
        .take_while(|(a, b)| a == b)
        .count();
    let same = same - same % SIZE;
    if length == same && same == bytes.len() {
        return Ok(count(same));
    }
    if length > same {
        file.truncate(same as u64)?;
    }
    let rest = [std::io::IoSlice::new(&bytes[same..])];
    match file.write_at(&rest, same as u64) {
        Ok(()) => {}
        Err(error) if error.is_out_of_space() => {
            // A log must open on a full disk. A shorter offset index only makes reads slower, but
            // the last entry of a time index counts as the segment's largest timestamp.
            log::warn!("cannot complete {}: {error}", file.path().display());
            let kept = if kind == FileKind::TimeIndex { 0 } else { same };
            file.truncate(kept as u64)?;
            file.sync_data()?;
            return Ok(count(kept));
        }
        Err(error) => return Err(error),
    }
    if sync {
        // The segment is below the recovery point, so no later flush or scan covers this file.
        file.sync_data()?;
    }
    Ok(count(bytes.len()))
}
