//! Metrics of records appended for producers and fetched by consumers.
//!
//! Part of [`Metrics`](super::metrics::Metrics). The log actors update them once per write, and
//! `api` once per fetch response.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// Broker-wide record counters. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct RecordMetrics {
    /// Batches appended.
    pub produced_batches: Counter,
    /// Records appended.
    pub produced_records: Counter,
    /// Bytes appended.
    pub produced_bytes: Counter,
    /// Retried batches that were recognised as duplicates.
    pub duplicate_batches: Counter,
    /// Bytes returned to consumers.
    pub fetched_bytes: Counter,
    /// Ranges that had to be loaded from disk before they were sent.
    pub cold_reads: Counter,
}

/// The counts of one write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppendedRecords {
    /// New batches.
    pub batches: u64,
    /// Records in the new batches.
    pub records: u64,
    /// Bytes in the new batches.
    pub bytes: u64,
    /// Duplicate batches, which were not appended again.
    pub duplicates: u64,
}

impl RecordMetrics {
    /// Counts one write.
    pub fn appended(&self, written: AppendedRecords) {
        self.produced_batches.inc_by(written.batches);
        self.produced_records.inc_by(written.records);
        self.produced_bytes.inc_by(written.bytes);
        if written.duplicates > 0 {
            self.duplicate_batches.inc_by(written.duplicates);
        }
    }

    pub(super) fn register(&self, to: &mut Registry) {
        let counters = [
            (
                "produced_batches",
                "Batches appended",
                &self.produced_batches,
            ),
            (
                "produced_records",
                "Records appended",
                &self.produced_records,
            ),
            ("produced_bytes", "Bytes appended", &self.produced_bytes),
            (
                "duplicate_batches",
                "Batches recognised as duplicates",
                &self.duplicate_batches,
            ),
            (
                "fetched_bytes",
                "Bytes returned to consumers",
                &self.fetched_bytes,
            ),
            (
                "cold_reads",
                "Ranges loaded from disk before they were sent",
                &self.cold_reads,
            ),
        ];
        for (name, help, counter) in counters {
            to.register(name, help, counter.clone());
        }
    }
}
