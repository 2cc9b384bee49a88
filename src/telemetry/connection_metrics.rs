//! Connection and network traffic metrics.
//!
//! Part of [`Metrics`](super::metrics::Metrics); updated by `net`.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The `reason` label of a counter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReasonLabel {
    /// One of a fixed set of values; never client input.
    pub reason: &'static str,
}

/// Connection counts and traffic. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct ConnectionMetrics {
    /// Connections open now.
    pub open: Gauge,
    /// Connections accepted since the start.
    pub opened: Counter,
    /// Moves of connections between data threads.
    pub moved: Counter,
    /// Bytes read from clients.
    pub received_bytes: Counter,
    /// Bytes sent to clients.
    pub sent_bytes: Counter,
    refused: Family<ReasonLabel, Counter>,
    closed: Family<ReasonLabel, Counter>,
}

impl ConnectionMetrics {
    /// Counts a rejected connection, for example because of `max.connections.per.ip`.
    pub fn refused(&self, reason: &'static str) {
        let label = ReasonLabel { reason };
        self.refused.get_or_create(&label).inc();
    }

    /// Counts a closed connection.
    pub fn closed(&self, reason: &'static str) {
        let label = ReasonLabel { reason };
        self.closed.get_or_create(&label).inc();
    }

    pub(super) fn register(&self, to: &mut Registry) {
        to.register("connections", "Connections open", self.open.clone());
        let counters = [
            ("connections_opened", "Connections accepted", &self.opened),
            (
                "connections_moved",
                "Moves of connections between data threads",
                &self.moved,
            ),
            ("received_bytes", "Bytes from clients", &self.received_bytes),
            ("sent_bytes", "Bytes to clients", &self.sent_bytes),
        ];
        for (name, help, counter) in counters {
            to.register(name, help, counter.clone());
        }
        let families = [
            ("connections_refused", "Connections rejected", &self.refused),
            ("connections_closed", "Connections closed", &self.closed),
        ];
        for (name, help, family) in families {
            to.register(name, help, family.clone());
        }
    }
}
