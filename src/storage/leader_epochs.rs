//! The leader epoch cache: the start offset of each leader epoch in a partition, persisted in
//! `leader-epoch-checkpoint` (KIP-101, KIP-279; `LeaderEpochFileCache`).
//!
//! `storage::Log` owns the cache and rewrites the file when a method reports a change. Entries are
//! ordered by both epoch and start offset.

use std::path::Path;

use super::StorageError;
use super::checkpoint::{InvalidCheckpoint, parse_lines, read_text, write_lines};
use super::disk::Disk;
use milena_wire::model::{LeaderEpoch, Offset};

/// The name of the checkpoint file inside a partition directory.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";

/// Maximum file size: two million elections at up to 32 bytes per line.
const LENGTH_MAX: usize = 64 << 20;

/// A leader epoch and its start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset written in the epoch.
    pub start_offset: Offset,
}

/// The leader epochs of a log, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaderEpochs {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochs {
    /// Records that `epoch` starts at `start_offset` and returns whether the cache changed.
    /// Conflicting entries belong to truncated batches and are removed. A negative epoch or offset
    /// is ignored.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        if epoch.0 < 0 || start_offset < Offset::ZERO {
            return false;
        }
        if let Some(latest) = self.latest()
            && epoch == latest.epoch
            && start_offset >= latest.start_offset
        {
            return false;
        }
        while let Some(latest) = self.latest()
            && (latest.epoch >= epoch || latest.start_offset >= start_offset)
        {
            self.entries.pop();
        }
        self.entries.push(EpochEntry {
            epoch,
            start_offset,
        });
        debug_assert!(
            self.entries
                .is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset),
            "leader epochs and their start offsets increase: {:?}",
            self.entries
        );
        true
    }

    /// Records the leader epoch of a batch if it is newer than the latest known epoch.
    pub(crate) fn note_batch(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        // Only damage gives a deleted batch a higher epoch than those of the retained ones.
        let is_deleted = self
            .earliest()
            .is_some_and(|it| base_offset < it.start_offset);
        if !is_deleted && self.latest().is_none_or(|latest| epoch > latest.epoch) {
            self.assign(epoch, base_offset);
        }
    }

    /// Returns the latest entry.
    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// Returns the oldest entry that the log still has batches for.
    pub fn earliest(&self) -> Option<EpochEntry> {
        self.entries.first().copied()
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the largest known epoch at or below `epoch` and its end offset (Kafka's
    /// `endOffsetFor`). This is the result of OffsetForLeaderEpoch and the offset that a follower
    /// truncates to. Returns `None` if `epoch` is negative or newer than every known epoch.
    pub fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end_offset: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if epoch.0 < 0 {
            return None;
        }
        if self.latest().is_some_and(|latest| latest.epoch == epoch) {
            return Some((epoch, log_end_offset));
        }
        let above = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let next = self.entries.get(above)?;
        let floor = above.checked_sub(1).and_then(|at| self.entries.get(at));
        // An epoch older than all entries has no batches left, so it ends at the first entry.
        let epoch = floor.map_or(epoch, |entry| entry.epoch);
        Some((epoch, next.start_offset))
    }

    /// Returns the leader epoch in which `offset` was written.
    pub fn epoch_for(&self, offset: Offset) -> Option<LeaderEpoch> {
        let above = self
            .entries
            .partition_point(|entry| entry.start_offset <= offset);
        let at = above.checked_sub(1)?;
        self.entries.get(at).map(|entry| entry.epoch)
    }

    /// Removes the epochs that start at or after `end_offset`. Returns whether the cache changed.
    pub fn truncate_from_end(&mut self, end_offset: Offset) -> bool {
        if end_offset < Offset::ZERO {
            return false;
        }
        let kept = self
            .entries
            .partition_point(|entry| entry.start_offset < end_offset);
        let changed = kept < self.entries.len();
        self.entries.truncate(kept);
        changed
    }

    /// Applies a new log start offset: the epoch that covers `start_offset` now starts there, and
    /// older epochs are removed. Returns whether the cache changed.
    pub fn truncate_from_start(&mut self, start_offset: Offset) -> bool {
        let above = self
            .entries
            .partition_point(|entry| entry.start_offset <= start_offset);
        let Some(covering) = above.checked_sub(1) else {
            return false;
        };
        let changed = covering > 0 || self.entries[covering].start_offset != start_offset;
        self.entries.drain(..covering);
        self.entries[0].start_offset = start_offset;
        changed
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Reads the checkpoint in a partition directory. A missing file yields an empty cache.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] with the file and line. The caller then rebuilds the cache
    /// from the log.
    pub fn read(disk: &dyn Disk, directory: &Path) -> Result<LeaderEpochs, StorageError> {
        LeaderEpochs::read_if_there(disk, directory).map(Option::unwrap_or_default)
    }

    /// Like [`Self::read`], but returns `None` if the file does not exist.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn read_if_there(
        disk: &dyn Disk,
        directory: &Path,
    ) -> Result<Option<LeaderEpochs>, StorageError> {
        let path = directory.join(LEADER_EPOCH_CHECKPOINT);
        let text = read_text(disk, &path, LENGTH_MAX)?;
        let parsed = text.map(|text| LeaderEpochs::parse(&text)).transpose();
        parsed.map_err(|error| match error {
            InvalidCheckpoint::Version(version) if version.parse::<u32>().is_ok() => {
                StorageError::UnknownVersion { path, version }
            }
            error => StorageError::corrupt(&path, error.to_string()),
        })
    }

    /// Replaces the checkpoint in a partition directory atomically.
    pub fn write(&self, disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
        let path = directory.join(LEADER_EPOCH_CHECKPOINT);
        disk.write_file_atomically(&path, self.to_text().as_bytes())
    }

    /// Formats the cache as the content of the checkpoint file.
    pub fn to_text(&self) -> String {
        write_lines(
            self.entries
                .iter()
                .map(|entry| format!("{} {}", entry.epoch, entry.start_offset)),
        )
    }

    /// Parses the checkpoint file. Out-of-order entries are resolved as in [`Self::assign`].
    pub fn parse(text: &str) -> Result<LeaderEpochs, InvalidCheckpoint> {
        let mut epochs = LeaderEpochs::default();
        // Require the final newline: a number cut short by a power loss would still parse.
        if let Some((at, torn)) = text
            .lines()
            .enumerate()
            .last()
            .filter(|_| !text.ends_with('\n'))
        {
            return Err(InvalidCheckpoint::Malformed {
                line: at + 1,
                text: torn.to_owned(),
            });
        }
        let lines = parse_lines(text, |line| {
            let (epoch, start_offset) = line.split_once(' ')?;
            let epoch = LeaderEpoch(epoch.parse().ok()?);
            let start_offset = Offset(start_offset.trim().parse().ok()?);
            (epoch.0 >= 0 && start_offset >= Offset::ZERO).then_some((epoch, start_offset))
        })?;
        for (epoch, start_offset) in lines {
            epochs.assign(epoch, start_offset);
        }
        Ok(epochs)
    }
}

#[cfg(test)]
mod tests;
