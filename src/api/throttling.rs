//! Enforces client quotas: records usage and throttles connections (KIP-13, KIP-219, KIP-599).
//!
//! The dispatcher looks up the client's quotas in [`ClientQuotas`] for each request. A client that
//! exceeds a quota gets its response immediately, with a throttle time during which no further
//! request starts on that connection. Invariant: usage is an atomic shared by all connections of
//! the quota entity. The locked map of those atomics is accessed only when a connection resolves
//! its quotas: at first use, and after the metadata or its identity changes.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::errors::ApiError;
use super::gateway::Gateway;
use super::request_context::{Connection, RequestContext};
use super::table::Row;
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::PARTITIONS_PER_REQUEST_MAX;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_net::{Admission, LocalBoxFuture, Reply};
use milena_security::{QuotaKey, QuotaShare, TokenBucket};
use milena_telemetry::quota_metrics::QuotaMetrics;
use milena_wire::model::{ErrorCode, Moment};
use milena_wire::protocol::{RequestHead, api_key};

/// The number of buckets at which unused ones are first removed.
const SHARES_MIN: usize = 1_000;

/// The measurement windows of quotas.
#[derive(Debug, Clone, Copy)]
pub struct QuotaWindows {
    /// `quota.window.size.seconds`.
    pub sample: Duration,
    /// `quota.window.num` samples, less one. A client may use this much of its quota in one burst, as in
    /// Kafka's `Rate`. It also bounds the size of one fetch response.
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
        let one = sample("quota.window.size.seconds");
        QuotaWindows {
            sample: one,
            all: one.saturating_mul(samples("quota.window.num").saturating_sub(1).max(1)),
            changes: sample("controller.quota.window.size.seconds")
                .saturating_mul(samples("controller.quota.window.num")),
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
struct Limit {
    key: QuotaKey,
    per_second: f64,
    bucket: Arc<TokenBucket>,
}

/// The quotas of one client on one connection.
#[derive(Debug)]
pub struct Quotas {
    windows: QuotaWindows,
    metrics: QuotaMetrics,
    produced: Option<Limit>,
    fetched: Option<Limit>,
    worked: Option<Limit>,
    changed: Option<Limit>,
    /// The thread time of the current request.
    work: Work,
}

/// The throttle state and the cached quotas of one connection.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    throttled_until: Cell<Moment>,
    known: RefCell<Option<CachedQuotas>>,
}

#[derive(Debug)]
struct CachedQuotas {
    /// The metadata version for which the quotas were resolved.
    version: u64,
    client_id: String,
    quotas: Option<Rc<Quotas>>,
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
        connection: &Connection,
        client_id: &str,
        clock: Clock,
    ) -> Option<Rc<Quotas>> {
        if image.security.quotas.is_empty() {
            return None;
        }
        let mut known = connection.throttle.known.borrow_mut();
        if let Some(known) = &*known
            && known.version == image.version
            && known.client_id == client_id
        {
            return known.quotas.clone();
        }
        let user = &connection.principal().name;
        let quotas = self.find(image, user, client_id, clock.now()).map(Rc::new);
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
    fn extend(&self, wait: Duration, now: Moment) -> Duration {
        // Round up, because the throttle time is reported in whole milliseconds.
        let until = now + wait + Duration::from_millis(1);
        let before = self.throttled_until.get();
        self.throttled_until.set(before.max(until));
        until.since(before.max(now))
    }
}

impl RequestContext {
    fn throttle(&self, key: QuotaKey, wait: Duration, now: Moment) {
        if let Some(quotas) = self.quotas.as_ref().filter(|_| !wait.is_zero()) {
            let longer = self.connection.throttle.extend(wait, now);
            quotas.metrics.throttled(key.name(), longer);
        }
    }

    /// Charges `amount` to a quota, if the client has it, and throttles the connection for any
    /// excess.
    fn charge(&self, limit: impl FnOnce(&Quotas) -> &Option<Limit>, amount: f64, clock: Clock) {
        let Some(quotas) = &self.quotas else { return };
        let now = clock.now();
        if let Some(Limit {
            key,
            per_second,
            bucket,
        }) = limit(quotas)
        {
            let wait = bucket.take(amount, *per_second, quotas.windows.all, now);
            self.throttle(*key, wait, now);
        }
    }

    /// Charges fetched bytes to the consumer quota.
    pub(super) fn charge_fetched(&self, bytes: usize, clock: Clock) {
        self.charge(|quotas| &quotas.fetched, bytes as f64, clock);
    }

    /// The maximum record bytes in one Fetch response under the consumer quota.
    pub(super) fn fetched_bytes_max(&self) -> usize {
        let quotas = self.quotas.as_ref();
        let most = quotas.and_then(|quotas| {
            let limit = quotas.fetched.as_ref()?;
            Some(limit.per_second * quotas.windows.all.as_secs_f64())
        });
        // The cast saturates.
        most.map_or(usize::MAX, |most| most as usize)
    }

    /// Charges created or deleted partitions to the controller mutation quota. If `supports_quota_error`
    /// is set, a client in debt gets THROTTLING_QUOTA_EXCEEDED. Older clients are only throttled.
    pub(super) fn charge_mutations(
        &self,
        partitions: usize,
        supports_quota_error: bool,
        clock: Clock,
    ) -> Result<(), ApiError> {
        let quotas = self.quotas.as_ref();
        let changed = quotas.and_then(|quotas| Some((quotas.changed.as_ref()?, &quotas.windows)));
        let Some((
            Limit {
                key,
                per_second,
                bucket,
            },
            windows,
        )) = changed
        else {
            return Ok(());
        };
        let now = clock.now();
        let debt = bucket.debt(now);
        if supports_quota_error && !debt.is_zero() {
            self.throttle(*key, debt, now);
            return Err(ErrorCode::ThrottlingQuotaExceeded.into());
        }
        // The controller rejects requests with more partitions than this.
        let amount = partitions.min(PARTITIONS_PER_REQUEST_MAX) as f64;
        let debt = bucket.take(amount, *per_second, windows.changes, now);
        if !supports_quota_error {
            self.throttle(*key, debt, now);
        }
        Ok(())
    }

    /// Exempts the request's thread time so far from the quota. Used for follower fetches.
    pub(super) fn forget_work(&self) {
        if let Some(quotas) = &self.quotas {
            quotas.work.take();
        }
    }

    /// Charges the thread time and returns the `throttle_time_ms` of the response. Call it once per
    /// request, after all other work.
    pub(super) fn throttle_time_ms(&self, clock: Clock) -> i32 {
        let Some(quotas) = &self.quotas else {
            return 0;
        };
        let now = clock.now();
        if let Some(Limit {
            key,
            per_second,
            bucket,
        }) = &quotas.worked
        {
            let percent = quotas.work.take().as_secs_f64() * 100.0;
            let QuotaWindows { sample, all, .. } = quotas.windows;
            // As in Kafka, the throttle is capped at one sample. The remaining debt carries over.
            let wait = bucket.take(percent, *per_second, all, now).min(sample);
            self.throttle(*key, wait, now);
        }
        let wait = self.connection.throttle.throttled_until.get().since(now);
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }
}

/// Handles a request of a client with quotas, once the connection's throttle has ended.
pub(super) fn serve(
    row: &'static Row,
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let throttle = &context.connection.throttle;
    if !throttle.is_throttled(|| gateway.data.clock.now()) {
        return begin(row, gateway, context, head);
    }
    let until = throttle.throttled_until.get();
    Box::pin(async move {
        gateway.data.alarm.at(until).await;
        begin(row, gateway, context, head).await
    })
}

fn begin(
    row: &'static Row,
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    if row.key == api_key::PRODUCE {
        let bytes = head.body.len() as f64;
        context.charge(|quotas| &quotas.produced, bytes, gateway.data.clock);
    }
    let timed = context
        .quotas
        .clone()
        .filter(|quotas| quotas.worked.is_some());
    let Some(quotas) = timed else {
        return (row.serve)(gateway, context, head);
    };
    quotas.work.begin();
    let reply = (row.serve)(gateway, context, head);
    quotas.work.end();
    Box::pin(Timed { reply, quotas })
}

/// The thread time that requests have used and that has not been charged yet.
#[derive(Debug, Default)]
struct Work {
    done: Cell<Duration>,
    since: Cell<Option<Instant>>,
}

impl Work {
    fn begin(&self) {
        self.since.set(Some(Instant::now()));
    }

    fn end(&self) {
        if let Some(since) = self.since.take() {
            self.done.set(self.done.get() + since.elapsed());
        }
    }

    /// Takes the accumulated time, including that of the running poll.
    fn take(&self) -> Duration {
        self.end();
        self.begin();
        self.done.take()
    }
}

/// A handler future that measures the time spent polling it.
struct Timed {
    reply: LocalBoxFuture<'static, Reply>,
    quotas: Rc<Quotas>,
}

impl Future for Timed {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reply> {
        self.quotas.work.begin();
        let reply = self.reply.as_mut().poll(cx);
        self.quotas.work.end();
        reply
    }
}

#[cfg(test)]
#[path = "throttling_tests.rs"]
mod tests;
