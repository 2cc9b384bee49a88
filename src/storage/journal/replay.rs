//! Writes the entries of a journal to their segments, and removes the journal.
//!
//! Called at startup, before anything reads or changes a log of the directory. Invariant: the
//! journal is unchanged until all segments are flushed, so another power loss repeats the replay.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::entry::{self, Entry};
use super::link::{read_id, segment_path};
use super::{JOURNAL_FILE, flushes_together, remove, remove_empty};
use crate::StorageError;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::log_dir::{self, DirectoryRole, JournalMark};

/// The entries of a journal that apply to the logs beside it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replay {
    /// The number of entries.
    pub entries: u64,
    /// The bytes of their batches.
    pub bytes: u64,
    /// The number of segments to which they belong.
    pub segments: usize,
}

/// Replays and removes the journal of a locked log directory. Returns `None` if it has none.
///
/// # Errors
/// Fails if a file cannot be read or written. No log of the directory may be opened then.
pub fn recover(disk: &dyn Disk, directory: &Path) -> Result<Option<Replay>, StorageError> {
    let path = directory.join(JOURNAL_FILE);
    let mark = log_dir::journal_mark(disk, directory)?;
    let file = match disk.open(&path, OpenMode::Write) {
        Err(error) if error.is_not_found() && mark == JournalMark::Present => {
            log::error!("{error}; if the machine has lost power, recent records may be missing");
            return remove_empty(disk, directory).map(|()| None);
        }
        Err(error) if error.is_not_found() => return Ok(None),
        file => file?,
    };
    let mut replay = Replay::default();
    let mut segments = BTreeSet::new();
    if mark != JournalMark::Absent {
        // Equal bytes are written too. After a failed flush, they may exist only in the page cache.
        for_each_current(disk, directory, &*file, &mut |path, entry| {
            let segment = disk.open(&path, OpenMode::Write)?;
            segment.write_at(&[IoSlice::new(entry.bytes)], entry.position)?;
            replay.entries += 1;
            replay.bytes += entry.bytes.len() as u64;
            segments.insert(path);
            Ok(())
        })?;
    }
    replay.segments = segments.len();
    if flushes_together(disk, segments.len()) {
        disk.sync_all(&*file)?;
    } else {
        for path in segments {
            disk.open(&path, OpenMode::Write)?.sync_data()?;
        }
    }
    remove(disk, directory, &*file)?;
    Ok(Some(replay))
}

/// Passes each entry whose log still has its journal id to `visit`, with the path of its segment.
/// `visit` fails with [`StorageError::NotFound`] if that was deleted, and the entry is skipped.
pub(super) fn for_each_current(
    disk: &dyn Disk,
    directory: &Path,
    journal: &dyn DiskFile,
    visit: &mut dyn FnMut(PathBuf, Entry<'_>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut ids = BTreeMap::new();
    for (name, found) in log_dir::list(disk, directory)?.partitions {
        if found.role == DirectoryRole::Current
            && let Some(id) = read_id(disk, &directory.join(&name))?
        {
            ids.insert(name, id);
        }
    }
    entry::read_all(journal, &mut |entry| {
        if ids.get(entry.name) != Some(&entry.id) {
            return Ok(());
        }
        match visit(
            segment_path(&directory.join(entry.name), entry.segment),
            entry,
        ) {
            Err(error) if error.is_not_found() => Ok(()),
            visited => visited,
        }
    })
}
