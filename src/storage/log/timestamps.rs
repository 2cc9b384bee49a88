//! Index lookups on a log: offsets by timestamp for ListOffsets (KIP-79, KIP-734), and aborted
//! transactions for `read_committed` fetches.
//!
//! These read files, so callers run them on a disk thread.

use crate::StorageError;
use crate::index_file::IndexEntry;
use crate::offset_index::OffsetEntry;
use crate::recovery::later;
use crate::scrub::damage::Damage;
use crate::segment::SegmentInfo;
use crate::segment::list::TimestampLookup;
use crate::segment::names::{FileKind, FileName};
use crate::segment::scan::Located;
use crate::segment::search::SegmentSearch;
use crate::time_index::{self, TimeEntry};
use crate::transaction_index::summary::Summary;
use crate::transaction_index::{AbortedTransaction, TransactionIndex};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{Scratch, records};

use super::LogReader;
use super::damaged_ranges::IntactRange;
use super::view::View;

/// A safety limit for corrupt data. The real decompression limit was enforced on append.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// The number of attempts of a lookup that races with segment replacements.
const ATTEMPTS: usize = 10;

/// The result of a timestamp lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The record's offset.
    pub offset: Offset,
    /// The leader epoch in which the record was written.
    pub leader_epoch: LeaderEpoch,
}

impl LogReader {
    /// Returns the first record with a timestamp of at least `target`. Reads the matching segment,
    /// and once each older segment whose largest timestamp is not loaded yet.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        self.follow(|reader| reader.retry_if_replaced(|| reader.find_timestamp(target)))
    }

    fn find_timestamp(&self, target: Timestamp) -> Result<Option<TimestampedOffset>, StorageError> {
        let mut behind = None;
        loop {
            let (found, start) = self.resolve_segment(|view| {
                let start = view.segment_at(view.log_start_offset).unwrap_or(0);
                let next = behind.map_or(0, |base| {
                    view.segments.partition_point(|s| s.base_offset <= base)
                });
                view.segments.first_reaching(start.max(next), target)
            })?;
            let Some(segment) = found else {
                return Ok(None);
            };
            if let Some(found) = self.find_in_segment(&segment, target, start)? {
                return Ok(Some(found));
            }
            behind = Some(segment.base_offset);
        }
    }

    /// Returns the first record with the log's largest timestamp (KIP-734).
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn max_timestamp(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        self.follow(|reader| reader.retry_if_replaced(|| reader.find_max_timestamp()))
    }

    fn find_max_timestamp(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        let (found, start) = self.resolve_segment(|view| view.segments.with_largest())?;
        let Some(segment) = found else {
            return Ok(None);
        };
        match self.max_timestamp_of(&segment)? {
            entry if entry.timestamp >= Timestamp(0) => {
                self.find_in_segment(&segment, entry.timestamp, start)
            }
            _ => Ok(None),
        }
    }

    /// Returns the aborted transactions that overlap `from..upper`.
    ///
    /// # Errors
    /// Fails if a transaction index cannot be read.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upper: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.follow(|reader| reader.retry_if_replaced(|| reader.find_aborted(from, upper)))
    }

    fn find_aborted(
        &self,
        from: Offset,
        upper: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        // Retention shifts the positions of segments, so progress is kept as a base offset.
        let mut searched: Option<Offset> = None;
        let mut found = Vec::new();
        loop {
            let next = {
                let mut view = self.shared.view();
                let at = match searched {
                    Some(base) => view.segments.partition_point(|it| it.base_offset <= base),
                    None => view.segment_at(from).unwrap_or(0),
                };
                view.segments.next_with_aborted(at)
            };
            let Some((_, segment)) = next else {
                return Ok(found);
            };
            if self.collect_aborted(segment.base_offset, from, upper, &mut found)? {
                return Ok(found);
            }
            searched = Some(segment.base_offset);
        }
    }

    /// Like [`TransactionIndex::collect`]. It reads the whole index only if it has no valid summary.
    fn collect_aborted(
        &self,
        segment: Offset,
        from: Offset,
        upper: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, StorageError> {
        let shared = &self.shared;
        let lookup = shared
            .view()
            .abort_summaries()
            .get(segment)
            .map(|it| it.plan(from, upper));
        if let Some(lookup) = lookup {
            let path = shared.path(segment, FileKind::TransactionIndex);
            if let Some(entries) = lookup.read(&*shared.disk, &path)? {
                found.extend(entries);
                return Ok(lookup.is_last);
            }
            shared.view().abort_summaries().invalidate(segment);
        }
        let version = shared.view().abort_summaries().version();
        let index = self.transaction_index(segment);
        if let Err(StorageError::Corrupt { .. }) = index {
            shared.suspect(segment);
        }
        let index = index?;
        if index.file().is_some() {
            let summary = Summary::of(index.entries());
            shared
                .view()
                .abort_summaries()
                .insert(segment, summary, version);
        }
        Ok(index.collect(from, upper, found))
    }

    fn transaction_index(&self, base_offset: Offset) -> Result<TransactionIndex, StorageError> {
        let kind = FileKind::TransactionIndex;
        let name = FileName::live(base_offset, kind).to_string();
        let path = self.shared.directory.join(name);
        let Some(pinned) = self.shared.handles.pinned(base_offset, kind) else {
            let disk = &*self.shared.disk;
            let index = TransactionIndex::open(disk, path.clone(), base_offset)?;
            if index.file().is_some() || !self.shared.lacks_transaction_index(base_offset)? {
                return Ok(index);
            }
            // The directory of a deleted or moved log has been renamed.
            return Err(if disk.exists(&self.shared.directory)? {
                StorageError::corrupt(&path, "it is missing")
            } else {
                StorageError::NotFound { path }
            });
        };
        let length = usize::try_from(pinned.length()?).unwrap_or(usize::MAX);
        // The size needs no limit: this process wrote the file from entries held in memory.
        let mut bytes = vec![0; length];
        pinned.read_exact_at(&mut bytes, 0)?;
        TransactionIndex::of_bytes(&bytes, path, base_offset)
    }

    /// Runs a lookup, and retries it if segments were replaced or deleted while it ran.
    fn retry_if_replaced<T>(
        &self,
        look: impl Fn() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut attempt = 1;
        loop {
            let before = self.shared.view().replacements;
            let result = look();
            let same = self.shared.view().replacements == before;
            match result {
                Err(error) if error.is_not_found() && attempt < ATTEMPTS => {}
                result if same => return result,
                Ok(_) if attempt >= ATTEMPTS => {
                    let path = self.shared.directory.clone();
                    return Err(StorageError::NotFound { path });
                }
                Err(error) if attempt >= ATTEMPTS => return Err(error),
                _ => {}
            }
            attempt += 1;
        }
    }

    /// Repeats a segment query, loading unknown largest timestamps, until it has a result. Also
    /// returns the log start offset.
    fn resolve_segment(
        &self,
        query: impl Fn(&mut View) -> TimestampLookup,
    ) -> Result<(Option<SegmentInfo>, Offset), StorageError> {
        loop {
            let (result, start) = {
                let mut view = self.shared.view();
                (query(&mut view), view.log_start_offset)
            };
            match result {
                TimestampLookup::Segment(found) => return Ok((Some(found), start)),
                TimestampLookup::None => return Ok((None, start)),
                TimestampLookup::Unknown(segment) => match self.max_timestamp_of(&segment) {
                    // The segment was deleted concurrently.
                    Err(error) if error.is_not_found() && !self.has(&segment) => {}
                    known => drop(known?),
                },
            }
        }
    }

    fn has(&self, segment: &SegmentInfo) -> bool {
        let view = self.shared.view();
        view.segments.position_of(segment.base_offset).is_some()
    }

    /// Returns a segment's largest timestamp, or -1 if it has none. Loads and caches it if needed.
    pub(super) fn max_timestamp_of(
        &self,
        segment: &SegmentInfo,
    ) -> Result<TimeEntry, StorageError> {
        if let Some(known) = segment.max_timestamp {
            return Ok(known);
        }
        let entry = self.read_max_timestamp(segment)?;
        let base_offset = segment.base_offset;
        self.shared.view().segments.note_maximum(base_offset, entry);
        Ok(entry)
    }

    /// Whether the largest timestamp of a closed segment matches its batch. If not, the time index
    /// is rebuilt. A segment with damaged batches cannot be checked, and passes.
    pub(super) fn confirms_max_timestamp(
        &self,
        segment: &SegmentInfo,
    ) -> Result<bool, StorageError> {
        let max = self.max_timestamp_of(segment)?;
        let is_damaged = self.shared.view().damages.touch(segment.base_offset);
        Ok(is_damaged
            || max.timestamp < Timestamp(0)
            || self.verified_offset(segment, &[], Some(max))?.is_some())
    }

    /// Reads the last time index entry, or scans the batch headers if that entry is missing or
    /// invalid.
    fn read_max_timestamp(&self, segment: &SegmentInfo) -> Result<TimeEntry, StorageError> {
        let base = segment.base_offset;
        let last = match self.shared.handle(base, FileKind::TimeIndex) {
            Ok(index) => TimeEntry::last_entry(&*index, segment.time_entries, base),
            Err(error) => Err(error),
        };
        let next = {
            let view = self.shared.view();
            let at = view.segments.partition_point(|s| s.base_offset <= base);
            let next = view.segments.get(at).map(|next| next.base_offset);
            next.unwrap_or(view.log_end_offset)
        };
        match last {
            Ok(Some(last)) if last.timestamp >= Timestamp(0) && last.offset < next => {
                return Ok(last);
            }
            Ok(_) | Err(StorageError::Corrupt { .. } | StorageError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        let search = self
            .shared
            .search(*segment, Vec::new(), &IntactRange::WHOLE)?;
        let max = self.largest_of(&search);
        if let Err(StorageError::Corrupt { .. }) = max {
            self.shared.suspect(base);
        }
        max
    }

    /// Finds a segment's largest timestamp by scanning its batch headers.
    fn largest_of(&self, search: &SegmentSearch) -> Result<TimeEntry, StorageError> {
        let base = search.info.base_offset;
        let timeless = TimeEntry {
            timestamp: Timestamp::NONE,
            offset: base,
        };
        let mut scan = search.scan(0);
        match scan.next()? {
            Some(first) if first.header.max_timestamp >= Timestamp(0) => scan.rewind_to(&first),
            // Without timestamps there is nothing to index.
            _ => return Ok(timeless),
        }
        self.shared
            .suspects
            .note(base, "the time index lacks its final entry");
        let mut max = timeless;
        while let Some(located) = scan.next()? {
            max = later(max, &located);
        }
        Ok(max)
    }

    /// Returns a segment's first record at or after `start` with a timestamp of at least `target`.
    fn find_in_segment(
        &self,
        segment: &SegmentInfo,
        target: Timestamp,
        start: Offset,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let base = segment.base_offset;
        let (pending, pending_time) = {
            let view = self.shared.view();
            match view.segments.last() {
                Some(last) if last.base_offset == base => {
                    let times = &view.tail.pending_times;
                    let below = times.partition_point(|entry| entry.timestamp <= target);
                    let entry = below.checked_sub(1).and_then(|at| times.get(at));
                    (view.tail.pending_offsets.clone(), entry.copied())
                }
                _ => (Vec::new(), None),
            }
        };
        let floor = match pending_time {
            Some(entry) => Some(entry),
            None => self.floor_in_file(segment, target)?,
        };
        let from = self.verified_offset(segment, &pending, floor)?;
        let from = from.unwrap_or(base).max(start);
        let intact_range = self.shared.view().damages.intact_range(base, from);
        let intact_range = intact_range.map_err(|damage| self.damaged(&damage))?;
        let search = self.shared.search(*segment, pending, &intact_range)?;
        let found = scan_for(&search, from, target, start);
        match (found, intact_range.ends_at) {
            (Err(error @ StorageError::Corrupt { .. }), _) => {
                self.shared.suspect(base);
                Err(error)
            }
            // The match may be in the damaged range, and returning a later record would hide it.
            (Ok(None), Some(damage)) => Err(self.damaged(&damage)),
            (found, _) => found,
        }
    }

    /// Searches the time index file. An unreadable index makes the lookup slower but does not fail
    /// it.
    fn floor_in_file(
        &self,
        segment: &SegmentInfo,
        target: Timestamp,
    ) -> Result<Option<TimeEntry>, StorageError> {
        if segment.time_entries == 0 {
            return Ok(None);
        }
        let base = segment.base_offset;
        let index = self.shared.handle(base, FileKind::TimeIndex);
        let floor = index.and_then(|index| {
            time_index::floor_by_timestamp(&*index, segment.time_entries, base, target)
        });
        match floor {
            Err(error @ (StorageError::Corrupt { .. } | StorageError::NotFound { .. })) => {
                self.shared.suspects.note(base, &error.to_string());
                Ok(None)
            }
            floor => floor,
        }
    }

    /// Returns the offset of a time index entry if the batch at that offset confirms it.
    fn verified_offset(
        &self,
        segment: &SegmentInfo,
        pending: &[OffsetEntry],
        entry: Option<TimeEntry>,
    ) -> Result<Option<Offset>, StorageError> {
        let Some(entry) = entry else {
            return Ok(None);
        };
        let base = segment.base_offset;
        let Ok(intact_range) = self.shared.view().damages.intact_range(base, entry.offset) else {
            return Ok(None);
        };
        let search = self
            .shared
            .search(*segment, pending.to_vec(), &intact_range)?;
        let batch = match search.batch_reaching(entry.offset) {
            Err(StorageError::Corrupt { .. }) => None,
            batch => batch?,
        };
        let same = batch.is_some_and(|batch| {
            batch.header.base_offset <= entry.offset
                && batch.header.max_timestamp == entry.timestamp
        });
        if !same {
            let why = "a time index entry does not match the timestamp of its batch";
            self.shared.suspects.note(base, why);
        }
        Ok(same.then_some(entry.offset))
    }

    fn damaged(&self, damage: &Damage) -> StorageError {
        StorageError::corrupt(&self.shared.directory, damage.to_string())
    }
}

/// Scans from the batch containing `from` for the first record with a timestamp of at least
/// `target`.
fn scan_for(
    search: &SegmentSearch,
    from: Offset,
    target: Timestamp,
    start: Offset,
) -> Result<Option<TimestampedOffset>, StorageError> {
    let Some(first) = search.batch_reaching(from)? else {
        return Ok(None);
    };
    let mut scan = search.scan(first.position);
    while let Some(located) = scan.next()? {
        if located.header.max_timestamp < target {
            continue;
        }
        if let Some(found) = find_in_batch(search, &located, target, start)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn find_in_batch(
    search: &SegmentSearch,
    located: &Located,
    target: Timestamp,
    start: Offset,
) -> Result<Option<TimestampedOffset>, StorageError> {
    let header = &located.header;
    let found = |timestamp, offset| TimestampedOffset {
        timestamp,
        offset,
        leader_epoch: header.partition_leader_epoch,
    };
    let damaged = |error: &dyn std::fmt::Display| {
        StorageError::corrupt(
            search.log.path(),
            format!("the batch at offset {}: {error}", header.base_offset),
        )
    };
    // The size was checked against the file by the scan that found the batch.
    let mut bytes = vec![0; header.size()];
    search.log.read_exact_at(&mut bytes, located.position)?;
    let mut scratch = Scratch::new();
    let mut reader = records(header, &bytes, DECOMPRESSED_BYTES_MAX, &mut scratch)
        .map_err(|error| damaged(&error))?;
    while let Some(record) = reader.next().map_err(|error| damaged(&error))? {
        let offset = header.base_offset + i64::from(record.offset_delta);
        let timestamp = header.record_timestamp(record.timestamp_delta);
        if timestamp >= target && offset >= start {
            return Ok(Some(found(timestamp, offset)));
        }
    }
    Ok(None)
}
