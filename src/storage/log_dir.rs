//! The directory-level files of a log directory: its owner, its lock, the clean shutdown marker,
//! and the listing of its partitions.
//!
//! `actors::log_dir::setup` calls this at startup, before any log is opened. Nothing here deletes
//! partition data. A directory that the metadata does not know is not touched, and the log of
//! another topic with the same name is renamed to `-stray` for an operator to review.

mod boot_id;
mod known_dirs;
mod meta_properties;
mod names;
mod owner;
#[doc(hidden)]
pub mod retained;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod truncated;

use std::path::{Path, PathBuf};
use std::sync::Arc;

#[doc(hidden)]
pub use boot_id::{epoch_of_this_boot, forget_boot, note_boot};
#[doc(hidden)]
pub use known_dirs::KnownDirectories;
pub use meta_properties::{InvalidMetaProperties, META_PROPERTIES, MetaProperties};
pub use names::{
    DirectoryRole, PartitionDirectory, current_directory_name, suffixed_directory_name,
};
#[doc(hidden)]
pub use owner::{Owner, find_use, read_owner};
use serde::{Deserialize, Serialize};

use self::meta_properties::{JOURNAL_VERSION, has_journal_mark, with_journal_mark};
use super::StorageError;
use super::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
};
use super::disk::{Disk, DiskFile};
use super::own_file::OwnFile;
use super::{checked_file, reserve};
use milena_wire::model::{TopicPartition, Uuid};

/// The file that a broker keeps locked while it uses the directory.
pub const LOCK_FILE: &str = ".lock";
/// The marker that the last broker flushed everything before it stopped.
pub const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// The subdirectory of the metadata log directory that holds the quorum's log.
pub const QUORUM_DIRECTORY: &str = "quorum";

/// The users that `storage format` stores in the metadata directory for the first startup.
#[doc(hidden)]
pub const FIRST_USERS_FILE: &str = "first-users.json";

/// The name under which the tiered storage cache creates a file and immediately unlinks it.
#[doc(hidden)]
pub const TIER_CACHE_FILE: &str = "milena-tier-cache";

/// Kafka's KRaft metadata log, present in directories taken over from Kafka. It is not treated as a
/// partition and is never modified.
const KRAFT_DIRECTORY: &str = "__cluster_metadata-0";
/// The known subdirectories that are not partitions.
const OWN_DIRECTORIES: [&str; 4] = [
    QUORUM_DIRECTORY,
    KRAFT_DIRECTORY,
    truncated::TRUNCATED_DIRECTORY,
    "lost+found",
];
/// The files of a log directory besides those of [`OwnFile`] and of its reserve.
const OTHER_FILES: [&str; 11] = [
    crate::journal::JOURNAL_FILE,
    FIRST_USERS_FILE,
    TIER_CACHE_FILE,
    META_PROPERTIES,
    LOCK_FILE,
    CLEAN_SHUTDOWN_FILE,
    RECOVERY_POINT_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    LOG_START_CHECKPOINT,
    CLEANER_CHECKPOINT,
    "bootstrap.checkpoint",
];

/// Returns whether Milena or Kafka has written the file `name`, possibly as a temporary one.
pub(super) fn is_own_file(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    OTHER_FILES.contains(&name)
        || OwnFile::ALL.iter().any(|file| file.name() == name)
        || name.starts_with(reserve::FILE_PREFIX)
}

/// Maximum size of the small files read here, which have a few hundred bytes.
const LENGTH_MAX: usize = 64 << 10;

/// The content of the clean shutdown marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The broker epoch at shutdown, which proves to the controller that no data was lost
    /// (KIP-966). Older versions did not write it.
    pub broker_epoch: Option<i64>,
    /// The checksum of `milena-closed-logs`, if Milena wrote the marker.
    pub closed_logs: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct CleanShutdownContent {
    version: i32,
    #[serde(rename = "brokerEpoch")]
    broker_epoch: Option<i64>,
    /// A Milena extension that Kafka ignores.
    #[serde(rename = "closedLogs", skip_serializing_if = "Option::is_none")]
    closed_logs: Option<u64>,
}

/// The entries of a log directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listing {
    /// The partition directories, each with its parsed name.
    pub partitions: Vec<(String, PartitionDirectory)>,
    /// Unrecognised entries, which are never modified.
    pub unknown: Vec<String>,
}

/// Locks the directory until the returned handle is dropped. Returns `None` if another broker holds
/// the lock.
pub fn lock(disk: &dyn Disk, directory: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
    disk.lock(&directory.join(LOCK_FILE))
}

/// Reads `meta.properties`. Returns `None` if the directory is not formatted.
pub fn read_meta_properties(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<MetaProperties>, StorageError> {
    let text = read_meta_text(disk, directory)?;
    text.map(|text| parse_meta_properties(directory, &text))
        .transpose()
}

fn read_meta_text(disk: &dyn Disk, directory: &Path) -> Result<Option<String>, StorageError> {
    let path = directory.join(META_PROPERTIES);
    checked_file::to_text(&path, checked_file::read_editable(disk, &path, LENGTH_MAX)?)
}

/// Corrects a flipped bit in the files that identify a locked directory, before a second one makes
/// that impossible.
#[doc(hidden)]
pub fn restore_identity(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    checked_file::restore_bit(disk, &directory.join(META_PROPERTIES))?;
    checked_file::restore_bit(disk, &OwnFile::LogDirs.path(directory))
}

fn parse_meta_properties(directory: &Path, text: &str) -> Result<MetaProperties, StorageError> {
    MetaProperties::parse(text).map_err(|error| {
        let detail = format!("{error}; restore it from a backup, or treat the disk as lost");
        StorageError::corrupt(&directory.join(META_PROPERTIES), detail)
    })
}

/// Writes `meta.properties`. Also flushes the parent directories, so that a newly created directory
/// survives a power loss.
pub fn write_meta_properties(
    disk: &dyn Disk,
    directory: &Path,
    properties: &MetaProperties,
) -> Result<(), StorageError> {
    for above in directory.ancestors().skip(1) {
        // An empty path is the working directory.
        let is_unnamed = above.as_os_str().is_empty();
        let synced = disk.sync_dir(if is_unnamed { Path::new(".") } else { above });
        if synced.is_err() {
            // Mount points and other users' directories may not be flushable, but they already
            // existed.
            break;
        }
    }
    let text = properties.to_text();
    disk.write_file_atomically(&directory.join(META_PROPERTIES), text.as_bytes())
}

/// What `meta.properties` shows about the directory's journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JournalMark {
    Present,
    /// An earlier release may have changed the logs, so an entry could overwrite newer records.
    Absent,
    /// The file is missing. No release has run since, because it would have written one.
    Unknown,
}

pub(crate) fn journal_mark(disk: &dyn Disk, directory: &Path) -> Result<JournalMark, StorageError> {
    Ok(match read_meta_text(disk, directory)? {
        Some(text) if has_journal_mark(&text) => JournalMark::Present,
        Some(_) => JournalMark::Absent,
        None => JournalMark::Unknown,
    })
}

/// Returns the error for a journal that differs from the segments, in a directory without the mark.
pub(crate) fn missing_journal_mark(directory: &Path) -> StorageError {
    let detail = format!(
        "milena-journal has records that the segments lack, but its line was removed from this file; if Kafka or an earlier release has run here since, delete milena-journal, and otherwise append the line `version={JOURNAL_VERSION}`"
    );
    StorageError::corrupt(&directory.join(META_PROPERTIES), detail)
}

/// Records durably whether the directory has a journal.
pub(crate) fn mark_journal(
    disk: &dyn Disk,
    directory: &Path,
    is_marked: bool,
) -> Result<(), StorageError> {
    let path = directory.join(META_PROPERTIES);
    if is_marked && disk.look(&path)?.is_some_and(|it| !it.is_file) {
        let link = std::io::Error::other("it is a link");
        return Err(StorageError::from_io("replace", &path, link));
    }
    match read_meta_text(disk, directory)? {
        Some(text) if has_journal_mark(&text) != is_marked => {
            disk.write_file_atomically(&path, with_journal_mark(&text, is_marked).as_bytes())
        }
        None if is_marked => Err(StorageError::NotFound { path }),
        _ => Ok(()),
    }
}

/// Reads and deletes the clean shutdown marker, since the directory is now in use. As in Kafka, an
/// unparsable marker still counts, with an unknown epoch.
pub fn take_clean_shutdown(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<CleanShutdown>, StorageError> {
    let path = directory.join(CLEAN_SHUTDOWN_FILE);
    let bytes = match disk.read_file(&path, LENGTH_MAX) {
        Ok(bytes) => bytes,
        // A killed startup may have removed the marker without a flush, and a power loss would
        // restore it.
        Err(error) if error.is_not_found() && disk.exists(directory)? => {
            return disk.sync_dir(directory).map(|()| None);
        }
        Err(error) if error.is_not_found() => return Ok(None),
        Err(StorageError::Corrupt { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    disk.remove_file(&path)?;
    disk.sync_dir(directory)?;
    let content: Option<CleanShutdownContent> = serde_json::from_slice(&bytes).ok();
    let (broker_epoch, closed_logs) = content.map_or((None, None), |content| {
        (content.broker_epoch, content.closed_logs)
    });
    Ok(Some(CleanShutdown {
        broker_epoch,
        closed_logs,
    }))
}

/// Writes the clean shutdown marker. Call this last, after everything is flushed. `closed_logs` is
/// the result of [`write_closed_logs`](super::closed_logs::write_closed_logs).
pub fn write_clean_shutdown(
    disk: &dyn Disk,
    directory: &Path,
    broker_epoch: i64,
    closed_logs: Option<u64>,
) -> Result<(), StorageError> {
    let content = CleanShutdownContent {
        version: 0,
        broker_epoch: Some(broker_epoch),
        closed_logs,
    };
    let path = directory.join(CLEAN_SHUTDOWN_FILE);
    let text = serde_json::to_string(&content)
        .map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
    disk.write_file_atomically(&path, text.as_bytes())
}

/// Lists a log directory sorted by name, omitting the broker's own files and directories.
pub fn list(disk: &dyn Disk, directory: &Path) -> Result<Listing, StorageError> {
    let mut listing = Listing::default();
    for entry in disk.list(directory)? {
        let name = entry.name.as_str();
        let is_ours = if entry.is_directory {
            OWN_DIRECTORIES.contains(&name) || retained::parse_name(name).is_some()
        } else {
            entry.is_file && is_own_file(name)
        };
        if is_ours {
            continue;
        }
        match PartitionDirectory::parse(name).filter(|_| entry.is_directory) {
            Some(parsed) => listing.partitions.push((entry.name, parsed)),
            None => listing.unknown.push(entry.name),
        }
    }
    Ok(listing)
}

/// Renames a partition directory for later deletion or as a stray, and returns the new name.
/// `unique` distinguishes it from earlier ones. The caller flushes the rename with
/// [`Disk::sync_dir`], once for any number of them.
pub fn rename_partition(
    disk: &dyn Disk,
    directory: &Path,
    name: &str,
    partition: &TopicPartition,
    role: DirectoryRole,
    unique: Uuid,
) -> Result<String, StorageError> {
    let new_name = suffixed_directory_name(partition, role, unique);
    disk.rename(&directory.join(name), &directory.join(&new_name))?;
    Ok(new_name)
}

/// Removes a partition directory that was renamed for deletion or as a stray, or an unfinished copy.
///
/// # Panics
/// If the directory has the name under which a log is opened. A deletion always renames it first.
#[doc(hidden)]
pub fn remove_renamed(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    let name = path.file_name().and_then(|name| name.to_str());
    let role = name
        .and_then(PartitionDirectory::parse)
        .map(|parsed| parsed.role);
    assert!(
        role.is_some_and(|role| role != DirectoryRole::Current),
        "{} is not a renamed partition directory",
        path.display()
    );
    disk.remove_dir_all(path)
}

/// Renames a partition directory for deletion, and returns the path that the caller must remove.
///
/// If there is no space for the longer name, the directory is removed at once. Its segments go
/// first, from the newest, so that a crash leaves a shorter log with its topic id.
#[doc(hidden)]
pub fn retire_partition(
    disk: &dyn Disk,
    directory: &Path,
    partition: &TopicPartition,
    unique: Uuid,
) -> Result<Option<PathBuf>, StorageError> {
    let name = current_directory_name(partition);
    match rename_partition(
        disk,
        directory,
        &name,
        partition,
        DirectoryRole::Deleted,
        unique,
    ) {
        Err(error) if error.is_out_of_space() => {}
        renamed => return Ok(Some(directory.join(renamed?))),
    }
    let path = directory.join(name);
    for file in disk
        .list(&path)?
        .iter()
        .rev()
        .filter(|it| it.name.ends_with(".log"))
    {
        disk.remove_file(&path.join(&file.name))?;
        disk.sync_dir(&path)?;
    }
    disk.remove_dir_all(&path).map(|()| None)
}
