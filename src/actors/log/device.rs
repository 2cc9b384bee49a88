//! The storage behind a log directory: its path, disk, disk threads, write backlog and health.
//!
//! This is all that a log knows about its directory. The append path reads only atomics here; it
//! takes a lock only after the disk was full, and to queue a flush for the journal.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;

use super::free_space::FreeSpace;
use super::journal::SharedJournal;
use super::write_back::{DirtyShare, InFlightBytes, UnflushedBytes};
use crate::deletion_hold::DeletionHold;
use crate::runtime::disk_threads::DiskThreads;
use milena_storage::disk::{Disk, DiskFile, can_sync_all_of};
use milena_storage::log_dir::truncated::TruncatedRetention;
use milena_storage::log_dir::{LOCK_FILE, META_PROPERTIES};
use milena_storage::{OpenFiles, ProducerMemory, StorageError, log_dir};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{DirectoryId, Moment};

/// The minimum interval between two log lines about the same full directory.
const FULL_LOG_INTERVAL_MS: u64 = 10_000;

/// The limits of a log directory.
#[derive(Debug, Clone, Copy)]
pub struct LogDirLimits {
    /// While all logs together have more unflushed bytes, appends run on the disk threads. The
    /// kernel may then throttle writers, and must not stall an arbiter.
    pub unflushed_bytes_max: u64,
    /// The dirty bytes of a log at which a disk thread starts to flush it.
    pub write_back_bytes: u64,
    /// The bytes at the end of each log that stay in the page cache. `None` leaves that to the
    /// kernel.
    pub cached_bytes: Option<u64>,
    pub truncated: TruncatedRetention,
    /// `milena.disk.free.bytes.min`. `None` derives it from the size of the file system.
    pub free_bytes_min: Option<u64>,
    /// The maximum size of the journal. 0 disables it.
    pub journal_bytes: u64,
}

/// A log directory failed while the broker runs.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DirectoryFailed(pub DirectoryId);

/// The inputs for a [`Device`].
pub struct DeviceParts {
    /// The directory id (KIP-858).
    pub id: DirectoryId,
    pub path: PathBuf,
    pub disk: Arc<dyn Disk>,
    /// The pool for blocking I/O.
    pub threads: DiskThreads,
    pub limits: LogDirLimits,
    /// Limits the open files of all logs, across directories.
    pub open_files: Arc<OpenFiles>,
    /// Limits the producer state of all logs, across directories.
    pub producer_memory: Arc<ProducerMemory>,
    /// The directory's lock file, which stays open while the broker runs.
    pub lock: Weak<dyn DiskFile>,
    pub metrics: Metrics,
    pub hold: DeletionHold,
}

/// The storage and health state that all logs of a directory share.
pub struct Device {
    parts: DeviceParts,
    /// Whether the file system is known to honour a flush of all its files.
    can_trust_sync_all: bool,
    unflushed: Arc<UnflushedBytes>,
    offline: AtomicBool,
    /// Whether the directory is closed to new partitions (KIP-1066).
    cordoned: AtomicBool,
    /// Notified when the directory fails.
    on_failure: OnceLock<Recipient<DirectoryFailed>>,
    /// Whether the next start must run recovery, even after an orderly shutdown.
    unclean: AtomicBool,
    full: Mutex<Option<FullSince>>,
    /// Mirrors `full.is_some()`, so that appends need no lock.
    is_full: AtomicBool,
    space: FreeSpace,
    journal: SharedJournal,
    needs_space: watch::Sender<bool>,
    is_retention_requested: AtomicBool,
    /// Whether a mirror has lacked space since the last periodic check.
    has_refused_mirror: AtomicBool,
    checkpoints: AtomicU64,
}

/// The state of a directory while it is full.
struct FullSince {
    /// When the condition was last logged.
    logged_at: Moment,
    /// The writes rejected since the directory became full.
    refused: u64,
    /// Whether the floor explains the last of them.
    was_low: bool,
}

impl Device {
    /// Creates a device that is online.
    pub fn new(parts: DeviceParts) -> Device {
        let floor = parts.limits.free_bytes_min;
        let lock = parts.lock.upgrade();
        Device {
            can_trust_sync_all: lock.is_some_and(|lock| can_sync_all_of(&*parts.disk, &*lock)),
            space: FreeSpace::new(Arc::clone(&parts.disk), parts.path.clone(), floor),
            needs_space: watch::Sender::new(false),
            parts,
            unflushed: Arc::default(),
            journal: SharedJournal::default(),
            offline: AtomicBool::new(false),
            cordoned: AtomicBool::new(false),
            on_failure: OnceLock::new(),
            unclean: AtomicBool::new(false),
            full: Mutex::default(),
            is_full: AtomicBool::new(false),
            is_retention_requested: AtomicBool::new(false),
            has_refused_mirror: AtomicBool::new(false),
            checkpoints: AtomicU64::new(0),
        }
    }

    /// The directory id (KIP-858).
    pub fn id(&self) -> DirectoryId {
        self.parts.id
    }

    pub fn path(&self) -> &PathBuf {
        &self.parts.path
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.parts.disk
    }

    /// How often the checkpoint files have been brought up to date.
    pub(crate) fn checkpoints(&self) -> u64 {
        self.checkpoints.load(Ordering::Acquire)
    }

    pub(crate) fn note_checkpoint(&self) {
        self.checkpoints.fetch_add(1, Ordering::AcqRel);
    }

    /// The pool for blocking I/O.
    pub fn threads(&self) -> &DiskThreads {
        &self.parts.threads
    }

    /// The limit on the open files of all logs.
    pub fn open_files(&self) -> &Arc<OpenFiles> {
        &self.parts.open_files
    }

    /// The limit on the producer state of all logs.
    pub fn producer_memory(&self) -> &Arc<ProducerMemory> {
        &self.parts.producer_memory
    }

    pub fn metrics(&self) -> &Metrics {
        &self.parts.metrics
    }

    /// The node's hold on deletion.
    pub fn hold(&self) -> &DeletionHold {
        &self.parts.hold
    }

    /// Whether the disk keeps up, so that an append may write on the arbiter.
    pub fn keeps_up(&self) -> bool {
        self.unflushed_bytes() <= self.parts.limits.unflushed_bytes_max
            && !self.space().awaits_removal()
    }

    /// The bytes that count against [`LogDirLimits::unflushed_bytes_max`]. Where the directory
    /// cannot be flushed as a whole, nothing would ever clear those of idle logs, so only running
    /// flushes count.
    pub fn unflushed_bytes(&self) -> u64 {
        if self.can_sweep() {
            self.unflushed.total()
        } else {
            self.unflushed.in_flight()
        }
    }

    /// See [`LogDirLimits::write_back_bytes`].
    pub fn write_back_bytes(&self) -> u64 {
        self.parts.limits.write_back_bytes
    }

    /// See [`LogDirLimits::cached_bytes`].
    pub fn cached_bytes(&self) -> Option<u64> {
        self.parts.limits.cached_bytes
    }

    /// See [`LogDirLimits::journal_bytes`].
    pub(super) fn journal_bytes(&self) -> u64 {
        self.parts.limits.journal_bytes
    }

    pub(crate) fn journal(&self) -> &SharedJournal {
        &self.journal
    }

    /// The limits of the records that logs have truncated.
    pub fn truncated_retention(&self) -> TruncatedRetention {
        self.parts.limits.truncated
    }

    /// Counts bytes that a log has written, and flushes the directory if all logs together have
    /// many.
    pub(super) fn count_written(self: &Arc<Self>, share: &mut DirtyShare, bytes: u64) {
        if self.unflushed.add(share, bytes) > self.parts.limits.unflushed_bytes_max / 2
            && self.can_sweep()
            && let Some(sweep) = self.unflushed.begin_sweep()
        {
            let device = Arc::clone(self);
            self.parts.threads.begin(move || {
                // The error is reported only once, so a later flush could succeed without the data.
                if let Err(error) = device.flush_whole() {
                    device.fail(&error);
                }
                drop(sweep);
            });
        }
    }

    /// Counts a log's bytes as being flushed until the guard is dropped.
    pub(super) fn count_in_flight(&self, share: &mut DirtyShare) -> InFlightBytes {
        self.unflushed.begin_flush(share)
    }

    /// Records a write that was rejected for lack of space or file descriptors, and logs it at a
    /// limited rate.
    pub fn note_full(&self, now: Moment, error: &StorageError) {
        let mut full = lock(&self.full);
        let since = full.get_or_insert(FullSince {
            logged_at: Moment(0),
            refused: 0,
            was_low: false,
        });
        since.was_low = self.space.is_low();
        since.refused += 1;
        let interval = Duration::from_millis(FULL_LOG_INTERVAL_MS);
        if since.refused == 1 || now.since(since.logged_at) >= interval {
            since.logged_at = now;
            log::error!(
                "{error}: writes to {} are rejected with KAFKA_STORAGE_ERROR, {} so far; reads continue, and writes resume once there is space beyond milena.disk.free.bytes.min",
                self.parts.path.display(),
                since.refused
            );
        }
        self.is_full.store(true, Ordering::Relaxed);
    }

    pub fn space(&self) -> &FreeSpace {
        &self.space
    }

    /// Notes that another broker, which may follow logs of this directory, has a full disk.
    pub fn request_retention(&self) {
        self.is_retention_requested.store(true, Ordering::Relaxed);
    }

    /// Whether a replica of a mirror may write `bytes`. If not, retention frees what it can.
    pub(super) fn admits_mirror(&self, leads: bool, bytes: usize) -> bool {
        let has_room = self.space.has_room_for_mirror(leads, bytes);
        self.has_refused_mirror
            .fetch_or(!has_room, Ordering::Relaxed);
        has_room
    }

    /// Returns whether a mirror has lacked space since the last call.
    pub(crate) fn take_mirror_refusal(&self) -> bool {
        self.has_refused_mirror.swap(false, Ordering::Relaxed)
    }

    /// Measures the free space, and returns whether this or another broker needs some.
    pub(crate) async fn check_space(self: Arc<Self>, now: Moment) -> bool {
        if self.space.has_floor() {
            let device = Arc::clone(&self);
            // The threads stop only when the broker shuts down.
            let _ = self.threads().run(move || device.space.refresh()).await;
        }
        let is_full = self.rejects_writes(now);
        self.needs_space
            .send_if_modified(|it| std::mem::replace(it, is_full) != is_full);
        self.is_retention_requested.swap(false, Ordering::Relaxed) || is_full
    }

    /// Whether writes were rejected at the last periodic check.
    pub(crate) fn needs_space(&self) -> bool {
        *self.needs_space.borrow()
    }

    /// Waits until [`Self::needs_space`] has this value, but at most for `limit`.
    pub(crate) fn wait_for_need(
        &self,
        value: bool,
        limit: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let mut needs = self.needs_space.subscribe();
        async move {
            let _ = tokio::time::timeout(limit, needs.wait_for(|it| *it == value)).await;
        }
    }

    /// Whether the free space is below its floor, or a write has recently failed above it.
    pub fn rejects_writes(&self, now: Moment) -> bool {
        // While writes are rejected, `logged_at` advances with every interval.
        let recent = Duration::from_millis(2 * FULL_LOG_INTERVAL_MS);
        let full = lock(&self.full);
        let has_failed = |it: &FullSince| !it.was_low && now.since(it.logged_at) < recent;
        self.space.is_low() || full.as_ref().is_some_and(has_failed)
    }

    /// Records a successful write, which ends the full state.
    pub fn note_written(&self) {
        if self.is_full.load(Ordering::Relaxed) && !self.space.is_low() {
            self.is_full.store(false, Ordering::Relaxed);
            if let Some(since) = lock(&self.full).take() {
                log::info!(
                    "{} accepts writes again after rejecting {}",
                    self.parts.path.display(),
                    since.refused
                );
            }
        }
    }

    /// Whether [`Self::flush_whole`] can limit the unflushed bytes. No recovery point relies on that.
    fn can_sweep(&self) -> bool {
        let is_running = self.parts.lock.strong_count() > 0;
        is_running && self.parts.disk.can_sync_all()
    }

    /// Whether [`Self::flush_whole`] makes all records durable.
    pub fn can_flush_whole(&self) -> bool {
        self.can_sweep() && self.can_trust_sync_all
    }

    /// Flushes everything written to this directory. Blocks.
    ///
    /// # Errors
    /// If the device failed. Its contents are then unknown.
    pub fn flush_whole(&self) -> Result<(), StorageError> {
        let lock = self.parts.lock.upgrade().ok_or_else(|| self.poisoned())?;
        self.parts.disk.sync_all(lock.as_ref())
    }

    /// Runs a blocking job on a disk thread.
    ///
    /// # Errors
    /// The job's error, or [`StorageError::Poisoned`] if it did not complete.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let done = self.parts.threads.run(job).await;
        done.unwrap_or_else(|_| Err(self.poisoned()))
    }

    /// Returns the error that marks the contents of this directory as unknown.
    pub fn poisoned(&self) -> StorageError {
        StorageError::Poisoned {
            path: self.parts.path.clone(),
        }
    }

    /// Forces recovery at the next start, however this broker stops.
    pub fn mark_unclean(&self) {
        if !self.unclean.swap(true, Ordering::AcqRel) {
            let disk = Arc::clone(&self.parts.disk);
            let path = self.parts.path.clone();
            let forget = move || log_dir::forget_boot(disk.as_ref(), &path);
            self.parts.threads.run_unwatched(forget);
        }
    }

    /// Like [`Self::mark_unclean`], but waits until the mark is on disk.
    pub async fn mark_unclean_durably(&self) {
        self.unclean.store(true, Ordering::Release);
        let disk = Arc::clone(&self.parts.disk);
        let path = self.parts.path.clone();
        let forget = move || log_dir::forget_boot(disk.as_ref(), &path);
        // If the threads have stopped, no log can be written either.
        let _ = self.parts.threads.run(forget).await;
    }

    /// Records the machine's boot id, so that the next start can distinguish a killed process from
    /// a power failure. The record is removed if the directory is unclean. Blocks.
    pub fn note_boot(&self, broker_epoch: i64) {
        let disk = self.parts.disk.as_ref();
        let path = &self.parts.path;
        if let Err(error) = log_dir::note_boot(disk, path, broker_epoch) {
            log::debug!("could not record the boot id, so a crash may count as data loss: {error}");
        }
        if self.is_unclean() {
            log_dir::forget_boot(disk, path);
        }
    }

    /// See [`Self::mark_unclean`].
    pub fn is_unclean(&self) -> bool {
        self.unclean.load(Ordering::Acquire)
    }

    /// Whether the directory has failed.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Takes the directory offline until the broker restarts. Only the first call logs and reports.
    pub fn fail(&self, error: &StorageError) {
        self.mark_unclean();
        if self.offline.swap(true, Ordering::AcqRel) {
            return;
        }
        log::error!(
            "the log directory {} has failed: {error}; its partitions are offline until the broker is restarted with a working directory; after a failed flush, reboot the machine instead of restarting only the broker",
            self.parts.path.display()
        );
        if let Some(reporter) = self.on_failure.get() {
            reporter.do_send(DirectoryFailed(self.parts.id));
        }
    }

    /// Fails the whole directory if `error` concerns the device rather than one file, or if the
    /// directory has disappeared. Kafka does so on any I/O error (KIP-112).
    pub fn fail_if_device(&self, error: &StorageError) {
        if error.is_of_device() {
            self.fail(error);
        } else if error.is_not_found() {
            self.fail_if_gone();
        }
    }

    /// Takes the directory offline if its path no longer leads to it. Returns whether it is
    /// offline. May block.
    ///
    /// A directory that was deleted or unmounted still accepts writes to open files, but the data
    /// is unreachable after a restart. The check runs before checkpoints are written (every few
    /// seconds, and before a clean shutdown is marked) and when a log's files are missing, so that
    /// nothing is written to whatever has replaced the directory.
    pub fn fail_if_gone(&self) -> bool {
        // The lock is gone once the broker has stopped.
        let Some(lock) = self.parts.lock.upgrade().filter(|_| !self.is_offline()) else {
            return self.is_offline();
        };
        let disk = &self.parts.disk;
        let found = match disk.leads_to(&self.parts.path.join(LOCK_FILE), &*lock) {
            // Operators sometimes delete lock files.
            Ok(false) => disk.exists(&self.parts.path.join(META_PROPERTIES)),
            found => found,
        };
        match found {
            Ok(true) => {}
            Ok(false) => self.fail(&StorageError::Failed {
                operation: "find",
                path: self.parts.path.clone(),
                source: io::Error::other("it was deleted, or its disk is not mounted any more"),
            }),
            Err(error) => self.fail(&error),
        }
        self.is_offline()
    }

    /// Sets the recipient of the failure notification. Called once, at startup.
    pub fn report_failure_to(&self, reporter: Recipient<DirectoryFailed>) {
        let reporter = self.on_failure.get_or_init(|| reporter);
        if self.is_offline() {
            reporter.do_send(DirectoryFailed(self.parts.id));
        }
    }

    /// Whether the directory is closed to new partitions.
    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Acquire)
    }

    /// See [`Self::is_cordoned`].
    pub fn set_cordoned(&self, cordoned: bool) {
        self.cordoned.store(cordoned, Ordering::Release);
    }
}

/// Locks a mutex and ignores poisoning. A log directory's locked state is consistent after every
/// statement.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
