//! The registry of a log directory: its open logs, incoming copies, and saved state of logs that
//! are not open yet.
//!
//! A log is added when it is opened or moved here, and removed when it is deleted or moved away.
//! Checkpointing, retention, the cleaner and the scrubber iterate over it. Invariant: nothing
//! blocks while the registry is locked; only the published offsets of a log are read then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use actix::prelude::*;
use tokio::sync::Notify;

use super::suspects::Suspects;
use crate::log::LogActor;
use crate::log::device::{Device, lock};
use crate::log::gauges::PartitionGauges;
use milena_storage::checkpoint_topics::CheckpointTopics;
use milena_storage::log_starts::{self, LogStarts};
use milena_storage::scrub::{DamagedRanges, read_damaged_ranges};
use milena_storage::{Checkpoints, LogConfig, LogReader};
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// An open log of the directory.
#[derive(Clone)]
pub struct OpenLog {
    pub topic_id: Option<TopicId>,
    pub reader: LogReader,
    /// The published high watermark and recovery point.
    pub gauges: Arc<PartitionGauges>,
    pub actor: Addr<LogActor>,
    pub config: Arc<LogConfig>,
}

impl OpenLog {
    /// Returns the log start offset to checkpoint, so that a restart does not hide a lost segment.
    pub(crate) fn confirmed_start(&self) -> Offset {
        self.gauges
            .gaps()
            .confirmed_start(self.reader.log_start_offset())
    }
}

/// The logs of one directory, by partition name.
pub struct OpenLogs {
    device: Arc<Device>,
    by_name: Mutex<BTreeMap<TopicPartition, OpenLog>>,
    /// Logs that are being moved here.
    future: Mutex<BTreeMap<TopicPartition, LogReader>>,
    /// The offset up to which each open log has been compacted.
    pub(super) cleaned: Mutex<BTreeMap<TopicPartition, Offset>>,
    suspects: Arc<Suspects>,
    /// Notified when the set of known corrupt ranges changes.
    damaged: Notify,
    /// The logs that may lack a segment.
    gap_checks: Mutex<BTreeSet<TopicPartition>>,
    /// The corrupt ranges that a previous run found in logs that are not open.
    expected_damages: Mutex<DamagedRanges>,
    /// The startup checkpoints of logs that are not open: not opened yet, failed to open, or
    /// unknown to the metadata.
    pub(super) carried: Mutex<Checkpoints>,
    /// The contents of the checkpoint files. Only disk threads lock it, while they write them.
    pub(super) written: Mutex<Checkpoints>,
    /// The topic ids that were written with them. It is locked after `written`.
    pub(super) written_topics: Mutex<CheckpointTopics>,
    /// The contents of `milena-log-starts`. `None` after a failed write, or if the previous run left
    /// the file: all checkpoints must then be written. It is locked after `written`.
    pub(super) written_starts: Mutex<Option<LogStarts>>,
    /// The partitions of the writes that have failed since the last complete one. Some files may have
    /// their new entries, so all must be written again. It is locked after `written`.
    pub(super) attempted: Mutex<BTreeSet<TopicPartition>>,
    /// The partitions whose log start offset waits for a write.
    pub(super) moved_starts: Mutex<BTreeSet<TopicPartition>>,
    /// The number of `checkpoint_bounds` calls. `bounds_kept` is how many of them a completed write
    /// covers.
    pub(super) bounds_moved: AtomicU64,
    pub(super) bounds_kept: tokio::sync::Mutex<u64>,
}

impl OpenLogs {
    /// Creates an empty registry with the previous run's checkpoints.
    pub(super) fn new(
        device: Arc<Device>,
        checkpoints: &Checkpoints,
        topics: CheckpointTopics,
    ) -> OpenLogs {
        let has_starts = log_starts::exists(device.disk().as_ref(), device.path()).unwrap_or(true);
        OpenLogs {
            written_starts: Mutex::new((!has_starts).then(LogStarts::new)),
            attempted: Mutex::default(),
            moved_starts: Mutex::default(),
            by_name: Mutex::default(),
            future: Mutex::default(),
            cleaned: Mutex::default(),
            suspects: Arc::default(),
            damaged: Notify::new(),
            gap_checks: Mutex::default(),
            expected_damages: Mutex::new(expected_damages(&device)),
            carried: Mutex::new(checkpoints.clone()),
            written: Mutex::new(checkpoints.clone()),
            written_topics: Mutex::new(topics),
            bounds_moved: AtomicU64::new(0),
            bounds_kept: tokio::sync::Mutex::default(),
            device,
        }
    }

    pub fn device(&self) -> &Arc<Device> {
        &self.device
    }

    /// Returns all open logs.
    pub fn list(&self) -> Vec<(TopicPartition, OpenLog)> {
        self.by_name()
            .iter()
            .map(|(name, log)| (name.clone(), log.clone()))
            .collect()
    }

    /// Returns the number of open logs.
    pub fn count(&self) -> usize {
        self.by_name().len()
    }

    pub fn open_log(&self, partition: &TopicPartition) -> Option<OpenLog> {
        self.by_name().get(partition).cloned()
    }

    /// Returns the reader of a partition's log, if it is open in this directory.
    pub fn reader_of(&self, partition: &TopicPartition) -> Option<LogReader> {
        let open_logs = self.by_name();
        open_logs.get(partition).map(|log| log.reader.clone())
    }

    /// Visits up to `at_most` logs after `partition`, in name order, until `visit` returns a value.
    pub fn find_after<T>(
        &self,
        partition: Option<&TopicPartition>,
        at_most: usize,
        mut visit: impl FnMut(&LogReader) -> Option<T>,
    ) -> SearchResult<T> {
        let open_logs = self.by_name();
        let from = partition.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last: Option<&TopicPartition> = None;
        for (name, log) in open_logs
            .range::<TopicPartition, _>((from, Bound::Unbounded))
            .take(at_most)
        {
            if let Some(found) = visit(&log.reader) {
                return SearchResult {
                    last: last.cloned(),
                    found: Some((name.clone(), found)),
                };
            }
            last = Some(name);
        }
        SearchResult {
            last: last.cloned(),
            found: None,
        }
    }

    /// Returns the non-empty logs that have compaction enabled.
    pub fn compacted(&self) -> Vec<(TopicPartition, OpenLog)> {
        let open_logs = self.by_name();
        open_logs
            .iter()
            .filter(|(_, log)| {
                log.config.compacts && log.reader.log_end_offset() > log.reader.log_start_offset()
            })
            .map(|(name, log)| (name.clone(), log.clone()))
            .collect()
    }

    /// Adds a log that was opened or moved here.
    pub fn add(&self, partition: TopicPartition, log: OpenLog) {
        let cleaned = lock(&self.carried).cleaned.get(&partition).copied();
        // Drop a cleaner checkpoint beyond the log end. The log has lost records, and new ones
        // would count as clean.
        let cleaned = cleaned.filter(|upto| *upto <= log.reader.log_end_offset());
        self.set_cleaned(&partition, cleaned);
        let expected = lock(&self.expected_damages).remove(&partition);
        if let Some(ranges) = expected {
            log.reader.expect_damages(&ranges);
        }
        let is_damaged = log.reader.damages_count() > 0;
        let is_unchecked = log.gauges.gaps().is_pending();
        self.by_name().insert(partition.clone(), log);
        self.disown(&partition);
        if is_damaged {
            self.suspects.wake();
        }
        if is_unchecked {
            self.request_gap_check(&partition);
        }
        if is_damaged || is_unchecked {
            self.note_damaged();
        }
    }

    /// Removes a log that was deleted or moved away.
    pub fn remove(&self, partition: &TopicPartition) {
        self.by_name().remove(partition);
        lock(&self.gap_checks).remove(partition);
        self.set_cleaned(partition, None);
    }

    /// Removes all logs after the directory has failed, and returns their number.
    pub fn vacate(&self) -> usize {
        lock(&self.future).clear();
        let mut open_logs = self.by_name();
        let count = open_logs.len();
        open_logs.clear();
        count
    }

    /// Updates the configuration of an open log, and returns whether it changed.
    pub fn reconfigure(&self, partition: &TopicPartition, config: &Arc<LogConfig>) -> bool {
        let mut open_logs = self.by_name();
        let log = open_logs.get_mut(partition);
        let log = log.filter(|log| log.config != *config);
        log.map(|log| log.config = Arc::clone(config)).is_some()
    }

    /// Registers a future log: a copy that is being moved here.
    pub fn begin_future(&self, partition: TopicPartition, copy: LogReader) {
        lock(&self.future).insert(partition, copy);
    }

    /// Unregisters a partition's future log.
    pub fn end_future(&self, partition: &TopicPartition) {
        lock(&self.future).remove(partition);
    }

    /// Returns the future logs.
    pub fn list_future(&self) -> Vec<(TopicPartition, LogReader)> {
        let future = lock(&self.future);
        future
            .iter()
            .map(|(n, log)| (n.clone(), log.clone()))
            .collect()
    }

    /// Returns the offset up to which a log has been compacted, if any.
    pub fn cleaned(&self, partition: &TopicPartition) -> Option<Offset> {
        lock(&self.cleaned).get(partition).copied()
    }

    /// Sets or clears the offset up to which a log has been compacted.
    pub fn set_cleaned(&self, partition: &TopicPartition, upto: Option<Offset>) {
        let mut cleaned = lock(&self.cleaned);
        match upto {
            Some(upto) => cleaned.insert(partition.clone(), upto),
            None => cleaned.remove(partition),
        };
    }

    /// Lowers the cleaner checkpoint after a truncation to `end`, so that new records count as
    /// dirty.
    pub fn note_truncated(&self, partition: &TopicPartition, end: Offset) {
        if let Some(upto) = lock(&self.cleaned).get_mut(partition) {
            *upto = end.min(*upto);
        }
    }

    /// Sets the cleaner checkpoint if the log of `actor` is still open here, and returns whether it
    /// is.
    pub fn note_cleaned(
        &self,
        partition: &TopicPartition,
        actor: &Addr<LogActor>,
        upto: Offset,
    ) -> bool {
        let open_logs = self.by_name();
        let Some(log) = open_logs.get(partition).filter(|log| log.actor == *actor) else {
            return false;
        };
        // The log may have been truncated in the meantime.
        self.set_cleaned(partition, Some(upto.min(log.reader.log_end_offset())));
        true
    }

    /// Returns the number of logs whose segments may have unflushed records.
    pub fn unflushed_logs(&self) -> usize {
        let has_journal = self.device.journal().is_open();
        let behind = |log: &&OpenLog| {
            has_journal || log.gauges.recovery_point() < log.reader.log_end_offset()
        };
        self.by_name().values().filter(behind).count()
    }

    /// Moves the recovery points of the `closed` logs to their ends, after the device was synced.
    pub fn note_flushed(&self, closed: &[TopicPartition]) {
        let open_logs = self.by_name();
        for log in closed.iter().filter_map(|name| open_logs.get(name)) {
            log.gauges.set_recovery_point(log.reader.log_end_offset());
        }
    }

    /// The segments that are queued for inspection.
    pub fn suspects(&self) -> &Arc<Suspects> {
        &self.suspects
    }

    /// Returns the corrupt ranges that the previous run found in logs that are not open yet.
    pub fn expected_damages(&self) -> DamagedRanges {
        lock(&self.expected_damages).clone()
    }

    /// Waits until the set of known corrupt ranges changes.
    pub(crate) async fn damaged(&self) {
        self.damaged.notified().await;
    }

    pub(crate) fn note_damaged(&self) {
        self.damaged.notify_one();
    }

    /// Queues a log for a comparison of its gaps with another replica.
    pub(crate) fn request_gap_check(&self, partition: &TopicPartition) {
        lock(&self.gap_checks).insert(partition.clone());
    }

    /// Empties that queue.
    pub(crate) fn take_gap_checks(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut *lock(&self.gap_checks))
    }

    /// Returns all known corrupt ranges.
    pub fn known_damages(&self) -> DamagedRanges {
        let mut known = self.expected_damages();
        for (name, log) in self.by_name().iter() {
            if log.reader.damages_count() > 0 {
                known.insert(name.clone(), log.reader.damages());
            }
        }
        known
    }

    pub(super) fn by_name(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, OpenLog>> {
        lock(&self.by_name)
    }
}

/// The result of [`OpenLogs::find_after`].
pub struct SearchResult<T> {
    /// The last log that was visited without a match.
    pub last: Option<TopicPartition>,
    /// The log that matched, with its value.
    pub found: Option<(TopicPartition, T)>,
}

fn expected_damages(device: &Device) -> DamagedRanges {
    let known = read_damaged_ranges(device.disk().as_ref(), device.path());
    known.unwrap_or_else(|error| {
        log::warn!("{error}; known corrupt ranges are forgotten until they are detected again");
        DamagedRanges::new()
    })
}
