//! Limits the combined rate of background copies, such as directory moves or uploads to the remote
//! tier.
//!
//! The rate is read for each chunk, so a change takes effect immediately. Invariant: in any
//! interval, the bytes copied exceed the rate by at most one chunk per copy.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::runtime::clock::Clock;
use milena_storage::rate_limiter::RateLimiter;

/// Returns the current rate in bytes per second. `u64::MAX` means unlimited.
pub type RateSource = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The longest sleep before the rate is read again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of a chunk.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Limits the combined rate of all copies that share it.
pub(crate) struct ByteThrottle {
    clock: Clock,
    rate: RateSource,
    limiter: Mutex<RateLimiter>,
}

impl ByteThrottle {
    pub(crate) fn new(clock: Clock, rate: RateSource) -> ByteThrottle {
        ByteThrottle {
            clock,
            rate,
            limiter: Mutex::default(),
        }
    }

    /// Returns the chunk size: at most what the rate allows in a tenth of a second.
    pub(crate) fn chunk_size(&self) -> usize {
        let rate = usize::try_from((self.rate)() / 10).unwrap_or(usize::MAX);
        rate.clamp(1, CHUNK_BYTES_MAX)
    }

    /// Accounts for a copied chunk.
    pub(crate) fn record(&self, bytes: usize) {
        self.limiter((self.rate)())
            .record(bytes as u64, self.clock.now());
    }

    /// Returns how long to wait before calling this again, or `None` if the next chunk may be
    /// copied.
    pub(crate) fn wait(&self) -> Option<Duration> {
        let rate = (self.rate)();
        let wait = self.limiter(rate).wait(self.clock.now());
        if rate == 0 {
            return Some(RECHECK_INTERVAL);
        }
        (!wait.is_zero()).then(|| wait.min(RECHECK_INTERVAL))
    }

    fn limiter(&self, rate: u64) -> MutexGuard<'_, RateLimiter> {
        let mut limiter = self.limiter.lock().unwrap_or_else(PoisonError::into_inner);
        limiter.set_rate(rate as f64, self.clock.now());
        limiter
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use milena_wire::model::Timestamp;

    #[tokio::test]
    async fn copies_are_throttled_and_a_new_rate_applies_immediately() {
        tokio::time::pause();
        let rate = Arc::new(AtomicU64::new(1000));
        let shared = Arc::clone(&rate);
        let source: RateSource = Arc::new(move || shared.load(Ordering::Relaxed));
        let throttle = ByteThrottle::new(Clock::simulated(Timestamp(0)), source);
        assert_eq!((throttle.chunk_size(), throttle.wait()), (100, None));
        throttle.record(300);
        throttle.record(300);
        assert_eq!(throttle.wait(), Some(Duration::from_millis(600)));
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(throttle.wait(), None);
        throttle.record(10_000);
        assert_eq!(
            throttle.wait(),
            Some(RECHECK_INTERVAL),
            "a long wait is capped"
        );
        rate.store(u64::MAX, Ordering::Relaxed);
        assert_eq!(throttle.wait(), None);
        rate.store(0, Ordering::Relaxed);
        assert_eq!(throttle.wait(), Some(RECHECK_INTERVAL), "nothing moves");
    }
}
