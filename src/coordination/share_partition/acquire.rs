//! Selects and locks the records of one delivery.
//!
//! The actor reads the log from [`SharePartition::next_offset`], and passes the batch boundaries to
//! [`SharePartition::acquire`]. Invariant: only offsets within those batches are acquired.

use std::ops::Range;
use std::sync::Arc;

use super::SharePartition;
use super::delays::Wait;
use super::window::{State, Status, count};
use milena_wire::model::{Moment, Offset};
use milena_wire::protocol::share_fetch::AcquiredRange;

/// How strictly a delivery observes its record limit (KIP-1206).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// The delivery continues to the end of the batch in which it reaches the limit.
    BatchOptimized,
    /// The delivery does not exceed the limit.
    RecordLimit,
}

/// A member's request for records.
#[derive(Debug, Clone)]
pub struct AcquireRequest {
    pub member: Arc<str>,
    pub mode: AcquireMode,
    pub records_max: i64,
    /// In batch-optimized mode, an acquired range of this size ends at the next batch boundary.
    pub range_size: i64,
}

/// A batch in the log, or a part of one whose records are due at about the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBatch {
    pub offsets: Range<Offset>,
    /// `false` for a transaction marker, an empty batch, or an aborted batch under `read_committed`.
    pub is_deliverable: bool,
    /// When its first record is due, if none is due yet.
    pub due: Option<Moment>,
}

/// The records that have been selected for a delivery so far.
struct Selection {
    ranges: Vec<AcquiredRange>,
    range_size: i64,
    /// The number of records that the delivery may still take.
    remaining: i64,
    /// Whether `remaining` also applies within a batch.
    is_exact: bool,
    /// The number of records that may still have their first delivery.
    room: i64,
    /// The previous delivery count of the selected records, if they are suspected poison records.
    suspects: Option<i16>,
}

impl Selection {
    /// Selects available records. `portion` is the size limit of a delivery of suspected poison
    /// records, which contains no others. Returns whether further records may be selected.
    fn add(&mut self, offsets: Range<Offset>, status: &Status, portion: Option<i64>) -> bool {
        if status.is_new() && self.room <= 0 {
            return true;
        }
        let suspects = portion.map(|_| status.delivery_count);
        if let (true, Some(portion)) = (self.ranges.is_empty(), portion) {
            self.suspects = suspects;
            self.remaining = self.remaining.min(portion);
            self.is_exact = true;
        }
        if self.suspects != suspects {
            return false;
        }
        let mut records = count(&offsets);
        if self.is_exact {
            let room = if status.is_new() { self.room } else { i64::MAX };
            records = records.min(self.remaining).min(room);
        }
        self.remaining -= records;
        self.room -= if status.is_new() { records } else { 0 };
        let range = AcquiredRange {
            first_offset: offsets.start,
            end_offset: offsets.start + records,
            delivery_count: status.delivery_count.saturating_add(1),
        };
        match self.ranges.last_mut() {
            Some(last)
                if last.end_offset == range.first_offset
                    && last.delivery_count == range.delivery_count
                    && (self.is_exact || last.count() < self.range_size) =>
            {
                last.end_offset = range.end_offset;
            }
            _ => self.ranges.push(range),
        }
        !self.is_exact || self.remaining > 0
    }
}

impl SharePartition {
    /// Returns the offset from which the next delivery reads the log, or `None` if no record can be
    /// acquired at the moment.
    pub fn next_offset(&self) -> Option<Offset> {
        if !self.is_delivering() {
            return None;
        }
        let has_room = self.room() > 0;
        let is_next = |status: &Status| status.is_acquirable() && (has_room || !status.is_new());
        match self
            .window
            .spans()
            .iter()
            .find(|span| is_next(&span.status))
        {
            Some(span) => Some(span.offsets.start),
            None => (has_room && self.may_extend()).then(|| self.window.end()),
        }
    }

    fn is_delivering(&self) -> bool {
        self.checkpoint.is_some() && !self.has_failed_write
    }

    /// Returns the number of records that may have their first delivery.
    ///
    /// Kafka limits the width of the window, so one slow record stops its partition. Here the limit
    /// applies to the delivered but unfinished records, and to the number of spans, which bounds the
    /// state as well.
    pub(super) fn room(&self) -> i64 {
        let spans = self.window.spans();
        // Deliveries split the spans of scheduled records. Those at the start leave nothing behind.
        if self.has_spans_for(3) && !spans[0].status.is_acquirable() {
            return 0;
        }
        let in_flight = spans
            .iter()
            .filter(|span| !span.status.is_finished() && !span.status.is_new());
        self.config.record_locks_max - in_flight.map(|span| count(&span.offsets)).sum::<i64>()
    }

    /// Whether further records may enter the window.
    pub(super) fn may_extend(&self) -> bool {
        !self.has_spans_for(1)
    }

    /// Whether the number of spans has reached this multiple of the lock limit.
    pub(super) fn has_spans_for(&self, limits: i64) -> bool {
        self.window.spans().len() as i64 >= limits * self.config.record_locks_max
    }

    /// Acquires records for a member. `batches` are the batches of the log from `from` on, which
    /// [`Self::next_offset`] returned; only as many as needed are taken from the iterator.
    ///
    /// Available offsets that no deliverable batch covers are archived.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest,
        from: Offset,
        batches: impl Iterator<Item = LogBatch>,
        now: Moment,
    ) -> Vec<AcquiredRange> {
        if !self.is_delivering() || request.records_max <= 0 {
            return Vec::new();
        }
        let mut selection = Selection {
            ranges: Vec::new(),
            range_size: request.range_size,
            remaining: request.records_max,
            is_exact: request.mode == AcquireMode::RecordLimit,
            room: self.room(),
            suspects: None,
        };
        let mut position = from;
        for batch in batches {
            let start = position.max(batch.offsets.start);
            let end = start.max(batch.offsets.end);
            self.pass_over(position..if batch.is_deliverable { start } else { end });
            let may_continue = match batch.due {
                _ if !batch.is_deliverable || start == end => true,
                // A long wait ahead is not worth decoding. The next read starts after it.
                Some(due) => {
                    self.defer(start..end, due, now) && self.waiting_from(end) < request.records_max
                }
                None => self.select(start..end, &mut selection),
            };
            if !may_continue {
                break;
            }
            position = end;
            if selection.remaining <= 0 || selection.room <= 0 && position >= self.window.end() {
                break;
            }
        }
        self.lock(&request.member, &selection.ranges, now);
        self.window.compact();
        selection.ranges
    }

    /// Returns the number of records from `offset` on that share its wait.
    fn waiting_from(&self, offset: Offset) -> i64 {
        let span = self
            .window
            .span_at(offset)
            .filter(|span| matches!(span.status.wait, Some(Wait::Scheduled(_))));
        span.map_or(0, |span| span.offsets.end - offset)
    }

    /// Selects the available records of one batch. Returns whether further ones may be selected.
    fn select(&mut self, offsets: Range<Offset>, selection: &mut Selection) -> bool {
        let mut new = offsets.end - self.window.end();
        if new > 0 && selection.room > 0 && selection.suspects.is_none() && self.may_extend() {
            if selection.is_exact {
                new = new.min(selection.room).min(selection.remaining);
            }
            self.window.extend_to(self.window.end() + new, Status::NEW);
        }
        let is_complete = offsets.end <= self.window.end();
        let may_continue = self
            .window
            .within(offsets)
            .filter(|(_, status)| status.is_acquirable())
            .all(|(offsets, status)| selection.add(offsets, status, self.portion(status)));
        may_continue && is_complete
    }

    /// Returns the size limit of a delivery of these records, if they have failed so often that one
    /// of them may crash its consumer. The limit halves with each attempt, and the last attempt
    /// delivers a record alone, so that only the poison record is archived.
    fn portion(&self, status: &Status) -> Option<i64> {
        let limit = self.config.delivery_count_limit;
        let threshold = (limit.saturating_add(1) / 2).max(2);
        if status.delivery_count < threshold {
            return None;
        }
        if status.delivery_count >= limit - 1 {
            return Some(1);
        }
        let halvings = u32::from((status.delivery_count - threshold + 1).unsigned_abs());
        let portion = status.first_delivery_size.checked_shr(halvings);
        Some(portion.unwrap_or(0).max(1))
    }

    fn lock(&mut self, member: &Arc<str>, ranges: &[AcquiredRange], now: Moment) {
        for range in ranges {
            let expires = self.lock_until(now);
            self.window
                .update(range.first_offset..range.end_offset, |_, status| {
                    debug_assert!(status.is_acquirable());
                    status.state = State::Acquired {
                        member: Arc::clone(member),
                        expires,
                    };
                    status.wait = None;
                    if status.delivery_count == 0 {
                        status.first_delivery_size = range.count();
                    }
                    status.delivery_count = range.delivery_count;
                });
        }
    }

    /// Undoes an acquisition whose records were never sent. It does not count as a delivery.
    pub fn undo_acquisition(&mut self, member: &str, ranges: &[AcquiredRange]) {
        for range in ranges {
            self.window
                .update(range.first_offset..range.end_offset, |_, status| {
                    if status.is_held_by(member) && status.delivery_count == range.delivery_count {
                        status.state = State::Available;
                        status.delivery_count -= 1;
                    }
                });
        }
        self.window.compact();
    }
}
