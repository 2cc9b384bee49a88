//! `.timeindex`: from timestamps to offsets, 12 bytes an entry (Kafka's `TimeIndex`).
//!
//! An entry says: up to this offset, no record of the segment is later than this timestamp, and
//! the batch that ends with this offset has it. Timestamps rise strictly. Called by the segment
//! writer, by readers and by recovery, most of it through [`IndexEntry`].

use milena_wire::model::{Offset, Timestamp};

use super::StorageError;
use super::disk::DiskFile;
use super::index_file::IndexEntry;

/// Bytes of an entry: timestamp i64, relative offset i32, big-endian.
pub(crate) const ENTRY_SIZE: usize = 12;

/// One entry: the largest timestamp so far, and the last offset of the first batch that had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    /// The largest timestamp so far.
    pub(crate) timestamp: Timestamp,
    /// The last offset of its batch.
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

    /// Timestamps rise, so only the first can be zero.
    fn is_reserved_room(&self, index: u32) -> bool {
        index > 0 && self.timestamp == Timestamp(0)
    }
}

/// The last entry whose timestamp is not above `target`.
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
