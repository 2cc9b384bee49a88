//! The `milena-checkpoint-topics` file, which has the topic id of each partition in the high
//! watermark checkpoint.
//!
//! Kafka's checkpoints identify a partition only by name. After a topic was deleted and created
//! again, this file shows that an entry belongs to the earlier topic. It is written after the
//! checkpoints. An entry without a topic id counts for any topic of its name.

use std::collections::BTreeMap;
use std::path::Path;

use super::StorageError;
use super::checkpoint::{read_by_partition, write_by_partition};
use super::disk::Disk;
use milena_wire::model::{TopicId, TopicPartition};

/// The name of the file. Its format is that of an offset checkpoint, with ids as the values.
pub const CHECKPOINT_TOPICS_FILE: &str = "milena-checkpoint-topics";

/// The topic id of each partition in the checkpoints.
pub type CheckpointTopics = BTreeMap<TopicPartition, TopicId>;

/// Reads the file in a log directory. A missing file has no entries.
///
/// # Errors
/// Fails if the file cannot be read or parsed.
pub fn read(disk: &dyn Disk, directory: &Path) -> Result<CheckpointTopics, StorageError> {
    let path = directory.join(CHECKPOINT_TOPICS_FILE);
    read_by_partition(disk, &path, |text| text.parse().ok())
}

/// Replaces the file in a log directory atomically.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(
    disk: &dyn Disk,
    directory: &Path,
    topics: &CheckpointTopics,
) -> Result<(), StorageError> {
    write_by_partition(disk, &directory.join(CHECKPOINT_TOPICS_FILE), topics)
}
