//! Shows a stopped broker's log directory as it will be after the replay of its journal.
//!
//! Offline commands read through it, because a power loss can leave acknowledged records only in the
//! journal. Invariant: it changes no file.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::targets::Targets;
use super::{JOURNAL_FILE, Replay, check_length, missing_file};
use crate::StorageError;
use crate::disk::{DirectoryEntry, Disk, DiskFile, OpenMode, Space};
use crate::log_dir::{self, JournalMark};

/// The bytes that one segment lacks, by position. The ranges do not overlap.
pub(super) type Patches = BTreeMap<u64, Vec<u8>>;

/// A read-only [`Disk`] on which the segments of one log directory have the entries of its journal.
#[derive(Debug)]
pub struct Overlay {
    disk: Arc<dyn Disk>,
    patches: BTreeMap<PathBuf, Arc<Patches>>,
}

impl Overlay {
    /// Reads the journal of `directory`, and passes its damage to `report`. Returns `None` if there
    /// is no journal.
    ///
    /// # Errors
    /// Fails if the journal or a segment cannot be read.
    pub fn read(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        report: &mut dyn FnMut(StorageError),
    ) -> Result<Option<Overlay>, StorageError> {
        // The caller reports a damaged `meta.properties`.
        let mark = log_dir::journal_mark(&**disk, directory).unwrap_or(JournalMark::Unknown);
        let journal = match disk.open(&directory.join(JOURNAL_FILE), OpenMode::Read) {
            Err(error) if error.is_not_found() => {
                if mark == JournalMark::Present {
                    report(missing_file(directory));
                }
                return Ok(None);
            }
            journal => journal?,
        };
        let mut targets = Targets::new(&**disk, directory, &[]);
        let patches = compare(&mut targets, &**disk, &*journal)?;
        targets.damaged.extend(check_length(&*journal).err());
        if mark == JournalMark::Absent && !patches.is_empty() {
            report(log_dir::missing_journal_mark(directory));
        }
        targets.damaged.into_iter().for_each(report);
        let disk = Arc::clone(disk);
        Ok(Some(Overlay { disk, patches }))
    }

    /// Returns the entries that their segments lack.
    pub fn missing(&self) -> Replay {
        let entries = || self.patches.values().flat_map(|it| it.values());
        Replay {
            entries: entries().count() as u64,
            bytes: entries().map(|bytes| bytes.len() as u64).sum(),
            segments: self.patches.len(),
        }
    }
}

/// Returns the entries of a journal that differ from their segments.
pub(super) fn compare(
    targets: &mut Targets<'_>,
    disk: &dyn Disk,
    journal: &dyn DiskFile,
) -> Result<BTreeMap<PathBuf, Arc<Patches>>, StorageError> {
    let mut patches: BTreeMap<PathBuf, Arc<Patches>> = BTreeMap::new();
    let mut found = Vec::new();
    targets.visit(journal, 0, &mut |path, entry| {
        found.resize(entry.bytes.len(), 0);
        let segment = disk.open(&path, OpenMode::Read)?;
        let read = segment.read_at(&mut found, entry.position)?;
        if found[..read] != *entry.bytes {
            let of_segment = Arc::make_mut(patches.entry(path).or_default());
            of_segment.insert(entry.position, entry.bytes.to_vec());
        }
        Ok(())
    })?;
    Ok(patches)
}

fn end_of(patches: &Patches) -> u64 {
    let last = patches.last_key_value();
    last.map_or(0, |(position, bytes)| position + bytes.len() as u64)
}

fn read_only<T>(path: &Path) -> Result<T, StorageError> {
    let error = io::ErrorKind::ReadOnlyFilesystem.into();
    Err(StorageError::from_io("change", path, error))
}

impl Disk for Overlay {
    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError> {
        let mut entries = self.disk.list(path)?;
        for entry in &mut entries {
            if let Some(patches) = self.patches.get(&path.join(&entry.name)) {
                entry.length = entry.length.max(end_of(patches));
            }
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        if mode != OpenMode::Read {
            return read_only(path);
        }
        let file = self.disk.open(path, mode)?;
        Ok(match self.patches.get(path).cloned() {
            Some(patches) => Arc::new(PatchedFile { file, patches }),
            None => file,
        })
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        self.disk.exists(path)
    }

    fn space(&self, path: &Path) -> Result<Space, StorageError> {
        self.disk.space(path)
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        read_only(path)
    }

    fn rename(&self, from: &Path, _: &Path) -> Result<(), StorageError> {
        read_only(from)
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        read_only(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        read_only(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), StorageError> {
        read_only(path)
    }

    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        read_only(path)
    }
}

/// A segment together with the bytes that it lacks.
#[derive(Debug)]
struct PatchedFile {
    file: Arc<dyn DiskFile>,
    patches: Arc<Patches>,
}

impl DiskFile for PatchedFile {
    fn length(&self) -> Result<u64, StorageError> {
        Ok(self.file.length()?.max(end_of(&self.patches)))
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let end = self
            .length()?
            .clamp(position, position + buffer.len() as u64);
        let buffer = &mut buffer[..(end - position) as usize];
        let read = self.file.read_at(buffer, position)?;
        buffer[read..].fill(0);
        for (start, bytes) in self.patches.range(..end).rev() {
            let from = position.max(*start);
            let until = end.min(start + bytes.len() as u64);
            if until <= position {
                break;
            }
            buffer[(from - position) as usize..(until - position) as usize]
                .copy_from_slice(&bytes[(from - start) as usize..(until - start) as usize]);
        }
        Ok(buffer.len())
    }

    fn attribute(&self) -> Option<u64> {
        self.file.attribute()
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> Result<(), StorageError> {
        read_only(self.path())
    }

    fn truncate(&self, _: u64) -> Result<(), StorageError> {
        read_only(self.path())
    }

    fn allocate(&self, _: u64, _: u64) -> Result<(), StorageError> {
        read_only(self.path())
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        read_only(self.path())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn path(&self) -> &Path {
        self.file.path()
    }
}
