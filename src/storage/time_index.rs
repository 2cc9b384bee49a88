//! The `.timeindex` file: a sparse map from timestamps to offsets (Kafka's `TimeIndex`).
//!
//! An entry's timestamp is the largest in the segment up to its offset, and occurs in the batch
//! that ends at that offset. Timestamps are strictly increasing. The segment writer, readers and
//! recovery use the index, mostly through [`IndexEntry`].

use milena_wire::model::{Offset, Timestamp};

use super::StorageError;
use super::disk::DiskFile;
use super::index_file::IndexEntry;

/// The size of an entry: timestamp (i64) and relative offset (i32), big-endian.
pub(crate) const ENTRY_SIZE: usize = 12;

/// The largest timestamp so far, and the last offset of the first batch that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
}

impl IndexEntry<ENTRY_SIZE> for TimeEntry {
    fn decode(bytes: &[u8; ENTRY_SIZE], base_offset: Offset) -> TimeEntry {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = *bytes;
        TimeEntry {
            timestamp: Timestamp(i64::from_be_bytes([a, b, c, d, e, f, g, h])),
            offset: base_offset + i64::from(i32::from_be_bytes([i, j, k, l])),
        }
    }

    fn encode(self, base_offset: Offset) -> [u8; ENTRY_SIZE] {
        let relative = i32::try_from(self.offset - base_offset).unwrap_or(i32::MAX);
        let mut bytes = [0; ENTRY_SIZE];
        bytes[..8].copy_from_slice(&self.timestamp.0.to_be_bytes());
        bytes[8..].copy_from_slice(&relative.to_be_bytes());
        bytes
    }

    fn offset(&self) -> Offset {
        self.offset
    }

    /// Timestamps increase, so only the first entry can have timestamp zero.
    fn is_preallocated(&self, index: u32) -> bool {
        index > 0 && self.timestamp == Timestamp(0)
    }
}

/// Returns the last entry whose timestamp is at most `target`.
pub(crate) fn floor_by_timestamp(
    file: &dyn DiskFile,
    entries: u32,
    base_offset: Offset,
    target: Timestamp,
) -> Result<Option<TimeEntry>, StorageError> {
    TimeEntry::floor(file, entries, base_offset, |entry| {
        entry.timestamp <= target
    })
}
