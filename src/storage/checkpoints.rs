//! Reads and writes the four offset checkpoints of a log directory as a set.
//!
//! They identify a partition only by name. The broker reads them through `replica_state`, which adds
//! the topic ids.

use std::collections::BTreeMap;
use std::path::Path;

use super::StorageError;
use super::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    read_offsets, write_offsets,
};
use super::disk::Disk;
use super::leader_epochs::LeaderEpochs;
use super::log_dir::{self, DirectoryRole};
use milena_wire::model::{Offset, TopicPartition};

/// The contents of a log directory's offset checkpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoints {
    /// The offset below which each log is known to be flushed.
    pub recovery_points: BTreeMap<TopicPartition, Offset>,
    /// The start offset of each log that does not start at its first segment's base offset.
    pub log_starts: BTreeMap<TopicPartition, Offset>,
    /// The high watermark of each partition.
    pub high_watermarks: BTreeMap<TopicPartition, Offset>,
    /// The offset up to which each compacted log has been cleaned.
    pub cleaned: BTreeMap<TopicPartition, Offset>,
}

impl Checkpoints {
    /// Reads the checkpoints in `directory`.
    ///
    /// A corrupt checkpoint is passed to `report`. The log start offsets are then taken from the
    /// leader epochs of the partitions, and any other checkpoint is treated as empty.
    pub fn read(
        disk: &dyn Disk,
        directory: &Path,
        mut report: impl FnMut(StorageError),
    ) -> Result<Checkpoints, StorageError> {
        let mut tolerant = |name: &str| match read_offsets(disk, &directory.join(name)) {
            Err(error @ StorageError::Corrupt { .. }) => {
                report(error);
                Ok(None)
            }
            read => read.map(Some),
        };
        Ok(Checkpoints {
            recovery_points: tolerant(RECOVERY_POINT_CHECKPOINT)?.unwrap_or_default(),
            high_watermarks: tolerant(HIGH_WATERMARK_CHECKPOINT)?.unwrap_or_default(),
            cleaned: tolerant(CLEANER_CHECKPOINT)?.unwrap_or_default(),
            log_starts: match tolerant(LOG_START_CHECKPOINT)? {
                Some(starts) => starts,
                None => starts_of_epochs(disk, directory)?,
            },
        })
    }

    /// Writes the checkpoints that differ from `before`, or all of them if `before` is `None`.
    ///
    /// Log start offsets are written first, so that a recovery point is never newer than the state
    /// it relies on.
    pub fn write(
        &self,
        before: Option<&Checkpoints>,
        disk: &dyn Disk,
        directory: &Path,
    ) -> Result<(), StorageError> {
        let files = [
            (
                LOG_START_CHECKPOINT,
                &self.log_starts,
                before.map(|before| &before.log_starts),
            ),
            (
                RECOVERY_POINT_CHECKPOINT,
                &self.recovery_points,
                before.map(|before| &before.recovery_points),
            ),
            (
                HIGH_WATERMARK_CHECKPOINT,
                &self.high_watermarks,
                before.map(|before| &before.high_watermarks),
            ),
            (
                CLEANER_CHECKPOINT,
                &self.cleaned,
                before.map(|before| &before.cleaned),
            ),
        ];
        for (name, offsets, before) in files {
            if before != Some(offsets) {
                write_offsets(disk, &directory.join(name), offsets)?;
            }
        }
        Ok(())
    }
}

pub(super) fn first_epoch_start(disk: &dyn Disk, partition: &Path) -> Option<Offset> {
    let epochs = LeaderEpochs::read_if_there(disk, partition).ok()??;
    Some(epochs.earliest()?.start_offset)
}

/// Returns the offset at which each partition's first leader epoch starts. It follows the log start
/// offset with the next append, flush or clean shutdown.
pub(super) fn starts_of_epochs(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
    let mut starts = BTreeMap::new();
    for (name, found) in log_dir::list(disk, directory)?.partitions {
        if found.role == DirectoryRole::Current
            && let Some(first) = first_epoch_start(disk, &directory.join(name))
        {
            starts.insert(found.partition, first);
        }
    }
    Ok(starts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn checkpoints_round_trip_and_corrupt_recovery_points_are_tolerated() {
        let disk = MemoryDisk::new();
        let directory = Path::new("/logs");
        disk.create_dir_all(directory).unwrap();
        let offsets = |offset| [(TopicPartition::new("t", 0), Offset(offset))].into();
        let checkpoints = Checkpoints {
            recovery_points: offsets(7),
            log_starts: offsets(3),
            high_watermarks: offsets(9),
            cleaned: offsets(5),
        };
        checkpoints.write(None, &disk, directory).unwrap();
        let read = Checkpoints::read(&disk, directory, |error| panic!("{error}")).unwrap();
        assert_eq!(read, checkpoints);

        let nothing = Checkpoints::default();
        nothing.write(None, &disk, directory).unwrap();
        let read = Checkpoints::read(&disk, directory, |error| panic!("{error}")).unwrap();
        assert_eq!(read, nothing, "removed entries must leave the files");
        checkpoints.write(None, &disk, directory).unwrap();

        let damaged = directory.join(RECOVERY_POINT_CHECKPOINT);
        disk.write_file_atomically(&damaged, b"nonsense").unwrap();
        let mut damaged = 0;
        let read = Checkpoints::read(&disk, directory, |_| damaged += 1).unwrap();
        assert_eq!(
            (damaged, read.recovery_points.len(), read.log_starts.len()),
            (1, 0, 1)
        );
    }
}
