//! What a host shows: how many partitions it has, and how many it should have and has not.
//!
//! All hosts show one sum, so each adds what changed since it last did.

use std::collections::HashSet;

use prometheus_client::metrics::gauge::Gauge;

use crate::partition::messages::PartitionKey;
use milena_telemetry::metrics::Metrics;

/// See the module.
pub(super) struct HostGauges {
    partitions: Shown,
    offline: Shown,
    offline_keys: HashSet<PartitionKey>,
}

/// This host's part of a sum.
struct Shown {
    sum: Gauge,
    part: i64,
}

impl Shown {
    fn set(&mut self, count: usize) {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        self.sum.inc_by(count - self.part);
        self.part = count;
    }
}

impl HostGauges {
    pub(super) fn new(metrics: &Metrics) -> HostGauges {
        let shown = |sum: &Gauge| Shown {
            sum: sum.clone(),
            part: 0,
        };
        HostGauges {
            partitions: shown(&metrics.partitions),
            offline: shown(&metrics.partitions_offline),
            offline_keys: HashSet::new(),
        }
    }

    /// Partitions that should be here are not.
    pub(super) fn lost(&mut self, keys: impl IntoIterator<Item = PartitionKey>) {
        self.offline_keys.extend(keys);
    }

    /// A partition is here, or nobody wants it any more.
    pub(super) fn found(&mut self, key: &PartitionKey) {
        self.offline_keys.remove(key);
    }

    /// Shows how many there are now.
    pub(super) fn show(&mut self, partitions: usize) {
        self.partitions.set(partitions);
        self.offline.set(self.offline_keys.len());
    }
}

impl Drop for HostGauges {
    fn drop(&mut self) {
        self.offline_keys.clear();
        self.show(0);
    }
}
