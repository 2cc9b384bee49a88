//! Reads the KRaft metadata snapshot and log of a stopped Kafka node.

use std::path::{Path, PathBuf};

use super::kafka_cluster::KafkaCluster;
use milena_storage::disk::Disk;
use milena_wire::model::Offset;
use milena_wire::protocol::kafka_metadata;
use milena_wire::record::{Scratch, batches, records, verify_crc};

/// The directory of Kafka's metadata log.
pub(super) const KAFKA_METADATA: &str = "__cluster_metadata-0";
/// The file extensions of snapshots and log segments.
const SNAPSHOT: &str = "checkpoint";
const LOG: &str = "log";
/// The number of offset digits in a file name.
const OFFSET_DIGITS: usize = 20;
/// The maximum size of a snapshot or segment.
const FILE_BYTES_MAX: usize = 1 << 30;

/// Replays the newest snapshot in this directory, and the log after it.
pub(super) fn read(disk: &dyn Disk, directory: &Path) -> Result<KafkaCluster, String> {
    let listed = disk.list(directory).map_err(|error| error.to_string())?;
    let files = |extension: &str| {
        let mut found: Vec<_> = listed
            .iter()
            .filter(|entry| entry.is_file)
            .map(|entry| PathBuf::from(&entry.name))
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
    let snapshot_end = snapshot.map_or(Offset::ZERO, |(offset, _)| offset);
    for (_, path) in files(LOG) {
        replay(disk, &path, snapshot_end, &mut cluster)?;
    }
    Ok(cluster)
}

/// Parses the offset at the start of a file name.
fn offset_of(name: &Path) -> Option<Offset> {
    let digits = name.to_str()?.get(..OFFSET_DIGITS)?;
    digits.parse().ok().map(Offset)
}

/// Replays the records of one file, starting at offset `from`.
fn replay(
    disk: &dyn Disk,
    path: &Path,
    from: Offset,
    cluster: &mut KafkaCluster,
) -> Result<(), String> {
    let damaged = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let bytes = disk
        .read_file(path, FILE_BYTES_MAX)
        .map_err(|error| error.to_string())?;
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
        let mut found = records(&header, batch, FILE_BYTES_MAX, &mut scratch)
            .map_err(|error| damaged(&error))?;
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
