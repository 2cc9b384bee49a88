//! The registry of a log directory: its open logs and incoming copies.
//!
//! A log is added when it is opened or moved here, and removed when it is deleted or moved away.
//! Checkpointing, retention, the cleaner and the scrubber iterate over it. Invariant: nothing
//! blocks while the registry is locked; only the published offsets of a log are read then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use actix::prelude::*;
use tokio::sync::Notify;

use super::checkpoints::Requests;
use super::suspects::Suspects;
use crate::log::LogActor;
use crate::log::device::{Device, lock};
use crate::log::gauges::PartitionGauges;
use milena_storage::replica_state::{ReplicaOffsets, ReplicaState, ReplicaStore, StoredReplicas};
use milena_storage::scrub::{DamagedRanges, read_damaged_ranges};
use milena_storage::{LogConfig, LogReader};
use milena_wire::model::{LeaderEpoch, Offset, TopicId, TopicPartition};

/// An open log of the directory.
#[derive(Clone)]
pub struct OpenLog {
    pub topic_id: TopicId,
    pub reader: LogReader,
    /// The published high watermark and recovery point.
    pub gauges: Arc<PartitionGauges>,
    pub actor: Addr<LogActor>,
    pub config: Arc<LogConfig>,
    /// The offset below which the log has been compacted. A truncation lowers it, so the cleaner reads
    /// it with [`OpenLogs::cleaned`], and not from a clone.
    pub(crate) cleaned: Offset,
    /// The epoch of the intact copy from which it was opened, while its restored partition had no
    /// leader.
    pub(crate) intact_copy: Option<LeaderEpoch>,
}

impl OpenLog {
    /// Returns the log start offset to checkpoint, so that a restart does not hide a lost segment.
    pub(crate) fn confirmed_start(&self) -> Offset {
        self.gauges
            .gaps()
            .confirmed_start(self.reader.log_start_offset())
    }

    /// Returns the offsets to checkpoint.
    pub(crate) fn state<'a>(&self, name: &'a TopicPartition) -> ReplicaState<'a> {
        let high_watermark = self.gauges.high_watermark();
        let (start, end) = self.reader.bounds();
        ReplicaState {
            name,
            topic_id: self.topic_id,
            end,
            offsets: ReplicaOffsets {
                recovery_point: self.gauges.recovery_point(),
                log_start: self.gauges.gaps().confirmed_start(start),
                high_watermark,
                cleaned: self.cleaned,
            },
        }
    }
}

/// The logs of one directory, by partition name.
pub struct OpenLogs {
    device: Arc<Device>,
    registry: Mutex<Registry>,
    /// The durable offsets of all logs, including those that are not open.
    pub(super) store: Mutex<ReplicaStore>,
    /// The number of the last requested write that has succeeded. It is locked during each of them.
    pub(super) completed_writes: tokio::sync::Mutex<u64>,
    suspects: Arc<Suspects>,
    /// Notified when the set of known corrupt ranges changes.
    damaged: Notify,
}

#[derive(Default)]
pub(super) struct Registry {
    pub(super) open: BTreeMap<TopicPartition, OpenLog>,
    /// Logs that are being moved here.
    future: BTreeMap<TopicPartition, LogReader>,
    /// The logs that have left the directory, until a disk thread has removed them from the store.
    pub(super) removed: BTreeSet<TopicPartition>,
    pub(super) requests: Requests,
    /// The logs that may lack a segment.
    gap_checks: BTreeSet<TopicPartition>,
    /// The corrupt ranges that a previous run found in logs that are not open.
    expected_damages: DamagedRanges,
}

impl OpenLogs {
    /// Creates an empty registry with the previous run's offsets.
    pub(super) fn new(device: Arc<Device>, replicas: StoredReplicas) -> OpenLogs {
        let store = ReplicaStore::new(Arc::clone(device.disk()), device.path().clone(), replicas);
        OpenLogs {
            registry: Mutex::new(Registry {
                expected_damages: expected_damages(&device),
                ..Registry::default()
            }),
            store: Mutex::new(store),
            completed_writes: tokio::sync::Mutex::default(),
            suspects: Arc::default(),
            damaged: Notify::new(),
            device,
        }
    }

    pub fn device(&self) -> &Arc<Device> {
        &self.device
    }

    /// Returns all open logs.
    pub fn list(&self) -> Vec<(TopicPartition, OpenLog)> {
        self.registry()
            .open
            .iter()
            .map(|(name, log)| (name.clone(), log.clone()))
            .collect()
    }

    /// Returns the number of open logs.
    pub fn count(&self) -> usize {
        self.registry().open.len()
    }

    pub fn open_log(&self, partition: &TopicPartition) -> Option<OpenLog> {
        self.registry().open.get(partition).cloned()
    }

    /// Returns the reader of a partition's log, if it is open in this directory.
    pub fn reader_of(&self, partition: &TopicPartition) -> Option<LogReader> {
        let open_logs = &self.registry().open;
        open_logs.get(partition).map(|log| log.reader.clone())
    }

    /// Visits up to `at_most` logs after `partition`, in name order, until `visit` returns a value.
    pub fn find_after<T>(
        &self,
        partition: Option<&TopicPartition>,
        at_most: usize,
        mut visit: impl FnMut(&LogReader) -> Option<T>,
    ) -> SearchResult<T> {
        let open_logs = &self.registry().open;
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
        let open_logs = &self.registry().open;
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
        let expected = self.registry().expected_damages.remove(&partition);
        if let Some(ranges) = expected {
            log.reader.expect_damages(&ranges);
        }
        let is_damaged = log.reader.damages_count() > 0;
        let is_unchecked = log.gauges.gaps().is_pending();
        {
            let mut registry = self.registry();
            registry.removed.remove(&partition);
            registry.open.insert(partition.clone(), log);
        }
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

    /// Removes a log that was deleted or moved away, whether or not it was open. The next checkpoints
    /// omit it.
    pub fn remove(&self, partition: &TopicPartition) {
        let mut registry = self.registry();
        registry.open.remove(partition);
        registry.gap_checks.remove(partition);
        registry.removed.insert(partition.clone());
    }

    /// Removes all logs after the directory has failed, and returns their number.
    pub fn vacate(&self) -> usize {
        let mut registry = self.registry();
        registry.future.clear();
        std::mem::take(&mut registry.open).len()
    }

    /// Updates the configuration of an open log, and returns whether it changed.
    pub fn reconfigure(&self, partition: &TopicPartition, config: &Arc<LogConfig>) -> bool {
        let open_logs = &mut self.registry().open;
        let log = open_logs.get_mut(partition);
        let log = log.filter(|log| log.config != *config);
        log.map(|log| log.config = Arc::clone(config)).is_some()
    }

    /// Registers a future log: a copy that is being moved here.
    pub fn begin_future(&self, partition: TopicPartition, copy: LogReader) {
        self.registry().future.insert(partition, copy);
    }

    /// Unregisters a partition's future log.
    pub fn end_future(&self, partition: &TopicPartition) {
        self.registry().future.remove(partition);
    }

    /// Returns the future logs.
    pub fn list_future(&self) -> Vec<(TopicPartition, LogReader)> {
        let future = &self.registry().future;
        future
            .iter()
            .map(|(n, log)| (n.clone(), log.clone()))
            .collect()
    }

    /// Returns the offset below which the log of a topic has been compacted, if it has been.
    pub fn cleaned(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<Offset> {
        let registry = self.registry();
        let log = registry.open.get(partition)?;
        (log.topic_id == topic_id && log.cleaned > Offset::ZERO).then_some(log.cleaned)
    }

    /// Lowers the cleaner checkpoint after a truncation to `end`, so that new records count as
    /// dirty.
    pub fn note_truncated(&self, partition: &TopicPartition, end: Offset) {
        if let Some(log) = self.registry().open.get_mut(partition) {
            log.cleaned = end.min(log.cleaned);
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
        let mut registry = self.registry();
        let log = registry.open.get_mut(partition);
        let Some(log) = log.filter(|log| log.actor == *actor) else {
            return false;
        };
        // The log may have been truncated in the meantime.
        log.cleaned = upto.min(log.reader.log_end_offset());
        true
    }

    /// Returns the number of logs whose segments may have unflushed records.
    pub fn unflushed_logs(&self) -> usize {
        let has_journal = self.device.journal().is_open();
        let behind = |log: &&OpenLog| {
            has_journal || log.gauges.recovery_point() < log.reader.log_end_offset()
        };
        self.registry().open.values().filter(behind).count()
    }

    /// Moves the recovery points of the `closed` logs to their ends, after the device was synced.
    pub fn note_flushed(&self, closed: &[TopicPartition]) {
        let open_logs = &self.registry().open;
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
        self.registry().expected_damages.clone()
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
        self.registry().gap_checks.insert(partition.clone());
    }

    /// Empties that queue.
    pub(crate) fn take_gap_checks(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.registry().gap_checks)
    }

    /// Returns all known corrupt ranges.
    pub fn known_damages(&self) -> DamagedRanges {
        let registry = self.registry();
        let mut known = registry.expected_damages.clone();
        for (name, log) in &registry.open {
            if log.reader.damages_count() > 0 {
                known.insert(name.clone(), log.reader.damages());
            }
        }
        known
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        lock(&self.registry)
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
