//! Locks and validates the log directories of the Kafka node that is imported.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::kafka_cluster::KafkaCluster;
use super::metadata_log::{self, KAFKA_METADATA};
use milena_storage::StorageError;
use milena_storage::checkpoint::{LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, read_offsets};
use milena_storage::disk::{Disk, DiskFile, SystemDisk};
use milena_storage::log_dir::{MetaProperties, read_meta_properties};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

/// The checkpoint files with the log start offsets and Kafka's recovery points.
pub(super) const OFFSETS: [&str; 2] = [LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT];

/// Locks a log directory against use by a broker, if it has a lock file.
pub(crate) type Lock = fn(&dyn Disk, &Path) -> Result<Option<Arc<dyn DiskFile>>, String>;

/// The contents of Kafka's directories.
pub(super) struct Source {
    pub(super) properties: MetaProperties,
    pub(super) cluster: KafkaCluster,
    /// The directory of each partition.
    pub(super) partitions: BTreeMap<TopicPartition, PathBuf>,
    pub(super) offsets: [BTreeMap<TopicPartition, Offset>; 2],
    /// Keeps other processes out of the directories during the import.
    pub(super) locks: Vec<Arc<dyn DiskFile>>,
}

/// Locks and validates Kafka's directories without modifying them.
pub(super) fn inspect(directories: &[PathBuf], lock: Lock) -> Result<Source, String> {
    let disk = SystemDisk;
    let message = |error: StorageError| error.to_string();
    let mut properties = None;
    let mut metadata = None;
    let mut locks = Vec::new();
    let mut partitions: BTreeMap<String, PathBuf> = BTreeMap::new();
    let mut offsets = [BTreeMap::new(), BTreeMap::new()];
    for directory in directories {
        let found = read_meta_properties(&disk, directory).map_err(message)?;
        let place = directory.display();
        let found = found
            .ok_or_else(|| format!("{place} is not a log directory: it has no meta.properties"))?;
        let first: &MetaProperties = properties.get_or_insert(found.clone());
        if (&first.cluster_id, first.node_id) != (&found.cluster_id, found.node_id) {
            return Err(format!(
                "{place} belongs to a different node than the first directory"
            ));
        }
        locks.extend(lock(&disk, directory)?);
        let kraft = directory.join(KAFKA_METADATA);
        if kraft.is_dir() {
            metadata = Some(kraft);
        }
        for (found, file) in offsets.iter_mut().zip(OFFSETS) {
            let listed = read_offsets(&disk, &directory.join(file)).map_err(message)?;
            let here = |at: &TopicPartition| directory.join(at.to_string()).is_dir();
            found.extend(listed.into_iter().filter(|(at, _)| here(at)));
        }
        list_partitions(directory, &mut partitions)?;
    }
    let metadata = metadata.ok_or_else(|| {
        format!("{KAFKA_METADATA} is in none of these directories; also pass `metadata.log.dir`. ZooKeeper-based clusters cannot be imported")
    })?;
    let properties = properties.ok_or("no directory specified")?;
    let cluster = metadata_log::read(&disk, &metadata)?;
    if let Some(partition) = cluster.elsewhere(properties.node_id) {
        return Err(format!(
            "{partition} has replicas on nodes other than {}; only a single-node cluster can be imported",
            properties.node_id
        ));
    }
    let known: BTreeSet<TopicPartition> = cluster.partitions().collect_tree();
    for offsets in &mut offsets {
        offsets.retain(|partition, _| known.contains(partition));
    }
    let place = |partition: TopicPartition| {
        let path = partitions.remove(&partition.to_string());
        let path = path.ok_or_else(|| {
            format!("the directory of {partition} is missing; pass all directories of `log.dirs`")
        });
        path.map(|path| (partition, path))
    };
    Ok(Source {
        partitions: known.into_iter().map(place).collect::<Result<_, _>>()?,
        properties,
        cluster,
        offsets,
        locks,
    })
}

/// Adds the subdirectories of a log directory to `partitions`, by name.
fn list_partitions(
    directory: &Path,
    partitions: &mut BTreeMap<String, PathBuf>,
) -> Result<(), String> {
    let failed = |error: io::Error| format!("{}: {error}", directory.display());
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !path.is_dir() {
            continue;
        }
        if let Some(other) = partitions.insert(name.into_owned(), path.clone()) {
            let item = path.display();
            let other = other.display();
            return Err(format!("{item} and {other} are the same partition"));
        }
    }
    Ok(())
}
