//! The set of open files of one log.
//!
//! Shared by the log's [`Handles`](super::handles::Handles), which opens and uses the files, and by
//! [`OpenFiles`](super::open_files::OpenFiles), which evicts them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::disk::DiskFile;
use milena_wire::model::Offset;

use super::names::FileKind;

/// An open segment file.
#[derive(Debug)]
pub(super) struct OpenFile {
    pub(super) offset: Offset,
    pub(super) kind: FileKind,
    pub(super) file: Arc<dyn DiskFile>,
}

/// The open files of a log, most recently used last.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) open: Vec<OpenFile>,
    /// Handles of a segment whose files have temporary names. They are never evicted.
    pub(super) pinned: Vec<OpenFile>,
    /// Whether the log is in the eviction queue.
    pub(super) queued: bool,
}

impl Files {
    pub(super) fn pinned(&self, offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        let mut pinned = self.pinned.iter();
        pinned
            .find(|pinned| (pinned.offset, pinned.kind) == (offset, kind))
            .map(|pinned| Arc::clone(&pinned.file))
    }
}

/// A log's open files and its reference bit for second-chance eviction.
#[derive(Debug, Default)]
pub(super) struct FileCache {
    files: Mutex<Files>,
    /// Whether the log was used since the last eviction attempt.
    used: AtomicBool,
}

/// The result of an eviction attempt.
pub(super) enum Eviction {
    /// The log was used since the last attempt and keeps its files.
    Used,
    /// The evicted files. The log is no longer in the queue.
    Files(Vec<OpenFile>),
}

impl FileCache {
    pub(super) fn with<T>(&self, action: impl FnOnce(&mut Files) -> T) -> T {
        // The list stays valid after a panic.
        action(&mut self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn mark_used(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Removes all files and marks the log as dequeued, unless it was used since the last call.
    pub(super) fn evict_unless_used(&self) -> Eviction {
        if self.used.swap(false, Ordering::Relaxed) {
            return Eviction::Used;
        }
        Eviction::Files(self.with(|files| {
            files.queued = false;
            std::mem::take(&mut files.open)
        }))
    }
}
