//! The segments of a log, sorted by base offset, with queries that avoid visiting each segment:
//! total size, timestamp lookup, and the next segment with aborted transactions.
//!
//! The list is part of the view that the writer publishes to readers. Queries use aggregates over
//! the closed segments, which are computed lazily, extended as the log grows, and reset when a
//! segment is removed or replaced. Every result equals that of a linear scan.

use std::ops::Deref;

use super::SegmentInfo;
use crate::time_index::TimeEntry;
use milena_wire::model::{Offset, Timestamp};

#[derive(Debug, Default)]
pub(crate) struct SegmentList {
    segments: Vec<SegmentInfo>,
    aggregates: Aggregates,
}

/// Aggregates over a prefix of the segments. They never include the active segment.
#[derive(Debug, Default)]
struct Aggregates {
    /// The running maximum of the segments' largest timestamps.
    maxima: Vec<Timestamp>,
    /// The positions, below `aborted_upto`, of the segments that have a transaction index.
    with_aborted: Vec<usize>,
    aborted_upto: usize,
    /// The total size of the first `bytes_upto` segments.
    bytes: u64,
    bytes_upto: usize,
}

/// The result of a timestamp lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimestampLookup {
    Segment(SegmentInfo),
    /// The result depends on this segment, whose largest timestamp has not been loaded yet.
    Unknown(SegmentInfo),
    None,
}

impl From<Vec<SegmentInfo>> for SegmentList {
    fn from(segments: Vec<SegmentInfo>) -> SegmentList {
        SegmentList {
            segments,
            aggregates: Aggregates::default(),
        }
    }
}

impl Deref for SegmentList {
    type Target = [SegmentInfo];

    fn deref(&self) -> &[SegmentInfo] {
        &self.segments
    }
}

impl SegmentList {
    /// Appends a new active segment. The previous one must not change any more.
    pub(crate) fn push(&mut self, segment: SegmentInfo) {
        self.segments.push(segment);
    }

    /// Returns the active segment.
    pub(crate) fn last_mut(&mut self) -> Option<&mut SegmentInfo> {
        self.segments.last_mut()
    }

    /// Applies an arbitrary change and resets the aggregates. The caller must preserve the order.
    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut Vec<SegmentInfo>) -> T) -> T {
        self.aggregates = Aggregates::default();
        change(&mut self.segments)
    }

    /// Returns the position of the segment with this base offset.
    pub(crate) fn position_of(&self, base_offset: Offset) -> Option<usize> {
        self.segments
            .binary_search_by_key(&base_offset, |segment| segment.base_offset)
            .ok()
    }

    /// Removes the segment with this base offset.
    pub(crate) fn remove_segment(&mut self, base_offset: Offset) {
        if let Some(at) = self.position_of(base_offset) {
            self.change(|segments| segments.remove(at));
        }
    }

    /// Records a segment's largest timestamp if it was unknown.
    pub(crate) fn note_maximum(&mut self, base_offset: Offset, maximum: TimeEntry) {
        if let Some(at) = self.position_of(base_offset) {
            // The aggregates stay valid: they stop at the first segment with an unknown maximum.
            self.segments[at].max_timestamp.get_or_insert(maximum);
        }
    }

    /// Returns the total size of all segments.
    pub(crate) fn bytes(&mut self) -> u64 {
        let Some((last, older)) = self.segments.split_last() else {
            return 0;
        };
        let new = older.get(self.aggregates.bytes_upto..).unwrap_or_default();
        self.aggregates.bytes += new.iter().map(|segment| segment.size).sum::<u64>();
        self.aggregates.bytes_upto = older.len();
        self.aggregates.bytes + last.size
    }

    /// Finds the first segment at or after position `from` with a timestamp of at least `target`.
    pub(crate) fn first_reaching(&mut self, from: usize, target: Timestamp) -> TimestampLookup {
        let maxima = &mut self.aggregates.maxima;
        let older = self.segments.len().saturating_sub(1);
        let mut at = maxima.partition_point(|maximum| *maximum < target);
        while at == maxima.len() && at < older {
            let Some(own) = self.segments[at].max_timestamp else {
                break;
            };
            let before = maxima.last().copied().unwrap_or(Timestamp::NONE);
            maxima.push(own.timestamp.max(before));
            if own.timestamp < target {
                at += 1;
            }
        }
        // The match, or the unknown segment, may precede `from`, so scan on from there.
        let rest = self.segments.iter().skip(at.max(from));
        for segment in rest {
            match segment.max_timestamp {
                None => return TimestampLookup::Unknown(*segment),
                Some(own) if own.timestamp >= target => return TimestampLookup::Segment(*segment),
                Some(_) => {}
            }
        }
        TimestampLookup::None
    }

    /// Finds the first segment that contains the log's largest timestamp.
    pub(crate) fn with_largest(&mut self) -> TimestampLookup {
        // Searching for the maximum value extends the aggregates over all closed segments.
        let unknown = self.first_reaching(0, Timestamp(i64::MAX));
        if let TimestampLookup::Unknown(_) | TimestampLookup::Segment(_) = unknown {
            return unknown;
        }
        let older = self.aggregates.maxima.last().copied();
        let last = self
            .segments
            .last()
            .and_then(|last| last.max_timestamp)
            .map(|entry| entry.timestamp);
        match older.max(last) {
            Some(largest) => self.first_reaching(0, largest),
            None => TimestampLookup::None,
        }
    }

    /// Finds the first segment at or after position `from` that has a transaction index.
    pub(crate) fn next_with_aborted(&mut self, from: usize) -> Option<(usize, SegmentInfo)> {
        let older = self.segments.len().checked_sub(1)?;
        let aggregates = &mut self.aggregates;
        let new = aggregates.aborted_upto..older;
        aggregates
            .with_aborted
            .extend(new.filter(|at| self.segments[*at].has_aborted));
        aggregates.aborted_upto = older;
        let next = aggregates.with_aborted.partition_point(|at| *at < from);
        let last = || (from <= older && self.segments[older].has_aborted).then_some(older);
        let at = aggregates.with_aborted.get(next).copied().or_else(last)?;
        Some((at, self.segments[at]))
    }
}

#[cfg(test)]
mod tests;
