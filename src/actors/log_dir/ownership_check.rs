//! Checks that the configured directories belong to this node and cluster, before anything is
//! written to them.
//!
//! The metadata directory defines the cluster. If it has no metadata while another directory has
//! been used, a disk is missing or the configuration is wrong. Starting a new cluster would then
//! hide the existing topics, so the start fails. An empty directory next to existing metadata is a
//! new disk, unless it was formatted before: then its disk is not mounted, and it is offline.
//!
//! Invariant: this module only reads.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::log_dir::{KnownDirectories, Owner, QUORUM_DIRECTORY, find_use, read_owner};
use milena_wire::model::{BrokerId, ClusterId, DirectoryId};

/// The directories in a broker's configuration.
#[derive(Debug, Clone, Copy)]
pub struct ConfiguredDirectories<'a> {
    /// `log.dirs`.
    pub log_dirs: &'a [PathBuf],
    /// `metadata.log.dir`, which may be one of the log directories.
    pub metadata: &'a Path,
}

/// The reason why a directory cannot be used. Each message names the directory and the action to
/// take.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryRefused {
    /// Another process holds the directory's lock.
    #[error(
        "the log directory {} is locked by another broker; stop that one, or give this one directories of its own in `log.dirs` and `metadata.log.dir`",
        .0.display()
    )]
    Locked(PathBuf),
    /// The directory belongs to another cluster.
    #[error(
        "the log directory {} belongs to cluster {found}, not {expected}; give this broker another `log.dirs`",
        .path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// Its cluster.
        found: ClusterId,
        /// The cluster of the other directories.
        expected: ClusterId,
    },
    /// The directory belongs to another node.
    #[error(
        "the log directory {} belongs to node {found}, but node.id is {expected}; set node.id={found}, or give this broker another `log.dirs`",
        .path.display()
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// Its node.
        found: BrokerId,
        /// `node.id`.
        expected: BrokerId,
    },
    /// Two directories have the same id, so one is a copy.
    #[error(
        "the log directories {} and {} have the same directory.id {id}; take the copy out of `log.dirs`, or delete its meta.properties",
        .path.display(), .other.display()
    )]
    SameDirectory {
        /// The directory.
        path: PathBuf,
        /// The other directory.
        other: PathBuf,
        /// The id of both.
        id: DirectoryId,
    },
    /// The directory belongs to Apache Kafka.
    #[error(
        "the log directory {} belongs to Apache Kafka{}, whose topics Milena cannot take over; give this broker another `log.dirs` (nothing was changed in this one)",
        .path.display(), if *.with_zookeeper { " with ZooKeeper" } else { "" }
    )]
    OfKafka {
        /// The directory.
        path: PathBuf,
        /// Whether that Kafka used ZooKeeper instead of KRaft.
        with_zookeeper: bool,
    },
    /// The cluster's metadata is not in the configured directory, but in another.
    #[error(
        "the metadata of this cluster is in {}, not in {}; set metadata.log.dir={}",
        .found.display(), .expected.display(), .found.display()
    )]
    MetadataElsewhere {
        /// Where the metadata is.
        found: PathBuf,
        /// Where it is configured to be.
        expected: PathBuf,
    },
    /// The directory has been used, but no configured directory has its cluster's metadata.
    #[error(
        "the log directory {} has data ({trace}) of a cluster whose metadata is not in {}; mount the disk that has it, or set `metadata.log.dir` to the directory with `quorum` in it, or name empty directories in `log.dirs` for a new cluster; if that disk is lost and other nodes have the metadata, `milena storage recover-quorum FILE --rejoin --execute` keeps this data",
        .path.display(), .metadata.display()
    )]
    MetadataMissing {
        /// The directory.
        path: PathBuf,
        /// The evidence that the directory has been used.
        trace: String,
        /// Where the metadata is configured to be.
        metadata: PathBuf,
    },
    /// The directory cannot be read or written.
    #[error("a log directory cannot be used: {0}{advice}", advice = advice_for(.0))]
    Storage(#[from] StorageError),
}

fn advice_for(error: &StorageError) -> String {
    match error {
        StorageError::OutOfSpace { .. } => {
            "; free a few MiB on its file system or enlarge that, but delete no file of the broker"
                .to_owned()
        }
        // The description has the advice.
        StorageError::Corrupt { .. } => String::new(),
        _ => format!(
            "; let the broker's user write there, for example with `chown -R {}`, or change `log.dirs`",
            milena_platform::process::user_id()
        ),
    }
}

/// The ownership information of all configured directories.
pub(super) struct OwnershipCheck {
    /// The configured metadata directory.
    metadata: PathBuf,
    /// Whether there is no metadata yet.
    pub(super) is_new_cluster: bool,
    /// The owner of each readable directory, in order, starting with the metadata directory.
    pub(super) owners: Vec<(PathBuf, Owner)>,
    /// The directories that cannot be used, with the reason.
    pub(super) unusable: Vec<(PathBuf, StorageError)>,
    /// The log directories of the previous start.
    pub(super) known: KnownDirectories,
}

impl OwnershipCheck {
    /// Reads and checks all directories. Also returns their cluster id, if any is formatted.
    pub(super) fn read_and_check(
        disk: &dyn Disk,
        configured: ConfiguredDirectories<'_>,
        node: BrokerId,
    ) -> Result<(OwnershipCheck, Option<ClusterId>), DirectoryRefused> {
        let check = OwnershipCheck::of(disk, configured)?;
        if check.is_new_cluster {
            check.refuse_used(disk)?;
        }
        let cluster = check.check_owners(node)?;
        Ok((check, cluster))
    }

    fn of(
        disk: &dyn Disk,
        ConfiguredDirectories { log_dirs, metadata }: ConfiguredDirectories<'_>,
    ) -> Result<OwnershipCheck, StorageError> {
        let owner = read_owner(disk, metadata)?;
        let mut check = OwnershipCheck {
            metadata: metadata.to_owned(),
            is_new_cluster: !owner.has_quorum,
            owners: vec![(metadata.to_owned(), owner)],
            unusable: Vec::new(),
            known: KnownDirectories::read(disk, metadata)?,
        };
        for path in log_dirs.iter().filter(|path| *path != metadata) {
            match check.read_log_dir(disk, path) {
                Ok(owner) => check.owners.push((path.clone(), owner)),
                Err(error) => check.unusable.push((path.clone(), error)),
            }
        }
        Ok(check)
    }

    /// Warns about directories on which Apache Kafka has also been started.
    pub(super) fn warn_of_kafka_metadata(&self) {
        let quorum = self.metadata.join(QUORUM_DIRECTORY);
        for (path, _) in self
            .owners
            .iter()
            .filter(|(_, owner)| owner.has_kafka_metadata)
        {
            log::warn!(
                "the log directory {} also contains Apache Kafka metadata, which is ignored; if Kafka was started there by mistake, delete its __cluster_metadata-0; to keep Kafka's topics instead, stop this broker, delete {} and start Kafka",
                path.display(),
                quorum.display()
            );
        }
    }

    fn read_log_dir(&self, disk: &dyn Disk, path: &Path) -> Result<Owner, StorageError> {
        let owner = read_owner(disk, path)?;
        let formatted_as = self.known.by_path.get(path);
        if let Some(id) = formatted_as.filter(|_| owner.properties.is_none())
            && find_use(disk, path)?.is_none()
        {
            let why = format!(
                "it has directory.id {id} and is empty now; mount its disk, or, if its data is permanently lost, run `milena storage declare-lost FILE --directory {id} --execute`, and restart the broker"
            );
            return Err(StorageError::Failed {
                operation: "find the data of",
                path: path.to_owned(),
                source: io::Error::other(why),
            });
        }
        Ok(owner)
    }

    fn check_owners(&self, node: BrokerId) -> Result<Option<ClusterId>, DirectoryRefused> {
        let properties = |(_, owner): &(PathBuf, Owner)| owner.properties.clone();
        let cluster = self.owners.iter().find_map(properties);
        let cluster = cluster.map(|properties| properties.cluster_id);
        let mut ids: BTreeMap<DirectoryId, &Path> = BTreeMap::new();
        for (path, owner) in &self.owners {
            refuse_foreign(path, owner, cluster.as_ref(), node)?;
            let id = owner
                .properties
                .as_ref()
                .and_then(|known| known.directory_id);
            if let Some(id) = id
                && let Some(other) = ids.insert(id, path)
            {
                return Err(DirectoryRefused::SameDirectory {
                    path: path.clone(),
                    other: other.to_owned(),
                    id,
                });
            }
        }
        Ok(cluster)
    }

    /// Fails if any directory has been used. Called when the metadata directory is empty, before a
    /// new cluster is created.
    fn refuse_used(&self, disk: &dyn Disk) -> Result<(), DirectoryRefused> {
        for (path, owner) in &self.owners {
            if is_of_kafka(owner) {
                return Err(of_kafka(path, owner));
            }
            if owner.has_quorum {
                return Err(DirectoryRefused::MetadataElsewhere {
                    found: path.clone(),
                    expected: self.metadata.clone(),
                });
            }
        }
        let metadata = self.owners.first();
        let metadata_is_formatted = metadata.is_some_and(|(_, owner)| owner.properties.is_some());
        for (path, owner) in &self.owners {
            let cluster = owner
                .properties
                .as_ref()
                .map(|known| format!("cluster.id={}", known.cluster_id));
            let trace = match cluster {
                // A directory that is only formatted, as by `kafka-storage format`, is adopted with
                // its ids.
                Some(cluster) if metadata_is_formatted => find_use(disk, path)?.map(|_| cluster),
                Some(cluster) => Some(cluster),
                None => find_use(disk, path)?,
            };
            if let Some(trace) = trace {
                return Err(DirectoryRefused::MetadataMissing {
                    path: path.clone(),
                    trace,
                    metadata: self.metadata.clone(),
                });
            }
        }
        Ok(())
    }
}

fn is_of_kafka(owner: &Owner) -> bool {
    owner.has_kafka_metadata || owner.is_of_zookeeper
}

fn of_kafka(path: &Path, owner: &Owner) -> DirectoryRefused {
    DirectoryRefused::OfKafka {
        path: path.to_owned(),
        with_zookeeper: !owner.has_kafka_metadata,
    }
}

/// Fails if the directory belongs to another cluster or node.
fn refuse_foreign(
    path: &Path,
    owner: &Owner,
    cluster: Option<&ClusterId>,
    node: BrokerId,
) -> Result<(), DirectoryRefused> {
    let found = owner.properties.as_ref();
    if found.map(|known| &known.cluster_id) != cluster && is_of_kafka(owner) && !owner.has_quorum {
        return Err(of_kafka(path, owner));
    }
    let (Some(found), Some(cluster)) = (found, cluster) else {
        return Ok(());
    };
    if found.cluster_id != *cluster {
        return Err(DirectoryRefused::OtherCluster {
            path: path.to_owned(),
            found: found.cluster_id.clone(),
            expected: cluster.clone(),
        });
    }
    if found.node_id != node {
        return Err(DirectoryRefused::OtherNode {
            path: path.to_owned(),
            found: found.node_id,
            expected: node,
        });
    }
    Ok(())
}
