//! Finds the segments to which the entries of a journal apply, after the broker has stopped.
//!
//! An operator may have moved a partition to another log directory or replaced it with a link. Its
//! journal id has moved with it, so the entries still apply.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::entry::{self, Entry};
use super::link::{read_id, segment_path};
use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::log_dir::{PartitionDirectory, current_directory_name};

/// Receives an entry and the path of its segment. It fails with [`StorageError::NotFound`] if the
/// segment was deleted, and the entry is then skipped.
pub(super) type Visit<'a> = &'a mut dyn FnMut(PathBuf, Entry<'_>) -> Result<(), StorageError>;

/// The partition directories that the entries of one journal name.
pub(super) struct Targets<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    /// The broker's other log directories.
    others: &'a [PathBuf],
    /// The journal id and the path of the directory with each name, if it has an id.
    found: BTreeMap<String, Option<(u64, PathBuf)>>,
    /// The id files that are damaged.
    pub(super) damaged: Vec<StorageError>,
}

impl<'a> Targets<'a> {
    pub(super) fn new(disk: &'a dyn Disk, directory: &'a Path, others: &'a [PathBuf]) -> Self {
        Targets {
            disk,
            directory,
            others,
            found: BTreeMap::new(),
            damaged: Vec::new(),
        }
    }

    /// Visits the entries that end after position `after`, if their logs still have the same ids.
    pub(super) fn visit(
        &mut self,
        journal: &dyn DiskFile,
        after: u64,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        entry::read_after(journal, after, &mut |entry| {
            if !self.found.contains_key(entry.name) {
                let found = self.find(entry.name)?;
                self.found.insert(entry.name.to_owned(), found);
            }
            let current = self.found[entry.name].as_ref();
            let Some((_, partition)) = current.filter(|(id, _)| *id == entry.id) else {
                return Ok(());
            };
            match visit(segment_path(partition, entry.segment), entry) {
                Err(error) if error.is_not_found() => Ok(()),
                visited => visited,
            }
        })
    }

    fn find(&mut self, name: &str) -> Result<Option<(u64, PathBuf)>, StorageError> {
        let parsed = PartitionDirectory::parse(name).filter(|_| !name.contains('/'));
        if parsed.is_none_or(|it| current_directory_name(&it.partition) != name) {
            return Ok(None);
        }
        let own = self.directory.join(name);
        match read_id(self.disk, &own) {
            Ok(Some(id)) => return Ok(Some((id, own))),
            Ok(None) => {}
            Err(error @ StorageError::Corrupt { .. }) => self.damaged.push(error),
            Err(error) => return Err(error),
        }
        // A failed disk must not take this directory offline too.
        let with_id = |path: PathBuf| Some((read_id(self.disk, &path).ok()??, path));
        Ok(self.others.iter().find_map(|it| with_id(it.join(name))))
    }
}
