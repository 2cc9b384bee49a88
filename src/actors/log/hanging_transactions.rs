//! Detects hanging transactions, which block `read_committed` consumers at their first offset.
//!
//! Checked with each retention run. A partition counts once in the metric, and only while this
//! broker leads it. Each transaction is logged once.

use std::sync::{Mutex, PoisonError};

use prometheus_client::metrics::gauge::Gauge;

use milena_storage::Log;
use milena_wire::model::{Offset, Timestamp};

/// Tracks whether one partition has a hanging transaction.
pub(super) struct HangingTransaction {
    gauge: Gauge,
    /// The first offset of the transaction that is currently counted.
    since: Mutex<Option<Offset>>,
}

impl HangingTransaction {
    /// Creates a tracker that contributes to `gauge`, the gauge of affected partitions.
    pub(super) fn new(gauge: Gauge) -> HangingTransaction {
        HangingTransaction {
            gauge,
            since: Mutex::new(None),
        }
    }

    /// Checks for a transaction that has been idle for more than `idle_ms`, which is `None` on a
    /// follower. Returns its first offset.
    pub(super) fn check(&self, log: &Log, idle_ms: Option<i64>, now: Timestamp) -> Option<Offset> {
        let producers = log.producers();
        let found = idle_ms.and_then(|idle_ms| producers.hanging_transaction(now, idle_ms));
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *since, found.map(|(offset, ..)| offset));
        match (before.is_some(), found.is_some()) {
            (false, true) => self.gauge.inc(),
            (true, false) => self.gauge.dec(),
            _ => 0,
        };
        if let Some((offset, producer, entry)) = found.filter(|_| *since != before) {
            let name = log.directory().file_name().unwrap_or_default();
            log::warn!(
                "{}: producer {producer} has a transaction open since offset {offset} and has written nothing for {} minutes; read_committed consumers are blocked at that offset. To end it, run `kafka-transactions abort` with --start-offset {offset}",
                name.display(),
                now.0.saturating_sub(entry.last_timestamp.0) / 60_000
            );
        }
        *since
    }
}

impl Drop for HangingTransaction {
    fn drop(&mut self) {
        let since = self.since.get_mut().unwrap_or_else(PoisonError::into_inner);
        if since.is_some() {
            self.gauge.dec();
        }
    }
}
