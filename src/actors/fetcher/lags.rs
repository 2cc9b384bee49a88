//! How many committed records the partitions of one fetcher have yet to copy, added up for people to see.
//!
//! Invariant: what was counted is taken back when the fetcher ends.

use std::collections::BTreeMap;

use prometheus_client::metrics::gauge::Gauge;

use crate::partition::messages::PartitionKey;

/// See the module. Most partitions have nothing to copy, and are not in it.
pub(super) struct Lags {
    shown: Gauge,
    each: BTreeMap<PartitionKey, i64>,
}

impl Lags {
    pub(super) fn new(shown: Gauge) -> Lags {
        Lags {
            shown,
            each: BTreeMap::new(),
        }
    }

    /// How many records a partition was behind last.
    pub(super) fn of(&self, key: &PartitionKey) -> i64 {
        self.each.get(key).copied().unwrap_or(0)
    }

    /// A partition is so many records behind now.
    pub(super) fn set(&mut self, key: PartitionKey, lag: i64) {
        let before = match lag {
            ..=0 => self.each.remove(&key),
            _ => self.each.insert(key, lag),
        };
        let change = lag.max(0) - before.unwrap_or(0);
        if change != 0 {
            self.shown.inc_by(change);
        }
    }
}

impl Drop for Lags {
    fn drop(&mut self) {
        self.shown.dec_by(self.each.values().sum());
    }
}
