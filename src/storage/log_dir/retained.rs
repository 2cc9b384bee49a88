//! The closed logs of deleted topics, which a log directory keeps so that they can be restored.
//!
//! A copy is the partition's directory, renamed to `TOPIC_ID.PARTITION-retained`. Its file
//! `milena-retained` has the offsets that the checkpoints keep for a live log. Invariant: a
//! directory gets that name only after its log and that file are flushed.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{DirectoryRole, current_directory_name, remove_renamed, rename_partition};
use crate::disk::{Disk, OpenMode, write_whole};
use crate::own_file::OwnFile;
use crate::partition_metadata::{PARTITION_METADATA, partition_metadata_to_text};
use crate::replica_state::ReplicaOffsets;
use crate::{Log, StorageError};
use milena_wire::model::deleted_topics::CopyContents;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition, Uuid};

const SUFFIX: &str = "-retained";
/// The most open transactions that a copy lists.
const TRANSACTIONS_MAX: usize = 10;

/// A topic id and a partition index.
pub type Key = (TopicId, i32);

/// The content of `milena-retained`. The file stays in a log that has been restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyState {
    /// The name under which the log was last used.
    pub topic: String,
    pub topic_id: TopicId,
    /// The version of the metadata that showed the deletion.
    pub metadata_version: u64,
    /// The partition's last leader epoch before the deletion.
    pub copy_epoch: LeaderEpoch,
    /// Whether the log had all that the replica had acknowledged.
    pub is_complete: bool,
    pub recovery_point: Offset,
    pub high_watermark: Offset,
    /// The offset below which the log has been compacted.
    pub cleaned: Offset,
    pub contents: CopyContents,
}

impl CopyState {
    /// Returns the state of an incomplete copy, of which only the checkpointed offsets are known.
    pub fn new(
        (topic, topic_id): (&str, TopicId),
        metadata_version: u64,
        copy_epoch: LeaderEpoch,
        offsets: ReplicaOffsets,
    ) -> CopyState {
        CopyState {
            topic: topic.to_owned(),
            topic_id,
            metadata_version,
            copy_epoch,
            is_complete: false,
            recovery_point: offsets.recovery_point,
            high_watermark: offsets.high_watermark,
            cleaned: offsets.cleaned,
            contents: CopyContents {
                start_offset: offsets.log_start,
                ..CopyContents::default()
            },
        }
    }

    pub fn offsets(&self) -> ReplicaOffsets {
        ReplicaOffsets {
            recovery_point: self.recovery_point,
            log_start: self.contents.start_offset,
            high_watermark: self.high_watermark,
            cleaned: self.cleaned,
        }
    }

    /// Closes `log` and describes it. Without `flush`, the caller must sync the file system before
    /// it renames the directory.
    pub fn close(&mut self, log: &mut Log, flush: bool) -> Result<(), StorageError> {
        let reader = log.reader();
        // They are only shown, so a damaged segment must not cost the copy.
        let oldest = reader.offset_for_timestamp(Timestamp(0)).ok().flatten();
        let newest = reader.max_timestamp().ok().flatten();
        log.retire();
        // The entries of the journal name the old directory.
        log.leave_journal()?;
        if flush {
            log.close()?
        } else {
            log.close_unflushed()?
        }
        let open = log.producers().iter();
        let open = open.filter_map(|(id, entry)| Some((id.0, entry.transaction_first_offset?)));
        let mut open_transactions = Vec::from_iter(open);
        open_transactions.sort_unstable_by_key(|(_, first)| *first);
        open_transactions.truncate(TRANSACTIONS_MAX);
        self.recovery_point = log.log_end_offset();
        self.contents = CopyContents {
            start_offset: log.log_start_offset(),
            end_offset: log.log_end_offset(),
            size_bytes: 0,
            oldest: oldest.map(|found| found.timestamp),
            newest: newest.map(|found| found.timestamp),
            open_transactions,
        };
        Ok(())
    }

    /// Measures the segments in a log's `directory`, and stores this state there. A log that was
    /// never written gets its directory now.
    pub fn store(
        &mut self,
        disk: &dyn Disk,
        directory: &Path,
        flush: bool,
    ) -> Result<(), StorageError> {
        let write = |path: &Path, bytes: &[u8]| {
            if flush {
                return disk.write_file_atomically(path, bytes);
            }
            write_whole(&*disk.open(path, OpenMode::Truncate)?, bytes)
        };
        if !disk.exists(directory)? {
            disk.create_dir_all(directory)?;
            let text = partition_metadata_to_text(self.topic_id);
            write(&directory.join(PARTITION_METADATA), text.as_bytes())?;
        }
        self.contents.size_bytes = segment_bytes(disk, directory)?;
        let path = OwnFile::Retained.path(directory);
        let json = serde_json::to_vec(self)
            .map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
        write(&path, &json)
    }

    /// Reads the state in a log's directory. Returns `None` if it is missing, damaged or another
    /// topic's.
    pub fn read(
        disk: &dyn Disk,
        directory: &Path,
        topic_id: TopicId,
    ) -> Result<Option<CopyState>, StorageError> {
        match OwnFile::Retained.parse(disk, directory, |text| {
            serde_json::from_str::<CopyState>(text)
        }) {
            Err(error @ StorageError::Corrupt { .. }) => {
                log::warn!("{error}; the copy of the deleted partition does not count as intact");
                Ok(None)
            }
            read => Ok(read?.filter(|state| state.topic_id == topic_id)),
        }
    }

    /// Whether the copy in `directory` is complete, and none of its segments has changed since.
    pub fn is_intact(&self, disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
        Ok(self.is_complete && segment_bytes(disk, directory)? == self.contents.size_bytes)
    }
}

fn segment_bytes(disk: &dyn Disk, directory: &Path) -> Result<u64, StorageError> {
    let files = disk.list(directory)?.into_iter();
    Ok(files
        .filter(|file| file.name.ends_with(".log"))
        .map(|file| file.length)
        .sum())
}

fn name_of((id, partition): Key) -> String {
    format!("{id}.{partition}{SUFFIX}")
}

pub(crate) fn parse_name(name: &str) -> Option<Key> {
    let (id, partition) = name.strip_suffix(SUFFIX)?.split_once('.')?;
    let key = (id.parse().ok()?, partition.parse().ok()?);
    (name_of(key) == name).then_some(key)
}

/// Returns the path of a copy in the log directory `parent`.
pub fn path(parent: &Path, key: Key) -> PathBuf {
    parent.join(name_of(key))
}

/// Returns the copies in a log directory.
pub fn list(disk: &dyn Disk, parent: &Path) -> Result<Vec<Key>, StorageError> {
    let mut keys = Vec::new();
    disk.visit(parent, &mut |name, is_directory| {
        keys.extend(parse_name(name).filter(|_| is_directory));
    })?;
    Ok(keys)
}

/// Turns the log `name` into a copy, which frees the name. The caller flushes `parent`.
pub fn retain(
    disk: &dyn Disk,
    parent: &Path,
    name: &TopicPartition,
    id: TopicId,
) -> Result<(), StorageError> {
    let log = parent.join(current_directory_name(name));
    disk.rename(&log, &path(parent, (id, name.partition)))
}

/// Turns a copy into the log `name`. The caller flushes `parent`.
pub fn restore(
    disk: &dyn Disk,
    parent: &Path,
    name: &TopicPartition,
    id: TopicId,
) -> Result<(), StorageError> {
    let log = parent.join(current_directory_name(name));
    disk.rename(&path(parent, (id, name.partition)), &log)
}

/// Turns a copy into a stray directory of `topic`, and returns its name.
pub fn set_aside(
    disk: &dyn Disk,
    parent: &Path,
    key: Key,
    topic: &str,
    unique: Uuid,
) -> Result<String, StorageError> {
    let partition = TopicPartition::new(topic, key.1);
    rename_partition(
        disk,
        parent,
        &name_of(key),
        &partition,
        DirectoryRole::Stray,
        unique,
    )
}

/// Removes a copy. The next start completes an interrupted removal.
pub fn remove(disk: &dyn Disk, parent: &Path, key: Key, unique: Uuid) -> Result<(), StorageError> {
    let partition = TopicPartition::new("purged", key.1);
    match rename_partition(
        disk,
        parent,
        &name_of(key),
        &partition,
        DirectoryRole::Deleted,
        unique,
    ) {
        Ok(renamed) => remove_renamed(disk, &parent.join(renamed)),
        // What an interruption leaves has another size, and so does not count as intact.
        Err(error) if error.is_out_of_space() => disk.remove_dir_all(&path(parent, key)),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}
