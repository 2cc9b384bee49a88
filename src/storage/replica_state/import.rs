//! Reads the files of replica state at startup, and joins their lines by partition name.
//!
//! This is the only code that looks up a stored offset by name. The files can come from any
//! release, from Kafka, and from a write that was interrupted at any point.

use std::collections::BTreeMap;
use std::path::Path;

use super::checkpoint_topics::{self, CheckpointTopics};
use super::{Entry, ReplicaOffsets, StoredReplicas, log_starts, unverified_starts};
use crate::disk::Disk;
use crate::{Checkpoints, StorageError};
use milena_wire::model::{Offset, Timestamp, TopicPartition};

impl StoredReplicas {
    /// Reads the files in a log directory, and replaces those that are damaged. `was_clean` is whether
    /// the directory had the marker of a clean shutdown.
    ///
    /// # Errors
    /// If a file cannot be read, or cannot be replaced for another reason than a full disk.
    pub fn read(
        disk: &dyn Disk,
        directory: &Path,
        was_clean: bool,
    ) -> Result<StoredReplicas, StorageError> {
        let mut is_damaged = false;
        let mut checkpoints = Checkpoints::read(disk, directory, |error| {
            log::warn!("{error}; it is rebuilt from the logs, and no record is lost");
            is_damaged = true;
        })?;
        let topics = match checkpoint_topics::read(disk, directory) {
            Err(error @ StorageError::Corrupt { .. }) => {
                log::warn!(
                    "{error}; the file is ignored, and is replaced with the next checkpoints"
                );
                CheckpointTopics::new()
            }
            topics => topics?,
        };
        if !was_clean {
            log_starts::apply(disk, directory, &topics, &mut checkpoints)?;
        } else if log_starts::exists(disk, directory)? {
            // A release that ignores the file has run since, and may have truncated the logs.
            log_starts::remove(disk, directory)?;
        }
        if is_damaged {
            match checkpoints.write(None, disk, directory) {
                Err(error) if error.is_passing() => {
                    log::warn!("{error}; the broker starts without this file");
                }
                written => written?,
            }
        }
        Ok(StoredReplicas::join(checkpoints, &topics))
    }

    /// Joins the contents of the checkpoints and their topic ids.
    pub fn join(checkpoints: Checkpoints, topics: &CheckpointTopics) -> StoredReplicas {
        let unused = Entry {
            topic_id: None,
            offsets: ReplicaOffsets::ZERO,
            was_used: false,
        };
        let used = |(name, high_watermark)| {
            let mut entry = unused;
            entry.offsets.high_watermark = high_watermark;
            entry.was_used = true;
            (name, entry)
        };
        let mut entries: BTreeMap<TopicPartition, Entry> =
            checkpoints.high_watermarks.into_iter().map(used).collect();
        for (name, offset) in checkpoints.recovery_points {
            entries.entry(name).or_insert(unused).offsets.recovery_point = offset;
        }
        for (name, offset) in checkpoints.log_starts {
            entries.entry(name).or_insert(unused).offsets.log_start = offset;
        }
        for (name, offset) in checkpoints.cleaned {
            entries.entry(name).or_insert(unused).offsets.cleaned = offset;
        }
        for (name, id) in topics {
            entries.entry(name.clone()).or_insert(unused).topic_id = Some(*id);
        }
        StoredReplicas(entries)
    }

    /// Checks the log start offsets if their file has no checksum, and gives it one. Call it before
    /// the logs are opened.
    ///
    /// # Errors
    /// If a file cannot be read or written. Offsets that were found to be wrong are still lowered.
    pub fn verify_starts(
        &mut self,
        disk: &dyn Disk,
        directory: &Path,
        was_clean: bool,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        let mut starts = self.export(|entry| positive(entry.offsets.log_start));
        let verified = unverified_starts::adopt(disk, directory, &mut starts, was_clean, now);
        for (name, start) in starts {
            self.0
                .entry(name)
                .and_modify(|entry| entry.offsets.log_start = start);
        }
        verified
    }

    /// Returns the lines of one file.
    pub(super) fn export<T>(
        &self,
        value: impl Fn(&Entry) -> Option<T>,
    ) -> BTreeMap<TopicPartition, T> {
        let line = |(name, entry): (&TopicPartition, _)| Some((name.clone(), value(entry)?));
        self.0.iter().filter_map(line).collect()
    }
}

/// Returns an offset that is worth storing.
pub(super) fn positive(offset: Offset) -> Option<Offset> {
    (offset > Offset::ZERO).then_some(offset)
}
