//! Detects that the active segment was deleted, or its disk unmounted, while the broker is running.
//!
//! The kernel accepts writes to an unlinked file and discards them when it is closed. Every append
//! calls the check, which touches the file system at most once a second. The first append after a
//! second of idleness is always checked.

use std::sync::Weak;

use crate::StorageError;
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Timestamp;

use super::Log;

const CHECK_INTERVAL_MS: u64 = 1_000;

impl Log {
    /// Poisons the log if the active segment's path no longer refers to the open file.
    pub(super) fn check_segment_linked(&mut self, now: Timestamp) -> Result<(), StorageError> {
        let Some(active) = &mut self.active else {
            return Ok(());
        };
        if now.0.abs_diff(active.last_link_check.0) < CHECK_INTERVAL_MS {
            return Ok(());
        }
        active.last_link_check = now;
        // A closed file is reopened by path, which detects the same problem.
        let Some(file) = active.log.as_ref().and_then(Weak::upgrade) else {
            return Ok(());
        };
        let name = FileName::live(active.base_offset, FileKind::Log).to_string();
        let path = self.shared.directory.join(name);
        let found = match self.shared.disk.leads_to(&path, &*file) {
            Ok(true) => Ok(()),
            Ok(false) => Err(StorageError::NotFound { path }),
            Err(error) => Err(error),
        };
        self.note_failure(found)
    }
}
