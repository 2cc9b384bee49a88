//! One fetcher's contribution to the replica lag gauge, in committed records not yet replicated.
//!
//! The contribution is subtracted when the fetcher stops.

use std::collections::BTreeMap;

use prometheus_client::metrics::gauge::Gauge;

use crate::partition::messages::PartitionKey;

/// The lag of each partition that is behind. Most are not, and have no entry.
pub(super) struct Lags {
    gauge: Gauge,
    by_partition: BTreeMap<PartitionKey, i64>,
}

impl Lags {
    pub(super) fn new(gauge: Gauge) -> Lags {
        Lags {
            gauge,
            by_partition: BTreeMap::new(),
        }
    }

    /// Returns the last known lag of a partition.
    pub(super) fn of(&self, key: &PartitionKey) -> i64 {
        self.by_partition.get(key).copied().unwrap_or(0)
    }

    /// Sets a partition's lag and updates the gauge.
    pub(super) fn set(&mut self, key: PartitionKey, lag: i64) {
        let before = match lag {
            ..=0 => self.by_partition.remove(&key),
            _ => self.by_partition.insert(key, lag),
        };
        let change = lag.max(0) - before.unwrap_or(0);
        if change != 0 {
            self.gauge.inc_by(change);
        }
    }
}

impl Drop for Lags {
    fn drop(&mut self) {
        self.gauge.dec_by(self.by_partition.values().sum());
    }
}
