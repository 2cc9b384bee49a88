//! Determines the owner of a directory before anything is written to it.
//!
//! Called at every startup for `log.dirs` and `metadata.log.dir`. It is read-only, so a directory
//! that belongs to another broker stays unchanged.

use std::path::Path;

use super::meta_properties::is_of_zookeeper;
use super::{
    CLEAN_SHUTDOWN_FILE, DirectoryRole, KRAFT_DIRECTORY, MetaProperties, PartitionDirectory,
    QUORUM_DIRECTORY, parse_meta_properties, read_meta_text,
};
use crate::StorageError;
use crate::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
};
use crate::disk::Disk;
use crate::segment::names::{FileKind, FileName};

/// Files that a Milena or Kafka broker writes within seconds of starting, or at shutdown.
const BROKER_FILES: [&str; 5] = [
    CLEAN_SHUTDOWN_FILE,
    RECOVERY_POINT_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    LOG_START_CHECKPOINT,
    CLEANER_CHECKPOINT,
];

/// The evidence of ownership found in a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Owner {
    /// Its `meta.properties`; `None` in a directory that was never formatted.
    #[doc(hidden)]
    pub properties: Option<MetaProperties>,
    /// Whether it contains a Milena metadata quorum.
    #[doc(hidden)]
    pub has_quorum: bool,
    /// Whether it is or was a metadata directory of Apache Kafka (KRaft).
    #[doc(hidden)]
    pub has_kafka_metadata: bool,
    /// Whether ZooKeeper-based Kafka formatted it.
    #[doc(hidden)]
    pub is_of_zookeeper: bool,
}

/// Reads the evidence of ownership. A missing directory yields the default.
///
/// # Errors
/// Fails if the directory cannot be read.
#[doc(hidden)]
pub fn read_owner(disk: &dyn Disk, directory: &Path) -> Result<Owner, StorageError> {
    let text = read_meta_text(disk, directory)?;
    let properties = text
        .as_deref()
        .map(|text| parse_meta_properties(directory, text));
    let exists = |name: &str| Ok(disk.look(&directory.join(name))?.is_some());
    Ok(Owner {
        properties: properties.transpose()?,
        is_of_zookeeper: text.as_deref().is_some_and(is_of_zookeeper),
        has_quorum: exists(QUORUM_DIRECTORY)?,
        has_kafka_metadata: exists(KRAFT_DIRECTORY)?,
    })
}

/// Returns the name of an entry that shows that a broker has run in the directory. Returns `None`
/// if it is empty, only formatted, or has only unrecognised files.
///
/// # Errors
/// Fails if the directory cannot be read.
#[doc(hidden)]
pub fn find_use(disk: &dyn Disk, directory: &Path) -> Result<Option<String>, StorageError> {
    let entries = match disk.list(directory) {
        Ok(entries) => entries,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };
    let (directories, files): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|entry| entry.is_directory);
    let is_broker_file = |name: &str| BROKER_FILES.contains(&name);
    if let Some(file) = files.into_iter().find(|entry| is_broker_file(&entry.name)) {
        return Ok(Some(file.name));
    }
    for entry in directories {
        let parsed = PartitionDirectory::parse(&entry.name);
        if parsed.is_some_and(|parsed| parsed.role == DirectoryRole::Current)
            && has_log(disk, &directory.join(&entry.name))?
        {
            return Ok(Some(entry.name));
        }
    }
    Ok(None)
}

/// Returns whether a directory contains a segment. Unrelated directories can also be named
/// `name-1`.
fn has_log(disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
    let entries = disk.list(directory)?;
    let mut names = entries
        .iter()
        .filter_map(|entry| FileName::parse(&entry.name));
    Ok(names.any(|name| name.kind == FileKind::Log))
}
