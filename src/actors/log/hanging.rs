//! Transactions that nobody ends: each keeps readers of committed data where it begins.
//!
//! Looked for in the rounds of retention. Invariant: a partition counts once in the metric, while this
//! broker leads it, and each transaction is named once.

use std::sync::{Mutex, PoisonError};

use prometheus_client::metrics::gauge::Gauge;

use milena_storage::Log;
use milena_wire::model::{Offset, Timestamp};

/// See the module.
pub(super) struct HangingTransaction {
    shown: Gauge,
    /// Where the transaction begins that is counted.
    since: Mutex<Option<Offset>>,
}

impl HangingTransaction {
    /// None was seen. `shown` counts partitions.
    pub(super) fn new(shown: Gauge) -> HangingTransaction {
        HangingTransaction {
            shown,
            since: Mutex::new(None),
        }
    }

    /// Looks whether the log has one now, idle for longer than this; none of a log that is not led here.
    pub(super) fn look(&self, log: &Log, idle_ms: Option<i64>, now: Timestamp) {
        let producers = log.producers();
        let found = idle_ms.and_then(|idle_ms| producers.hanging_transaction(now, idle_ms));
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *since, found.map(|(offset, ..)| offset));
        match (before.is_some(), found.is_some()) {
            (false, true) => self.shown.inc(),
            (true, false) => self.shown.dec(),
            _ => 0,
        };
        if let Some((offset, producer, entry)) = found.filter(|_| *since != before) {
            let name = log.directory().file_name().unwrap_or_default();
            log::warn!(
                "{}: producer {producer} has a transaction open since offset {offset} and has written nothing for {} minutes; who reads committed data waits there. `kafka-transactions abort` ends it, with --start-offset {offset}",
                name.display(),
                now.0.saturating_sub(entry.last_timestamp.0) / 60_000
            );
        }
    }
}

impl Drop for HangingTransaction {
    fn drop(&mut self) {
        let since = self.since.get_mut().unwrap_or_else(PoisonError::into_inner);
        if since.is_some() {
            self.shown.dec();
        }
    }
}
