//! Finds batches in one segment by offset or by position.
//!
//! The offset index gives a nearby batch, and a header scan from there finds the exact one. If an
//! index entry does not point at the batch it names, the search falls back to scanning without it.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::offset_index::{self, OffsetEntry};
use milena_wire::model::Offset;

use super::SegmentInfo;
use super::scan::{HeaderScan, Located};
use super::suspect_indexes::SuspectIndexes;

/// A position between two batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) position: u64,
    /// The offset of the data that follows.
    pub(crate) next_offset: Offset,
}

/// A reader's snapshot of one segment.
#[derive(Debug)]
pub(crate) struct SegmentSearch {
    pub(crate) info: SegmentInfo,
    pub(crate) log: Arc<dyn DiskFile>,
    /// The offset index, if it has entries.
    pub(crate) index: Option<Arc<dyn DiskFile>>,
    /// Index entries that have not been written yet. Only the active segment has any.
    pub(crate) pending: Vec<OffsetEntry>,
    /// Collects segments with an inconsistent index, so that the writer can rebuild it.
    pub(crate) suspects: Option<Arc<SuspectIndexes>>,
    /// The lowest position to search: the end of a damaged range, or zero.
    pub(crate) begins_at: u64,
}

impl SegmentSearch {
    /// Returns the first batch whose last offset is at least `offset`.
    pub(crate) fn batch_reaching(&self, offset: Offset) -> Result<Option<Located>, StorageError> {
        self.first_from(self.floor_by_offset(offset), |located| {
            located.header.last_offset() >= offset
        })
    }

    /// Returns the position from which [`Self::batch_reaching`] scans for `offset`.
    pub(crate) fn scan_start(&self, offset: Offset) -> Result<u64, StorageError> {
        let scan = self
            .floor_by_offset(offset)
            .map(|entry| self.scan_at(&entry));
        Ok(scan
            .transpose()?
            .flatten()
            .map_or(self.begins_at, |it| it.position()))
    }

    /// Returns the last batch boundary at or before position `limit`, searching from batch `from`.
    pub(crate) fn boundary_before(
        &self,
        from: Located,
        limit: u64,
    ) -> Result<Boundary, StorageError> {
        let floor = self
            .floor_by_position(limit)
            .filter(|entry| u64::from(entry.position) > from.position);
        if let Some(entry) = floor {
            if let Some(scan) = self.scan_at(&entry)? {
                return last_boundary(scan, from, limit);
            }
            self.report_bad_entry(&entry);
        }
        last_boundary(self.scan(from.position), from, limit)
    }

    /// Returns the batch at `position` if it contains `offset`. The position may be a guess.
    pub(crate) fn batch_at(
        &self,
        position: u64,
        offset: Offset,
    ) -> Result<Option<Located>, StorageError> {
        if position < self.begins_at {
            return Ok(None);
        }
        match self.scan(position).next() {
            Ok(found) => Ok(found.filter(|found| {
                (found.header.base_offset..=found.header.last_offset()).contains(&offset)
            })),
            Err(StorageError::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether an intact index shows that `first` is not the first batch that reaches `offset`, or
    /// has other offsets. `None` stands for the end of the segment.
    pub(crate) fn is_contradicted(&self, offset: Offset, first: Option<Located>) -> bool {
        let base_offset = self.info.base_offset;
        let position = first.map_or(self.info.size, |it| it.position);
        let floor = |limit| {
            let first = || self.in_file(|file| Ok(offset_index::first_entry(file, base_offset)));
            self.floor_by_position(limit).or_else(first)
        };
        let mut nearest = floor(position);
        let own = nearest.take_if(|it| u64::from(it.position) == position);
        if own.is_some() {
            nearest = position.checked_sub(1).and_then(floor);
        }
        let is_moved = own
            .zip(first)
            .is_some_and(|(entry, it)| entry.offset != it.header.last_offset());
        let is_intact =
            |file| offset_index::read_verified(file, base_offset, self.info.size).is_some();
        (is_moved || nearest.is_some_and(|it| it.offset >= offset))
            && self.index.as_deref().is_some_and(is_intact)
    }

    /// Starts a scan at an index entry. Returns `None` if the entry does not match the batch there.
    fn scan_at(&self, entry: &OffsetEntry) -> Result<Option<HeaderScan>, StorageError> {
        let mut scan = self.scan(entry.position.into());
        match scan.next() {
            Ok(Some(first)) if first.header.last_offset() == entry.offset => {
                scan.rewind_to(&first);
                Ok(Some(scan))
            }
            Ok(_) | Err(StorageError::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Starts a header scan at `position`.
    pub(crate) fn scan(&self, position: u64) -> HeaderScan {
        HeaderScan::new(Arc::clone(&self.log), position, self.info.size)
    }

    fn first_from(
        &self,
        floor: Option<OffsetEntry>,
        mut wanted: impl FnMut(&Located) -> bool,
    ) -> Result<Option<Located>, StorageError> {
        if let Some(entry) = floor {
            if let Some(scan) = self.scan_at(&entry)? {
                return find(scan, &mut wanted);
            }
            self.report_bad_entry(&entry);
        }
        find(self.scan(self.begins_at), &mut wanted)
    }

    fn report_bad_entry(&self, entry: &OffsetEntry) {
        self.suspect(&format!(
            "the offset index points at byte {} for offset {}, but no such batch starts there",
            entry.position, entry.offset,
        ));
    }

    fn suspect(&self, why: &str) {
        if let Some(suspects) = &self.suspects {
            suspects.note(self.info.base_offset, why);
        }
    }

    fn floor_by_offset(&self, offset: Offset) -> Option<OffsetEntry> {
        let below = self.pending.partition_point(|entry| entry.offset <= offset);
        if let Some(at) = below.checked_sub(1) {
            let entry = self.pending.get(at).copied();
            return entry.filter(|entry| self.is_in_range(entry));
        }
        self.in_file(|file| {
            let SegmentInfo {
                offset_entries,
                base_offset,
                ..
            } = self.info;
            offset_index::floor_by_offset(file, offset_entries, base_offset, offset)
        })
    }

    fn floor_by_position(&self, limit: u64) -> Option<OffsetEntry> {
        let below = self
            .pending
            .partition_point(|entry| u64::from(entry.position) <= limit);
        if let Some(at) = below.checked_sub(1) {
            let entry = self.pending.get(at).copied();
            return entry.filter(|entry| self.is_in_range(entry));
        }
        self.in_file(|file| {
            let SegmentInfo {
                offset_entries,
                base_offset,
                ..
            } = self.info;
            offset_index::floor_by_position(file, offset_entries, base_offset, limit)
        })
    }

    fn is_in_range(&self, entry: &OffsetEntry) -> bool {
        (self.begins_at..self.info.size).contains(&u64::from(entry.position))
    }

    /// Searches the index file. An unreadable index makes the search slower but does not fail it.
    fn in_file(
        &self,
        search: impl FnOnce(&dyn DiskFile) -> Result<Option<OffsetEntry>, StorageError>,
    ) -> Option<OffsetEntry> {
        let file = self.index.as_deref()?;
        match search(file) {
            Ok(entry) => entry.filter(|entry| self.is_in_range(entry)),
            Err(error) => {
                self.suspect(&error.to_string());
                None
            }
        }
    }
}

/// Returns the last batch boundary at or before position `limit`.
fn last_boundary(
    mut scan: HeaderScan,
    from: Located,
    limit: u64,
) -> Result<Boundary, StorageError> {
    let mut boundary = Boundary {
        position: scan.position(),
        next_offset: from.header.base_offset,
    };
    while let Some(located) = next_or_stop(&mut scan, boundary.position > from.position)? {
        if located.end() > limit {
            return Ok(Boundary {
                position: located.position,
                next_offset: located.header.base_offset,
            });
        }
        boundary = Boundary {
            position: located.end(),
            next_offset: located.header.next_offset(),
        };
    }
    Ok(boundary)
}

/// Returns the next header. If `stops` is set, a corrupt header ends the scan instead of failing
/// it: the batches before it can be served, and the next read gets the error.
fn next_or_stop(scan: &mut HeaderScan, stops: bool) -> Result<Option<Located>, StorageError> {
    match scan.next() {
        Err(StorageError::Corrupt { .. }) if stops => Ok(None),
        next => next,
    }
}

fn find(
    mut scan: HeaderScan,
    wanted: &mut dyn FnMut(&Located) -> bool,
) -> Result<Option<Located>, StorageError> {
    while let Some(located) = scan.next()? {
        if wanted(&located) {
            return Ok(Some(located));
        }
    }
    Ok(None)
}
