//! The rate limit of background transfers: compaction, replication, directory moves and tiering.
//!
//! A caller records what it has transferred, and waits until the rate has caught up. Idle time earns
//! no credit. Client quotas use `TokenBucket` instead, which allows bursts and needs no lock.

use std::time::Duration;

use milena_wire::model::Moment;

/// The bytes that were transferred ahead of a rate. They are kept as a size rather than a time, so
/// that a new rate also applies to them.
#[derive(Debug, Default)]
pub struct RateLimiter {
    bytes_per_second: f64,
    /// In thousandths of a byte, of which each millisecond repays `bytes_per_second`.
    owed: f64,
    updated: Moment,
}

impl RateLimiter {
    /// Creates a limiter that owes nothing.
    pub fn new(bytes_per_second: f64) -> RateLimiter {
        RateLimiter {
            bytes_per_second,
            ..RateLimiter::default()
        }
    }

    /// Changes the rate from `now` on.
    pub fn set_rate(&mut self, bytes_per_second: f64, now: Moment) {
        self.repay(now);
        self.bytes_per_second = bytes_per_second;
    }

    /// Accounts for transferred bytes.
    pub fn record(&mut self, bytes: u64, now: Moment) {
        self.repay(now);
        self.owed += bytes as f64 * 1000.0;
    }

    /// Like [`Self::record`], but these bytes extend the wait to at most `wait_max`.
    pub fn record_up_to(&mut self, bytes: u64, wait_max: Duration, now: Moment) {
        self.repay(now);
        let owed_max = wait_max.as_millis() as f64 * self.bytes_per_second;
        self.owed = (self.owed + bytes as f64 * 1000.0).min(owed_max.max(self.owed));
    }

    /// Takes back bytes that were recorded but not transferred.
    pub fn refund(&mut self, bytes: u64) {
        self.owed = (self.owed - bytes as f64 * 1000.0).max(0.0);
    }

    /// Returns the time until the rate has caught up, in whole milliseconds.
    pub fn wait(&mut self, now: Moment) -> Duration {
        self.repay(now);
        // The cast saturates, and turns the NaN of 0 / 0 into zero.
        Duration::from_millis((self.owed / self.bytes_per_second) as u64)
    }

    fn repay(&mut self, now: Moment) {
        let repaid = now.0.saturating_sub(self.updated.0) as f64 * self.bytes_per_second;
        self.owed = (self.owed - repaid).max(0.0);
        self.updated = self.updated.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transferred_bytes_delay_the_caller() {
        let mut limiter = RateLimiter::new(1000.0);
        limiter.record(500, Moment(0));
        limiter.record(500, Moment(0));
        assert_eq!(limiter.wait(Moment(0)), Duration::from_secs(1));
        assert_eq!(limiter.wait(Moment(400)), Duration::from_millis(600));
        assert_eq!(limiter.wait(Moment(1000)), Duration::ZERO);
        // Idle time earns no credit.
        limiter.record(1000, Moment(60_000));
        assert_eq!(limiter.wait(Moment(60_000)), Duration::from_secs(1));
    }

    #[test]
    fn a_new_rate_applies_to_outstanding_bytes_and_the_maximum_never_waits() {
        let mut limiter = RateLimiter::new(1.0);
        limiter.record(2_000_000, Moment(0));
        limiter.set_rate(1_000_000.0, Moment(0));
        assert_eq!(limiter.wait(Moment(0)), Duration::from_secs(2));
        limiter.set_rate(f64::MAX, Moment(0));
        limiter.record(u64::MAX, Moment(0));
        assert_eq!(limiter.wait(Moment(0)), Duration::ZERO);
    }
}
