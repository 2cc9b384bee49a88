//! The building blocks of log compaction, which retains the latest record of each key as Kafka's
//! `Cleaner` does.
//!
//! This module has the [`OffsetMap`], the retention rules, segment grouping and rewriting.
//! `Cleaning` in `storage::log` combines them into a round that runs on a cleaner thread. Offsets
//! never change, and live segments are never written.

pub(crate) mod batch_reader;
pub(crate) mod decoder;
pub(crate) mod map_builder;
mod offset_map;
pub(crate) mod rewriter;
pub(crate) mod rules;
pub(crate) mod segment_groups;
pub(crate) mod segment_writer;
pub(crate) mod transactions;

use std::path::PathBuf;

pub use offset_map::OffsetMap;

use milena_wire::model::Offset;

use super::StorageError;

/// Throttles the I/O of a compaction round and can cancel it.
pub trait Pace {
    /// Accounts for `bytes` just read or written, blocking if the I/O budget is exceeded.
    ///
    /// # Errors
    /// Fails if the round must stop because its log is being moved, deleted or closed.
    fn moved(&mut self, bytes: u64) -> Result<(), CleaningStopped>;
}

/// The compaction round was cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleaningStopped;

/// The statistics of a compaction round.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CleaningStats {
    /// Bytes read to fill the map.
    pub map_bytes_read: u64,
    /// Records read to fill the map.
    pub map_records_read: u64,
    /// Keys in the map.
    pub map_keys: u64,
    /// The fraction of the map's slots in use.
    pub map_utilization: f64,
    /// Bytes read by the rewrite.
    pub bytes_read: u64,
    /// Bytes written, excluding indexes.
    pub bytes_written: u64,
    /// Batches read by the rewrite.
    pub batches_read: u64,
    /// Batches retained, including those reduced to a header.
    pub batches_kept: u64,
    /// Records read by the rewrite.
    pub records_read: u64,
    /// Records retained.
    pub records_kept: u64,
    /// Records discarded because they have no key (`invalidMessagesRead`).
    pub records_without_key: u64,
    /// Segments read by the rewrite, including those that needed no change.
    pub segments_read: u64,
    /// New segments written.
    pub segments_written: u64,
}

/// The reason why a round ended early. Replacements that were already installed remain.
#[derive(Debug, thiserror::Error)]
pub enum CleaningError {
    /// [`Pace`] cancelled the round.
    #[error("the cleaning was stopped")]
    Stopped,
    /// Segments were truncated, deleted or replaced during the round. Start a new one.
    #[error("the log has changed since the cleaning began")]
    Changed,
    /// The keys of a single batch exceed the map, so cleaning cannot progress. Increase
    /// `log.cleaner.dedupe.buffer.size`.
    #[error(
        "the keys of the batch at offset {offset} do not fit into a map of {keys_max}; raise log.cleaner.dedupe.buffer.size"
    )]
    MapTooSmall {
        /// The first offset of the batch.
        offset: Offset,
        /// The capacity of the map in keys.
        keys_max: u64,
    },
    /// A batch, one of its decompressed records or its codec's window exceeds the cleaner's limit.
    #[error("the batch at byte {position} of {} needs more than the {bytes_max} bytes that compaction may use for it; a record or a compression window may take an eighth of milena.memory.bytes", .path.display())]
    TooLarge {
        /// The segment's file.
        path: PathBuf,
        /// The position of the batch.
        position: u64,
        /// The size of the batch, or a lower bound for it.
        bytes: u64,
        /// The limit in bytes.
        bytes_max: u64,
    },
    /// A segment contains a corrupt batch.
    #[error("{} is damaged at byte {position}: {detail}", .path.display())]
    Damaged {
        /// The segment's file.
        path: PathBuf,
        /// The position of the corrupt batch.
        position: u64,
        /// The first offset that may be affected.
        offset: Offset,
        /// A description of the damage.
        detail: String,
    },
    /// A file could not be read or written. A full disk leaves the log usable and unchanged.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<CleaningStopped> for CleaningError {
    fn from(_: CleaningStopped) -> CleaningError {
        CleaningError::Stopped
    }
}
