//! A host's contribution to the gauges of hosted and offline partitions.
//!
//! All hosts share the gauges, so each adds the difference from its previous value.

use std::collections::HashSet;

use prometheus_client::metrics::gauge::Gauge;

use crate::partition::messages::PartitionKey;
use milena_telemetry::metrics::Metrics;

/// The partition counts of one host.
pub(super) struct HostGauges {
    partitions: GaugePart,
    offline: GaugePart,
    offline_keys: HashSet<PartitionKey>,
}

/// One host's part of a shared gauge.
struct GaugePart {
    sum: Gauge,
    part: i64,
}

impl GaugePart {
    fn set(&mut self, count: usize) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        self.sum.inc_by(count - self.part);
        self.part = count;
    }
}

impl HostGauges {
    pub(super) fn new(metrics: &Metrics) -> HostGauges {
        let part_of = |sum: &Gauge| GaugePart {
            sum: sum.clone(),
            part: 0,
        };
        HostGauges {
            partitions: part_of(&metrics.partitions),
            offline: part_of(&metrics.partitions_offline),
            offline_keys: HashSet::new(),
        }
    }

    /// Counts partitions as offline.
    pub(super) fn add_offline(&mut self, keys: impl IntoIterator<Item = PartitionKey>) {
        self.offline_keys.extend(keys);
    }

    /// Stops counting a partition as offline, because it was opened or unassigned.
    pub(super) fn remove_offline(&mut self, key: &PartitionKey) {
        self.offline_keys.remove(key);
    }

    /// Publishes the current counts.
    pub(super) fn publish(&mut self, partitions: usize) {
        self.partitions.set(partitions);
        self.offline.set(self.offline_keys.len());
    }
}

impl Drop for HostGauges {
    fn drop(&mut self) {
        self.offline_keys.clear();
        self.publish(0);
    }
}
