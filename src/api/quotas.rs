//! The state of client quotas: the usage of each quota entity, and each connection's throttle.
//!
//! `throttling` charges requests against this state. Invariant: usage is an atomic shared by all
//! connections of the quota entity. The locked map of those atomics is accessed only when a
//! connection resolves its quotas: at first use, and after the metadata or its identity changes.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use milena_actors::runtime::clock::Clock;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_net::Admission;
use milena_security::{QuotaKey, QuotaShare, TokenBucket};
use milena_settings::key;
use milena_telemetry::quota_metrics::QuotaMetrics;
use milena_wire::model::Moment;

/// The number of buckets at which unused ones are first removed.
const SHARES_MIN: usize = 1_000;

/// The measurement windows of quotas.
#[derive(Debug, Clone, Copy)]
pub struct QuotaWindows {
    /// `quota.window.size.seconds`.
    pub sample: Duration,
    /// `quota.window.num` samples, less one. A client may use this much of its quota in one burst,
    /// as in Kafka's `Rate`. It also bounds the size of one fetch response.
    pub all: Duration,
    /// `controller.quota.window.size.seconds` times `controller.quota.window.num`: the burst window
    /// of the controller mutation quota.
    pub changes: Duration,
}

impl QuotaWindows {
    /// Reads the windows from the configuration file.
    fn new(tables: &ConfigTables) -> QuotaWindows {
        let file = EffectiveConfig::of_file(tables);
        let sample = |key| Duration::from_secs(file.read(key));
        let samples = |key| file.read::<u32>(key);
        let one = sample(key!("quota.window.size.seconds"));
        QuotaWindows {
            sample: one,
            all: one.saturating_mul(samples(key!("quota.window.num")).saturating_sub(1).max(1)),
            changes: sample(key!("controller.quota.window.size.seconds"))
                .saturating_mul(samples(key!("controller.quota.window.num"))),
        }
    }
}

/// The quota usage of all clients of a broker.
#[derive(Debug)]
pub struct ClientQuotas {
    windows: QuotaWindows,
    shares: Mutex<Shares>,
    metrics: QuotaMetrics,
}

#[derive(Debug)]
struct Shares {
    /// The bucket of each quota entity, with its current rate.
    by_owner: HashMap<QuotaShare, (f64, Arc<TokenBucket>)>,
    /// The size at which unused buckets are next removed.
    room: usize,
}

/// One quota of one client.
#[derive(Debug, Clone)]
pub(super) struct Limit {
    pub(super) key: QuotaKey,
    pub(super) per_second: f64,
    pub(super) bucket: Arc<TokenBucket>,
}

/// The quotas of one client on one connection.
#[derive(Debug)]
pub struct Quotas {
    pub(super) windows: QuotaWindows,
    pub(super) metrics: QuotaMetrics,
    pub(super) produced: Option<Limit>,
    pub(super) fetched: Option<Limit>,
    pub(super) worked: Option<Limit>,
    pub(super) changed: Option<Limit>,
    /// The thread time of the current request.
    pub(super) work: Work,
}

/// The throttle state and the cached quotas of one connection.
#[derive(Debug, Clone, Default)]
pub(super) struct Throttle {
    pub(super) throttled_until: Cell<Moment>,
    known: RefCell<Option<CachedQuotas>>,
}

#[derive(Debug, Clone)]
struct CachedQuotas {
    /// The metadata version for which the quotas were resolved.
    version: u64,
    client_id: String,
    quotas: Option<Arc<Quotas>>,
}

impl ClientQuotas {
    /// Creates the state with no recorded usage.
    pub fn new(tables: &ConfigTables) -> ClientQuotas {
        ClientQuotas {
            metrics: QuotaMetrics::default(),
            windows: QuotaWindows::new(tables),
            shares: Mutex::new(Shares {
                by_owner: HashMap::new(),
                room: SHARES_MIN,
            }),
        }
    }

    /// Reports throttling to `metrics`.
    pub fn with_metrics(self, metrics: QuotaMetrics) -> ClientQuotas {
        ClientQuotas { metrics, ..self }
    }

    /// Returns the client's quotas, if any. They are cached on the connection.
    pub(super) fn of(
        &self,
        image: &Image,
        throttle: &Throttle,
        user: &str,
        client_id: &str,
        clock: Clock,
    ) -> Option<Arc<Quotas>> {
        if image.security.quotas.is_empty() {
            return None;
        }
        let mut known = throttle.known.borrow_mut();
        if let Some(known) = &*known
            && known.version == image.version
            && known.client_id == client_id
        {
            return known.quotas.clone();
        }
        let quotas = self.find(image, user, client_id, clock.now()).map(Arc::new);
        *known = Some(CachedQuotas {
            version: image.version,
            client_id: client_id.to_owned(),
            quotas: quotas.clone(),
        });
        quotas
    }

    /// Whether this address may open one more connection now (`connection_creation_rate`).
    pub fn admits(&self, image: &Image, address: IpAddr, now: Moment) -> bool {
        let Some((per_second, share)) = image.security.connection_quota(address) else {
            return true;
        };
        let bucket = self.bucket(share, per_second, now);
        let may = bucket.debt(now).is_zero();
        if may {
            bucket.take(1.0, per_second, self.windows.all, now);
        }
        may
    }

    fn find(&self, image: &Image, user: &str, client_id: &str, now: Moment) -> Option<Quotas> {
        let limit = |key| {
            let (per_second, share) = image.security.client_quota(user, client_id, key)?;
            let bucket = self.bucket(share, per_second, now);
            Some(Limit {
                key,
                per_second,
                bucket,
            })
        };
        let quotas = Quotas {
            windows: self.windows,
            metrics: self.metrics.clone(),
            produced: limit(QuotaKey::ProducerByteRate),
            fetched: limit(QuotaKey::ConsumerByteRate),
            worked: limit(QuotaKey::RequestPercentage),
            changed: limit(QuotaKey::ControllerMutationRate),
            work: Work::default(),
        };
        let all = [
            &quotas.produced,
            &quotas.fetched,
            &quotas.worked,
            &quotas.changed,
        ];
        all.iter().any(|limit| limit.is_some()).then_some(quotas)
    }

    /// Returns the bucket of a quota entity. If the rate has changed, the outstanding debt is
    /// converted to the new rate.
    fn bucket(&self, share: QuotaShare, per_second: f64, now: Moment) -> Arc<TokenBucket> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        if shares.by_owner.len() >= shares.room {
            // A bucket that is not full stays, or its client would get a new burst by reconnecting.
            shares.by_owner.retain(|owner, (_, bucket)| {
                let burst = match owner.key {
                    QuotaKey::ControllerMutationRate => self.windows.changes,
                    _ => self.windows.all,
                };
                Arc::strong_count(bucket) > 1 || !bucket.is_full(burst, now)
            });
            shares.room = SHARES_MIN.max(2 * shares.by_owner.len());
        }
        let known = shares.by_owner.entry(share);
        let (rate, bucket) = known.or_insert_with(|| (per_second, Arc::default()));
        if *rate != per_second {
            *bucket = Arc::new(bucket.at_other_rate(*rate / per_second, now));
            *rate = per_second;
        }
        Arc::clone(bucket)
    }
}

/// Applies the `connection_creation_rate` quota to new connections.
#[derive(Debug)]
pub struct ConnectionRateLimiter {
    pub quotas: Arc<ClientQuotas>,
    pub image: Arc<ArcSwap<Image>>,
    pub clock: Clock,
}

impl Admission for ConnectionRateLimiter {
    fn admits(&self, address: IpAddr) -> bool {
        let image = self.image.load();
        self.quotas.admits(&image, address, self.clock.now())
    }
}

impl Throttle {
    /// Discards the cached quotas after the principal has changed.
    pub(super) fn forget(&self) {
        *self.known.borrow_mut() = None;
    }

    /// Whether the connection is throttled. `now` is called only if it has ever been throttled.
    pub(super) fn is_throttled(&self, now: impl FnOnce() -> Moment) -> bool {
        let until = self.throttled_until.get();
        until != Moment(0) && until > now()
    }

    /// Throttles the connection for `wait`. Returns by how much that extends the throttle.
    pub(super) fn extend(&self, wait: Duration, now: Moment) -> Duration {
        // Round up, because the throttle time is reported in whole milliseconds.
        let until = now + wait + Duration::from_millis(1);
        let before = self.throttled_until.get();
        self.throttled_until.set(before.max(until));
        until.since(before.max(now))
    }
}

/// The thread time that requests have used and that has not been charged yet.
#[derive(Debug, Default)]
pub(super) struct Work(Mutex<WorkTimes>);

#[derive(Debug, Default)]
struct WorkTimes {
    done: Duration,
    since: Option<Instant>,
}

impl Work {
    pub(super) fn begin(&self) {
        self.times().since = Some(Instant::now());
    }

    pub(super) fn end(&self) {
        let since = self.times().since.take();
        self.add(since.map_or(Duration::ZERO, |since| since.elapsed()));
    }

    pub(super) fn add(&self, time: Duration) {
        self.times().done += time;
    }

    /// Takes the accumulated time, including that of the running poll.
    pub(super) fn take(&self) -> Duration {
        self.end();
        self.begin();
        std::mem::take(&mut self.times().done)
    }

    fn times(&self) -> MutexGuard<'_, WorkTimes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::Fixture;

    #[test]
    fn a_used_burst_is_remembered_when_idle_clients_are_forgotten() {
        let quotas = ClientQuotas::new(&Fixture::new().gateway.config.tables);
        let bucket = |client_id: usize| {
            let share = QuotaShare {
                key: QuotaKey::ProducerByteRate,
                user: None,
                client_id: Some(client_id.to_string()),
                ip: None,
            };
            quotas.bucket(share, 1000.0, Moment(0))
        };
        let use_burst = || bucket(0).take(10_000.0, 1000.0, quotas.windows.all, Moment(0));
        assert_eq!(use_burst(), Duration::ZERO);
        for idle in 1..=SHARES_MIN {
            bucket(idle);
        }
        assert_eq!(quotas.shares.lock().unwrap().by_owner.len(), 2);
        assert_eq!(use_burst(), Duration::from_secs(10));
    }
}
