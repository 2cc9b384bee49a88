//! Tracks which log directory holds each partition, and places new ones (Kafka's
//! `LogManager.getOrCreateLog` and `nextLogDirs`).
//!
//! Updated when the partition host opens or deletes a log, and when a move completes. Invariants:
//!
//! - A partition is in one directory at a time.
//! - A partition whose directory is missing is not recreated in another if that could lose records.
//! - A name is claimed from the opening of its log until its deletion, so a recreated topic never
//!   sees its predecessor's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use actix::prelude::*;

use super::LogDir;
use super::open_logs::OpenLog;
use crate::log::device::DirectoryFailed;

use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::balance::DiskUsage;
use milena_metadata::lost_directory::{self, lost_with};
use milena_metadata::{Image, PartitionImage};
use milena_replication::PartitionKey;
use milena_replication::data_loss::{MissingDirectory, OtherReplicas};
use milena_storage::log_dir::{KnownDirectories, current_directory_name};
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
    reporter: OnceLock<Recipient<ReplicasPlaced>>,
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
    /// Whether this log was already selected since startup. A retry does not check it again.
    is_chosen: bool,
    /// See [`Location::may_be_elsewhere`]. It is decided when the log is first selected.
    may_be_elsewhere: bool,
}

impl Place {
    fn of(dir: usize) -> Place {
        Place {
            dir: u32::try_from(dir).expect("a broker has fewer log directories than four billion"),
            is_taken: false,
            is_chosen: false,
            may_be_elsewhere: false,
        }
    }

    fn claimed(dir: usize) -> Place {
        Place {
            is_taken: true,
            is_chosen: true,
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

/// The reason why a partition is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum OfflineReason {
    /// Its directory has failed.
    #[error("their log directory has failed")]
    Failed,
    /// The partition is, or may be, in a directory that is unavailable.
    #[error("their log directory is missing or unusable")]
    Missing,
    /// Its log was found, but a newer one may be in a directory that could not be opened.
    #[error(
        "their logs may be outdated copies of logs in an unusable log directory; mount that disk and restart the broker. If the disk is lost, first start the brokers of the other replicas, so that an outdated copy does not lead, and then replace its path with `gone` in the file milena-log-dirs"
    )]
    FoundBesideUnusable,
    /// Its log was found, but a newer one may be in this directory, which is not configured.
    #[error(
        "their logs may be outdated copies, because the log directory {0} is missing; restore it, or add the line `{0} gone` to the file milena-log-dirs in the metadata directory to use the copies, and restart the broker"
    )]
    FoundOutside(DirectoryId),
    /// A failed directory may have an earlier log of it, which would not be known to be outdated.
    #[error(
        "a failed log directory could not be marked as stale in the file milena-log-dirs; free space in the metadata directory"
    )]
    MarksMissing,
}

impl OfflineReason {
    /// Whether it can end without a restart.
    pub(crate) fn is_transient(self) -> bool {
        self == OfflineReason::MarksMissing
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
            reporter: OnceLock::new(),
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
        wanted: impl Fn(&TopicPartition) -> bool,
    ) -> Vec<(TopicPartition, Arc<LogDir>)> {
        let mut locations = self.locations();
        locations
            .by_name
            .iter_mut()
            .filter(|(name, place)| !place.is_taken && wanted(name))
            .map(|(name, place)| {
                place.is_taken = true;
                (name.clone(), Arc::clone(&self.dirs[place.dir()]))
            })
            .collect()
    }

    /// Selects the directory for a partition, and claims its name until [`Self::release`] or
    /// [`Self::forget`].
    ///
    /// The order of preference is: the directory that has the log; the `recorded` one from the
    /// metadata, if it is available; and, only if the log may start empty, the directory that had
    /// it, the requested one or the emptiest one. `others` are the directories that this broker had
    /// in its previous run, and `incoming_bytes` is the size that a rebalance expects the log to
    /// reach.
    pub(crate) fn locate(
        &self,
        name: &TopicPartition,
        topic: TopicId,
        recorded: DirectoryId,
        others: &[DirectoryId],
        other_replicas: OtherReplicas,
        incoming_bytes: u64,
    ) -> Result<Location, NotLocated> {
        let can_be_lost = self.index_of(recorded).is_none()
            && other_replicas.allow_empty_log(self.missing(recorded));
        let may_begin = can_be_lost || recorded.is_zero() && self.may_be_new(others);
        let expected = match self.index_of(recorded) {
            Some(index) => Ok(Some(index)),
            None if !may_begin => Err(OfflineReason::Missing),
            None if other_replicas.rely_on_local_replica() => Ok(self.checkpointed_in(name, topic)),
            None => Ok(None),
        };
        let mut locations = self.locations();
        if let Some(mut place) = locations.by_name.get(name).copied() {
            let dir = &self.dirs[place.dir()];
            if dir.device.is_offline() {
                return Err(OfflineReason::Failed.into());
            }
            if !place.is_chosen {
                self.check_not_outdated(name, topic, dir, recorded, other_replicas)?;
                place.may_be_elsewhere = match expected {
                    Ok(index) => index.is_some_and(|index| index != place.dir()),
                    Err(_) => other_replicas.rely_on_local_replica(),
                };
            }
            return self.take_found(&mut locations, name, place);
        }
        let is_new_copy = expected == Ok(None) && !other_replicas.rely_on_local_replica();
        if is_new_copy && self.are_marks_missing.load(Ordering::Acquire) {
            return Err(OfflineReason::MarksMissing.into());
        }
        let index = expected?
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
            starts_empty: can_be_lost && !recorded.is_zero(),
            may_be_elsewhere: false,
        })
    }

    /// Returns, during startup, the directory that has a checkpoint of this log.
    fn checkpointed_in(&self, name: &TopicPartition, topic: TopicId) -> Option<usize> {
        let startups = || self.dirs.iter().map(|dir| &dir.startup);
        startups()
            .position(|it| it.has_checkpoints_of(name, topic))
            .or_else(|| startups().position(|it| it.may_have_checkpoints_of(name, topic)))
            .filter(|_| !self.is_started.load(Ordering::Acquire))
    }

    /// Fails if the log in `dir` may be an outdated copy of one in a missing directory, such as the
    /// log on a disk that has returned after the partition was replicated to another one.
    fn check_not_outdated(
        &self,
        name: &TopicPartition,
        topic: TopicId,
        dir: &LogDir,
        recorded: DirectoryId,
        others: OtherReplicas,
    ) -> Result<(), OfflineReason> {
        let is_relied_on = others.rely_on_local_replica();
        let (is_doubtful, missing) = if recorded == LOST_DIRECTORY {
            // The metadata no longer records the log's directory. The log was in use if it has a
            // checkpoint, which a manual copy lacks, and its disk has not been absent.
            let was_in_use = dir.startup.may_have_checkpoints_of(name, topic)
                && !self.known.stale.contains(&dir.device.id());
            (is_relied_on && !was_in_use, self.known.removed.first())
        } else {
            let is_settled = recorded.is_zero()
                || self.index_of(recorded).is_some()
                || self.known.gone.contains(&recorded);
            (!is_settled, is_relied_on.then_some(&recorded))
        };
        match missing {
            _ if !is_doubtful => Ok(()),
            _ if !self.unusable.is_empty() => Err(OfflineReason::FoundBesideUnusable),
            Some(missing) => Err(OfflineReason::FoundOutside(*missing)),
            None => Ok(()),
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
            is_chosen: true,
            ..place
        };
        locations.by_name.insert(name.clone(), claimed);
        let duplicates = locations.duplicates.get(name).into_iter().flatten();
        Ok(Location {
            dir: Arc::clone(&self.dirs[place.dir()]),
            duplicates: duplicates.map(|at| Arc::clone(&self.dirs[*at])).collect(),
            starts_empty: false,
            may_be_elsewhere: place.may_be_elsewhere,
        })
    }

    /// Whether a partition without a recorded directory can be assumed to have no records yet.
    fn may_be_new(&self, others: &[DirectoryId]) -> bool {
        let all_here = || {
            let is_here =
                |other| self.index_of(other).is_some() || self.known.gone.contains(&other);
            others.iter().copied().all(is_here)
        };
        self.is_started.load(Ordering::Acquire)
            || self.unusable.is_empty() && self.absent.is_empty() && all_here()
    }

    /// Whether a replica is in none of the configured directories, although all of them work.
    pub(super) fn is_lost(&self, name: &TopicPartition, recorded: DirectoryId) -> bool {
        let recorded = self.recorded(recorded);
        !recorded.is_zero()
            && self.index_of(recorded).is_none()
            && self.directory_of(name).is_none()
            && self.missing(recorded) != MissingDirectory::MayReturn
    }

    /// Classifies a recorded directory that is not among the opened ones.
    fn missing(&self, recorded: DirectoryId) -> MissingDirectory {
        let works = |dir: &Arc<LogDir>| !dir.device.is_offline();
        if self.known.gone.contains(&recorded) {
            MissingDirectory::DeclaredLost
        } else if !self.unusable.is_empty() || !self.dirs.iter().all(works) {
            MissingDirectory::MayReturn
        } else if recorded == LOST_DIRECTORY && self.known.removed.is_empty() {
            MissingDirectory::Unknown
        } else {
            MissingDirectory::NotConfigured
        }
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

    /// Moves an open log to another directory, even if the source has failed in the meantime. A
    /// concurrent lookup always finds it in one of the two.
    pub(crate) fn move_log(
        &self,
        name: &TopicPartition,
        from: &LogDir,
        to: &LogDir,
        open_log: OpenLog,
    ) {
        let cleaned = from.logs.cleaned(name);
        to.logs.end_future(name);
        to.logs.add(name.clone(), open_log);
        to.logs.set_cleaned(name, cleaned);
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
