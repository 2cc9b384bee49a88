//! Detects that a log directory was deleted or unmounted while the broker is running.
//!
//! Open files keep accepting writes in that case, but the data is unreachable after a restart. The
//! check runs before checkpoints are written (every few seconds, and before a clean shutdown is
//! marked) and when a log's files are missing. Invariant: nothing is written to whatever has
//! replaced the directory.

use std::io;

use super::device::Device;
use milena_storage::StorageError;
use milena_storage::log_dir::{LOCK_FILE, META_PROPERTIES};

impl Device {
    /// Takes the directory offline if its path no longer leads to it. Returns whether it is
    /// offline. May block.
    pub fn fail_if_gone(&self) -> bool {
        // The lock is gone once the broker has stopped.
        let Some(lock) = self.parts.lock.upgrade().filter(|_| !self.is_offline()) else {
            return self.is_offline();
        };
        let disk = &self.parts.disk;
        let found = match disk.leads_to(&self.parts.path.join(LOCK_FILE), &*lock) {
            // Operators sometimes delete lock files.
            Ok(false) => disk.exists(&self.parts.path.join(META_PROPERTIES)),
            found => found,
        };
        match found {
            Ok(true) => {}
            Ok(false) => self.fail(&StorageError::Failed {
                operation: "find",
                path: self.parts.path.clone(),
                source: io::Error::other("it was deleted, or its disk is not mounted any more"),
            }),
            Err(error) => self.fail(&error),
        }
        self.is_offline()
    }
}
