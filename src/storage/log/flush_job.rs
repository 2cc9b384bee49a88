//! A flush that runs on any thread, concurrently with appends.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::flush_guard::FlushGuard;
use crate::journal::Link;
use milena_wire::model::Offset;

/// The files and directories to flush, in order.
#[derive(Debug)]
pub struct FlushJob {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Vec<Arc<dyn DiskFile>>,
    pub(super) directories: Vec<PathBuf>,
    pub(super) guard: FlushGuard,
    pub(super) link: Option<Arc<Link>>,
    /// Set if a copy of this range of the only file can replace the flush.
    pub(super) tail: Option<TailRange>,
    pub(super) done: Flushed,
}

/// The unflushed end of the active segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct TailRange {
    pub(super) segment: Offset,
    pub(super) position: u64,
    pub(super) length: u32,
}

/// The part of a job that the journal needs.
pub(crate) struct UnflushedTail<'a> {
    pub(crate) link: &'a Arc<Link>,
    pub(crate) file: &'a dyn DiskFile,
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    pub(crate) length: u32,
    /// The result of the job, once a copy of the range is durable.
    pub(crate) done: Flushed,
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

    /// Returns whether the job can be passed to the journal instead of being run.
    #[doc(hidden)]
    pub fn suits_journal(&self) -> bool {
        self.tail.is_some()
    }

    pub(crate) fn tail(&self) -> Option<UnflushedTail<'_>> {
        let tail = self.tail?;
        debug_assert!(
            self.files.len() == 1 && self.directories.is_empty(),
            "the journal replaces only the flush of the active segment"
        );
        Some(UnflushedTail {
            link: self.link.as_ref()?,
            file: &**self.files.first()?,
            segment: tail.segment,
            position: tail.position,
            length: tail.length,
            done: self.done,
        })
    }

    /// Flushes the files, blocking on the device. Pass the result to
    /// [`Log::flushed`](super::Log::flushed), or call
    /// [`Log::flush_failed`](super::Log::flush_failed) on an error.
    ///
    /// # Errors
    /// Fails on an I/O error, after which the on-disk state is unknown.
    pub fn run(&self) -> Result<Flushed, StorageError> {
        for file in &self.files {
            self.guard.run(file.path(), || file.sync_data())?;
        }
        for directory in &self.directories {
            self.disk.sync_dir(directory)?;
        }
        Ok(self.done)
    }
}
