//! The state that one run of the broker leaves in a log directory for the next.
//!
//! Used while logs are opened. Most of it is dropped once the logs found at startup are open.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use super::recovery_progress::RecoveryProgress;
use crate::log::device::{Device, lock};
use crate::runtime::disk_threads::DiskThreads;
use milena_replication::PartitionKey;
use milena_storage::closed_logs::{ClosedLogs, write_closed_logs};
use milena_storage::replica_state::{ReplicaOffsets, Stored, StoredReplicas};
use milena_storage::{ClosedLog, StorageError};
use milena_wire::model::{TopicId, TopicPartition};

/// The state that the previous run left in a directory.
#[derive(Default)]
pub struct LastRun {
    pub replicas: StoredReplicas,
    /// Whether it shut down after flushing everything.
    pub stopped_cleanly: bool,
    /// The state of its logs at shutdown, if that was clean.
    pub closed_logs: ClosedLogs,
}

/// The inputs for opening the logs of one directory.
pub struct Startup {
    device: Arc<Device>,
    replicas: Mutex<StoredReplicas>,
    stopped_cleanly: bool,
    /// The state of closed logs: from the previous run until they are opened, and from this run
    /// during shutdown.
    closed: Mutex<ClosedLogs>,
    /// Future logs left by unfinished moves into this directory.
    copies: Mutex<Vec<(TopicPartition, PathBuf)>>,
    lost: Mutex<BTreeSet<PartitionKey>>,
    may_lack_records: AtomicBool,
    progress: RecoveryProgress,
    /// The threads that open logs during startup. The disk threads take over afterwards.
    recovery_threads: Mutex<Option<DiskThreads>>,
    has_ended: AtomicBool,
}

impl Startup {
    pub(super) fn new(device: Arc<Device>, last_run: LastRun) -> Startup {
        Startup {
            device,
            replicas: Mutex::new(last_run.replicas),
            stopped_cleanly: last_run.stopped_cleanly,
            closed: Mutex::new(last_run.closed_logs),
            progress: RecoveryProgress::new(last_run.stopped_cleanly),
            copies: Mutex::default(),
            lost: Mutex::default(),
            may_lack_records: AtomicBool::new(true),
            recovery_threads: Mutex::default(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Returns what the previous run has stored about the replica of a topic.
    pub(crate) fn stored(&self, name: &TopicPartition, topic_id: TopicId) -> Stored {
        lock(&self.replicas).find(name, topic_id)
    }

    /// Replaces that with the offsets of a log that has been restored from a copy.
    pub(crate) fn set_stored(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        offsets: ReplicaOffsets,
    ) {
        lock(&self.replicas).insert(name.clone(), topic_id, offsets);
        lock(&self.closed).remove(name);
    }

    /// Whether the previous run shut down after flushing everything.
    pub fn was_stopped_cleanly(&self) -> bool {
        self.stopped_cleanly
    }

    /// Sets the threads that open logs until [`Self::end`] (`num.recovery.threads.per.data.dir`).
    pub fn set_recovery_threads(&self, threads: DiskThreads) {
        *lock(&self.recovery_threads) = Some(threads);
    }

    /// Records the previous run's unfinished copies, and whether its writes may have been lost.
    pub fn set_previous_run(&self, copies: Vec<(TopicPartition, PathBuf)>, may_lack_records: bool) {
        *lock(&self.copies) = copies;
        self.may_lack_records
            .store(may_lack_records, Ordering::Release);
    }

    /// Whether unflushed records may have been lost, as after a power failure.
    pub(crate) fn may_lack_records(&self) -> bool {
        self.may_lack_records.load(Ordering::Acquire)
    }

    /// Returns the paths of a partition's unfinished copies from the previous run.
    pub(crate) fn copies_of(&self, partition: &TopicPartition) -> Vec<PathBuf> {
        let copies = lock(&self.copies);
        copies
            .iter()
            .filter(|(name, _)| name == partition)
            .map(|(_, path)| path.clone())
            .collect()
    }

    /// The replicas that are offline because they have lost records, or failed to open at startup.
    pub(crate) fn lost(&self) -> MutexGuard<'_, BTreeSet<PartitionKey>> {
        lock(&self.lost)
    }

    /// Returns the threads on which to open logs.
    pub(crate) fn threads(&self) -> DiskThreads {
        let own = lock(&self.recovery_threads).clone();
        own.unwrap_or_else(|| self.device.threads().clone())
    }

    pub(crate) fn progress(&self) -> &RecoveryProgress {
        &self.progress
    }

    /// Ends startup, and drops the state that only startup needs.
    pub fn end(&self) {
        lock(&self.closed).clear();
        *lock(&self.recovery_threads) = None;
        self.progress.end_start(self.device.path());
        self.has_ended.store(true, Ordering::Release);
    }

    /// Whether startup has ended. A partition that is opened after that is new on this broker.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Takes the state in which the previous run closed a log.
    pub fn take_closed(&self, partition: &TopicPartition) -> Option<ClosedLog> {
        lock(&self.closed).remove(partition)
    }

    /// Records the state of a log that this run has closed, for the next start.
    pub fn remember_closed(&self, partition: TopicPartition, closed: ClosedLog) {
        lock(&self.closed).insert(partition, closed);
    }

    /// Writes the state of the closed logs, and returns the value that links the clean-shutdown
    /// file to it. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_closed(&self) -> Result<u64, StorageError> {
        let closed = std::mem::take(&mut *lock(&self.closed));
        write_closed_logs(self.device.disk().as_ref(), self.device.path(), closed)
    }
}
