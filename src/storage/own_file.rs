//! The files named `milena-*`, which Kafka does not have, and the one way to write and read them.
//!
//! Invariants: a file is replaced atomically, and carries a checksum. No such file is needed for a
//! start, so each reader has a safe result for one that is missing or damaged.

use std::path::{Path, PathBuf};

use crate::disk::Disk;
use crate::{StorageError, checked_file};

/// Enough for a line about each of a million partitions.
const LENGTH_MAX: usize = 280 << 20;

/// A file in a log directory, in the metadata directory or in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnFile {
    BootId,
    CheckpointTopics,
    ClosedLogs,
    DamagedRanges,
    JournalId,
    LogDirs,
    LogStarts,
    Retained,
    ScrubProgress,
    SegmentTimes,
    TierStore,
    UpgradeEpochs,
}

impl OwnFile {
    pub(crate) const ALL: [OwnFile; 12] = [
        OwnFile::BootId,
        OwnFile::CheckpointTopics,
        OwnFile::ClosedLogs,
        OwnFile::DamagedRanges,
        OwnFile::JournalId,
        OwnFile::LogDirs,
        OwnFile::LogStarts,
        OwnFile::Retained,
        OwnFile::ScrubProgress,
        OwnFile::SegmentTimes,
        OwnFile::TierStore,
        OwnFile::UpgradeEpochs,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            OwnFile::BootId => "milena-boot-id",
            OwnFile::CheckpointTopics => "milena-checkpoint-topics",
            OwnFile::ClosedLogs => "milena-closed-logs",
            OwnFile::DamagedRanges => "milena-damaged-ranges",
            OwnFile::JournalId => "milena-journal-id",
            OwnFile::LogDirs => "milena-log-dirs",
            OwnFile::LogStarts => "milena-log-starts",
            OwnFile::Retained => "milena-retained",
            OwnFile::ScrubProgress => "milena-scrub-progress",
            OwnFile::SegmentTimes => "milena-segment-times",
            OwnFile::TierStore => "milena-tier-store",
            OwnFile::UpgradeEpochs => "milena-upgrade-epochs",
        }
    }

    pub fn path(self, directory: &Path) -> PathBuf {
        directory.join(self.name())
    }

    /// Replaces the file durably. After an error, it has its old or its new content.
    pub fn write(
        self,
        disk: &dyn Disk,
        directory: &Path,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        disk.write_file_atomically(&self.path(directory), bytes)
    }

    /// Returns `None` if the file is missing, and [`StorageError::Corrupt`] if it is damaged.
    pub fn read(self, disk: &dyn Disk, directory: &Path) -> Result<Option<Vec<u8>>, StorageError> {
        let read = match self {
            // The manuals of earlier releases tell operators to edit it.
            OwnFile::LogDirs => checked_file::read_editable,
            // Nothing can rebuild it.
            OwnFile::JournalId => checked_file::read_editable,
            _ => checked_file::read,
        };
        read(disk, &self.path(directory), LENGTH_MAX)
    }

    /// Like [`Self::read`], for a text file. An error of `parse` also counts as damage.
    pub fn parse<T, E: ToString>(
        self,
        disk: &dyn Disk,
        directory: &Path,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, StorageError> {
        let path = self.path(directory);
        let text = checked_file::to_text(&path, self.read(disk, directory)?)?;
        let parsed = text.as_deref().map(parse).transpose();
        parsed.map_err(|error| StorageError::corrupt(&path, error.to_string()))
    }
}
