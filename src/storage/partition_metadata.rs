//! The `partition.metadata` file, which holds the topic id of a partition directory (KIP-516).
//!
//! It is written when a log is created and read at startup, so that the directory of a deleted
//! topic is not mistaken for that of a new topic with the same name. The id is never zero.

use std::path::Path;

use super::StorageError;
use super::checkpoint::read_text;
use super::disk::Disk;
use milena_wire::model::TopicId;

/// The name of the file inside a partition directory.
pub const PARTITION_METADATA: &str = "partition.metadata";

/// Maximum file size. Version 0 has 43 bytes, and later versions may add lines.
const LENGTH_MAX: usize = 4096;

/// Reads the topic id of a partition directory. Returns `None` if the file is missing, as in
/// directories that predate topic ids.
pub fn read_partition_metadata(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<TopicId>, StorageError> {
    let path = directory.join(PARTITION_METADATA);
    match read_text(disk, &path, LENGTH_MAX)? {
        Some(text) => parse_partition_metadata(&text)
            .map(Some)
            .map_err(|error| match error {
                InvalidPartitionMetadata::Newer(version) => {
                    StorageError::UnknownVersion { path, version }
                }
                error => StorageError::corrupt(&path, error.to_string()),
            }),
        None => Ok(None),
    }
}

/// Writes the topic id of a partition directory atomically.
pub fn write_partition_metadata(
    disk: &dyn Disk,
    directory: &Path,
    topic_id: TopicId,
) -> Result<(), StorageError> {
    let text = partition_metadata_to_text(topic_id);
    disk.write_file_atomically(&directory.join(PARTITION_METADATA), text.as_bytes())
}

/// An error from parsing `partition.metadata`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPartitionMetadata {
    /// The version is not a non-negative integer.
    #[error("unrecognised version line `{0}`")]
    Version(String),
    /// The version is above 0. Kafka rejects such a file too.
    #[error("unsupported version {0}, expected 0")]
    Newer(String),
    /// The topic id is missing, malformed or zero.
    #[error("invalid topic id line `{0}`")]
    TopicId(String),
}

/// Formats the file's content, which has no trailing newline.
pub fn partition_metadata_to_text(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic_id}")
}

/// Parses the file's content. Other versions are rejected, since their directory layout is unknown.
pub fn parse_partition_metadata(text: &str) -> Result<TopicId, InvalidPartitionMetadata> {
    let mut lines = text.lines();
    let version = lines.next().unwrap_or_default();
    let known = value_of(version, "version")
        .and_then(|value| value.parse::<u32>().ok())
        .ok_or_else(|| InvalidPartitionMetadata::Version(version.to_owned()))?;
    if known > 0 {
        return Err(InvalidPartitionMetadata::Newer(known.to_string()));
    }
    let topic_id = lines.next().unwrap_or_default();
    value_of(topic_id, "topic_id")
        .and_then(|value| value.parse::<TopicId>().ok())
        .filter(|id| !id.is_zero())
        .ok_or_else(|| InvalidPartitionMetadata::TopicId(topic_id.to_owned()))
}

fn value_of<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let value = line.strip_prefix(key)?.strip_prefix(':')?;
    value.starts_with(char::is_whitespace).then(|| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_matches_kafka_format() {
        let text = "version: 0\ntopic_id: K6EJy_rPQjG_pUpkOpoHFA";
        let id = parse_partition_metadata(text).unwrap();
        assert_eq!(partition_metadata_to_text(id), text);
        assert_eq!(parse_partition_metadata(&format!("{text}\n")), Ok(id));
    }

    #[test]
    fn missing_or_zero_topic_id_is_rejected() {
        let zero = partition_metadata_to_text(TopicId::ZERO);
        for text in ["", "version: 0", "version: 0\ntopic_id: x", &zero] {
            assert!(parse_partition_metadata(text).is_err(), "{text}");
        }
        assert!(matches!(
            parse_partition_metadata("version: -1\ntopic_id: K6EJy_rPQjG_pUpkOpoHFA"),
            Err(InvalidPartitionMetadata::Version(_))
        ));
        assert!(matches!(
            parse_partition_metadata("version: 1\ntopic_id: K6EJy_rPQjG_pUpkOpoHFA"),
            Err(InvalidPartitionMetadata::Newer(_))
        ));
    }
}
