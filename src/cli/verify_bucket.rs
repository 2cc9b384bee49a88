//! The arguments of `milena storage verify`, and its check of an object store, which changes
//! nothing.
//!
//! The exit status is 0 if there is no damage, 1 if there is damage, and 2 if the check could not
//! run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::sources::SourceArguments;
use super::storage::FAILED;
use crate::restore::{Bucket, RestoreError};
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_server::backup::{self, ClusterBackup, GroupBackup, PartitionBackup, TopicBackup};
use milena_settings::key;
use milena_tier::{BackupKind, Depth, PartitionTier, StoredSnapshots, Tier, TierError};
use milena_wire::CollectTree as _;
use milena_wire::model::{TopicId, shown};

const SNAPSHOT_INTERVAL: &str = "milena.tier.snapshot.interval.ms";

#[derive(Default)]
struct Tally {
    partitions: u64,
    segments: u64,
    bytes: u64,
    snapshots: u64,
    problems: u64,
}

/// The arguments of `milena storage verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArguments {
    /// Log directory or partition directory, written by Milena or by Kafka
    #[arg(value_name = "DIR", required_unless_present = "bucket")]
    directory: Option<PathBuf>,
    /// Check the object store that this broker configuration names, instead of a directory
    #[arg(long, value_name = "FILE", num_args = 0..=1, conflicts_with = "directory")]
    bucket: Option<Option<PathBuf>>,
    /// Check only the manifests and indexes of the object store, without downloading records
    #[arg(long, conflicts_with = "directory")]
    metadata_only: bool,
    /// With --bucket, also read KAFKA_* environment variables
    #[arg(long, conflicts_with = "directory")]
    env: bool,
    /// With --bucket, set a configuration key (repeatable)
    #[arg(
        long = "override",
        value_name = "KEY=VALUE",
        conflicts_with = "directory"
    )]
    overrides: Vec<String>,
}

/// Runs `milena storage verify`.
pub(super) fn run(arguments: VerifyArguments) -> ExitCode {
    if let Some(directory) = &arguments.directory {
        return super::storage::verify(directory);
    }
    let sources = SourceArguments {
        file: arguments.bucket.flatten(),
        config: None,
        env: arguments.env,
        overrides: arguments.overrides,
    };
    let depth = if arguments.metadata_only {
        Depth::Metadata
    } else {
        Depth::Records
    };
    verify_bucket(&sources, depth)
}

/// Verifies the object store that a configuration names.
fn verify_bucket(sources: &SourceArguments, depth: Depth) -> ExitCode {
    let verified = sources.read().and_then(|config| {
        let verified = actix_rt::System::new().block_on(verify(config, depth));
        verified.map_err(|error| error.to_string())
    });
    match verified {
        Ok(tally) => {
            if tally.snapshots > 0 {
                let count = tally.snapshots;
                super::print_part(&format!(
                    "intact snapshots of compacted partitions: {count}\n"
                ));
            }
            super::print_part(&format!(
                "partitions: {}, intact segments: {} ({} bytes), problems: {}\n",
                tally.partitions, tally.segments, tally.bytes, tally.problems
            ));
            ExitCode::from(u8::from(tally.problems > 0))
        }
        Err(message) => {
            super::print_error(&message);
            ExitCode::from(FAILED)
        }
    }
}

async fn verify(config: ServerConfig, depth: Depth) -> Result<Tally, RestoreError> {
    let interval = EffectiveConfig::of_file(&config.tables()).millis(key!(SNAPSHOT_INTERVAL));
    let bucket = Bucket::open(config)?;
    let tier = &bucket.tier;
    let location = tier.location();
    let Some(owner) = tier.owner().await? else {
        return Err(RestoreError::Unused(location));
    };
    super::print_part(&format!(
        "{location} belongs to cluster {}\n",
        shown(&owner)
    ));
    let mut tally = Tally::default();
    let topics = verify_backups(tier, &mut tally).await?;
    let tiered = topics.values().filter(|it| it.is_tiered).map(|it| it.id);
    let ids: BTreeSet<TopicId> = tiered.chain(tier.topic_ids().await?).collect_tree();
    for topic_id in ids {
        let topic = topics.get(&topic_id);
        let (name, indexes) = match topic {
            Some(topic) => (topic.name.clone(), topic.stored_partitions(tier).await?),
            None => (
                topic_id.to_string(),
                tier.partitions(topic_id).await?.into_iter().collect_tree(),
            ),
        };
        for index in indexes {
            let name = format!("{}-{index}", shown(&name));
            let partition = tier.partition(topic_id, index);
            let backup = topic.map(|topic| topic.partition(index));
            verify_partition(&partition, &name, backup, depth, &mut tally).await?;
        }
    }
    for topic in topics.values() {
        verify_snapshots(tier, topic, depth, !interval.is_zero(), &mut tally).await?;
    }
    Ok(tally)
}

/// Verifies the newest snapshot of each partition of a compacted topic.
async fn verify_snapshots(
    tier: &Tier,
    topic: &TopicBackup,
    depth: Depth,
    is_required: bool,
    tally: &mut Tally,
) -> Result<(), TierError> {
    for index in topic.compacted_partitions(tier).await? {
        let partition = tier.partition(topic.id, index);
        let StoredSnapshots {
            newest,
            mut damaged,
            ..
        } = partition.snapshots().await?;
        let parts = newest.iter().flat_map(|snapshot| &snapshot.parts);
        for part in parts.filter(|_| depth == Depth::Records) {
            match partition.read_snapshot_part(part).await {
                Err(error) if error.is_lost() => damaged.push(error),
                read => drop(read?),
            }
        }
        tally.snapshots += u64::from(newest.is_some() && damaged.is_empty());
        let place = format!("the snapshot of {}-{index}", shown(&topic.name));
        for error in &damaged {
            let remedy = "a running leader writes a new snapshot once the object is deleted";
            tally.report(&place, format_args!("{error}; {remedy}"));
        }
        if is_required && newest.is_none() && damaged.is_empty() {
            tally.report(
                &place,
                "it does not exist, which is normal only during its first upload",
            );
        }
    }
    Ok(())
}

/// Verifies the newest backups, and returns the topics in them.
async fn verify_backups(
    tier: &Tier,
    tally: &mut Tally,
) -> Result<BTreeMap<TopicId, TopicBackup>, RestoreError> {
    let mut damaged = Vec::new();
    let cluster: Option<ClusterBackup> =
        backup::read(tier, BackupKind::Cluster, &mut damaged).await?;
    if cluster.is_none() {
        super::warn("the store has no backup, so `milena storage restore` cannot use it");
    }
    let cluster = cluster.unwrap_or_default();
    for shard in 0..cluster.group_shards {
        backup::read::<Vec<GroupBackup>>(tier, BackupKind::Groups(shard), &mut damaged).await?;
    }
    for error in &damaged {
        tally.report("backup", error);
    }
    let topics = cluster.topics.into_iter();
    Ok(topics.map(|topic| (topic.id, topic)).collect_tree())
}

async fn verify_partition(
    partition: &PartitionTier,
    name: &str,
    backup: Option<PartitionBackup>,
    depth: Depth,
    tally: &mut Tally,
) -> Result<(), TierError> {
    tally.partitions += 1;
    let retained = backup.unwrap_or_default().offsets();
    let manifest = match partition.load_newest_manifest().await {
        Ok(Some(manifest)) => manifest,
        Ok(None)
            if !retained.is_empty() || backup.is_some() && partition.had_manifest().await? =>
        {
            let key = "the manifest of its segments".to_owned();
            tally.report(name, &TierError::NotFound { key });
            return Ok(());
        }
        Ok(None) => {
            super::warn(&format!(
                "{name} has objects but no manifest, which is normal only during its first upload \
                 or its deletion"
            ));
            return Ok(());
        }
        Err(error) if error.is_corrupt() => {
            tally.report(name, &error);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let mut verified = partition.verify(&manifest, retained.start, depth).await?;
    verified.require_end(backup.unwrap_or_default().required_end(&manifest));
    tally.segments += verified.segments;
    tally.bytes += verified.bytes;
    for (offset, error) in &verified.problems {
        tally.report(&format!("{name} at offset {offset}"), error);
    }
    Ok(())
}

impl Tally {
    fn report(&mut self, place: &str, error: impl std::fmt::Display) {
        self.problems += 1;
        super::print_part(&format!("{place}: {error}\n"));
    }
}
