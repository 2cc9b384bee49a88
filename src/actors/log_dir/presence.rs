//! Noticing that the directory was deleted, or its disk unmounted, under the running broker.
//!
//! Open files take writes as before then, and nobody finds them again. Looked at before checkpoints
//! are written, so every few seconds and before a clean stop is marked, and when a log does not find
//! its files. Invariant: nothing is written into whatever has taken the directory's place.

use std::io;

use super::device::Device;
use milena_storage::StorageError;
use milena_storage::log_dir::{LOCK_FILE, META_PROPERTIES};

impl Device {
    /// Puts the directory offline when its path does not lead to it any more; says whether it is
    /// offline. May block.
    pub fn fail_if_gone(&self) -> bool {
        // Without the lock the broker has stopped.
        let Some(lock) = self.parts.lock.upgrade().filter(|_| !self.is_offline()) else {
            return self.is_offline();
        };
        let disk = &self.parts.disk;
        let found = match disk.leads_to(&self.parts.path.join(LOCK_FILE), &*lock) {
            // People delete lock files.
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
