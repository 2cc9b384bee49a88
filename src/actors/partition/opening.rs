//! How a partition is opened on a host: its directory chosen, its log opened, its actors started.
//!
//! Used by `partition/host` alone.

use std::collections::{BTreeMap, HashMap};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;

use super::gauges::PartitionGauges;
use super::host::replica_gauges::Counted;
use super::isr_changes::IsrChanges;
use super::messages::PartitionKey;
use super::offline::OfflinePartitions;
use super::rules::{RuleBook, Rules};
use super::settings::{BrokerRulesSource, SettingsSource};
use super::throttles::Throttles;
use super::verifying::Verify;
use super::{PartitionActor, PartitionParts, Reassign, Retire, machine};
use crate::log::LogActor;
use crate::log::messages::{FromLog, Reconfigure, ReportTo};
use crate::log::opening::LogSite;
use crate::log::upkeep::{Abandon, Close, Delete};
use crate::log_dir::LogDir;
use crate::log_dir::assignment::{Elsewhere, Location, LogDirs, NotLocated};
use crate::log_dir::open_logs::OpenLog;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::{OnPanic, PanicWatch};
use crate::runtime::probe::{self, Event, Point};
use crate::runtime::unfinished::Finished;
use milena_metadata::{Image, PartitionImage, TopicImage};
use milena_replication::{Assignment, PartitionConfig};
use milena_storage::{Log, StorageError};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{BrokerId, DirectoryId, LOST_DIRECTORY, Offset, TopicPartition, Uuid};

/// Into so many jobs an opening is split where there are enough partitions, so that all threads of
/// the directory have some.
const JOBS_AT_LEAST: usize = 16;

/// What a host needs to open partitions.
#[derive(Clone)]
pub struct Opening {
    /// This broker.
    pub broker: BrokerId,
    /// The time.
    pub clock: Clock,
    /// Where logs are.
    pub dirs: Arc<LogDirs>,
    /// Answers what a topic's settings are.
    pub settings: SettingsSource,
    /// The metadata that hosts were told last; see [`PartitionRouter::newest`].
    ///
    /// [`PartitionRouter::newest`]: super::host::PartitionRouter::newest
    pub told: Arc<ArcSwap<Image>>,
    /// What only brokers have settings for.
    pub of_broker: BrokerRulesSource,
    /// Where leaders ask for other replicas in sync.
    pub isr_changes: IsrChanges,
    /// Asks the coordinators of transactions, if they are to be asked.
    pub verifier: Option<Recipient<Verify>>,
    /// Replication that is slowed down.
    pub throttles: Arc<Throttles>,
    /// Told of panics.
    pub on_panic: OnPanic,
    /// Where partitions are counted.
    pub metrics: Metrics,
    /// Sixteen random bytes, for segment jitter and the names of deleted directories.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

/// A partition that is open on a host.
pub struct HostedPartition {
    /// Its actor.
    pub partition: Addr<PartitionActor>,
    /// Its log's actor.
    pub log: Addr<LogActor>,
    /// What its replicas are counted as.
    pub(super) counted: Counted,
    name: TopicPartition,
    /// Where it was opened; it may have moved since.
    opened_in: Arc<LogDir>,
    dirs: Arc<LogDirs>,
}

/// What became of a partition that was to be opened.
pub(super) struct Opened {
    pub(super) key: PartitionKey,
    pub(super) name: TopicPartition,
    /// Its actors; none when it is offline.
    pub(super) hosted: Option<HostedPartition>,
}

/// What becomes of partitions that are to be opened.
#[derive(Default)]
pub(super) struct Openings {
    /// Their logs are opened by these.
    pub(super) jobs: Vec<OpeningJob>,
    /// Their directory is missing or has failed.
    pub(super) offline: Vec<PartitionKey>,
    /// Another one of their name is not deleted yet; when it is.
    pub(super) later: Vec<(PartitionKey, Finished)>,
}

/// Partitions of one directory whose logs are opened by one job.
pub(super) struct OpeningJob {
    dir: Arc<LogDir>,
    sites: Vec<PartitionSite>,
}

impl OpeningJob {
    /// Which they are.
    pub(super) fn keys(&self) -> Vec<PartitionKey> {
        self.sites.iter().map(|site| site.key).collect()
    }
}

/// A partition that is to be opened.
struct PartitionSite {
    key: PartitionKey,
    assignment: Assignment,
    config: PartitionConfig,
    /// The directory in which the metadata has it.
    recorded: DirectoryId,
    log: LogSite,
}

impl HostedPartition {
    /// Tells the partition and its log what the image says of them now. With a new leader for each of
    /// thousands, their logs hear of no settings that stay.
    pub fn tell(&self, rules: &Rules, partition: &PartitionImage) {
        if self.dir().logs.reconfigure(&self.name, &rules.log) {
            self.log.do_send(Reconfigure(Arc::clone(&rules.log)));
        }
        self.partition.do_send(Reassign {
            assignment: assignment(partition),
            config: config(rules, partition),
        });
    }

    /// Tells the controller where it is if the metadata has another directory: word of a move that was given up may
    /// arrive behind what took it back. Or none: the replica was moved away and back, and stayed open meanwhile.
    pub(super) fn correct_directory(&self, key: PartitionKey, recorded: DirectoryId) {
        let found = self.dirs.resting_in(&self.name);
        if let Some(found) = found.filter(|found| recorded != LOST_DIRECTORY && *found != recorded)
        {
            self.dirs.report(vec![(key, found)]);
        }
    }

    /// The directory it is in.
    pub(super) fn dir(&self) -> Arc<LogDir> {
        let dir = self.dirs.directory_of(&self.name);
        dir.unwrap_or_else(|| Arc::clone(&self.opened_in))
    }

    /// Closes its log for a clean stop, and has the directory remember it. Begins at once; comes
    /// back with its name, or nothing when its log failed before: then it has marked its directory.
    pub(super) fn close(
        self,
        flush: bool,
    ) -> impl Future<Output = Result<Option<TopicPartition>, StorageError>> {
        let closing = self.log.send(Close { flush });
        async move {
            let Ok(closed) = closing.await else {
                return Ok(None);
            };
            if let Some(closed) = closed? {
                self.dir()
                    .startup
                    .remember_closed(self.name.clone(), closed);
            }
            Ok(Some(self.name))
        }
    }

    /// Ends the partition because its directory has failed: who waits is told that nobody knows.
    pub(super) fn leave_failed(self) {
        self.partition.do_send(FromLog::Failed);
        self.partition.do_send(Retire);
        self.log.do_send(Abandon);
        // Its place is free for another topic of the name.
        self.dirs.release(&self.name);
    }

    /// Ends the partition and renames its directory; the files go later. Begins at once; comes back
    /// with the directory in which the new name must be made to last.
    pub fn delete(self, unique: Uuid) -> impl Future<Output = Arc<LogDir>> {
        self.partition.do_send(Retire);
        let deletion = self.log.send(Delete(unique));
        async move {
            // What stays is set aside when a topic of that name comes again.
            match deletion.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    log::error!("{} was not deleted: {error}", self.name);
                    self.dir().device.fail_if_device(&error);
                }
                Err(_) => log::error!("{} was not deleted: its log failed earlier", self.name),
            }
            let dir = self.dir();
            dir.logs.move_out(&self.name);
            self.dirs.forget(&self.name);
            dir
        }
    }
}

impl Opening {
    /// What the settings of topics mean to their partitions under an image.
    pub fn rules<'a>(&'a self, image: &'a Image) -> RuleBook<'a> {
        RuleBook::new(&self.settings, (self.of_broker)(image), image)
    }

    /// Whether the partition has a replica on this broker.
    pub(super) fn is_assigned(&self, key: &PartitionKey, image: &Image) -> bool {
        find(image, key).is_some_and(|(_, found)| found.replicas.contains(&self.broker))
    }

    /// How partitions that have a replica here are opened: those of one directory on its disk threads
    /// side by side.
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

    /// Opens partitions. One that cannot be opened is offline: it is logged, and asking for it is
    /// answered with a storage error.
    pub(super) async fn open(self, job: OpeningJob) -> Vec<Opened> {
        let names = job.sites.iter();
        let names: Vec<_> = names
            .map(|site| (site.key, site.log.name.clone()))
            .collect();
        let dirs = Arc::clone(&self.dirs);
        let opened = actix_rt::spawn(async move { self.open_some(job.dir, job.sites).await });
        let mut opened = opened.await.unwrap_or_else(|error| {
            log::error!("partitions are offline: opening them failed: {error}");
            HashMap::new()
        });
        let outcome = names.into_iter().map(|(key, name)| {
            let hosted = opened.remove(&key);
            if hosted.is_none() {
                dirs.release(&name);
            }
            Opened { key, name, hosted }
        });
        outcome.collect()
    }

    /// What is to be opened in each directory.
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
            let name = TopicPartition::new(Arc::clone(&topic.name), key.1);
            let recorded = partition.directory_of(self.broker);
            let elsewhere = self.elsewhere(partition);
            let Location {
                dir,
                duplicates,
                begins_anew,
            } = match self
                .dirs
                .locate(&name, recorded, offline.directories(), elsewhere)
            {
                Ok(location) => location,
                Err(NotLocated::Taken(free)) => {
                    openings.later.push((key, free));
                    continue;
                }
                Err(NotLocated::Offline(why)) => {
                    offline.add(key, &name, recorded, why);
                    openings.offline.push(key);
                    continue;
                }
            };
            if begins_anew {
                offline.begin_anew(&name);
            }
            let rules = rules.of(topic);
            let site = PartitionSite {
                key,
                assignment: assignment(partition),
                config: config(rules, partition),
                recorded,
                log: LogSite {
                    dir: Arc::clone(&dir),
                    duplicates,
                    name,
                    topic_id: key.0,
                    elsewhere,
                    is_led: partition.leader != BrokerId::NONE,
                    config: Arc::clone(&rules.log),
                    random: (self.random)(),
                    clock: self.clock,
                },
            };
            let (_, sites) = sites
                .entry(dir.device.id())
                .or_insert_with(|| (dir, Vec::new()));
            sites.push(site);
        }
        self.dirs.report(offline.tell());
        sites
    }

    /// What others have of a partition that has a replica here.
    fn elsewhere(&self, partition: &PartitionImage) -> Elsewhere {
        let eligible = &partition.special().eligible;
        match partition.isr.contains(&self.broker) || eligible.contains(&self.broker) {
            false => Elsewhere::All,
            true if partition.isr.len() + eligible.len() > 1 => Elsewhere::InSync,
            true if partition.replicas.len() > 1 => Elsewhere::Some,
            true => Elsewhere::Nothing,
        }
    }

    /// Opens partitions of one directory in one job.
    async fn open_some(
        &self,
        dir: Arc<LogDir>,
        sites: Vec<PartitionSite>,
    ) -> HashMap<PartitionKey, HostedPartition> {
        let job = move || -> Vec<_> {
            let open = |mut site: PartitionSite| {
                let log = panic::catch_unwind(AssertUnwindSafe(|| {
                    site.log.settle_duplicates()?;
                    site.log.open()
                }));
                site.log.note_done(matches!(log, Ok(Ok(_))));
                (site, log)
            };
            sites.into_iter().map(open).collect()
        };
        let Ok(done) = dir.startup.threads().run(job).await else {
            log::error!("partitions are offline: the threads of their directory have ended");
            return HashMap::new();
        };
        let mut opened = HashMap::with_capacity(done.len());
        let mut placed = Vec::new();
        for (site, log) in done {
            if !Arc::ptr_eq(&site.log.dir, &dir) {
                self.dirs.relocate(&site.log.name, &site.log.dir);
            }
            let log = log.unwrap_or_else(|_| {
                (self.on_panic)("log");
                let path = dir.device.path().clone();
                Err(StorageError::Poisoned { path })
            });
            match log {
                Ok((log, high_watermark)) => {
                    let directory = site.log.dir.device.id();
                    if site.log.elsewhere != Elsewhere::All {
                        let replica = (site.key.0, &site.log.name);
                        probe::report(Event::OpenedElectable(replica, log.log_end_offset()));
                    }
                    probe::reach_if(Point::DirectoryUnassigned, || site.recorded.is_zero());
                    // The metadata may not have yet that it was lost.
                    let was_lost = dir.startup.lost().remove(&site.key);
                    if was_lost || site.recorded != directory {
                        placed.push((site.key, directory));
                    }
                    opened.insert(site.key, self.move_in(site, log, high_watermark));
                }
                Err(error) => {
                    log::error!("{} is offline: {error}", site.log.name);
                    // It was not recovered now, so it must be at the next start.
                    dir.device.mark_unclean();
                    dir.device.fail_if_device(&error);
                    // A failed directory is reported as a whole. Its replicas keep their assignment for its return.
                    let is_reported = dir.device.is_offline() && site.recorded == dir.device.id();
                    if site.assignment.replicas.len() > 1 && !is_reported {
                        placed.push((site.key, LOST_DIRECTORY));
                    }
                }
            }
        }
        self.dirs.report(placed);
        opened
    }

    fn move_in(
        &self,
        site: PartitionSite,
        mut log: Log,
        high_watermark: Offset,
    ) -> HostedPartition {
        let LogSite {
            dir, name, config, ..
        } = site.log;
        let (assignment, rules, now) = (site.assignment, site.config, self.clock.now());
        let machine = machine::load(
            &mut log,
            self.broker,
            assignment,
            rules,
            high_watermark,
            now,
        );
        let watch =
            |what: &str| PanicWatch::new(format!("{what} {name}"), Arc::clone(&self.on_panic));
        let reader = log.reader();
        let topic = self.metrics.topics.of(&name.topic);
        let gauges = Arc::new(PartitionGauges::new(topic));
        let shown = Arc::clone(&gauges);
        let device = Arc::clone(&dir.device);
        let settings = Arc::clone(&config);
        let log = LogActor::new(log, device, config, self.clock, shown, watch("log")).start();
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
            told: Arc::clone(&self.told),
            watch: watch("partition"),
        };
        let partition = PartitionActor::new(parts).start();
        log.do_send(ReportTo(partition.clone().recipient()));
        dir.logs.move_in(
            name.clone(),
            OpenLog {
                reader,
                gauges,
                actor: log.clone(),
                config: settings,
            },
        );
        HostedPartition {
            partition,
            log,
            counted: Counted::default(),
            name,
            opened_in: dir,
            dirs: Arc::clone(&self.dirs),
        }
    }
}

/// How many partitions are opened in one job. After a clean stop each takes a few microseconds,
/// less than handing it over; after a crash one may take minutes, and nobody should wait behind it.
fn opened_together(dir: &LogDir, count: usize) -> usize {
    let together = if dir.startup.was_stopped_cleanly() {
        128
    } else {
        4
    };
    (count / JOBS_AT_LEAST).clamp(1, together)
}

/// A partition and its topic in an image.
pub fn find<'a>(
    image: &'a Image,
    key: &PartitionKey,
) -> Option<(&'a TopicImage, &'a PartitionImage)> {
    let topic = image.topic_by_id(&key.0)?;
    Some((topic, topic.partition(key.1)?))
}

/// What the settings of a topic mean to one partition. While the controller counts on eligible leaders too
/// few are in sync, whatever the file of this node says: nothing is committed that they lack.
fn config(rules: &Rules, partition: &PartitionImage) -> PartitionConfig {
    let mut config = rules.partition;
    if !partition.special().eligible.is_empty() {
        let more = partition.isr.len() + 1;
        config.min_insync_replicas = config.min_insync_replicas.max(more);
    }
    config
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
