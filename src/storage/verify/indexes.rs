//! Verifies that a segment's index entries are complete, ascending, and refer to existing batches.
//!
//! The zeroed space that a running Kafka broker preallocates at the end of an index is accepted.

use std::path::Path;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::Disk;
use crate::index_file::IndexEntry;
use crate::offset_index::{self, OffsetEntry};
use crate::time_index::{self, TimeEntry};
use crate::transaction_index::TransactionIndex;
use milena_wire::model::{Offset, Timestamp};

use super::batches::{BatchSummary, Batches};
use super::{Finding, FindingSink, unless_corrupt};

/// Maximum size of an index file, far above any real one.
const LENGTH_MAX: usize = 1 << 30;

/// The well-ordered entries of a segment's indexes.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) offsets: Vec<OffsetEntry>,
    pub(super) times: Vec<TimeEntry>,
}

/// Reads the entries of an offset index.
pub(super) fn read_offset_index(
    disk: &Arc<dyn Disk>,
    path: &Path,
    base_offset: Offset,
    report: FindingSink<'_>,
) -> Result<Vec<OffsetEntry>, StorageError> {
    let Some(bytes) = read(disk, path, report)? else {
        return Ok(Vec::new());
    };
    let (entries, rest) = bytes.as_chunks::<{ offset_index::ENTRY_SIZE }>();
    report_partial_entry(path, bytes.len(), rest.len(), report);
    let mut found: Vec<OffsetEntry> = Vec::new();
    for (at, entry) in entries.iter().enumerate() {
        if entry.iter().all(|byte| *byte == 0) {
            // The first batch is never indexed, so preallocated space starts here.
            report_entries_after_zeroes(path, entries, at, report);
            break;
        }
        let entry = OffsetEntry::decode(entry, base_offset);
        let before = found.last();
        let ascends = entry.offset >= base_offset
            && before.is_none_or(|b| b.offset < entry.offset && b.position < entry.position);
        if ascends {
            found.push(entry);
        } else {
            let what = format!(
                "the entry for offset {} at byte {} of the segment is out of order",
                entry.offset, entry.position
            );
            report(place(
                Finding::damage(path, what),
                at,
                offset_index::ENTRY_SIZE,
            ));
        }
    }
    Ok(found)
}

/// Reads the entries of a time index.
pub(super) fn read_time_index(
    disk: &Arc<dyn Disk>,
    path: &Path,
    base_offset: Offset,
    report: FindingSink<'_>,
) -> Result<Vec<TimeEntry>, StorageError> {
    let Some(bytes) = read(disk, path, report)? else {
        return Ok(Vec::new());
    };
    let (entries, rest) = bytes.as_chunks::<{ time_index::ENTRY_SIZE }>();
    report_partial_entry(path, bytes.len(), rest.len(), report);
    let mut found: Vec<TimeEntry> = Vec::new();
    for (at, entry) in entries.iter().enumerate() {
        if entry.iter().all(|byte| *byte == 0) {
            report_entries_after_zeroes(path, entries, at, report);
            break;
        }
        let entry = TimeEntry::decode(entry, base_offset);
        let before = found.last();
        let ascends = entry.offset >= base_offset
            && before.is_none_or(|b| b.timestamp < entry.timestamp && b.offset <= entry.offset);
        if ascends {
            found.push(entry);
        } else {
            let what = format!(
                "the entry for timestamp {} and offset {} is out of order",
                entry.timestamp.0, entry.offset
            );
            report(place(
                Finding::damage(path, what),
                at,
                time_index::ENTRY_SIZE,
            ));
        }
    }
    Ok(found)
}

fn read(
    disk: &Arc<dyn Disk>,
    path: &Path,
    report: FindingSink<'_>,
) -> Result<Option<Vec<u8>>, StorageError> {
    match disk.read_file(path, LENGTH_MAX) {
        Err(error) if error.is_not_found() => {
            report(Finding::damage(
                path,
                "the index is missing; the broker rebuilds it when it starts",
            ));
            Ok(None)
        }
        read => unless_corrupt(read, report),
    }
}

fn report_partial_entry(path: &Path, length: usize, rest: usize, report: FindingSink<'_>) {
    if rest > 0 {
        let from = (length - rest) as u64;
        let to = length as u64;
        report(Finding::damage(path, "it ends within an entry").at(from, to));
    }
}

/// Reports zeroed entries that are followed by real ones.
fn report_entries_after_zeroes<const N: usize>(
    path: &Path,
    entries: &[[u8; N]],
    at: usize,
    report: FindingSink<'_>,
) {
    let behind = entries[at..].iter().position(|entry| *entry != [0; N]);
    if let Some(behind) = behind {
        let from = (at * N) as u64;
        let to = ((at + behind) * N) as u64;
        report(Finding::damage(path, "zeroed entries are followed by others").at(from, to));
    }
}

fn place(finding: Finding, at: usize, entry_size: usize) -> Finding {
    let from = (at * entry_size) as u64;
    finding.at(from, from + entry_size as u64)
}

/// Compares the offset index with the batches.
pub(super) fn compare_offsets(
    path: &Path,
    entries: &[OffsetEntry],
    batches: &Batches,
    report: FindingSink<'_>,
) {
    for (at, entry) in entries.iter().enumerate() {
        let position = u64::from(entry.position);
        if batches.is_damaged_at(position) {
            continue;
        }
        let what = match batches.by_position.get(&position) {
            Some(batch) if (batch.first_offset..=batch.last_offset).contains(&entry.offset) => {
                continue;
            }
            Some(batch) => format!(
                "the entry for offset {} points at byte {position} of the segment, but the batch there has offsets {} to {}",
                entry.offset, batch.first_offset, batch.last_offset
            ),
            None => format!(
                "the entry for offset {} points at byte {position} of the segment, where no batch begins",
                entry.offset
            ),
        };
        report(place(
            Finding::damage(path, what),
            at,
            offset_index::ENTRY_SIZE,
        ));
    }
}

/// Compares the time index with the batches.
pub(super) fn compare_times(
    path: &Path,
    entries: &[TimeEntry],
    batches: &Batches,
    report: FindingSink<'_>,
) {
    if !batches.gaps.is_empty() {
        // The running maximum is unknown if earlier batches are damaged.
        return;
    }
    let named: Vec<&BatchSummary> = batches.by_position.values().collect();
    for (at, entry) in entries.iter().enumerate() {
        let below = named.partition_point(|batch| batch.last_offset < entry.offset);
        let batch = named
            .get(below)
            .filter(|batch| batch.first_offset <= entry.offset);
        let what = match batch {
            Some(batch) if has_max_timestamp(batch, entry.timestamp) => continue,
            Some(batch) => format!(
                "an entry has {} as the largest timestamp up to offset {}, but the log has {}",
                entry.timestamp.0, entry.offset, batch.max_so_far.0
            ),
            None => format!(
                "an entry refers to offset {} with timestamp {}, but the log has no such offset",
                entry.offset, entry.timestamp.0
            ),
        };
        report(place(
            Finding::damage(path, what),
            at,
            time_index::ENTRY_SIZE,
        ));
    }
}

fn has_max_timestamp(batch: &BatchSummary, timestamp: Timestamp) -> bool {
    batch.max_timestamp == timestamp && batch.max_so_far == timestamp
}

/// Checks that each entry of a transaction index is within the log.
pub(super) fn check_transaction_index(
    disk: &Arc<dyn Disk>,
    path: &Path,
    base_offset: Offset,
    log_end: Option<Offset>,
    report: FindingSink<'_>,
) -> Result<(), StorageError> {
    let index = TransactionIndex::read(&**disk, path, base_offset);
    let index = unless_corrupt(index, report)?.flatten();
    for entry in index.unwrap_or_default() {
        let inside = log_end.is_none_or(|end| entry.last_offset < end);
        if entry.first_offset > entry.last_offset || !inside {
            report(
                Finding::damage(path, "an aborted transaction that the log does not have")
                    .of_offsets(entry.first_offset, entry.last_offset + 1),
            );
        }
    }
    Ok(())
}

impl Batches {
    fn is_damaged_at(&self, position: u64) -> bool {
        self.gaps
            .iter()
            .any(|(from, to)| (*from..*to).contains(&position))
    }
}
