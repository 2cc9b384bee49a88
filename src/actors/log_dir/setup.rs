//! Opens the log directories at startup: locks and formats them, replays their journals, reads
//! their shutdown state and lists their partitions.
//!
//! The broker calls this once, before it starts anything else; it may block. `ownership_check`
//! first checks that the directories belong to this node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::ownership_check::OwnershipCheck;
pub use super::ownership_check::{ConfiguredDirectories, DirectoryRefused};
use milena_storage::StorageError;
use milena_storage::closed_logs::{ClosedLogs, read_closed_logs};
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::journal::{self, JOURNAL_FILE};
use milena_storage::log_dir::{
    self, CleanShutdown, DirectoryRole, KnownDirectories, MetaProperties, Owner, QUORUM_DIRECTORY,
};
use milena_storage::replica_state::StoredReplicas;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ClusterId, DirectoryId, Timestamp, TopicPartition, Uuid};

/// A log directory that is locked and ready for use.
pub struct OpenedDirectory {
    pub path: PathBuf,
    pub id: DirectoryId,
    /// The clean-shutdown marker. `None` after a crash, and in a new directory.
    pub clean_shutdown: Option<CleanShutdown>,
    /// Whether the directory was formatted by this start.
    pub is_new: bool,
    /// The previous broker epoch, if that broker was killed and the machine has not rebooted since.
    /// No written data is lost in that case.
    pub killed_epoch: Option<i64>,
    pub replicas: StoredReplicas,
    /// The state of the logs at the previous shutdown, if it was clean.
    pub closed_logs: ClosedLogs,
    /// The partitions found.
    pub partitions: Vec<TopicPartition>,
    /// The paths of entries that are neither partitions nor the broker's files. They are left
    /// untouched.
    pub strange: Vec<String>,
    /// The paths of the logs that were set aside with the suffix `-stray`.
    pub strays: Vec<String>,
    /// The partitions of deleted topics that it has copies of.
    pub retained: Vec<log_dir::retained::Key>,
    /// Directories of deleted partitions, still to be removed.
    pub deleted: Vec<PathBuf>,
    /// Future logs left by unfinished moves into this directory.
    pub copies: Vec<(TopicPartition, PathBuf)>,
    /// Held as long as the broker runs.
    pub lock: Arc<dyn DiskFile>,
}

impl OpenedDirectory {
    /// Checks log start offsets that have no checksum. Call it before the logs are opened.
    pub fn adopt_log_starts(&mut self, disk: &dyn Disk, now: Timestamp) {
        let was_clean = self.clean_shutdown.is_some();
        let adopted = self
            .replicas
            .verify_starts(disk, &self.path, was_clean, now);
        if let Err(error) = adopted {
            log::warn!("{error}; the log start offsets of this directory are used unverified");
        }
    }

    /// Whether writes of the previous run may have been lost.
    pub fn may_lack_records(&self) -> bool {
        self.clean_shutdown.is_none() && !self.is_new && self.killed_epoch.is_none()
    }

    /// The broker epoch of the previous run, if it is known.
    pub fn last_epoch(&self) -> Option<i64> {
        self.clean_shutdown
            .and_then(|clean| clean.broker_epoch)
            .or(self.killed_epoch)
    }
}

/// The result of opening all log directories.
pub struct FoundDirectories {
    pub cluster: ClusterId,
    /// The directories that are ready for use.
    pub taken: Vec<OpenedDirectory>,
    /// The directories that cannot be used, with the reason. They stay offline until a restart.
    pub unusable: Vec<(PathBuf, StorageError)>,
    /// The ids of the previous start's directories that are not among `taken` or `gone`.
    pub absent: Vec<DirectoryId>,
    /// What this start has recorded about its directories and about earlier ones.
    pub known: KnownDirectories,
    /// The lock of the metadata directory; held as long as the broker runs.
    pub metadata_lock: Option<Arc<dyn DiskFile>>,
}

/// Returns the cluster id of the directories, or `None` if they are new. Writes nothing.
///
/// # Errors
/// As [`open_directories`].
pub fn find_cluster(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    node: BrokerId,
) -> Result<Option<ClusterId>, DirectoryRefused> {
    OwnershipCheck::read_and_check(disk, configured, node).map(|(_, cluster)| cluster)
}

/// Locks, formats and reads the directories. Nothing is written until all have been checked.
///
/// The cluster id comes from the formatted directories, or is `new_cluster_id` if there are none.
/// As in Kafka, an unreadable or unwritable directory is skipped if another one works. A directory
/// of another cluster or node is an error.
pub fn open_directories(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    node: BrokerId,
    new_cluster_id: ClusterId,
    random: &dyn Fn() -> [u8; 16],
) -> Result<FoundDirectories, DirectoryRefused> {
    let (check, _) = OwnershipCheck::read_and_check(disk, configured, node)?;
    let (locks, mut unusable) = lock_all(disk, configured.metadata, check.owners)?;
    // Check again under the locks: another broker may have run in the meantime.
    let (mut check, cluster) = OwnershipCheck::read_and_check(disk, configured, node)?;
    check.warn_of_kafka_metadata();
    unusable.extend(check.unusable);
    if check.is_new_cluster {
        if let Some((_, error)) = unusable.pop() {
            return Err(error.into());
        }
        // Create this before formatting: a formatted directory without a quorum directory counts as
        // foreign.
        disk.create_dir_all(&configured.metadata.join(QUORUM_DIRECTORY))?;
    }
    if let Some(id) = removed_metadata_directory(disk, configured, &check.owners)?
        && !check.known.removed.contains(&id)
        && !check.known.gone.contains(&id)
    {
        // From here on, it is treated like any other directory that has left `log.dirs`.
        check
            .known
            .by_path
            .insert(configured.metadata.to_owned(), id);
    }
    let mut opener = Opener {
        disk,
        configured,
        cluster: cluster.unwrap_or(new_cluster_id),
        node,
        random,
        locks,
        unusable,
    };
    let taken = opener.take_all(check.owners)?;
    let known = known_directories(configured, &check.known, &taken);
    if known != check.known {
        unless_full(known.write(disk, configured.metadata))?;
    }
    let is_absent = |id: &DirectoryId| taken.iter().all(|dir| dir.id != *id);
    Ok(FoundDirectories {
        absent: check
            .known
            .by_path
            .into_values()
            .filter(is_absent)
            .collect(),
        known,
        cluster: opener.cluster,
        taken,
        unusable: opener.unusable,
        metadata_lock: opener.locks.remove(configured.metadata),
    })
}

/// Returns the id of the metadata directory if it has partitions, but is not in `log.dirs`.
fn removed_metadata_directory(
    disk: &dyn Disk,
    configured: ConfiguredDirectories<'_>,
    owners: &[(PathBuf, Owner)],
) -> Result<Option<DirectoryId>, StorageError> {
    let Some((path, owner)) = owners
        .first()
        .filter(|(path, _)| !configured.log_dirs.contains(path))
    else {
        return Ok(None);
    };
    let partitions = log_dir::list(disk, path)?.partitions;
    let has_logs = partitions
        .iter()
        .any(|(_, it)| it.role == DirectoryRole::Current);
    let id = owner.properties.as_ref().and_then(|it| it.directory_id);
    Ok(id.filter(|_| has_logs))
}

type Locks = BTreeMap<PathBuf, Arc<dyn DiskFile>>;

/// Creates and locks the directories. Returns the locks and the directories that failed.
fn lock_all(
    disk: &dyn Disk,
    metadata: &Path,
    owners: Vec<(PathBuf, Owner)>,
) -> Result<(Locks, Vec<(PathBuf, StorageError)>), DirectoryRefused> {
    let mut locks = Locks::new();
    let mut unusable = Vec::new();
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

/// Returns the new content of `milena-log-dirs`. The metadata directory is omitted, because its
/// quorum directory identifies it.
fn known_directories(
    configured: ConfiguredDirectories<'_>,
    before: &KnownDirectories,
    taken: &[OpenedDirectory],
) -> KnownDirectories {
    let mut known = KnownDirectories {
        gone: before.gone.clone(),
        ..KnownDirectories::default()
    };
    for path in configured
        .log_dirs
        .iter()
        .filter(|path| *path != configured.metadata)
    {
        let id = taken
            .iter()
            .find(|dir| dir.path == *path)
            .map(|dir| dir.id)
            .or_else(|| before.by_path.get(path).copied());
        known.by_path.extend(id.map(|id| (path.clone(), id)));
    }
    known.removed = before.removed.clone();
    known.removed.extend(before.by_path.values());
    let opened = taken.iter().map(|dir| &dir.id);
    for id in opened.chain(known.by_path.values()).chain(&known.gone) {
        known.removed.remove(id);
    }
    // A start with all directories finds every duplicate log, so the earlier marks end there.
    if !known.removed.is_empty() || taken.len() < configured.log_dirs.len() {
        let was_absent = |dir: &&OpenedDirectory| {
            !dir.is_new
                && (dir.path != configured.metadata || before.removed.contains(&dir.id))
                && !before.by_path.values().any(|id| *id == dir.id)
        };
        let returned = taken.iter().filter(was_absent).map(|dir| dir.id);
        known.stale = returned.chain(before.stale.clone()).collect_tree();
        // The partitions of an unusable directory may be replicated to another one during this run.
        let is_unusable = |id: &&DirectoryId| taken.iter().all(|dir| dir.id != **id);
        known
            .stale
            .extend(known.by_path.values().filter(is_unusable));
    }
    // The comparison of the duplicates may fail, or the broker may not live that long.
    known.stale.extend(with_duplicates(taken));
    known
}

/// Returns the directories that have a log of the same partition as another one.
fn with_duplicates(taken: &[OpenedDirectory]) -> Vec<DirectoryId> {
    let mut found_in = BTreeMap::new();
    let mut ids = Vec::new();
    for dir in taken {
        for name in &dir.partitions {
            if let Some(other) = found_in.insert(name, dir.id) {
                ids.extend([other, dir.id]);
            }
        }
    }
    ids
}

/// Downgrades a full disk to a warning.
fn unless_full(result: Result<(), StorageError>) -> Result<(), StorageError> {
    match result {
        Err(error) if error.is_passing() => {
            log::warn!("{error}; the broker starts without this file");
            Ok(())
        }
        result => result,
    }
}

/// Directories that were checked and locked, and are about to be opened.
struct Opener<'a> {
    disk: &'a dyn Disk,
    configured: ConfiguredDirectories<'a>,
    cluster: ClusterId,
    node: BrokerId,
    random: &'a dyn Fn() -> [u8; 16],
    locks: Locks,
    unusable: Vec<(PathBuf, StorageError)>,
}

impl Opener<'_> {
    /// Opens the log directories and returns them in configuration order.
    fn take_all(
        &mut self,
        owners: Vec<(PathBuf, Owner)>,
    ) -> Result<Vec<OpenedDirectory>, StorageError> {
        let mut taken = Vec::new();
        for (path, owner) in owners {
            let Some(lock) = self.locks.get(&path).map(Arc::clone) else {
                continue;
            };
            let id = replay_journal(self.disk, &path, &self.locks)
                .and_then(|()| self.identify(&path, &owner));
            let place = self.configured.log_dirs.iter().position(|dir| *dir == path);
            let Some(place) = place else {
                // A metadata directory that is not a log directory.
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

    /// Returns the id of a directory, formatting the directory if it has none.
    fn identify(&self, path: &Path, owner: &Owner) -> Result<DirectoryId, StorageError> {
        let known = owner
            .properties
            .as_ref()
            .and_then(|known| known.directory_id);
        if let Some(id) = known {
            unless_full(log_dir::restore_identity(self.disk, path))?;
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

/// Restores the records that were durable only in the directory's journal.
fn replay_journal(disk: &dyn Disk, path: &Path, locks: &Locks) -> Result<(), StorageError> {
    let others = Vec::from_iter(locks.keys().filter(|it| *it != path).cloned());
    let replayed = journal::recover(disk, path, &others);
    if replayed.as_ref().is_err_and(StorageError::is_of_device) {
        log_dir::forget_boot(disk, path);
    }
    let path = path.display();
    match &replayed {
        Ok(Some(replay)) => log::info!(
            "replayed the journal of {path}: {} bytes in {} segments",
            replay.bytes,
            replay.segments
        ),
        Ok(None) => {}
        Err(_) => log::error!(
            "could not replay the journal of {path}; its file {JOURNAL_FILE} may have the only copy of recent records"
        ),
    }
    replayed.map(drop)
}

fn take(
    disk: &dyn Disk,
    path: &Path,
    id: DirectoryId,
    is_new: bool,
    lock: Arc<dyn DiskFile>,
) -> Result<OpenedDirectory, StorageError> {
    let clean_shutdown = log_dir::take_clean_shutdown(disk, path)?;
    let replicas = StoredReplicas::read(disk, path, clean_shutdown.is_some())?;
    let was_killed = clean_shutdown.is_none() && !is_new;
    let closed_logs = clean_shutdown
        .and_then(|clean| clean.closed_logs)
        .map(|expected| read_closed_logs(disk, path, expected));
    let mut partitions = Vec::new();
    let mut deleted = Vec::new();
    let mut copies = Vec::new();
    let listing = log_dir::list(disk, path)?;
    let mut strays = Vec::new();
    let shown = |name: &String| path.join(name).display().to_string();
    for (name, directory) in listing.partitions {
        match directory.role {
            DirectoryRole::Current => partitions.push(directory.partition),
            DirectoryRole::Deleted => deleted.push(path.join(name)),
            DirectoryRole::Future => copies.push((directory.partition, path.join(name))),
            DirectoryRole::Stray => strays.push(shown(&name)),
        }
    }
    Ok(OpenedDirectory {
        path: path.to_owned(),
        id,
        clean_shutdown,
        is_new,
        killed_epoch: was_killed
            .then(|| log_dir::epoch_of_this_boot(disk, path))
            .flatten(),
        replicas,
        closed_logs: closed_logs.unwrap_or_default(),
        partitions,
        strange: listing.unknown.iter().map(shown).collect(),
        retained: log_dir::retained::list(disk, path)?,
        strays,
        deleted,
        copies,
        lock,
    })
}

#[cfg(test)]
mod tests;
