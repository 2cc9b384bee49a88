//! Writes the entries of a journal to their segments, and removes the journal.
//!
//! Called at startup, before anything reads or changes a log. Invariant: an entry stays in the
//! journal until its segment is flushed, so another power loss repeats the replay.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::targets::Targets;
use super::{
    ENTRY_BYTES_MAX, JOURNAL_FILE, check_length, flushes_together, is_beside, missing_file,
    overlay, remove, remove_empty, shorten,
};
use crate::StorageError;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::log_dir::{self, JournalMark};
use crate::reserve::Reserve;

/// The entries of a journal that apply to their segments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replay {
    /// The number of entries.
    pub entries: u64,
    /// The bytes of their batches.
    pub bytes: u64,
    /// The number of segments to which they belong.
    pub segments: usize,
}

/// Replays and removes the journal of a log directory. Returns `None` if it has none. `others` are
/// the broker's other log directories. All must be locked.
///
/// # Errors
/// Fails if a file cannot be read or written. No log of the directory may be opened then.
pub fn recover(
    disk: &dyn Disk,
    directory: &Path,
    others: &[PathBuf],
) -> Result<Option<Replay>, StorageError> {
    let mark = log_dir::journal_mark(disk, directory)?;
    let journal = match disk.open(&directory.join(JOURNAL_FILE), OpenMode::Write) {
        Err(error) if error.is_not_found() && mark == JournalMark::Present => {
            log::error!("{}", missing_file(directory));
            return remove_empty(disk, directory).map(|()| None);
        }
        Err(error) if error.is_not_found() => return Ok(None),
        journal => journal?,
    };
    let mut replayer = Replayer {
        disk,
        journal: &*journal,
        targets: Targets::new(disk, directory, others),
        replay: Replay::default(),
        segments: BTreeSet::new(),
    };
    if mark == JournalMark::Absent
        && !overlay::compare(&mut replayer.targets, disk, &*journal)?.is_empty()
    {
        return Err(log_dir::missing_journal_mark(directory));
    }
    if let Err(error) = check_length(&*journal) {
        log::error!("{error}");
    }
    match replayer.write_after(0) {
        Err(error) if error.is_out_of_space() => {
            Reserve::of_log_dir(directory, 0).release(disk);
            replayer.write_while_shortening()?;
        }
        written => written?,
    }
    for error in &replayer.targets.damaged {
        log::warn!(
            "{error}; the journal is not replayed into that log, which may lack recent records"
        );
    }
    remove(disk, directory, &*journal)?;
    Ok(Some(Replay {
        segments: replayer.segments.len(),
        ..replayer.replay
    }))
}

struct Replayer<'a> {
    disk: &'a dyn Disk,
    journal: &'a dyn DiskFile,
    targets: Targets<'a>,
    replay: Replay,
    /// All segments that have been flushed.
    segments: BTreeSet<PathBuf>,
}

impl Replayer<'_> {
    /// Writes the entries that end after position `after`, and flushes their segments.
    fn write_after(&mut self, after: u64) -> Result<(), StorageError> {
        let mut replay = self.replay;
        let mut written = BTreeSet::new();
        let mut is_one_file_system = true;
        // Equal bytes are written too. After a failed flush, they may exist only in the page cache.
        self.targets
            .visit(self.journal, after, &mut |path, entry| {
                let segment = self.disk.open(&path, OpenMode::Write)?;
                segment.write_at(&[IoSlice::new(entry.bytes)], entry.position)?;
                replay.entries += 1;
                replay.bytes += entry.bytes.len() as u64;
                if written.insert(path) {
                    is_one_file_system &= is_beside(&*segment, self.journal);
                }
                Ok(())
            })?;
        if is_one_file_system && flushes_together(self.disk, self.journal, written.len()) {
            self.disk.sync_all(self.journal)?;
        } else {
            for path in &written {
                self.disk.open(path, OpenMode::Write)?.sync_data()?;
            }
        }
        self.replay = replay;
        self.segments.append(&mut written);
        Ok(())
    }

    /// Replays the journal in steps from its end, so that each step frees the space for the next.
    fn write_while_shortening(&mut self) -> Result<(), StorageError> {
        let mut length = self.journal.length()?;
        let step = (length / 16).clamp(1, ENTRY_BYTES_MAX);
        while length > 0 {
            length = length.saturating_sub(step);
            self.write_after(length)?;
            shorten(self.journal, length)?;
        }
        Ok(())
    }
}
