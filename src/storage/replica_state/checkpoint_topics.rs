//! The `milena-checkpoint-topics` file, which has the topic id of each partition in the
//! checkpoints.
//!
//! Kafka's checkpoints identify a partition only by name. After a topic was deleted and created
//! again, this file shows that an entry belongs to the earlier topic. It is written after the
//! checkpoints. An entry without a topic id counts for any topic of its name.

use std::collections::BTreeMap;
use std::path::Path;

use crate::StorageError;
use crate::checkpoint::{format_by_partition, parse_by_partition};
use crate::disk::Disk;
use crate::own_file::OwnFile;
use milena_wire::model::{TopicId, TopicPartition};

/// The topic id of each partition in the checkpoints. The file has the format of those.
pub type CheckpointTopics = BTreeMap<TopicPartition, TopicId>;

/// Reads the file in a log directory. A missing file has no entries.
///
/// # Errors
/// Fails if the file cannot be read or parsed.
pub fn read(disk: &dyn Disk, directory: &Path) -> Result<CheckpointTopics, StorageError> {
    let parse = |text: &str| parse_by_partition(text, |id| id.parse().ok());
    Ok(OwnFile::CheckpointTopics
        .parse(disk, directory, parse)?
        .unwrap_or_default())
}

/// Replaces the file in a log directory atomically.
///
/// # Errors
/// Fails if the file cannot be written.
pub(super) fn write(
    disk: &dyn Disk,
    directory: &Path,
    topics: &CheckpointTopics,
) -> Result<(), StorageError> {
    OwnFile::CheckpointTopics.write(disk, directory, format_by_partition(topics).as_bytes())
}
