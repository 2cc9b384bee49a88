//! Log cleaner metrics, summed over all log directories (Kafka's `LogCleaner` and
//! `LogCleanerManager` MBeans).
//!
//! Part of [`Metrics`](super::metrics::Metrics). A log that should be cleaned but cannot be stays
//! visible here until it is cleaned.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The log cleaner's metrics. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct CleanerMetrics {
    /// `uncleanable-partitions-count`: logs whose last cleaning failed. They are retried.
    pub uncleanable_partitions: Gauge,
    /// `uncleanable-bytes`: the cleanable bytes in those logs.
    pub uncleanable_bytes: Gauge,
    /// `max-dirty-percent`: the highest dirty ratio of any log.
    pub max_dirty_percent: Gauge,
    /// `time-since-last-run-ms`, as the wall-clock time of the last scan in milliseconds.
    pub last_run_timestamp_ms: Gauge,
    /// `cleaner-recopy-percent`: bytes written as a share of bytes read in the last cleaning.
    pub recopy_percent: Gauge,
    /// `max-clean-time-secs`: how long the last cleaning took.
    pub clean_time_seconds: Gauge<f64, AtomicU64>,
    /// `max-compaction-delay-secs`: the longest time by which `max.compaction.lag.ms` is exceeded.
    pub max_compaction_delay_seconds: Gauge<f64, AtomicU64>,
    /// `max-buffer-utilization-percent`: the utilization of the offset map in the last cleaning.
    pub buffer_utilization_percent: Gauge,
    /// `DeadThreadCount`: cleaner jobs that panicked. The thread itself survives.
    pub panics: Counter,
    /// Completed cleanings.
    pub cleanings: Counter,
    /// Cleanings that failed.
    pub failures: Counter,
    /// Bytes read by the cleaner.
    pub read_bytes: Counter,
    /// Bytes written by the cleaner.
    pub written_bytes: Counter,
}

impl CleanerMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        let gauges = [
            (
                "cleaner_uncleanable_partitions",
                "Partitions whose last cleaning failed",
                &self.uncleanable_partitions,
            ),
            (
                "cleaner_uncleanable_bytes",
                "Cleanable bytes in partitions whose last cleaning failed",
                &self.uncleanable_bytes,
            ),
            (
                "cleaner_max_dirty_percent",
                "Highest dirty ratio of any log, in percent",
                &self.max_dirty_percent,
            ),
            (
                "cleaner_last_run_timestamp_ms",
                "Time of the cleaner's last scan for dirty logs",
                &self.last_run_timestamp_ms,
            ),
            (
                "cleaner_recopy_percent",
                "Bytes written as a percentage of bytes read in the last cleaning",
                &self.recopy_percent,
            ),
            (
                "cleaner_buffer_utilization_percent",
                "Utilization of the offset map in the last cleaning, in percent",
                &self.buffer_utilization_percent,
            ),
        ];
        for (name, help, gauge) in gauges {
            to.register(name, help, gauge.clone());
        }
        to.register(
            "cleaner_clean_time_seconds",
            "Time the last cleaning took",
            self.clean_time_seconds.clone(),
        );
        to.register(
            "cleaner_max_compaction_delay_seconds",
            "Longest time by which max.compaction.lag.ms is exceeded",
            self.max_compaction_delay_seconds.clone(),
        );
        let counters = [
            ("cleaner_panics", "Panics of cleaner jobs", &self.panics),
            ("cleanings", "Logs cleaned", &self.cleanings),
            ("cleaning_failures", "Cleanings that failed", &self.failures),
            ("cleaner_read_bytes", "Bytes read", &self.read_bytes),
            (
                "cleaner_written_bytes",
                "Bytes written",
                &self.written_bytes,
            ),
        ];
        for (name, help, counter) in counters {
            to.register(name, help, counter.clone());
        }
    }
}
