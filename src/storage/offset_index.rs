//! `.index`: from offsets to positions, 8 bytes an entry, sparse (Kafka's `OffsetIndex`).
//!
//! An entry says: the batch at this position ends with this offset. Called by the segment writer,
//! by readers and by recovery, most of it through [`IndexEntry`].

use milena_wire::model::Offset;

use super::StorageError;
use super::disk::DiskFile;
use super::index_file::IndexEntry;

/// Bytes of an entry: relative offset i32, position i32, big-endian.
pub(crate) const ENTRY_SIZE: usize = 8;

/// One entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    /// The last offset of the batch.
    pub(crate) offset: Offset,
    /// Where the batch begins in the segment.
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
        // Segments roll before an offset goes beyond what 31 bits can say.
        let relative = i32::try_from(self.offset - base_offset).unwrap_or(i32::MAX);
        let mut bytes = [0; ENTRY_SIZE];
        bytes[..4].copy_from_slice(&relative.to_be_bytes());
        bytes[4..].copy_from_slice(&self.position.to_be_bytes());
        bytes
    }

    fn offset(&self) -> Offset {
        self.offset
    }

    /// No entry points at the first batch.
    fn is_reserved_room(&self, _: u32) -> bool {
        self.position == 0
    }
}

/// The last entry whose offset is not above `target`.
pub(crate) fn floor_by_offset(
    file: &dyn DiskFile,
    entries: u32,
    base_offset: Offset,
    target: Offset,
) -> Result<Option<OffsetEntry>, StorageError> {
    OffsetEntry::floor(file, entries, base_offset, |entry| entry.offset <= target)
}

/// The last entry whose position is not above `limit`.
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
