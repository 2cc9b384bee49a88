//! Limits the combined I/O rate of the cleaner's threads (`log.cleaner.io.max.bytes.per.second`,
//! Kafka's `Throttler`), and signals them to stop.
//!
//! [`Throttle`] computes the delay, and [`SharedThrottle`] blocks the threads. Invariant: in any
//! second in which a thread waits, the bytes transferred are at most the rate plus those of one
//! call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::Addr;

use crate::log::LogActor;
use crate::runtime::clock::Clock;
use milena_storage::{CleaningStopped, Pace};
use milena_wire::model::Moment;

/// The longest sleep before a thread checks again, because the rate may have changed.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// The bytes that were transferred ahead of the rate.
#[derive(Debug)]
pub(super) struct Throttle {
    bytes_per_second: f64,
    owed: f64,
    at: Moment,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: f64, now: Moment) -> Throttle {
        Throttle {
            bytes_per_second,
            owed: 0.0,
            at: now,
        }
    }

    /// Sets a new rate, which also applies to the outstanding bytes.
    pub(super) fn set_rate(&mut self, bytes_per_second: f64, now: Moment) {
        self.settle(now);
        self.bytes_per_second = bytes_per_second;
    }

    /// Accounts for transferred bytes.
    #[expect(clippy::cast_precision_loss, reason = "a rate is not exact")]
    pub(super) fn note(&mut self, bytes: u64, now: Moment) {
        self.settle(now);
        self.owed += bytes as f64;
    }

    /// Returns the time until the rate has caught up.
    pub(super) fn wait(&mut self, now: Moment) -> Duration {
        self.settle(now);
        let seconds = self.owed / self.bytes_per_second;
        // Ignore delays below the clock's resolution.
        if seconds < 0.001 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }

    fn settle(&mut self, now: Moment) {
        let passed = now.since(self.at).as_secs_f64();
        self.at = now;
        self.owed = (self.owed - passed * self.bytes_per_second).max(0.0);
    }
}

/// The throttle and the stop flag that all cleaner threads share.
pub(super) struct SharedThrottle {
    throttle: Mutex<Throttle>,
    woken: Condvar,
    stopped: AtomicBool,
    clock: Clock,
    /// Whether callers may block. In tests the work runs on an arbiter, which must not.
    waits: bool,
}

impl SharedThrottle {
    pub(super) fn new(bytes_per_second: f64, clock: Clock, waits: bool) -> SharedThrottle {
        SharedThrottle {
            throttle: Mutex::new(Throttle::new(bytes_per_second, clock.now())),
            woken: Condvar::new(),
            stopped: AtomicBool::new(false),
            clock,
            waits,
        }
    }

    /// Sets a new rate and wakes the waiting threads.
    pub(super) fn set_rate(&self, bytes_per_second: f64) {
        self.lock().set_rate(bytes_per_second, self.clock.now());
        self.woken.notify_all();
    }

    /// Makes all threads stop at their next batch.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        // Take the lock, so that no thread is between checking the flag and waiting.
        drop(self.lock());
        self.woken.notify_all();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    fn moved(&self, bytes: u64) -> Result<(), CleaningStopped> {
        let mut throttle = self.lock();
        throttle.note(bytes, self.clock.now());
        loop {
            if self.is_stopped() {
                return Err(CleaningStopped);
            }
            let wait = throttle.wait(self.clock.now());
            if wait.is_zero() || !self.waits {
                return Ok(());
            }
            let waited = self.woken.wait_timeout(throttle, wait.min(WAIT_MAX));
            throttle = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Throttle> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Throttles the cleaning of one log, and stops it if the log's actor has stopped.
pub(super) struct LogPace<'a> {
    pub(super) throttle: &'a SharedThrottle,
    pub(super) log: &'a Addr<LogActor>,
}

impl Pace for LogPace<'_> {
    fn moved(&mut self, bytes: u64) -> Result<(), CleaningStopped> {
        // The actor stops when its partition is deleted or reassigned.
        if self.log.connected() {
            self.throttle.moved(bytes)
        } else {
            Err(CleaningStopped)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transferred_bytes_delay_the_caller() {
        let mut throttle = Throttle::new(1000.0, Moment(0));
        throttle.note(500, Moment(0));
        throttle.note(500, Moment(0));
        assert_eq!(throttle.wait(Moment(0)), Duration::from_secs(1));
        assert_eq!(throttle.wait(Moment(400)), Duration::from_millis(600));
        assert_eq!(throttle.wait(Moment(1000)), Duration::ZERO);
        // Idle time earns no credit.
        throttle.note(1000, Moment(60_000));
        assert_eq!(throttle.wait(Moment(60_000)), Duration::from_secs(1));
    }

    #[test]
    fn a_new_rate_applies_to_outstanding_bytes_and_the_maximum_never_waits() {
        let mut throttle = Throttle::new(1.0, Moment(0));
        throttle.note(2_000_000, Moment(0));
        throttle.set_rate(1_000_000.0, Moment(0));
        assert_eq!(throttle.wait(Moment(0)), Duration::from_secs(2));
        throttle.set_rate(f64::MAX, Moment(0));
        throttle.note(u64::MAX, Moment(0));
        assert_eq!(throttle.wait(Moment(0)), Duration::ZERO);
    }

    #[test]
    fn a_stop_interrupts_a_throttled_thread() {
        let clock = Clock::system();
        let throttle = std::sync::Arc::new(SharedThrottle::new(1.0, clock, true));
        let held = std::sync::Arc::clone(&throttle);
        let thread = std::thread::spawn(move || held.moved(1 << 40).is_err());
        throttle.stop();
        assert!(thread.join().unwrap());
    }
}
