//! The time of the majority of brokers, which replaces a wrong wall clock in records and schedules.
//!
//! Append times and commit times decide when data expires. The clock watch sets the majority's time,
//! and the data arbiters read it. Invariant: a stamp is never earlier than the wall clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use super::clock::Clock;
use milena_wire::model::Timestamp;

/// Two wall clocks agree if they differ by at most this much.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// Clones share the time. It is unknown by default, and then the wall clock applies.
#[derive(Debug, Clone, Default)]
pub struct MajorityTime(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The [`Clock::origin`] of a right clock, or 0 if that is unknown.
    origin: AtomicI64,
    /// A wall clock below this time is behind. It saves reading the monotonic clock.
    wall_min: AtomicI64,
}

impl MajorityTime {
    /// Returns the time to store in a record. A step back of the wall clock does not affect it.
    #[inline]
    pub fn stamp(&self, clock: Clock) -> Timestamp {
        let wall = clock.wall();
        if wall.0 >= self.0.wall_min.load(Relaxed) {
            return wall;
        }
        wall.max(clock.wall_from(Timestamp(self.0.origin.load(Relaxed))))
    }

    /// Returns the wall-clock time, or the majority's if the wall clock is ahead or behind.
    pub fn now(&self, clock: Clock) -> Timestamp {
        let wall = clock.wall();
        let right = clock.wall_from(Timestamp(self.0.origin.load(Relaxed)));
        if self.is_known() && wall.0.abs_diff(right.0) > CLOCK_TOLERANCE_MS {
            right
        } else {
            wall
        }
    }

    pub fn is_known(&self) -> bool {
        self.0.origin.load(Relaxed) != 0
    }

    /// Sets the [`Clock::origin`] of a right clock, or `None` if there is no other clock.
    pub fn set(&self, origin: Option<Timestamp>, clock: Clock) {
        self.0.origin.store(origin.map_or(0, |it| it.0), Relaxed);
        self.refresh(clock);
    }

    /// Keeps the detection of a step back current. Call this about once a second.
    pub fn refresh(&self, clock: Clock) {
        let right = clock.wall_from(Timestamp(self.0.origin.load(Relaxed)));
        let wall_min = match right.0.saturating_sub_unsigned(CLOCK_TOLERANCE_MS) {
            _ if !self.is_known() => 0,
            min if clock.wall().0 < min => i64::MAX,
            min => min,
        };
        self.0.wall_min.store(wall_min, Relaxed);
    }
}
