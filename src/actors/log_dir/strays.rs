//! Cleans up partitions that were deleted or reassigned while this broker was down (Kafka's stray
//! logs), or while they were offline.
//!
//! Invariant: missing metadata never affects a directory. It is set aside only if the metadata has
//! taken its partition from this broker, and deleted only if a metadata record shows that its topic
//! id was deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::LogDir;
use super::assignment::{LogDirs, partition_named};
use super::copies::closing::DeletedReplica;
use crate::log::device::Device;
use crate::runtime::disk_threads::DiskThreads;
use milena_metadata::Image;
use milena_storage::StorageError;
use milena_storage::log_dir::{
    DirectoryRole, current_directory_name, remove_renamed, rename_partition, retire_partition,
};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_wire::model::{BrokerId, TopicId, TopicPartition, Uuid};

impl LogDirs {
    /// Renames the directories of partitions that are assigned only to other brokers, on disk
    /// threads. Their names are free afterwards.
    pub fn set_strays_aside(
        self: &Arc<Self>,
        image: &Image,
        broker: BrokerId,
        random: &dyn Fn() -> [u8; 16],
    ) {
        let is_elsewhere = |name: &TopicPartition, _: &LogDir| {
            partition_named(image, name).is_some_and(|it| !it.replicas.contains(&broker))
        };
        for (name, dir) in self.take_unopened(is_elsewhere) {
            let dirs = Arc::clone(self);
            let unique = Uuid::from_random(random());
            let threads = dir.device.threads().clone();
            run_in_background(threads, move || {
                match set_aside(&dir.device, &name, unique) {
                    Ok(aside) => {
                        log::warn!(
                            "{name} is no longer assigned to this broker; its log was set aside as {aside}"
                        );
                        dirs.forget(&name);
                    }
                    Err(error) => {
                        log::warn!(
                            "{name} is no longer assigned to this broker, but its log could not be set aside: {error}"
                        );
                        dirs.release(&name);
                    }
                }
            });
        }
    }

    /// Forgets an offline partition that is no longer assigned. Its logs without a topic id are set
    /// aside first, because a new topic of that name could not tell them from its own. Those
    /// of a `deleted` topic are removed, unless the broker keeps a `copy`.
    pub(crate) fn forget_offline(
        self: &Arc<Self>,
        name: TopicPartition,
        deleted: Option<TopicId>,
        copy: Option<DeletedReplica>,
        random: &dyn Fn() -> [u8; 16],
    ) {
        let Some(location) = self.take_offline(&name) else {
            return;
        };
        if location.dir.device.is_offline() {
            return self.forget(&name);
        }
        let dirs = Arc::clone(self);
        let unique = Uuid::from_random(random());
        let threads = location.dir.device.threads().clone();
        let guard = (copy.as_ref()).map(|copy| self.retained.begin_making(Some(copy.topic_id)));
        run_in_background(threads, move || {
            // A log that could not become a copy stays on disk.
            let deleted = BTreeSet::from_iter(deleted.filter(|_| copy.is_none()));
            let is_retained = copy
                .is_some_and(|copy| matches!(dirs.retain_offline(&location.dir, &copy), Ok(true)));
            let remaining = (!is_retained).then_some(&location.dir);
            let copies = location.duplicates.iter().chain(remaining);
            for dir in copies.filter(|dir| !dir.device.is_offline()) {
                if let Ok(true) = delete_if_among(&dir.device, &name, &deleted, unique) {
                    dir.logs.remove(&name);
                } else if let Err(error) = set_aside_if_unidentified(&dir.device, &name, unique) {
                    log::warn!(
                        "{name} is no longer assigned to this broker, but its log could not be set aside: {error}"
                    );
                }
            }
            dirs.forget(&name);
            drop(guard);
        });
    }

    /// Deletes the remaining partitions of the `deleted` topics, one at a time, on disk threads.
    pub async fn delete_remains(&self, image: &Image, deleted: BTreeSet<TopicId>, unique: Uuid) {
        let deleted = Arc::new(deleted);
        let mut count = 0;
        for (name, dir) in self.take_unopened(|name, _| partition_named(image, name).is_none()) {
            let device = Arc::clone(&dir.device);
            let deleted = Arc::clone(&deleted);
            let partition = name.clone();
            let delete = move || delete_if_among(&device, &partition, &deleted, unique);
            match dir.device.threads().run(delete).await {
                Ok(Ok(true)) => {
                    count += 1;
                    dir.logs.remove(&name);
                    self.forget(&name);
                }
                // It will be reported as a partition that belongs to no topic.
                _ => self.release(&name),
            }
        }
        if count > 0 {
            log::info!(
                "removed {count} partitions of topics that were deleted while this broker was down"
            );
        }
    }
}

/// Runs a job that holds a partition's name. It waits for a full queue, because a dropped job would
/// never free the name.
fn run_in_background(threads: DiskThreads, job: impl FnOnce() + Send + 'static) {
    milena_net::spawn(async move { threads.run(job).await });
}

/// Renames a partition's directory to `-stray`, and returns its new name. Blocks.
pub(super) fn set_aside(
    device: &Device,
    name: &TopicPartition,
    unique: Uuid,
) -> Result<String, StorageError> {
    let disk = device.disk().as_ref();
    let old = current_directory_name(name);
    let aside = rename_partition(
        disk,
        device.path(),
        &old,
        name,
        DirectoryRole::Stray,
        unique,
    )?;
    disk.sync_dir(device.path())?;
    Ok(aside)
}

/// Sets a partition's directory aside if it has no readable topic id. Blocks.
fn set_aside_if_unidentified(
    device: &Device,
    name: &TopicPartition,
    unique: Uuid,
) -> Result<(), StorageError> {
    let disk = device.disk().as_ref();
    let path = device.path().join(current_directory_name(name));
    if disk.look(&path)?.is_some_and(|found| found.is_directory)
        && let Ok(None) | Err(StorageError::Corrupt { .. }) = read_partition_metadata(disk, &path)
    {
        let aside = set_aside(device, name, unique)?;
        log::warn!(
            "{} has no readable topic id; it was set aside as {aside}",
            path.display()
        );
    }
    Ok(())
}

/// Deletes a partition's directory if its topic id is in `deleted`, and returns whether it did.
/// Blocks.
fn delete_if_among(
    device: &Device,
    name: &TopicPartition,
    deleted: &BTreeSet<TopicId>,
    unique: Uuid,
) -> Result<bool, StorageError> {
    let disk = device.disk().as_ref();
    let path = device.path();
    let old = current_directory_name(name);
    let topic = read_partition_metadata(disk, &path.join(&old))?;
    if topic.is_none_or(|topic| !deleted.contains(&topic)) {
        return Ok(false);
    }
    delete_partition(device, name, unique).map(|()| true)
}

/// Deletes the directory of a partition that is not open. Blocks.
pub(super) fn delete_partition(
    device: &Device,
    name: &TopicPartition,
    unique: Uuid,
) -> Result<(), StorageError> {
    let disk = device.disk().as_ref();
    // Rename first, so that the next start finishes the removal after a crash.
    let renamed = retire_partition(disk, device.path(), name, unique)?;
    disk.sync_dir(device.path())?;
    renamed.map_or(Ok(()), |path| remove_renamed(disk, &path))
}
