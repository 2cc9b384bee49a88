//! The in-flight records of a share-partition, as ranges of offsets that have the same status.
//!
//! Invariant: the spans are not empty, and cover the offsets from the start offset to the end offset
//! without gaps.

use std::ops::Range;
use std::sync::Arc;

use super::DeadLetterCause;
use super::delays::Wait;
use milena_wire::model::share::DeliveryState;
use milena_wire::model::{Moment, Offset};

/// The delivery state of a record, with the details that exist only in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired { member: Arc<str>, expires: Moment },
    Acknowledged,
    Archiving(DeadLetterCause),
    Archived,
}

impl State {
    /// Returns the state that the share coordinator stores.
    pub(super) fn stored(&self) -> DeliveryState {
        match self {
            State::Available => DeliveryState::Available,
            State::Acquired { .. } => DeliveryState::Acquired,
            State::Acknowledged => DeliveryState::Acknowledged,
            State::Archiving(_) => DeliveryState::Archiving,
            State::Archived => DeliveryState::Archived,
        }
    }
}

/// Whether the share coordinator has a record's latest state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// It has, or the state is one that is not stored.
    Stored,
    /// The state belongs in the next write.
    Changed,
    /// The state is in the write that is in flight.
    Writing,
}

/// Everything that is known about a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) state: State,
    pub(super) delivery_count: i16,
    /// The number of records in the record's first delivery; 0 before it and once it is finished.
    pub(super) first_delivery_size: i64,
    pub(super) durability: Durability,
    /// Only an available record can wait.
    pub(super) wait: Option<Wait>,
}

impl Status {
    /// The status of a record that has never been delivered.
    pub(super) const NEW: Status = Status {
        state: State::Available,
        delivery_count: 0,
        first_delivery_size: 0,
        durability: Durability::Stored,
        wait: None,
    };

    /// Whether the record is waiting for its first delivery.
    pub(super) fn is_new(&self) -> bool {
        self.state == State::Available && self.delivery_count == 0
    }

    /// Whether the record is acknowledged or archived.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    /// Whether the record can be delivered now. A released record waits until its delivery count
    /// is stored. Otherwise a delayed write could carry a higher count than a later acceptance,
    /// and the coordinator would let it win.
    pub(super) fn is_acquirable(&self) -> bool {
        self.state == State::Available
            && self.durability == Durability::Stored
            && !self.wait.is_some_and(Wait::prevents_acquisition)
    }

    /// Whether `member` holds the record's lock.
    pub(super) fn is_held_by(&self, member: &str) -> bool {
        matches!(&self.state, State::Acquired { member: holder, .. } if **holder == *member)
    }

    /// Moves the record to a state that must be stored.
    pub(super) fn change_to(&mut self, state: State) {
        self.state = state;
        self.durability = Durability::Changed;
        self.wait = None;
        if self.is_finished() {
            self.first_delivery_size = 0;
        }
    }
}

/// Consecutive records with the same status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) offsets: Range<Offset>,
    pub(super) status: Status,
}

/// Returns the number of offsets in a range.
pub(super) fn count(offsets: &Range<Offset>) -> i64 {
    offsets.end - offsets.start
}

/// The records between the start offset and the end offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Window {
    start: Offset,
    spans: Vec<Span>,
}

impl Window {
    pub(super) fn new(start: Offset) -> Window {
        Window {
            start,
            spans: Vec::new(),
        }
    }

    /// The start offset. All records before it are finished.
    pub(super) fn start(&self) -> Offset {
        self.start
    }

    /// The end offset. No record from it on has been delivered.
    pub(super) fn end(&self) -> Offset {
        self.spans
            .last()
            .map_or(self.start, |span| span.offsets.end)
    }

    pub(super) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Returns the span that contains `offset`.
    pub(super) fn span_at(&self, offset: Offset) -> Option<&Span> {
        let span = self.spans.get(self.index_of(offset));
        span.filter(|span| span.offsets.contains(&offset))
    }

    /// Iterates over all statuses, each with its number of records.
    pub(super) fn statuses_mut(&mut self) -> impl Iterator<Item = (i64, &mut Status)> {
        self.spans
            .iter_mut()
            .map(|span| (count(&span.offsets), &mut span.status))
    }

    /// Adds records with this status up to `end`, if that is beyond the end offset.
    pub(super) fn extend_to(&mut self, end: Offset, status: Status) {
        let start = self.end();
        match self.spans.last_mut() {
            _ if end <= start => {}
            Some(last) if last.status == status => last.offsets.end = end,
            _ => self.spans.push(Span {
                offsets: start..end,
                status,
            }),
        }
    }

    /// Iterates over the parts of the spans that are within `offsets`.
    pub(super) fn within(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, &Status)> {
        self.spans[self.index_of(offsets.start)..]
            .iter()
            .map(move |span| {
                let start = span.offsets.start.max(offsets.start);
                (start..span.offsets.end.min(offsets.end), &span.status)
            })
            .take_while(|(offsets, _)| !offsets.is_empty())
    }

    /// Applies `change` to the records within `offsets`. It also receives their number.
    pub(super) fn update(
        &mut self,
        offsets: Range<Offset>,
        mut change: impl FnMut(i64, &mut Status),
    ) {
        if offsets.is_empty() {
            return;
        }
        let first = self.split_at(offsets.start);
        let end = self.split_at(offsets.end);
        for span in &mut self.spans[first..end] {
            change(count(&span.offsets), &mut span.status);
        }
    }

    /// Merges the spans at both ends of `offsets` with their equal neighbours.
    pub(super) fn merge_around(&mut self, offsets: &Range<Offset>) {
        for boundary in [offsets.start, offsets.end] {
            let index = self.index_of(boundary);
            if let Some([previous, next]) = self.spans.get_mut(index.saturating_sub(1)..=index)
                && previous.status == next.status
            {
                previous.offsets.end = next.offsets.end;
                self.spans.remove(index);
            }
        }
    }

    /// Merges equal neighbours, and moves the start offset past the finished records.
    pub(super) fn compact(&mut self) {
        let finished = self
            .spans
            .iter()
            .take_while(|span| span.status.is_finished())
            .count();
        if let Some(last) = self.spans.drain(..finished).next_back() {
            self.start = last.offsets.end;
        }
        self.spans.dedup_by(|next, previous| {
            let is_equal = next.status == previous.status;
            if is_equal {
                previous.offsets.end = next.offsets.end;
            }
            is_equal
        });
        debug_assert!(self.is_contiguous(), "{self:?}");
    }

    fn is_contiguous(&self) -> bool {
        let next_start = |start, span: &Span| {
            (span.offsets.start == start && start < span.offsets.end).then_some(span.offsets.end)
        };
        self.spans.iter().try_fold(self.start, next_start).is_some()
    }

    /// Returns the index of the first span that ends after `offset`.
    fn index_of(&self, offset: Offset) -> usize {
        self.spans
            .partition_point(|span| span.offsets.end <= offset)
    }

    /// Splits the span that contains `offset`, and returns the index of the first span from it on.
    fn split_at(&mut self, offset: Offset) -> usize {
        let index = self.index_of(offset);
        match self.spans.get_mut(index) {
            Some(span) if span.offsets.start < offset => {
                let mut tail = span.clone();
                tail.offsets.start = offset;
                span.offsets.end = offset;
                self.spans.insert(index + 1, tail);
                index + 1
            }
            _ => index,
        }
    }
}
