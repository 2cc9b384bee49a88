//! Log segments: their metadata, file names and handles, and how they are searched and scanned.
//!
//! This module provides the mechanisms. `storage::log` and recovery decide when to use them.

mod cache;
pub(crate) mod handles;
pub(crate) mod list;
pub(crate) mod names;
pub(crate) mod open_files;
pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod suspect_indexes;

use milena_wire::model::{Offset, Timestamp};

use super::time_index::TimeEntry;

/// The in-memory metadata of a segment. Readers copy it from the log's view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    /// The offset in the file name, a lower bound for the segment's batches.
    pub(crate) base_offset: Offset,
    /// The size of the complete batches in the log file.
    pub(crate) size: u64,
    /// Entries written to the offset index file.
    pub(crate) offset_entries: u32,
    /// Entries written to the time index file.
    pub(crate) time_entries: u32,
    /// The largest timestamp, with the last offset of the first batch that has it. `None` until it
    /// is loaded, for a segment found on disk. The timestamp is -1 if the segment has none.
    pub(crate) max_timestamp: Option<TimeEntry>,
    /// The log file's modification time, if known. Used for segments without timestamps.
    pub(crate) modified: Option<Timestamp>,
    /// Whether the segment has a transaction index.
    pub(crate) has_aborted: bool,
}

impl SegmentInfo {
    pub(crate) fn empty(base_offset: Offset, now: Timestamp) -> SegmentInfo {
        SegmentInfo {
            base_offset,
            size: 0,
            offset_entries: 0,
            time_entries: 0,
            max_timestamp: Some(TimeEntry {
                timestamp: Timestamp::NONE,
                offset: base_offset,
            }),
            modified: Some(now),
            has_aborted: false,
        }
    }
}

/// Returns whether `offset - base_offset` fits the 31 bits of an index entry.
pub(crate) fn fits_relative(base_offset: Offset, offset: Offset) -> bool {
    (0..=i64::from(i32::MAX)).contains(&(offset - base_offset))
}
