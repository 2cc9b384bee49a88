//! Keeps the inter-broker listener open to other brokers while clients fill the connection limits.
//!
//! Only its first request shows whether a connection comes from a broker. A few connections beyond
//! the limits are therefore accepted on standby. A broker proceeds at once. A client waits for a
//! slot, and is closed if its place is needed for a newer connection.
//!
//! Invariant: at most [`STANDBY_CONNECTIONS_MAX`] connections are on standby, and none of their
//! requests has started.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{ConnectionQuota, ConnectionSlot, SlotKind};

/// The maximum number of connections on standby.
pub const STANDBY_CONNECTIONS_MAX: usize = 64;
/// How long a connection has for its handshake and first request before it may be replaced.
const GREETING_TIME: Duration = Duration::from_millis(500);
/// How long a connection that only a broker may keep stays open without a request.
const REFUSAL_TIME: Duration = Duration::from_secs(2);

/// The connections on standby, oldest first.
#[derive(Debug, Default)]
pub(super) struct StandbyConnections {
    /// The listener that has them, in lower case.
    listener: Option<Arc<str>>,
    tickets: u64,
    places: BTreeMap<u64, Place>,
}

#[derive(Debug)]
struct Place {
    since: Instant,
    /// Set once the connection has turned out to be a client's.
    client: Option<Waker>,
    dismiss: oneshot::Sender<()>,
}

/// The state of one connection on standby.
#[derive(Debug)]
pub(super) struct Standby {
    pub(super) ticket: u64,
    /// The limit for which a client is closed instead of waiting.
    pub(super) refusal: Option<&'static str>,
    dismissed: Option<oneshot::Receiver<()>>,
}

impl StandbyConnections {
    /// Returns when another connection can be put on standby, or `None` if the listener has none.
    pub(super) fn room_at(&self, listener: &str) -> Option<Instant> {
        if self.listener.as_deref() != Some(listener) {
            return None;
        }
        let is_crowded = self.places.len() >= STANDBY_CONNECTIONS_MAX;
        match self.places.values().next() {
            Some(oldest) if is_crowded && !self.has_clients(listener) => {
                Some(oldest.since + GREETING_TIME)
            }
            _ => Some(Instant::now()),
        }
    }

    /// Whether clients are waiting for a slot of this listener. They go before new connections.
    pub(super) fn has_clients(&self, listener: &str) -> bool {
        self.listener.as_deref() == Some(listener)
            && self.places.values().any(|place| place.client.is_some())
    }

    /// Puts a connection on standby, in place of another if necessary.
    pub(super) fn enter(
        &mut self,
        listener: &str,
        refusal: Option<&'static str>,
    ) -> Option<Standby> {
        self.room_at(listener).filter(|at| *at <= Instant::now())?;
        if self.places.len() >= STANDBY_CONNECTIONS_MAX {
            let client = self.places.iter().find(|(_, place)| place.client.is_some());
            let (&ticket, _) = client.or(self.places.first_key_value())?;
            // The connection may have closed already.
            let _ = self.places.remove(&ticket)?.dismiss.send(());
        }
        let (dismiss, dismissed) = oneshot::channel();
        self.tickets += 1;
        let place = Place {
            since: Instant::now(),
            client: None,
            dismiss,
        };
        self.places.insert(self.tickets, place);
        Some(Standby {
            ticket: self.tickets,
            refusal,
            dismissed: Some(dismissed),
        })
    }

    pub(super) fn leave(&mut self, ticket: u64) {
        self.places.remove(&ticket);
    }

    pub(super) fn wake_clients(&self) {
        let clients = self.places.values().filter_map(|it| it.client.as_ref());
        clients.for_each(Waker::wake_by_ref);
    }
}

impl ConnectionQuota {
    /// Lets other brokers connect to this listener whatever the number of clients.
    pub fn reserve_for_nodes(&self, listener: &str) {
        self.shared.lock().standby.listener = Some(listener.to_ascii_lowercase().into());
    }
}

impl ConnectionSlot {
    /// Returns a future that completes if the connection must be closed while it is on standby.
    pub fn dismissal(&mut self) -> impl Future<Output = ()> + use<> {
        let standby = match &mut self.kind {
            SlotKind::Standby(it) => it.dismissed.take().map(|rx| (rx, it.refusal.is_some())),
            SlotKind::Counted | SlotKind::Node => None,
        };
        async move {
            // The channel closes without a value when the standby ends.
            let is_dismissed = match standby {
                Some((dismissed, true)) => {
                    let outcome = tokio::time::timeout(REFUSAL_TIME, dismissed).await;
                    !matches!(outcome, Ok(Err(_)))
                }
                Some((dismissed, false)) => dismissed.await.is_ok(),
                None => false,
            };
            if !is_dismissed {
                pending().await
            }
        }
    }

    pub(crate) fn is_on_standby(&self) -> bool {
        matches!(self.kind, SlotKind::Standby(_))
    }

    /// Ends the standby of a connection that comes from another node.
    pub(crate) fn admit_node(&mut self) {
        if let SlotKind::Standby(standby) = &self.kind {
            self.shared.lock().standby.leave(standby.ticket);
            self.kind = SlotKind::Node;
            self.shared.changed.notify_waiters();
        }
    }

    /// Ready with `true` once a client's connection has a slot, and with `false` if it gets none.
    pub(crate) fn poll_admitted(&mut self, cx: &Context<'_>) -> Poll<bool> {
        let SlotKind::Standby(standby) = &self.kind else {
            return Poll::Ready(true);
        };
        let mut state = self.shared.lock();
        let has_room = self.address.is_none_or(|it| state.has_room_for(it));
        let is_full = state.is_full(&self.listener);
        let place = state.standby.places.get_mut(&standby.ticket);
        let Some(place) = place.filter(|_| has_room && standby.refusal.is_none()) else {
            return Poll::Ready(false);
        };
        let outcome = if is_full {
            place.client = Some(cx.waker().clone());
            Poll::Pending
        } else {
            state.standby.leave(standby.ticket);
            state.uncounted -= 1;
            state.count(&self.listener, self.address);
            self.kind = SlotKind::Counted;
            Poll::Ready(true)
        };
        drop(state);
        self.shared.changed.notify_waiters();
        outcome
    }
}
