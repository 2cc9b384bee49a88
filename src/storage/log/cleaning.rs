//! One round of log compaction.
//!
//! The writer starts the round with [`Log::begin_cleaning`]. A cleaner thread rewrites one group of
//! segments at a time, and the writer installs each result with [`Log::replace_segments`]. The
//! cleaner never modifies live files and only cleans data below the recovery point.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::StorageError;
use crate::cleaner::batch_reader::BatchReader;
use crate::cleaner::decoder::Decoder;
use crate::cleaner::map_builder::OffsetMapBuilder;
use crate::cleaner::rewriter::{Buffers, Destination, GroupRewriter};
use crate::cleaner::rules::{ActiveProducers, Rules};
use crate::cleaner::segment_groups::first_group;
use crate::cleaner::transactions::Transactions;
use crate::cleaner::{CleaningError, CleaningStats, OffsetMap, Pace};
use crate::disk::{DiskFile, OpenMode};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::segment::search::SegmentSearch;
use milena_wire::model::{Offset, Timestamp};

use super::cleanable::floor;
use super::segment_swap::{Replacement, RoundId};
use super::{Cleanable, Log, LogConfig, LogReader};

/// A compaction round in progress. It has its own file handles and can run on any thread.
#[derive(Debug)]
pub struct Cleaning {
    reader: LogReader,
    config: Arc<LogConfig>,
    now: Timestamp,
    /// All segments below the first uncleanable offset.
    segments: Vec<SegmentInfo>,
    first_dirty_offset: Offset,
    first_uncleanable_offset: Offset,
    producers: ActiveProducers,
    keeps_for_replicas: bool,
    /// Detects a truncation or a newer round since this one started.
    identity: RoundId,
    clean_until: Offset,
    /// The transaction tracker for the rewrite, created once the offset map is built.
    transactions: Option<Transactions>,
    /// The indexes of the segments that remain to be rewritten.
    left: Range<usize>,
    buffers: Buffers,
    refused: Arc<AtomicBool>,
    stats: CleaningStats,
}

/// A guard that pauses compaction until it is dropped. See [`Log::hold_cleaning`].
#[derive(Debug)]
pub struct CleaningHold {
    _held: Arc<()>,
}

impl Log {
    /// Starts a compaction round. Returns `None` if there is nothing to clean or cleaning is
    /// paused.
    ///
    /// Rolls the active segment if `max.compaction.lag.ms` requires it and flushes the range to be
    /// cleaned, so call it on a disk thread.
    ///
    /// # Errors
    /// Fails if the log is poisoned, or if the roll or the flush fails.
    pub fn begin_cleaning(
        &mut self,
        cleanable: &Cleanable,
        now: Timestamp,
    ) -> Result<Option<Cleaning>, StorageError> {
        self.refuse_if_poisoned()?;
        if self.is_cleaning_held() {
            return Ok(None);
        }
        let mut cleanable = *cleanable;
        if cleanable.rolls {
            self.roll(now)?;
            let from = Some(cleanable.first_dirty_offset);
            cleanable = self
                .reader()
                .cleanable(&self.config, from, cleanable.upper, now)?;
        }
        let end = cleanable.first_uncleanable_offset;
        let segments: Vec<SegmentInfo> = {
            let view = self.shared.view();
            let closed = view
                .segments
                .split_last()
                .map_or(&[][..], |(_, closed)| closed);
            closed
                .iter()
                .filter(|segment| segment.base_offset < end)
                .copied()
                .collect()
        };
        if segments.is_empty() || end <= cleanable.first_dirty_offset {
            return Ok(None);
        }
        // Flush first. Above the recovery point, recovery would take offset gaps for lost batches.
        // The producer snapshot must also be durable before the batches it covers are removed.
        if (self.recovery_point < end || self.directory_dirty) && !self.flush_now()? {
            return Ok(None);
        }
        self.cleanings += 1;
        Ok(Some(Cleaning {
            reader: self.reader(),
            config: Arc::clone(&self.config),
            now,
            left: 0..segments.len(),
            segments,
            first_dirty_offset: cleanable.first_dirty_offset,
            first_uncleanable_offset: end,
            producers: ActiveProducers::of(&self.producers),
            keeps_for_replicas: false,
            identity: self.identity(),
            clean_until: cleanable.first_dirty_offset,
            transactions: None,
            buffers: Buffers::default(),
            refused: Arc::default(),
            stats: CleaningStats::default(),
        }))
    }

    /// Pauses compaction while the returned guard lives and discards the output of a running round,
    /// so that segments do not change while they are copied (Kafka's `abortAndPauseCleaning`).
    pub fn hold_cleaning(&mut self) -> CleaningHold {
        self.cleanings += 1;
        self.pause_cleaning()
    }

    /// Whether a guard from [`Self::pause_cleaning`] lives. Each is a clone of the log's own reference.
    pub(super) fn is_cleaning_held(&self) -> bool {
        Arc::strong_count(&self.cleaning_held) > 1
    }

    /// Keeps new rounds of compaction from starting while the returned guard lives.
    pub fn pause_cleaning(&self) -> CleaningHold {
        CleaningHold {
            _held: Arc::clone(&self.cleaning_held),
        }
    }

    pub(super) fn identity(&self) -> RoundId {
        RoundId {
            generation: self.generation,
            round: self.cleanings,
        }
    }
}

impl Cleaning {
    /// Makes this round retain the data that an out-of-sync replica needs.
    ///
    /// Tombstones and markers are kept regardless of age, because the replica may still have the
    /// records they apply to. The first batch of each leader epoch is kept at least as a header,
    /// because the replica may have records of the previous epoch at those offsets, and any copy of
    /// this log must be able to detect that divergence.
    pub fn keep_for_replicas(&mut self) {
        self.keeps_for_replicas = true;
    }

    /// Limits the memory for one decompressed record, and for a codec's window. A batch that needs
    /// more fails the round.
    #[doc(hidden)]
    pub fn limit_buffers(&mut self, bytes_max: usize) {
        self.buffers.decoder = Decoder::with_limit(bytes_max);
    }

    /// Builds the offset map from as much of the dirty range as fits into it.
    ///
    /// # Errors
    /// Any error ends the round.
    pub fn fill(&mut self, map: &mut OffsetMap, pace: &mut dyn Pace) -> Result<(), CleaningError> {
        let filled = self.try_fill(map, pace);
        filled.map_err(|error| self.classify(error))
    }

    fn try_fill(&mut self, map: &mut OffsetMap, pace: &mut dyn Pace) -> Result<(), CleaningError> {
        let from = self.first_dirty_offset;
        let end = self.first_uncleanable_offset;
        map.begin((end - from).unsigned_abs());
        let aborted = self.reader.aborted_transactions(from, end)?;
        let mut stats = self.stats;
        let mut map_builder = OffsetMapBuilder {
            map,
            first_dirty_offset: from,
            transactions: Transactions::new(aborted),
            until: from + -1,
            decoder: &mut self.buffers.decoder,
            stats: &mut stats,
        };
        let first = floor(&self.segments, from);
        for (at, info) in self.segments.iter().enumerate().skip(first) {
            let file = open(&self.reader, info, FileKind::Log)?;
            let position = if from > info.base_offset {
                position_of(&self.reader, info, &file, from)
            } else {
                0
            };
            let mut source = BatchReader::new(file, info, position, &mut self.buffers.input);
            if !map_builder.add_segment(&mut source, pace)? {
                break;
            }
            let next = self.segments.get(at + 1);
            let next = next.map_or(end, |next| next.base_offset);
            if map_builder.until >= next {
                // With that offset, the batch would replace newer records of its keys.
                return Err(CleaningError::Damaged {
                    path: source.path(),
                    position: info.size,
                    offset: info.base_offset,
                    detail: "its last batch claims an offset of the next segment".to_owned(),
                });
            }
            map_builder.until = next + -1;
        }
        self.clean_until = map_builder.until + 1;
        stats.map_keys = map.keys() as u64;
        stats.map_utilization = map.utilization();
        self.stats = stats;
        self.begin_rewriting()
    }

    fn begin_rewriting(&mut self) -> Result<(), CleaningError> {
        let until = self.clean_until;
        let end = self
            .segments
            .partition_point(|segment| segment.base_offset < until);
        self.left = 0..end;
        let Some(first) = self.segments.first() else {
            return Ok(());
        };
        let aborted = self
            .reader
            .aborted_transactions(first.base_offset, self.end_of(end))?;
        self.transactions = Some(Transactions::new(aborted));
        Ok(())
    }

    /// Returns the end offset of the segments before index `at`.
    fn end_of(&self, at: usize) -> Offset {
        let next = self.segments.get(at);
        next.map_or(self.first_uncleanable_offset, |next| next.base_offset)
    }

    /// Rewrites and flushes the next group of segments for [`Log::replace_segments`], skipping
    /// groups that need no change. Returns `None` when the round is complete.
    ///
    /// # Errors
    /// Any error ends the round. [`CleaningError::Changed`] is also returned if an earlier
    /// replacement was not installed, in which case the round must not be checkpointed.
    pub fn next_replacement(
        &mut self,
        map: &OffsetMap,
        pace: &mut dyn Pace,
    ) -> Result<Option<Replacement>, CleaningError> {
        loop {
            if self.refused.load(Ordering::Acquire) {
                return Err(CleaningError::Changed);
            }
            let Some(mut transactions) = self.transactions.take() else {
                return Ok(None);
            };
            let left = self.segments.get(self.left.clone()).unwrap_or_default();
            let count = first_group(left, self.end_of(self.left.end), &self.config);
            if count == 0 {
                return Ok(None);
            }
            let group = self.left.start..self.left.start + count;
            let written = self
                .rewrite(group.clone(), &mut transactions, map, pace)
                .map_err(|error| self.classify(error))?;
            self.transactions = Some(transactions);
            self.left.start = group.end;
            if written.is_some() {
                return Ok(written);
            }
        }
    }

    fn rewrite(
        &mut self,
        group: Range<usize>,
        transactions: &mut Transactions,
        map: &OffsetMap,
        pace: &mut dyn Pace,
    ) -> Result<Option<Replacement>, CleaningError> {
        let segments = self.segments.get(group).unwrap_or_default();
        let Some(first) = segments.first() else {
            return Ok(None);
        };
        let shared = &self.reader.shared;
        let place = Destination {
            disk: &shared.disk,
            directory: &shared.directory,
            config: &self.config,
        };
        let rules = Rules {
            map,
            map_until: self.clean_until + -1,
            round_end: self.first_uncleanable_offset,
            now: self.now,
            producers: &self.producers,
            keeps_for_replicas: self.keeps_for_replicas,
        };
        let mut rewriter = GroupRewriter::begin(
            place,
            rules,
            transactions,
            &mut self.buffers,
            &mut self.stats,
            (first.base_offset, segments.len()),
        )?;
        let last = segments.iter().rposition(|segment| segment.size > 0);
        for (at, info) in segments.iter().enumerate() {
            let file = open(&self.reader, info, FileKind::Log)?;
            rewriter.add_segment(&file, (info, Some(at) == last), pace)?;
        }
        let modified = segments.iter().filter_map(|segment| segment.modified).max();
        let finished = rewriter.finish(modified, pace)?;
        Ok(finished.map(|finished| {
            let refused = Arc::clone(&self.refused);
            Replacement::new(finished, segments.to_vec(), self.identity, refused)
        }))
    }

    /// Reports a missing or corrupt file as `Changed` if the log was truncated or deleted
    /// meanwhile.
    fn classify(&self, error: CleaningError) -> CleaningError {
        let may_be_gone = matches!(
            error,
            CleaningError::Damaged { .. }
                | CleaningError::Storage(
                    StorageError::NotFound { .. } | StorageError::Corrupt { .. }
                )
        );
        if may_be_gone && !self.segments_unchanged() {
            return CleaningError::Changed;
        }
        error
    }

    /// Returns whether the remaining segments are still part of the log.
    fn segments_unchanged(&self) -> bool {
        if self.reader.has_moved() {
            return false;
        }
        let view = self.reader.shared.view();
        let left = self.segments.get(self.left.start..).unwrap_or_default();
        left.iter().all(|segment| {
            view.segments
                .position_of(segment.base_offset)
                .is_some_and(|at| view.segments[at].size == segment.size)
        })
    }

    /// Returns the offset to write to `cleaner-offset-checkpoint` once all replacements are
    /// installed. Valid after [`Self::fill`].
    pub fn clean_until(&self) -> Offset {
        self.clean_until
    }

    /// Returns the statistics of the round so far.
    pub fn stats(&self) -> &CleaningStats {
        &self.stats
    }
}

fn open(
    reader: &LogReader,
    info: &SegmentInfo,
    kind: FileKind,
) -> Result<Arc<dyn DiskFile>, StorageError> {
    let shared = &reader.shared;
    let name = FileName::live(info.base_offset, kind).to_string();
    shared
        .disk
        .open(&shared.directory.join(name), OpenMode::Read)
}

/// Returns the position of the first batch that ends at or after `offset`. If the search fails,
/// returns 0, so that the subsequent read reports the error.
fn position_of(
    reader: &LogReader,
    info: &SegmentInfo,
    log: &Arc<dyn DiskFile>,
    offset: Offset,
) -> u64 {
    let search = SegmentSearch {
        info: *info,
        log: Arc::clone(log),
        index: open(reader, info, FileKind::OffsetIndex).ok(),
        pending: Vec::new(),
        suspects: None,
        begins_at: 0,
    };
    match search.batch_reaching(offset) {
        Ok(Some(batch)) => batch.position,
        Ok(None) => info.size,
        Err(_) => 0,
    }
}
