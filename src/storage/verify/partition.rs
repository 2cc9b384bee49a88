//! Verifies all files of one partition directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::Disk;
use crate::leader_epochs::{LEADER_EPOCH_CHECKPOINT, LeaderEpochs};
use crate::own_file::OwnFile;
use crate::partition_metadata::{PARTITION_METADATA, read_partition_metadata};
use crate::producer_state::ProducerStates;
use crate::scrub::walk::Extent;
use crate::segment::names::{FileKind, FileName, Stage};
use crate::segment_times::SEGMENT_TIMES_FILE;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::Scratch;

use super::batches::{Batches, IndexTargets, check_batches};
use super::indexes::{self, Entries};
use super::{Finding, FindingSink, unless_corrupt};

/// Maximum size of a producer snapshot, whose entries have 46 bytes each.
const SNAPSHOT_LENGTH_MAX: usize = 256 << 20;

/// The totals and the offset range of a verified partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of segments.
    pub segments: u64,
    /// The total size of the segments.
    pub bytes: u64,
    /// The number of records in valid batches.
    pub records: u64,
    /// The base offset of the first segment.
    pub first_offset: Option<Offset>,
    /// The offset after the last batch. If the tail is damaged, this is below the original log end.
    pub end_offset: Option<Offset>,
}

/// The files of one partition by kind and offset, with their lengths.
type Files = BTreeMap<(FileKind, Offset), u64>;

/// Verifies a partition's segments, indexes, snapshots and metadata files.
///
/// # Errors
/// Fails if the directory or one of its files is completely unreadable.
pub fn verify_partition(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<Checked, StorageError> {
    let files = list(disk, directory, report)?;
    let epochs = read_epochs(disk, directory, report)?;
    check_metadata(disk, directory, report)?;
    let segments: Vec<(Offset, u64)> = files
        .iter()
        .filter(|((kind, _), _)| *kind == FileKind::Log)
        .map(|((_, offset), length)| (*offset, *length))
        .collect();
    let mut checked = Checked {
        first_offset: segments.first().map(|(base, _)| *base),
        ..Checked::default()
    };
    let mut scratch = Scratch::new();
    for (at, (base_offset, length)) in segments.iter().enumerate() {
        let next = segments.get(at + 1).map(|(next, _)| *next);
        let segment = Segment {
            disk,
            directory,
            files: &files,
            extent: Extent {
                base_offset: *base_offset,
                length: *length,
                next,
                epochs: epochs.clone(),
            },
        };
        let batches = segment.check(&mut scratch, report)?;
        checked.segments += 1;
        checked.bytes += length;
        checked.records += batches.records;
        checked.end_offset = next.or(batches.next_offset).or(Some(*base_offset));
    }
    check_epochs(directory, &epochs, checked.end_offset, report);
    check_snapshots(disk, directory, &files, checked.end_offset, report)?;
    Ok(checked)
}

/// Lists the segment files and reports unrecognised, leftover and orphaned ones.
fn list(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<Files, StorageError> {
    let mut files = Files::new();
    let mut unfinished = Vec::new();
    for entry in disk.list(directory)? {
        let path = directory.join(&entry.name);
        let known = [
            PARTITION_METADATA,
            LEADER_EPOCH_CHECKPOINT,
            SEGMENT_TIMES_FILE,
            OwnFile::JournalId.name(),
            OwnFile::Retained.name(),
        ];
        let known = known.contains(&entry.name.as_str());
        match FileName::parse(&entry.name) {
            Some(name) if name.stage == Stage::Live && entry.is_file => {
                files.insert((name.kind, name.offset), entry.length);
            }
            Some(_) if entry.is_file => unfinished.push(path),
            None if known && entry.is_file => {}
            _ => report(Finding::note(
                &path,
                "not recognised; the broker ignores it",
            )),
        }
    }
    if let Some(first) = unfinished.first() {
        let more = match unfinished.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        let what = format!(
            "left over from a deletion or a cleaning{more}; the broker resolves it when it starts"
        );
        report(Finding::note(first, what));
    }
    for (kind, offset) in files.keys() {
        let belongs = *kind == FileKind::Snapshot || files.contains_key(&(FileKind::Log, *offset));
        if !belongs {
            let path = directory.join(FileName::live(*offset, *kind).to_string());
            report(Finding::note(&path, "an index without its segment"));
        }
    }
    Ok(files)
}

fn read_epochs(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<LeaderEpochs, StorageError> {
    let epochs = unless_corrupt(LeaderEpochs::read(&**disk, directory), report)?;
    Ok(epochs.unwrap_or_default())
}

fn check_epochs(
    directory: &Path,
    epochs: &LeaderEpochs,
    end: Option<Offset>,
    report: FindingSink<'_>,
) {
    let Some((latest, end)) = epochs.latest().zip(end) else {
        return;
    };
    if latest.start_offset > end {
        let what = format!(
            "leader epoch {} begins at offset {}, where the log ends at {end}",
            latest.epoch.0, latest.start_offset
        );
        report(Finding::damage(
            &directory.join(LEADER_EPOCH_CHECKPOINT),
            what,
        ));
    }
}

fn check_metadata(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    let path = directory.join(PARTITION_METADATA);
    let read = unless_corrupt(read_partition_metadata(&**disk, directory), report)?;
    if let Some(None) = read {
        let what = "the file is missing, so only the directory name identifies the topic";
        report(Finding::note(&path, what));
    }
    Ok(())
}

fn check_snapshots(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    files: &Files,
    end: Option<Offset>,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    let snapshots = files.keys().filter(|(kind, _)| *kind == FileKind::Snapshot);
    for (kind, offset) in snapshots {
        let path = directory.join(FileName::live(*offset, *kind).to_string());
        let bytes = disk.read_file(&path, SNAPSHOT_LENGTH_MAX);
        let Some(bytes) = unless_corrupt(bytes, report)? else {
            continue;
        };
        // Disable expiration, since this only checks that the snapshot decodes.
        let read = ProducerStates::from_snapshot(&bytes, *offset, i64::MAX, Timestamp(0));
        if let Err(invalid) = read {
            report(Finding::damage(&path, invalid.to_string()));
        }
        if end.is_some_and(|end| *offset > end) {
            report(Finding::damage(
                &path,
                "its offset is beyond the end of the log",
            ));
        }
    }
    Ok(())
}

/// One segment and its files.
struct Segment<'a> {
    disk: &'a Arc<dyn Disk>,
    directory: &'a Path,
    files: &'a Files,
    extent: Extent,
}

impl Segment<'_> {
    fn path(&self, kind: FileKind) -> std::path::PathBuf {
        let name = FileName::live(self.extent.base_offset, kind);
        self.directory.join(name.to_string())
    }

    fn check(
        &self,
        scratch: &mut Scratch,
        report: FindingSink<'_>,
    ) -> Result<Batches, StorageError> {
        let base = self.extent.base_offset;
        let index = self.path(FileKind::OffsetIndex);
        let times = self.path(FileKind::TimeIndex);
        let entries = Entries {
            offsets: indexes::read_offset_index(self.disk, &index, base, report)?,
            times: indexes::read_time_index(self.disk, &times, base, report)?,
        };
        let positions: Vec<u64> = entries
            .offsets
            .iter()
            .map(|entry| entry.position.into())
            .collect();
        let offsets: Vec<Offset> = entries.times.iter().map(|entry| entry.offset).collect();
        let targets = IndexTargets {
            positions: &positions,
            offsets: &offsets,
        };
        let path = self.path(FileKind::Log);
        let extent = self.extent.clone();
        let batches = check_batches(self.disk, &path, extent, &targets, scratch, report)?;
        indexes::compare_offsets(&index, &entries.offsets, &batches, report);
        indexes::compare_times(&times, &entries.times, &batches, report);
        if self.files.contains_key(&(FileKind::TransactionIndex, base)) {
            let path = self.path(FileKind::TransactionIndex);
            let end = self.extent.next.or(batches.next_offset);
            indexes::check_transaction_index(self.disk, &path, base, end, report)?;
        }
        Ok(batches)
    }
}
