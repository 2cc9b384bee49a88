//! Opens the broker's log directories at startup, and writes their clean-shutdown files at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;

use super::object_store::TierRuntime;
use super::world::World;
use super::{Environment, StartError};
use crate::monitoring::DiskWatchdog;
use milena_actors::deletion_hold::DeletionHold;
use milena_actors::log::device::{Device, DeviceParts, LogDirLimits};
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::log_dir::scrubber::{ScrubSettings, Scrubber};
use milena_actors::log_dir::setup::{
    ConfiguredDirectories, FoundDirectories, OpenedDirectory, open_directories,
};
use milena_actors::log_dir::startup::LastRun;
use milena_actors::log_dir::{
    LastCheckpoint, LogDir, LogDirActor, LogDirIntervals, StopMaintenance,
};
use milena_actors::mover::UnfinishedCopy;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_metadata::Image;
use milena_settings::key;
use milena_storage::ProducerMemory;
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::log_dir::truncated::TruncatedRetention;
use milena_storage::{OpenFiles, StorageError, log_dir};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{
    BrokerId, ClusterId, DirectoryId, TopicId, TopicPartition, Uuid, shown_path,
};

/// The bytes that a log accumulates before a disk thread starts writing them back.
const WRITE_BACK_BYTES: u64 = 16 << 20;

/// Files that were unused for this long, or up to twice as long, are closed.
const FILES_CLOSED_AFTER: Duration = Duration::from_secs(30);

/// How many unknown partitions or files are logged by name; the others are counted.
const LOGGED_PATHS_MAX: usize = 10;

/// All log directories of a running broker.
pub(super) struct Disks {
    pub(super) cluster_id: ClusterId,
    pub(super) log_dirs: Arc<LogDirs>,
    /// Whether a directory was not shut down cleanly, and may have lost records.
    pub(super) unclean: bool,
    /// The oldest broker epoch stored in any directory. A directory restored from a copy has a
    /// stale one.
    pub(super) last_epoch: Option<i64>,
    /// The partial copies left by interrupted replica moves.
    pub(super) copies: Vec<UnfinishedCopy>,
    pub(super) watchdog: DiskWatchdog,
    pub(super) tier: TierRuntime,
    pub(super) hold: DeletionHold,
    pub(super) producer_memory: Arc<ProducerMemory>,
    pub(super) open_files: Arc<OpenFiles>,
    disk: Arc<dyn Disk>,
    random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    dir_actors: Vec<Addr<LogDirActor>>,
    /// Held until the broker has stopped.
    _locks: Vec<Arc<dyn DiskFile>>,
}

/// The index of the directory in which each partition was first found, and of those that hold
/// duplicates.
#[derive(Default)]
struct FoundPartitions {
    first: BTreeMap<TopicPartition, usize>,
    duplicates: BTreeMap<TopicPartition, Vec<usize>>,
    /// The copies of deleted partitions.
    retained: Vec<(log_dir::retained::Key, DirectoryId)>,
}

impl FoundPartitions {
    fn note(&mut self, directory: usize, partitions: &[TopicPartition]) {
        for name in partitions {
            if self.first.contains_key(name) {
                self.duplicates
                    .entry(name.clone())
                    .or_default()
                    .push(directory);
            } else {
                self.first.insert(name.clone(), directory);
            }
        }
    }
}

impl Disks {
    /// Locks every directory and starts its threads and periodic tasks. New directories are
    /// formatted for `cluster`, or for a new cluster if that is `None`.
    pub(super) fn take(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        cluster: Option<ClusterId>,
    ) -> Result<Disks, StartError> {
        let Environment { disk, random, .. } = environment;
        let shared = SharedLimits::new(config, cluster.is_none());
        let FoundDirectories {
            cluster: cluster_id,
            taken,
            unusable,
            absent,
            known,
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
        let tier = TierRuntime::start(config, environment, world, &cluster_id)
            .map_err(StartError::Threads)?;
        let unusable = log_unusable(unusable);
        let unclean = taken.iter().any(OpenedDirectory::may_lack_records);
        let last_epoch = taken.iter().filter_map(OpenedDirectory::last_epoch).min();
        let mut locks: Vec<_> = metadata_lock.into_iter().collect();
        let mut dirs = Vec::new();
        let mut copies = Vec::new();
        let mut found = FoundPartitions::default();
        for (index, mut taken) in taken.into_iter().enumerate() {
            taken.adopt_log_starts(disk.as_ref(), world.clock.wall());
            found.note(index, &taken.partitions);
            let retained = taken.retained.iter().map(|key| (*key, taken.id));
            found.retained.extend(retained);
            warn_about_unused(&taken);
            let dir = taken.path.clone();
            let left = taken.copies.clone();
            copies.extend(left.iter().cloned().map(|(name, path)| UnfinishedCopy {
                name,
                dir: dir.clone(),
                path,
            }));
            locks.push(Arc::clone(&taken.lock));
            let dir = start_directory(config, environment, world, taken, shared.clone())?;
            dir.startup.set_previous_run(left, unclean);
            dirs.push(dir);
        }
        let watchdog = DiskWatchdog::start(config, &world.threads, disk.as_ref(), &locks, &dirs)
            .map_err(StartError::Threads)?;
        let metrics = &environment.metrics;
        let start = |(index, dir)| start_dir_actor(config, dir, index == 0, metrics, world);
        let dir_actors = dirs.iter().enumerate().map(start).collect();
        let log_dirs =
            LogDirs::new(dirs, found.first).with_faults(unusable, absent, found.duplicates, known);
        log_dirs.retained.extend(found.retained);
        Ok(Disks {
            tier,
            hold: shared.hold,
            producer_memory: shared.producer_memory,
            open_files: shared.open_files,
            cluster_id,
            log_dirs: Arc::new(log_dirs),
            unclean,
            last_epoch,
            copies,
            watchdog,
            disk: Arc::clone(disk),
            random: Arc::clone(random),
            dir_actors,
            _locks: locks,
        })
    }

    /// Writes the final checkpoints and the clean-shutdown files. All logs must be closed.
    pub(super) async fn leave_cleanly(&self, broker_epoch: i64) -> Result<(), StorageError> {
        let mut left = Ok(());
        for (dir, actor) in self.log_dirs.all().iter().zip(&self.dir_actors) {
            if dir.device.is_offline() {
                actor.do_send(StopMaintenance);
                log::warn!(
                    "log directory {} is offline and is not marked as cleanly shut down",
                    dir.device.path().display()
                );
                continue;
            }
            // A stopped actor has panicked, so the shutdown is not clean.
            let path = dir.device.path().clone();
            let written = actor
                .send(LastCheckpoint)
                .await
                .unwrap_or(Err(StorageError::Poisoned { path }));
            if written.is_ok() && dir.device.is_unclean() {
                log::warn!(
                    "log directory {} gets no clean-shutdown file because of an earlier failure; it will be recovered at the next start",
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

    /// Returns the ids of the online directories.
    pub(super) fn online(&self) -> Vec<DirectoryId> {
        self.log_dirs
            .all()
            .iter()
            .filter(|dir| !dir.device.is_offline())
            .map(|dir| dir.device.id())
            .collect()
    }

    /// Records the machine's boot id in each directory, once the controller knows the state found
    /// at startup. From then on, only a power loss or a disk failure can lose records.
    pub(super) fn note_boot(&self, broker_epoch: i64) {
        for dir in self.log_dirs.all() {
            let logs = Arc::clone(&dir.logs);
            let unclean = self.unclean;
            dir.device.threads().run_unwatched(move || {
                // Without current checkpoints, the next start would look for the records lost in
                // the power failure.
                if !unclean || logs.write_checkpoints(false).is_ok() {
                    logs.device().note_boot(broker_epoch);
                }
            });
        }
    }

    /// Stops the threads of every directory after their queued jobs.
    pub(super) async fn end_threads(&self) {
        self.watchdog.stop().await;
        self.tier.end().await;
        for dir in self.log_dirs.all() {
            dir.device.threads().end().await;
        }
    }

    /// Returns weak references that show when the directories, and so their open files, are
    /// released.
    pub(super) fn watch_gone(&self) -> Vec<Weak<Device>> {
        self.log_dirs
            .all()
            .iter()
            .map(|dir| Arc::downgrade(&dir.device))
            .collect()
    }

    /// Handles the partition directories that remain after all assigned partitions were opened.
    /// Sets aside those reassigned to other brokers, deletes those of `deleted` topics, and only
    /// logs those of unknown topics.
    pub(super) fn handle_leftover_partitions(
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
        milena_net::spawn(async move {
            dirs.delete_remains(&image, deleted, unique).await;
            let what = "belongs to no topic of this cluster and is ignored";
            warn_about_paths(&dirs.unknown(&image), what);
        });
    }
}

/// Logs why each directory is unusable, and returns their paths.
fn log_unusable(unusable: Vec<(PathBuf, StorageError)>) -> Vec<PathBuf> {
    for (path, error) in &unusable {
        log::error!(
            "the log directory {} is offline until the next start: {error}",
            path.display()
        );
    }
    unusable.into_iter().map(|(path, _)| path).collect()
}

fn warn_about_unused(directory: &OpenedDirectory) {
    let unknown = "is not a file of this broker and is ignored";
    warn_about_paths(&directory.strange, unknown);
    let stray = "was set aside and is not served; check its records before you remove it";
    warn_about_paths(&directory.strays, stray);
}

/// Logs a warning for each of the first few paths, and one that counts the rest.
fn warn_about_paths(paths: &[String], what: &str) {
    for path in paths.iter().take(LOGGED_PATHS_MAX) {
        log::warn!("{} {what}", shown_path(path.as_ref()));
    }
    if paths.len() > LOGGED_PATHS_MAX {
        log::warn!(
            "omitted the same warning for {} more paths",
            paths.len() - LOGGED_PATHS_MAX
        );
    }
}

impl Drop for Disks {
    /// Stops the periodic tasks, which would otherwise outlive a failed start.
    fn drop(&mut self) {
        for actor in &self.dir_actors {
            actor.do_send(StopMaintenance);
        }
    }
}

/// The limits that the logs of all directories share.
#[derive(Clone)]
struct SharedLimits {
    hold: DeletionHold,
    open_files: Arc<OpenFiles>,
    producer_memory: Arc<ProducerMemory>,
}

impl SharedLimits {
    fn new(config: &ServerConfig, is_alone: bool) -> SharedLimits {
        let tables = config.tables();
        let bytes: u64 =
            EffectiveConfig::of_file(&tables).read(key!("milena.producer.state.bytes.max"));
        SharedLimits {
            hold: DeletionHold::at_start(&tables, is_alone),
            open_files: Arc::new(OpenFiles::new(config.limits.open_files_max)),
            producer_memory: Arc::new(ProducerMemory::new(bytes)),
        }
    }
}

fn start_directory(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    taken: OpenedDirectory,
    shared: SharedLimits,
) -> Result<Arc<LogDir>, StartError> {
    let disk = Arc::clone(&environment.disk);
    let count = config.engine.disk_threads_per_log_dir;
    let start = |name, count| {
        let started = world.threads.start(disk.as_ref(), name, count);
        started.map_err(StartError::Threads)
    };
    let readers = start("milena-read", count + 1)?;
    let threads = start("milena-disk", count)?.with_read_threads(&readers, count + 1);
    let deleted = taken.deleted;
    if !deleted.is_empty() {
        let disk = Arc::clone(&disk);
        threads.run_unwatched(move || {
            for path in deleted {
                if let Err(error) = log_dir::remove_renamed(&*disk, &path) {
                    log::warn!("could not remove the directory of a deleted partition: {error}");
                }
            }
        });
    }
    let recovery_threads = start(
        "milena-recovery",
        config.engine.recovery_threads_per_log_dir,
    )?;
    let parts = DeviceParts {
        id: taken.id,
        path: taken.path,
        disk,
        threads,
        limits: limits(config),
        open_files: shared.open_files,
        producer_memory: shared.producer_memory,
        hold: shared.hold,
        lock: Arc::downgrade(&taken.lock),
        metrics: environment.metrics.clone(),
    };
    let last_run = LastRun {
        replicas: taken.replicas,
        stopped_cleanly: taken.clean_shutdown.is_some(),
        closed_logs: taken.closed_logs,
    };
    let dir = LogDir::new(parts, last_run);
    dir.device.space().refresh();
    dir.startup.set_recovery_threads(recovery_threads);
    Ok(Arc::new(dir))
}

fn start_dir_actor(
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
    let mut scrubber = Scrubber::new(Arc::clone(dir), pace, world.clock, metrics.clone());
    if is_first {
        scrubber.add_metadata_log(
            config
                .log_dirs
                .absolute_metadata()
                .join(log_dir::QUORUM_DIRECTORY),
        );
    }
    LogDirActor::new(Arc::clone(dir), intervals, world.clock)
        .scrubbing(scrubber)
        .start()
}

fn limits(config: &ServerConfig) -> LogDirLimits {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let unless_derived = |key| u64::try_from(file.read::<i64>(key)).ok();
    LogDirLimits {
        unflushed_bytes_max: config.engine.unflushed_bytes_max,
        write_back_bytes: WRITE_BACK_BYTES,
        cached_bytes: config.log_cache_bytes(),
        truncated: TruncatedRetention {
            ms: file.read(key!("milena.truncated.retention.ms")),
            bytes: unless_derived(key!("milena.truncated.retention.bytes")),
        },
        free_bytes_min: unless_derived(key!("milena.disk.free.bytes.min")),
        // The segments that depend on the journal are unflushed too.
        journal_bytes: file
            .read::<u64>(key!("milena.journal.bytes"))
            .min(config.engine.unflushed_bytes_max),
    }
}
