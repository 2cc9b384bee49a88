//! What a log directory lies on: its path and disk, the threads that may wait for it, what is on
//! its way to it, and whether it works.
//!
//! All that a log knows of the directory it is in; it knows nothing of other logs. Invariant: what
//! an append asks for is an atomic, and a lock is only taken when there was no space.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use actix::prelude::*;

use crate::runtime::disk_threads::DiskThreads;
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::{OpenFiles, StorageError, log_dir};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{DirectoryId, Moment};

/// Between two lines about the same full directory.
const FULL_SAID_EVERY_MS: u64 = 10_000;

/// Bounds that `broker.rs` hands in.
#[derive(Debug, Clone, Copy)]
pub struct LogDirLimits {
    /// While more than this is on its way to the disk, appends go through the disk threads, which
    /// the kernel may stop, instead of the arbiter, which it must not.
    pub unflushed_bytes_max: u64,
    /// How many bytes a log gathers before a disk thread begins to write them back.
    pub write_back_bytes: u64,
}

/// A log directory failed while the broker runs.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DirectoryFailed(pub DirectoryId);

/// What a device is made of.
pub struct DeviceParts {
    /// The identity of the directory (KIP-858).
    pub id: DirectoryId,
    /// Where the directory is.
    pub path: PathBuf,
    /// The disk that its files are on.
    pub disk: Arc<dyn Disk>,
    /// Where to run what can block.
    pub threads: DiskThreads,
    /// Bounds.
    pub limits: LogDirLimits,
    /// Bounds the open files of all logs, those of other directories included.
    pub open_files: Arc<OpenFiles>,
    /// A file in the directory that its owner keeps open as long as the broker runs.
    pub lock: Weak<dyn DiskFile>,
    /// Where things are counted.
    pub metrics: Metrics,
}

/// See the module.
pub struct Device {
    pub(super) parts: DeviceParts,
    bytes_on_their_way: AtomicU64,
    offline: AtomicBool,
    /// Takes no new partitions (KIP-1066).
    cordoned: AtomicBool,
    /// Told when the directory fails.
    on_failure: OnceLock<Recipient<DirectoryFailed>>,
    /// Something here must be recovered at the next start, however this broker stops.
    unclean: AtomicBool,
    full: Mutex<Option<FullSince>>,
    /// Whether `full` is something.
    is_full: AtomicBool,
}

/// While a directory has no space.
struct FullSince {
    /// When it was said last.
    said: Moment,
    /// How many writes were refused since.
    refused: u64,
}

impl Device {
    /// A device that works, as far as anybody knows.
    pub fn new(parts: DeviceParts) -> Device {
        Device {
            parts,
            bytes_on_their_way: AtomicU64::new(0),
            offline: AtomicBool::new(false),
            cordoned: AtomicBool::new(false),
            on_failure: OnceLock::new(),
            unclean: AtomicBool::new(false),
            full: Mutex::default(),
            is_full: AtomicBool::new(false),
        }
    }

    /// The identity of the directory (KIP-858).
    pub fn id(&self) -> DirectoryId {
        self.parts.id
    }

    /// Where the directory is.
    pub fn path(&self) -> &PathBuf {
        &self.parts.path
    }

    /// The disk that its files are on.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.parts.disk
    }

    /// Where to run what can block.
    pub fn threads(&self) -> &DiskThreads {
        &self.parts.threads
    }

    /// Bounds the open files of all logs.
    pub fn open_files(&self) -> &Arc<OpenFiles> {
        &self.parts.open_files
    }

    /// Where things in here are counted.
    pub fn metrics(&self) -> &Metrics {
        &self.parts.metrics
    }

    /// Whether the disk keeps up, so that an append may write on the arbiter.
    pub fn keeps_up(&self) -> bool {
        self.bytes_on_their_way.load(Ordering::Relaxed) <= self.parts.limits.unflushed_bytes_max
    }

    /// See [`LogDirLimits::write_back_bytes`].
    pub fn write_back_bytes(&self) -> u64 {
        self.parts.limits.write_back_bytes
    }

    /// Counts bytes as on their way until the guard is dropped.
    pub fn count_on_its_way(self: &Arc<Self>, bytes: u64) -> OnTheirWay {
        self.bytes_on_their_way.fetch_add(bytes, Ordering::Relaxed);
        OnTheirWay {
            device: Arc::clone(self),
            bytes,
        }
    }

    /// A write was refused for lack of space, or of files: says so now and then.
    pub fn note_full(&self, now: Moment, error: &StorageError) {
        let mut full = lock(&self.full);
        let since = full.get_or_insert(FullSince {
            said: Moment(0),
            refused: 0,
        });
        since.refused += 1;
        let silent = Duration::from_millis(FULL_SAID_EVERY_MS);
        if since.refused == 1 || now.since(since.said) >= silent {
            since.said = now;
            log::error!(
                "{error}: writes to {} are refused with KAFKA_STORAGE_ERROR, {} so far; reads go on, and writes as soon as there is space",
                self.parts.path.display(),
                since.refused
            );
        }
        self.is_full.store(true, Ordering::Relaxed);
    }

    /// A write succeeded.
    pub fn note_written(&self) {
        if self.is_full.load(Ordering::Relaxed) {
            self.is_full.store(false, Ordering::Relaxed);
            if let Some(since) = lock(&self.full).take() {
                log::info!(
                    "{} takes writes again, {} were refused",
                    self.parts.path.display(),
                    since.refused
                );
            }
        }
    }

    /// Whether everything in here can be flushed at once.
    pub fn can_flush_whole(&self) -> bool {
        self.parts.lock.strong_count() > 0 && self.parts.disk.can_sync_all()
    }

    /// Flushes everything written in here. Blocks.
    ///
    /// # Errors
    /// When the device failed: nobody knows what is on it now.
    pub fn flush_whole(&self) -> Result<(), StorageError> {
        let lock = self.parts.lock.upgrade().ok_or_else(|| self.poisoned())?;
        self.parts.disk.sync_all(lock.as_ref())
    }

    /// Does something that may block on a disk thread.
    ///
    /// # Errors
    /// As the job, and [`StorageError::Poisoned`] when that did not come to its end.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let done = self.parts.threads.run(job).await;
        done.unwrap_or_else(|_| Err(self.poisoned()))
    }

    /// Nobody knows what is on the disk now.
    pub fn poisoned(&self) -> StorageError {
        StorageError::Poisoned {
            path: self.parts.path.clone(),
        }
    }

    /// Something here failed, so that the next start must recover, however this broker stops.
    pub fn mark_unclean(&self) {
        if !self.unclean.swap(true, Ordering::AcqRel) {
            let (disk, path) = (Arc::clone(&self.parts.disk), self.parts.path.clone());
            let forget = move || log_dir::forget_boot(disk.as_ref(), &path);
            self.parts.threads.run_unwatched(forget);
        }
    }

    /// As [`Self::mark_unclean`], and waits until a start from now on sees it.
    pub async fn distrust(&self) {
        self.unclean.store(true, Ordering::Release);
        let (disk, path) = (Arc::clone(&self.parts.disk), self.parts.path.clone());
        let forget = move || log_dir::forget_boot(disk.as_ref(), &path);
        // Without threads nothing can be written either.
        let _ = self.parts.threads.run(forget).await;
    }

    /// Leaves word that only a loss of power loses what is written here, unless something failed. Blocks.
    pub fn note_boot(&self, broker_epoch: i64) {
        let (disk, path) = (self.parts.disk.as_ref(), &self.parts.path);
        if let Err(error) = log_dir::note_boot(disk, path, broker_epoch) {
            log::debug!("after a crash this broker may have to wait for others: {error}");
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

    /// The disk failed in here: from now on nothing in it is served, until the broker is started
    /// again. Says so once.
    pub fn fail(&self, error: &StorageError) {
        self.mark_unclean();
        if self.offline.swap(true, Ordering::AcqRel) {
            return;
        }
        log::error!(
            "the log directory {} has failed: {error}; its partitions are offline until a start with a directory that works; after a failed flush restart the machine, not the broker alone",
            self.parts.path.display()
        );
        if let Some(reporter) = self.on_failure.get() {
            reporter.do_send(DirectoryFailed(self.parts.id));
        }
    }

    /// What failed was the device, not one file: with it goes all that lies in here, as in Kafka,
    /// where any input or output that fails does so (KIP-112). So it does when the directory is
    /// gone.
    pub fn fail_if_device(&self, error: &StorageError) {
        if error.is_of_device() {
            self.fail(error);
        } else if error.is_not_found() {
            self.fail_if_gone();
        }
    }

    /// Who is told when the directory fails; said once, at the start.
    pub fn report_failure_to(&self, reporter: Recipient<DirectoryFailed>) {
        let reporter = self.on_failure.get_or_init(|| reporter);
        if self.is_offline() {
            reporter.do_send(DirectoryFailed(self.parts.id));
        }
    }

    /// Whether the directory takes no new partitions.
    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Acquire)
    }

    /// See [`Self::is_cordoned`].
    pub fn set_cordoned(&self, cordoned: bool) {
        self.cordoned.store(cordoned, Ordering::Release);
    }
}

/// Bytes counted as on their way to the disk.
pub struct OnTheirWay {
    device: Arc<Device>,
    bytes: u64,
}

impl Drop for OnTheirWay {
    fn drop(&mut self) {
        let on_their_way = &self.device.bytes_on_their_way;
        on_their_way.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// All that is locked in a log directory is right at every step, whoever panicked.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
