//! The writer's state for the active segment: its size, its open file, when to add an index entry
//! and when to roll.

use std::sync::Weak;

use crate::LogConfig;
use crate::disk::DiskFile;
use crate::offset_index;
use crate::recovery::ActiveSegmentState;
use crate::segment::{SegmentInfo, fits_relative};
use crate::time_index::{self, TimeEntry};
use milena_random::SplitMix64;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::BatchHeader;

/// The segment that receives appends.
#[derive(Debug)]
pub(super) struct ActiveSegment {
    pub(super) base_offset: Offset,
    /// The size of the complete batches.
    pub(super) size: u64,
    /// The number of bytes preallocated.
    pub(super) allocated: u64,
    /// The log file, opened on demand. The handle cache owns it and may close it.
    pub(super) log: Option<Weak<dyn DiskFile>>,
    /// The time of the last check that the file has not been unlinked.
    pub(super) last_link_check: Timestamp,
    pub(super) bytes_since_index_entry: u64,
    /// The entry counts of both indexes, including entries that are not written yet.
    pub(super) offset_entries: u32,
    pub(super) time_entries: u32,
    pub(super) max_timestamp: TimeEntry,
    pub(super) last_time_entry: Option<TimeEntry>,
    /// The largest timestamp of the first batch.
    first_timestamp: Option<Timestamp>,
    created: Timestamp,
    jitter_ms: i64,
}

impl ActiveSegment {
    /// Creates the state of an empty segment.
    pub(super) fn new(
        base_offset: Offset,
        config: &LogConfig,
        random: &mut u64,
        now: Timestamp,
    ) -> ActiveSegment {
        ActiveSegment {
            base_offset,
            size: 0,
            allocated: 0,
            log: None,
            last_link_check: now,
            bytes_since_index_entry: 0,
            offset_entries: 0,
            time_entries: 0,
            max_timestamp: TimeEntry {
                timestamp: Timestamp::NONE,
                offset: base_offset,
            },
            last_time_entry: None,
            first_timestamp: None,
            created: now,
            jitter_ms: jitter_ms(config, random),
        }
    }

    /// Creates the state of a segment recovered from disk.
    pub(super) fn opened(
        info: &SegmentInfo,
        facts: &ActiveSegmentState,
        config: &LogConfig,
        random: &mut u64,
        now: Timestamp,
    ) -> ActiveSegment {
        let new = ActiveSegment::new(info.base_offset, config, random, now);
        ActiveSegment {
            size: info.size,
            allocated: info.size,
            offset_entries: info.offset_entries,
            time_entries: info.time_entries,
            max_timestamp: info.max_timestamp.unwrap_or(new.max_timestamp),
            last_time_entry: facts.last_time_entry,
            first_timestamp: facts.first_timestamp,
            ..new
        }
    }

    pub(super) fn first_timestamp(&self) -> Option<Timestamp> {
        self.first_timestamp
    }

    /// Returns whether the batch needs a new segment (Kafka's `LogSegment.shouldRoll`).
    pub(super) fn should_roll(
        &self,
        header: &BatchHeader,
        config: &LogConfig,
        now: Timestamp,
    ) -> bool {
        self.should_roll_after((0, 0), header, config, now)
    }

    /// Like [`Self::should_roll`], assuming that `batches` batches of `bytes` bytes are appended
    /// first.
    pub(super) fn should_roll_after(
        &self,
        (batches, bytes): (usize, usize),
        header: &BatchHeader,
        config: &LogConfig,
        now: Timestamp,
    ) -> bool {
        if !fits_relative(self.base_offset, header.last_offset()) {
            return true;
        }
        let size = self.size.saturating_add(bytes as u64);
        size > 0
            && (size.saturating_add(header.size() as u64) > config.segment_bytes
                || self.waited_ms(header.max_timestamp, now) > self.roll_after_ms(config)
                || self.indexes_are_full(batches, config))
    }

    /// Returns whether `segment.ms` has passed since the first batch, by the wall clock.
    pub(super) fn is_overdue(&self, config: &LogConfig, now: Timestamp) -> bool {
        let first = self
            .first_timestamp
            .filter(|first| (Timestamp(0)..=now).contains(first));
        now.0.saturating_sub(first.unwrap_or(self.created).0) > self.roll_after_ms(config)
    }

    fn roll_after_ms(&self, config: &LogConfig) -> i64 {
        // The active segment is never compacted, so it must roll within the compaction lag.
        let limit_ms = if config.compacts && config.max_compaction_lag_ms > 0 {
            config.segment_ms.min(config.max_compaction_lag_ms)
        } else {
            config.segment_ms
        };
        limit_ms.saturating_sub(self.jitter_ms)
    }

    /// Returns the time since the first batch, by record timestamps or else by the wall clock.
    fn waited_ms(&self, timestamp: Timestamp, now: Timestamp) -> i64 {
        match self.first_timestamp {
            Some(first) if first >= Timestamp(0) => timestamp.0.saturating_sub(first.0),
            _ => now.0.saturating_sub(self.created.0),
        }
    }

    /// Returns whether an index could be full after `batches` more batches.
    fn indexes_are_full(&self, batches: usize, config: &LogConfig) -> bool {
        let batches = u32::try_from(batches).unwrap_or(u32::MAX);
        let bytes_max = config.index_bytes_max;
        let offsets_max = bytes_max / offset_index::ENTRY_SIZE as u32;
        // Reserve one entry for the final timestamp written when the segment is closed.
        let times_max = (bytes_max / time_index::ENTRY_SIZE as u32).saturating_sub(1);
        self.offset_entries.saturating_add(batches) >= offsets_max.max(1)
            || self.time_entries.saturating_add(batches) >= times_max.max(1)
    }

    /// Accounts for an appended batch and returns the index entries to add for it.
    pub(super) fn note(&mut self, header: &BatchHeader, config: &LogConfig) -> Due {
        if self.size == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        if header.max_timestamp > self.max_timestamp.timestamp {
            self.max_timestamp = TimeEntry {
                timestamp: header.max_timestamp,
                offset: header.last_offset(),
            };
        }
        let mut due = Due::default();
        if self.bytes_since_index_entry > config.index_interval_bytes {
            due.offset = true;
            due.time = self.next_time_entry();
            self.offset_entries += 1;
            self.bytes_since_index_entry = 0;
        }
        let size = header.size() as u64;
        self.bytes_since_index_entry += size;
        self.size += size;
        due
    }

    /// Adds a time index entry for the largest timestamp, unless the index already ends with it.
    pub(super) fn next_time_entry(&mut self) -> Option<TimeEntry> {
        let last = self
            .last_time_entry
            .map_or(Timestamp::NONE, |entry| entry.timestamp);
        if self.max_timestamp.timestamp <= last {
            return None;
        }
        self.last_time_entry = Some(self.max_timestamp);
        self.time_entries += 1;
        self.last_time_entry
    }
}

/// The index entries to add for a batch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Due {
    pub(super) offset: bool,
    pub(super) time: Option<TimeEntry>,
}

/// Draws the roll jitter of a new segment and advances `random`. Correctness does not depend on it.
fn jitter_ms(config: &LogConfig, random: &mut u64) -> i64 {
    let range = config.segment_jitter_ms.min(config.segment_ms);
    if range <= 0 {
        return 0;
    }
    *random = SplitMix64::new(*random).next_u64();
    i64::try_from(*random % range.unsigned_abs()).unwrap_or(0)
}
