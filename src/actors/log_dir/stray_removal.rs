//! Lists the partition directories that a broker does not use, and deletes one on an operator's
//! request.
//!
//! These are the directories that were set aside with the suffix `-stray`, those of topics that the
//! metadata does not contain, and those with truncated records. Invariant: only such a directory can
//! be deleted, whatever path is requested.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::LogDir;
use super::assignment::{LogDirs, partition_named};
use super::loader::data_loss::has_segments;
use super::strays::delete_partition;
use milena_metadata::Image;
use milena_storage::StorageError;
use milena_storage::log_dir::remove_renamed;
use milena_storage::log_dir::truncated;
use milena_storage::log_dir::{self, DirectoryRole, PartitionDirectory};
use milena_wire::model::health::StrayDirectory;
use milena_wire::model::{BrokerId, Uuid};

/// The reason why a directory was not deleted.
#[derive(Debug, thiserror::Error)]
pub enum RemoveStrayError {
    #[error("the path is not a stray directory of this broker")]
    NotStray,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl LogDirs {
    /// Returns the stray directories in all log directories that are online.
    ///
    /// # Errors
    /// Fails if a log directory cannot be listed.
    pub async fn list_strays(
        &self,
        image: &Arc<Image>,
    ) -> Result<Vec<StrayDirectory>, StorageError> {
        let unknown: Arc<[String]> = self.unknown(image).into();
        let mut strays = Vec::new();
        for dir in self.all().iter().filter(|dir| !dir.device.is_offline()) {
            let listed = Arc::clone(dir);
            let image = Arc::clone(image);
            let unknown = Arc::clone(&unknown);
            let list = move || list(&listed, &image, &unknown);
            strays.extend(dir.device.run(list).await?);
        }
        Ok(strays)
    }

    /// Returns the paths of the stray directories that have records, without truncated ones.
    ///
    /// # Errors
    /// Fails if a directory cannot be listed.
    pub async fn strays_with_records(
        &self,
        image: &Arc<Image>,
    ) -> Result<Vec<String>, StorageError> {
        let mut paths = Vec::new();
        for stray in self.list_strays(image).await? {
            let path = PathBuf::from(&stray.path);
            if let Some((dir, ..)) = self.parse_path(&path) {
                let disk = Arc::clone(dir.device.disk());
                let has_records = dir.device.run(move || has_segments(&*disk, &path)).await?;
                paths.extend(has_records.then_some(stray.path));
            }
        }
        Ok(paths)
    }

    /// Deletes the stray directory with a path that [`Self::list_strays`] returns. The future must
    /// run to completion, because it holds the partition's name.
    ///
    /// # Errors
    /// Fails if the path is not such a directory, or if the disk fails.
    pub async fn remove_stray(
        &self,
        image: &Image,
        path: &Path,
        unique: Uuid,
    ) -> Result<(), RemoveStrayError> {
        if let Some(dir) = path.ancestors().nth(2).and_then(|it| self.at(it))
            && path.parent() == Some(&dir.device.path().join(truncated::TRUNCATED_DIRECTORY))
        {
            return remove_truncated(dir, path.to_owned()).await;
        }
        let (dir, name, parsed) = self.parse_path(path).ok_or(RemoveStrayError::NotStray)?;
        let device = Arc::clone(&dir.device);
        let partition = parsed.partition;
        let is_set_aside = parsed.role == DirectoryRole::Stray;
        if !is_set_aside {
            let is_unknown = parsed.role == DirectoryRole::Current
                && name == log_dir::current_directory_name(&partition)
                && partition_named(image, &partition).is_none()
                && self
                    .directory_of(&partition)
                    .is_some_and(|found| Arc::ptr_eq(&found, dir));
            if !is_unknown || self.take_unopened(|name, _| *name == partition).is_empty() {
                return Err(RemoveStrayError::NotStray);
            }
        }
        let renamed = partition.clone();
        let remove = move || {
            let disk = device.disk().as_ref();
            let parent = device.path();
            let entry = disk.look(&parent.join(&name))?;
            if !entry.is_some_and(|entry| entry.is_directory) {
                return Ok(false);
            }
            if is_set_aside {
                remove_renamed(disk, &parent.join(name))?;
            } else {
                delete_partition(&device, &renamed, unique)?;
            }
            Ok(true)
        };
        let removed = dir.device.run(remove).await;
        if !is_set_aside && matches!(removed, Ok(true)) {
            dir.logs.remove(&partition);
            self.forget(&partition);
        } else if !is_set_aside {
            self.release(&partition);
        }
        removed?.then_some(()).ok_or(RemoveStrayError::NotStray)
    }

    /// Splits a path into an online log directory and the name of a partition directory in it.
    fn parse_path(&self, path: &Path) -> Option<(&Arc<LogDir>, String, PartitionDirectory)> {
        let dir = self.at(path.parent()?)?;
        let name = path.file_name()?.to_str()?;
        let parsed = PartitionDirectory::parse(name)?;
        (!dir.device.is_offline()).then(|| (dir, name.to_owned(), parsed))
    }
}

async fn remove_truncated(dir: &LogDir, path: PathBuf) -> Result<(), RemoveStrayError> {
    let device = Arc::clone(&dir.device);
    let remove = move || {
        let disk = device.disk().as_ref();
        let all = truncated::list(disk, device.path())?;
        if !all.iter().any(|it| it.path(device.path()) == path) {
            return Ok(false);
        }
        disk.remove_dir_all(&path).map(|()| true)
    };
    let is_removed = dir.device.run(remove).await?;
    is_removed.then_some(()).ok_or(RemoveStrayError::NotStray)
}

/// Lists the strays of one log directory. `unknown` has the paths that belong to no topic. Blocks.
fn list(
    dir: &LogDir,
    image: &Image,
    unknown: &[String],
) -> Result<Vec<StrayDirectory>, StorageError> {
    let disk = dir.device.disk().as_ref();
    let mut found = Vec::new();
    for (name, parsed) in log_dir::list(disk, dir.device.path())?.partitions {
        let path = dir.device.path().join(name);
        let reason = match (parsed.role, partition_named(image, &parsed.partition)) {
            (DirectoryRole::Stray, Some(partition)) if partition.leader == BrokerId::NONE => {
                StrayDirectory::ONLY_COPY
            }
            (DirectoryRole::Stray, _) => "set aside by the broker",
            (DirectoryRole::Current, None) if unknown.iter().any(|it| path == Path::new(it)) => {
                "the cluster has no such partition"
            }
            _ => continue,
        };
        found.push((path, reason));
    }
    for records in truncated::list(disk, dir.device.path())? {
        let reason = if records.damaged.is_some() {
            StrayDirectory::DAMAGED_COPY
        } else if records.is_committed {
            StrayDirectory::COMMITTED_RECORDS
        } else {
            "truncated records that were not known to be committed, or have probably expired"
        };
        found.push((records.path(dir.device.path()), reason));
    }
    let mut strays = Vec::new();
    for (path, reason) in found {
        let files = match disk.list(&path) {
            Err(error) if error.is_not_found() => continue,
            files => files?,
        };
        strays.push(StrayDirectory {
            path: path.display().to_string(),
            size_bytes: files.iter().map(|file| file.length).sum(),
            modified: files.iter().filter_map(|file| file.modified).max(),
            reason: reason.to_owned(),
        });
    }
    Ok(strays)
}
