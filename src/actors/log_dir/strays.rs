//! Partitions that were deleted, or moved to other brokers, while this one was down (Kafka's stray logs).
//!
//! Called once, when the broker has started. Invariants: nothing happens to a directory because metadata is
//! missing. It is set aside when the metadata has its partition elsewhere, and deleted only when a record says that
//! the topic with its id is.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignment::LogDirs;
use super::device::Device;
use milena_metadata::{Image, PartitionImage};
use milena_storage::StorageError;
use milena_storage::log_dir::{DirectoryRole, current_directory_name, rename_partition};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_wire::model::{BrokerId, TopicId, TopicPartition, Uuid};

impl LogDirs {
    /// Renames the directories of partitions whose replicas are all on other brokers, on disk threads.
    /// Their names are free when that is done.
    pub fn set_strays_aside(
        self: &Arc<Self>,
        image: &Image,
        broker: BrokerId,
        random: &dyn Fn() -> [u8; 16],
    ) {
        let is_elsewhere = |name: &TopicPartition| {
            partition_named(image, name).is_some_and(|it| !it.replicas.contains(&broker))
        };
        for (name, dir) in self.take_unopened(is_elsewhere) {
            let (dirs, unique) = (Arc::clone(self), Uuid::from_random(random()));
            let threads = dir.device.threads().clone();
            threads.run_unwatched(move || {
                let (disk, path) = (dir.device.disk().as_ref(), dir.device.path());
                let (old, role) = (current_directory_name(&name), DirectoryRole::Stray);
                let renamed = rename_partition(disk, path, &old, &name, role, unique);
                match renamed.and_then(|aside| disk.sync_dir(path).map(|()| aside)) {
                    Ok(aside) => {
                        log::warn!(
                            "{name} is on other brokers now; what this one had is set aside as {aside}"
                        );
                        dirs.forget(&name);
                    }
                    Err(error) => {
                        log::warn!("{name} is on other brokers now, and stays here: {error}");
                        dirs.release(&name);
                    }
                }
            });
        }
    }

    /// Deletes what these topics have left here, one partition after the other, on disk threads.
    pub async fn delete_remains(&self, image: &Image, deleted: BTreeSet<TopicId>, unique: Uuid) {
        let (deleted, mut count) = (Arc::new(deleted), 0);
        for (name, dir) in self.take_unopened(|name| partition_named(image, name).is_none()) {
            let (device, deleted) = (Arc::clone(&dir.device), Arc::clone(&deleted));
            let partition = name.clone();
            let delete = move || delete_if_among(&device, &partition, &deleted, unique);
            match dir.device.threads().run(delete).await {
                Ok(Ok(true)) => {
                    count += 1;
                    dir.logs.disown(&name);
                    self.forget(&name);
                }
                // It is named among those that belong to no topic.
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

/// What the metadata has under this name, whichever topic of that name it is.
pub(super) fn partition_named<'i>(
    image: &'i Image,
    name: &TopicPartition,
) -> Option<&'i PartitionImage> {
    image.topic(&name.topic)?.partition(name.partition)
}

/// Deletes the directory of a partition if it is of one of these topics, and says whether it was. Blocks.
fn delete_if_among(
    device: &Device,
    name: &TopicPartition,
    deleted: &BTreeSet<TopicId>,
    unique: Uuid,
) -> Result<bool, StorageError> {
    let (disk, path) = (device.disk().as_ref(), device.path());
    let old = current_directory_name(name);
    let topic = read_partition_metadata(disk, &path.join(&old))?;
    if topic.is_none_or(|topic| !deleted.contains(&topic)) {
        return Ok(false);
    }
    // Under that name the next start removes what a crash leaves of it.
    let renamed = rename_partition(disk, path, &old, name, DirectoryRole::Deleted, unique)?;
    disk.sync_dir(path)?;
    disk.remove_dir_all(&path.join(renamed))?;
    Ok(true)
}
