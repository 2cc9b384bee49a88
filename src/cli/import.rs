//! `milena storage import`: converts the data of a stopped Apache Kafka node into a Milena log
//! directory.
//!
//! It inspects Kafka's directories and prints a plan. With `--execute` it copies the partitions and
//! starts a broker on them once, which validates every batch. Anything that cannot be imported is
//! listed. Kafka's files are never modified, and the copy is removed if the import fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;

use super::terminal::Progress;
use crate::broker::import::{self, FirstRecords, KAFKA_METADATA, KafkaCluster};
use crate::broker::{BrokerHandle, Environment, StartError};
use crate::config::ServerConfig;
use milena_storage::StorageError;
use milena_storage::checkpoint::{
    LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, read_offsets, write_offsets,
};
use milena_storage::disk::{Disk as _, DiskFile, SystemDisk};
use milena_storage::log_dir::{
    MetaProperties, QUORUM_DIRECTORY, read_meta_properties, write_meta_properties,
};
use milena_telemetry::log_setup;
use milena_wire::model::{Offset, TopicPartition};

/// The checkpoint files with the log start offsets and Kafka's recovery points.
const OFFSETS: [&str; 2] = [LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT];

/// The arguments of `milena storage import`.
#[derive(Debug, Args)]
pub(super) struct ImportArguments {
    /// Kafka's log directories: all of log.dirs, and metadata.log.dir if it is set
    #[arg(value_name = "DIR", required = true)]
    from: Vec<PathBuf>,
    /// Log directory to create; must be empty or not exist
    #[arg(long, value_name = "DIR", default_value = "./milena-data")]
    to: PathBuf,
    /// Perform the import instead of printing the plan
    #[arg(long)]
    execute: bool,
}

/// The contents of Kafka's directories.
struct Found {
    properties: MetaProperties,
    cluster: KafkaCluster,
    /// The directory of each partition.
    partitions: BTreeMap<TopicPartition, PathBuf>,
    offsets: [BTreeMap<TopicPartition, Offset>; 2],
    /// Keeps other processes out of the directories during the import.
    _locks: Vec<Arc<dyn DiskFile>>,
}

/// Runs `milena storage import`.
pub(super) fn run(arguments: &ImportArguments) -> ExitCode {
    match import(arguments) {
        Ok(text) => super::print(&text),
        Err(message) => super::fail(&message),
    }
}

fn import(arguments: &ImportArguments) -> Result<String, String> {
    let found = look(&arguments.from)?;
    let to = std::path::absolute(&arguments.to).map_err(|error| error.to_string())?;
    if fs::read_dir(&to).is_ok_and(|mut entries| entries.next().is_some()) {
        let to = to.display();
        return Err(format!(
            "{to} is not empty; choose another directory with --to"
        ));
    }
    let node = found.properties.node_id;
    let directory = to.display().to_string();
    let id = node.to_string();
    // Disable retention and compaction, because the broker does not have its real settings yet.
    let settings = [
        ("log.dirs", &*directory),
        ("node.id", &*id),
        ("log.initial.task.delay.ms", "2000000000"),
        ("log.cleaner.enable", "false"),
    ];
    let config = ServerConfig::embedded(&settings).map_err(|error| error.to_string())?;
    let topics = found.cluster.topics_count();
    let count = found.partitions.len();
    let cluster_id = &found.properties.cluster_id;
    let (records, left) = found.cluster.into_records(node, &config.tables());
    let mut text =
        format!("cluster {cluster_id}, node {node}: {topics} topics, {count} partitions\n");
    for what in left {
        text.push_str(&format!("not imported: {what}\n"));
    }
    if !arguments.execute {
        text.push_str(&format!(
            "dry run: add --execute to copy the data to {directory}\n"
        ));
        return Ok(text);
    }
    // Print the plan before the copy, which can take a long time.
    io::stdout()
        .lock()
        .write_all(text.as_bytes())
        .map_err(|error| error.to_string())?;
    // Show warnings from log recovery, but not the one about the disabled cleaner.
    log_setup::install(Some("warn,milena::actors::cleaner=error"))?;
    let copied = Copied::begin(&found.partitions, &to)?;
    let records = records.into();
    let imported = begin(config, &to, &found.properties, &found.offsets, records)?;
    copied.keep();
    Ok(format!(
        "imported {imported} records into {directory}. Start the broker with Kafka's configuration file, which has your retention and other defaults:\n    \
         milena KAFKA/config/server.properties --override log.dirs={directory} --override node.id={node}\n"
    ))
}

/// Locks and validates Kafka's directories without modifying them.
fn look(directories: &[PathBuf]) -> Result<Found, String> {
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
        locks.extend(super::storage::take(&disk, directory)?);
        let kraft = directory.join(KAFKA_METADATA);
        if kraft.is_dir() {
            metadata = Some(kraft);
        }
        for (found, file) in offsets.iter_mut().zip(OFFSETS) {
            let listed = read_offsets(&disk, &directory.join(file)).map_err(message)?;
            let here = |at: &TopicPartition| directory.join(at.to_string()).is_dir();
            found.extend(listed.into_iter().filter(|(at, _)| here(at)));
        }
        note_partitions(directory, &mut partitions)?;
    }
    let metadata = metadata.ok_or_else(|| {
        format!("{KAFKA_METADATA} is in none of these directories; also pass `metadata.log.dir`. ZooKeeper-based clusters cannot be imported")
    })?;
    let properties = properties.ok_or("no directory specified")?;
    let cluster = import::read(&disk, &metadata)?;
    if let Some(partition) = cluster.elsewhere(properties.node_id) {
        return Err(format!(
            "{partition} has replicas on nodes other than {}; only a single-node cluster can be imported",
            properties.node_id
        ));
    }
    let known: BTreeSet<TopicPartition> = cluster.partitions().collect();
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
    Ok(Found {
        partitions: known.into_iter().map(place).collect::<Result<_, _>>()?,
        properties,
        cluster,
        offsets,
        _locks: locks,
    })
}

/// Adds the subdirectories of a log directory to `partitions`, by name.
fn note_partitions(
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

/// A guard that removes the copied data on drop, unless [`Copied::keep`] is called.
struct Copied {
    to: PathBuf,
    is_kept: bool,
}

impl Copied {
    fn begin(partitions: &BTreeMap<TopicPartition, PathBuf>, to: &Path) -> Result<Copied, String> {
        let copied = Copied {
            to: to.to_owned(),
            is_kept: false,
        };
        fs::create_dir_all(to).map_err(|error| format!("{}: {error}", to.display()))?;
        let mut progress = Progress::new(partitions.len() as u64, "partitions");
        for ((partition, from), count) in partitions.iter().zip(0..) {
            progress.show(count);
            copy(from, &to.join(partition.to_string()))
                .map_err(|error| format!("cannot copy {}: {error}", from.display()))?;
        }
        Ok(copied)
    }

    fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.to)
        {
            log::warn!(
                "cannot remove the incomplete import in {}: {error}",
                self.to.display()
            );
        }
    }
}

/// Copies and syncs the files of a partition. Like the broker, it ignores symbolic links.
fn copy(from: &Path, into: &Path) -> io::Result<()> {
    fs::create_dir(into)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let to = into.join(entry.file_name());
            fs::copy(entry.path(), &to)?;
            fs::File::open(&to)?.sync_all()?;
        }
    }
    Ok(())
}

/// Formats `to` with Kafka's cluster id and runs a broker on it, which recovers the partitions and
/// applies the metadata. Returns the number of records.
fn begin(
    config: ServerConfig,
    to: &Path,
    properties: &MetaProperties,
    offsets: &[BTreeMap<TopicPartition, Offset>; 2],
    records: FirstRecords,
) -> Result<i64, String> {
    let message = |error: StorageError| error.to_string();
    let properties = MetaProperties {
        directory_id: None,
        ..properties.clone()
    };
    let quorum = to.join(QUORUM_DIRECTORY);
    SystemDisk.create_dir_all(&quorum).map_err(message)?;
    write_meta_properties(&SystemDisk, to, &properties).map_err(message)?;
    for (offsets, file) in offsets.iter().zip(OFFSETS) {
        write_offsets(&SystemDisk, &to.join(file), offsets).map_err(message)?;
    }
    let [_, flushed] = offsets;
    let system = actix_rt::System::new();
    system.block_on(async {
        let broker = import::begin(config, Environment::system(), records).await;
        let broker = broker.map_err(|error: StartError| error.to_string())?;
        let counted = count(&broker, flushed).await;
        let stopped = broker.stop().await.map_err(|error| error.to_string());
        stopped.and(counted)
    })
}

/// Counts the records of all partitions. Fails if a partition did not open or ends before Kafka's
/// recovery point.
async fn count(
    broker: &BrokerHandle,
    flushed: &BTreeMap<TopicPartition, Offset>,
) -> Result<i64, String> {
    let mut records = 0;
    let image = broker.image();
    for topic in image.topics.values() {
        let described = broker.describe_topic(&topic.name).await;
        let described = described.map_err(|error| error.to_string())?;
        for (partition, index) in described.partitions.iter().zip(0..) {
            let at = TopicPartition::new(&*topic.name, index);
            let offsets = partition.offsets.as_ref();
            let offsets = offsets.ok_or_else(|| format!("{at} cannot be opened"))?;
            if flushed
                .get(&at)
                .is_some_and(|flushed| offsets.end < *flushed)
            {
                return Err(format!(
                    "{at} is damaged: it ends at offset {}",
                    offsets.end
                ));
            }
            records += offsets.end.0 - offsets.start.0;
        }
    }
    Ok(records)
}
