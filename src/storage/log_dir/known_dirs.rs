//! The `milena-log-dirs` file in the metadata directory, which lists the log directories of the
//! last startup.
//!
//! A directory without `meta.properties` is either a new disk or an empty mount point. The file
//! distinguishes the two: an empty directory at a previously formatted path is not treated as new.
//! It is written at startup, and when a directory fails. Without the file, as on a first startup or
//! a full disk, every empty directory is new.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::StorageError;
use crate::disk::Disk;
use crate::own_file::OwnFile;
use milena_wire::model::{DirectoryId, shown, shown_path};

/// Replaces the path of a directory that is permanently lost. Real paths are absolute.
const GONE: &str = "gone";
/// Replaces the path of a directory that is no longer configured, but may still hold records.
const REMOVED: &str = "removed";
/// Marks a directory whose logs may be outdated, in addition to the line with its path.
const STALE: &str = "stale";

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
    /// Reads the file. Each line is a `directory.id`, and a path or a state. Other lines are logged
    /// and skipped.
    ///
    /// # Errors
    /// Fails if the file exists but cannot be read.
    #[doc(hidden)]
    pub fn read(disk: &dyn Disk, metadata: &Path) -> Result<KnownDirectories, StorageError> {
        let bytes = OwnFile::LogDirs.read(disk, metadata)?.unwrap_or_default();
        let mut known = KnownDirectories::default();
        for line in String::from_utf8_lossy(&bytes)
            .trim_start_matches('\u{feff}')
            .lines()
        {
            if known.add_line(line).is_none() && !line.trim().is_empty() {
                log::warn!(
                    "{}: the line `{}` is invalid and has no effect; to mark a directory as lost, run `milena storage declare-lost`",
                    shown_path(&OwnFile::LogDirs.path(metadata)),
                    shown(line)
                );
            }
        }
        Ok(known)
    }

    fn add_line(&mut self, line: &str) -> Option<()> {
        let (id, rest) = line.trim_start().split_once(char::is_whitespace)?;
        let id = id.parse().ok()?;
        let marked = match rest.trim() {
            GONE => &mut self.gone,
            REMOVED => &mut self.removed,
            STALE => &mut self.stale,
            path if path.starts_with('/') => {
                self.by_path.insert(rest.trim_start().into(), id);
                return Some(());
            }
            _ => return None,
        };
        marked.insert(id);
        Some(())
    }

    /// Marks a directory as permanently lost, so that its path can take a new disk.
    #[doc(hidden)]
    pub fn declare_lost(&mut self, id: DirectoryId) {
        self.by_path.retain(|_, known| *known != id);
        self.removed.remove(&id);
        self.gone.insert(id);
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
        OwnFile::LogDirs.write(disk, metadata, lines.collect::<String>().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn a_mark_is_read_as_editors_save_it() {
        let disk = MemoryDisk::new();
        let directory = Path::new("/m");
        disk.create_dir_all(directory).unwrap();
        for line in [
            "ID\tgone",
            "\u{feff}ID gone\r\n",
            " ID   gone \n",
            "ID gon\nID\u{a0}gone",
        ] {
            let text = line.replace("ID", "Xa9NMuumQxeJHZsL302ugg");
            OwnFile::LogDirs
                .write(&disk, directory, text.as_bytes())
                .unwrap();
            let known = KnownDirectories::read(&disk, directory).unwrap();
            assert_eq!((known.gone.len(), known.by_path.len()), (1, 0), "{line:?}");
        }
    }
}
