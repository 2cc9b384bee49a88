//! Noticing that the active segment was deleted, or its disk unmounted, under the running broker.
//!
//! The system goes on taking writes to a file that has no name any more, and forgets them when it is
//! closed. Asked before every append. Invariant: at most one look a second, however much is written;
//! a log that was not written to for a second is looked at before it takes anything.

use std::sync::Weak;

use crate::StorageError;
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Timestamp;

use super::Log;

const LOOK_EVERY_MS: u64 = 1_000;

impl Log {
    /// Puts the log offline when what it writes could not be found again.
    pub(super) fn refuse_if_gone(&mut self, now: Timestamp) -> Result<(), StorageError> {
        let Some(active) = &mut self.active else {
            return Ok(());
        };
        if now.0.abs_diff(active.seen_in_place.0) < LOOK_EVERY_MS {
            return Ok(());
        }
        active.seen_in_place = now;
        // One that is not open is opened by its name, which tells as well.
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
