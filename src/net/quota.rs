//! Connection limits of the broker, of each listener and of each address (`max.connections`,
//! `max.connection.creation.rate`, `max.connections.per.ip`, `max.connections.per.ip.overrides`).
//!
//! On the listener that other brokers use, a connection beyond the limits is put on [`standby`].

mod levels;
mod standby;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::standby::STANDBY_CONNECTIONS_MAX;
use self::standby::{Standby, StandbyConnections};
use milena_security::TokenBucket;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_wire::model::Moment;

/// The limits on open connections. Lowering them closes no connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaLimits {
    /// The limit for all addresses together. At the limit, accepting pauses until a connection
    /// closes.
    pub total: usize,
    /// The limit per address. Further connections are closed immediately.
    pub per_address: usize,
    /// Overrides of `per_address`.
    pub overrides: HashMap<IpAddr, usize>,
}

/// The connection rates, and the limits of single listeners. Listener names are lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Open connections, by listener.
    pub connections: HashMap<String, usize>,
    /// New connections per second, by listener.
    pub rates: HashMap<String, u32>,
    /// New connections per second of all listeners together.
    pub total_rate: Option<u32>,
    /// The listener that `total_rate` does not apply to.
    pub exempt: Option<String>,
    /// How much of a rate may be used in one burst.
    pub burst: Duration,
}

/// A rate limit on new connections per client address.
pub trait Admission: std::fmt::Debug + Send + Sync {
    /// Returns whether the address may open a connection now, and counts it if so.
    fn admits(&self, address: IpAddr) -> bool;
}

/// Counts the connections of all listeners. Clones share the counts.
#[derive(Debug, Clone)]
pub struct ConnectionQuota {
    shared: Arc<Shared>,
    /// The listener whose connections this clone counts; empty for none.
    listener: Arc<str>,
}

#[derive(Debug)]
struct Shared {
    metrics: ConnectionMetrics,
    admission: OnceLock<Box<dyn Admission>>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug)]
struct State {
    limits: QuotaLimits,
    total: usize,
    by_address: HashMap<IpAddr, usize>,
    listener_limits: ListenerLimits,
    by_listener: HashMap<Arc<str>, usize>,
    /// The used connection rates, by listener; `None` is the rate of all listeners together.
    rates: HashMap<Option<Arc<str>>, TokenBucket>,
    started: Instant,
    standby: StandbyConnections,
    /// The connections on standby, and those of nodes that began on standby.
    uncounted: usize,
}

impl State {
    fn is_full(&self, listener: &str) -> bool {
        let open = self.by_listener.get(listener).copied().unwrap_or(0);
        let limit = self.listener_limits.connections.get(listener);
        self.total >= self.limits.total || limit.is_some_and(|limit| open >= *limit)
    }

    fn has_room_for(&self, address: IpAddr) -> bool {
        let limit = self.limits.overrides.get(&address);
        let open = self.by_address.get(&address).copied().unwrap_or(0);
        open < limit.copied().unwrap_or(self.limits.per_address)
    }

    fn count(&mut self, listener: &Arc<str>, address: Option<IpAddr>) {
        self.total += 1;
        *self.by_listener.entry(Arc::clone(listener)).or_default() += 1;
        if let Some(address) = address {
            *self.by_address.entry(address).or_default() += 1;
        }
    }

    fn uncount(&mut self, listener: &str, address: Option<IpAddr>) {
        self.total = self.total.saturating_sub(1);
        if let Some(open) = self.by_listener.get_mut(listener) {
            *open = open.saturating_sub(1);
        }
        if let Some(address) = address
            && let Some(open) = self.by_address.get_mut(&address)
        {
            *open = open.saturating_sub(1);
            if *open == 0 {
                self.by_address.remove(&address);
            }
        }
    }

    /// Counts one new connection against the rates, and returns how long it must wait.
    fn take_rates(&mut self, listener: &Arc<str>) -> Duration {
        let limits = &self.listener_limits;
        let is_exempt = limits.exempt.as_deref() == Some(&**listener);
        let total = limits.total_rate.filter(|_| !is_exempt);
        let own = limits.rates.get(&**listener).copied();
        let now = Moment(0) + self.started.elapsed();
        let mut wait = Duration::ZERO;
        for (key, rate) in [(None, total), (Some(listener), own)] {
            if let Some(rate) = rate {
                let bucket = self.rates.entry(key.cloned()).or_default();
                // Like Kafka, a rate of 0 still accepts one connection per second.
                wait = wait.max(bucket.take(1.0, f64::from(rate.max(1)), limits.burst, now));
            }
        }
        wait
    }
}

/// A counted connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    shared: Arc<Shared>,
    /// `None` for an in-process connection.
    address: Option<IpAddr>,
    listener: Arc<str>,
    kind: SlotKind,
}

#[derive(Debug)]
enum SlotKind {
    /// The connection counts against the limits.
    Counted,
    Standby(Standby),
    /// Another node has connected while a limit was reached.
    Node,
}

impl ConnectionQuota {
    /// Creates a quota with no connections, which reports to `metrics`.
    pub fn new(limits: QuotaLimits, metrics: ConnectionMetrics) -> ConnectionQuota {
        ConnectionQuota {
            shared: Arc::new(Shared {
                metrics,
                admission: OnceLock::new(),
                state: Mutex::new(State {
                    limits,
                    total: 0,
                    by_address: HashMap::new(),
                    listener_limits: ListenerLimits::default(),
                    by_listener: HashMap::new(),
                    rates: HashMap::new(),
                    started: Instant::now(),
                    standby: StandbyConnections::default(),
                    uncounted: 0,
                }),
                changed: Notify::new(),
            }),
            listener: Arc::default(),
        }
    }

    /// A clone that also counts its connections against the limits of this listener.
    pub fn for_listener(&self, name: &str) -> ConnectionQuota {
        ConnectionQuota {
            shared: Arc::clone(&self.shared),
            listener: name.to_ascii_lowercase().into(),
        }
    }

    /// Replaces the connection rates and the limits of listeners. Open connections stay open.
    pub fn set_listener_limits(&self, limits: ListenerLimits) {
        self.shared.lock().listener_limits = limits;
        self.shared.notify();
    }

    /// Waits until the connection rates allow one more connection.
    pub(crate) async fn throttle(&self) {
        let wait = self.shared.lock().take_rates(&self.listener);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Installs the per-address rate limit. Later calls have no effect.
    pub fn set_admission(&self, admission: impl Admission + 'static) {
        self.shared.admission.get_or_init(|| Box::new(admission));
    }

    /// Replaces the limits.
    pub fn set_limits(&self, limits: QuotaLimits) {
        self.shared.lock().limits = limits;
        self.shared.notify();
    }

    /// Waits until the total and listener limits allow another connection, or until one can be put
    /// on standby.
    pub async fn room(&self) {
        loop {
            let changed = self.shared.changed.notified();
            tokio::pin!(changed);
            // Registered before the check, so that a concurrent close is not missed.
            changed.as_mut().enable();
            if !self.is_full() {
                return;
            }
            let standby_at = self.shared.lock().standby.room_at(&self.listener);
            match standby_at {
                Some(at) if at <= Instant::now() => return,
                Some(at) => drop(tokio::time::timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }

    /// Whether the total or the listener limit is reached.
    pub fn is_full(&self) -> bool {
        self.shared.lock().is_full(&self.listener)
    }

    /// Takes a slot for a connection from `address`. Returns `None` if a count or rate limit is
    /// reached, unless the connection can be put on standby.
    pub fn enter(&self, address: IpAddr) -> Option<ConnectionSlot> {
        let mut state = self.shared.lock();
        let is_full = state.is_full(&self.listener);
        let has_standby = state.standby.room_at(&self.listener).is_some();
        let admission = self.shared.admission.get();
        let refusal = if !state.has_room_for(address) {
            Some("max.connections.per.ip")
        } else if is_full && !has_standby {
            return None;
        } else if admission.is_some_and(|admission| !admission.admits(address)) {
            Some("connection_creation_rate")
        } else {
            None
        };
        if refusal.is_none() && !is_full && !state.standby.has_clients(&self.listener) {
            return Some(self.slot(&mut state, Some(address), SlotKind::Counted));
        }
        let Some(standby) = state.standby.enter(&self.listener, refusal) else {
            let reason = refusal.unwrap_or("max.connections");
            self.shared.metrics.refused(reason);
            return None;
        };
        Some(self.slot(&mut state, Some(address), SlotKind::Standby(standby)))
    }

    /// Takes a slot for an in-process connection. Returns `None` if the quota is full.
    pub fn enter_in_process(&self) -> Option<ConnectionSlot> {
        let mut state = self.shared.lock();
        if state.is_full(&self.listener) {
            return None;
        }
        Some(self.slot(&mut state, None, SlotKind::Counted))
    }

    fn slot(&self, state: &mut State, address: Option<IpAddr>, kind: SlotKind) -> ConnectionSlot {
        match kind {
            SlotKind::Counted => state.count(&self.listener, address),
            SlotKind::Standby(_) | SlotKind::Node => state.uncounted += 1,
        }
        self.shared.metrics.opened.inc();
        self.shared.metrics.open.inc();
        ConnectionSlot {
            shared: self.shared.clone(),
            address,
            listener: Arc::clone(&self.listener),
            kind,
        }
    }

    /// Waits until all connections have closed.
    pub async fn empty(&self) {
        loop {
            let changed = self.shared.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.open() == 0 {
                return;
            }
            changed.await;
        }
    }

    /// The number of open connections.
    pub fn open(&self) -> usize {
        let state = self.shared.lock();
        state.total + state.uncounted
    }
}

impl Shared {
    /// Wakes everything that waits for a slot.
    fn notify(&self) {
        self.lock().standby.wake_clients();
        self.changed.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        match &self.kind {
            SlotKind::Counted => state.uncount(&self.listener, self.address),
            SlotKind::Node => state.uncounted -= 1,
            SlotKind::Standby(standby) => {
                state.uncounted -= 1;
                state.standby.leave(standby.ticket);
                let reason = standby.refusal.unwrap_or("max.connections");
                self.shared.metrics.refused(reason);
            }
        }
        drop(state);
        self.shared.metrics.open.dec();
        self.shared.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(total: usize, per_address: usize) -> QuotaLimits {
        QuotaLimits {
            total,
            per_address,
            overrides: HashMap::from([(IpAddr::from([10, 0, 0, 9]), 1)]),
        }
    }

    #[test]
    fn a_full_listener_does_not_block_the_others() {
        let quota = ConnectionQuota::new(limits(10, 10), Default::default());
        quota.set_listener_limits(ListenerLimits {
            connections: HashMap::from([("outside".to_owned(), 1)]),
            ..ListenerLimits::default()
        });
        let address = IpAddr::from([10, 0, 0, 1]);
        let outside = quota.for_listener("OUTSIDE");
        let first = outside.enter(address).expect("room");
        assert!(outside.is_full() && outside.enter(address).is_none());
        assert!(quota.for_listener("INSIDE").enter(address).is_some());
        drop(first);
        assert!(outside.enter(address).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_beyond_the_burst_are_accepted_at_the_configured_rate() {
        let quota = ConnectionQuota::new(limits(10, 10), Default::default());
        quota.set_listener_limits(ListenerLimits {
            rates: HashMap::from([("slow".to_owned(), 1)]),
            total_rate: Some(2),
            exempt: Some("inside".to_owned()),
            burst: Duration::from_secs(10),
            ..ListenerLimits::default()
        });
        for (listener, seconds) in [("OUTSIDE", 5), ("INSIDE", 0), ("SLOW", 20)] {
            let begun = Instant::now();
            for _ in 0..30 {
                quota.for_listener(listener).throttle().await;
            }
            assert_eq!(begun.elapsed().as_secs(), seconds, "{listener}");
        }
    }

    #[tokio::test]
    async fn per_address_and_total_limits_are_enforced() {
        let quota = ConnectionQuota::new(limits(3, 2), Default::default());
        let a = IpAddr::from([10, 0, 0, 1]);
        let b = IpAddr::from([10, 0, 0, 9]);
        let first = quota.enter(a).expect("room");
        let second = quota.enter(a).expect("room");
        assert!(quota.enter(a).is_none(), "two are allowed");
        let third = quota.enter(b).expect("room");
        drop(second);
        assert!(quota.enter(b).is_none(), "one is allowed by its override");
        let again = quota.enter(a).expect("a slot was freed");
        assert_eq!(quota.open(), 3);
        let waiter = tokio::spawn({
            let quota = quota.clone();
            async move { quota.room().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(third);
        waiter.await.expect("there is room now");
        let inside = quota.enter_in_process().expect("there is room");
        assert!(quota.enter_in_process().is_none(), "three in all");
        drop((first, again));
        let waiter = tokio::spawn({
            let quota = quota.clone();
            async move { quota.empty().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        drop(inside);
        waiter.await.expect("all connections closed");
        assert_eq!(quota.open(), 0);
        assert!(quota.shared.lock().by_address.is_empty());
    }
}
