//! Quotas of clients: whose they are, what they limit, and how much of one is used up (KIP-13, KIP-546).

use core::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use milena_wire::model::Moment;

/// One user, client id or address, or all that have no quota of their own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaName {
    /// This one.
    Named(String),
    /// The default of its kind.
    Default,
}

/// Whose quota it is. An entity has users, client ids or both; or it has addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// Which user.
    pub user: Option<QuotaName>,
    /// Which client id.
    pub client_id: Option<QuotaName>,
    /// Which address.
    pub ip: Option<QuotaName>,
}

/// How much, in the unit of its key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &QuotaValue) -> bool {
        self.0.total_cmp(&other.0).is_eq()
    }
}

impl Eq for QuotaValue {}

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuotaKey {
    /// Bytes of produce requests in a second.
    ProducerByteRate,
    /// Bytes of records fetched in a second.
    ConsumerByteRate,
    /// The part of one thread's time, in percent.
    RequestPercentage,
    /// Partitions created and deleted in a second.
    ControllerMutationRate,
    /// Connections opened in a second.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All of them.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducerByteRate => "producer_byte_rate",
            QuotaKey::ConsumerByteRate => "consumer_byte_rate",
            QuotaKey::RequestPercentage => "request_percentage",
            QuotaKey::ControllerMutationRate => "controller_mutation_rate",
            QuotaKey::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// The largest value, if values are whole numbers, and the type that has it.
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
    /// The quota of this name, if the entity can have it and so much of it. The error is a sentence
    /// (`ClientQuotaControlManager`).
    pub fn judge(&self, name: &str, value: f64) -> Result<QuotaKey, String> {
        let is_of_address = |key: &QuotaKey| *key == QuotaKey::ConnectionCreationRate;
        let mut known = QuotaKey::ALL.into_iter();
        let key = known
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

/// Who uses up a quota together.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QuotaShare {
    /// What is used.
    pub key: QuotaKey,
    /// The user, unless any.
    pub user: Option<String>,
    /// The client id, unless any.
    pub client_id: Option<String>,
    /// The address of connections.
    pub ip: Option<IpAddr>,
}

/// No connection is silent for longer, however much it owes.
const DEBT_MAX: Duration = Duration::from_secs(3600);

/// What is used of a quota by all who share it, on any thread: the moment until which all of it is paid for
/// (Kafka's `TokenBucket`, the other way round). Of a new one nothing was ever used.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// In microseconds.
    paid_until: AtomicU64,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Time begins before the broker does, so that something may be saved when it comes.
fn at(moment: Moment) -> u64 {
    micros(DEBT_MAX).saturating_add(moment.0.saturating_mul(1000))
}

impl TokenBucket {
    /// One at whose rate as much is owed, when the old rate is so many times the new one.
    pub fn at_other_rate(&self, times: f64, now: Moment) -> TokenBucket {
        let owed = self.debt(now).as_micros() as f64 * times;
        let owed = (owed as u64).min(micros(DEBT_MAX));
        let paid_until = match owed {
            0 => 0,
            owed => at(now).saturating_add(owed),
        };
        TokenBucket {
            paid_until: AtomicU64::new(paid_until),
        }
    }

    /// Uses `amount` of a quota of so much in a second. Who was below it may catch up what he did not use in the
    /// last `saved`. Gives how long nobody who shares it may go on.
    pub fn take(&self, amount: f64, per_second: f64, saved: Duration, now: Moment) -> Duration {
        let most = micros(DEBT_MAX);
        // A quota is above zero, and too large a number becomes the largest one.
        let cost = ((amount / per_second * 1e6) as u64).min(most);
        let earliest = at(now).saturating_sub(micros(saved));
        let latest = at(now).saturating_add(most);
        let pay = |paid: u64| Some(paid.max(earliest).saturating_add(cost).min(latest));
        let (order, read) = (Ordering::Relaxed, Ordering::Relaxed);
        // It never refuses.
        let _ = self.paid_until.fetch_update(order, read, pay);
        self.debt(now)
    }

    /// Whether a whole burst of `saved` is available, so that a new bucket would behave the same.
    #[doc(hidden)]
    pub fn is_full(&self, saved: Duration, now: Moment) -> bool {
        self.paid_until.load(Ordering::Relaxed) <= at(now).saturating_sub(micros(saved))
    }

    /// How long nobody who shares it may go on.
    pub fn debt(&self, now: Moment) -> Duration {
        let paid = self.paid_until.load(Ordering::Relaxed);
        Duration::from_micros(paid.saturating_sub(at(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_the_long_run_the_rate_is_kept_whatever_the_pieces() {
        let saved = Duration::from_millis(250);
        for piece in [100.0, 16_384.0, 1_000_000.0] {
            let bucket = TokenBucket::default();
            let (mut now, mut bytes) = (Moment(5_000), 0.0);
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
    fn who_was_silent_may_catch_up_a_little() {
        let (second, bucket) = (Duration::from_secs(1), TokenBucket::default());
        let take = |amount, at| bucket.take(amount, 100.0, second, Moment(at));
        assert_eq!(take(200.0, 0), second);
        assert_eq!(take(100.0, 60_000), Duration::ZERO);
        assert_eq!(take(50.0, 60_000), Duration::from_millis(500));
        assert_eq!(bucket.debt(Moment(60_400)), Duration::from_millis(100));
        let faster = bucket.at_other_rate(0.1, Moment(60_400));
        assert_eq!(faster.debt(Moment(60_400)), Duration::from_millis(10));
        assert_eq!(take(f64::MAX, 60_500), DEBT_MAX);
    }

    #[test]
    fn values_are_judged_as_kafka_judges_them() {
        let of = |ip: bool| QuotaEntity {
            ip: ip.then_some(QuotaName::Default),
            ..QuotaEntity::default()
        };
        let told = |ip, key, value| of(ip).judge(key, value);
        assert!(told(false, "producer_byte_rate", 1024.0).is_ok());
        assert!(told(false, "request_percentage", 0.5).is_ok());
        assert!(told(true, "connection_creation_rate", 5.0).is_ok());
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
            assert_eq!(told(ip, key, value).unwrap_err(), sentence);
        }
    }
}
