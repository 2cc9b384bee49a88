//! Taking the log directories into use: locked, identified, their last stop judged, their partitions
//! listed.
//!
//! `broker/disks` calls this once, before anything else is started; it may block. Whose directories
//! they are is judged by `survey`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::survey::Survey;
pub use super::survey::{ConfiguredDirectories, DirectoryRefused};
use milena_storage::closed_logs::{ClosedLogs, read_closed_logs};
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::log_dir::{
    self, CleanShutdown, DirectoryRole, KnownDirectories, MetaProperties, Owner, QUORUM_DIRECTORY,
};
use milena_storage::{Checkpoints, StorageError};
use milena_wire::model::{BrokerId, ClusterId, DirectoryId, TopicPartition, Uuid};

/// A directory taken into use.
pub struct TakenDirectory {
    /// Where it is.
    pub path: PathBuf,
    /// Its identity.
    pub id: DirectoryId,
    /// How the last broker left it: `None` after a crash, and in a directory never used.
    pub clean_shutdown: Option<CleanShutdown>,
    /// Whether it was made now.
    pub is_new: bool,
    /// The last broker was killed, and the machine runs since, so that nothing that was written is lost: its
    /// epoch.
    pub killed_epoch: Option<i64>,
    /// What the checkpoints say.
    pub checkpoints: Checkpoints,
    /// The logs as the last broker closed them, if it stopped cleanly.
    pub closed_logs: ClosedLogs,
    /// The partitions found.
    pub partitions: Vec<TopicPartition>,
    /// What is there beside partitions and the broker's own files, with its path. It is left alone.
    pub strange: Vec<String>,
    /// Directories of deleted partitions, still to be removed.
    pub deleted: Vec<PathBuf>,
    /// Copies of partitions of other directories, that were to be moved here.
    pub copies: Vec<(TopicPartition, PathBuf)>,
    /// Held as long as the broker runs.
    pub lock: Arc<dyn DiskFile>,
}

impl TakenDirectory {
    /// Whether the last broker may have written what is not there.
    pub fn may_lack_records(&self) -> bool {
        self.clean_shutdown.is_none() && !self.is_new && self.killed_epoch.is_none()
    }

    /// The epoch of the last broker, as far as it is known.
    pub fn last_epoch(&self) -> Option<i64> {
        let stopped = self.clean_shutdown.and_then(|clean| clean.broker_epoch);
        stopped.or(self.killed_epoch)
    }
}

/// Log directories as they were found.
pub struct FoundDirectories {
    /// The cluster.
    pub cluster: ClusterId,
    /// Those in use from now on.
    pub taken: Vec<TakenDirectory>,
    /// Those that cannot be used, and why: offline as long as the broker runs.
    pub unusable: Vec<(PathBuf, StorageError)>,
    /// Directories of which somebody wrote that what they had is gone for good.
    pub gone: BTreeSet<DirectoryId>,
    /// The lock of the metadata directory; held as long as the broker runs.
    pub metadata_lock: Option<Arc<dyn DiskFile>>,
}

/// The cluster whose directories these are; none where they are new. Writes nothing.
///
/// # Errors
/// As [`take_directories`].
pub fn find_cluster(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    node: BrokerId,
) -> Result<Option<ClusterId>, DirectoryRefused> {
    Survey::judged(disk, configured, node).map(|(_, cluster)| cluster)
}

/// Takes directories into use; nothing is written before all of them were judged. Those that were
/// used before say which cluster this is; where none was, `new_cluster_id` is this cluster's. What
/// cannot be read or written is left out, as by Kafka, as long as there is another; what belongs to
/// somebody else is refused.
pub fn take_directories(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    node: BrokerId,
    new_cluster_id: ClusterId,
    random: &dyn Fn() -> [u8; 16],
) -> Result<FoundDirectories, DirectoryRefused> {
    let (survey, _) = Survey::judged(disk, configured, node)?;
    let (locks, mut unusable) = lock_all(disk, configured.metadata, survey.owners)?;
    // Under the locks once more: another broker may have come and gone meanwhile.
    let (survey, cluster) = Survey::judged(disk, configured, node)?;
    survey.tell_of_kafka();
    unusable.extend(survey.unusable);
    if survey.is_new_cluster {
        if let Some((_, error)) = unusable.pop() {
            return Err(error.into());
        }
        // Before any directory is formatted: one that is, without a quorum, is somebody else's.
        disk.create_dir_all(&configured.metadata.join(QUORUM_DIRECTORY))?;
    }
    let mut taking = Taking {
        disk,
        configured,
        cluster: cluster.unwrap_or(new_cluster_id),
        node,
        random,
        locks,
        unusable,
    };
    let taken = taking.take_all(survey.owners)?;
    unless_full(remember(disk, configured, &survey.known, &taken))?;
    Ok(FoundDirectories {
        gone: survey.known.gone,
        cluster: taking.cluster,
        taken,
        unusable: taking.unusable,
        metadata_lock: taking.locks.remove(configured.metadata),
    })
}

type Locks = BTreeMap<PathBuf, Arc<dyn DiskFile>>;

/// Makes and locks directories; with those for which that cannot be done.
fn lock_all(
    disk: &dyn Disk,
    metadata: &Path,
    owners: Vec<(PathBuf, Owner)>,
) -> Result<(Locks, Vec<(PathBuf, StorageError)>), DirectoryRefused> {
    let (mut locks, mut unusable) = (Locks::new(), Vec::new());
    for (path, _) in owners {
        let made = disk.create_dir_all(&path);
        match made.and_then(|()| log_dir::lock(disk, &path)) {
            Ok(Some(lock)) => {
                locks.insert(path, lock);
            }
            Ok(None) => return Err(DirectoryRefused::Locked(path)),
            Err(error) if path == metadata => return Err(error.into()),
            Err(error) => unusable.push((path, error)),
        }
    }
    Ok((locks, unusable))
}

/// Remembers which directories were formatted, but for that of the metadata, whose quorum shows it.
fn remember(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    before: &KnownDirectories,
    taken: &[TakenDirectory],
) -> Result<(), StorageError> {
    let mut known = KnownDirectories {
        gone: before.gone.clone(),
        ..KnownDirectories::default()
    };
    for path in configured
        .log_dirs
        .iter()
        .filter(|path| *path != configured.metadata)
    {
        let taken = taken.iter().find(|dir| dir.path == *path).map(|dir| dir.id);
        let id = taken.or_else(|| before.by_path.get(path).copied());
        known.by_path.extend(id.map(|id| (path.clone(), id)));
    }
    match known == *before {
        true => Ok(()),
        false => known.write(disk, configured.metadata),
    }
}

/// Goes on without what a full disk does not take.
fn unless_full(result: Result<(), StorageError>) -> Result<(), StorageError> {
    match result {
        Err(error) if error.is_passing() => {
            log::warn!("{error}; the broker starts without");
            Ok(())
        }
        result => result,
    }
}

/// Directories that were judged and locked, about to be taken into use.
struct Taking<'a> {
    disk: &'a dyn Disk,
    configured: ConfiguredDirectories<'a>,
    cluster: ClusterId,
    node: BrokerId,
    random: &'a dyn Fn() -> [u8; 16],
    locks: Locks,
    unusable: Vec<(PathBuf, StorageError)>,
}

impl Taking<'_> {
    /// The log directories, in the order of the configuration.
    fn take_all(
        &mut self,
        owners: Vec<(PathBuf, Owner)>,
    ) -> Result<Vec<TakenDirectory>, StorageError> {
        let mut taken = Vec::new();
        for (path, owner) in owners {
            let Some(lock) = self.locks.get(&path).map(Arc::clone) else {
                continue;
            };
            let id = self.identify(&path, &owner);
            let place = self.configured.log_dirs.iter().position(|dir| *dir == path);
            let Some(place) = place else {
                // The metadata directory alone.
                unless_full(id.map(drop))?;
                continue;
            };
            match id.and_then(|id| take(self.disk, &path, id, owner.properties.is_none(), lock)) {
                Ok(directory) => taken.push((place, directory)),
                Err(error) if path == self.configured.metadata => return Err(error),
                Err(error) => self.unusable.push((path, error)),
            }
        }
        if taken.is_empty()
            && let Some((_, error)) = self.unusable.pop()
        {
            return Err(error);
        }
        taken.sort_by_key(|(place, _)| *place);
        Ok(taken.into_iter().map(|(_, directory)| directory).collect())
    }

    /// The identity of a directory, which is formatted when it has none.
    fn identify(&self, path: &Path, owner: &Owner) -> Result<DirectoryId, StorageError> {
        let known = owner
            .properties
            .as_ref()
            .and_then(|known| known.directory_id);
        if let Some(id) = known {
            return Ok(id);
        }
        let id = Uuid::from_random((self.random)());
        let properties = MetaProperties {
            cluster_id: self.cluster.clone(),
            node_id: self.node,
            directory_id: Some(id),
        };
        log_dir::write_meta_properties(self.disk, path, &properties)?;
        log::info!(
            "formatted the log directory {}: cluster.id={}, node.id={}, directory.id={id}",
            path.display(),
            self.cluster,
            self.node,
        );
        Ok(id)
    }
}

fn take(
    disk: &dyn Disk,
    path: &Path,
    id: DirectoryId,
    is_new: bool,
    lock: Arc<dyn DiskFile>,
) -> Result<TakenDirectory, StorageError> {
    let clean_shutdown = log_dir::take_clean_shutdown(disk, path)?;
    let checkpoints = Checkpoints::read(disk, path, |error| {
        log::warn!("{error}; recovery takes longer, nothing is lost");
    })?;
    let was_killed = clean_shutdown.is_none() && !is_new;
    let closed_logs = clean_shutdown.and_then(|clean| clean.closed_logs);
    let closed_logs = closed_logs.map(|expected| read_closed_logs(disk, path, expected));
    let (mut partitions, mut deleted, mut copies) = (Vec::new(), Vec::new(), Vec::new());
    let listing = log_dir::list(disk, path)?;
    let mut strange = listing.unknown;
    for (name, directory) in listing.partitions {
        match directory.role {
            DirectoryRole::Current => partitions.push(directory.partition),
            DirectoryRole::Deleted => deleted.push(path.join(name)),
            DirectoryRole::Future => copies.push((directory.partition, path.join(name))),
            DirectoryRole::Stray => strange.push(name),
        }
    }
    Ok(TakenDirectory {
        path: path.to_owned(),
        id,
        clean_shutdown,
        is_new,
        killed_epoch: was_killed
            .then(|| log_dir::epoch_of_this_boot(disk, path))
            .flatten(),
        checkpoints,
        closed_logs: closed_logs.unwrap_or_default(),
        partitions,
        strange: strange
            .iter()
            .map(|name| path.join(name).display().to_string())
            .collect(),
        deleted,
        copies,
        lock,
    })
}

#[cfg(test)]
#[path = "opening_tests.rs"]
mod tests;
