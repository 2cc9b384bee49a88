//! Client quotas: their entities, keys and token buckets (KIP-13, KIP-546).

use core::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use milena_wire::model::Moment;

/// The name in one component of a quota entity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaName {
    /// A specific user, client id or IP address.
    Named(String),
    /// The default, for all names without a quota of their own.
    Default,
}

/// The entity to which a quota applies: a user, a client id, both, or an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// The user component.
    pub user: Option<QuotaName>,
    /// The client id component.
    pub client_id: Option<QuotaName>,
    /// The IP address component.
    pub ip: Option<QuotaName>,
}

/// The value of a quota, in the unit of its key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &QuotaValue) -> bool {
        self.0.total_cmp(&other.0).is_eq()
    }
}

impl Eq for QuotaValue {}

/// The resource that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuotaKey {
    /// Bytes of produce requests per second.
    ProducerByteRate,
    /// Bytes of fetched records per second.
    ConsumerByteRate,
    /// Request handling time, as a percentage of one thread.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
    /// New connections per second.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All quota keys.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Returns the key's name in Kafka.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducerByteRate => "producer_byte_rate",
            QuotaKey::ConsumerByteRate => "consumer_byte_rate",
            QuotaKey::RequestPercentage => "request_percentage",
            QuotaKey::ControllerMutationRate => "controller_mutation_rate",
            QuotaKey::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// For keys with integer values, returns the maximum and Kafka's name of the type.
    fn whole(self) -> Option<(f64, &'static str)> {
        match self {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
                Some((i64::MAX as f64, "LONG"))
            }
            QuotaKey::ConnectionCreationRate => Some((f64::from(i32::MAX), "INT")),
            QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
        }
    }
}

impl QuotaEntity {
    /// Validates a quota key and value for this entity. The error messages are those of Kafka's
    /// `ClientQuotaControlManager`.
    pub fn judge(&self, name: &str, value: f64) -> Result<QuotaKey, String> {
        let is_of_address = |key: &QuotaKey| *key == QuotaKey::ConnectionCreationRate;
        let key = QuotaKey::ALL
            .into_iter()
            .find(|key| key.name() == name && is_of_address(key) == self.ip.is_some())
            .ok_or_else(|| format!("Invalid configuration key {name}"))?;
        if value.is_nan() || value <= 0.0 {
            return Err(format!("Quota {name} must be greater than 0"));
        }
        match key.whole() {
            Some((most, kind)) if value > most => Err(format!(
                "Proposed value for {name} is too large for a {kind}."
            )),
            Some(_) if value % 1.0 > 1e-6 => Err(format!("{name} cannot be a fractional value.")),
            _ => Ok(key),
        }
    }
}

/// Identifies the connections that share one token bucket.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QuotaShare {
    /// The limited resource.
    pub key: QuotaKey,
    /// The user, or `None` if the bucket is shared across users.
    pub user: Option<String>,
    /// The client id, or `None` if the bucket is shared across client ids.
    pub client_id: Option<String>,
    /// The IP address, for a connection rate quota.
    pub ip: Option<IpAddr>,
}

/// The maximum throttle time.
const DEBT_MAX: Duration = Duration::from_secs(3600);

/// A lock-free token bucket, shared by connections on any thread. Unlike Kafka's `TokenBucket`, it
/// stores the time by which all usage is paid off instead of a token count. A new bucket is full.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// In microseconds.
    paid_until: AtomicU64,
    /// The time of the last usage, in the same unit.
    used_at: AtomicU64,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Converts a moment to microseconds, offset so that a full burst is available at startup.
fn at(moment: Moment) -> u64 {
    micros(DEBT_MAX).saturating_add(moment.0.saturating_mul(1000))
}

impl TokenBucket {
    /// Returns a bucket with the same outstanding usage after a rate change. `times` is the old
    /// rate divided by the new one. A higher rate applies from the last usage on, as in Kafka,
    /// because the change is noticed only with the next request.
    pub fn at_other_rate(&self, times: f64, now: Moment) -> TokenBucket {
        let used_at = self.used_at.load(Ordering::Relaxed);
        let since = if times < 1.0 { used_at } else { at(now) };
        let owed = self
            .paid_until
            .load(Ordering::Relaxed)
            .saturating_sub(since);
        let paid_until = match ((owed as f64 * times) as u64).min(micros(DEBT_MAX)) {
            0 => 0,
            owed => since.saturating_add(owed),
        };
        TokenBucket {
            paid_until: AtomicU64::new(paid_until),
            used_at: AtomicU64::new(since),
        }
    }

    /// Records `amount` against a quota of `per_second`. Unused quota from the last `saved` may be
    /// spent as a burst. Returns the throttle time for all connections that share the bucket.
    pub fn take(&self, amount: f64, per_second: f64, saved: Duration, now: Moment) -> Duration {
        let most = micros(DEBT_MAX);
        // The quota is positive, and the cast saturates.
        let cost = ((amount / per_second * 1e6) as u64).min(most);
        let earliest = at(now).saturating_sub(micros(saved));
        let latest = at(now).saturating_add(most);
        let pay = |paid: u64| paid.max(earliest).saturating_add(cost).min(latest);
        self.paid_until
            .update(Ordering::Relaxed, Ordering::Relaxed, pay);
        self.used_at.store(at(now), Ordering::Relaxed);
        self.debt(now)
    }

    /// Whether a whole burst of `saved` is available, so that a new bucket would behave the same.
    #[doc(hidden)]
    pub fn is_full(&self, saved: Duration, now: Moment) -> bool {
        self.paid_until.load(Ordering::Relaxed) <= at(now).saturating_sub(micros(saved))
    }

    /// Returns the remaining throttle time.
    pub fn debt(&self, now: Moment) -> Duration {
        let paid = self.paid_until.load(Ordering::Relaxed);
        Duration::from_micros(paid.saturating_sub(at(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_run_rate_is_independent_of_request_size() {
        let saved = Duration::from_millis(250);
        for piece in [100.0, 16_384.0, 1_000_000.0] {
            let bucket = TokenBucket::default();
            let mut now = Moment(5_000);
            let mut bytes = 0.0;
            while now.0 < 65_000 {
                bytes += piece;
                let wait = bucket.take(piece, 1_000_000.0, saved, now);
                now = Moment(now.0 + wait.as_millis() as u64);
            }
            let rate = bytes / (now.0 - 5_000) as f64 * 1000.0;
            assert!((rate - 1_000_000.0).abs() < 20_000.0, "{piece}: {rate}");
        }
    }

    #[test]
    fn idle_client_gets_a_bounded_burst() {
        let second = Duration::from_secs(1);
        let bucket = TokenBucket::default();
        let take = |amount, at| bucket.take(amount, 100.0, second, Moment(at));
        assert_eq!(take(200.0, 0), second);
        assert_eq!(take(100.0, 60_000), Duration::ZERO);
        assert_eq!(take(50.0, 60_000), Duration::from_millis(500));
        assert_eq!(bucket.debt(Moment(60_400)), Duration::from_millis(100));
        assert_eq!(take(f64::MAX, 60_500), DEBT_MAX);
    }

    #[test]
    fn higher_rate_applies_from_the_last_usage_and_a_lower_one_from_now() {
        let bucket = TokenBucket::default();
        bucket.take(50.0, 1.0, Duration::ZERO, Moment(0));
        let debt = |times, at| bucket.at_other_rate(times, Moment(at)).debt(Moment(at));
        assert_eq!(debt(0.1, 1_000), Duration::from_secs(4));
        assert_eq!(debt(0.1, 6_000), Duration::ZERO);
        assert_eq!(debt(2.0, 40_000), Duration::from_secs(20));
        assert_eq!(debt(2.0, 60_000), Duration::ZERO);
    }

    #[test]
    fn validation_matches_kafka() {
        let of = |ip: bool| QuotaEntity {
            ip: ip.then_some(QuotaName::Default),
            ..QuotaEntity::default()
        };
        let validate = |ip, key, value| of(ip).judge(key, value);
        assert!(validate(false, "producer_byte_rate", 1024.0).is_ok());
        assert!(validate(false, "request_percentage", 0.5).is_ok());
        assert!(validate(true, "connection_creation_rate", 5.0).is_ok());
        for (ip, key, value, sentence) in [
            (
                false,
                "producer_byte_rate",
                0.0,
                "Quota producer_byte_rate must be greater than 0",
            ),
            (
                false,
                "request_percentage",
                f64::NAN,
                "Quota request_percentage must be greater than 0",
            ),
            (
                false,
                "consumer_byte_rate",
                1.5,
                "consumer_byte_rate cannot be a fractional value.",
            ),
            (
                false,
                "consumer_byte_rate",
                1e30,
                "Proposed value for consumer_byte_rate is too large for a LONG.",
            ),
            (
                false,
                "connection_creation_rate",
                1.0,
                "Invalid configuration key connection_creation_rate",
            ),
            (
                true,
                "producer_byte_rate",
                1.0,
                "Invalid configuration key producer_byte_rate",
            ),
        ] {
            assert_eq!(validate(ip, key, value).unwrap_err(), sentence);
        }
    }
}
