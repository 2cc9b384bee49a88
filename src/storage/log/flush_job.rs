//! A flush that runs on any thread, concurrently with appends.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use milena_wire::model::Offset;

/// The files and directories to flush, in order.
#[derive(Debug)]
pub struct FlushJob {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Vec<Arc<dyn DiskFile>>,
    pub(super) directories: Vec<PathBuf>,
    pub(super) done: Flushed,
}

/// The result of a successful flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flushed {
    /// All records below this offset are durable.
    pub upto: Offset,
    pub(super) number: u64,
    pub(super) generation: u64,
    pub(super) bytes_appended: u64,
}

/// The work handed to the latest job. Until that job is confirmed, the next one repeats the work,
/// because closing a log does not wait for a flush in flight.
#[derive(Debug)]
pub(super) struct InFlightFlush {
    pub(super) number: u64,
    pub(super) dirty_from: Offset,
    pub(super) directory_dirty: bool,
    pub(super) files: Vec<Box<str>>,
}

impl FlushJob {
    /// Returns the offset below which records are durable once the job has run.
    pub fn upto(&self) -> Offset {
        self.done.upto
    }

    /// Flushes the files, blocking on the device. Pass the result to
    /// [`Log::flushed`](super::Log::flushed), or call
    /// [`Log::flush_failed`](super::Log::flush_failed) on an error.
    ///
    /// # Errors
    /// Fails on an I/O error, after which the on-disk state is unknown.
    pub fn run(&self) -> Result<Flushed, StorageError> {
        for file in &self.files {
            file.sync_data()?;
        }
        for directory in &self.directories {
            self.disk.sync_dir(directory)?;
        }
        Ok(self.done)
    }
}
