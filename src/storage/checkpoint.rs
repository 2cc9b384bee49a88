//! Reads and writes Kafka's checkpoint files: a version line, an entry count, then one line per
//! entry (`CheckpointFile`, `OffsetCheckpointFile`).
//!
//! `replica_state` reads them at startup and rewrites them periodically. A file is always
//! replaced atomically, so a reader never sees a partial write.
//!
//! A wrong log start offset deletes records, so those files end with a checksum. It has the form of
//! an entry, which Kafka and earlier releases take for a partition that they do not have.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use super::disk::Disk;
use super::{StorageError, checked_file};
use milena_wire::codec::digest;
use milena_wire::model::{Offset, TopicPartition};

/// File name of the checkpoint of recovery points, the offsets below which logs are flushed.
pub const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
/// File name of the checkpoint of high watermarks.
pub const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";
/// File name of the checkpoint of log start offsets that differ from the first segment's base.
pub const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";
/// File name of the checkpoint of the offsets up to which compacted logs have been cleaned.
pub const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";

const VERSION: &str = "0";
/// Precedes the CRC-32C of the other entries. No topic can have this name.
const CHECKSUM_ENTRY: &str = "#crc32c 0 ";
/// Maximum file size: a million partitions at up to 280 bytes per line.
const LENGTH_MAX: usize = 280 << 20;

/// An error from parsing a checkpoint file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheckpoint {
    /// The version is not supported.
    #[error("unrecognised version `{0}`, expected 0")]
    Version(String),
    /// A line cannot be parsed.
    #[error("malformed line {line}: `{text}`")]
    Malformed {
        /// The line number, starting at 1.
        line: usize,
        /// The content of the line.
        text: String,
    },
    /// The number of entries differs from the declared count.
    #[error("expected {expected} entries, found {found}")]
    Count {
        /// The count declared on the second line.
        expected: usize,
        /// The number of entries in the file.
        found: usize,
    },
}

/// Formats a checkpoint: the version, the entry count and the given lines.
pub(super) fn write_lines(lines: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = format!("{VERSION}\n{}\n", lines.len());
    for line in lines {
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Parses the output of [`write_lines`] or of Kafka. An empty file, which a crash before the first
/// write can leave, has no entries.
pub(super) fn parse_lines<T>(
    text: &str,
    mut parse: impl FnMut(&str) -> Option<T>,
) -> Result<Vec<T>, InvalidCheckpoint> {
    let malformed = |line: usize, text: &str| InvalidCheckpoint::Malformed {
        line,
        text: text.to_owned(),
    };
    let mut lines = text.lines();
    match lines.next() {
        None => return Ok(Vec::new()),
        Some(VERSION) => (),
        Some(version) => return Err(InvalidCheckpoint::Version(version.to_owned())),
    }
    let Some(count) = lines.next() else {
        return Ok(Vec::new());
    };
    let expected: usize = count.parse().map_err(|_| malformed(2, count))?;
    let mut entries = Vec::new();
    for (index, line) in lines.enumerate() {
        entries.push(parse(line).ok_or_else(|| malformed(index + 3, line))?);
    }
    let found = entries.len();
    if found != expected {
        return Err(InvalidCheckpoint::Count { expected, found });
    }
    Ok(entries)
}

/// Formats an offset checkpoint, sorted by topic and partition.
pub fn offsets_to_text(offsets: &BTreeMap<TopicPartition, Offset>) -> String {
    format_by_partition(offsets)
}

pub(super) fn format_by_partition(values: &BTreeMap<TopicPartition, impl Display>) -> String {
    write_lines(values.iter().map(format_entry))
}

fn format_entry((name, value): (&TopicPartition, impl Display)) -> String {
    format!("{} {} {value}", name.topic, name.partition)
}

/// Like [`format_by_partition`], with a checksum as the last entry unless there is no other.
pub(super) fn format_with_checksum(values: &BTreeMap<TopicPartition, impl Display>) -> String {
    let mut lines: Vec<String> = values.iter().map(format_entry).collect();
    if !lines.is_empty() {
        let checksum = digest(lines.join("\n").as_bytes()) as u32;
        lines.push(format!("{CHECKSUM_ENTRY}{checksum}"));
    }
    write_lines(lines.into_iter())
}

/// Returns the entries of a checkpoint and their checksum, if it has one. An earlier release moves
/// that entry to the top when it rewrites the file, where it no longer counts.
pub(super) fn split_checksum(text: &str) -> Option<(&str, &str)> {
    let entries = text.splitn(3, '\n').nth(2)?;
    let (others, last) = entries.trim_end().rsplit_once('\n')?;
    Some((others, last.strip_prefix(CHECKSUM_ENTRY)?))
}

/// Parses an offset checkpoint. If a partition occurs twice, the later line wins.
pub fn parse_offsets(text: &str) -> Result<BTreeMap<TopicPartition, Offset>, InvalidCheckpoint> {
    parse_by_partition(text, parse_offset)
}

fn parse_offset(text: &str) -> Option<Offset> {
    text.parse().ok().map(Offset)
}

pub(super) fn parse_by_partition<T>(
    text: &str,
    parse_value: fn(&str) -> Option<T>,
) -> Result<BTreeMap<TopicPartition, T>, InvalidCheckpoint> {
    if let Some((entries, checksum)) = split_checksum(text)
        && checksum.parse() != Ok(digest(entries.as_bytes()) as u32)
    {
        return Err(InvalidCheckpoint::Malformed {
            line: text.lines().count(),
            text: format!("{CHECKSUM_ENTRY}{checksum}"),
        });
    }
    // A topic can have very many partitions. Their lines are adjacent, so they share one name.
    let mut last: Arc<str> = "".into();
    let entries = parse_lines(text, |line| {
        if line.starts_with(CHECKSUM_ENTRY) {
            return Some(None);
        }
        let mut words = line.split_ascii_whitespace();
        let topic = words.next()?;
        let partition = words.next()?;
        let value = parse_value(words.next()?)?;
        if *last != *topic {
            last = topic.into();
        }
        let partition = TopicPartition::new(Arc::clone(&last), partition.parse().ok()?);
        words.next().is_none().then_some(Some((partition, value)))
    })?;
    Ok(entries.into_iter().flatten().collect())
}

/// Reads an offset checkpoint. A missing file has no entries.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] with the file and line if the content cannot be parsed. The
/// caller decides whether it can continue without the checkpoint.
pub fn read_offsets(
    disk: &dyn Disk,
    path: &Path,
) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
    let text = read_text(disk, path, LENGTH_MAX)?.unwrap_or_default();
    parse_offsets(&text).map_err(|error| StorageError::corrupt(path, error.to_string()))
}

/// Replaces an offset checkpoint atomically.
pub fn write_offsets(
    disk: &dyn Disk,
    path: &Path,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), StorageError> {
    let text = if path.ends_with(LOG_START_CHECKPOINT) {
        format_with_checksum(offsets)
    } else {
        offsets_to_text(offsets)
    };
    disk.write_file_atomically(path, text.as_bytes())
}

/// Reads a small text file. Returns `None` if the file does not exist.
pub(super) fn read_text(
    disk: &dyn Disk,
    path: &Path,
    length_max: usize,
) -> Result<Option<String>, StorageError> {
    checked_file::to_text(path, checked_file::read(disk, path, length_max)?)
}

#[cfg(test)]
mod tests;
