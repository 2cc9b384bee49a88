//! Rebuilds a cluster from its object store alone, for `milena storage restore`.
//!
//! The restore copies no records. It creates the log directories of a new single-node cluster whose
//! partitions point at the newest manifests, commits the group offsets, and finally takes over the
//! store, unless that is read-only. Invariants: the store is not changed before that last step, and a failed restore leaves
//! the directories empty.

mod contents;
mod records;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::backup::{self, BackupError, ClusterBackup};
use crate::broker::bootstrap_users::{self, BootstrapUser};
use crate::broker::object_store::TierRuntime;
use crate::broker::{BrokerHandle, Environment, StartError, StopError, World, spawn_with_metadata};
use crate::config::{ConfigError, ServerConfig};
pub(crate) use contents::{Contents, TopicContents};
use milena_actors::runtime::clock::Clock;
use milena_client::{ClientError, Each};
use milena_metadata::EffectiveConfig;
use milena_storage::StorageError;
use milena_storage::disk::{Disk as _, SystemDisk};
use milena_storage::log_dir::{MetaProperties, QUORUM_DIRECTORY, write_meta_properties};
use milena_tier::{BackupKind, Tier, TierError};
use milena_wire::model::{TopicPartition, Uuid, shown};

/// The prefixes of the keys that the temporary broker takes from the user's configuration. It has
/// no listeners, peers or authorizer.
const INHERITED_KEYS: &[&str] = &[
    "node.id",
    "log.dir",
    "metadata.log.dir",
    "offsets.topic.num.partitions",
    "offsets.topic.segment.bytes",
    "offset.metadata.max.bytes",
    "remote.log.storage.system.enable",
    "rsm.config.",
    "milena.tier.",
];

/// Why the store cannot be read or the cluster cannot be restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(
        "tiered storage is not configured; pass the broker's configuration file, with \
         remote.log.storage.system.enable=true and the keys of the object store"
    )]
    NoStore,
    #[error("{0} contains no intact backup; check the bucket name and rsm.config.key.prefix")]
    NoBackup(String),
    #[error("no cluster has used {0}; check the bucket name and rsm.config.key.prefix")]
    Unused(String),
    #[error(
        "the old cluster is still writing backups to {0}; stop all of its nodes, or rehearse the \
         restore with milena.tier.read.only=true"
    )]
    StillRunning(String),
    #[error(
        "the restored node holds both the metadata and the partitions, so it needs \
         process.roles=broker,controller; restore on one of the voters, with both roles"
    )]
    OneRole,
    #[error("{} is not empty; a restore needs empty log directories", .0.display())]
    NotEmpty(PathBuf),
    #[error("cannot read the segments of {partition}: {source}")]
    Manifest {
        partition: String,
        source: TierError,
    },
    #[error("cannot commit the offsets of group {}: {source}", shown(.group))]
    Offsets { group: String, source: ClientError },
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Stop(#[from] StopError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A configuration's object store, opened on behalf of a new cluster.
pub(crate) struct Bucket {
    pub(crate) tier: Tier,
    /// The id that the restored cluster gets. It differs from the old one, so that surviving nodes
    /// of the old cluster can neither join it nor change the store.
    pub(crate) cluster_id: String,
    config: ServerConfig,
    /// The SCRAM users that the restored node creates at its first start.
    users: Vec<BootstrapUser>,
    _runtime: TierRuntime,
}

impl Bucket {
    /// Opens the store without contacting it. Requires an actix `System`.
    pub(crate) fn open(config: ServerConfig) -> Result<Bucket, RestoreError> {
        let environment = Environment::system();
        let cluster_id = Uuid::from_random((environment.random)()).to_string();
        let runtime = TierRuntime::open(&config, &environment, &World::system(), &cluster_id)?;
        Ok(Bucket {
            tier: runtime.get().ok_or(RestoreError::NoStore)?,
            cluster_id,
            config,
            users: Vec::new(),
            _runtime: runtime,
        })
    }

    /// Gives the restored cluster these users, because the backup has no credentials.
    pub(crate) fn with_users(self, users: Vec<BootstrapUser>) -> Bucket {
        Bucket { users, ..self }
    }

    /// Rejects a node that could not run the restored cluster.
    pub(crate) fn check_roles(&self) -> Result<(), RestoreError> {
        let roles = self.config.roles();
        if roles.broker && roles.controller {
            Ok(())
        } else {
            Err(RestoreError::OneRole)
        }
    }

    /// Returns how much longer a restore waits for the next backup, which would show that the old
    /// cluster is still running.
    pub(crate) fn quiet_period(&self, contents: &Contents) -> Duration {
        if self.config.is_tier_read_only() {
            return Duration::ZERO;
        }
        let tables = self.config.tables();
        let interval = EffectiveConfig::of_file(&tables).millis("milena.tier.backup.interval.ms");
        let now = Clock::system().wall();
        let age_ms = u64::try_from(now.0.saturating_sub(contents.backup.time_ms)).unwrap_or(0);
        let period = interval.saturating_mul(2);
        period.saturating_sub(Duration::from_millis(age_ms))
    }

    /// Creates the cluster in the configured log directories.
    pub(crate) async fn restore(&self, contents: &Contents) -> Result<(), RestoreError> {
        let mut directories = self.config.log_dirs.absolute();
        let metadata = self.config.log_dirs.absolute_metadata();
        directories.retain(|directory| *directory != metadata);
        directories.push(metadata);
        for directory in &directories {
            if !entries(directory)?.is_empty() {
                return Err(RestoreError::NotEmpty(directory.clone()));
            }
        }
        tokio::time::sleep(self.quiet_period(contents)).await;
        let created = self.create(&directories, contents).await;
        if created.is_err() {
            for directory in &directories {
                if let Err(error) = clear(directory) {
                    log::warn!("cannot empty {}: {error}", directory.display());
                }
            }
        }
        created
    }

    async fn create(
        &self,
        directories: &[PathBuf],
        contents: &Contents,
    ) -> Result<(), RestoreError> {
        let config = self.temporary_config()?;
        let properties = MetaProperties {
            cluster_id: self.cluster_id.clone(),
            node_id: config.node.id,
            directory_id: None,
        };
        SystemDisk.create_dir_all(&config.log_dirs.absolute_metadata().join(QUORUM_DIRECTORY))?;
        for directory in directories {
            SystemDisk.create_dir_all(directory)?;
            write_meta_properties(&SystemDisk, directory, &properties)?;
        }
        let records = records::metadata_records(contents, config.node.id);
        let broker = spawn_with_metadata(config, Environment::system(), records).await?;
        let committed = commit_offsets(&broker, contents).await;
        broker.stop().await?;
        committed?;
        if !self.users.is_empty() {
            let metadata = self.config.log_dirs.absolute_metadata();
            bootstrap_users::write(&SystemDisk, &metadata, self.users.clone())?;
        }
        if self.config.is_tier_read_only() {
            return Ok(());
        }
        let newest: Option<ClusterBackup> =
            backup::read(&self.tier, BackupKind::Cluster, &mut Vec::new()).await?;
        if newest.is_some_and(|newest| newest.time_ms != contents.backup.time_ms) {
            return Err(RestoreError::StillRunning(self.tier.location()));
        }
        Ok(self.tier.take_ownership().await?)
    }

    fn temporary_config(&self) -> Result<ServerConfig, ConfigError> {
        let explicit = self.config.values.explicit();
        let mut pairs: Vec<(&str, &str)> = explicit
            .iter()
            .filter(|(key, _)| INHERITED_KEYS.iter().any(|prefix| key.starts_with(prefix)))
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect();
        pairs.push(("milena.tier.read.only", "true"));
        // Retention must not run, because the records may have outlived it.
        pairs.push(("log.initial.task.delay.ms", "2000000000"));
        pairs.push(("log.retention.check.interval.ms", "2000000000"));
        ServerConfig::embedded(&pairs)
    }
}

async fn commit_offsets(broker: &BrokerHandle, contents: &Contents) -> Result<(), RestoreError> {
    let admin = broker.client(&[])?.admin()?;
    let check = |group: &str, results: Result<Each<TopicPartition, ()>, ClientError>| {
        results
            .and_then(|results| results.into_values().collect::<Result<(), _>>())
            .map_err(|source| RestoreError::Offsets {
                group: group.to_owned(),
                source,
            })
    };
    for (group, offsets) in records::group_offsets(contents, |group| &group.offsets) {
        check(
            group,
            admin.alter_consumer_group_offsets(group, offsets).await,
        )?;
    }
    for (group, offsets) in records::group_offsets(contents, |group| &group.start_offsets) {
        let offsets = offsets
            .into_iter()
            .map(|(partition, start)| (partition, start.offset));
        check(
            group,
            admin
                .alter_share_group_offsets(group, offsets.collect())
                .await,
        )?;
    }
    Ok(())
}

/// Returns the entries of a directory, except the `lost+found` of a new file system.
fn entries(directory: &Path) -> Result<Vec<(PathBuf, bool)>, StorageError> {
    let entries = match SystemDisk.list(directory) {
        Err(error) if error.is_not_found() => Vec::new(),
        entries => entries?,
    };
    Ok(entries
        .into_iter()
        .filter(|entry| entry.name != "lost+found")
        .map(|entry| (directory.join(entry.name), entry.is_directory))
        .collect())
}

/// Empties a directory but keeps it, because it may be a mount point.
fn clear(directory: &Path) -> Result<(), RestoreError> {
    for (path, is_directory) in entries(directory)? {
        if is_directory {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
