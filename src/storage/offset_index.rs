//! The `.index` file: a sparse map from offsets to file positions (Kafka's `OffsetIndex`).
//!
//! Each entry holds the last offset of a batch and the position where that batch starts. The
//! segment writer, readers and recovery use it, mostly through [`IndexEntry`].

use milena_wire::model::Offset;

use super::StorageError;
use super::disk::DiskFile;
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
