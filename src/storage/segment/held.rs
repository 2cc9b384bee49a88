//! The open files of one log, without a word on how many there may be.
//!
//! Shared by the log's [`Handles`](super::handles::Handles), which open and use them, and by
//! [`OpenFiles`](super::open_files::OpenFiles), which takes them away when it is their turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::disk::DiskFile;
use milena_wire::model::Offset;

use super::names::FileKind;

/// One of them.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) offset: Offset,
    pub(super) kind: FileKind,
    pub(super) file: Arc<dyn DiskFile>,
}

/// Open files, the one used last at the end.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) open: Vec<Open>,
    /// Files of a segment that have other names for the moment; in use whatever the limit.
    pub(super) lent: Vec<Open>,
    /// Whether the log stands in the list of those with open files.
    pub(super) entered: bool,
}

impl Files {
    pub(super) fn lent(&self, offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        let mut lent = self.lent.iter();
        let found = lent.find(|lent| (lent.offset, lent.kind) == (offset, kind));
        found.map(|lent| Arc::clone(&lent.file))
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Held {
    files: Mutex<Files>,
    /// Since its last turn in the list of logs with open files.
    used: AtomicBool,
}

/// What a log gives when its turn has come.
pub(super) enum Given {
    /// Nothing: it was used since its last turn.
    Used,
    /// All its files; it has left the list.
    Files(Vec<Open>),
}

impl Held {
    pub(super) fn with<T>(&self, use_them: impl FnOnce(&mut Files) -> T) -> T {
        // A panic elsewhere leaves a list of files, which is always a right one.
        use_them(&mut self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn mark_used(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Gives all files, and leaves the list of logs that have some, unless the log was used since
    /// this was asked last.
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
