//! The `milena-closed-logs` file: a summary of every log in a directory, written at clean shutdown
//! so that the next startup does not have to read the logs' files.
//!
//! It is written after all logs are closed and flushed, and read before any log is opened. The
//! clean shutdown marker holds its checksum. If the marker is missing, was rewritten by Kafka or
//! has another checksum, the file is ignored and each log is loaded from its segments. Kafka
//! ignores a file of this name.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::StorageError;
use super::disk::Disk;
use super::recovery::ClosedLog;
use crate::own_file::OwnFile;
use milena_wire::codec::{self, digest};
use milena_wire::model::TopicPartition;

/// The name of the file inside a log directory.
pub const CLOSED_LOGS_FILE: &str = OwnFile::ClosedLogs.name();

/// Increment when [`ClosedLog`] or its envelope changes. Files of other versions are ignored.
const VERSION: u32 = 1;

/// The state of each log in a directory at clean shutdown.
pub type ClosedLogs = BTreeMap<TopicPartition, ClosedLog>;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    topics: Vec<ClosedTopic>,
}

#[derive(Serialize, Deserialize)]
struct ClosedTopic {
    name: String,
    partitions: Vec<(i32, ClosedLog)>,
}

/// Replaces the file and returns the checksum to store in the clean shutdown marker.
///
/// # Errors
/// Fails if the file cannot be encoded or written.
pub fn write_closed_logs(
    disk: &dyn Disk,
    directory: &Path,
    logs: ClosedLogs,
) -> Result<u64, StorageError> {
    let path = directory.join(CLOSED_LOGS_FILE);
    let mut topics: Vec<ClosedTopic> = Vec::new();
    for (name, log) in logs {
        let partition = (name.partition, log);
        match topics.last_mut().filter(|last| *last.name == *name.topic) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(ClosedTopic {
                name: name.topic.to_string(),
                partitions: vec![partition],
            }),
        }
    }
    let content = Content {
        version: VERSION,
        topics,
    };
    let bytes =
        codec::encode(&content).map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
    OwnFile::ClosedLogs.write(disk, directory, &bytes)?;
    Ok(digest(&bytes))
}

/// Reads the file if its checksum is `expected`, the value in the clean shutdown marker. Otherwise
/// logs a warning and returns an empty map, which only slows down startup.
pub fn read_closed_logs(disk: &dyn Disk, directory: &Path, expected: u64) -> ClosedLogs {
    match read(disk, directory, expected) {
        Ok(logs) => logs,
        Err(error) => {
            log::warn!("ignoring the clean shutdown summary and loading logs from disk: {error}");
            ClosedLogs::new()
        }
    }
}

fn read(disk: &dyn Disk, directory: &Path, expected: u64) -> Result<ClosedLogs, StorageError> {
    let path = directory.join(CLOSED_LOGS_FILE);
    let bytes = OwnFile::ClosedLogs
        .read(disk, directory)?
        .unwrap_or_default();
    if digest(&bytes) != expected {
        let detail = "its checksum does not match the clean shutdown marker";
        return Err(StorageError::corrupt(&path, detail));
    }
    let content: Content =
        codec::decode(&bytes).map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
    if content.version != VERSION {
        return Err(StorageError::corrupt(&path, "its version is not supported"));
    }
    let mut logs = ClosedLogs::new();
    for topic in content.topics {
        let name: Arc<str> = topic.name.into();
        for (partition, log) in topic.partitions {
            logs.insert(TopicPartition::new(Arc::clone(&name), partition), log);
        }
    }
    Ok(logs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn file_is_ignored_unless_its_checksum_matches_the_marker() {
        let disk = MemoryDisk::new();
        let directory = Path::new("/logs");
        disk.create_dir_all(directory).unwrap();
        let digest = write_closed_logs(&disk, directory, ClosedLogs::new()).unwrap();
        assert!(read(&disk, directory, digest).is_ok());
        assert!(read(&disk, directory, digest + 1).is_err());
        let path = directory.join(CLOSED_LOGS_FILE);
        disk.flip_bit(&path, 0, 0).unwrap();
        assert!(read(&disk, directory, digest).is_err());
        assert!(read_closed_logs(&disk, directory, digest).is_empty());
        disk.remove_file(&path).unwrap();
        assert!(read_closed_logs(&disk, directory, digest).is_empty());
    }
}
