//! The in-memory state that a log's writer publishes to its readers.
//!
//! `Log` updates the view after writing the bytes, and `LogReader` reads it, both under the
//! short-lived lock in [`SharedLog`](super::shared::SharedLog). Everything below the published log end
//! offset is in the files, and the segments are sorted.

use std::collections::VecDeque;

use super::recency::{CacheWindow, FreshRecords};
use crate::leader_epochs::LeaderEpochs;
use crate::offset_index::OffsetEntry;
use crate::producer_state::ProducerStates;
use crate::scrub::walk::Extent;
use crate::segment::list::SegmentList;
use crate::time_index::TimeEntry;
use crate::transaction_index::summary::Summaries;
use milena_wire::model::Offset;
use milena_wire::model::mirror::CopyBoundary;

use super::damaged_ranges::Damages;

/// The number of latest batches whose positions are cached.
const RECENT_BATCHES: usize = 64;
/// The number of lagging readers whose next read position is cached.
const READ_HINTS_MAX: usize = 8;

/// The log as readers see it.
#[derive(Debug)]
pub(super) struct View {
    pub(super) log_start_offset: Offset,
    pub(super) log_end_offset: Offset,
    /// The segments by base offset, the active one last. Empty before the first append.
    pub(super) segments: SegmentList,
    /// The number of compaction swaps. A reader checks it again after opening files, because a name
    /// may then refer to a new segment.
    pub(super) replacements: u64,
    pub(super) tail: Tail,
    pub(super) epochs: LeaderEpochs,
    /// Set if the log has batches that a mirror has copied.
    pub(super) boundary: Option<Box<CopyBoundary>>,
    /// The damaged ranges, which are never served.
    pub(super) damages: Damages,
    /// Incremented by truncations and compaction swaps, which invalidate running inspections.
    pub(super) inspection_generation: u32,
    pub(super) cache_window: CacheWindow,
    /// Accessed through [`View::abort_summaries`].
    pub(super) summaries: Summaries,
}

/// The cached state of the end of the active segment.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// The latest batches, contiguous in the file.
    pub(super) recent: VecDeque<RecentBatch>,
    /// Index entries that are not written yet.
    pub(super) pending_offsets: Vec<OffsetEntry>,
    /// Time index entries that are not written yet.
    pub(super) pending_times: Vec<TimeEntry>,
    /// The position from which data was written since the log was opened.
    pub(super) written_from: u64,
    pub(super) fresh: FreshRecords,
    /// The end positions of recent reads, where the next ones will probably start. These are hints,
    /// so the batch there is verified before use.
    read_hints: VecDeque<ReadHint>,
}

/// The offset and position at which a read ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReadHint {
    offset: Offset,
    segment: Offset,
    position: u64,
}

/// The offsets and position of a batch in the active segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecentBatch {
    pub(super) base_offset: Offset,
    pub(super) next_offset: Offset,
    pub(super) position: u64,
    pub(super) end: u64,
}

impl Tail {
    pub(super) fn push(&mut self, batch: RecentBatch) {
        if self.recent.len() == RECENT_BATCHES {
            self.recent.pop_front();
        }
        self.recent.push_back(batch);
    }

    /// Records where a read ended.
    pub(super) fn add_read_hint(&mut self, segment: Offset, offset: Offset, position: u64) {
        if self.read_hints.len() == READ_HINTS_MAX {
            self.read_hints.pop_front();
        }
        self.read_hints.push_back(ReadHint {
            offset,
            segment,
            position,
        });
    }

    /// Removes and returns the position hint for a read at `offset`.
    pub(super) fn take_read_hint(&mut self, segment: Offset, offset: Offset) -> Option<u64> {
        let at = self
            .read_hints
            .iter()
            .position(|hint| (hint.segment, hint.offset) == (segment, offset))?;
        self.read_hints.remove(at).map(|hint| hint.position)
    }

    /// Clears the position hints after a segment was replaced.
    pub(super) fn clear_read_hints(&mut self) {
        self.read_hints.clear();
    }

    /// Resets the cache for a new active segment, or one truncated to `size` bytes.
    pub(super) fn restart(&mut self, size: u64) {
        *self = Tail {
            written_from: size,
            ..Tail::default()
        };
    }
}

impl View {
    /// Tells a producer state that was loaded from a snapshot where the copied batches end.
    pub(super) fn expect_boundary(&self, producers: &mut ProducerStates) {
        producers.expect(self.boundary.as_deref(), &self.epochs);
    }

    /// Returns the summaries of the current segments' transaction indexes.
    pub(super) fn abort_summaries(&mut self) -> &mut Summaries {
        let first = self
            .segments
            .first()
            .map_or(Offset::ZERO, |it| it.base_offset);
        self.summaries.follow(self.inspection_generation, first);
        &mut self.summaries
    }

    /// Returns the index of the segment that contains `offset`, or else of the first segment.
    pub(super) fn segment_at(&self, offset: Offset) -> Option<usize> {
        if self.segments.is_empty() {
            return None;
        }
        let above = self
            .segments
            .partition_point(|segment| segment.base_offset <= offset);
        Some(above.saturating_sub(1))
    }

    /// Returns what a walk over the segment at index `at` must find.
    pub(super) fn extent(&self, at: usize) -> Extent {
        let next = self.segments.get(at + 1).map(|next| next.base_offset);
        Extent {
            base_offset: self.segments[at].base_offset,
            length: self.segments[at].size,
            next: Some(next.unwrap_or(self.log_end_offset)),
            epochs: self.epochs.clone(),
        }
    }

    /// Returns the offset index entries of a segment that are not written yet.
    pub(super) fn pending_of(&self, at: usize) -> Vec<OffsetEntry> {
        if at + 1 == self.segments.len() {
            self.tail.pending_offsets.clone()
        } else {
            Vec::new()
        }
    }

    /// Returns the total size of all segments.
    pub(super) fn size(&mut self) -> u64 {
        self.segments.bytes()
    }

    /// Clears the damaged ranges after a truncation and returns the segments to inspect again.
    pub(super) fn restart_damages(&mut self) -> Vec<Offset> {
        let ranges = std::mem::take(&mut self.damages.ranges);
        let mut segments: Vec<Offset> = ranges.iter().map(|range| range.segment).collect();
        segments.dedup();
        segments.retain(|base| self.segments.iter().any(|info| info.base_offset == *base));
        self.inspection_generation += 1;
        segments
    }
}
