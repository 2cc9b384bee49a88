//! Which partition is in which log directory, and where a new one goes (Kafka's
//! `LogManager.getOrCreateLog` and `nextLogDirs`).
//!
//! Asked by `partition/opening` when a partition comes and told when one goes; `moving` tells of
//! partitions that went to another directory. Invariants: a partition is in one directory at a
//! time; one whose directory is not here is not made anew in another while that could lose what it
//! had; a name is taken from when its log is opened until that is deleted, so that a recreated topic
//! never meets the directory of the one before it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use actix::prelude::*;

use super::LogDir;
use super::device::DirectoryFailed;
use super::open_logs::OpenLog;
use super::strays::partition_named;
use crate::partition::messages::PartitionKey;
use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::Image;
use milena_storage::log_dir::current_directory_name;
use milena_wire::model::{DirectoryId, LOST_DIRECTORY, TopicPartition};

/// How many partitions that are not here may have a requested directory; further
/// requests are forgotten.
const REQUESTED_MAX: usize = 10_000;

/// All log directories, and which partition is in which.
pub struct LogDirs {
    dirs: Vec<Arc<LogDir>>,
    /// Directories that could not be taken into use at the start.
    unusable: Vec<PathBuf>,
    /// Directories that are gone for good, as somebody wrote.
    gone: BTreeSet<DirectoryId>,
    locations: Mutex<Locations>,
    /// The broker has registered: what comes now is new, not found again.
    is_started: AtomicBool,
    reporter: OnceLock<Recipient<ReplicasPlaced>>,
}

#[derive(Default)]
struct Locations {
    /// Directories of partitions found on disk at the start, and those chosen since.
    by_name: BTreeMap<TopicPartition, Place>,
    /// Who waits for a name that is taken.
    awaited: BTreeMap<TopicPartition, Vec<Unfinished>>,
    /// Further directories in which some of them were found.
    duplicates: BTreeMap<TopicPartition, Vec<usize>>,
    /// How many partitions are in each directory.
    counts: Vec<usize>,
    /// Where partitions that are not here yet shall go.
    requested: BTreeMap<TopicPartition, usize>,
    /// Moves under way; set to stop them.
    moves: BTreeMap<TopicPartition, Arc<AtomicBool>>,
}

/// Where a partition is.
#[derive(Clone, Copy)]
struct Place {
    dir: u32,
    /// Its log is open, or being opened or deleted.
    is_taken: bool,
}

impl Place {
    fn of(dir: usize) -> Place {
        Place {
            dir: u32::try_from(dir).expect("a broker has fewer log directories than four billion"),
            is_taken: false,
        }
    }

    fn dir(self) -> usize {
        self.dir as usize
    }
}

/// The directory of a partition.
pub(crate) struct Location {
    /// It.
    pub(crate) dir: Arc<LogDir>,
    /// Others in which a log of the partition was found: a move that did not come to its end.
    pub(crate) duplicates: Vec<Arc<LogDir>>,
    /// What it had is gone for good, with the directory it was in.
    pub(crate) begins_anew: bool,
}

/// What other brokers have of a partition, when this one has lost its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Elsewhere {
    /// All that is committed: this broker is neither in sync nor an eligible leader.
    All,
    /// All that is committed, but this broker counts as having that, too.
    InSync,
    /// Replicas that may lack records.
    Some,
    /// Nothing: this broker has the only replica.
    Nothing,
}

/// Why a partition is not opened.
pub(crate) enum NotLocated {
    /// It is offline.
    Offline(OfflineReason),
    /// Another one of this name is not deleted yet; when it is.
    Taken(Finished),
}

impl From<OfflineReason> for NotLocated {
    fn from(why: OfflineReason) -> NotLocated {
        NotLocated::Offline(why)
    }
}

/// Why a partition is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OfflineReason {
    /// Its directory has failed.
    #[error("their log directory has failed")]
    Failed,
    /// It is known, or feared, to be in a directory that is not here.
    #[error("their log directory is not among those that can be used")]
    Missing,
}

/// In which directories replicas are, to be told to the controller.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ReplicasPlaced(pub Vec<(PartitionKey, DirectoryId)>);

impl LogDirs {
    /// The opened directories and the partitions found in each.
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
            gone: BTreeSet::new(),
            locations: Mutex::new(locations),
            is_started: AtomicBool::new(false),
            reporter: OnceLock::new(),
        }
    }

    /// With directories that could not be taken into use, partitions found more than once, and
    /// directories that are gone for good.
    pub fn with_trouble(
        mut self,
        unusable: Vec<PathBuf>,
        duplicates: BTreeMap<TopicPartition, Vec<usize>>,
        gone: BTreeSet<DirectoryId>,
    ) -> LogDirs {
        self.gone = gone;
        self.unusable = unusable;
        self.locations().duplicates = duplicates;
        self
    }

    /// Every directory that could be taken into use.
    pub fn all(&self) -> &[Arc<LogDir>] {
        &self.dirs
    }

    /// Directories that could not be taken into use at the start.
    pub fn unusable(&self) -> &[PathBuf] {
        &self.unusable
    }

    /// The directory at this path.
    pub fn at(&self, path: &Path) -> Option<&Arc<LogDir>> {
        self.dirs.iter().find(|dir| dir.device.path() == path)
    }

    /// Whom to tell of failures and of where replicas are; said once, before any partition comes.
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

    /// Tells the controller where replicas are, if somebody is there to do so.
    pub(crate) fn report(&self, placed: Vec<(PartitionKey, DirectoryId)>) {
        if let Some(reporter) = self.reporter.get().filter(|_| !placed.is_empty()) {
            reporter.do_send(ReplicasPlaced(placed));
        }
    }

    /// The broker has registered: partitions that come from now on are new.
    pub fn note_started(&self) {
        self.is_started.store(true, Ordering::Release);
    }

    /// Partitions on disk of which the metadata knows nothing, as `log.dirs` paths and names.
    pub fn unknown(&self, image: &Image) -> Vec<String> {
        let locations = self.locations();
        let found = locations.by_name.iter();
        found
            .filter(|(name, place)| !place.is_taken && partition_named(image, name).is_none())
            .map(|(name, place)| {
                let path = self.dirs[place.dir()].device.path();
                path.join(current_directory_name(name))
                    .display()
                    .to_string()
            })
            .collect()
    }

    /// Those of the partitions on disk that nobody has opened and that are `wanted`. Their names are taken.
    pub(super) fn take_unopened(
        &self,
        wanted: impl Fn(&TopicPartition) -> bool,
    ) -> Vec<(TopicPartition, Arc<LogDir>)> {
        let mut locations = self.locations();
        let free = locations.by_name.iter_mut();
        let strays = free.filter(|(name, place)| !place.is_taken && wanted(name));
        let strays = strays.map(|(name, place)| {
            place.is_taken = true;
            (name.clone(), Arc::clone(&self.dirs[place.dir()]))
        });
        strays.collect()
    }

    /// The directory of a partition: where it is already; where the metadata has it, if that is
    /// here; else, for a new one or one that may begin anew, the requested directory, or the one with the
    /// fewest.
    /// `others` are the directories this broker had in its previous run. The name is taken until
    /// [`Self::release`] or [`Self::forget`].
    pub(crate) fn locate(
        &self,
        name: &TopicPartition,
        recorded: DirectoryId,
        others: &[DirectoryId],
        elsewhere: Elsewhere,
    ) -> Result<Location, NotLocated> {
        let mut locations = self.locations();
        if let Some(place) = locations.by_name.get(name).copied() {
            return self.take_found(&mut locations, name, place, recorded);
        }
        let can_be_lost = self.index_of(recorded).is_none() && self.can_lose(recorded, elsewhere);
        let may_begin = can_be_lost || recorded.is_zero() && self.may_be_new(others);
        let index = match self.index_of(recorded) {
            Some(index) => index,
            None if !may_begin => return Err(OfflineReason::Missing.into()),
            None => self
                .emptiest(&mut locations, name)
                .ok_or(OfflineReason::Failed)?,
        };
        let dir = &self.dirs[index];
        if dir.device.is_offline() {
            return Err(OfflineReason::Failed.into());
        }
        let place = Place {
            is_taken: true,
            ..Place::of(index)
        };
        locations.by_name.insert(name.clone(), place);
        locations.counts[index] += 1;
        Ok(Location {
            dir: Arc::clone(dir),
            duplicates: Vec::new(),
            begins_anew: can_be_lost && !recorded.is_zero(),
        })
    }

    /// Takes the name of a partition that is in one of the directories.
    fn take_found(
        &self,
        locations: &mut Locations,
        name: &TopicPartition,
        place: Place,
        recorded: DirectoryId,
    ) -> Result<Location, NotLocated> {
        let duplicates = locations.duplicates.get(name).cloned();
        let location = self.found(place.dir(), &duplicates.unwrap_or_default(), recorded)?;
        if place.is_taken {
            let (awaited, free) = unfinished();
            let others = locations.awaited.entry(name.clone()).or_default();
            others.push(awaited);
            return Err(NotLocated::Taken(free));
        }
        locations.duplicates.remove(name);
        if let Some(place) = locations.by_name.get_mut(name) {
            place.is_taken = true;
        }
        Ok(location)
    }

    fn found(
        &self,
        index: usize,
        duplicates: &[usize],
        recorded: DirectoryId,
    ) -> Result<Location, OfflineReason> {
        let dir = &self.dirs[index];
        if dir.device.is_offline() {
            return Err(OfflineReason::Failed);
        }
        let elsewhere = recorded != LOST_DIRECTORY && !recorded.is_zero();
        if elsewhere && self.index_of(recorded).is_none() && !self.unusable.is_empty() {
            // It may be in the directory that cannot be used, and this here an old copy.
            return Err(OfflineReason::Missing);
        }
        Ok(Location {
            dir: Arc::clone(dir),
            duplicates: duplicates
                .iter()
                .map(|at| Arc::clone(&self.dirs[*at]))
                .collect(),
            begins_anew: false,
        })
    }

    /// Whether a partition of which nobody said where it is can be taken for one that was never
    /// written to.
    fn may_be_new(&self, others: &[DirectoryId]) -> bool {
        let all_here = || {
            let is_here = |other| self.index_of(other).is_some() || self.gone.contains(&other);
            others.iter().copied().all(is_here)
        };
        self.is_started.load(Ordering::Acquire) || self.unusable.is_empty() && all_here()
    }

    /// Whether nothing is lost, or somebody knows what is, when a partition begins anew whose directory is
    /// not here. Where others may lack records it waits for an unclean election.
    fn can_lose(&self, recorded: DirectoryId, elsewhere: Elsewhere) -> bool {
        let is_gone = self.gone.contains(&recorded);
        let works = |dir: &Arc<LogDir>| !dir.device.is_offline();
        match elsewhere {
            Elsewhere::All => is_gone || self.unusable.is_empty() && self.dirs.iter().all(works),
            Elsewhere::InSync | Elsewhere::Some => false,
            Elsewhere::Nothing => is_gone,
        }
    }

    fn index_of(&self, id: DirectoryId) -> Option<usize> {
        self.dirs.iter().position(|dir| dir.device.id() == id)
    }

    /// Where a new partition goes: into the requested directory, else into the directory with the
    /// fewest of those that take new ones; where none does, to the first that works.
    fn emptiest(&self, locations: &mut Locations, name: &TopicPartition) -> Option<usize> {
        let works = |index: &usize| !self.dirs[*index].device.is_offline();
        if let Some(requested) = locations.requested.remove(name).filter(works) {
            return Some(requested);
        }
        let mut future = vec![0; self.dirs.len()];
        for (count, dir) in future.iter_mut().zip(&self.dirs) {
            *count = dir.logs.list_future().len();
        }
        let working = || (0..self.dirs.len()).filter(works);
        let open = working().filter(|index| !self.dirs[*index].device.is_cordoned());
        let emptiest = open.min_by_key(|index| locations.counts[*index] + future[*index]);
        emptiest.or_else(|| working().next())
    }

    /// The directory of a partition.
    pub(crate) fn directory_of(&self, name: &TopicPartition) -> Option<Arc<LogDir>> {
        let locations = self.locations();
        let place = locations.by_name.get(name)?;
        self.dirs.get(place.dir()).cloned()
    }

    /// The log of a partition that is served here, and its directory.
    pub fn open_log(&self, name: &TopicPartition) -> Option<(Arc<LogDir>, OpenLog)> {
        // Held meanwhile, so that it does not leave the directory before it was looked for there.
        let locations = self.locations();
        let dir = self.dirs.get(locations.by_name.get(name)?.dir())?;
        let open_log = dir.logs.open_log(name)?;
        Some((Arc::clone(dir), open_log))
    }

    /// An open log is in another directory now, whether it still lived in the one before or that has
    /// failed meanwhile. Whoever looks for it at any moment finds it.
    pub(crate) fn move_log(
        &self,
        name: &TopicPartition,
        from: &LogDir,
        to: &LogDir,
        open_log: OpenLog,
    ) {
        let cleaned = from.logs.cleaned(name);
        to.logs.end_future(name);
        to.logs.move_in(name.clone(), open_log);
        to.logs.set_cleaned(name, cleaned);
        self.relocate(name, to);
        from.logs.move_out(name);
    }

    /// A partition is in another directory now.
    pub(crate) fn relocate(&self, name: &TopicPartition, to: &LogDir) {
        let mut locations = self.locations();
        let Some(index) = self.index_of(to.device.id()) else {
            return;
        };
        let place = Place {
            is_taken: true,
            ..Place::of(index)
        };
        if let Some(before) = locations.by_name.insert(name.clone(), place) {
            locations.counts[before.dir()] -= 1;
        }
        locations.counts[index] += 1;
    }

    /// Remembers where a partition shall go when it comes (`maybeUpdatePreferredLogDir`).
    pub(crate) fn request(&self, name: &TopicPartition, to: &LogDir) {
        let mut locations = self.locations();
        if let Some(index) = self.index_of(to.device.id())
            && (locations.requested.len() < REQUESTED_MAX || locations.requested.contains_key(name))
        {
            locations.requested.insert(name.clone(), index);
        }
    }

    /// A move of this partition is under way; `stop` ends it.
    pub(crate) fn note_move(&self, name: &TopicPartition, stop: Arc<AtomicBool>) {
        self.locations().moves.insert(name.clone(), stop);
    }

    /// The move with this switch is over.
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

    /// Where a partition is, unless it is just being moved.
    pub(crate) fn resting_in(&self, name: &TopicPartition) -> Option<DirectoryId> {
        let locations = self.locations();
        let dir = self.dirs.get(locations.by_name.get(name)?.dir())?;
        (!locations.moves.contains_key(name)).then(|| dir.device.id())
    }

    /// The partitions with a move under way.
    pub(crate) fn moving(&self) -> BTreeSet<TopicPartition> {
        self.locations().moves.keys().cloned().collect()
    }

    /// How many partitions are in each directory.
    #[cfg(test)]
    pub(crate) fn counts(&self) -> Vec<usize> {
        self.locations().counts.clone()
    }

    /// The log of a partition was not opened; it is where it was.
    pub(crate) fn release(&self, name: &TopicPartition) {
        let mut locations = self.locations();
        if let Some(place) = locations.by_name.get_mut(name) {
            place.is_taken = false;
        }
        locations.awaited.remove(name);
    }

    /// A partition that is offline is not wanted any more: its place is free for another one of the
    /// name, unless that is there already.
    pub(crate) fn forget_offline(&self, name: &TopicPartition) {
        let place = self.locations().by_name.get(name).copied();
        if place.is_some_and(|place| !place.is_taken) {
            self.forget(name);
        }
    }

    /// A partition is not in any directory any more.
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
