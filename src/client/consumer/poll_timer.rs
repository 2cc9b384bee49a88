//! Tracks the time since the last poll, for `max.poll.interval.ms`. Polls update it and the
//! consumer's background tasks read it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// The time of the last poll, shared between threads without a lock.
#[derive(Debug)]
pub(crate) struct PollTimer {
    began: Instant,
    /// One plus the milliseconds from `began` to the end of the last poll, or 0 during a poll.
    idle_since: AtomicU64,
    is_expired: AtomicBool,
}

/// A guard that marks a poll as in progress until it is dropped.
pub(crate) struct Polling<'a>(&'a PollTimer);

impl PollTimer {
    /// Creates a timer that runs from `now`.
    pub(crate) fn new(now: Instant) -> PollTimer {
        PollTimer {
            began: now,
            idle_since: AtomicU64::new(1),
            is_expired: AtomicBool::new(false),
        }
    }

    /// Marks the start of a poll.
    pub(crate) fn begin_poll(&self) -> Polling<'_> {
        self.idle_since.store(0, Ordering::Relaxed);
        Polling(self)
    }

    fn rest(&self, now: Instant) {
        let since = now.saturating_duration_since(self.began).as_millis();
        let since = u64::try_from(since).unwrap_or(u64::MAX - 1);
        self.idle_since.store(since + 1, Ordering::Relaxed);
    }

    /// Restarts the interval as if a poll had just ended. Does nothing during a poll.
    pub(crate) fn restart(&self, now: Instant) {
        if self.idle_since.load(Ordering::Relaxed) != 0 {
            self.rest(now);
        }
    }

    /// Returns the time at which the last poll ended, or `None` during a poll.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let since = self.idle_since.load(Ordering::Relaxed).checked_sub(1)?;
        self.began.checked_add(Duration::from_millis(since))
    }

    /// Records whether the consumer is out of the group because the interval expired.
    pub(crate) fn set_expired(&self, is_expired: bool) {
        self.is_expired.store(is_expired, Ordering::Relaxed);
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.is_expired.load(Ordering::Relaxed)
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        self.0.rest(Instant::now());
    }
}
