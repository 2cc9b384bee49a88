//! What one run of the broker leaves in a log directory for the next, and opening logs with it.
//!
//! Asked by whoever opens logs. Most of it is forgotten when all logs that were to be opened at the
//! start are.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use super::device::{Device, lock};
use super::opening_progress::OpeningProgress;
use crate::partition::messages::PartitionKey;
use crate::runtime::disk_threads::DiskThreads;
use milena_storage::closed_logs::{ClosedLogs, write_closed_logs};
use milena_storage::{Checkpoints, ClosedLog, StorageError};
use milena_wire::model::TopicPartition;

/// What the last broker left in a directory.
#[derive(Default)]
pub struct LastRun {
    /// What its checkpoints say.
    pub checkpoints: Checkpoints,
    /// Whether it stopped after flushing everything.
    pub stopped_cleanly: bool,
    /// The logs as it closed them, when its stop was a clean one.
    pub closed_logs: ClosedLogs,
}

/// See the module.
pub struct Startup {
    device: Arc<Device>,
    checkpoints: Checkpoints,
    stopped_cleanly: bool,
    /// The logs as they were closed: by the last broker, until they are opened; by this one, at its
    /// end.
    closed: Mutex<ClosedLogs>,
    /// What moves into this directory have left.
    copies: Mutex<Vec<(TopicPartition, PathBuf)>>,
    lost: Mutex<BTreeSet<PartitionKey>>,
    may_lack_records: AtomicBool,
    progress: OpeningProgress,
    /// Threads that open logs while the broker starts; afterwards the others do.
    recovery_threads: Mutex<Option<DiskThreads>>,
    has_ended: AtomicBool,
}

impl Startup {
    pub(super) fn new(device: Arc<Device>, last_run: LastRun) -> Startup {
        Startup {
            device,
            checkpoints: last_run.checkpoints,
            stopped_cleanly: last_run.stopped_cleanly,
            closed: Mutex::new(last_run.closed_logs),
            progress: OpeningProgress::new(last_run.stopped_cleanly),
            copies: Mutex::default(),
            lost: Mutex::default(),
            may_lack_records: AtomicBool::new(true),
            recovery_threads: Mutex::default(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// What the checkpoints said at the start.
    pub fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// Whether the last broker here stopped after flushing everything.
    pub fn was_stopped_cleanly(&self) -> bool {
        self.stopped_cleanly
    }

    /// Has logs opened by threads of their own until [`Self::end`]:
    /// `num.recovery.threads.per.data.dir`.
    pub fn set_recovery_threads(&self, threads: DiskThreads) {
        *lock(&self.recovery_threads) = Some(threads);
    }

    /// What else the last run has left: these copies of partitions that it was moving here, and all it wrote or not.
    pub fn note_left(&self, copies: Vec<(TopicPartition, PathBuf)>, may_lack_records: bool) {
        *lock(&self.copies) = copies;
        self.may_lack_records
            .store(may_lack_records, Ordering::Release);
    }

    /// Whether what was not flushed may be gone, as after a loss of power.
    pub(crate) fn may_lack_records(&self) -> bool {
        self.may_lack_records.load(Ordering::Acquire)
    }

    /// Where the last run has left copies of a partition.
    pub(crate) fn copies_of(&self, partition: &TopicPartition) -> Vec<PathBuf> {
        let copies = lock(&self.copies);
        let copies = copies.iter().filter(|(name, _)| name == partition);
        copies.map(|(_, path)| path.clone()).collect()
    }

    /// Replicas that are offline because they have less than the last run left (`log/losses`).
    pub(crate) fn lost(&self) -> MutexGuard<'_, BTreeSet<PartitionKey>> {
        lock(&self.lost)
    }

    /// Where to open logs.
    pub(crate) fn threads(&self) -> DiskThreads {
        let own = lock(&self.recovery_threads).clone();
        own.unwrap_or_else(|| self.device.threads().clone())
    }

    /// How far the opening of logs is.
    pub(crate) fn progress(&self) -> &OpeningProgress {
        &self.progress
    }

    /// All logs that were to be opened at the start are: what was only for that goes.
    pub fn end(&self) {
        lock(&self.closed).clear();
        *lock(&self.recovery_threads) = None;
        self.progress.end_start(self.device.path());
        self.has_ended.store(true, Ordering::Release);
    }

    /// Whether a partition that is opened now is new on this broker.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// How a log was closed by the last broker, asked once.
    pub fn take_closed(&self, partition: &TopicPartition) -> Option<ClosedLog> {
        lock(&self.closed).remove(partition)
    }

    /// How a log was closed by this broker, for the next start.
    pub fn remember_closed(&self, partition: TopicPartition, closed: ClosedLog) {
        lock(&self.closed).insert(partition, closed);
    }

    /// Writes down how the logs were closed; what the clean-shutdown file must say of it. Blocks.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_closed(&self) -> Result<u64, StorageError> {
        let closed = std::mem::take(&mut *lock(&self.closed));
        write_closed_logs(self.device.disk().as_ref(), self.device.path(), closed)
    }
}
