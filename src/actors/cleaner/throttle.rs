//! Limits the combined I/O rate of the cleaner's threads (`log.cleaner.io.max.bytes.per.second`,
//! Kafka's `Throttler`), and signals them to stop.
//!
//! Invariant: in any second in which a thread waits, the bytes transferred are at most the rate plus
//! those of one call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::Addr;

use crate::log::LogActor;
use crate::log::free_space::{FreeSpace, Writer};
use crate::runtime::clock::Clock;
use milena_storage::StorageError;
use milena_storage::rate_limiter::RateLimiter;
use milena_storage::{CleaningStopped, Pace};

/// The longest sleep before a thread checks again, because the rate may have changed.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// The throttle and the stop flag that all cleaner threads share.
pub(super) struct SharedThrottle {
    throttle: Mutex<RateLimiter>,
    woken: Condvar,
    stopped: AtomicBool,
    clock: Clock,
    /// Whether callers may block. In tests the work runs on an arbiter, which must not.
    waits: bool,
}

impl SharedThrottle {
    pub(super) fn new(bytes_per_second: f64, clock: Clock, waits: bool) -> SharedThrottle {
        SharedThrottle {
            throttle: Mutex::new(RateLimiter::new(bytes_per_second)),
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
        throttle.record(bytes, self.clock.now());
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

    fn lock(&self) -> MutexGuard<'_, RateLimiter> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Throttles the cleaning of one log, and stops it if the log's actor has stopped or its disk is
/// nearly full.
pub(super) struct LogPace<'a> {
    pub(super) throttle: &'a SharedThrottle,
    pub(super) log: &'a Addr<LogActor>,
    pub(super) space: &'a FreeSpace,
    pub(super) shortage: Option<StorageError>,
}

impl Pace for LogPace<'_> {
    fn moved(&mut self, bytes: u64) -> Result<(), CleaningStopped> {
        self.shortage = self.space.admit(|| Writer::Cleaner, bytes as usize).err();
        // The actor stops when its partition is deleted or reassigned.
        if self.log.connected() && self.shortage.is_none() {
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
    fn a_stop_interrupts_a_throttled_thread() {
        let clock = Clock::system();
        let throttle = std::sync::Arc::new(SharedThrottle::new(1.0, clock, true));
        let held = std::sync::Arc::clone(&throttle);
        let thread = std::thread::spawn(move || held.moved(1 << 40).is_err());
        throttle.stop();
        assert!(thread.join().unwrap());
    }
}
