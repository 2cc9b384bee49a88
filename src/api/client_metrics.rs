//! GetTelemetrySubscriptions and PushTelemetry: clients push their metrics to a broker (KIP-714),
//! which shows them in its Prometheus scrape.
//!
//! One [`ClientMetrics`] is shared by all connections. As in Kafka, the requests need no
//! permission. Invariants: nothing is stored for a client without a subscription, and the lock is
//! not held while a push is decoded or a scrape is written.

pub(crate) mod handlers;
mod instances;
mod otlp;
mod series;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::sync::{Mutex, MutexGuard, PoisonError};

use self::instances::Instances;
use self::subscriptions::Subscriptions;
use milena_actors::runtime::clock::Clock;
use milena_metadata::{ConfigTables, EffectiveConfig};
use milena_settings::key;
use milena_telemetry::exposition::{Exposition, Kind};

/// The subscribed client instances of a broker, with the metrics that they pushed last.
#[derive(Debug)]
pub struct ClientMetrics {
    clock: Clock,
    /// `telemetry.max.bytes`.
    bytes_max: usize,
    subscriptions: Subscriptions,
    instances: Mutex<Instances>,
}

impl ClientMetrics {
    /// Reads the limits from the configuration file in `tables`.
    pub fn new(tables: &ConfigTables, clock: Clock) -> ClientMetrics {
        let file = EffectiveConfig::of_file(tables);
        let series_max = file.read(key!("milena.metrics.client.series.max"));
        ClientMetrics {
            clock,
            bytes_max: file.read(key!("telemetry.max.bytes")),
            subscriptions: Subscriptions::default(),
            instances: Mutex::new(Instances::new(series_max)),
        }
    }

    /// Writes the clients' series into a scrape.
    pub fn write(&self, text: &mut Exposition) {
        let mut instances = self.instances();
        instances.expire(self.clock.now());
        let count = instances.len();
        let dropped = instances.dropped;
        let pushes = instances.pushes();
        drop(instances);
        text.family(
            "milena_client_instances",
            Kind::Gauge,
            "Clients with a metrics subscription that this broker tracks",
        );
        text.value("", count);
        text.family(
            "milena_client_series_dropped",
            Kind::Counter,
            "Data points pushed by clients that exceeded a limit",
        );
        text.value("", dropped);
        series::write(&pushes, text);
    }

    fn instances(&self) -> MutexGuard<'_, Instances> {
        self.instances
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
