//! Throughput and latency statistics for `milena perf produce`.

use std::time::Duration;

use serde_json::{Value, json};

use super::{megabytes, real};

/// The cap on recorded latencies, in milliseconds.
const LATENCY_MAX: usize = 120_000;

/// Counters and a latency histogram for acknowledged records.
#[derive(Default)]
pub(super) struct Stats {
    count: u64,
    bytes: u64,
    latency_ms: u64,
    latency_max: usize,
    /// The number of records for each latency in milliseconds.
    latencies: Vec<u64>,
}

impl Stats {
    pub(super) fn add(&mut self, bytes: usize, latency: Duration) {
        let latency = usize::try_from(latency.as_millis()).unwrap_or(LATENCY_MAX);
        let latency = latency.min(LATENCY_MAX);
        self.count += 1;
        self.bytes += bytes as u64;
        self.latency_ms += latency as u64;
        self.latency_max = self.latency_max.max(latency);
        if self.latencies.len() <= latency {
            self.latencies.resize(latency + 1, 0);
        }
        self.latencies[latency] += 1;
    }

    pub(super) fn line(&self, elapsed: Duration) -> String {
        let seconds = elapsed.as_secs_f64().max(0.001);
        format!(
            "{} records sent, {:.1} records/sec ({:.2} MB/sec), {:.2} ms avg latency, {:.2} ms max latency",
            self.count,
            real(self.count) / seconds,
            megabytes(self.bytes) / seconds,
            real(self.latency_ms) / real(self.count.max(1)),
            real(self.latency_max as u64),
        )
    }

    /// Returns a latency quantile, given in thousandths.
    fn within(&self, of_thousand: u64) -> usize {
        let mut left = (self.count * of_thousand).div_ceil(1000);
        let found = self.latencies.iter().position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        });
        found.unwrap_or(self.latency_max)
    }

    /// Returns the summary with percentiles, as a line of text and as JSON.
    pub(super) fn summary(&self, elapsed: Duration) -> (String, Value) {
        let [p50, p95, p99, p999] = [500, 950, 990, 999].map(|part| self.within(part));
        let line = self.line(elapsed);
        let figures = json!({
            "records": self.count,
            "bytes": self.bytes,
            "seconds": elapsed.as_secs_f64(),
            "latencyMs": { "p50": p50, "p95": p95, "p99": p99, "p999": p999, "max": self.latency_max },
        });
        let line =
            format!("{line}, {p50} ms 50th, {p95} ms 95th, {p99} ms 99th, {p999} ms 99.9th.");
        (line, figures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_come_from_the_latency_histogram() {
        let mut stats = Stats::default();
        for latency in 1..=100 {
            stats.add(10, Duration::from_millis(latency));
        }
        assert_eq!((stats.within(500), stats.within(990)), (50, 99));
        assert_eq!(stats.within(999), 100);
        let line = stats.line(Duration::from_secs(1));
        assert!(
            line.starts_with("100 records sent, 100.0 records/sec (0.00 MB/sec), 50.50 ms avg")
        );
    }
}
