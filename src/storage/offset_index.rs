//! The `.index` file: a sparse map from offsets to file positions (Kafka's `OffsetIndex`).
//!
//! Each entry holds the last offset of a batch and the position where that batch starts. The
//! segment writer, readers and recovery use it, mostly through [`IndexEntry`].
//!
//! No CRC covers a base offset, so a flipped bit can move a batch into a gap that compaction has
//! left. The cleaner therefore indexes the batches next to gaps, and gives the file a checksum.
//! Invariant: an index that matches its checksum outweighs the batch headers.

use std::ops::Range;
use std::path::Path;

use milena_wire::codec::digest;
use milena_wire::model::Offset;
use milena_wire::record::BatchHeader;

use super::StorageError;
use super::disk::{Attribute, Disk, DiskFile, OpenMode};
use super::index_file::IndexEntry;

/// The size of an entry: relative offset (i32) and position (i32), big-endian.
pub(crate) const ENTRY_SIZE: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    /// The last offset of the batch.
    pub(crate) offset: Offset,
    /// The position of the batch in the segment.
    pub(crate) position: u32,
}

impl IndexEntry<ENTRY_SIZE> for OffsetEntry {
    fn decode(bytes: &[u8; ENTRY_SIZE], base_offset: Offset) -> OffsetEntry {
        let [a, b, c, d, e, f, g, h] = *bytes;
        OffsetEntry {
            offset: base_offset + i64::from(i32::from_be_bytes([a, b, c, d])),
            position: u32::from_be_bytes([e, f, g, h]),
        }
    }

    fn encode(self, base_offset: Offset) -> [u8; ENTRY_SIZE] {
        // A segment is rolled before a relative offset exceeds 31 bits.
        let relative = i32::try_from(self.offset - base_offset).unwrap_or(i32::MAX);
        let mut bytes = [0; ENTRY_SIZE];
        bytes[..4].copy_from_slice(&relative.to_be_bytes());
        bytes[4..].copy_from_slice(&self.position.to_be_bytes());
        bytes
    }

    fn offset(&self) -> Offset {
        self.offset
    }

    /// The first batch is never indexed, so position 0 marks an unused entry.
    fn is_preallocated(&self, _: u32) -> bool {
        self.position == 0
    }
}

/// Returns the last entry whose offset is at most `target`.
pub(crate) fn floor_by_offset(
    file: &dyn DiskFile,
    entries: u32,
    base_offset: Offset,
    target: Offset,
) -> Result<Option<OffsetEntry>, StorageError> {
    OffsetEntry::floor(file, entries, base_offset, |entry| entry.offset <= target)
}

/// Returns the last entry whose position is at most `limit`.
pub(crate) fn floor_by_position(
    file: &dyn DiskFile,
    entries: u32,
    base_offset: Offset,
    limit: u64,
) -> Result<Option<OffsetEntry>, StorageError> {
    OffsetEntry::floor(file, entries, base_offset, |entry| {
        u64::from(entry.position) <= limit
    })
}

/// Returns the checksum of an index. `entries` begin with that of the first batch, which the file
/// cannot hold: the high half is its relative offset, and the low half the CRC of all entries.
pub(crate) fn checksum_of(base_offset: Offset, entries: &[OffsetEntry]) -> u64 {
    let first = entries.first().map_or(0, |it| it.offset - base_offset);
    let crc = digest(&OffsetEntry::encode_entries(base_offset, entries)) & u64::from(u32::MAX);
    first.cast_unsigned() << 32 | crc
}

/// Returns the entry of the first batch from the checksum, without verifying it.
pub(crate) fn first_entry(file: &dyn DiskFile, base_offset: Offset) -> Option<OffsetEntry> {
    Some(OffsetEntry {
        offset: base_offset + (Attribute::IndexChecksum.get(file)? >> 32).cast_signed(),
        position: 0,
    })
}

/// Returns the entry of the first batch and those of the file, if they match its checksum.
/// `log_length` limits the allocation.
pub(crate) fn read_verified(
    file: &dyn DiskFile,
    base_offset: Offset,
    log_length: u64,
) -> Option<Vec<OffsetEntry>> {
    let mut entries = vec![first_entry(file, base_offset)?];
    // An empty file would still match after the segment has been truncated and written again.
    let length = file
        .length()
        .ok()
        .filter(|it| (1..log_length).contains(it))?;
    let count = u32::try_from(length / ENTRY_SIZE as u64).ok()?;
    entries.extend(OffsetEntry::read_entries(file, count, base_offset).ok()?);
    (Some(checksum_of(base_offset, &entries)) == Attribute::IndexChecksum.get(file))
        .then_some(entries)
}

/// Like [`read_verified`], for the index beside a `.log` file. Returns none if it is not intact.
pub(crate) fn trusted_entries(
    disk: &dyn Disk,
    log: &Path,
    base_offset: Offset,
    log_length: u64,
) -> Vec<OffsetEntry> {
    let index = disk.open(&log.with_extension("index"), OpenMode::Read).ok();
    index
        .and_then(|it| read_verified(&*it, base_offset, log_length))
        .unwrap_or_default()
}

/// Returns the entries for a range of positions if the file has a checksum, without verifying it.
pub(crate) fn entries_within(
    file: &dyn DiskFile,
    entries: u32,
    base_offset: Offset,
    positions: Range<u64>,
) -> Option<Vec<OffsetEntry>> {
    let first = first_entry(file, base_offset)?;
    let below = |limit| {
        let is_below = |it: &OffsetEntry| u64::from(it.position) < limit;
        OffsetEntry::partition_point(file, entries, base_offset, is_below).ok()
    };
    let (start, end) = (
        below(positions.start)? as usize,
        below(positions.end)? as usize,
    );
    let mut bytes = vec![0; end.checked_sub(start)? * ENTRY_SIZE];
    file.read_exact_at(&mut bytes, (start * ENTRY_SIZE) as u64)
        .ok()?;
    let found = bytes
        .as_chunks()
        .0
        .iter()
        .map(|it| OffsetEntry::decode(it, base_offset));
    Some([first].into_iter().chain(found).collect())
}

/// Returns the last offset that `entries` have for the batch at `position`, if it claims another.
pub(crate) fn contradiction(
    entries: &[OffsetEntry],
    position: u64,
    header: &BatchHeader,
) -> Option<Offset> {
    let at = entries.binary_search_by_key(&position, |it| it.position.into());
    Some(entries[at.ok()?].offset).filter(|it| *it != header.last_offset())
}
