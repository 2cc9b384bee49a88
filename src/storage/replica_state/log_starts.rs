//! The `milena-log-starts` file, which has the log start offsets that have risen since the
//! checkpoints were written. It makes DeleteRecords durable without a rewrite of those.
//!
//! Invariant: the file is removed after each write of the checkpoints, so a clean shutdown leaves
//! none. Earlier releases ignore it, and may recreate a topic, so each entry has its topic id.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use super::checkpoint_topics::CheckpointTopics;
use crate::checkpoint::{format_with_checksum, parse_by_partition};
use crate::checkpoints::starts_of_epochs;
use crate::disk::Disk;
use crate::own_file::OwnFile;
use crate::partition_metadata::read_partition_metadata;
use crate::{Checkpoints, StorageError, checked_file};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The entry of one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogStart {
    pub(super) topic_id: TopicId,
    pub(super) offset: Offset,
}

impl LogStart {
    fn parse(text: &str) -> Option<LogStart> {
        let (id, offset) = text.split_once(':')?;
        Some(LogStart {
            topic_id: id.parse().ok()?,
            offset: Offset(offset.parse().ok()?),
        })
    }
}

impl fmt::Display for LogStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic_id, self.offset)
    }
}

/// The content of the file, which has the format of a checkpoint.
pub(super) type LogStarts = BTreeMap<TopicPartition, LogStart>;

/// Replaces the file durably.
pub(super) fn write(
    disk: &dyn Disk,
    directory: &Path,
    starts: &LogStarts,
) -> Result<(), StorageError> {
    OwnFile::LogStarts.write(disk, directory, format_with_checksum(starts).as_bytes())
}

/// Whether a log directory has the file.
pub(super) fn exists(disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
    disk.exists(&OwnFile::LogStarts.path(directory))
}

/// Removes the file durably.
pub(super) fn remove(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    disk.remove_file_if_present(&OwnFile::LogStarts.path(directory))?;
    disk.sync_dir(directory)
}

/// Raises the offsets in `checkpoints` to those of the file. One flipped bit is corrected. After
/// other damage, the leader epochs of the partitions stand in, as they do for a damaged checkpoint.
pub(super) fn apply(
    disk: &dyn Disk,
    directory: &Path,
    topics: &CheckpointTopics,
    checkpoints: &mut Checkpoints,
) -> Result<(), StorageError> {
    let parse = |text: &str| parse_by_partition(text, LogStart::parse);
    let starts = match OwnFile::LogStarts.parse(disk, directory, parse) {
        Ok(None) => return Ok(()),
        Ok(Some(starts)) => of_current_topics(disk, directory, topics, starts),
        Err(error @ StorageError::Corrupt { .. }) => {
            let bytes = checked_file::corrected(disk, &OwnFile::LogStarts.path(directory));
            if let Some(starts) = bytes.and_then(|it| parse(str::from_utf8(&it).ok()?).ok()) {
                log::warn!("{error}; one flipped bit was corrected");
                of_current_topics(disk, directory, topics, starts)
            } else {
                log::warn!("{error}; it is rebuilt from the logs, and no record is lost");
                starts_of_epochs(disk, directory)?
            }
        }
        Err(error) => return Err(error),
    };
    for (name, start) in starts {
        if let Some(high_watermark) = checkpoints.high_watermarks.get_mut(&name) {
            *high_watermark = start.max(*high_watermark);
        }
        let known = checkpoints.log_starts.entry(name).or_insert(start);
        *known = start.max(*known);
    }
    Ok(())
}

fn of_current_topics(
    disk: &dyn Disk,
    directory: &Path,
    checkpointed: &CheckpointTopics,
    starts: LogStarts,
) -> BTreeMap<TopicPartition, Offset> {
    let topic_of = |name: &TopicPartition| {
        // The loading of the log reports an error of this file.
        let stored = read_partition_metadata(disk, &directory.join(name.to_string()));
        stored
            .ok()
            .flatten()
            .or_else(|| checkpointed.get(name).copied())
    };
    starts
        .into_iter()
        .filter(|(name, start)| topic_of(name) == Some(start.topic_id))
        .map(|(name, start)| (name, start.offset))
        .collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::seeded::SeededDisk;

    #[test]
    fn an_entry_only_raises_the_start_of_its_own_topic_even_with_a_flipped_bit() {
        const ID: &str = "AQEBAQEBAQEBAQEBAQEBAQ";
        const OTHER: &str = "AgICAgICAgICAgICAgICAg";
        let disk = SeededDisk::new(1);
        let directory = Path::new("/logs");
        disk.create_dir_all(directory).unwrap();
        for (file, text) in [
            (
                OwnFile::CheckpointTopics,
                format!("0\n3\nt 0 {ID}\nt 1 {ID}\nu 0 {OTHER}\n"),
            ),
            (
                OwnFile::LogStarts,
                format!("0\n4\nt 0 {ID}:7\nt 1 {ID}:7\nu 0 {ID}:7\nv 0 {ID}:7\n"),
            ),
        ] {
            file.write(&disk, directory, text.as_bytes()).unwrap();
        }
        let topics = crate::replica_state::read_topic_ids(&disk, directory).unwrap();
        let entry = |index, offset| (TopicPartition::new("t", index), Offset(offset));
        for _ in 0..2 {
            let mut checkpoints = Checkpoints {
                log_starts: [entry(1, 9)].into(),
                ..Checkpoints::default()
            };
            apply(&disk, directory, &topics, &mut checkpoints).unwrap();
            assert_eq!(checkpoints.log_starts, [entry(0, 7), entry(1, 9)].into());
            assert!(disk.flip_bit(&OwnFile::LogStarts.path(directory), 8, 3));
        }
    }
}
