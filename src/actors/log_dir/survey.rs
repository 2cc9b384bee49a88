//! Whose log directories these are: found out before anything is written to any of them.
//!
//! `opening` surveys all directories that are configured, judges, and only then makes, locks
//! and formats. The rule: a cluster is where its metadata is. Where the metadata directory has none
//! and another directory was in use, a disk is missing or the configuration is wrong, and a new
//! cluster beside it would hide its topics; so the start is refused. An empty directory beside
//! metadata is a new disk, unless it was formatted before: then its disk is not mounted, and it is
//! offline. Invariant: nothing here writes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::log_dir::{
    KNOWN_DIRECTORIES_FILE, KnownDirectories, Owner, QUORUM_DIRECTORY, find_use, read_owner,
};
use milena_wire::model::{BrokerId, ClusterId, DirectoryId};

/// Where a broker's directories are.
#[derive(Debug, Clone, Copy)]
pub struct ConfiguredDirectories<'a> {
    /// `log.dirs`.
    pub log_dirs: &'a [PathBuf],
    /// `metadata.log.dir`, which may be one of them.
    pub metadata: &'a Path,
}

/// Why a directory cannot be used. Each sentence says which, why, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryRefused {
    /// Another process has it.
    #[error(
        "the log directory {} is locked by another broker; stop that one, or give this one directories of its own in `log.dirs` and `metadata.log.dir`",
        .0.display()
    )]
    Locked(PathBuf),
    /// It belongs to another cluster.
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
    /// It belongs to another node.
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
    /// Another one has the same identity: one was copied.
    #[error(
        "the log directories {} and {} have the same directory.id {id}; take the copy out of `log.dirs`, or delete its meta.properties",
        .path.display(), .other.display()
    )]
    SameDirectory {
        /// The directory.
        path: PathBuf,
        /// The other one.
        other: PathBuf,
        /// Their identity.
        id: DirectoryId,
    },
    /// An Apache Kafka lives there.
    #[error(
        "the log directory {} belongs to Apache Kafka{}, whose topics Milena cannot take over; give this broker another `log.dirs` (nothing was changed in this one)",
        .path.display(), if *.with_zookeeper { " with ZooKeeper" } else { "" }
    )]
    OfKafka {
        /// The directory.
        path: PathBuf,
        /// Whether it is of the time before KRaft.
        with_zookeeper: bool,
    },
    /// The metadata of its cluster is in another directory than the configured one.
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
    /// It was in use, and the metadata of its cluster is in none of the directories.
    #[error(
        "the log directory {} has data ({trace}) of a cluster whose metadata is not in {}; mount the disk that has it, or set `metadata.log.dir` to the directory with `quorum` in it, or name empty directories in `log.dirs` for a new cluster",
        .path.display(), .metadata.display()
    )]
    MetadataMissing {
        /// The directory.
        path: PathBuf,
        /// What in it shows that it was in use.
        trace: String,
        /// Where the metadata is configured to be.
        metadata: PathBuf,
    },
    /// It cannot be read or written.
    #[error(
        "a log directory cannot be used: {0}; point `log.dirs` at a directory this broker may make and write to"
    )]
    Storage(#[from] StorageError),
}

/// Directories as they were found.
pub(super) struct Survey {
    /// Where the metadata is configured to be.
    metadata: PathBuf,
    /// Whether there is no metadata yet.
    pub(super) is_new_cluster: bool,
    /// What each that can be read says of its owner, in order; the metadata directory is the first.
    pub(super) owners: Vec<(PathBuf, Owner)>,
    /// Those that cannot be used now, and why.
    pub(super) unusable: Vec<(PathBuf, StorageError)>,
    /// The log directories of the last start.
    pub(super) known: KnownDirectories,
}

impl Survey {
    /// Looks at the metadata directory and at all log directories, and says which cluster they belong
    /// to, if one of them does.
    pub(super) fn judged(
        disk: &dyn Disk,
        configured: ConfiguredDirectories<'_>,
        node: BrokerId,
    ) -> Result<(Survey, Option<ClusterId>), DirectoryRefused> {
        let survey = Survey::of(disk, configured)?;
        if survey.is_new_cluster {
            survey.refuse_used(disk)?;
        }
        let cluster = survey.judge(node)?;
        Ok((survey, cluster))
    }

    fn of(
        disk: &dyn Disk,
        ConfiguredDirectories { log_dirs, metadata }: ConfiguredDirectories<'_>,
    ) -> Result<Survey, StorageError> {
        let owner = read_owner(disk, metadata)?;
        let mut survey = Survey {
            metadata: metadata.to_owned(),
            is_new_cluster: !owner.has_quorum,
            owners: vec![(metadata.to_owned(), owner)],
            unusable: Vec::new(),
            known: KnownDirectories::read(disk, metadata)?,
        };
        for path in log_dirs.iter().filter(|path| *path != metadata) {
            match survey.look_at(disk, path) {
                Ok(owner) => survey.owners.push((path.clone(), owner)),
                Err(error) => survey.unusable.push((path.clone(), error)),
            }
        }
        Ok(survey)
    }

    /// Says which directories Apache Kafka has been started on, too, once this broker takes them.
    pub(super) fn tell_of_kafka(&self) {
        let quorum = self.metadata.join(QUORUM_DIRECTORY);
        let owners = self.owners.iter();
        for (path, _) in owners.filter(|(_, owner)| owner.has_kafka_metadata) {
            log::warn!(
                "the log directory {} has metadata of Apache Kafka, too, which is not read; delete its __cluster_metadata-0 if Kafka was started there by mistake, or, if Kafka's topics are wanted, stop this broker, delete {} and start Kafka",
                path.display(),
                quorum.display()
            );
        }
    }

    fn look_at(&self, disk: &dyn Disk, path: &Path) -> Result<Owner, StorageError> {
        let owner = read_owner(disk, path)?;
        let formatted_as = self.known.by_path.get(path);
        if let Some(id) = formatted_as.filter(|_| owner.properties.is_none())
            && find_use(disk, path)?.is_none()
        {
            let list = self.metadata.join(KNOWN_DIRECTORIES_FILE);
            let why = format!(
                "it has directory.id {id} and is empty now; mount its disk, or, if what it had is gone for good, write `{id} gone` in place of its line in {}, and restart the broker",
                list.display()
            );
            return Err(StorageError::Failed {
                operation: "find the data of",
                path: path.to_owned(),
                source: io::Error::other(why),
            });
        }
        Ok(owner)
    }

    fn judge(&self, node: BrokerId) -> Result<Option<ClusterId>, DirectoryRefused> {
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

    /// There is no metadata where it should be: a new cluster may begin only where none was.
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
            let cluster = owner.properties.as_ref();
            let cluster = cluster.map(|known| format!("cluster.id={}", known.cluster_id));
            let trace = match cluster {
                // Only formatted, as `kafka-storage format` does: what it says is taken over.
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

/// Refuses a directory of another cluster or node.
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
