//! The only writer of the files of replica state.
//!
//! A change is made in memory first, and marks the files that differ. A write that fails therefore
//! leaves nothing to undo, and the next one completes it.
//!
//! The files are replaced one at a time, so a crash can leave old and new ones. Two rules keep the
//! offsets of one log from being applied to another:
//!
//! - The topic ids are written last. Until then, the offsets under a reused name have the earlier
//!   topic's id, and are ignored.
//! - A log is created only if no file has an offset under its name, or if those offsets have the id
//!   of another topic ([`ReplicaStore::flush_before_creating`]).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::import::positive;
use super::log_starts::{self, LogStart};
use super::{Entry, ReplicaOffsets, Stored, StoredReplicas, checkpoint_topics};
use crate::StorageError;
use crate::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    write_offsets,
};
use crate::disk::Disk;
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The number of entries in `milena-log-starts` above which the checkpoints are written instead.
const RISEN_STARTS_MAX: usize = 1_000;

/// The current offsets of an open log.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaState<'a> {
    /// The name of the partition.
    pub name: &'a TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The log end offset. A log that ends at zero has no entry.
    pub end: Offset,
    /// The offsets to store.
    pub offsets: ReplicaOffsets,
}

impl ReplicaState<'_> {
    fn entry(&self) -> Option<Entry> {
        (self.end > Offset::ZERO).then_some(Entry {
            topic_id: Some(self.topic_id),
            offsets: self.offsets,
            was_used: true,
        })
    }
}

/// One of Kafka's checkpoints. The start offsets are written first, so that a recovery point is never
/// newer than the state that it relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Checkpoint {
    LogStarts,
    RecoveryPoints,
    HighWatermarks,
    Cleaned,
}

impl Checkpoint {
    const ALL: [Checkpoint; 4] = [
        Checkpoint::LogStarts,
        Checkpoint::RecoveryPoints,
        Checkpoint::HighWatermarks,
        Checkpoint::Cleaned,
    ];

    fn file_name(self) -> &'static str {
        match self {
            Checkpoint::LogStarts => LOG_START_CHECKPOINT,
            Checkpoint::RecoveryPoints => RECOVERY_POINT_CHECKPOINT,
            Checkpoint::HighWatermarks => HIGH_WATERMARK_CHECKPOINT,
            Checkpoint::Cleaned => CLEANER_CHECKPOINT,
        }
    }

    /// Returns the offset that this checkpoint has for an entry.
    fn offset_of(self, entry: &Entry) -> Option<Offset> {
        let offsets = entry.offsets;
        match self {
            Checkpoint::LogStarts => positive(offsets.log_start),
            Checkpoint::RecoveryPoints if entry.was_used => Some(offsets.recovery_point),
            Checkpoint::RecoveryPoints => positive(offsets.recovery_point),
            Checkpoint::HighWatermarks => entry.was_used.then_some(offsets.high_watermark),
            Checkpoint::Cleaned => positive(offsets.cleaned),
        }
    }
}

/// The files, in the order in which they are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum File {
    Checkpoint(Checkpoint),
    RisenStarts,
    TopicIds,
}

/// The replica state of one log directory, and its files.
#[derive(Debug)]
pub struct ReplicaStore {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    replicas: StoredReplicas,
    /// The files that may differ from `replicas`.
    outdated: BTreeSet<File>,
    /// The entries whose start offset belongs in `milena-log-starts`, because the checkpoint has a
    /// lower one.
    risen: BTreeSet<TopicPartition>,
    /// The names whose topic id has changed since the ids were written. Each has the id that the
    /// files are certain to have for the offsets under that name, or `None` if they may have none.
    changed_ids: BTreeMap<TopicPartition, Option<TopicId>>,
}

impl ReplicaStore {
    /// Takes over the files from which `replicas` were read.
    pub fn new(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        mut replicas: StoredReplicas,
    ) -> ReplicaStore {
        let mut outdated = BTreeSet::new();
        if log_starts::exists(disk.as_ref(), &directory).unwrap_or(true) {
            // Its offsets have raised those that were read from the checkpoints.
            outdated.extend(Checkpoint::ALL.map(File::Checkpoint));
            outdated.insert(File::RisenStarts);
        }
        // The interrupted removal of an entry leaves its topic id. It must be gone before that topic's
        // log returns, whose offsets would otherwise be read as zero.
        let is_leftover = |_: &TopicPartition, entry: &mut Entry| {
            !entry.was_used && entry.offsets == ReplicaOffsets::ZERO
        };
        let leftovers = replicas.0.extract_if(.., is_leftover);
        let changed_ids: BTreeMap<_, _> = leftovers
            .map(|(name, entry)| (name, entry.topic_id))
            .filter(|(_, id)| id.is_some())
            .collect_tree();
        if !changed_ids.is_empty() {
            outdated.insert(File::TopicIds);
        }
        ReplicaStore {
            disk,
            directory,
            replicas,
            outdated,
            risen: BTreeSet::new(),
            changed_ids,
        }
    }

    /// Takes the offsets of open logs, which must be sorted by name. Other entries stay. It makes one
    /// pass without lookups, because that is the whole periodic cost of 100,000 idle logs.
    pub fn update<'a>(&mut self, logs: impl IntoIterator<Item = ReplicaState<'a>>) {
        let mut stored = self.replicas.0.iter().peekable();
        let mut previous = None;
        let has_changed = |log: &ReplicaState<'a>| {
            debug_assert!(previous.replace(log.name) < Some(log.name));
            while stored.next_if(|(name, _)| *name < log.name).is_some() {}
            let entry = stored.next_if(|(name, _)| *name == log.name);
            entry.map(|(_, entry)| *entry) != log.entry()
        };
        for log in Vec::from_iter(logs.into_iter().filter(has_changed)) {
            self.set(log.name, log.entry());
        }
    }

    /// Removes the entry under a name, whose log has left the directory or is about to be created.
    /// Returns whether the files may still have offsets under that name.
    pub fn remove(&mut self, name: &TopicPartition) -> bool {
        self.set(name, None);
        self.changed_ids.contains_key(name)
    }

    /// Drops the offsets of a replica that lie beyond the `end` of its recovered log. The store must be
    /// flushed before the log is appended to.
    pub fn limit_to(&mut self, name: &TopicPartition, topic_id: TopicId, end: Offset) {
        if self.replicas.find(name, topic_id) != Stored::OtherTopic
            && let Some(mut entry) = self.replicas.0.get(name).copied()
        {
            entry.offsets = entry.offsets.within(end);
            self.set(name, Some(entry));
        }
    }

    /// Makes the next flush write all checkpoints, which replaces any that were damaged meanwhile.
    pub fn rewrite_checkpoints(&mut self) {
        self.outdated.extend(Checkpoint::ALL.map(File::Checkpoint));
    }

    /// Writes the files that are outdated. Afterwards Kafka's checkpoints have all offsets.
    ///
    /// # Errors
    /// If a file cannot be written. The changes stay in memory, and the next flush writes them.
    pub fn flush(&mut self) -> Result<(), StorageError> {
        if !std::mem::take(&mut self.risen).is_empty() {
            let starts = File::Checkpoint(Checkpoint::LogStarts);
            self.outdated.extend([starts, File::RisenStarts]);
        }
        self.write_outdated()
    }

    /// Flushes the removal of a name's entry, before a new log of that name is created. A full disk is
    /// tolerated if the offsets that remain have the id of another topic.
    ///
    /// # Errors
    /// As [`Self::flush`]. The log must then not be created.
    pub fn flush_before_creating(
        &mut self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), StorageError> {
        assert_eq!(self.replicas.find(name, topic_id), Stored::Nothing);
        let flushed = self.flush();
        let is_other = |stored: &Option<TopicId>| stored.is_some_and(|id| id != topic_id);
        match flushed {
            Err(error) if error.is_passing() && self.changed_ids.get(name).is_none_or(is_other) => {
                log::warn!("checkpoints were not written: {error}");
                Ok(())
            }
            flushed => flushed,
        }
    }

    /// Writes only the start offsets of these logs, at a cost that does not depend on the number of
    /// entries. Returns `false` if that is not possible, for example because an offset has fallen or a
    /// log has no entry yet. The caller must then update and flush the store.
    ///
    /// # Errors
    /// As [`Self::flush`].
    pub fn flush_starts(&mut self, logs: &[ReplicaState<'_>]) -> Result<bool, StorageError> {
        if self.outdated.iter().any(|file| *file != File::RisenStarts) {
            return Ok(false);
        }
        for log in logs {
            let start = log.offsets.log_start;
            let stored = self.replicas.find(log.name, log.topic_id);
            if start == stored.offsets().log_start {
                continue;
            }
            let can_rise = stored.is_own() && self.risen.len() < RISEN_STARTS_MAX;
            match self.replicas.0.get_mut(log.name) {
                Some(entry) if can_rise && start > entry.offsets.log_start => {
                    entry.offsets.log_start = start;
                }
                _ => return Ok(false),
            }
            self.risen.insert(log.name.clone());
            self.outdated.insert(File::RisenStarts);
        }
        self.write_outdated().map(|()| true)
    }

    fn set(&mut self, name: &TopicPartition, new: Option<Entry>) {
        let old = match new {
            Some(entry) => self.replicas.0.insert(name.clone(), entry),
            None => self.replicas.0.remove(name),
        };
        for checkpoint in Checkpoint::ALL {
            let offset = |entry: Option<Entry>| checkpoint.offset_of(&entry?);
            if offset(old) != offset(new) {
                self.outdated.insert(File::Checkpoint(checkpoint));
            }
        }
        let [old_id, new_id] = [old, new].map(|entry| entry.map(|entry| entry.topic_id));
        if old_id != new_id {
            self.outdated.insert(File::TopicIds);
            // After an earlier change, the files still have the id from before that one.
            self.changed_ids
                .entry(name.clone())
                .or_insert(old_id.flatten());
        }
    }

    fn write_outdated(&mut self) -> Result<(), StorageError> {
        while let Some(file) = self.outdated.first().copied() {
            self.write(file)?;
            self.outdated.remove(&file);
        }
        debug_assert!(self.changed_ids.is_empty());
        Ok(())
    }

    fn write(&mut self, file: File) -> Result<(), StorageError> {
        let disk = self.disk.as_ref();
        match file {
            File::Checkpoint(checkpoint) => {
                let offsets = self.replicas.export(|entry| checkpoint.offset_of(entry));
                write_offsets(disk, &self.directory.join(checkpoint.file_name()), &offsets)
            }
            File::RisenStarts if self.risen.is_empty() => log_starts::remove(disk, &self.directory),
            File::RisenStarts => {
                let line = |name: &TopicPartition| {
                    let entry = self.replicas.0.get(name)?;
                    let start = LogStart {
                        topic_id: entry.topic_id?,
                        offset: entry.offsets.log_start,
                    };
                    Some((name.clone(), start))
                };
                let starts = self.risen.iter().filter_map(line).collect_tree();
                log_starts::write(disk, &self.directory, &starts)
            }
            File::TopicIds => {
                // The offsets of earlier logs are gone now. If this write fails, it is unknown which
                // ids the other names have.
                self.changed_ids.retain(|name, id| {
                    *id = None;
                    self.replicas.0.contains_key(name)
                });
                let ids = self.replicas.export(|entry| entry.topic_id);
                checkpoint_topics::write(disk, &self.directory, &ids)?;
                self.changed_ids.clear();
                Ok(())
            }
        }
    }
}
