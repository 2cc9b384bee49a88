//! The state of the Iceberg tables that a broker writes, for its metrics and for the consoles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use super::exposition::{Exposition, Kind, labels};
use milena_wire::model::Timestamp;

/// The state of one table. Brokers exchange it as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TableStatus {
    /// Its URL, once it has been opened.
    pub location: Option<String>,
    /// The number of committed offsets that it lacks, if that is known.
    pub lag: Option<i64>,
    /// The rows that this broker has added since it began to write the table.
    pub rows: u64,
    /// The time of its latest change.
    pub committed_at: Option<Timestamp>,
    /// Why it makes no progress.
    pub failure: Option<String>,
}

/// The tables of a broker, by topic. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct TableMetrics(Arc<Mutex<BTreeMap<String, TableStatus>>>);

impl TableMetrics {
    /// Locks the tables.
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<String, TableStatus>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the metric families, unless the broker has no table.
    pub fn write(&self, text: &mut Exposition, topics_max: usize) {
        type Read = fn(&TableStatus) -> Option<u64>;
        let families: [(&str, Kind, &str, Read); 3] = [
            (
                "milena_table_lag_records",
                Kind::Gauge,
                "Committed offsets that a table lacks",
                |table| table.lag.map(i64::unsigned_abs),
            ),
            (
                "milena_table_rows",
                Kind::Counter,
                "Rows added to a table by this broker",
                |table| Some(table.rows),
            ),
            (
                "milena_table_failing",
                Kind::Gauge,
                "Whether the latest attempt to write a table has failed",
                |table| Some(table.failure.is_some().into()),
            ),
        ];
        let tables = self.lock();
        for (name, kind, help, read) in families.into_iter().filter(|_| !tables.is_empty()) {
            text.family(name, kind, help);
            for (topic, table) in tables.iter().take(topics_max) {
                if let Some(value) = read(table) {
                    text.value(&labels(&[("topic", topic)]), value);
                }
            }
        }
    }
}
