//! Partition logs in Kafka's on-disk format, their checkpoints, and the metadata quorum's log.
//!
//! The crate is synchronous and has no actors, so a test, benchmark or tool can open a [`Log`]
//! without a runtime. All file access goes through the [`disk::Disk`] trait, whose in-memory
//! implementations can lose unflushed data, tear writes and inject errors.

#![warn(missing_docs)]
// The tests delete records without a permit.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod checked_file;
pub mod checkpoint;
mod checkpoints;
mod cleaner;
pub mod closed_logs;
pub mod disk;
mod error;
mod flush_guard;
mod index_file;
#[doc(hidden)]
pub mod journal;
pub mod leader_epochs;
mod log;
mod log_config;
pub mod log_dir;
mod offset_index;
#[doc(hidden)]
pub mod own_file;
pub mod partition_metadata;
pub mod producer_state;
pub mod quorum_log;
#[doc(hidden)]
pub mod rate_limiter;
mod read_plan;
mod recovery;
#[doc(hidden)]
pub mod replica_state;
#[doc(hidden)]
pub mod reserve;
pub mod scrub;
mod segment;
mod segment_times;
#[cfg(test)]
mod simulation;
mod time_index;
pub mod transaction_index;
pub mod verify;

pub use checkpoints::Checkpoints;
pub use cleaner::{CleaningError, CleaningStats, CleaningStopped, OffsetMap, Pace};
pub use error::StorageError;
pub use log::{
    AppendError, Appended, Chunk, Cleanable, Cleaning, CleaningHold, CopyError, CopySettings,
    DamageWatch, DeletedFiles, DeletionReason, FlushJob, Flushed, Inspection, Log, LogReader,
    RUN_BATCHES_MAX, RUN_BYTES_MAX, ReadError, Replacement, Replicated, Suspect, TimestampedOffset,
    Verdict,
};
#[doc(hidden)]
pub use log::{Backlog, CacheTrim, DeferredRead, Expiry, SegmentExport, SegmentSummary};
pub use log_config::LogConfig;
#[doc(hidden)]
pub use producer_state::ProducerMemory;
pub use read_plan::ReadPlan;
pub use recovery::{ClosedLog, Progress, RecoveryInput, RecoveryReport};
#[doc(hidden)]
pub use recovery::{DamagedTail, RecoveryOptions};
pub use scrub::damage::Damage;
pub use segment::open_files::OpenFiles;

// The names of earlier releases.
#[doc(hidden)]
pub use self::CopySettings as Blueprint;
