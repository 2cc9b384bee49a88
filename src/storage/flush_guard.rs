//! Orders the flushes of one log, which its writer, its flush jobs and the journal start.
//!
//! Invariant: once a flush of the log has failed, every later one fails too. The system reports a
//! lost write only once, so a later success must neither acknowledge it nor let the journal discard
//! its last copy.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::StorageError;

/// Remembers whether a flush of a log has failed. Clones share that state.
#[derive(Debug, Clone, Default)]
pub(crate) struct FlushGuard {
    /// Locked during a flush, so that its outcome is known before another flush counts.
    has_failed: Arc<Mutex<bool>>,
}

impl FlushGuard {
    /// Runs a flush of the log, whose directory or file `path` names in an error.
    pub(crate) fn run(
        &self,
        path: &Path,
        flush: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut has_failed = self.lock();
        if *has_failed {
            let path = path.to_owned();
            return Err(StorageError::Poisoned { path });
        }
        flush().inspect_err(|_| *has_failed = true)
    }

    /// Records that a flush of the whole file system has failed.
    pub(crate) fn fail(&self) {
        *self.lock() = true;
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.has_failed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
