//! Detects log and metadata directories whose I/O hangs.
//!
//! Each directory has a thread that periodically truncates and flushes its empty lock file. That
//! blocks on a frozen file system and on a device that does not respond, but does not wait behind
//! the directory's other jobs. Errors are ignored here: the logs handle a disk that fails.
//! Invariant: a directory is stalled only while a probe is overdue.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use milena_actors::log::device::Device;
use milena_actors::log_dir::LogDir;
use milena_actors::log_dir::stalled::StalledDirectories;
use milena_actors::runtime::disk_threads::{DiskThreads, ThreadSource};
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;
use milena_storage::disk::{Disk, DiskFile};
use milena_wire::CollectTree as _;

/// The number of probes per stall timeout.
const PROBES_PER_TIMEOUT: u32 = 4;

/// Probes all directories of a node until it is dropped.
pub(crate) struct DiskWatchdog {
    pub(crate) stalled: StalledDirectories,
    probes: Vec<(JoinHandle<()>, DiskThreads)>,
}

impl DiskWatchdog {
    /// Starts probing the directories of these lock files.
    pub(crate) fn start(
        config: &ServerConfig,
        threads: &ThreadSource,
        disk: &dyn Disk,
        locks: &[Arc<dyn DiskFile>],
        log_dirs: &[Arc<LogDir>],
    ) -> io::Result<DiskWatchdog> {
        let limit =
            EffectiveConfig::of_file(&config.tables()).millis(key!("milena.disk.stall.timeout.ms"));
        let mut watchdog = DiskWatchdog {
            stalled: StalledDirectories::new(config.log_dirs.absolute_metadata()),
            probes: Vec::new(),
        };
        let is_in_memory = threads.has_threads() && !disk.waits();
        if limit.is_zero() || is_in_memory {
            return Ok(watchdog);
        }
        // The metadata directory may be a log directory as well.
        let by_directory: BTreeMap<&Path, _> = locks
            .iter()
            .filter_map(|lock| Some((lock.path().parent()?, lock)))
            .collect_tree();
        for (path, lock) in by_directory {
            let log_dir = log_dirs.iter().find(|dir| dir.device.path() == path);
            let thread = threads.start(disk, "milena-probe", 1)?;
            let probe = Probe {
                path: path.to_owned(),
                lock: Arc::downgrade(lock),
                device: log_dir.map_or_else(Weak::new, |dir| Arc::downgrade(&dir.device)),
                thread: thread.clone(),
                limit,
                stalled: watchdog.stalled.clone(),
            };
            watchdog
                .probes
                .push((milena_net::spawn(probe.run()), thread));
        }
        Ok(watchdog)
    }

    /// Stops probing and waits for the threads to end.
    pub(crate) async fn stop(&self) {
        for (task, thread) in &self.probes {
            task.abort();
            thread.end().await;
        }
    }
}

impl Drop for DiskWatchdog {
    fn drop(&mut self) {
        for (task, _) in &self.probes {
            task.abort();
        }
    }
}

/// Probes one directory.
struct Probe {
    path: PathBuf,
    lock: Weak<dyn DiskFile>,
    /// Dangling for a directory that holds only the metadata log.
    device: Weak<Device>,
    thread: DiskThreads,
    limit: Duration,
    stalled: StalledDirectories,
}

impl Probe {
    async fn run(self) {
        let interval = self.limit / PROBES_PER_TIMEOUT;
        loop {
            sleep(interval).await;
            if self.has_failed() {
                return;
            }
            let lock = Weak::clone(&self.lock);
            let mut write = pin!(self.thread.run(move || {
                if let Some(lock) = lock.upgrade() {
                    let _ = lock.truncate(0).and_then(|()| lock.sync_data());
                }
            }));
            if timeout(self.limit, &mut write).await.is_ok() {
                continue;
            }
            log::error!(
                "the directory {} has not completed a write for {} ms (milena.disk.stall.timeout.ms); this node gives up its leaderships until it does",
                self.path.display(),
                self.limit.as_millis()
            );
            self.stalled.paths().insert(self.path.clone());
            while !self.has_failed() {
                if timeout(interval, &mut write).await.is_ok() {
                    log::info!(
                        "the directory {} completes writes again",
                        self.path.display()
                    );
                    break;
                }
            }
            self.stalled.paths().remove(&self.path);
        }
    }

    /// A failed directory is offline, and must not keep the broker from serving the others.
    fn has_failed(&self) -> bool {
        self.device
            .upgrade()
            .is_some_and(|device| device.is_offline())
    }
}
