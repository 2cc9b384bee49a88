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
pub(super) struct Open {
    pub(super) offset: Offset,
    pub(super) kind: FileKind,
    pub(super) file: Arc<dyn DiskFile>,
}

/// The open files of a log, most recently used last.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) open: Vec<Open>,
    /// Handles of a segment whose files have temporary names. They are never evicted.
    pub(super) lent: Vec<Open>,
    /// Whether the log is in the eviction queue.
    pub(super) entered: bool,
}

impl Files {
    pub(super) fn lent(&self, offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        let mut lent = self.lent.iter();
        lent.find(|lent| (lent.offset, lent.kind) == (offset, kind))
            .map(|lent| Arc::clone(&lent.file))
    }
}

/// A log's open files and its reference bit for second-chance eviction.
#[derive(Debug, Default)]
pub(super) struct Held {
    files: Mutex<Files>,
    /// Whether the log was used since the last eviction attempt.
    used: AtomicBool,
}

/// The result of an eviction attempt.
pub(super) enum Given {
    /// The log was used since the last attempt and keeps its files.
    Used,
    /// The evicted files. The log is no longer in the queue.
    Files(Vec<Open>),
}

impl Held {
    pub(super) fn with<T>(&self, use_them: impl FnOnce(&mut Files) -> T) -> T {
        // The list stays valid after a panic.
        use_them(&mut self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn mark_used(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Removes all files and marks the log as dequeued, unless it was used since the last call.
    pub(super) fn give_unless_used(&self) -> Given {
        if self.used.swap(false, Ordering::Relaxed) {
            return Given::Used;
        }
        Given::Files(self.with(|files| {
            files.entered = false;
            std::mem::take(&mut files.open)
        }))
    }
}
