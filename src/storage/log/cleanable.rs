//! Computes the dirty and the cleanable range of a compacted log (Kafka's `LogCleanerManager` and
//! `LogToClean`).
//!
//! Runs on a cleaner thread, concurrently with the writer. The cleanable range consists of whole
//! closed segments below the last stable offset and older than `min.compaction.lag.ms`.

use crate::StorageError;
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::HeaderScan;
use milena_wire::model::{Offset, Timestamp};

use super::{LogConfig, LogReader};

/// The cleanable range of a log. The cleaner compares these to choose the next log to compact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cleanable {
    /// The offset below which the log is clean. Records from here on go into the offset map.
    pub first_dirty_offset: Offset,
    /// The base offset of the first segment that cannot be cleaned yet.
    pub first_uncleanable_offset: Offset,
    /// The size of the clean segments.
    pub clean_bytes: u64,
    /// The size of the dirty segments that can be cleaned now.
    pub cleanable_bytes: u64,
    /// How far the oldest dirty batch is past `max.compaction.lag.ms`, if it is.
    pub overdue_ms: Option<i64>,
    /// Whether the checkpoint was out of range and should be reset to [`Self::first_dirty_offset`].
    pub checkpoint_reset: bool,
    /// The lower of the high watermark and the last stable offset.
    pub(super) upper: Offset,
    /// Whether the active segment holds overdue records and must be rolled.
    pub(super) rolls: bool,
}

impl Cleanable {
    /// Returns the dirty fraction, which is compared with `min.cleanable.dirty.ratio`.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes.saturating_add(self.cleanable_bytes) {
            0 => 0.0,
            all => self.cleanable_bytes as f64 / all as f64,
        }
    }

    /// Returns whether the log needs cleaning: its dirty ratio exceeds `ratio`, or it is overdue.
    pub fn is_due(&self, ratio: f64) -> bool {
        self.cleanable_bytes > 0 && (self.dirty_ratio() > ratio || self.overdue_ms.is_some())
            || self.rolls
    }
}

impl LogReader {
    /// Computes the cleanable range. `checkpoint` is the log's entry in
    /// `cleaner-offset-checkpoint`, and `upper` is the lower of the high watermark and the last
    /// stable offset.
    ///
    /// With `max.compaction.lag.ms` set, this reads the first batch of each dirty segment, so call
    /// it on a cleaner thread.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn cleanable(
        &self,
        config: &LogConfig,
        checkpoint: Option<Offset>,
        upper: Offset,
        now: Timestamp,
    ) -> Result<Cleanable, StorageError> {
        self.follow(|reader| reader.compute_cleanable(config, checkpoint, upper, now))
    }

    fn compute_cleanable(
        &self,
        config: &LogConfig,
        checkpoint: Option<Offset>,
        upper: Offset,
        now: Timestamp,
    ) -> Result<Cleanable, StorageError> {
        let (segments, start, end) = {
            let view = self.shared.view();
            (
                view.segments.to_vec(),
                view.log_start_offset,
                view.log_end_offset,
            )
        };
        let checkpointed = checkpoint.unwrap_or(start);
        let checkpoint_reset = checkpointed < start || checkpointed > end;
        let first_dirty_offset = if checkpoint_reset {
            start
        } else {
            checkpointed
        };
        let Some((active, closed)) = segments.split_last() else {
            return Ok(nothing(first_dirty_offset, checkpoint_reset));
        };
        let dirty_from = floor(&segments, first_dirty_offset).min(closed.len());
        let dirty = &closed[dirty_from..];
        let young = self.first_young(config, dirty, now)?;
        let bound = upper
            .min(young.unwrap_or(active.base_offset))
            .max(first_dirty_offset)
            .min(active.base_offset);
        let uncleanable = floor(&segments, bound);
        let first_uncleanable_offset = segments
            .get(uncleanable)
            .map_or(active.base_offset, |segment| segment.base_offset);
        let clean = closed.partition_point(|segment| segment.base_offset < first_dirty_offset);
        let size = |segments: &[SegmentInfo]| segments.iter().map(|segment| segment.size).sum();
        let overdue_ms = self.overdue_ms(config, dirty, now)?;
        let rolls = config.compacts
            && active.size > 0
            && upper > active.base_offset
            && self.overdue_ms(config, &[*active], now)?.is_some();
        Ok(Cleanable {
            first_dirty_offset,
            first_uncleanable_offset,
            clean_bytes: size(&closed[..clean]),
            cleanable_bytes: size(&closed[dirty_from.min(uncleanable)..uncleanable]),
            overdue_ms,
            checkpoint_reset,
            upper,
            rolls,
        })
    }

    /// Returns the base offset of the first segment with records within `min.compaction.lag.ms`.
    fn first_young(
        &self,
        config: &LogConfig,
        dirty: &[SegmentInfo],
        now: Timestamp,
    ) -> Result<Option<Offset>, StorageError> {
        if config.min_compaction_lag_ms <= 0 {
            return Ok(None);
        }
        let before = now.0.saturating_sub(config.min_compaction_lag_ms);
        for segment in dirty {
            let largest = match self.max_timestamp_of(segment) {
                // The segment was deleted concurrently.
                Err(error) if error.is_not_found() => continue,
                largest => largest?.timestamp,
            };
            let largest = match largest {
                largest if largest >= Timestamp(0) => largest,
                _ => segment.modified.unwrap_or(Timestamp::NONE),
            };
            if largest.0 > before {
                return Ok(Some(segment.base_offset));
            }
        }
        Ok(None)
    }

    /// Returns how far the oldest first batch of these segments is past `max.compaction.lag.ms`.
    fn overdue_ms(
        &self,
        config: &LogConfig,
        dirty: &[SegmentInfo],
        now: Timestamp,
    ) -> Result<Option<i64>, StorageError> {
        let before = now.0.saturating_sub(config.max_compaction_lag_ms.max(0));
        if before <= 0 {
            return Ok(None);
        }
        let mut earliest: Option<i64> = None;
        for segment in dirty.iter().filter(|segment| segment.size > 0) {
            let log = match self.shared.handle(segment.base_offset, FileKind::Log) {
                // The segment was deleted concurrently.
                Err(error) if error.is_not_found() => continue,
                log => log?,
            };
            let mut scan = HeaderScan::new(log, 0, segment.size);
            let mut first = scan.next()?;
            // Skip empty batches without a timestamp, which may have been replicated from a
            // compacted log.
            while first
                .is_some_and(|it| it.header.records_count == 0 && it.header.max_timestamp.0 <= 0)
            {
                first = scan.next()?;
            }
            let timestamp = first.map_or(0, |first| first.header.max_timestamp.0);
            if timestamp > 0 {
                earliest = Some(earliest.map_or(timestamp, |known| known.min(timestamp)));
            }
        }
        Ok(earliest
            .filter(|earliest| *earliest < before)
            .map(|earliest| before - earliest))
    }
}

/// Returns the index of the segment that contains `offset`, or 0 if it precedes all segments.
pub(super) fn floor(segments: &[SegmentInfo], offset: Offset) -> usize {
    let above = segments.partition_point(|segment| segment.base_offset <= offset);
    above.saturating_sub(1)
}

fn nothing(first_dirty_offset: Offset, checkpoint_reset: bool) -> Cleanable {
    Cleanable {
        first_dirty_offset,
        first_uncleanable_offset: first_dirty_offset,
        clean_bytes: 0,
        cleanable_bytes: 0,
        overdue_ms: None,
        checkpoint_reset,
        upper: first_dirty_offset,
        rolls: false,
    }
}
