//! The context in which a log is recovered, and the progress callback.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::LogConfig;
use crate::disk::Disk;
use crate::producer_state::ProducerMemory;
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Offset;
use milena_wire::model::mirror::CopyBoundary;

use super::closed_log::ClosedLog;

/// The location and settings of the log being recovered.
#[derive(Clone, Copy)]
pub(crate) struct RecoveryContext<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) directory: &'a Path,
    pub(crate) config: &'a LogConfig,
    pub(crate) options: RecoveryOptions<'a>,
}

/// The optional inputs of a recovery.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct RecoveryOptions<'a> {
    pub progress: &'a dyn Progress,
    /// The log's summary from the last clean shutdown, if there is one.
    pub closed: Option<&'a ClosedLog>,
    /// The limit for the producer state that is rebuilt.
    pub producer_memory: Option<&'a Arc<ProducerMemory>>,
    /// Whether the machine has kept every write, so that only damage explains a wrong batch.
    pub is_complete: bool,
    pub damaged_tail: DamagedTail,
    /// Set if the log has batches that a mirror has copied.
    pub boundary: Option<&'a CopyBoundary>,
}

impl Default for RecoveryOptions<'_> {
    fn default() -> Self {
        RecoveryOptions {
            progress: &NoProgress,
            closed: None,
            producer_memory: None,
            is_complete: false,
            damaged_tail: DamagedTail::Salvage,
            boundary: None,
        }
    }
}

/// The treatment of damage at the end of a log.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagedTail {
    /// Keeps every batch that has a valid checksum, because no other replica may have it.
    Salvage,
    /// Also truncates a batch with an implausible offset or epoch, which the leader sends again.
    Truncate,
    /// Fails instead of truncating, because the replica could be elected without those records.
    Refuse,
}

/// Receives recovery progress. Called on the recovering thread.
pub trait Progress: Sync {
    /// Adds `bytes` to the total to scan: the size of a log's segments from its recovery point on.
    fn found(&self, bytes: u64);

    /// Reports that `bytes` more have been scanned or skipped.
    fn scanned(&self, bytes: u64);
}

/// Discards progress reports.
struct NoProgress;

impl Progress for NoProgress {
    fn found(&self, _: u64) {}

    fn scanned(&self, _: u64) {}
}

impl<'a> RecoveryContext<'a> {
    /// Creates a context without options.
    pub(crate) fn of(
        disk: &'a Arc<dyn Disk>,
        directory: &'a Path,
        config: &'a LogConfig,
    ) -> RecoveryContext<'a> {
        RecoveryContext {
            disk,
            directory,
            config,
            options: RecoveryOptions::default(),
        }
    }

    pub(crate) fn path(&self, offset: Offset, kind: FileKind) -> PathBuf {
        self.directory
            .join(FileName::live(offset, kind).to_string())
    }
}
