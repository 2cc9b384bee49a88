//! A flush that any thread can run while the log goes on.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use milena_wire::model::Offset;

/// Files to be flushed, in order.
#[derive(Debug)]
pub struct FlushJob {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Vec<Arc<dyn DiskFile>>,
    pub(super) directories: Vec<PathBuf>,
    pub(super) done: Flushed,
}

/// What a finished job achieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flushed {
    /// Everything below this offset is on the device.
    pub upto: Offset,
    pub(super) number: u64,
    pub(super) generation: u64,
    pub(super) bytes_appended: u64,
}

/// What the newest job was given to flush. Until it is known to have done so, the next one is given
/// the same again: who closes a log does not wait for the flush that is under way.
#[derive(Debug)]
pub(super) struct UnderWay {
    pub(super) number: u64,
    pub(super) dirty_from: Offset,
    pub(super) names_changed: bool,
    pub(super) files: Vec<Box<str>>,
}

impl FlushJob {
    /// What will be on the device when the job has run.
    pub fn upto(&self) -> Offset {
        self.done.upto
    }

    /// Waits for the device. Any thread may do this; pass the result to [`Log::flushed`](super::Log::flushed), an error
    /// to [`Log::flush_failed`](super::Log::flush_failed).
    ///
    /// # Errors
    /// When the device failed: nobody knows what is on it now.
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
