//! Limits the combined rate of background copies, such as directory moves or uploads to the remote
//! tier.
//!
//! The rate is read for each chunk, so a change takes effect immediately. Invariant: in any
//! interval, the bytes copied exceed the rate by at most one chunk per copy.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::runtime::clock::Clock;
use milena_wire::model::Moment;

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
    debt: Mutex<Debt>,
}

/// The data that was copied ahead of the rate. It is kept as a size rather than a time, so that a
/// new rate also applies to it.
#[derive(Clone, Copy)]
struct Debt {
    /// In thousandths of a byte: a rate in bytes per second repays that many each millisecond.
    millibytes: u64,
    updated: Moment,
    /// The rate at that time.
    rate: u64,
}

impl ByteThrottle {
    pub(crate) fn new(clock: Clock, rate: RateSource) -> ByteThrottle {
        let debt = Debt {
            millibytes: 0,
            updated: clock.now(),
            rate: 0,
        };
        ByteThrottle {
            clock,
            rate,
            debt: Mutex::new(debt),
        }
    }

    /// Returns the chunk size: at most what the rate allows in a tenth of a second.
    pub(crate) fn chunk_size(&self) -> usize {
        let rate = usize::try_from((self.rate)() / 10).unwrap_or(usize::MAX);
        rate.clamp(1, CHUNK_BYTES_MAX)
    }

    /// Accounts for a copied chunk.
    pub(crate) fn record(&self, bytes: usize) {
        self.update(bytes as u64);
    }

    /// Returns how long to wait before calling this again, or `None` if the next chunk may be
    /// copied.
    pub(crate) fn wait(&self) -> Option<Duration> {
        let debt = self.update(0);
        let Some(millis) = debt.millibytes.checked_div(debt.rate) else {
            return Some(RECHECK_INTERVAL);
        };
        (millis > 0).then(|| Duration::from_millis(millis).min(RECHECK_INTERVAL))
    }

    /// Subtracts what has been repaid since the last update, and adds `bytes`.
    fn update(&self, bytes: u64) -> Debt {
        let mut current = self.debt.lock().unwrap_or_else(PoisonError::into_inner);
        let before = *current;
        let now = self.clock.now();
        let elapsed_ms = now.0.saturating_sub(before.updated.0);
        let repaid = before.rate.saturating_mul(elapsed_ms);
        let left = before.millibytes.saturating_sub(repaid);
        let rate = (self.rate)();
        let millibytes = match rate {
            u64::MAX => 0,
            _ => left.saturating_add(bytes.saturating_mul(1000)),
        };
        let debt = Debt {
            millibytes,
            updated: now,
            rate,
        };
        *current = debt;
        debt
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
