//! Rebuilds a cluster from its object store alone, for `milena storage restore`.
//!
//! The restore creates the log directories of a new single-node cluster. Its tiered partitions point
//! at the newest manifests, and its compacted ones are downloaded. It commits the group offsets, hands
//! the metadata to a dedicated controller if the node is none, and finally takes over the store,
//! unless that is read-only.
//!
//! Invariants: the store is not changed before that last step, and a failed restore leaves the
//! directories empty.

pub(crate) mod command;
mod contents;
mod controller;
mod logs;
mod records;
mod schema_ids;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

pub(crate) use contents::{Contents, TopicContents};
pub(crate) use controller::Controller;
use milena_actors::runtime::clock::Clock;
use milena_client::{ClientError, Each};
use milena_config::{ConfigError, ServerConfig};
use milena_metadata::controller::PENDING_FACTOR;
use milena_metadata::internal_topics::SCHEMAS;
use milena_metadata::{EffectiveConfig, deletion_hold};
use milena_quorum::raft::recovery::RecoveryError;
use milena_server::backup::{self, BackupError, ClusterBackup};
use milena_server::broker::bootstrap_users::{self, BootstrapUser};
use milena_server::broker::object_store::TierRuntime;
use milena_server::broker::{
    BrokerHandle, Environment, StartError, StopError, TopicError, World, spawn_with_metadata,
};
use milena_settings::key;
use milena_storage::disk::{Disk as _, SystemDisk};
use milena_storage::log_dir::{MetaProperties, QUORUM_DIRECTORY, write_meta_properties};
use milena_storage::{AppendError, StorageError};
use milena_tier::{BackupKind, Tier, TierError};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, TopicPartition, Uuid, is_internal, shown};

/// The prefixes of the keys that the temporary broker takes from the user's configuration. It has
/// no listeners, peers or authorizer.
const INHERITED_KEYS: &[&str] = &[
    "node.id",
    "log.dir",
    "metadata.log.dir",
    "offsets.topic.num.partitions",
    "offsets.topic.segment.bytes",
    "share.coordinator.state.topic.num.partitions",
    "share.coordinator.state.topic.segment.bytes",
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
        "this node has no broker role, so it cannot hold partitions; restore on a broker, with \
         --controller-dir"
    )]
    NoBroker,
    #[error(
        "this broker is no controller; add --controller-dir with an empty directory, which \
         receives the metadata for the first controller"
    )]
    NoController,
    #[error("this node is a controller and keeps the metadata; omit --controller-dir")]
    OwnController,
    #[error("{0}; name a node that has the controller role with --controller-id")]
    ControllerId(String),
    #[error("{} is a directory of this node; choose another --controller-dir", .0.display())]
    SharedDirectory(PathBuf),
    #[error(
        "cannot read a snapshot: {0}; delete a damaged object to restore its partition from an \
         older snapshot, or without records"
    )]
    Snapshot(TierError),
    #[error("cannot write a compacted partition: {0}")]
    Append(#[from] AppendError),
    #[error("cannot write the controller's metadata: {0}")]
    Metadata(#[from] RecoveryError),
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
    Topic(#[from] TopicError),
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
    /// The first voter, if this node is only a broker.
    pub(crate) controller: Option<Controller>,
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
            controller: None,
            _runtime: runtime,
        })
    }

    /// Gives the restored cluster these users, because the backup has no credentials.
    pub(crate) fn with_users(self, users: Vec<BootstrapUser>) -> Bucket {
        Bucket { users, ..self }
    }

    /// Names the directory and id of the first controller, which a node without that role needs.
    pub(crate) fn with_controller(
        self,
        directory: Option<&Path>,
        id: Option<BrokerId>,
    ) -> Result<Bucket, RestoreError> {
        let roles = self.config.roles();
        let controller = match directory {
            _ if !roles.broker => return Err(RestoreError::NoBroker),
            None if roles.controller => None,
            None => return Err(RestoreError::NoController),
            Some(_) if roles.controller => return Err(RestoreError::OwnController),
            Some(directory) => Some(Controller::of(&self.config, directory, id)?),
        };
        Ok(Bucket { controller, ..self })
    }

    /// Whether the configuration finds the controllers by address, and so lists no voters.
    pub(crate) fn has_dynamic_quorum(&self) -> bool {
        let nodes = self.config.quorum_nodes();
        nodes.is_ok_and(|nodes| nodes.voters.is_empty() && !nodes.servers.is_empty())
    }

    /// Returns how much longer a restore waits for the next backup, which would show that the old
    /// cluster is still running.
    pub(crate) fn quiet_period(&self, contents: &Contents) -> Duration {
        if self.config.is_tier_read_only() {
            return Duration::ZERO;
        }
        let tables = self.config.tables();
        let interval =
            EffectiveConfig::of_file(&tables).millis(key!("milena.tier.backup.interval.ms"));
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
        let handed = self.controller.as_ref().map(|it| &it.directory);
        if let Some(shared) = handed.filter(|it| directories.iter().any(|own| it.starts_with(own)))
        {
            return Err(RestoreError::SharedDirectory(shared.clone()));
        }
        for directory in directories.iter().chain(handed) {
            if !entries(directory)?.is_empty() {
                return Err(RestoreError::NotEmpty(directory.clone()));
            }
        }
        tokio::time::sleep(self.quiet_period(contents)).await;
        let created = self.create(&directories, contents).await;
        if created.is_err() {
            for directory in directories.iter().chain(handed) {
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
        logs::download(&self.tier, contents, config.log_dirs.absolute()).await?;
        let mut limits = records::limit_records(contents);
        if self.config.registry().is_some()
            || contents.topics.iter().any(|it| it.topic.name == SCHEMAS)
        {
            // This must follow the backup's defaults, which may have a lower value.
            limits.extend(schema_ids::skip(&self.tier, contents, Clock::system().wall()).await?);
        }
        let start = |records| spawn_with_metadata(config.clone(), Environment::system(), records);
        let broker = start(records::metadata_records(contents, config.node.id)).await?;
        let committed = commit_offsets(&broker, contents).await;
        broker.stop().await?;
        committed?;
        limits.push(deletion_hold::record());
        start(limits).await?.stop().await?;
        let metadata = self.config.log_dirs.absolute_metadata();
        if let Some(controller) = &self.controller {
            controller.take_metadata(&metadata, &self.cluster_id)?;
        }
        let handed = self.controller.as_ref().map(|it| &it.directory);
        for directory in handed.into_iter().chain([&metadata]) {
            if !self.users.is_empty() {
                bootstrap_users::write(&SystemDisk, directory, self.users.clone())?;
            }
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
        // This node receives the groups of all former brokers, whatever their limits were.
        pairs.push(("milena.groups.max", "2000000000"));
        pairs.push(("offset.metadata.max.bytes", "2000000000"));
        pairs.push(("milena.group.state.bytes.max", "1000000000000"));
        ServerConfig::embedded(&pairs)
    }
}

/// Commits the group offsets, and sets the pending factor of the internal topics that this creates.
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
        for offsets in records::split_commit(group, offsets) {
            check(
                group,
                admin.alter_consumer_group_offsets(group, offsets).await,
            )?;
        }
    }
    for (group, offsets) in records::group_offsets(contents, |group| &group.start_offsets) {
        let offsets = offsets
            .into_iter()
            .map(|(partition, start)| (partition, start.offset));
        check(
            group,
            admin
                .alter_share_group_offsets(group, offsets.collect_tree())
                .await,
        )?;
    }
    for (name, factor) in &contents.backup.replication_factors {
        if is_internal(name) && *factor > 1 && broker.image().topic(name).is_some() {
            let factor = factor.to_string();
            let pending = [(PENDING_FACTOR, Some(factor.as_str()))];
            broker.alter_topic(name, &pending).await?;
        }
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
