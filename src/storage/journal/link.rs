//! The identity of a log in the journal, which the log, its flush jobs and the journal share.

use std::path::{Path, PathBuf};

use crate::StorageError;
use crate::disk::Disk;
use crate::flush_guard::FlushGuard;
use crate::own_file::OwnFile;
use crate::segment::names::{FileKind, FileName};
use milena_wire::codec::digest;
use milena_wire::model::Offset;

/// Connects journal entries with a partition directory.
#[derive(Debug)]
pub(crate) struct Link {
    id: u64,
    directory: PathBuf,
    /// The last component of `directory`.
    name: Box<str>,
    guard: FlushGuard,
}

impl Link {
    /// Derives an id that differs from those of other logs even if `random` does not. Returns
    /// `None` if the directory's name does not fit into an entry.
    pub(crate) fn new(random: u64, directory: &Path, guard: FlushGuard) -> Option<Link> {
        let name = directory.file_name()?.to_str()?;
        (name.len() <= usize::from(u8::MAX)).then(|| Link {
            id: random ^ digest(name.as_bytes()),
            directory: directory.to_owned(),
            name: name.into(),
            guard,
        })
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the content of `milena-journal-id`.
    pub(crate) fn to_text(&self) -> String {
        format!("{:016x}\n", self.id)
    }

    pub(super) fn segment_path(&self, segment: Offset) -> PathBuf {
        segment_path(&self.directory, segment)
    }

    /// Runs a flush of the log's files.
    pub(super) fn flush(
        &self,
        flush: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.guard.run(&self.directory, flush)
    }

    /// Records the outcome of a flush of the whole file system. Fails if that has succeeded, but an
    /// earlier flush of the log has not.
    pub(super) fn confirm(&self, is_flushed: bool) -> Result<(), StorageError> {
        if is_flushed {
            return self.flush(|| Ok(()));
        }
        self.guard.fail();
        Ok(())
    }
}

pub(super) fn segment_path(partition: &Path, segment: Offset) -> PathBuf {
    partition.join(FileName::live(segment, FileKind::Log).to_string())
}

/// Reads the journal id of a partition directory.
pub(super) fn read_id(disk: &dyn Disk, partition: &Path) -> Result<Option<u64>, StorageError> {
    let parse = |text: &str| u64::from_str_radix(text.trim_end(), 16);
    OwnFile::JournalId.parse(disk, partition, parse)
}
