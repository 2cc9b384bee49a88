//! Tracks the known damaged ranges of a log and finds the intact range around an offset.
//!
//! Readers never receive bytes from a known damaged range. The data before and after it is served.

use std::ops::Range;

use crate::recovery::RecoveryReport;
use crate::scrub::damage::Damage;
use milena_wire::model::Offset;

/// The damaged ranges of one log, sorted by segment and position.
#[derive(Debug, Default)]
pub(super) struct Damages {
    pub(super) ranges: Vec<Damage>,
    /// The segment and position of each range that recovery skipped. Producer and transaction state
    /// lacks their batches.
    unread: Vec<(Offset, u64)>,
    /// The offsets from whose unverified headers the producer state may have been rebuilt.
    pub(super) replayed: Range<Offset>,
    /// Segments reported as suspect before a `DamageWatch` was registered.
    pub(super) suspected: Vec<Offset>,
}

/// An intact part of a segment, bounded by damaged ranges or the segment's ends.
#[derive(Debug)]
pub(super) struct IntactRange {
    /// The start position.
    pub(super) start: u64,
    /// The damaged range that follows, or `None` if the part extends to the end of the segment.
    pub(super) ends_at: Option<Box<Damage>>,
}

impl IntactRange {
    pub(super) const WHOLE: IntactRange = IntactRange {
        start: 0,
        ends_at: None,
    };
}

impl Damages {
    /// Creates the set from the findings of recovery.
    pub(super) fn recovered(report: &RecoveryReport) -> Damages {
        let mut ranges = report.damages.clone();
        ranges.sort_by_key(|range| (range.segment, range.position));
        Damages {
            unread: ranges.iter().map(|r| (r.segment, r.position)).collect(),
            ranges,
            replayed: Range::default(),
            suspected: report.suspects.clone(),
        }
    }

    /// Records the offsets that a recovery may have replayed.
    pub(super) fn note_replay(&mut self, report: &RecoveryReport, offsets: Range<Offset>) {
        if report.batches_replayed > 0 {
            self.replayed = offsets;
        }
    }

    /// Returns the damaged ranges of a segment.
    pub(super) fn of(&self, segment: Offset) -> &[Damage] {
        let from = self.ranges.partition_point(|range| range.segment < segment);
        let ranges = &self.ranges[from..];
        let count = ranges.partition_point(|range| range.segment == segment);
        &ranges[..count]
    }

    /// Returns whether overwriting this range would fully repair the log: the range is known, and
    /// its batches were applied to the producer state before they were damaged.
    pub(super) fn may_be_repaired(&self, damage: &Damage) -> bool {
        let unread = self.unread.contains(&(damage.segment, damage.position));
        !unread && self.of(damage.segment).contains(damage)
    }

    /// Returns whether recovery has skipped this range, or may have misread it.
    pub(super) fn affects_producer_state(&self, damage: &Damage) -> bool {
        self.unread.contains(&(damage.segment, damage.position))
            || self.replayed.contains(&damage.first_offset)
    }

    /// Returns whether a segment has any damaged range.
    pub(super) fn touch(&self, segment: Offset) -> bool {
        !self.ranges.is_empty() && !self.of(segment).is_empty()
    }

    /// Returns the intact range to search for `offset`, or the damaged range that contains it.
    pub(super) fn intact_range(
        &self,
        segment: Offset,
        offset: Offset,
    ) -> Result<IntactRange, Box<Damage>> {
        if self.ranges.is_empty() {
            return Ok(IntactRange::WHOLE);
        }
        let ranges = self.of(segment);
        if let Some(range) = ranges.iter().find(|range| range.holds(offset)) {
            return Err(Box::new(range.clone()));
        }
        let behind = ranges.partition_point(|range| range.next_offset <= offset);
        let before = behind.checked_sub(1).and_then(|at| ranges.get(at));
        Ok(IntactRange {
            start: before.map_or(0, |range| range.end),
            ends_at: ranges.get(behind).cloned().map(Box::new),
        })
    }

    /// Removes the damaged ranges of a segment.
    pub(super) fn forget(&mut self, segment: Offset) {
        self.ranges.retain(|range| range.segment != segment);
    }

    /// Replaces the damaged ranges of a segment.
    pub(super) fn replace(&mut self, segment: Offset, ranges: Vec<Damage>) {
        self.forget(segment);
        self.ranges.extend(ranges);
        self.ranges
            .sort_by_key(|range| (range.segment, range.position));
    }
}
