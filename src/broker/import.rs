//! Taking over what a Kafka node has left on its disks.
//!
//! `milena storage import` calls it: [`read`] adds up Kafka's metadata log, and [`begin`] starts a broker on
//! copied partitions whose cluster begins with that metadata. Partitions need no translation: their files are the same.
//! Invariant: nothing in Kafka's directories is changed here.

mod kafka_cluster;
mod kafka_users;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use self::kafka_cluster::KafkaCluster;
use super::own_thread::Starting;
use super::{BrokerHandle, Environment, StartError, World};
use crate::config::ServerConfig;
use milena_metadata::MetadataRecord;
use milena_storage::disk::Disk;
use milena_wire::model::Offset;
use milena_wire::protocol::kafka_metadata;
use milena_wire::record::{Scratch, batches, records, verify_crc};

/// The directory of Kafka's metadata log.
pub(crate) const KAFKA_METADATA: &str = "__cluster_metadata-0";
/// A snapshot, and a file of the log.
const SNAPSHOT: &str = "checkpoint";
const LOG: &str = "log";
/// The digits of the offset in a file's name.
const OFFSET_DIGITS: usize = 20;
/// No file is longer.
const FILE_BYTES_MAX: usize = 1 << 30;

/// What a new cluster begins with.
pub(crate) type FirstRecords = Arc<[MetadataRecord]>;

/// Starts a broker whose new cluster begins with these records, on a thread of its own.
pub(crate) async fn begin(
    config: ServerConfig,
    environment: Environment,
    records: FirstRecords,
) -> Result<BrokerHandle, StartError> {
    let world = World {
        first_records: records,
        ..World::system()
    };
    Starting::begin_in(world, config, environment)?
        .finish()
        .await
}

/// Adds up the metadata log in this directory. The error is a sentence.
pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> Result<KafkaCluster, String> {
    let listed = disk.list(directory).map_err(|error| error.to_string())?;
    let files = |extension: &str| {
        let names = listed.iter().filter(|entry| entry.is_file);
        let names = names.map(|entry| PathBuf::from(&entry.name));
        let mut found: Vec<_> = names
            .filter(|name| name.extension().is_some_and(|found| found == extension))
            .filter_map(|name| Some((offset_of(&name)?, directory.join(name))))
            .collect();
        found.sort();
        found
    };
    let mut cluster = KafkaCluster::default();
    let snapshot = files(SNAPSHOT).pop();
    if let Some((_, path)) = &snapshot {
        replay(disk, path, Offset::ZERO, &mut cluster)?;
    }
    let behind = snapshot.map_or(Offset::ZERO, |(offset, _)| offset);
    for (_, path) in files(LOG) {
        replay(disk, &path, behind, &mut cluster)?;
    }
    Ok(cluster)
}

/// The offset with which a file's name begins.
fn offset_of(name: &Path) -> Option<Offset> {
    let digits = name.to_str()?.get(..OFFSET_DIGITS)?;
    digits.parse().ok().map(Offset)
}

/// Takes the records of a file, from an offset on.
fn replay(
    disk: &dyn Disk,
    path: &Path,
    from: Offset,
    cluster: &mut KafkaCluster,
) -> Result<(), String> {
    let damaged = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let bytes = disk.read_file(path, FILE_BYTES_MAX);
    let bytes = bytes.map_err(|error| error.to_string())?;
    let mut scratch = Scratch::new();
    for batch in batches(&bytes) {
        let (header, batch) = batch.map_err(|error| damaged(&error))?;
        if !verify_crc(batch) {
            return Err(damaged(&format!(
                "the batch at offset {} is damaged",
                header.base_offset
            )));
        }
        if header.is_control() {
            continue;
        }
        let found = records(&header, batch, FILE_BYTES_MAX, &mut scratch);
        let mut found = found.map_err(|error| damaged(&error))?;
        while let Some(record) = found.next().map_err(|error| damaged(&error))? {
            if header.base_offset + i64::from(record.offset_delta) < from {
                continue;
            }
            let record = kafka_metadata::decode(record.value.unwrap_or_default());
            cluster.replay(record.map_err(|error| damaged(&error))?);
        }
    }
    Ok(())
}
