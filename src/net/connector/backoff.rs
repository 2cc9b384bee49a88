//! Exponential reconnect backoff. Jitter keeps peers from all reconnecting to a restarted broker at
//! the same moment.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum jitter in either direction, as in Kafka.
const JITTER_PERCENT: u32 = 20;

#[derive(Debug)]
pub(super) struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
    not_before: Option<Instant>,
}

impl Backoff {
    pub(super) fn new(first: Duration, max: Duration) -> Backoff {
        Backoff {
            first,
            max,
            failures: 0,
            not_before: None,
        }
    }

    /// The earliest time of the next attempt; `None` means immediately.
    pub(super) fn not_before(&self) -> Option<Instant> {
        self.not_before
    }

    /// Resets the backoff after a connection that worked.
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.not_before = None;
    }

    /// Records a failure and doubles the delay, up to the maximum. `random` selects the jitter.
    pub(super) fn failed(&mut self, now: Instant, random: u32) {
        let doubled = 2u32.saturating_pow(self.failures);
        let pause = self.first.saturating_mul(doubled).min(self.max);
        let percent = 100 - JITTER_PERCENT + random % (2 * JITTER_PERCENT + 1);
        self.failures = self.failures.saturating_add(1);
        self.not_before = now.checked_add(pause.saturating_mul(percent) / 100);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum_and_resets_on_success() {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let now = Instant::now();
        let mut pause = |random| {
            backoff.failed(now, random);
            backoff.not_before().map(|then| (then - now).as_millis())
        };
        // 20 selects no jitter, 0 the shortest delay and 40 the longest.
        let pauses: Vec<_> = [20, 0, 40, 20, 20, 20, 40].map(&mut pause).into();
        assert_eq!(pauses, [50, 80, 240, 400, 800, 1000, 1200].map(Some));
        backoff.succeeded();
        assert_eq!(backoff.not_before(), None);
        backoff.failed(now, 20);
        assert_eq!(backoff.not_before(), Some(now + Duration::from_millis(50)));
    }
}
