//! The log directories of the last start, remembered in the metadata directory.
//!
//! A directory without `meta.properties` is a new disk, or the place where a disk is not mounted. The
//! file tells them apart: where a directory was formatted before, an empty one is not taken for a
//! new one. Read and written at the start. Invariant: without the file, as on a full disk and before
//! the first start that wrote it, nothing is known and every empty directory is new.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::LENGTH_MAX;
use crate::StorageError;
use crate::checkpoint::read_text;
use crate::disk::Disk;
use milena_wire::model::DirectoryId;

/// Stands in the place of a path when what a directory had is gone for good. Paths are absolute.
const GONE: &str = "gone";

/// The file's name. It has a line for each directory: its `directory.id`, a space, its path.
#[doc(hidden)]
pub const KNOWN_DIRECTORIES_FILE: &str = "milena-log-dirs";

/// Log directories by path, with their identities.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct KnownDirectories {
    #[doc(hidden)]
    pub by_path: BTreeMap<PathBuf, DirectoryId>,
    /// Those of which somebody wrote that they are gone for good.
    #[doc(hidden)]
    pub gone: BTreeSet<DirectoryId>,
}

impl KnownDirectories {
    /// Reads the file. A line that says nothing is passed over: people may edit it.
    ///
    /// # Errors
    /// When it is there and cannot be read.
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
            } else {
                known.by_path.insert(PathBuf::from(path), id);
            }
        }
        Ok(known)
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// When it cannot be written; then the old one is there.
    #[doc(hidden)]
    pub fn write(&self, disk: &dyn Disk, metadata: &Path) -> Result<(), StorageError> {
        let lines = self.by_path.iter();
        let lines = lines.map(|(path, id)| format!("{id} {}\n", path.display()));
        let gone = self.gone.iter().map(|id| format!("{id} {GONE}\n"));
        let lines = lines.chain(gone);
        let path = metadata.join(KNOWN_DIRECTORIES_FILE);
        disk.write_file_atomically(&path, lines.collect::<String>().as_bytes())
    }
}
