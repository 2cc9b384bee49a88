//! The `milena-log-dirs` file in the metadata directory, which lists the log directories of the
//! last startup.
//!
//! A directory without `meta.properties` is either a new disk or an empty mount point. The file
//! distinguishes the two: an empty directory at a previously formatted path is not treated as new.
//! It is written at startup, and when a directory fails. Without the file, as on a first startup or
//! a full disk, every empty directory is new.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::LENGTH_MAX;
use crate::StorageError;
use crate::checkpoint::read_text;
use crate::disk::Disk;
use milena_wire::model::DirectoryId;

/// Replaces the path of a directory that is permanently lost. Real paths are absolute.
const GONE: &str = "gone";
/// Replaces the path of a directory that is no longer configured, but may still hold records.
const REMOVED: &str = "removed";
/// Marks a directory whose logs may be outdated, in addition to the line with its path.
const STALE: &str = "stale";

/// The name of the file. Each line is a `directory.id`, a space, and a path or a state.
#[doc(hidden)]
pub const KNOWN_DIRECTORIES_FILE: &str = "milena-log-dirs";

/// The log directories of the last startup and their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct KnownDirectories {
    #[doc(hidden)]
    pub by_path: BTreeMap<PathBuf, DirectoryId>,
    /// The directories that are marked as permanently lost.
    #[doc(hidden)]
    pub gone: BTreeSet<DirectoryId>,
    /// The directories of earlier startups that are neither configured nor marked as lost.
    #[doc(hidden)]
    pub removed: BTreeSet<DirectoryId>,
    /// The directories whose logs may be outdated: they have failed or been missing since the last
    /// startup with all directories, or had a log of the same partition as another one.
    #[doc(hidden)]
    pub stale: BTreeSet<DirectoryId>,
}

impl KnownDirectories {
    /// Reads the file. Malformed lines are skipped, because operators may edit it.
    ///
    /// # Errors
    /// Fails if the file exists but cannot be read.
    #[doc(hidden)]
    pub fn read(disk: &dyn Disk, metadata: &Path) -> Result<KnownDirectories, StorageError> {
        let text = read_text(disk, &metadata.join(KNOWN_DIRECTORIES_FILE), LENGTH_MAX)?;
        let text = text.unwrap_or_default();
        let mut known = KnownDirectories::default();
        for (id, path) in text.lines().filter_map(|line| line.split_once(' ')) {
            let Ok(id) = id.parse() else {
                continue;
            };
            if path.trim() == GONE {
                known.gone.insert(id);
            } else if path.trim() == REMOVED {
                known.removed.insert(id);
            } else if path.trim() == STALE {
                known.stale.insert(id);
            } else {
                known.by_path.insert(PathBuf::from(path), id);
            }
        }
        Ok(known)
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The old file then remains.
    #[doc(hidden)]
    pub fn write(&self, disk: &dyn Disk, metadata: &Path) -> Result<(), StorageError> {
        let lines = self
            .by_path
            .iter()
            .map(|(path, id)| format!("{id} {}\n", path.display()))
            .chain(self.gone.iter().map(|id| format!("{id} {GONE}\n")))
            .chain(self.removed.iter().map(|id| format!("{id} {REMOVED}\n")))
            .chain(self.stale.iter().map(|id| format!("{id} {STALE}\n")));
        let path = metadata.join(KNOWN_DIRECTORIES_FILE);
        disk.write_file_atomically(&path, lines.collect::<String>().as_bytes())
    }
}
