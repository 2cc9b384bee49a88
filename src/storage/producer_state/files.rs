//! Reads, writes and deletes producer snapshot files, named `<20-digit offset>.snapshot`.
//!
//! `storage::Log` writes one on every roll and on close, so that recovery replays only the batches
//! after the newest. A corrupt snapshot is treated as missing: an older one and a longer replay
//! give the same state.

use std::io::IoSlice;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::ProducerStates;
use crate::StorageError;
use crate::disk::{Disk, OpenMode};
use milena_wire::model::{Offset, Timestamp};

/// The file name suffix of a producer snapshot.
pub const SNAPSHOT_SUFFIX: &str = ".snapshot";

const OFFSET_DIGITS: usize = 20;
/// Maximum file size: five million entries of 46 bytes.
const LENGTH_MAX: usize = 256 << 20;

/// Returns the path of the snapshot at `offset`.
pub fn snapshot_path(directory: &Path, offset: Offset) -> PathBuf {
    directory.join(format!("{:020}{SNAPSHOT_SUFFIX}", offset.0))
}

/// Returns the offsets of the snapshots in a directory, ascending. A missing directory has none.
pub fn list_snapshots(disk: &dyn Disk, directory: &Path) -> Result<Vec<Offset>, StorageError> {
    let entries = match disk.list(directory) {
        Ok(entries) => entries,
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut offsets: Vec<Offset> = entries
        .iter()
        .filter(|entry| !entry.is_directory)
        .filter_map(|entry| offset_of(&entry.name))
        .collect();
    offsets.sort_unstable();
    Ok(offsets)
}

fn offset_of(name: &str) -> Option<Offset> {
    let digits = name.strip_suffix(SNAPSHOT_SUFFIX)?;
    let only_digits = digits.len() == OFFSET_DIGITS && digits.bytes().all(|b| b.is_ascii_digit());
    only_digits.then(|| digits.parse().ok().map(Offset))?
}

/// Loads the newest valid snapshot within the log's offset range, deleting corrupt ones on the way.
/// The caller replays the batches from the result's end offset, which is `log_start_offset` if
/// there is no snapshot.
pub fn load_newest_snapshot(
    disk: &dyn Disk,
    directory: &Path,
    log_start_offset: Offset,
    log_end_offset: Offset,
    expiration_ms: i64,
    now: Timestamp,
) -> Result<ProducerStates, StorageError> {
    let offsets = list_snapshots(disk, directory)?;
    let range = log_start_offset..=log_end_offset;
    load_newest_of(disk, directory, &offsets, range, expiration_ms, now)
}

/// Like [`load_newest_snapshot`], given the snapshot offsets in ascending order.
pub fn load_newest_of(
    disk: &dyn Disk,
    directory: &Path,
    snapshots: &[Offset],
    range: RangeInclusive<Offset>,
    expiration_ms: i64,
    now: Timestamp,
) -> Result<ProducerStates, StorageError> {
    for offset in snapshots.iter().rev().copied() {
        if range.contains(&offset)
            && let Some(states) = load_or_delete(disk, directory, offset, expiration_ms, now)?
        {
            return Ok(states);
        }
    }
    let mut states = ProducerStates::new(expiration_ms);
    states.set_end_offset(*range.start());
    Ok(states)
}

/// Loads the snapshot at `offset`, or deletes it if it is corrupt.
pub(crate) fn load_or_delete(
    disk: &dyn Disk,
    directory: &Path,
    offset: Offset,
    expiration_ms: i64,
    now: Timestamp,
) -> Result<Option<ProducerStates>, StorageError> {
    let path = snapshot_path(directory, offset);
    let detail = match disk.read_file(&path, LENGTH_MAX) {
        Ok(bytes) => match ProducerStates::from_snapshot(&bytes, offset, expiration_ms, now) {
            Ok(states) => return Ok(Some(states)),
            Err(invalid) => invalid.to_string(),
        },
        Err(StorageError::Corrupt { detail, .. }) => detail,
        Err(error) => return Err(error),
    };
    log::warn!(
        "deleting the invalid producer snapshot {}: {detail}",
        path.display()
    );
    disk.remove_file(&path).map(|()| None)
}

/// Loads the snapshot at exactly `offset`. Returns `None` if it is missing or corrupt.
pub fn load_snapshot(
    disk: &dyn Disk,
    directory: &Path,
    offset: Offset,
    expiration_ms: i64,
    now: Timestamp,
) -> Result<Option<ProducerStates>, StorageError> {
    match disk.read_file(&snapshot_path(directory, offset), LENGTH_MAX) {
        Ok(bytes) => Ok(ProducerStates::from_snapshot(&bytes, offset, expiration_ms, now).ok()),
        Err(StorageError::Corrupt { .. }) => Ok(None),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes a snapshot at the end offset of `states` and returns that offset. With `sync` it is
/// flushed. Without, a torn file is detected by its checksum.
pub fn write_snapshot(
    disk: &dyn Disk,
    directory: &Path,
    states: &ProducerStates,
    sync: bool,
) -> Result<Offset, StorageError> {
    let offset = states.end_offset();
    let path = snapshot_path(directory, offset);
    let bytes = states.to_snapshot();
    let file = disk.open(&path, OpenMode::Truncate)?;
    if let Err(error) = file.write_at(&[IoSlice::new(&bytes)], 0) {
        if error.is_passing() {
            // The log continues, and a verification would take the partial file for damage.
            disk.remove_file(&path)?;
        }
        return Err(error);
    }
    if sync {
        file.sync_data()?;
        disk.sync_dir(directory)?;
    }
    Ok(offset)
}

/// Deletes the snapshots that `is_unused` selects, such as those above a truncation point.
pub fn delete_snapshots(
    disk: &dyn Disk,
    directory: &Path,
    is_unused: impl Fn(Offset) -> bool,
) -> Result<(), StorageError> {
    for offset in list_snapshots(disk, directory)? {
        if is_unused(offset) {
            disk.remove_file_if_present(&snapshot_path(directory, offset))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
