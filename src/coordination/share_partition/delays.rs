//! Decides how long available records wait: in backoff after a failed delivery, or for their timestamp.
//!
//! Waits exist only in memory. Their ends are rounded, so that neighbouring records remain one span.
//! Invariant: the end of a scheduled wait does not make a record due. The next acquisition compares its
//! timestamp with the clock again.

use std::ops::Range;
use std::time::Duration;

use super::SharePartition;
use super::window::{Status, count};
use milena_wire::model::share::Waiting;
use milena_wire::model::{Moment, Offset, Timestamp};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// A wait ends at the next multiple of this time.
const ROUNDING_MS: u64 = 100;
/// A record that is due after more than the first time is examined again one to two of the second time
/// before that. Records with one delay therefore take at most about 700 spans.
const WHEELS_MS: [(u64, u64); 5] = [
    (60 * 24 * HOUR_MS, 30 * 24 * HOUR_MS),
    (24 * HOUR_MS, 6 * HOUR_MS),
    (30 * MINUTE_MS, 10 * MINUTE_MS),
    (20 * SECOND_MS, 10 * SECOND_MS),
    (2 * SECOND_MS, SECOND_MS),
];

/// The delay before a record is delivered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first delivery, which doubles with each further one.
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    pub const NONE: Backoff = Backoff {
        first: Duration::ZERO,
        max: Duration::ZERO,
    };

    /// Returns the wait of a record whose latest delivery has failed at `now`.
    pub(super) fn wait(self, delivery_count: i16, now: Moment) -> Option<Wait> {
        let doublings = u32::try_from(delivery_count - 1).ok()?;
        let delay = self.first.saturating_mul(2_u32.saturating_pow(doublings));
        let delay = Some(delay.min(self.max)).filter(|delay| !delay.is_zero())?;
        Some(Wait::Backoff(round_up(now + delay, ROUNDING_MS)))
    }
}

/// Why an available record is not delivered yet, and until when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Backoff(Moment),
    /// The record is examined again at this time.
    Scheduled(Moment),
    /// The next acquisition examines the record, which is known not to be due before this time.
    Unexamined(Moment),
}

impl Wait {
    pub(super) fn end(self) -> Moment {
        let (Wait::Backoff(end) | Wait::Scheduled(end) | Wait::Unexamined(end)) = self;
        end
    }

    pub(super) fn prevents_acquisition(self) -> bool {
        !matches!(self, Wait::Unexamined(_))
    }
}

fn round_up(time: Moment, step_ms: u64) -> Moment {
    Moment(time.0.div_ceil(step_ms).saturating_mul(step_ms))
}

/// Returns the step in which a record's time is rounded down, unless it is due soon.
fn wheel_step_ms(due: Moment, now: Moment) -> Option<u64> {
    let delay_ms = due.0.saturating_sub(now.0);
    let wheel = WHEELS_MS.iter().find(|(above_ms, _)| delay_ms > *above_ms);
    wheel.map(|(_, step_ms)| *step_ms)
}

/// Returns when a record that is due in the future is examined again.
pub fn wake_time(due: Moment, now: Moment) -> Moment {
    match wheel_step_ms(due, now) {
        Some(step_ms) => Moment((due.0 / step_ms - 1) * step_ms),
        None => round_up(due, ROUNDING_MS),
    }
}

/// Whether a record can share a wait that is one step longer than its own. The batches of several
/// producers are slightly out of order, and would otherwise alternate between two waits.
fn may_share(wake: Moment, due: Moment, now: Moment) -> bool {
    let step_ms = wheel_step_ms(due, now).unwrap_or(ROUNDING_MS);
    wake.0 == wake_time(due, now).0.saturating_add(step_ms)
}

impl SharePartition {
    /// Lets the acquirable records within `offsets` wait, because none of them is due before `due`.
    /// Returns whether the window covers all of them.
    pub(super) fn defer(&mut self, mut offsets: Range<Offset>, due: Moment, now: Moment) -> bool {
        let previous = self.window.span_at(offsets.start + -1);
        let mut wake = match previous.and_then(|span| span.status.wait) {
            Some(Wait::Scheduled(wake)) if may_share(wake, due, now) => wake,
            _ => wake_time(due, now),
        };
        if self.may_extend() {
            let wait = Some(Wait::Scheduled(wake));
            self.window.extend_to(
                offsets.end,
                Status {
                    wait,
                    ..Status::NEW
                },
            );
        }
        // Without room for another split, the rest of the span waits too, and is examined again soon.
        if self.has_spans_for(2)
            && let Some(span) = self.window.span_at(offsets.end + -1)
            && span.status.is_acquirable()
            && span.offsets.end > offsets.end
        {
            offsets.end = span.offsets.end;
            wake = round_up(now + Duration::from_millis(1), SECOND_MS);
        }
        self.window.update(offsets.clone(), |_, status| {
            if status.is_acquirable() {
                status.wait = Some(Wait::Scheduled(wake));
            }
        });
        self.window.merge_around(&offsets);
        let earliest = self.earliest_due.entry(wake).or_insert(due);
        *earliest = due.min(*earliest);
        self.next_timeout = earlier(self.next_timeout, Some(wake));
        offsets.end <= self.window.end()
    }

    /// Passes over offsets without a deliverable record. Behind scheduled records they share their
    /// wait, so that transaction markers take no spans of their own.
    pub(super) fn pass_over(&mut self, offsets: Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        let previous = self.window.span_at(offsets.start + -1);
        let wait = previous.and_then(|span| span.status.wait);
        let is_new = |(_, status): (_, &Status)| status.is_new();
        if matches!(wait, Some(Wait::Scheduled(_)))
            && self.window.within(offsets.clone()).all(is_new)
        {
            self.window.extend_to(offsets.end, Status::NEW);
            self.window
                .update(offsets.clone(), |_, status| status.wait = wait);
            self.window.merge_around(&offsets);
        } else {
            self.archive_available(offsets);
        }
    }

    /// Shortens the waits to what the settings allow from `now` on.
    pub(super) fn limit_waits(&mut self, now: Moment) {
        for (_, status) in self.window.statuses_mut() {
            status.wait = match status.wait {
                Some(Wait::Backoff(end)) => {
                    let longest = self.config.backoff.wait(status.delivery_count, now);
                    longest.map(|longest| Wait::Backoff(end.min(longest.end())))
                }
                wait => wait.filter(|_| self.config.is_scheduled),
            };
        }
    }

    /// Ends the waits that are over.
    pub(super) fn end_waits(&mut self, now: Moment) {
        for (_, status) in self.window.statuses_mut() {
            if let Some(Wait::Scheduled(wake)) = status.wait.filter(|wait| wait.end() <= now) {
                status.wait = self.earliest_due.get(&wake).copied().map(Wait::Unexamined);
            }
            status.wait.take_if(|wait| wait.end() <= now);
        }
        self.earliest_due.retain(|wake, _| *wake > now);
    }

    /// Whether the settings let any record wait.
    pub fn has_delays(&self) -> bool {
        self.config.is_scheduled || !self.config.backoff.first.is_zero()
    }

    /// Describes the records that wait. `origin` is the wall-clock time of `Moment(0)`.
    pub fn waiting(&self, origin: Timestamp) -> Waiting {
        let mut waiting = Waiting::default();
        let mut first_ready = None;
        let mut next_due = None;
        for span in self.window.spans() {
            match span.status.wait {
                Some(Wait::Backoff(end)) => {
                    waiting.in_backoff += count(&span.offsets);
                    next_due = earlier(next_due, Some(end));
                }
                Some(Wait::Scheduled(wake)) => {
                    waiting.scheduled += count(&span.offsets);
                    next_due = earlier(next_due, self.earliest_due.get(&wake).copied());
                }
                Some(Wait::Unexamined(due)) => {
                    waiting.scheduled += count(&span.offsets);
                    next_due = earlier(next_due, Some(due));
                }
                None if span.status.is_finished() => {}
                None => first_ready = first_ready.or(Some(span.offsets.start)),
            }
        }
        Waiting {
            first_ready: first_ready.unwrap_or(self.window.end()),
            next_due: next_due.map(|due| Timestamp(origin.0.saturating_add_unsigned(due.0))),
            is_full: (waiting.records() > 0 && !self.may_extend())
                || (waiting.in_backoff > 0 && self.room() <= 0),
            ..waiting
        }
    }
}

pub(super) fn earlier(one: Option<Moment>, other: Option<Moment>) -> Option<Moment> {
    one.into_iter().chain(other).min()
}
