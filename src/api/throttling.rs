//! Enforces client quotas: records usage and throttles connections (KIP-13, KIP-219, KIP-599).
//!
//! The dispatcher looks up the client's quotas in [`ClientQuotas`] for each request. A client that
//! exceeds a quota gets its response immediately, with a throttle time during which no further
//! request starts on that connection.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::descriptions;
use super::errors::ApiError;
use super::gateway::Gateway;
use super::handler::Row;
use super::quotas::Limit;
pub use super::quotas::{ClientQuotas, ConnectionRateLimiter, QuotaWindows, Quotas};
use super::request_context::RequestContext;
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::PARTITIONS_PER_REQUEST_MAX;
use milena_net::{LocalBoxFuture, Reply};
use milena_security::QuotaKey;
use milena_wire::model::{ErrorCode, Moment};
use milena_wire::protocol::{RequestHead, api_key};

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
        if bytes > 0 {
            self.charge(|quotas| &quotas.fetched, bytes as f64, clock);
        }
    }

    /// Throttles the connection and returns `true` if the consumer quota is exceeded by more than
    /// a burst. The response must then have no records. Otherwise the throttle time would grow with
    /// the number of consumers, until they time out and fetch more on new connections.
    pub(super) fn throttle_if_overdrawn(&self, clock: Clock) -> bool {
        let Some(quotas) = &self.quotas else {
            return false;
        };
        let Some(limit) = &quotas.fetched else {
            return false;
        };
        let now = clock.now();
        let excess = limit.bucket.debt(now).saturating_sub(quotas.windows.all);
        if excess.is_zero() {
            return false;
        }
        // This consumer retries before the one that received the last records.
        self.throttle(limit.key, excess.max(quotas.windows.sample), now);
        true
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

    /// Charges created or deleted partitions to the controller mutation quota. If
    /// `supports_quota_error` is set, a client in debt gets THROTTLING_QUOTA_EXCEEDED. Older
    /// clients are only throttled.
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
        return descriptions::serve(row, gateway, context, head);
    };
    quotas.work.begin();
    let reply = descriptions::serve(row, gateway, context, head);
    quotas.work.end();
    Box::pin(Timed { reply, quotas })
}

/// A handler future that measures the time spent polling it.
struct Timed {
    reply: LocalBoxFuture<'static, Reply>,
    quotas: Arc<Quotas>,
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
mod tests;
