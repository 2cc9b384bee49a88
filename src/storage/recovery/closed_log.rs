//! The summary of a closed log, from which it is reopened after a clean shutdown without reading
//! its segments.
//!
//! A log produces the summary when it is closed. The next startup compares it with the file names,
//! sizes and modification times on disk. [`ClosedLog::recovered`] returns the same state that full
//! recovery would find.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::disk::{DirectoryEntry, Disk};
use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::{ProducerStates, load_snapshot};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::time_index::TimeEntry;
use crate::{LogConfig, StorageError};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId, Uuid};

use super::recovered::{ActiveSegmentState, Recovered, RecoveryInput, RecoveryReport};

/// A log with more segments is checked with one directory listing instead of a stat per segment.
const STAT_SEGMENTS_MAX: usize = 16;

/// The state of a log at clean shutdown. The fields are primitives because this is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedLog {
    pub(crate) topic_id: Option<[u8; 16]>,
    /// The directory's modification time in milliseconds, if known.
    pub(crate) modified: Option<i64>,
    pub(crate) log_start_offset: i64,
    pub(crate) log_end_offset: i64,
    pub(crate) segments: Vec<ClosedSegment>,
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) last_time_entry: Option<(i64, i64)>,
    /// Leader epochs and their start offsets.
    pub(crate) epochs: Vec<(i32, i64)>,
    /// Whether the producer snapshot at the log end offset has any entries.
    pub(crate) has_producers: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClosedSegment {
    base_offset: i64,
    size: u64,
    offset_entries: u32,
    time_entries: u32,
    max_timestamp: Option<(i64, i64)>,
    modified: Option<i64>,
    has_aborted: bool,
}

fn pair(entry: TimeEntry) -> (i64, i64) {
    (entry.timestamp.0, entry.offset.0)
}

fn entry((timestamp, offset): (i64, i64)) -> TimeEntry {
    TimeEntry {
        timestamp: Timestamp(timestamp),
        offset: Offset(offset),
    }
}

impl ClosedSegment {
    pub(crate) fn of(info: &SegmentInfo) -> ClosedSegment {
        ClosedSegment {
            base_offset: info.base_offset.0,
            size: info.size,
            offset_entries: info.offset_entries,
            time_entries: info.time_entries,
            max_timestamp: info.max_timestamp.map(pair),
            modified: info.modified.map(|time| time.0),
            has_aborted: info.has_aborted,
        }
    }

    fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base_offset: Offset(self.base_offset),
            size: self.size,
            offset_entries: self.offset_entries,
            time_entries: self.time_entries,
            max_timestamp: self.max_timestamp.map(entry),
            modified: self.modified.map(Timestamp),
            has_aborted: self.has_aborted,
        }
    }

    fn name(&self) -> String {
        FileName::live(Offset(self.base_offset), FileKind::Log).to_string()
    }

    /// Returns whether `found` has the recorded size and modification time.
    fn is(&self, found: &DirectoryEntry) -> bool {
        let modified = found.modified.map(|time| time.0);
        found.is_file && found.length == self.size && modified == self.modified
    }
}

impl ClosedLog {
    /// Clears the closed segments' largest timestamps, to compare with a log that has not loaded
    /// them.
    #[cfg(test)]
    pub(crate) fn forget_maxima(&mut self) {
        let older = self.segments.len().saturating_sub(1);
        for segment in &mut self.segments[..older] {
            segment.max_timestamp = None;
        }
    }

    /// Returns the base offset and size of each segment.
    pub(crate) fn lengths(&self) -> impl Iterator<Item = (Offset, u64)> + '_ {
        self.segments
            .iter()
            .map(|segment| (Offset(segment.base_offset), segment.size))
    }

    /// Returns the segments that had a transaction index.
    pub(crate) fn with_aborts(&self) -> impl Iterator<Item = Offset> + '_ {
        self.segments
            .iter()
            .filter(|it| it.has_aborted)
            .map(|it| Offset(it.base_offset))
    }

    /// Returns whether the log belongs to the given topic.
    pub(crate) fn is_of(&self, topic_id: Option<TopicId>) -> bool {
        self.topic_id.map(Uuid) == topic_id
    }

    /// Returns whether the log belongs to the given topic and its files match the summary.
    pub(crate) fn matches_disk(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        topic_id: Option<TopicId>,
    ) -> Result<bool, StorageError> {
        let Some(found) = disk.look(directory)? else {
            return Ok(false);
        };
        let modified = found.modified.map(|time| time.0);
        let same = found.is_directory
            && modified == self.modified
            && self.is_of(topic_id)
            && !self.segments.is_empty();
        if !same {
            return Ok(false);
        }
        if self.segments.len() > STAT_SEGMENTS_MAX {
            // The listing is sorted by name, which is offset order.
            let listed = disk.list(directory)?;
            let mut logs = listed.iter().filter(|entry| entry.name.ends_with(".log"));
            let mut all = self.segments.iter();
            let is_next = |segment: &ClosedSegment| {
                let next = logs.next();
                next.is_some_and(|next| next.name == segment.name() && segment.is(next))
            };
            return Ok(all.all(is_next));
        }
        for segment in &self.segments {
            let found = disk.look(&directory.join(segment.name()))?;
            if !found.is_some_and(|found| segment.is(&found)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Builds the recovered state from the summary. Returns `None` if the producer snapshot is
    /// unusable or the log ends below its start offset.
    pub(crate) fn recovered(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        config: &LogConfig,
        input: &RecoveryInput,
        now: Timestamp,
    ) -> Result<Option<Recovered>, StorageError> {
        let log_end_offset = Offset(self.log_end_offset);
        let log_start_offset = input.log_start_offset.max(Offset(self.log_start_offset));
        if log_end_offset < log_start_offset {
            return Ok(None);
        }
        let expiration_ms = config.producer_id_expiration_ms;
        let mut producers = if self.has_producers {
            match load_snapshot(disk, directory, log_end_offset, expiration_ms, now)? {
                Some(producers) => producers,
                None => return Ok(None),
            }
        } else {
            ProducerStates::new(expiration_ms)
        };
        producers.set_end_offset(log_end_offset);
        producers.expire(now);
        let mut epochs = LeaderEpochs::default();
        for (epoch, start) in &self.epochs {
            epochs.assign(LeaderEpoch(*epoch), Offset(*start));
        }
        let epochs_changed = epochs.truncate_from_start(log_start_offset);
        Ok(Some(Recovered {
            segments: self.segments.iter().map(ClosedSegment::info).collect(),
            active: Some(ActiveSegmentState {
                first_timestamp: self.first_timestamp.map(Timestamp),
                last_time_entry: self.last_time_entry.map(entry),
            }),
            log_start_offset,
            log_end_offset,
            recovery_point: log_end_offset,
            epochs,
            epochs_changed,
            has_new_epoch: false,
            producers,
            unflushed_files: Vec::new(),
            report: RecoveryReport::default(),
        }))
    }
}
