//! Computes and writes the checkpoint files of a log directory.
//!
//! They are written periodically, after a truncation, and at the end of a clean shutdown. In
//! between, a small file has the log start offsets that have risen. Invariant: one write runs at a
//! time, on a disk thread, and contains the values from when it began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::open_logs::OpenLogs;
use crate::log::device::{Device, lock};
use milena_storage::checkpoint_topics::{self, CheckpointTopics};
use milena_storage::log_starts::{self, LogStart, LogStarts};
use milena_storage::{Checkpoints, StorageError};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

/// The number of entries in `milena-log-starts` above which the checkpoints are written instead.
const RISEN_STARTS_MAX: usize = 1_000;

impl OpenLogs {
    /// Writes the checkpoints that changed, or all of them if `force` is set. Blocks.
    ///
    /// # Errors
    /// If a file cannot be written. Stale checkpoints are safe, but make recovery slower.
    pub fn write_checkpoints(&self, force: bool) -> Result<(), StorageError> {
        self.device().fail_if_gone();
        let mut written = lock(&self.written);
        let mut starts = lock(&self.written_starts);
        let mut attempted = lock(&self.attempted);
        let force = force || starts.is_none() || !attempted.is_empty();
        if force || !self.matches_files(&written) {
            let current = self.checkpoints();
            self.refuse_if_offline()?;
            let before = (!force).then_some(&*written);
            let device = self.device();
            if let Err(error) = current.write(before, device.disk().as_ref(), device.path()) {
                // Every log that has a checkpoint has a high watermark.
                attempted.extend(current.high_watermarks.into_keys());
                return Err(error);
            }
            attempted.clear();
            *written = current;
        }
        if starts.take().is_none_or(|starts| !starts.is_empty()) {
            log_starts::remove(self.device().disk().as_ref(), self.device().path())?;
        }
        *starts = Some(LogStarts::new());
        self.device().note_checkpoint();
        self.write_topics(&written)
    }

    /// Writes the topic ids of the partitions in `checkpoints`, if they have changed.
    fn write_topics(&self, checkpoints: &Checkpoints) -> Result<(), StorageError> {
        let mut written = lock(&self.written_topics);
        let open_logs = self.by_name();
        // One pass without lookups, for the usual case that nothing has changed.
        let open_topics = open_logs
            .iter()
            .filter(|(_, log)| log.reader.log_end_offset() > Offset::ZERO)
            .filter_map(|(name, log)| Some((name, log.topic_id.as_ref()?)));
        if written.len() == checkpoints.high_watermarks.len() && open_topics.eq(written.iter()) {
            return Ok(());
        }
        let topic_of = |name: &TopicPartition| {
            let open = open_logs.get(name).and_then(|log| log.topic_id);
            Some((name.clone(), open.or_else(|| written.get(name).copied())?))
        };
        let topics: CheckpointTopics = checkpoints
            .high_watermarks
            .keys()
            .filter_map(topic_of)
            .collect_tree();
        drop(open_logs);
        if topics == *written {
            return Ok(());
        }
        let device = self.device();
        checkpoint_topics::write(device.disk().as_ref(), device.path(), &topics)?;
        *written = topics;
        Ok(())
    }

    /// Fails if the directory is offline: its logs have been removed, so the computed checkpoints
    /// would be empty. Call this after reading the logs, because the directory goes offline before
    /// they are removed.
    fn refuse_if_offline(&self) -> Result<(), StorageError> {
        if self.device().is_offline() {
            Err(self.device().poisoned())
        } else {
            Ok(())
        }
    }

    /// Makes earlier changes of log start offsets and lowered recovery points durable. Calls that
    /// arrive during a write share the next one.
    ///
    /// # Errors
    /// As [`OpenLogs::write_checkpoints`].
    pub async fn checkpoint_bounds(self: &Arc<Self>) -> Result<(), StorageError> {
        let own = self.bounds_moved.fetch_add(1, Ordering::AcqRel) + 1;
        let mut kept = self.bounds_kept.lock().await;
        if *kept >= own {
            return Ok(());
        }
        let upto = self.bounds_moved.load(Ordering::Acquire);
        write_checkpoints(Arc::clone(self), false).await?;
        *kept = upto;
        Ok(())
    }

    /// Makes the log start offset of a partition durable, at a cost that does not depend on the
    /// number of logs. Calls that arrive during a write share the next one.
    ///
    /// # Errors
    /// As [`OpenLogs::write_checkpoints`].
    pub(crate) async fn checkpoint_log_start(
        self: &Arc<Self>,
        name: &TopicPartition,
    ) -> Result<(), StorageError> {
        lock(&self.moved_starts).insert(name.clone());
        let _turn = self.bounds_kept.lock().await;
        if !lock(&self.moved_starts).contains(name) {
            return Ok(());
        }
        let names = std::mem::take(&mut *lock(&self.moved_starts));
        let retried = names.clone();
        let logs = Arc::clone(self);
        let write = move || {
            logs.device().space().with_reserve(&|| {
                if !logs.write_log_starts(&names)? {
                    logs.write_checkpoints(false)?;
                }
                Ok(())
            })
        };
        let written = self.device().run(write).await;
        written.inspect_err(|_| lock(&self.moved_starts).extend(retried))
    }

    /// Adds logs to `milena-log-starts`. Returns `false` if the checkpoints must be written instead,
    /// for example because they do not have one of the logs yet. Blocks.
    fn write_log_starts(&self, names: &BTreeSet<TopicPartition>) -> Result<bool, StorageError> {
        let device = self.device();
        device.fail_if_gone();
        let written = lock(&self.written);
        let mut written_starts = lock(&self.written_starts);
        let Some(mut starts) = written_starts.clone() else {
            return Ok(false);
        };
        let mut has_changed = false;
        for name in names {
            let Some(log) = self.open_log(name) else {
                return Ok(false);
            };
            let offset = log.confirmed_start();
            let checkpointed = written
                .log_starts
                .get(name)
                .copied()
                .unwrap_or(Offset::ZERO);
            let durable = starts.get(name).map_or(checkpointed, |it| it.offset);
            let is_checkpointed = |id: &_| lock(&self.written_topics).get(name) == Some(id);
            let topic_id = log.topic_id.filter(is_checkpointed);
            // An equal offset of an earlier topic would be ignored after a crash.
            if offset == durable && (topic_id.is_some() || offset == Offset::ZERO) {
                continue;
            }
            match topic_id {
                Some(topic_id) if offset > durable && starts.len() < RISEN_STARTS_MAX => {
                    starts.insert(name.clone(), LogStart { topic_id, offset });
                    has_changed = true;
                }
                _ => return Ok(false),
            }
        }
        if has_changed {
            self.refuse_if_offline()?;
            *written_starts = None;
            let write = || log_starts::write(device.disk().as_ref(), device.path(), &starts);
            // Retrying here avoids the larger write of all checkpoints.
            device.space().with_reserve(&write)?;
            *written_starts = Some(starts);
        }
        Ok(true)
    }

    /// Whether the checkpoint files may have an entry for this name, possibly from a deleted log.
    pub fn has_checkpoints_of(&self, partition: &TopicPartition) -> bool {
        let written = lock(&self.written);
        written.recovery_points.contains_key(partition)
            || written.log_starts.contains_key(partition)
            || written.high_watermarks.contains_key(partition)
            || written.cleaned.contains_key(partition)
            || lock(&self.attempted).contains(partition)
    }

    /// Whether the files record the topic to which the checkpoints of this name belong.
    pub(super) fn has_topic_of(&self, partition: &TopicPartition) -> bool {
        lock(&self.written_topics).contains_key(partition)
    }

    /// Computes the current checkpoints. Logs that never had a record are omitted.
    pub fn checkpoints(&self) -> Checkpoints {
        let open_logs = self.by_name();
        let mut checkpoints = lock(&self.carried).clone();
        checkpoints.cleaned = self.all_cleaned();
        for (name, log) in open_logs.iter() {
            let high_watermark = log.gauges.high_watermark();
            if log.reader.log_end_offset() == Offset::ZERO {
                continue;
            }
            checkpoints
                .recovery_points
                .insert(name.clone(), log.gauges.recovery_point());
            checkpoints
                .high_watermarks
                .insert(name.clone(), high_watermark);
            let start = log.confirmed_start();
            if start > Offset::ZERO {
                checkpoints.log_starts.insert(name.clone(), start);
            }
        }
        checkpoints
    }

    /// Whether `files` already matches the logs. It compares in one pass without building the
    /// checkpoints, because this is the whole periodic cost of 100,000 idle logs.
    fn matches_files(&self, files: &Checkpoints) -> bool {
        if *lock(&self.carried) != Checkpoints::default() || files.cleaned != self.all_cleaned() {
            return false;
        }
        let mut recovery_points = files.recovery_points.iter();
        let mut high_watermarks = files.high_watermarks.iter();
        let mut log_starts = files.log_starts.iter();
        for (name, log) in self.by_name().iter() {
            let high_watermark = log.gauges.high_watermark();
            let (start, end) = log.reader.bounds();
            let start = log.gauges.gaps().confirmed_start(start);
            let same = end == Offset::ZERO
                || (high_watermarks.next() == Some((name, &high_watermark))
                    && recovery_points.next() == Some((name, &log.gauges.recovery_point()))
                    && (start == Offset::ZERO || log_starts.next() == Some((name, &start))));
            if !same {
                return false;
            }
        }
        recovery_points.next().is_none()
            && high_watermarks.next().is_none()
            && log_starts.next().is_none()
    }

    /// Checkpoints a log that is about to move here, so that its log start offset survives a crash
    /// right after the move. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`].
    pub fn expect_log(
        &self,
        partition: &TopicPartition,
        start: Offset,
        end: Offset,
        high_watermark: Offset,
    ) -> Result<(), StorageError> {
        {
            let mut carried = lock(&self.carried);
            let name = partition.clone();
            carried.recovery_points.insert(name.clone(), end);
            carried.log_starts.insert(name.clone(), start);
            carried.high_watermarks.insert(name, high_watermark);
        }
        self.write_checkpoints(false)
    }

    /// Drops the checkpoints that a previous run left for this partition.
    pub fn disown(&self, partition: &TopicPartition) {
        let mut carried = lock(&self.carried);
        carried.recovery_points.remove(partition);
        carried.log_starts.remove(partition);
        carried.high_watermarks.remove(partition);
        carried.cleaned.remove(partition);
    }

    /// Drops the checkpointed recovery point of a log that turned out to end before it.
    pub(crate) fn forget_recovery_point(&self, partition: &TopicPartition) {
        lock(&self.carried).recovery_points.remove(partition);
    }

    /// Writes only the cleaner's checkpoint. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written. A stale checkpoint only causes repeated cleaning.
    pub fn write_cleaner_checkpoint(&self) -> Result<(), StorageError> {
        let mut written = lock(&self.written);
        let current = Checkpoints {
            cleaned: self.all_cleaned(),
            ..written.clone()
        };
        self.refuse_if_offline()?;
        let device = self.device();
        current.write(Some(&written), device.disk().as_ref(), device.path())?;
        *written = current;
        Ok(())
    }

    /// Returns the cleaner checkpoint of the open logs and of those that may still be opened.
    fn all_cleaned(&self) -> BTreeMap<TopicPartition, Offset> {
        let mut all = lock(&self.carried).cleaned.clone();
        let cleaned = lock(&self.cleaned);
        all.extend(cleaned.iter().map(|(name, upto)| (name.clone(), *upto)));
        all
    }
}

/// Reads the topic ids that belong to a directory's checkpoints. Blocks.
pub(super) fn read_topics(device: &Device) -> CheckpointTopics {
    checkpoint_topics::read(device.disk().as_ref(), device.path()).unwrap_or_else(|error| {
        log::warn!("{error}; the file is ignored, and is replaced with the next checkpoints");
        CheckpointTopics::new()
    })
}

/// Writes a directory's checkpoints on one of its disk threads.
///
/// # Errors
/// As [`OpenLogs::write_checkpoints`].
pub async fn write_checkpoints(logs: Arc<OpenLogs>, force: bool) -> Result<(), StorageError> {
    let device = Arc::clone(logs.device());
    device.run(move || logs.write_checkpoints(force)).await
}

#[cfg(test)]
mod tests;
