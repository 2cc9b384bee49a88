//! The broker's log directories, from taking them into use to the clean-shutdown file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;

use super::disk_watchdog::DiskWatchdog;
use super::world::World;
use super::{Environment, StartError};
use crate::config::ServerConfig;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::log::device::{Device, DeviceParts, LogDirLimits};
use milena_actors::log_dir::setup::{
    ConfiguredDirectories, FoundDirectories, OpenedDirectory, open_directories,
};
use milena_actors::log_dir::scrubber::{ScrubSettings, Scrubber};
use milena_actors::log_dir::startup::LastRun;
use milena_actors::log_dir::{StopMaintenance, LastCheckpoint, LogDir, LogDirActor, LogDirIntervals};
use milena_actors::mover::UnfinishedCopy;
use milena_metadata::Image;
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::{OpenFiles, StorageError, log_dir};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{
    BrokerId, ClusterId, DirectoryId, TopicId, TopicPartition, Uuid, shown_path,
};

/// How many bytes a log gathers before a disk thread begins to write them back.
const WRITE_BACK_BYTES: u64 = 16 << 20;

/// Files nobody used for this long, or up to twice as long, are closed.
const FILES_CLOSED_AFTER: Duration = Duration::from_secs(30);

/// Unknown partitions, and strange files, that are named in the log; the others are counted.
const UNKNOWN_TOLD_MAX: usize = 10;

/// All log directories of a running broker.
pub(super) struct Disks {
    pub(super) cluster_id: ClusterId,
    pub(super) log_dirs: Arc<LogDirs>,
    /// Whether some directory was in use when the last broker died, and may lack what that one wrote.
    pub(super) unclean: bool,
    /// The oldest epoch that a broker left in a directory: one that was put back from a copy has an old one.
    pub(super) last_epoch: Option<i64>,
    /// Copies that moves of the last broker have left.
    pub(super) copies: Vec<UnfinishedCopy>,
    pub(super) watchdog: DiskWatchdog,
    disk: Arc<dyn Disk>,
    random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    rounds: Vec<Addr<LogDirActor>>,
    /// Held until the broker has stopped.
    _locks: Vec<Arc<dyn DiskFile>>,
}

/// In which directory each partition was found, and in which others it is as well.
#[derive(Default)]
struct FoundPartitions {
    first: BTreeMap<TopicPartition, usize>,
    again: BTreeMap<TopicPartition, Vec<usize>>,
}

impl FoundPartitions {
    fn note(&mut self, directory: usize, partitions: &[TopicPartition]) {
        for name in partitions {
            if self.first.contains_key(name) {
                self.again.entry(name.clone()).or_default().push(directory);
            } else {
                self.first.insert(name.clone(), directory);
            }
        }
    }
}

impl Disks {
    /// Takes every directory into use, and starts its threads and its rounds. New ones are of this
    /// cluster; without one, of a new cluster.
    pub(super) fn take(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        cluster: Option<ClusterId>,
    ) -> Result<Disks, StartError> {
        let disk = Arc::clone(&environment.disk);
        let random = &environment.random;
        let FoundDirectories {
            cluster: cluster_id,
            taken,
            unusable,
            gone,
            metadata_lock,
        } = open_directories(
            disk.as_ref(),
            ConfiguredDirectories {
                log_dirs: &config.log_dirs.absolute(),
                metadata: &config.log_dirs.absolute_metadata(),
            },
            config.node.id,
            cluster.unwrap_or_else(|| Uuid::from_random(random()).to_string()),
            &|| random(),
        )?;
        let unusable = tell_unusable(unusable);
        let unclean = taken.iter().any(OpenedDirectory::may_lack_records);
        let last_epoch = taken.iter().filter_map(OpenedDirectory::last_epoch).min();
        let open_files = Arc::new(OpenFiles::new(config.limits.open_files_max));
        let mut locks: Vec<_> = metadata_lock.into_iter().collect();
        let (mut dirs, mut copies) = (Vec::new(), Vec::new());
        let mut found = FoundPartitions::default();
        for (index, taken) in taken.into_iter().enumerate() {
            found.note(index, &taken.partitions);
            tell_some(
                &taken.strange,
                "is nothing of this broker's; it is left alone",
            );
            let (dir, left) = (taken.path.clone(), taken.copies.clone());
            copies.extend(left.iter().cloned().map(|(name, path)| UnfinishedCopy {
                name,
                dir: dir.clone(),
                path,
            }));
            locks.push(Arc::clone(&taken.lock));
            let open_files = Arc::clone(&open_files);
            let dir = start_directory(config, environment, world, taken, open_files)?;
            dir.startup.set_previous_run(left, unclean);
            dirs.push(dir);
        }
        let watchdog = DiskWatchdog::start(config, world, disk.as_ref(), &locks, &dirs);
        let watchdog = watchdog.map_err(StartError::Threads)?;
        let metrics = &environment.metrics;
        let start = |(index, dir)| start_rounds(config, dir, index == 0, metrics, world);
        let rounds = dirs.iter().enumerate().map(start).collect();
        let log_dirs = LogDirs::new(dirs, found.first).with_faults(unusable, found.again, gone);
        Ok(Disks {
            cluster_id,
            log_dirs: Arc::new(log_dirs),
            unclean,
            last_epoch,
            copies,
            watchdog,
            disk,
            random: Arc::clone(random),
            rounds,
            _locks: locks,
        })
    }

    /// Writes the last checkpoints and the clean-shutdown files. Every log has been closed.
    pub(super) async fn leave_cleanly(&self, broker_epoch: i64) -> Result<(), StorageError> {
        let mut left = Ok(());
        for (dir, rounds) in self.log_dirs.all().iter().zip(&self.rounds) {
            if dir.device.is_offline() {
                rounds.do_send(StopMaintenance);
                log::warn!(
                    "{} has failed and is left as it is",
                    dir.device.path().display()
                );
                continue;
            }
            // An actor that is gone has panicked; then this stop is not a clean one.
            let path = dir.device.path().clone();
            let written = rounds.send(LastCheckpoint).await;
            let written = written.unwrap_or(Err(StorageError::Poisoned { path }));
            if written.is_ok() && dir.device.is_unclean() {
                log::warn!(
                    "{} gets no clean-shutdown file: something in it failed, and is recovered at the next start",
                    dir.device.path().display()
                );
                continue;
            }
            let marked = written.and_then(|closed| {
                let disk = self.disk.as_ref();
                log_dir::write_clean_shutdown(disk, dir.device.path(), broker_epoch, Some(closed))
            });
            left = left.and(marked);
        }
        left
    }

    /// The directories that can be used now.
    pub(super) fn online(&self) -> Vec<DirectoryId> {
        let all = self.log_dirs.all().iter();
        let online = all.filter(|dir| !dir.device.is_offline());
        online.map(|dir| dir.device.id()).collect()
    }

    /// The controller knows what this start found: from now on only a loss of power, or a disk that fails,
    /// loses records.
    pub(super) fn note_boot(&self, broker_epoch: i64) {
        for dir in self.log_dirs.all() {
            let (logs, unclean) = (Arc::clone(&dir.logs), self.unclean);
            dir.device.threads().run_unwatched(move || {
                // Else the next start would miss the records that went with the power.
                if !unclean || logs.write_checkpoints(false).is_ok() {
                    logs.device().note_boot(broker_epoch);
                }
            });
        }
    }

    /// Ends the threads of every directory once they have done what was begun.
    pub(super) async fn end_threads(&self) {
        self.watchdog.stop().await;
        for dir in self.log_dirs.all() {
            dir.device.threads().end().await;
        }
    }

    /// The directories, to be seen gone: whoever still has one has its open files.
    pub(super) fn watch_gone(&self) -> Vec<Weak<Device>> {
        let devices = self.log_dirs.all().iter().map(|dir| &dir.device);
        devices.map(Arc::downgrade).collect()
    }

    /// After all partitions were opened: sets those aside that are on other brokers now, removes those of
    /// `deleted` topics, and tells of others that belong to no topic of the cluster. They are left alone.
    pub(super) fn look_at_others(
        &self,
        image: Arc<Image>,
        broker: BrokerId,
        deleted: BTreeSet<TopicId>,
    ) {
        for dir in self.log_dirs.all() {
            dir.startup.end();
        }
        let dirs = Arc::clone(&self.log_dirs);
        dirs.set_strays_aside(&image, broker, &*self.random);
        let unique = Uuid::from_random((self.random)());
        actix_rt::spawn(async move {
            dirs.delete_remains(&image, deleted, unique).await;
            let what = "belongs to no topic of this cluster; it is left alone";
            tell_some(&dirs.unknown(&image), what);
        });
    }
}

/// The directories that cannot be used, after saying why.
fn tell_unusable(unusable: Vec<(PathBuf, StorageError)>) -> Vec<PathBuf> {
    let told = unusable.into_iter().map(|(path, error)| {
        log::error!(
            "the log directory {} is offline until the next start: {error}",
            path.display()
        );
        path
    });
    told.collect()
}

/// Names the first few of some paths, and counts the others.
fn tell_some(paths: &[String], what: &str) {
    for path in paths.iter().take(UNKNOWN_TOLD_MAX) {
        log::warn!("{} {what}", shown_path(path.as_ref()));
    }
    if paths.len() > UNKNOWN_TOLD_MAX {
        log::warn!(
            "the same is true of {} more",
            paths.len() - UNKNOWN_TOLD_MAX
        );
    }
}

impl Drop for Disks {
    /// Also when the broker did not come to run: rounds would go on for ever.
    fn drop(&mut self) {
        for rounds in &self.rounds {
            rounds.do_send(StopMaintenance);
        }
    }
}

fn start_directory(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    taken: OpenedDirectory,
    open_files: Arc<OpenFiles>,
) -> Result<Arc<LogDir>, StartError> {
    let disk = Arc::clone(&environment.disk);
    let count = config.engine.disk_threads_per_log_dir;
    let threads = world.threads.start(disk.as_ref(), "milena-disk", count);
    let threads = threads.map_err(StartError::Threads)?;
    let deleted = taken.deleted;
    if !deleted.is_empty() {
        let disk = Arc::clone(&disk);
        threads.run_unwatched(move || {
            for path in deleted {
                if let Err(error) = disk.remove_dir_all(&path) {
                    log::warn!("could not remove the directory of a deleted partition: {error}");
                }
            }
        });
    }
    let recovery_threads = config.engine.recovery_threads_per_log_dir;
    let recovery_threads =
        (world.threads).start(disk.as_ref(), "milena-recovery", recovery_threads);
    let parts = DeviceParts {
        id: taken.id,
        path: taken.path,
        disk,
        threads,
        limits: LogDirLimits {
            unflushed_bytes_max: config.engine.unflushed_bytes_max,
            write_back_bytes: WRITE_BACK_BYTES,
        },
        open_files,
        lock: Arc::downgrade(&taken.lock),
        metrics: environment.metrics.clone(),
    };
    let last_run = LastRun {
        checkpoints: taken.checkpoints,
        stopped_cleanly: taken.clean_shutdown.is_some(),
        closed_logs: taken.closed_logs,
    };
    let dir = LogDir::new(parts, last_run);
    dir.startup
        .set_recovery_threads(recovery_threads.map_err(StartError::Threads)?);
    Ok(Arc::new(dir))
}

fn start_rounds(
    config: &ServerConfig,
    dir: &Arc<LogDir>,
    is_first: bool,
    metrics: &Metrics,
    world: &World,
) -> Addr<LogDirActor> {
    let upkeep = &config.upkeep;
    let checkpoint = upkeep
        .recovery_point_interval_ms
        .min(upkeep.log_start_offset_interval_ms)
        .min(upkeep.high_watermark_interval_ms);
    let intervals = LogDirIntervals {
        checkpoint: Duration::from_millis(checkpoint.max(1)),
        retention: Duration::from_millis(upkeep.retention_check_interval_ms.max(1)),
        first_retention: Duration::from_millis(upkeep.first_retention_check_ms),
        close_unused: is_first.then_some(FILES_CLOSED_AFTER),
    };
    let pace = ScrubSettings {
        bytes_per_second: config.engine.scrub_bytes_per_second,
        interval: Duration::from_millis(config.engine.scrub_interval_ms),
    };
    let scrubber = Scrubber::new(Arc::clone(dir), pace, world.clock, metrics.clone());
    LogDirActor::new(Arc::clone(dir), intervals)
        .scrubbing(scrubber)
        .start()
}
