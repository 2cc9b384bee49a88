//! The ranges of one log that are known to be damaged, and where between them an offset is.
//!
//! Invariant: while a range is known no reader is given a byte of it; what lies before and behind is
//! served.

use crate::recovery::RecoveryReport;
use crate::scrub::damage::Damage;
use milena_wire::model::Offset;

/// The known ranges of one log, in order.
#[derive(Debug, Default)]
pub(super) struct Damages {
    pub(super) ranges: Vec<Damage>,
    /// Where they were when the log was recovered without them: what the batches there said of producers
    /// and transactions is not known.
    unread: Vec<(Offset, u64)>,
    /// Segments that must be looked at, met before anybody listened.
    pub(super) suspected: Vec<Offset>,
}

/// The part of a segment between two damaged ranges in which an offset is looked for.
#[derive(Debug)]
pub(super) struct Island {
    /// Where it begins.
    pub(super) start: u64,
    /// The range it ends at; the end of the segment when there is none.
    pub(super) ends_at: Option<Box<Damage>>,
}

impl Island {
    /// A whole segment.
    pub(super) const WHOLE: Island = Island {
        start: 0,
        ends_at: None,
    };
}

impl Damages {
    /// What recovery found.
    pub(super) fn recovered(report: &RecoveryReport) -> Damages {
        let mut ranges = report.damages.clone();
        ranges.sort_by_key(|range| (range.segment, range.position));
        Damages {
            unread: ranges.iter().map(|r| (r.segment, r.position)).collect(),
            ranges,
            suspected: report.suspects.clone(),
        }
    }

    /// The ranges of a segment.
    pub(super) fn of(&self, segment: Offset) -> &[Damage] {
        let from = self.ranges.partition_point(|range| range.segment < segment);
        let ranges = &self.ranges[from..];
        let count = ranges.partition_point(|range| range.segment == segment);
        &ranges[..count]
    }

    /// Whether the log would be right if this range was: it is known, and was read before it was damaged.
    pub(super) fn may_be_repaired(&self, damage: &Damage) -> bool {
        let unread = self.unread.contains(&(damage.segment, damage.position));
        !unread && self.of(damage.segment).contains(damage)
    }

    /// Whether a segment has any.
    pub(super) fn touch(&self, segment: Offset) -> bool {
        !self.ranges.is_empty() && !self.of(segment).is_empty()
    }

    /// Where in a segment `offset` is to be looked for; the range it lies in when that is damaged.
    pub(super) fn island(&self, segment: Offset, offset: Offset) -> Result<Island, Box<Damage>> {
        if self.ranges.is_empty() {
            return Ok(Island::WHOLE);
        }
        let ranges = self.of(segment);
        if let Some(range) = ranges.iter().find(|range| range.holds(offset)) {
            return Err(Box::new(range.clone()));
        }
        let behind = ranges.partition_point(|range| range.next_offset <= offset);
        let before = behind.checked_sub(1).and_then(|at| ranges.get(at));
        Ok(Island {
            start: before.map_or(0, |range| range.end),
            ends_at: ranges.get(behind).cloned().map(Box::new),
        })
    }

    /// Forgets what is known of a segment.
    pub(super) fn forget(&mut self, segment: Offset) {
        self.ranges.retain(|range| range.segment != segment);
    }

    /// Says what is damaged in a segment.
    pub(super) fn replace(&mut self, segment: Offset, ranges: Vec<Damage>) {
        self.forget(segment);
        self.ranges.extend(ranges);
        self.ranges
            .sort_by_key(|range| (range.segment, range.position));
    }
}
