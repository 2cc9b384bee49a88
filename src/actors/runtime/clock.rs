//! The broker's only source of monotonic and wall-clock time.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use milena_wire::model::{Moment, Timestamp};

/// A monotonic clock and a wall clock.
///
/// Monotonic time follows tokio's clock, so it stops when a test pauses that. Wall time comes from
/// the system, or in tests from a fixed epoch plus the monotonic time.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: tokio::time::Instant,
    epoch: Option<Timestamp>,
    /// The current skew of a simulated wall clock, in milliseconds.
    ahead_ms: Option<&'static AtomicI64>,
}

impl Clock {
    /// Returns a clock with the system's wall time.
    pub fn system() -> Clock {
        Clock {
            started: tokio::time::Instant::now(),
            epoch: None,
            ahead_ms: None,
        }
    }

    /// Returns a clock whose wall time starts at `epoch` and advances with tokio's clock.
    pub fn simulated(epoch: Timestamp) -> Clock {
        Clock {
            epoch: Some(epoch),
            ..Clock::system()
        }
    }

    /// Skews a simulated wall clock by `ahead_ms`. Changing that value makes the clock jump.
    pub fn set_by(self, ahead_ms: &'static AtomicI64) -> Clock {
        Clock {
            ahead_ms: Some(ahead_ms),
            ..self
        }
    }

    /// Returns the monotonic time, for deadlines.
    pub fn now(&self) -> Moment {
        Moment(millis(self.started.elapsed()))
    }

    /// Returns the wall-clock time, for record timestamps.
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place that reads the wall clock"
    )]
    pub fn wall(&self) -> Timestamp {
        let since_epoch = match self.epoch {
            Some(epoch) => {
                let ahead = self
                    .ahead_ms
                    .map_or(0, |ahead| ahead.load(Ordering::Relaxed));
                let since_epoch = self.now().0.cast_signed().saturating_add(ahead);
                return Timestamp(epoch.0.saturating_add(since_epoch));
            }
            None => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default(),
        };
        Timestamp(millis(since_epoch).cast_signed())
    }

    /// Returns the wall-clock time of the monotonic time zero. It changes when the wall clock
    /// jumps.
    pub fn origin(&self) -> Timestamp {
        Timestamp(self.wall().0.saturating_sub_unsigned(self.now().0))
    }

    /// Returns the wall-clock time without the jumps since [`Clock::origin`] returned `origin`.
    pub fn wall_from(&self, origin: Timestamp) -> Timestamp {
        Timestamp(origin.0.saturating_add_unsigned(self.now().0))
    }

    /// Returns the time left until `at`, or zero if it has passed.
    pub fn until(&self, at: Moment) -> Duration {
        at.since(self.now())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
