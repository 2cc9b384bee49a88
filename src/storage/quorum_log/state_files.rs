//! The quorum's state files: the vote, the purge point, the committed id and snapshots.
//!
//! Each holds one frame and is replaced atomically. A snapshot is durable before the previous one
//! is deleted and before the log is purged.

use std::path::{Path, PathBuf};

use super::codec::VALUE_LENGTH_MAX;
use super::frame::{self, Kind};
use crate::StorageError;
use crate::disk::Disk;

pub(super) const VOTE_FILE: &str = "vote";
pub(super) const PURGED_FILE: &str = "purged";
pub(super) const COMMITTED_FILE: &str = "committed";
/// Empty; only its existence counts.
pub(super) const CATCHING_UP_FILE: &str = "catching-up";
const SNAPSHOT_SUFFIX: &str = ".snapshot";
const UNFINISHED_SUFFIX: &str = ".tmp";

/// Whether the file with this name holds one frame.
pub(super) fn is_state_file(name: &str) -> bool {
    [VOTE_FILE, PURGED_FILE, COMMITTED_FILE].contains(&name) || name.ends_with(SNAPSHOT_SUFFIX)
}

/// Replaces a state file.
pub(super) fn write(
    disk: &dyn Disk,
    path: &Path,
    kind: Kind,
    index: u64,
    payload: &[u8],
) -> Result<(), StorageError> {
    let bytes = frame::encode(kind, index, 1, &[payload])
        .ok_or_else(|| StorageError::corrupt(path, "its content is too long to be written"))?;
    let written = disk.write_file_atomically(path, &bytes);
    if written.as_ref().is_err_and(StorageError::is_out_of_space) {
        let mut unfinished = path.as_os_str().to_owned();
        unfinished.push(UNFINISHED_SUFFIX);
        // A partial file would keep the disk full. If this fails, the next startup deletes it.
        let _ = disk.remove_file(Path::new(&unfinished));
    }
    written
}

/// Reads a state file's index and payload, or returns `None` if it does not exist. These files are
/// replaced atomically, so corruption is never the result of a crash.
pub(super) fn read(
    disk: &dyn Disk,
    path: &Path,
    kind: Kind,
) -> Result<Option<(u64, Vec<u8>)>, StorageError> {
    let bytes = match disk.read_file(path, VALUE_LENGTH_MAX + frame::HEAD_SIZE) {
        Ok(bytes) => bytes,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };
    let damaged = |detail: String| {
        StorageError::corrupt(
            path,
            format!(
                "{detail} (position 0); restore it, or, if other nodes have the metadata, run `milena storage recover-quorum --rejoin`"
            ),
        )
    };
    let frame = frame::parse(&bytes).map_err(|error| damaged(error.to_string()))?;
    if frame.kind != kind || frame.size() != bytes.len() {
        return Err(damaged(
            "its content does not match its file name".to_owned(),
        ));
    }
    Ok(Some((frame.index, frame.payload.to_vec())))
}

/// Returns the path of the snapshot at `index`.
pub(super) fn snapshot_path(directory: &Path, index: u64) -> PathBuf {
    directory.join(format!("{index:020}{SNAPSHOT_SUFFIX}"))
}

/// Returns the index of the newest snapshot. Deletes older snapshots and temporary files, which
/// only a crash leaves behind.
pub(super) fn newest_snapshot(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<u64>, StorageError> {
    let mut indexes = Vec::new();
    for entry in disk.list(directory)? {
        if entry.name.ends_with(UNFINISHED_SUFFIX) {
            disk.remove_file(&directory.join(&entry.name))?;
        } else if let Some(digits) = entry.name.strip_suffix(SNAPSHOT_SUFFIX) {
            indexes.extend(digits.parse::<u64>().ok());
        }
    }
    let newest = indexes.iter().copied().max();
    if indexes.len() > 1 {
        // After a process crash the newest snapshot's name may be unflushed. Flush it before
        // deleting the others.
        disk.sync_dir(directory)?;
    }
    for older in indexes.into_iter().filter(|index| Some(*index) != newest) {
        disk.remove_file(&snapshot_path(directory, older))?;
    }
    Ok(newest)
}
