//! The directories whose disks hang. The disk watchdog maintains them, and the health checks and the
//! node's heartbeats read them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_storage::log_dir::QUORUM_DIRECTORY;

/// The directories that hang at the moment. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct StalledDirectories {
    paths: Arc<Mutex<BTreeSet<PathBuf>>>,
    metadata: PathBuf,
}

impl StalledDirectories {
    /// Creates an empty set for a node with this metadata directory.
    pub fn new(metadata: PathBuf) -> StalledDirectories {
        StalledDirectories {
            paths: Arc::default(),
            metadata,
        }
    }

    /// Returns one stalled directory, if any.
    pub fn first(&self) -> Option<PathBuf> {
        self.paths().first().cloned()
    }

    pub fn all(&self) -> BTreeSet<PathBuf> {
        self.paths().clone()
    }

    /// Whether the directory of the metadata log is stalled.
    pub fn includes_metadata(&self) -> bool {
        let paths = self.paths();
        !paths.is_empty()
            && (paths.contains(&self.metadata)
                || paths.contains(&self.metadata.join(QUORUM_DIRECTORY)))
    }

    /// Locks the set.
    pub fn paths(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
