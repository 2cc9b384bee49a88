//! What the one writer shows to all readers of a log.
//!
//! Written by `Log` after the bytes are in the file, read by `LogReader`; behind the one short lock
//! of [`Shared`](super::shared::Shared). Invariant: everything below the shown log end is in the
//! files, and the segments are in order.

use std::collections::VecDeque;

use crate::leader_epochs::LeaderEpochs;
use crate::offset_index::OffsetEntry;
use crate::segment::list::SegmentList;
use crate::time_index::TimeEntry;
use milena_wire::model::Offset;

use super::damages::Damages;

/// Batches at the end of the log whose places are known without any reading.
const RECENT_BATCHES: usize = 64;
/// Readers behind the tail of whom it is remembered where they will go on.
const SEQUELS: usize = 8;

/// The log as readers see it.
#[derive(Debug)]
pub(super) struct View {
    pub(super) log_start_offset: Offset,
    pub(super) log_end_offset: Offset,
    /// In order of their base offsets; the last one is the active one. Empty before the first
    /// append.
    pub(super) segments: SegmentList,
    /// How often compacted segments took the place of others. Who looked at the segments and opened
    /// files then looks at this again: files of the same name may be others now.
    pub(super) replacements: u64,
    pub(super) tail: Tail,
    pub(super) epochs: LeaderEpochs,
    /// What no reader is given.
    pub(super) damages: Damages,
    /// How often the log was cut and its files were read again.
    pub(super) readings: u32,
}

/// The end of the active segment, in memory.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// The newest batches, without a gap between them in the file.
    pub(super) recent: VecDeque<RecentBatch>,
    /// Index entries that are not written yet.
    pub(super) pending_offsets: Vec<OffsetEntry>,
    /// Time index entries that are not written yet.
    pub(super) pending_times: Vec<TimeEntry>,
    /// From this position on, bytes were written since the log was opened.
    pub(super) written_from: u64,
    /// Where the last reads ended, and the next ones will probably begin. Only a guess: the batch
    /// there is looked at before it is believed.
    sequels: VecDeque<Sequel>,
}

/// The end of a read, in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sequel {
    offset: Offset,
    segment: Offset,
    position: u64,
}

/// Where a batch of the active segment is.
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

    /// Remembers where a read ended.
    pub(super) fn note_sequel(&mut self, segment: Offset, offset: Offset, position: u64) {
        if self.sequels.len() == SEQUELS {
            self.sequels.pop_front();
        }
        self.sequels.push_back(Sequel {
            offset,
            segment,
            position,
        });
    }

    /// Where a read of a segment probably begins; whoever asks will note where it ends.
    pub(super) fn take_sequel(&mut self, segment: Offset, offset: Offset) -> Option<u64> {
        let at = self
            .sequels
            .iter()
            .position(|sequel| (sequel.segment, sequel.offset) == (segment, offset))?;
        self.sequels.remove(at).map(|sequel| sequel.position)
    }

    /// Forgets where reads ended: positions have changed.
    pub(super) fn forget_sequels(&mut self) {
        self.sequels.clear();
    }

    /// Forgets everything: the active segment is a new one, or was cut to `size` bytes.
    pub(super) fn restart(&mut self, size: u64) {
        *self = Tail {
            written_from: size,
            ..Tail::default()
        };
    }
}

impl View {
    /// The segment that has `offset`, or the first one behind it.
    pub(super) fn segment_at(&self, offset: Offset) -> Option<usize> {
        if self.segments.is_empty() {
            return None;
        }
        let above = self
            .segments
            .partition_point(|segment| segment.base_offset <= offset);
        Some(above.saturating_sub(1))
    }

    /// Index entries of a segment that are not in its file yet.
    pub(super) fn pending_of(&self, at: usize) -> Vec<OffsetEntry> {
        if at + 1 == self.segments.len() {
            self.tail.pending_offsets.clone()
        } else {
            Vec::new()
        }
    }

    /// Bytes of all segments.
    pub(super) fn size(&mut self) -> u64 {
        self.segments.bytes()
    }

    /// The log was cut and read again: what is left of damaged segments is looked at again.
    pub(super) fn restart_damages(&mut self) -> Vec<Offset> {
        let ranges = std::mem::take(&mut self.damages.ranges);
        let mut segments: Vec<Offset> = ranges.iter().map(|range| range.segment).collect();
        segments.dedup();
        segments.retain(|base| self.segments.iter().any(|info| info.base_offset == *base));
        self.readings += 1;
        segments
    }
}
