//! The scrubber's two text files in a log directory: the damaged ranges and the scrub progress.
//!
//! The scrubber writes them, and they are read when the directory is opened. Kafka and its tools
//! ignore them. Both are optional: without the first, damage is detected again, and without the
//! second, a new round starts.

use std::collections::BTreeMap;
use std::path::Path;

use crate::StorageError;
use crate::checkpoint::{parse_lines, write_lines};
use crate::disk::Disk;
use crate::own_file::OwnFile;
use milena_wire::model::{Offset, Timestamp, TopicPartition};

use super::damage::Damage;

/// The name of the file of damaged ranges.
pub const DAMAGED_RANGES_FILE: &str = OwnFile::DamagedRanges.name();
/// The name of the file of the scrubber's progress.
pub const SCRUB_PROGRESS_FILE: &str = OwnFile::ScrubProgress.name();

/// Damaged ranges by partition.
pub type DamagedRanges = BTreeMap<TopicPartition, Vec<Damage>>;

/// The scrubber's position in its current round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrubProgress {
    /// The start time of the latest round.
    pub begun: Timestamp,
    /// The last partition completed, or `None` if the round has finished.
    pub done_with: Option<TopicPartition>,
}

/// Reads the damaged ranges. A missing file has none.
///
/// # Errors
/// Fails on an I/O error, or with [`StorageError::Corrupt`] if a line cannot be parsed.
pub fn read_damaged_ranges(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<DamagedRanges, StorageError> {
    let lines = OwnFile::DamagedRanges.parse(disk, directory, |it| parse_lines(it, parse_range))?;
    let mut ranges = DamagedRanges::new();
    for (partition, damage) in lines.unwrap_or_default() {
        ranges.entry(partition).or_default().push(damage);
    }
    Ok(ranges)
}

fn parse_range(line: &str) -> Option<(TopicPartition, Damage)> {
    let mut words = line.splitn(8, ' ');
    let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    let mut number = || words.next()?.parse::<i64>().ok();
    let segment = number()?;
    let position = number()?;
    let end = number()?;
    let first = number()?;
    let next = number()?;
    let damage = Damage {
        segment: Offset(segment),
        position: u64::try_from(position).ok()?,
        end: u64::try_from(end).ok()?,
        first_offset: Offset(first),
        next_offset: Offset(next),
        why: words.next()?.to_owned(),
    };
    let in_order = damage.position <= damage.end && damage.first_offset <= damage.next_offset;
    in_order.then_some((partition, damage))
}

/// Replaces the file of damaged ranges.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_damaged_ranges(
    disk: &dyn Disk,
    directory: &Path,
    ranges: &DamagedRanges,
) -> Result<(), StorageError> {
    let lines: Vec<String> = ranges
        .iter()
        .flat_map(|(partition, damages)| damages.iter().map(move |damage| (partition, damage)))
        .map(|(partition, damage)| {
            format!(
                "{} {} {} {} {} {} {} {}",
                partition.topic,
                partition.partition,
                damage.segment,
                damage.position,
                damage.end,
                damage.first_offset,
                damage.next_offset,
                damage.why.replace('\n', " ")
            )
        })
        .collect();
    let text = write_lines(lines.into_iter());
    OwnFile::DamagedRanges.write(disk, directory, text.as_bytes())
}

/// Reads the scrub progress. Returns `None` if the file is missing or cannot be parsed.
///
/// # Errors
/// Fails on an I/O error.
pub fn read_scrub_progress(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<ScrubProgress>, StorageError> {
    match OwnFile::ScrubProgress.parse(disk, directory, |it| parse_lines(it, parse_progress)) {
        Err(StorageError::Corrupt { .. }) => Ok(None),
        lines => Ok(lines?.and_then(|lines| lines.into_iter().next())),
    }
}

fn parse_progress(line: &str) -> Option<ScrubProgress> {
    let mut words = line.split(' ');
    let begun = Timestamp(words.next()?.parse().ok()?);
    let done_with = match (words.next(), words.next()) {
        (Some(topic), Some(partition)) => Some(TopicPartition::new(topic, partition.parse().ok()?)),
        _ => None,
    };
    Some(ScrubProgress { begun, done_with })
}

/// Replaces the file of the scrubber's progress.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_scrub_progress(
    disk: &dyn Disk,
    directory: &Path,
    progress: &ScrubProgress,
) -> Result<(), StorageError> {
    let begun = progress.begun.0;
    let line = match &progress.done_with {
        Some(partition) => format!("{begun} {} {}", partition.topic, partition.partition),
        None => format!("{begun}"),
    };
    let text = write_lines([line].into_iter());
    OwnFile::ScrubProgress.write(disk, directory, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn damaged_ranges_and_progress_round_trip() {
        let disk = MemoryDisk::new();
        let directory = Path::new("/logs");
        disk.create_dir_all(directory).unwrap();
        assert_eq!(
            read_damaged_ranges(&disk, directory).unwrap(),
            DamagedRanges::new()
        );
        assert_eq!(read_scrub_progress(&disk, directory).unwrap(), None);
        let partition = TopicPartition::new("a-topic", 3);
        let damage = Damage {
            segment: Offset(100),
            position: 61,
            end: 400,
            first_offset: Offset(104),
            next_offset: Offset(109),
            why: "the checksum of the batch at offset 104 is wrong".to_owned(),
        };
        let ranges: DamagedRanges = [(partition.clone(), vec![damage])].into();
        write_damaged_ranges(&disk, directory, &ranges).unwrap();
        assert_eq!(read_damaged_ranges(&disk, directory).unwrap(), ranges);
        for done_with in [None, Some(partition)] {
            let progress = ScrubProgress {
                begun: Timestamp(7),
                done_with,
            };
            write_scrub_progress(&disk, directory, &progress).unwrap();
            let read = read_scrub_progress(&disk, directory).unwrap();
            assert_eq!(read, Some(progress));
        }
    }
}
