//! Removes the logs of partitions that have left a host: it keeps those of retained topics as copies,
//! and deletes the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::log_dir::LogDir;
use crate::log_dir::copies::closing::{DeletedReplica, OpenReplica};
use crate::partition::Retire;
use crate::partition::opener::{HostedPartition, PartitionOpener};
use milena_metadata::Image;
use milena_wire::model::{DirectoryId, Uuid};

/// Stops the partitions. From this call on, a restored one waits for its copy.
pub(super) fn remove_all(
    retired: Vec<HostedPartition>,
    image: &Image,
    opener: PartitionOpener,
) -> impl Future<Output = ()> + use<> {
    let mut deleted = Vec::new();
    let mut kept = Vec::new();
    let mut replicas = Vec::new();
    for hosted in retired {
        let Some(replica) = DeletedReplica::of(image, opener.broker, &hosted.name, hosted.key.0)
        else {
            deleted.push(hosted);
            continue;
        };
        hosted.partition.do_send(Retire);
        let was_served = hosted.restored_from != Some(replica.copy_epoch);
        let guard = opener.dirs.retained.begin_making(Some(replica.topic_id));
        kept.push((hosted, guard));
        replicas.push(OpenReplica {
            replica,
            was_served,
        });
    }
    async move {
        tokio::join!(delete_all(deleted, &opener), async {
            if kept.is_empty() {
                return;
            }
            let is_retained = opener.dirs.retain_open(replicas).await;
            let (kept, _guards): (Vec<_>, Vec<_>) = kept.into_iter().unzip();
            let mut failed = Vec::new();
            for (hosted, is_retained) in kept.into_iter().zip(is_retained) {
                if is_retained {
                    hosted.forget()
                } else {
                    failed.push(hosted)
                }
            }
            if let Some(first) = failed.first() {
                log::warn!(
                    "this broker keeps no copy of {} deleted partitions, such as {}, because their disk is nearly full or has failed",
                    failed.len(),
                    first.name
                );
            }
            delete_all(failed, &opener).await;
        });
    }
}

/// Renames the directories of deleted partitions concurrently, then syncs their log directories.
/// Each name is free as soon as its own directory is renamed.
async fn delete_all(retired: Vec<HostedPartition>, opener: &PartitionOpener) {
    let deletions: Vec<_> = retired
        .into_iter()
        .map(|hosted| milena_net::spawn(hosted.delete(Uuid::from_random((opener.random)()))))
        .collect();
    let mut dirs: BTreeMap<DirectoryId, Arc<LogDir>> = BTreeMap::new();
    for deletion in deletions {
        if let Ok(dir) = deletion.await {
            dirs.insert(dir.device.id(), dir);
        }
    }
    for dir in dirs.into_values() {
        let threads = dir.device.threads().clone();
        let synced = threads
            .run(move || dir.device.disk().sync_dir(dir.device.path()))
            .await;
        if let Ok(Err(error)) = synced {
            // The directory may reappear after a power failure. It then belongs to no topic and is
            // ignored.
            log::warn!("deleted partitions may reappear after a power failure: {error}");
        }
    }
}
