//! Opens partitions for the partition host: selects their directories, opens their logs and starts
//! their actors.

use std::collections::{BTreeMap, HashMap};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;

use super::config_cache::{ConfigCache, TopicConfig};
use super::epoch_skip::needed_epoch;
use super::isr_changes::IsrChanges;
use super::lookup::find;
use super::messages::PartitionKey;
use super::offline::OfflinePartitions;
use super::replica_gauges::ReplicaState;
use super::settings::{BrokerRulesSource, SettingsSource};
use super::throttles::Throttles;
use super::tiered::{TierAssignment, without_leader};
use super::txn_verification::Verify;
use super::{PartitionActor, PartitionParts, Reassign, Retire, machine};
use crate::log::LogActor;
use crate::log::gauges::PartitionGauges;
use crate::log::lifecycle::{Abandon, Close, Delete, Stop};
use crate::log::messages::{FromLog, Reconfigure, ReportTo};
use crate::log_dir::LogDir;
use crate::log_dir::assignment::{Location, LogDirs, NotLocated};
use crate::log_dir::loader::{LoadedLog, LogLoader};
use crate::log_dir::open_logs::OpenLog;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::{OnPanic, PanicWatch};
use crate::runtime::probe::{self, Event, Point};
use crate::runtime::unfinished::Finished;
use crate::tiering::Tiering;
use milena_metadata::recovery::epoch_after_restore;
use milena_metadata::{Image, PartitionImage};
use milena_replication::data_loss::OtherReplicas;
use milena_replication::log_location::OfflineReason;
use milena_replication::missing_segments::MissingSegments;
use milena_replication::{Assignment, PartitionConfig};
use milena_storage::log_dir::DirectoryRole;
use milena_storage::{Log, StorageError};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::mirror::PartitionState;
use milena_wire::model::{
    BrokerId, DirectoryId, LOST_DIRECTORY, LeaderEpoch, TopicPartition, Uuid,
};

/// The minimum number of jobs into which a large batch is split, so that all threads of the
/// directory have work.
const JOBS_AT_LEAST: usize = 16;

/// The dependencies that a host needs to open partitions.
#[derive(Clone)]
pub struct PartitionOpener {
    pub broker: BrokerId,
    pub clock: Clock,
    pub dirs: Arc<LogDirs>,
    /// Resolves a topic's settings.
    pub settings: SettingsSource,
    /// The newest image that the hosts have received; see [`PartitionRouter::newest`].
    ///
    /// [`PartitionRouter::newest`]: super::host::PartitionRouter::newest
    pub latest_image: Arc<ArcSwap<Image>>,
    /// Resolves the broker-level settings.
    pub of_broker: BrokerRulesSource,
    pub isr_changes: IsrChanges,
    /// Verifies transactions with their coordinators. `None` disables verification.
    pub verifier: Option<Recipient<Verify>>,
    /// The broker's replication throttles.
    pub throttles: Arc<Throttles>,
    pub tiering: Arc<Tiering>,
    pub on_panic: OnPanic,
    pub metrics: Metrics,
    /// Returns random bytes, for segment jitter and the names of deleted directories.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

/// A partition that is open on a host.
pub struct HostedPartition {
    pub partition: Addr<PartitionActor>,
    pub log: Addr<LogActor>,
    /// The state in which the replication metrics count this partition.
    pub(super) counted: ReplicaState,
    /// Whether a deletion must keep the files, as a stray directory.
    pub(super) may_have_only_copy: bool,
    /// The partition's [`PartitionImage::restored_from`] when it was opened.
    pub(super) restored_from: Option<LeaderEpoch>,
    pub(super) key: PartitionKey,
    pub(super) name: TopicPartition,
    /// The directory in which the log was opened. It may have moved since.
    opened_in: Arc<LogDir>,
    dirs: Arc<LogDirs>,
}

/// The result of opening a partition.
pub(super) struct Opened {
    pub(super) key: PartitionKey,
    pub(super) name: TopicPartition,
    pub(super) hosted: Result<HostedPartition, NotOpened>,
}

/// The reason why a partition was not opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotOpened {
    /// It is offline because of a transient error, such as a full disk.
    Transient,
    Failed,
    /// The directory had only a leftover, so the partition must be located again.
    Elsewhere,
}

/// The plan for opening a batch of partitions.
#[derive(Default)]
pub(super) struct Openings {
    pub(super) jobs: Vec<OpeningJob>,
    /// The partitions whose directory is missing or has failed.
    pub(super) offline: Vec<(PartitionKey, OfflineReason)>,
    /// The partitions that must wait until an earlier one of the same name is deleted.
    pub(super) later: Vec<(PartitionKey, Finished)>,
}

/// Partitions of one directory whose logs are opened by one job.
pub(super) struct OpeningJob {
    dir: Arc<LogDir>,
    sites: Vec<PartitionSite>,
}

impl OpeningJob {
    pub(super) fn keys(&self) -> Vec<PartitionKey> {
        self.sites.iter().map(|site| site.key).collect()
    }
}

/// A partition that is to be opened.
struct PartitionSite {
    key: PartitionKey,
    metadata: Reassign,
    /// The replica's directory according to the metadata.
    recorded: DirectoryId,
    log: LogLoader,
}

impl PartitionSite {
    /// Returns the directory to report to the controller when the log could not be opened.
    fn directory_after_failure(&self) -> Option<DirectoryId> {
        let device = &self.log.dir.device;
        // A replica keeps its assignment to a failed directory, and returns with it.
        let is_assigned = [DirectoryId::ZERO, device.id()].contains(&self.recorded);
        if device.is_offline() && is_assigned {
            Some(device.id())
        } else {
            (self.metadata.assignment.replicas.len() > 1).then_some(LOST_DIRECTORY)
        }
    }
}

impl HostedPartition {
    /// Sends the partition its assignment and configuration. The log gets a message only if its
    /// configuration changed, which matters when thousands of leaders change at once.
    pub fn update(&self, rules: &TopicConfig, partition: &PartitionImage) {
        if self.dir().logs.reconfigure(&self.name, &rules.log) {
            self.log.do_send(Reconfigure(Arc::clone(&rules.log)));
        }
        self.partition.do_send(reassign(rules, partition));
    }

    /// Reports the replica's directory to the controller if the metadata has another one, or none.
    ///
    /// The report of an aborted move can arrive after its rollback. And a replica that was
    /// reassigned away and back may have stayed open, without a directory in the metadata.
    pub(super) fn correct_directory(&self, key: PartitionKey, recorded: DirectoryId) {
        let recorded = self.dirs.recorded(recorded);
        let found = self.dirs.settled_directory(&self.name);
        if let Some(found) = found.filter(|found| recorded != LOST_DIRECTORY && *found != recorded)
        {
            self.dirs.report(vec![(key, found)]);
        }
    }

    /// The log's current directory.
    pub(super) fn dir(&self) -> Arc<LogDir> {
        let dir = self.dirs.directory_of(&self.name);
        dir.unwrap_or_else(|| Arc::clone(&self.opened_in))
    }

    /// Starts closing the log for a clean shutdown, and records its state for the next start. The
    /// future returns the partition's name, or `None` if the log had already failed and marked its
    /// directory as unclean.
    pub(super) fn close(
        self,
        flush: bool,
    ) -> impl Future<Output = Result<Option<TopicPartition>, StorageError>> {
        let closing = self.log.send(Close { flush });
        async move {
            let Ok(closed) = closing.await else {
                return Ok(None);
            };
            // Without that state, the next start checks the log for lost segments again.
            let log = self.dir().logs.open_log(&self.name);
            let is_checked = log.is_none_or(|it| !it.gauges.gaps().is_pending());
            if let Some(closed) = closed?.filter(|_| is_checked) {
                self.dir()
                    .startup
                    .remember_closed(self.name.clone(), closed);
            }
            Ok(Some(self.name))
        }
    }

    /// Stops the partition because its directory has failed. Pending writes fail with an unknown
    /// outcome.
    pub(super) fn abandon(self) {
        self.partition.do_send(FromLog::Failed);
        self.partition.do_send(Retire);
        self.log.do_send(Abandon);
        // Free the name for a recreated topic.
        self.dirs.release(&self.name);
    }

    /// Frees the name of a partition whose log has become a copy.
    pub(super) fn forget(self) {
        self.log.do_send(Stop);
        self.dir().logs.remove(&self.name);
        self.dirs.forget(&self.name);
    }

    /// Stops the partition and starts renaming its directory; the files are removed later. The
    /// future returns the log directory, which the caller must sync.
    pub fn delete(self, unique: Uuid) -> impl Future<Output = Arc<LogDir>> {
        self.partition.do_send(Retire);
        let role = if self.may_have_only_copy {
            DirectoryRole::Stray
        } else {
            DirectoryRole::Deleted
        };
        let deletion = self.log.send(Delete(unique, role));
        async move {
            // A directory that remains is set aside if a topic of that name is created again.
            match deletion.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    log::error!("{} was not deleted: {error}", self.name);
                    self.dir().device.fail_if_device(&error);
                }
                Err(_) => log::error!("{} was not deleted: its log failed earlier", self.name),
            }
            let dir = self.dir();
            dir.logs.remove(&self.name);
            self.dirs.forget(&self.name);
            dir
        }
    }
}

impl PartitionOpener {
    /// Returns a cache of the topic configurations in `image`.
    pub fn rules<'a>(&'a self, image: &'a Image) -> ConfigCache<'a> {
        let mut cache = ConfigCache::new(&self.settings, (self.of_broker)(image), image);
        cache.may_have_lost_tiers = self.tiering.may_have_lost_tiers();
        cache
    }

    /// Whether the partition has a replica on this broker.
    pub(super) fn is_assigned(&self, key: &PartitionKey, image: &Image) -> bool {
        find(image, key).is_some_and(|(_, found)| found.replicas.contains(&self.broker))
    }

    /// Splits the partitions that have a replica on this broker into jobs for their directories'
    /// threads.
    pub(super) fn plan(&self, keys: Vec<PartitionKey>, image: &Image) -> Openings {
        let mut openings = Openings::default();
        for (dir, mut sites) in self.sites(keys, image, &mut openings).into_values() {
            dir.startup.progress().begin(self.clock.now(), sites.len());
            let together = opened_together(&dir, sites.len());
            while !sites.is_empty() {
                let sites = sites.split_off(sites.len().saturating_sub(together));
                let dir = Arc::clone(&dir);
                openings.jobs.push(OpeningJob { dir, sites });
            }
        }
        openings
    }

    /// Runs an opening job. A partition that fails is logged and stays offline, so its requests get
    /// a storage error.
    pub(super) async fn open(self, job: OpeningJob) -> Vec<Opened> {
        let names: Vec<_> = job
            .sites
            .iter()
            .map(|site| (site.key, site.log.name.clone()))
            .collect();
        let dirs = Arc::clone(&self.dirs);
        let opened = milena_net::spawn(async move { self.open_some(job.dir, job.sites).await });
        let mut opened = opened.await.unwrap_or_else(|error| {
            log::error!("partitions are offline: opening them failed: {error}");
            HashMap::new()
        });
        names
            .into_iter()
            .map(|(key, name)| {
                let hosted = opened.remove(&key).unwrap_or(Err(NotOpened::Failed));
                match hosted {
                    Ok(_) => {}
                    Err(NotOpened::Elsewhere) => dirs.forget(&name),
                    Err(NotOpened::Transient | NotOpened::Failed) => dirs.release(&name),
                }
                Opened { key, name, hosted }
            })
            .collect()
    }

    /// Locates the partitions and groups them by directory.
    fn sites(
        &self,
        keys: Vec<PartitionKey>,
        image: &Image,
        openings: &mut Openings,
    ) -> BTreeMap<DirectoryId, (Arc<LogDir>, Vec<PartitionSite>)> {
        let mut sites: BTreeMap<DirectoryId, (Arc<LogDir>, Vec<PartitionSite>)> = BTreeMap::new();
        let mut offline = OfflinePartitions::new(self.broker, image);
        let mut rules = self.rules(image);
        for key in keys {
            let Some((topic, partition)) = find(image, &key) else {
                continue;
            };
            if !partition.replicas.contains(&self.broker) {
                continue;
            }
            if let Some(copied) = partition
                .restored_from()
                .and_then(|_| self.dirs.retained.making(key.0))
            {
                openings.later.push((key, copied));
                continue;
            }
            let name = TopicPartition::new(Arc::clone(&topic.name), key.1);
            let recorded = self.dirs.recorded(partition.directory_of(self.broker));
            let others = self.other_replicas(partition);
            let incoming = image.operations.incoming_bytes(&key, self.broker);
            let previous = offline.directories();
            let located = self
                .dirs
                .locate(&name, key.0, recorded, previous, others, incoming);
            let location = match located {
                Ok(location) => location,
                Err(NotLocated::Taken(free)) => {
                    openings.later.push((key, free));
                    continue;
                }
                Err(NotLocated::Offline(why)) => {
                    offline.add(key, &name, recorded, why);
                    openings.offline.push((key, why));
                    continue;
                }
            };
            if location.starts_empty {
                offline.record_recreated(&name);
            }
            let dir = Arc::clone(&location.dir);
            let site = self.site((key, name), (image, partition), rules.of(topic), location);
            let (_, sites) = sites
                .entry(dir.device.id())
                .or_insert_with(|| (dir, Vec::new()));
            sites.push(site);
        }
        self.dirs
            .report(offline.finish(self.dirs.missing_directory()));
        sites
    }

    fn other_replicas(&self, partition: &PartitionImage) -> OtherReplicas {
        let eligible = &partition.special().eligible;
        OtherReplicas::of(self.broker, &partition.replicas, &partition.isr, eligible)
    }

    fn site(
        &self,
        (key, name): (PartitionKey, TopicPartition),
        (image, partition): (&Image, &PartitionImage),
        rules: &TopicConfig,
        location: Location,
    ) -> PartitionSite {
        let recorded = self.dirs.recorded(partition.directory_of(self.broker));
        let restoring = partition.restoring_replicas();
        PartitionSite {
            key,
            metadata: reassign(rules, partition),
            recorded,
            log: LogLoader {
                dir: location.dir,
                duplicates: location.duplicates,
                dirs: Arc::clone(&self.dirs),
                may_be_elsewhere: location.may_be_elsewhere,
                name,
                topic_id: key.0,
                others: self.other_replicas(partition),
                has_leader: partition.leader != BrokerId::NONE,
                is_unverified: recorded == LOST_DIRECTORY
                    || partition.unverified_isr_member() == Some(self.broker),
                config: Arc::clone(&rules.log),
                boundary: image.copy_boundary(&key.0, partition),
                restored_from: partition.restored_from(),
                is_restoring: restoring.is_some(),
                may_lead_restored: restoring.is_some_and(|ids| ids.contains(&self.broker)),
                random: (self.random)(),
                clock: self.clock,
            },
        }
    }

    /// Opens partitions of one directory in one job.
    async fn open_some(
        &self,
        dir: Arc<LogDir>,
        sites: Vec<PartitionSite>,
    ) -> HashMap<PartitionKey, Result<HostedPartition, NotOpened>> {
        let job = move || -> Vec<_> {
            let open = |mut site: PartitionSite| {
                let log = panic::catch_unwind(AssertUnwindSafe(|| {
                    site.log.settle_duplicates()?;
                    site.log.open()
                }));
                let is_open = matches!(log, Ok(Ok(_)));
                if !is_open {
                    site.log.defer_check();
                }
                site.log.note_done(is_open);
                (site, log)
            };
            sites.into_iter().map(open).collect()
        };
        let Ok(done) = dir.startup.threads().run(job).await else {
            log::error!("partitions are offline: the disk threads of their directory have stopped");
            return HashMap::new();
        };
        let mut opened = HashMap::with_capacity(done.len());
        let mut placed = Vec::new();
        for (site, log) in done {
            if !Arc::ptr_eq(&site.log.dir, &dir) {
                self.dirs.relocate(&site.log.name, &site.log.dir);
            }
            self.dirs
                .set_duplicates(&site.log.name, &site.log.duplicates);
            let dir = Arc::clone(&site.log.dir);
            let log = log.unwrap_or_else(|_| {
                (self.on_panic)("log");
                let path = dir.device.path().clone();
                Err(StorageError::Poisoned { path })
            });
            match log {
                Ok(None) => {
                    opened.insert(site.key, Err(NotOpened::Elsewhere));
                }
                Ok(Some(loaded)) => {
                    let directory = dir.device.id();
                    if site.log.others.rely_on_local_replica() && !site.log.is_restoring {
                        let replica = (site.key.0, &site.log.name);
                        probe::report(Event::OpenedElectable(replica, loaded.log.log_end_offset()));
                    }
                    probe::reach_if(Point::DirectoryUnassigned, || site.recorded.is_zero());
                    // The report that it was lost may not be in the metadata yet, so report it in
                    // any case.
                    let was_lost = dir.startup.lost().remove(&site.key);
                    if was_lost || site.recorded != directory {
                        placed.push((site.key, directory));
                    }
                    opened.insert(site.key, Ok(self.start_actors(site, loaded)));
                }
                Err(error) => {
                    log::error!("{} is offline: {error}", site.log.name);
                    // The log was not recovered now, so the next start must do it.
                    dir.device.mark_unclean();
                    dir.device.fail_if_device(&error);
                    placed.extend(site.directory_after_failure().map(|it| (site.key, it)));
                    let why = if error.is_passing() {
                        NotOpened::Transient
                    } else {
                        NotOpened::Failed
                    };
                    opened.insert(site.key, Err(why));
                }
            }
        }
        self.dirs.report(placed);
        opened
    }

    fn start_actors(&self, site: PartitionSite, loaded: LoadedLog) -> HostedPartition {
        let mut log = loaded.log;
        let is_replicated = site.metadata.assignment.replicas.len() > 1;
        let LogLoader { dir, name, .. } = site.log;
        let restored_from = site.log.restored_from;
        let rules = site.metadata.config;
        let epoch_floor = self.epoch_floor(site.metadata.assignment.leader_epoch);
        let (assignment, reassign) = first_assignment(&log, epoch_floor, site.metadata);
        let committed = loaded.stored.high_watermark;
        let now = self.clock.now();
        let mut machine = machine::load(&mut log, self.broker, assignment, rules, committed, now);
        if let Some(start) = loaded.unchecked.filter(|_| is_replicated) {
            *machine.missing_segments_mut() = MissingSegments::unchecked(start);
        }
        let watch =
            |what: &str| PanicWatch::new(format!("{what} {name}"), Arc::clone(&self.on_panic));
        let reader = log.reader();
        let gauges = Arc::new(PartitionGauges::new(self.metrics.topics.of(&name.topic)));
        let log_gauges = Arc::clone(&gauges);
        let device = Arc::clone(&dir.device);
        let config = Arc::clone(&site.log.config);
        let mut log = LogActor::new(log, device, config, self.clock, log_gauges, watch("log"));
        log.restored_from = restored_from;
        let log = log.start();
        let parts = PartitionParts {
            key: site.key,
            name: name.clone(),
            dirs: Arc::clone(&self.dirs),
            partition: machine,
            clock: self.clock,
            log: log.clone(),
            reader: reader.clone(),
            threads: dir.device.threads().clone(),
            gauges: Arc::clone(&gauges),
            isr_changes: self.isr_changes.clone(),
            verifier: self.verifier.clone(),
            throttles: Arc::clone(&self.throttles),
            latest_image: Arc::clone(&self.latest_image),
            tiering: Arc::clone(&self.tiering),
            epoch_floor,
            watch: watch("partition"),
        };
        let partition = PartitionActor::new(parts).start();
        log.do_send(ReportTo(partition.clone().recipient()));
        if let Some(reassign) = reassign {
            partition.do_send(reassign);
        }
        let open_log = OpenLog {
            topic_id: site.key.0,
            reader,
            gauges,
            actor: log.clone(),
            config: site.log.config,
            cleaned: loaded.stored.cleaned,
            intact_copy: restored_from.filter(|_| loaded.is_intact_copy),
        };
        dir.logs.add(name.clone(), open_log);
        HostedPartition {
            partition,
            log,
            counted: ReplicaState::default(),
            may_have_only_copy: false,
            restored_from,
            key: site.key,
            name,
            opened_in: dir,
            dirs: Arc::clone(&self.dirs),
        }
    }

    /// A node stores a requested hold only after it has opened the partitions of its first image.
    fn epoch_floor(&self, epoch: LeaderEpoch) -> LeaderEpoch {
        if self.tiering.hold().is_requested() {
            epoch_after_restore(&self.latest_image.load(), epoch, self.clock.wall())
        } else {
            LeaderEpoch::NONE
        }
    }
}

/// Returns the number of partitions per job. After a clean shutdown each takes a few microseconds,
/// less than dispatching a job. After a crash one may take minutes, and few should queue behind it.
fn opened_together(dir: &LogDir, count: usize) -> usize {
    let together = if dir.startup.was_stopped_cleanly() {
        128
    } else {
        4
    };
    (count / JOBS_AT_LEAST).clamp(1, together)
}

/// Returns the replication settings of one partition.
fn config(rules: &TopicConfig, partition: &PartitionImage) -> PartitionConfig {
    let eligible = partition.special().eligible.len();
    let config = PartitionConfig {
        min_insync_replicas: partition.required_isr(rules.partition.min_insync_replicas),
        ..rules.partition
    };
    config.protecting_eligible_leaders(partition.isr.len(), eligible)
}

/// Returns the assignment with which a replica starts, and the message that must follow. A replica
/// takes its role only after it has compared its log with the tier and with the leader epoch.
fn first_assignment(
    log: &Log,
    epoch_floor: LeaderEpoch,
    metadata: Reassign,
) -> (Assignment, Option<Reassign>) {
    let is_plain = metadata.tier.is_none() && metadata.mirror.is_none();
    if is_plain && needed_epoch(&log.reader(), epoch_floor, &metadata.assignment).is_none() {
        return (metadata.assignment, None);
    }
    (without_leader(metadata.assignment.clone()), Some(metadata))
}

fn reassign(rules: &TopicConfig, partition: &PartitionImage) -> Reassign {
    let mirror = partition.mirror.clone();
    Reassign {
        assignment: assignment(partition),
        config: config(rules, partition),
        tier: tier(rules, partition),
        mirror: mirror.filter(|it| !matches!(it.state, PartitionState::Promoted(_))),
    }
}

/// Returns the tiering metadata of a partition that is tiered, or may have objects in the store.
fn tier(rules: &TopicConfig, partition: &PartitionImage) -> Option<Box<TierAssignment>> {
    let remote = partition.remote().copied().unwrap_or_default();
    // A topic with a manifest has that key since its tiering was disabled, so it shows no intent.
    let is_waived = rules.discards_tier && remote.manifest.is_none();
    let may_be_lost = rules.may_have_lost_tier && !is_waived;
    (rules.tier.is_some() || remote.manifest.is_some() || may_be_lost).then(|| {
        let delay_ms = u64::try_from(rules.log.file_delete_delay_ms).unwrap_or(0);
        Box::new(TierAssignment {
            settings: rules.tier,
            may_be_lost,
            delete_delay: Duration::from_millis(delay_ms),
            remote,
        })
    })
}

fn assignment(partition: &PartitionImage) -> Assignment {
    Assignment {
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        replicas: partition.replicas.to_vec(),
        isr: partition.isr.to_vec(),
    }
}
