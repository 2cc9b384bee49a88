//! Quotas of clients, enforced: what a client uses up of them, and how long its connection is silent for that
//! (KIP-13, KIP-219, KIP-599).
//!
//! The dispatcher asks [`ClientQuotas`] about each request. Who has no quota goes on as if there were none. Who has
//! one is answered at once, with the time that his connection is silent from then on: nothing more is begun on
//! it before. Invariant: what is used up is a number in an atomic, shared by all connections of whoever the
//! quota is for; the map of those numbers is looked at when a connection first has a quota, and when quotas
//! change.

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

/// So many shares are remembered before those that owe nothing and that nobody has any more are forgotten.
const SHARES_MIN: usize = 1_000;

/// How quotas are measured.
#[derive(Debug, Clone, Copy)]
pub struct QuotaWindows {
    /// `quota.window.size.seconds`.
    pub sample: Duration,
    /// `quota.window.num` samples, less one. A client may use this much of its quota in one burst, as in
    /// Kafka's `Rate`. It also bounds the size of one fetch response.
    pub all: Duration,
    /// `controller.quota.window.size.seconds`, `controller.quota.window.num` times: so much of the quota of
    /// changes may be used at once.
    pub changes: Duration,
}

impl QuotaWindows {
    /// Those of a broker with this configuration file.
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

/// Those of all clients of a broker.
#[derive(Debug)]
pub struct ClientQuotas {
    windows: QuotaWindows,
    shares: Mutex<Shares>,
    metrics: QuotaMetrics,
}

#[derive(Debug)]
struct Shares {
    /// Each with the rate at which it is used.
    by_owner: HashMap<QuotaShare, (f64, Arc<TokenBucket>)>,
    /// How many there may be until those that are not needed are looked for.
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
    /// What the request at hand has taken of its thread.
    work: Work,
}

/// What a connection knows of its quotas.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    silent_until: Cell<Moment>,
    known: RefCell<Option<Known>>,
}

#[derive(Debug)]
struct Known {
    /// The version of the metadata in which they were looked up.
    version: u64,
    client_id: String,
    quotas: Option<Rc<Quotas>>,
}

impl ClientQuotas {
    /// Of a broker at which nobody has used anything yet.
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

    /// The same, with what they enforce counted there.
    pub fn counted_in(self, metrics: QuotaMetrics) -> ClientQuotas {
        ClientQuotas { metrics, ..self }
    }

    /// What a client has, if it has any.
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
        *known = Some(Known {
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

    /// What is used of a quota. Who owes something when it changes owes that at the new rate.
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

/// Says how often each address may connect.
#[derive(Debug)]
pub struct Arrivals {
    /// What was used.
    pub quotas: Arc<ClientQuotas>,
    /// The metadata with the quotas.
    pub image: Arc<ArcSwap<Image>>,
    /// What time it is.
    pub clock: Clock,
}

impl Admission for Arrivals {
    fn admits(&self, address: IpAddr) -> bool {
        let image = self.image.load();
        self.quotas.admits(&image, address, self.clock.now())
    }
}

impl Throttle {
    /// Somebody else speaks here now.
    pub(super) fn forget(&self) {
        *self.known.borrow_mut() = None;
    }

    /// Whether nothing may be begun; `now` is only asked for where it matters.
    pub(super) fn is_silent(&self, now: impl FnOnce() -> Moment) -> bool {
        let until = self.silent_until.get();
        until != Moment(0) && until > now()
    }

    /// Gives by how much the silence has grown.
    fn silence(&self, wait: Duration, now: Moment) -> Duration {
        // Whole milliseconds, as clients are told.
        let until = now + wait + Duration::from_millis(1);
        let before = self.silent_until.get();
        self.silent_until.set(before.max(until));
        until.since(before.max(now))
    }
}

impl RequestContext {
    fn silence(&self, key: QuotaKey, wait: Duration, now: Moment) {
        if let Some(quotas) = self.quotas.as_ref().filter(|_| !wait.is_zero()) {
            let longer = self.connection.throttle.silence(wait, now);
            quotas.metrics.throttled(key.name(), longer);
        }
    }

    /// Uses up a part of a quota, if the client has it; its connection is silent until that is paid for.
    fn use_up(&self, limit: impl FnOnce(&Quotas) -> &Option<Limit>, amount: f64, clock: Clock) {
        let Some(quotas) = &self.quotas else { return };
        let now = clock.now();
        if let Some(Limit {
            key,
            per_second,
            bucket,
        }) = limit(quotas)
        {
            let wait = bucket.take(amount, *per_second, quotas.windows.all, now);
            self.silence(*key, wait, now);
        }
    }

    /// Records were fetched.
    pub(super) fn note_fetched(&self, bytes: usize, clock: Clock) {
        self.use_up(|quotas| &quotas.fetched, bytes as f64, clock);
    }

    /// The most bytes of records that one answer may have.
    pub(super) fn fetched_bytes_max(&self) -> usize {
        let quotas = self.quotas.as_ref();
        let most = quotas.and_then(|quotas| {
            let limit = quotas.fetched.as_ref()?;
            Some(limit.per_second * quotas.windows.all.as_secs_f64())
        });
        // Too large a number becomes the largest one.
        most.map_or(usize::MAX, |most| most as usize)
    }

    /// So many partitions are to be created or deleted. Who knows the refusal hears it while he owes something;
    /// others are only silenced.
    pub(super) fn note_changes(
        &self,
        partitions: usize,
        knows_refusal: bool,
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
        if knows_refusal && !debt.is_zero() {
            self.silence(*key, debt, now);
            return Err(ErrorCode::ThrottlingQuotaExceeded.into());
        }
        // The controller refuses more at once.
        let amount = partitions.min(PARTITIONS_PER_REQUEST_MAX) as f64;
        let debt = bucket.take(amount, *per_second, windows.changes, now);
        if !knows_refusal {
            self.silence(*key, debt, now);
        }
        Ok(())
    }

    /// What the request has taken until now is nobody's use: another broker asked.
    pub(super) fn forget_work(&self) {
        if let Some(quotas) = &self.quotas {
            quotas.work.take();
        }
    }

    /// How long the connection is silent once this request is answered, for the answer. Asked once for each
    /// request, when all else is done.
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
            // As in Kafka never for longer than one sample; what is owed beyond it stays.
            let wait = bucket.take(percent, *per_second, all, now).min(sample);
            self.silence(*key, wait, now);
        }
        let wait = self.connection.throttle.silent_until.get().since(now);
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }
}

/// Serves a request of a client that has a quota, once its connection may speak again.
pub(super) fn serve(
    row: &'static Row,
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let throttle = &context.connection.throttle;
    if !throttle.is_silent(|| gateway.data.clock.now()) {
        return begin(row, gateway, context, head);
    }
    let until = throttle.silent_until.get();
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
        context.use_up(|quotas| &quotas.produced, bytes, gateway.data.clock);
    }
    let timed = context
        .quotas
        .clone()
        .filter(|quotas| quotas.worked.is_some());
    let Some(quotas) = timed else {
        return (row.serve)(gateway, context, head);
    };
    quotas.work.begin();
    let answer = (row.serve)(gateway, context, head);
    quotas.work.end();
    Box::pin(Timed { answer, quotas })
}

/// The time that requests took of their thread, and that was not counted yet.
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

    /// What was done until now, also by who asks.
    fn take(&self) -> Duration {
        self.end();
        self.begin();
        self.done.take()
    }
}

/// An answer whose making is timed.
struct Timed {
    answer: LocalBoxFuture<'static, Reply>,
    quotas: Rc<Quotas>,
}

impl Future for Timed {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reply> {
        self.quotas.work.begin();
        let answer = self.answer.as_mut().poll(cx);
        self.quotas.work.end();
        answer
    }
}

#[cfg(test)]
#[path = "throttling_tests.rs"]
mod tests;
