//! Tracks which log directory holds each partition, and places new ones (Kafka's
//! `LogManager.getOrCreateLog` and `nextLogDirs`).
//!
//! Updated when the partition host opens or deletes a log, and when a move completes. Invariants:
//!
//! - A partition is in one directory at a time.
//! - A log is opened or created only on a verdict of [`milena_replication::log_location`].
//! - A name is claimed from the opening of its log until its deletion, so a recreated topic never
//!   sees its predecessor's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use actix::prelude::*;
use arc_swap::ArcSwap;

use super::LogDir;
use super::copies::RetainedCopies;
use super::open_logs::OpenLog;
use crate::log::device::DirectoryFailed;

use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::balance::DiskUsage;
use milena_metadata::lost_directory::{self, lost_with};
use milena_metadata::{Image, PartitionImage};
use milena_replication::PartitionKey;
use milena_replication::data_loss::OtherReplicas;
use milena_replication::log_location::{
    Directories, Facts, Found, OfflineReason, Recorded, Verdict,
};
use milena_storage::log_dir::{KnownDirectories, current_directory_name};
use milena_storage::replica_state::Stored;
use milena_wire::model::{DirectoryId, LOST_DIRECTORY, TopicId, TopicPartition};

/// The maximum number of preferred directories kept for partitions that do not exist here yet.
/// Further requests are ignored.
const REQUESTED_MAX: usize = 10_000;

/// Up to this usage of their disks, directories receive partitions in turn. Above it, the emptiest
/// one does.
const EVEN_UP_TO_PERCENT: u64 = 70;

/// All log directories, and the placement of partitions in them.
pub struct LogDirs {
    dirs: Vec<Arc<LogDir>>,
    /// Directories that could not be opened at startup.
    unusable: Vec<PathBuf>,
    /// The ids of the previous run's directories that were not opened and are not marked as lost.
    absent: Vec<DirectoryId>,
    /// The directories that are permanently lost, were removed, or may have outdated logs.
    known: KnownDirectories,
    locations: Mutex<Locations>,
    /// Whether the broker has registered. Partitions that appear after that are new.
    is_started: AtomicBool,
    /// Whether the latest attempt to mark directories as stale has failed.
    are_marks_missing: AtomicBool,
    /// The full directories of other brokers. They are known only while one of these is full.
    full_elsewhere: ArcSwap<Vec<DirectoryId>>,
    reporter: OnceLock<Recipient<ReplicasPlaced>>,
    /// The copies of deleted topics.
    pub retained: Arc<RetainedCopies>,
}

#[derive(Default)]
struct Locations {
    /// The directories of the partitions that were found at startup or placed since.
    by_name: BTreeMap<TopicPartition, Place>,
    /// Guards that are dropped when a claimed name becomes free.
    awaited: BTreeMap<TopicPartition, Vec<Unfinished>>,
    /// Additional directories in which a partition was found, until those copies are set aside.
    duplicates: BTreeMap<TopicPartition, Vec<usize>>,
    /// The number of partitions in each directory.
    counts: Vec<usize>,
    /// The latest usage of each directory's disk, including the bytes that are still to be copied.
    usage: BTreeMap<usize, DiskUsage>,
    /// The preferred directories of partitions that do not exist here yet.
    requested: BTreeMap<TopicPartition, usize>,
    /// Moves in progress, each with its cancellation flag.
    moves: BTreeMap<TopicPartition, Arc<AtomicBool>>,
}

/// The directory index of a partition.
#[derive(Clone, Copy)]
struct Place {
    dir: u32,
    /// Whether the name is claimed: its log is open, or is being opened or deleted.
    is_taken: bool,
    /// Once this log has been selected: [`Location::may_be_elsewhere`]. A retry keeps that verdict.
    chosen: Option<bool>,
}

impl Place {
    fn of(dir: usize) -> Place {
        Place {
            dir: u32::try_from(dir).expect("a broker has fewer log directories than four billion"),
            is_taken: false,
            chosen: None,
        }
    }

    fn claimed(dir: usize) -> Place {
        Place {
            is_taken: true,
            chosen: Some(false),
            ..Place::of(dir)
        }
    }

    fn dir(self) -> usize {
        self.dir as usize
    }
}

/// The directory in which to open a partition.
pub(crate) struct Location {
    pub(crate) dir: Arc<LogDir>,
    /// Other directories with a log of this partition, left by an interrupted move.
    pub(crate) duplicates: Vec<Arc<LogDir>>,
    /// The log starts empty, because its previous directory is permanently lost.
    pub(crate) starts_empty: bool,
    /// The log was found here, but the metadata or a checkpoint points to another directory.
    pub(crate) may_be_elsewhere: bool,
}

/// The reason why a partition cannot be opened now.
pub(crate) enum NotLocated {
    Offline(OfflineReason),
    /// An earlier partition of this name is not deleted yet. The wait ends when it is.
    Taken(Finished),
}

impl From<OfflineReason> for NotLocated {
    fn from(why: OfflineReason) -> NotLocated {
        NotLocated::Offline(why)
    }
}

/// The directories of replicas, to be reported to the controller.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ReplicasPlaced(pub Vec<(PartitionKey, DirectoryId)>);

impl LogDirs {
    /// Creates the placement from the opened directories and the directory index of each partition
    /// found.
    pub fn new(dirs: Vec<Arc<LogDir>>, found: BTreeMap<TopicPartition, usize>) -> LogDirs {
        let mut counts = vec![0; dirs.len()];
        for index in found.values() {
            counts[*index] += 1;
        }
        let locations = Locations {
            by_name: found
                .into_iter()
                .map(|(name, index)| (name, Place::of(index)))
                .collect(),
            counts,
            ..Locations::default()
        };
        LogDirs {
            dirs,
            unusable: Vec::new(),
            absent: Vec::new(),
            known: KnownDirectories::default(),
            locations: Mutex::new(locations),
            is_started: AtomicBool::new(false),
            are_marks_missing: AtomicBool::new(false),
            full_elsewhere: ArcSwap::default(),
            reporter: OnceLock::new(),
            retained: Arc::default(),
        }
    }

    /// Adds the unusable and the absent directories, the partitions that were found more than once,
    /// and what is known of earlier directories.
    pub fn with_faults(
        mut self,
        unusable: Vec<PathBuf>,
        absent: Vec<DirectoryId>,
        duplicates: BTreeMap<TopicPartition, Vec<usize>>,
        known: KnownDirectories,
    ) -> LogDirs {
        self.known = known;
        self.unusable = unusable;
        self.absent = absent;
        self.locations().duplicates = duplicates;
        self
    }

    /// The directories that were opened at startup, including any that have failed since.
    pub fn all(&self) -> &[Arc<LogDir>] {
        &self.dirs
    }

    /// The directories whose logs may have been outdated at startup.
    pub(super) fn stale(&self) -> &BTreeSet<DirectoryId> {
        &self.known.stale
    }

    /// Records whether stale directories are not marked on disk. Returns the previous value.
    pub(crate) fn set_marks_missing(&self, are_missing: bool) -> bool {
        self.are_marks_missing.swap(are_missing, Ordering::AcqRel)
    }

    /// The directories that could not be opened at startup.
    pub fn unusable(&self) -> &[PathBuf] {
        &self.unusable
    }

    /// Returns the directory in which a replica must be if it has records but was not found, or
    /// [`LOST_DIRECTORY`] if there are several candidates.
    pub(crate) fn missing_directory(&self) -> DirectoryId {
        match *self.absent {
            [only] if self.unusable.len() <= 1 => only,
            _ => LOST_DIRECTORY,
        }
    }

    /// Interprets a replica's directory in the metadata. A replica that is marked as lost counts as
    /// unassigned if the directory that its mark names works again, and otherwise as being in
    /// [`LOST_DIRECTORY`]. See [`lost_directory`].
    pub(crate) fn recorded(&self, id: DirectoryId) -> DirectoryId {
        let has_returned =
            |dir: &Arc<LogDir>| lost_with(dir.device.id()) == id && !dir.device.is_offline();
        if !lost_directory::is_lost(id) {
            id
        } else if self.dirs.iter().any(has_returned) {
            DirectoryId::ZERO
        } else {
            LOST_DIRECTORY
        }
    }

    /// Replaces the list of other brokers' directories that are full.
    pub fn set_full_elsewhere(&self, ids: Vec<DirectoryId>) {
        self.full_elsewhere.store(Arc::new(ids));
    }

    pub(crate) fn is_full_elsewhere(&self, id: DirectoryId) -> bool {
        self.full_elsewhere.load().contains(&id)
    }

    /// Returns the directory with this path.
    pub fn at(&self, path: &Path) -> Option<&Arc<LogDir>> {
        self.dirs.iter().find(|dir| dir.device.path() == path)
    }

    /// Sets the recipients of replica placements and directory failures. Call this once, before any
    /// partition is opened.
    pub fn report_to(
        &self,
        placed: Recipient<ReplicasPlaced>,
        failed: &Recipient<DirectoryFailed>,
    ) {
        self.reporter.get_or_init(|| placed);
        for dir in &self.dirs {
            dir.device.report_failure_to(failed.clone());
        }
    }

    /// Reports replica placements to the controller, if a reporter is set.
    pub(crate) fn report(&self, placed: Vec<(PartitionKey, DirectoryId)>) {
        if let Some(reporter) = self.reporter.get().filter(|_| !placed.is_empty()) {
            reporter.do_send(ReplicasPlaced(placed));
        }
    }

    /// Records that the broker has registered. Partitions that appear from now on are new.
    pub fn note_started(&self) {
        self.is_started.store(true, Ordering::Release);
    }

    /// Returns the paths of the partitions on disk that are not in the metadata.
    pub fn unknown(&self, image: &Image) -> Vec<String> {
        let locations = self.locations();
        locations
            .by_name
            .iter()
            .filter(|(name, place)| !place.is_taken && partition_named(image, name).is_none())
            .map(|(name, place)| {
                let path = self.dirs[place.dir()].device.path();
                path.join(current_directory_name(name))
                    .display()
                    .to_string()
            })
            .collect()
    }

    /// Claims and returns the unopened partitions on disk that match `wanted`.
    pub(super) fn take_unopened(
        &self,
        wanted: impl Fn(&TopicPartition, &LogDir) -> bool,
    ) -> Vec<(TopicPartition, Arc<LogDir>)> {
        let mut locations = self.locations();
        locations
            .by_name
            .iter_mut()
            .filter(|(name, place)| !place.is_taken && wanted(name, &self.dirs[place.dir()]))
            .map(|(name, place)| {
                place.is_taken = true;
                (name.clone(), Arc::clone(&self.dirs[place.dir()]))
            })
            .collect()
    }

    /// Selects the directory for a partition, and claims its name until [`Self::release`] or
    /// [`Self::forget`].
    ///
    /// `others` are the directories that this broker had in its previous run, and `incoming_bytes`
    /// is the size that a rebalance expects the log to reach.
    pub(crate) fn locate(
        &self,
        name: &TopicPartition,
        topic: TopicId,
        recorded: DirectoryId,
        others: &[DirectoryId],
        other_replicas: OtherReplicas,
        incoming_bytes: u64,
    ) -> Result<Location, NotLocated> {
        let mut locations = self.locations();
        let place = locations.by_name.get(name).copied();
        let facts = Facts {
            others: other_replicas,
            recorded: self.classify(recorded),
            found: place.map(|place| (place.dir(), self.describe(name, topic, place))),
            checkpointed_in: self.checkpointed_in(name, topic),
            directories: self.directories(others),
        };
        let copy = self.retained.directory_of((topic, name.partition));
        let copy = copy.and_then(|id| self.index_of(id));
        let (required, starts_empty) = match facts.decide() {
            Verdict::Offline(why) => return Err(why.into()),
            Verdict::Open { may_be_elsewhere } => {
                let mut place = place.expect("only a log that was found is opened");
                let has_copy_elsewhere = copy.is_some_and(|dir| dir != place.dir());
                place.chosen = Some(may_be_elsewhere || has_copy_elsewhere);
                return self.take_found(&mut locations, name, place);
            }
            Verdict::Create { .. } if copy.is_some() => (copy, false),
            Verdict::Create { dir, replaces_lost } => (dir, replaces_lost),
        };
        let index = required
            .or_else(|| self.emptiest(&mut locations, name, incoming_bytes))
            .ok_or(OfflineReason::Failed)?;
        let dir = &self.dirs[index];
        if dir.device.is_offline() {
            return Err(OfflineReason::Failed.into());
        }
        let place = Place::claimed(index);
        locations.by_name.insert(name.clone(), place);
        locations.counts[index] += 1;
        if let Some(usage) = locations.usage.get_mut(&index) {
            usage.used = usage.used.saturating_add(incoming_bytes);
        }
        Ok(Location {
            dir: Arc::clone(dir),
            duplicates: Vec::new(),
            starts_empty,
            may_be_elsewhere: false,
        })
    }

    /// Returns, during startup, the directory that has a checkpoint of this log.
    fn checkpointed_in(&self, name: &TopicPartition, topic: TopicId) -> Option<usize> {
        let stored = || self.dirs.iter().map(|dir| dir.startup.stored(name, topic));
        stored()
            .position(Stored::is_own)
            .or_else(|| stored().position(Stored::may_be_own))
            .filter(|_| !self.is_started.load(Ordering::Acquire))
    }

    fn describe(&self, name: &TopicPartition, topic: TopicId, place: Place) -> Found {
        let dir = &self.dirs[place.dir()];
        let is_stale = self.known.stale.contains(&dir.device.id());
        match place.chosen {
            _ if dir.device.is_offline() => Found::Failed,
            Some(may_be_elsewhere) => Found::Chosen { may_be_elsewhere },
            None if !is_stale && dir.startup.stored(name, topic).may_be_own() => Found::InUse,
            None => Found::Unconfirmed,
        }
    }

    fn classify(&self, recorded: DirectoryId) -> Recorded {
        match self.index_of(recorded) {
            Some(index) => Recorded::Present(index),
            None if recorded.is_zero() => Recorded::Unassigned,
            None if recorded == LOST_DIRECTORY => Recorded::Unknown,
            None if self.known.gone.contains(&recorded) => Recorded::DeclaredLost,
            None => Recorded::Missing(recorded),
        }
    }

    /// Describes all directories. `previous` are those of the last registration.
    fn directories(&self, previous: &[DirectoryId]) -> Directories {
        let is_missing = |id: &DirectoryId| matches!(self.classify(*id), Recorded::Missing(_));
        let is_incomplete =
            !self.unusable.is_empty() || !self.absent.is_empty() || previous.iter().any(is_missing);
        Directories {
            has_unusable: !self.unusable.is_empty(),
            has_failed: self.dirs.iter().any(|dir| dir.device.is_offline()),
            removed: self.known.removed.first().copied(),
            may_hide_unassigned: is_incomplete && !self.is_started.load(Ordering::Acquire),
            are_marks_missing: self.are_marks_missing.load(Ordering::Acquire),
        }
    }

    /// Claims the name of a partition that already has a directory.
    fn take_found(
        &self,
        locations: &mut Locations,
        name: &TopicPartition,
        place: Place,
    ) -> Result<Location, NotLocated> {
        if place.is_taken {
            let (awaited, free) = unfinished();
            let others = locations.awaited.entry(name.clone()).or_default();
            others.push(awaited);
            return Err(NotLocated::Taken(free));
        }
        let claimed = Place {
            is_taken: true,
            chosen: place.chosen.or(Some(false)),
            ..place
        };
        locations.by_name.insert(name.clone(), claimed);
        let duplicates = locations.duplicates.get(name).into_iter().flatten();
        Ok(Location {
            dir: Arc::clone(&self.dirs[place.dir()]),
            duplicates: duplicates.map(|at| Arc::clone(&self.dirs[*at])).collect(),
            starts_empty: false,
            may_be_elsewhere: place.chosen == Some(true),
        })
    }

    /// Whether a replica is in none of the configured directories, although all of them work.
    pub(super) fn is_lost(&self, name: &TopicPartition, recorded: DirectoryId) -> bool {
        let recorded = self.classify(self.recorded(recorded));
        self.directory_of(name).is_none() && self.directories(&[]).have_lost(recorded)
    }

    pub(super) fn with_id(&self, id: DirectoryId) -> Option<&Arc<LogDir>> {
        self.dirs.get(self.index_of(id)?)
    }

    fn index_of(&self, id: DirectoryId) -> Option<usize> {
        self.dirs.iter().position(|dir| dir.device.id() == id)
    }

    /// Places a new partition in its requested directory, else in the uncordoned one with the
    /// fewest partitions among those that have room, else in the first one that is online.
    fn emptiest(
        &self,
        locations: &mut Locations,
        name: &TopicPartition,
        bytes: u64,
    ) -> Option<usize> {
        let works = |index: &usize| !self.dirs[*index].device.is_offline();
        if let Some(requested) = locations.requested.remove(name).filter(works) {
            return Some(requested);
        }
        let mut future = vec![0; self.dirs.len()];
        for (count, dir) in future.iter_mut().zip(&self.dirs) {
            *count = dir.logs.list_future().len();
        }
        let working = || (0..self.dirs.len()).filter(works);
        let emptiest = working()
            .filter(|index| !self.dirs[*index].device.is_cordoned())
            .min_by_key(|index| {
                let usage = locations.usage.get(index);
                let percent = usage.map_or(0, |usage| usage.percent_with(bytes));
                let partitions = locations.counts[*index] + future[*index];
                (percent.max(EVEN_UP_TO_PERCENT), partitions)
            });
        emptiest.or_else(|| working().next())
    }

    /// Records the usage of a directory's disk, including the bytes that are still to be copied.
    pub fn note_usage(&self, directory: DirectoryId, usage: DiskUsage) {
        if let Some(index) = self.index_of(directory) {
            self.locations().usage.insert(index, usage);
        }
    }

    pub(crate) fn directory_of(&self, name: &TopicPartition) -> Option<Arc<LogDir>> {
        let locations = self.locations();
        let place = locations.by_name.get(name)?;
        self.dirs.get(place.dir()).cloned()
    }

    /// Returns the open log of a partition, with its directory.
    pub fn open_log(&self, name: &TopicPartition) -> Option<(Arc<LogDir>, OpenLog)> {
        // Hold the lock, so that the log cannot leave the directory between the two lookups.
        let locations = self.locations();
        let dir = self.dirs.get(locations.by_name.get(name)?.dir())?;
        let open_log = dir.logs.open_log(name)?;
        Some((Arc::clone(dir), open_log))
    }

    /// Returns whether the log of a topic has no known damage. That is unknown unless it is open, and
    /// has been compared with the other replicas after a crash.
    pub fn is_intact(&self, name: &TopicPartition, topic_id: TopicId) -> Option<bool> {
        let (dir, log) = self.open_log(name)?;
        let gauges = &log.gauges;
        let is_damaged = log.reader.damages_count() > 0
            || dir.logs.expected_damages().contains_key(name)
            || gauges.has_failed()
            || gauges.is_being_replaced()
            || gauges.gaps().is_lost();
        let is_known = log.topic_id == topic_id && (is_damaged || !gauges.gaps().is_pending());
        is_known.then_some(!is_damaged)
    }

    /// Moves an open log to another directory, even if the source has failed in the meantime. A
    /// concurrent lookup always finds it in one of the two.
    pub(crate) fn move_log(
        &self,
        name: &TopicPartition,
        from: &LogDir,
        to: &LogDir,
        open_log: OpenLog,
    ) {
        to.logs.end_future(name);
        to.logs.add(name.clone(), open_log);
        self.relocate(name, to);
        from.logs.remove(name);
    }

    /// Records that a partition is in another directory.
    pub(crate) fn relocate(&self, name: &TopicPartition, to: &LogDir) {
        let mut locations = self.locations();
        let Some(index) = self.index_of(to.device.id()) else {
            return;
        };
        let place = Place::claimed(index);
        if let Some(before) = locations.by_name.insert(name.clone(), place) {
            locations.counts[before.dir()] -= 1;
        }
        locations.counts[index] += 1;
    }

    /// Records the other directories that still have a log of this partition.
    pub(crate) fn set_duplicates(&self, name: &TopicPartition, dirs: &[Arc<LogDir>]) {
        let duplicates = &mut self.locations().duplicates;
        if dirs.is_empty() {
            duplicates.remove(name);
        } else {
            let indexes = dirs.iter().filter_map(|it| self.index_of(it.device.id()));
            duplicates.insert(name.clone(), indexes.collect());
        }
    }

    /// Records the preferred directory of a future partition (Kafka's
    /// `maybeUpdatePreferredLogDir`).
    pub(crate) fn request(&self, name: &TopicPartition, to: &LogDir) {
        let mut locations = self.locations();
        if let Some(index) = self.index_of(to.device.id())
            && (locations.requested.len() < REQUESTED_MAX || locations.requested.contains_key(name))
        {
            locations.requested.insert(name.clone(), index);
        }
    }

    /// Registers a move of this partition. Setting `stop` cancels it.
    pub(crate) fn note_move(&self, name: &TopicPartition, stop: Arc<AtomicBool>) {
        self.locations().moves.insert(name.clone(), stop);
    }

    /// Cancels the move of a partition, and returns whether one was running.
    pub(crate) fn cancel_move(&self, name: &TopicPartition) -> bool {
        let locations = self.locations();
        let stop = locations.moves.get(name);
        stop.is_some_and(|it| !it.swap(true, Ordering::AcqRel))
    }

    /// Unregisters the move that has this cancellation flag.
    pub(crate) fn forget_move(&self, name: &TopicPartition, stop: &Arc<AtomicBool>) {
        let mut locations = self.locations();
        if locations
            .moves
            .get(name)
            .is_some_and(|other| Arc::ptr_eq(other, stop))
        {
            locations.moves.remove(name);
        }
    }

    /// Returns the directory of a partition, unless it is being moved.
    pub(crate) fn settled_directory(&self, name: &TopicPartition) -> Option<DirectoryId> {
        let locations = self.locations();
        let dir = self.dirs.get(locations.by_name.get(name)?.dir())?;
        (!locations.moves.contains_key(name)).then(|| dir.device.id())
    }

    /// Returns the partitions that are being moved.
    pub(crate) fn moving(&self) -> BTreeSet<TopicPartition> {
        self.locations().moves.keys().cloned().collect()
    }

    /// Returns the number of partitions in each directory.
    #[cfg(test)]
    pub(crate) fn counts(&self) -> Vec<usize> {
        self.locations().counts.clone()
    }

    /// Releases the name of a partition whose log was not opened. Its placement is unchanged.
    pub(crate) fn release(&self, name: &TopicPartition) {
        let mut locations = self.locations();
        if let Some(place) = locations.by_name.get_mut(name) {
            place.is_taken = false;
        }
        locations.awaited.remove(name);
    }

    /// Claims the name of an offline partition, unless a new partition has already done so.
    pub(super) fn take_offline(&self, name: &TopicPartition) -> Option<Location> {
        let mut locations = self.locations();
        let place = *locations.by_name.get(name).filter(|it| !it.is_taken)?;
        self.take_found(&mut locations, name, place).ok()
    }

    /// Forgets a partition, frees its name and cancels its move.
    pub(crate) fn forget(&self, name: &TopicPartition) {
        let mut locations = self.locations();
        if let Some(place) = locations.by_name.remove(name) {
            locations.counts[place.dir()] -= 1;
        }
        locations.duplicates.remove(name);
        locations.awaited.remove(name);
        if let Some(stop) = locations.moves.remove(name) {
            stop.store(true, Ordering::Release);
        }
    }

    fn locations(&self) -> MutexGuard<'_, Locations> {
        self.locations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Looks up a partition by name, regardless of its topic id.
pub(super) fn partition_named<'i>(
    image: &'i Image,
    name: &TopicPartition,
) -> Option<&'i PartitionImage> {
    image.topic(&name.topic)?.partition(name.partition)
}
