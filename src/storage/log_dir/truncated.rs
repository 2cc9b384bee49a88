//! The records that replicas have truncated, kept in the `truncated/` directory of a log directory.
//!
//! Each truncation has a directory with the removed parts of its segments, and no indexes. Its name
//! holds all that is known about it, as in `orders-0.100-300.1798366000000.committed`: the
//! partition, the offsets, the time, and whether the records were known to be committed. The old
//! copy of a damaged replica ends with `.damaged-` and a leader epoch instead, and does not expire.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::PartitionDirectory;
use crate::StorageError;
use crate::disk::Disk;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition};

/// The subdirectory of a log directory that holds the truncated records.
pub const TRUNCATED_DIRECTORY: &str = "truncated";
const COMMITTED_SUFFIX: &str = ".committed";
const DAMAGED_INFIX: &str = ".damaged-";
/// Longer topic names are shortened, so that the directory name fits into 255 bytes.
const TOPIC_BYTES_MAX: usize = 170;
/// The size limit deletes no committed records that are younger than this. They take no more space
/// than they did in their log.
const COMMITTED_GRACE_MS: i64 = 24 * 3_600_000;

/// The records that one truncation has removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Truncated {
    /// The topic name may be shortened.
    pub partition: TopicPartition,
    pub offsets: Range<Offset>,
    pub at: Timestamp,
    /// Whether some were below the replica's high watermark. Others may have been committed too,
    /// because a replica learns that late.
    pub is_committed: bool,
    /// Set for the old copy of a damaged replica, whose `offsets` are the committed ones: the
    /// leader epoch of the last of them.
    pub damaged: Option<LeaderEpoch>,
}

/// The limits of the truncated records in one log directory.
#[derive(Debug, Clone, Copy)]
pub struct TruncatedRetention {
    pub ms: i64,
    /// `None` is a tenth of the file system.
    pub bytes: Option<u64>,
}

impl Truncated {
    /// Parses the name of a directory in `truncated/`.
    pub fn parse(name: &str) -> Option<Truncated> {
        let damaged = name.rsplit_once(DAMAGED_INFIX);
        let damaged = damaged.and_then(|(name, epoch)| Some((name, epoch.parse().ok()?)));
        let name = damaged.map_or(name, |(name, _)| name);
        let rest = name.strip_suffix(COMMITTED_SUFFIX);
        let (rest_of_name, at) = rest.unwrap_or(name).rsplit_once('.')?;
        let (partition, offsets) = rest_of_name.rsplit_once('.')?;
        let (start, end) = offsets.split_once('-')?;
        Some(Truncated {
            partition: PartitionDirectory::parse(partition)?.partition,
            offsets: Offset(start.parse().ok()?)..Offset(end.parse().ok()?),
            at: Timestamp(at.parse().ok()?),
            is_committed: rest.is_some(),
            damaged: damaged.map(|(_, epoch)| LeaderEpoch(epoch)),
        })
    }

    /// Whether the records are, or may be, of this partition.
    pub fn is_of(&self, name: &TopicPartition) -> bool {
        let topic = name.topic.get(..TOPIC_BYTES_MAX).unwrap_or(&name.topic);
        self.partition.partition == name.partition && *self.partition.topic == *topic
    }

    /// Returns the path of these records in a log directory.
    pub fn path(&self, log_dir: &Path) -> PathBuf {
        log_dir.join(TRUNCATED_DIRECTORY).join(self.to_string())
    }
}

impl fmt::Display for Truncated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TopicPartition { topic, partition } = &self.partition;
        let Range { start, end } = &self.offsets;
        let suffix = match self.damaged {
            Some(epoch) => format!("{DAMAGED_INFIX}{}", epoch.0),
            None if self.is_committed => COMMITTED_SUFFIX.to_owned(),
            None => String::new(),
        };
        let at = self.at.0;
        write!(
            f,
            "{topic:.TOPIC_BYTES_MAX$}-{partition}.{start}-{end}.{at}{suffix}"
        )
    }
}

/// Lists the truncated records of a log directory. Other entries are ignored.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn list(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<Truncated>, StorageError> {
    let entries = match disk.list(&log_dir.join(TRUNCATED_DIRECTORY)) {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        entries => entries?,
    };
    let directories = entries.into_iter().filter(|entry| entry.is_directory);
    Ok(directories
        .filter_map(|entry| Truncated::parse(&entry.name).filter(|it| it.to_string() == entry.name))
        .collect())
}

/// Deletes the records that exceed the retention, and returns them. The size limit deletes the
/// oldest first, and committed ones last.
///
/// # Errors
/// Fails if a directory cannot be read or deleted.
pub fn expire(
    disk: &dyn Disk,
    log_dir: &Path,
    retention: TruncatedRetention,
    now: Timestamp,
) -> Result<Vec<Truncated>, StorageError> {
    let mut all = Vec::new();
    for truncated in list(disk, log_dir)?
        .into_iter()
        .filter(|it| it.damaged.is_none())
    {
        let files = disk.list(&truncated.path(log_dir))?;
        all.push((truncated, files.iter().map(|file| file.length).sum::<u64>()));
    }
    let mut total: u64 = all.iter().map(|(_, bytes)| bytes).sum();
    let limit = match retention.bytes {
        Some(bytes) => bytes,
        None if all.is_empty() => 0,
        None => disk.space(log_dir)?.total / 10,
    };
    let age = |truncated: &Truncated| now.0.saturating_sub(truncated.at.0);
    all.sort_by_key(|(it, _)| (age(it) < retention.ms, it.is_committed, it.at));
    let mut deleted = Vec::new();
    for (truncated, bytes) in all {
        let is_protected = truncated.is_committed && age(&truncated) < COMMITTED_GRACE_MS;
        if age(&truncated) >= retention.ms || total > limit && !is_protected {
            disk.remove_dir_all(&truncated.path(log_dir))?;
            total -= bytes;
            deleted.push(truncated);
        }
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    const DAY: i64 = COMMITTED_GRACE_MS;

    fn truncated(topic: &str, at: i64, is_committed: bool) -> Truncated {
        Truncated {
            partition: TopicPartition::new(topic, 7),
            offsets: Offset(100)..Offset(300),
            at: Timestamp(at),
            is_committed,
            damaged: None,
        }
    }

    #[test]
    fn a_name_holds_the_partition_the_offsets_and_the_time() {
        for topic in ["orders", "a.1-2.committed", "x-stray"] {
            for is_committed in [false, true] {
                let records = truncated(topic, 5, is_committed);
                assert_eq!(Truncated::parse(&records.to_string()), Some(records));
            }
        }
        let longest = Truncated {
            partition: TopicPartition::new("t".repeat(249), i32::MAX),
            offsets: Offset(i64::MAX)..Offset(i64::MAX),
            ..truncated("", i64::MAX, true)
        };
        assert!(longest.to_string().len() <= 255);
        assert_eq!(Truncated::parse("orders-0"), None);
    }

    /// Stores 100 bytes for each entry, expires them on day 10, and returns the remaining topics.
    fn remaining(all: &[Truncated], ms: i64, bytes: u64) -> Vec<String> {
        let disk = MemoryDisk::new();
        let log_dir = Path::new("/data");
        for path in all.iter().map(|it| it.path(log_dir)) {
            disk.create_dir_all(&path).unwrap();
            let file = path.join("00000000000000000100.log");
            disk.write_file_atomically(&file, &[0; 100]).unwrap();
        }
        let bytes = Some(bytes);
        let retention = TruncatedRetention { ms, bytes };
        expire(&disk, log_dir, retention, Timestamp(10 * DAY)).unwrap();
        let kept = list(&disk, log_dir).unwrap().into_iter();
        kept.map(|it| it.partition.topic.to_string()).collect()
    }

    #[test]
    fn the_old_copy_of_a_damaged_replica_does_not_expire() {
        let copy = Truncated {
            damaged: Some(LeaderEpoch(3)),
            ..truncated("a.damaged-1", 0, false)
        };
        assert_eq!(Truncated::parse(&copy.to_string()).as_ref(), Some(&copy));
        assert_eq!(
            remaining(&[copy, truncated("b.damaged-1", 0, false)], 0, 0),
            ["a.damaged-1"]
        );
    }

    #[test]
    fn old_records_expire_and_the_size_limit_deletes_committed_ones_last() {
        let all = [
            truncated("a", 2 * DAY, true),
            truncated("b", 5 * DAY, true),
            truncated("c", 8 * DAY, false),
            truncated("d", 9 * DAY, false),
            truncated("e", 10 * DAY - 1, true),
        ];
        assert_eq!(remaining(&all, 7 * DAY, 400), ["b", "c", "d", "e"]);
        assert_eq!(remaining(&all, 7 * DAY, 300), ["b", "d", "e"]);
        assert_eq!(remaining(&all, 7 * DAY, 200), ["b", "e"]);
        assert_eq!(remaining(&all, 7 * DAY, 0), ["e"]);
        assert_eq!(remaining(&all, 0, 1000), [""; 0]);
    }
}
