//! Verifies the top level of a log directory: its entries, checkpoints and quorum files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::StorageError;
use crate::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    read_offsets,
};
use crate::disk::Disk;
use crate::journal::{JOURNAL_FILE, Overlay, Replay};
use crate::log_dir::{self, DirectoryRole, META_PROPERTIES, PartitionDirectory, QUORUM_DIRECTORY};
use crate::quorum_log::verify_file;
use crate::scrub::read_damaged_ranges;
use milena_wire::model::{Offset, TopicPartition};

use super::{Checked, Finding, FindingSink, unless_corrupt};

/// Kafka's KRaft metadata log, which is not verified.
const KRAFT_DIRECTORY: &str = "__cluster_metadata-0";
/// Maximum size of a quorum file, far above any real one.
const QUORUM_FILE_LENGTH_MAX: usize = 1 << 30;

/// The parts of a log directory that remain to be verified.
#[derive(Debug, Default)]
pub struct Contents {
    /// The partition directories, including future and stray ones.
    pub partitions: Vec<PathBuf>,
}

/// The verified offset range of each partition.
pub type Ends = BTreeMap<TopicPartition, Checked>;

/// Returns a disk on which the logs of `directory` include the entries of its journal, if it has one.
///
/// # Errors
/// Fails if the journal or one of its segments cannot be read.
#[doc(hidden)]
pub fn with_journal(
    disk: Arc<dyn Disk>,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<Arc<dyn Disk>, StorageError> {
    let mut damages = Vec::new();
    let overlay = Overlay::read(&disk, directory, &mut |error| damages.push(error))?;
    for error in damages {
        unless_corrupt::<()>(Err(error), report)?;
    }
    let Some(overlay) = overlay else {
        return Ok(disk);
    };
    let what = match overlay.missing() {
        Replay { entries: 0, .. } => {
            "the segments have all its records; the broker removes it when it starts".to_owned()
        }
        Replay {
            bytes, segments, ..
        } => format!(
            "it has the only copy of {bytes} bytes in {segments} of the segments, which are verified as part of them; the broker restores them when it starts"
        ),
    };
    report(Finding::note(&directory.join(JOURNAL_FILE), what));
    Ok(Arc::new(overlay))
}

/// Lists a log directory, reports unrecognised entries, and verifies its metadata and quorum files.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn list_directory(
    disk: &dyn Disk,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<Contents, StorageError> {
    let mut contents = Contents::default();
    for entry in disk.list(directory)? {
        let path = directory.join(&entry.name);
        if !entry.is_directory {
            if !entry.is_file || !log_dir::is_own_file(&entry.name) {
                report(Finding::note(
                    &path,
                    "not recognised; the broker ignores it",
                ));
            }
            continue;
        }
        let parsed = PartitionDirectory::parse(&entry.name);
        match (entry.name.as_str(), parsed) {
            (QUORUM_DIRECTORY, _) => check_quorum(disk, &path, report)?,
            // Its snapshots have their own naming scheme, and its batches do not belong to a topic.
            (KRAFT_DIRECTORY, _) => {
                report(Finding::note(&path, "Kafka's metadata log; not verified"))
            }
            (log_dir::truncated::TRUNCATED_DIRECTORY, _) => report(Finding::note(
                &path,
                "the saved copies of truncated records; not verified",
            )),
            (name, None) if log_dir::retained::parse_name(name).is_some() => {
                contents.partitions.push(path);
            }
            (_, None) => report(Finding::note(
                &path,
                "not recognised; the broker ignores it",
            )),
            (_, Some(parsed)) => match parsed.role {
                DirectoryRole::Deleted => report(Finding::note(
                    &path,
                    "belongs to a deleted partition; the broker removes it when it starts",
                )),
                DirectoryRole::Stray => {
                    report(Finding::note(
                        &path,
                        "a stray log; the broker does not serve it",
                    ));
                    contents.partitions.push(path);
                }
                DirectoryRole::Current | DirectoryRole::Future => contents.partitions.push(path),
            },
        }
    }
    check_small_files(disk, directory, report)?;
    Ok(contents)
}

fn check_small_files(
    disk: &dyn Disk,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    let properties = log_dir::read_meta_properties(disk, directory);
    if let Some(None) = unless_corrupt(properties, report)? {
        let path = directory.join(META_PROPERTIES);
        report(Finding::note(
            &path,
            "the file is missing, so the directory's cluster and node are unknown",
        ));
    }
    unless_corrupt(read_damaged_ranges(disk, directory), report)?;
    Ok(())
}

fn check_quorum(
    disk: &dyn Disk,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    for entry in disk.list(directory)? {
        let path = directory.join(&entry.name);
        if !entry.is_file || entry.name.ends_with(".tmp") {
            continue;
        }
        let bytes = unless_corrupt(disk.read_file(&path, QUORUM_FILE_LENGTH_MAX), report)?;
        for fault in verify_file(&entry.name, &bytes.unwrap_or_default()) {
            let from = fault.position as u64;
            let to = fault.end as u64;
            report(Finding::damage(&path, fault.what).at(from, to));
        }
    }
    Ok(())
}

/// Compares the checkpoints of a log directory with the logs in it.
///
/// # Errors
/// Fails if a checkpoint cannot be read because of an I/O error.
pub fn check_checkpoints(
    disk: &dyn Disk,
    directory: &Path,
    ends: &Ends,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    let names = [
        RECOVERY_POINT_CHECKPOINT,
        HIGH_WATERMARK_CHECKPOINT,
        LOG_START_CHECKPOINT,
        CLEANER_CHECKPOINT,
    ];
    for name in names {
        let path = directory.join(name);
        let Some(offsets) = unless_corrupt(read_offsets(disk, &path), report)? else {
            continue;
        };
        for (partition, offset) in offsets {
            let Some(checked) = ends.get(&partition) else {
                if offset > Offset::ZERO {
                    let what = format!("it names {partition}, which is not in this directory");
                    report(Finding::note(&path, what));
                }
                continue;
            };
            let end = checked.end_offset.unwrap_or(Offset::ZERO);
            if offset > end && checked.end_offset.is_some() {
                let what =
                    format!("it has offset {offset} for {partition}, whose log ends at {end}");
                report(Finding::damage(&path, what).of_offsets(end, offset));
            }
        }
    }
    Ok(())
}
