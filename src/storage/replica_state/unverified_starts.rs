//! Takes over a `log-start-offset-checkpoint` that has no checksum, as from Kafka or an earlier
//! release.
//!
//! The broker calls this once for each log directory, before it opens a log. A flipped bit that
//! raises an offset would make every replica delete records. Invariant: a record below such an
//! offset is deleted only if the leader epochs confirm the offset, or after it has been saved.

use std::collections::BTreeMap;
use std::path::Path;

use crate::StorageError;
use crate::checked_file::CheckedFile;
use crate::checkpoint::{LOG_START_CHECKPOINT, split_checksum, write_offsets};
use crate::checkpoints::first_epoch_start;
use crate::disk::{Disk, copy_tail};
use crate::log_dir::{self, truncated::Truncated};
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::{Offset, Timestamp, TopicPartition};

/// Enough for a line about each of a million partitions.
const LENGTH_MAX: usize = 280 << 20;

/// Checks the log start offsets in `starts` if their file has no checksum, and gives it one.
/// Without `was_clean`, the leader epochs can lag behind a DeleteRecords.
pub(super) fn adopt(
    disk: &dyn Disk,
    directory: &Path,
    starts: &mut BTreeMap<TopicPartition, Offset>,
    was_clean: bool,
    now: Timestamp,
) -> Result<(), StorageError> {
    let path = directory.join(LOG_START_CHECKPOINT);
    if starts.is_empty() || !lacks_checksum(disk, &path)? {
        return Ok(());
    }
    let mut unconfirmed = Vec::new();
    for (name, start) in starts.iter_mut() {
        let log = directory.join(log_dir::current_directory_name(name));
        let Some(first) = first_epoch_start(disk, &log).filter(|first| first < start) else {
            continue;
        };
        // A log that starts at 0 has no entry, so after a crash that is a DeleteRecords.
        if was_clean || (first > Offset::ZERO && differ_by_one_bit(first, *start)) {
            log::warn!(
                "{name} starts at offset {first}, because the {start} in {LOG_START_CHECKPOINT} may be damage; if records were deleted up to there, delete them again"
            );
            *start = first;
        } else {
            let records = Truncated {
                partition: name.clone(),
                offsets: first..*start,
                at: now,
                is_committed: false,
                damaged: None,
            };
            unconfirmed.push((log, records));
        }
    }
    for (log, records) in unconfirmed {
        save(disk, &log, &records, &records.path(directory))?;
    }
    write_offsets(disk, &path, starts)
}

/// Whether the file has entries, but neither kind of checksum.
fn lacks_checksum(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    Ok(
        CheckedFile::read(disk, path, LENGTH_MAX)?.is_some_and(|file| {
            let text = String::from_utf8_lossy(&file.bytes);
            file.checksum.is_none() && text.lines().count() > 2 && split_checksum(&text).is_none()
        }),
    )
}

fn differ_by_one_bit(one: Offset, other: Offset) -> bool {
    let [one, other] = [one, other].map(|offset| offset.to_string());
    let pairs = one.bytes().zip(other.bytes());
    one.len() == other.len() && pairs.map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() == 1
}

/// Saves the segments of `log` that start below the end of `records`.
fn save(
    disk: &dyn Disk,
    log: &Path,
    records: &Truncated,
    target: &Path,
) -> Result<(), StorageError> {
    let mut segments: Vec<FileName> = (disk.list(log)?.iter())
        .filter_map(|entry| FileName::parse(&entry.name))
        .filter(|file| *file == FileName::live(file.offset, FileKind::Log))
        .collect();
    let last = segments.iter().map(|file| file.offset).max();
    segments.retain(|file| file.offset < records.offsets.end);
    if segments.is_empty() {
        return Ok(());
    }
    disk.create_dir_all(target)?;
    for file in segments {
        let [from, to] = [log, target].map(|directory| directory.join(file.to_string()));
        if Some(file.offset) == last {
            copy_tail(disk, &from, 0, &to)?;
        } else {
            disk.link(&from, &to)?;
        }
    }
    log::warn!(
        "{} starts at offset {}, which cannot be verified after a crash because {LOG_START_CHECKPOINT} has no checksum; the earlier records are saved in {}",
        records.partition,
        records.offsets.end,
        target.display()
    );
    target
        .ancestors()
        .take(3)
        .try_for_each(|it| disk.sync_dir(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::read_offsets;
    use crate::disk::seeded::SeededDisk;
    use crate::log_dir::truncated;

    const DIRECTORY: &str = "/logs";

    /// Partition 0 has a flipped bit. The epochs of the others lag, or they have one too.
    fn written_without_checksums() -> SeededDisk {
        let disk = SeededDisk::new(1);
        for (path, text) in [
            (LOG_START_CHECKPOINT, "0\n3\nt 0 900\nt 1 700\nt 2 4\n"),
            ("t-0/leader-epoch-checkpoint", "0\n1\n5 100\n"),
            ("t-1/leader-epoch-checkpoint", "0\n1\n5 100\n"),
            ("t-1/00000000000000000000.log", "old"),
            ("t-1/00000000000000000800.log", "new"),
            ("t-2/leader-epoch-checkpoint", "0\n1\n5 0\n"),
        ] {
            let path = Path::new(DIRECTORY).join(path);
            disk.create_dir_all(path.parent().unwrap()).unwrap();
            disk.write_file_atomically(&path, text.as_bytes()).unwrap();
        }
        disk.copy(|_| true)
    }

    fn starts(disk: &dyn Disk, was_clean: bool) -> Vec<i64> {
        let directory = Path::new(DIRECTORY);
        let mut read = read_offsets(disk, &directory.join(LOG_START_CHECKPOINT)).unwrap();
        adopt(disk, directory, &mut read, was_clean, Timestamp(5)).unwrap();
        read.values().map(|start| start.0).collect()
    }

    #[test]
    fn the_leader_epochs_decide_after_a_clean_shutdown() {
        assert_eq!(starts(&written_without_checksums(), true), [100, 100, 0]);
    }

    #[test]
    fn after_a_crash_the_records_below_an_unconfirmed_start_are_saved_once() {
        let disk = written_without_checksums();
        assert_eq!(starts(&disk, false), [100, 700, 4]);
        let directory = Path::new(DIRECTORY);
        let saved = truncated::list(&disk, directory).unwrap();
        assert_eq!(
            Vec::from_iter(saved.iter().map(ToString::to_string)),
            ["t-1.100-700.5"]
        );
        let files = disk.list(&saved[0].path(directory)).unwrap();
        assert_eq!(
            Vec::from_iter(files.iter().map(|it| &it.name)),
            ["00000000000000000000.log"]
        );

        // The file now has a checksum that a copy keeps.
        assert_eq!(starts(&disk.copy(|_| true), true), [100, 700, 4]);
    }
}
