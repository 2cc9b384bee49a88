//! Every metric there is, with its name, in one place.
//!
//! `broker` makes one [`Metrics`] and hands it to whoever counts; nothing is global. Counting is an
//! atomic addition: who counts often keeps the counter itself (clones count together), because
//! finding one by its labels takes a lock. Invariant: a label has few values, all from our code,
//! never from a client.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use super::cleaner_metrics::CleanerMetrics;
use super::connection_metrics::{ConnectionMetrics, ReasonLabel};
use super::quota_metrics::QuotaMetrics;
use super::record_metrics::RecordMetrics;
use super::replication_metrics::ReplicationMetrics;
use super::request_metrics::{RequestMetrics, RequestTimes};
use super::topic_metrics::TopicMetrics;

/// What a request was about.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ApiLabel {
    /// The name of the API, as Kafka writes it.
    pub api: &'static str,
}

/// All metrics. Clones count together.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// Of requests.
    pub requests: RequestMetrics,
    actor_panics: Family<ReasonLabel, Counter>,
    /// Of connections.
    pub connections: ConnectionMetrics,
    /// Of the quotas of clients.
    pub quotas: QuotaMetrics,
    /// Of records.
    pub records: RecordMetrics,
    /// Of records and requests, by topic.
    pub topics: TopicMetrics,
    /// Incremental fetch sessions remembered now.
    pub fetch_sessions: Gauge,
    /// Partitions of this broker.
    pub partitions: Gauge,
    /// Partitions whose log is offline.
    pub partitions_offline: Gauge,
    /// Partitions led here with a transaction that nobody ends.
    pub partitions_with_hanging_transactions: Gauge,
    /// Seconds of a flush.
    pub log_flush_seconds: Histogram,
    /// Segments deleted for age or size.
    pub segments_deleted: Counter,
    /// Bytes of old segments read to find damage.
    pub scrubbed_bytes: Counter,
    /// Ranges of logs known to be damaged now.
    pub damaged_ranges: Gauge,
    /// Records of `__consumer_offsets` that could not be read when groups were loaded.
    pub group_records_skipped: Counter,
    /// Unclean leader elections committed while this node was the active controller.
    pub unclean_elections: Counter,
    /// The cleaner's.
    pub cleaner: CleanerMetrics,
    /// Of replicas.
    pub replication: ReplicationMetrics,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            requests: RequestMetrics::default(),
            actor_panics: Family::default(),
            connections: ConnectionMetrics::default(),
            quotas: QuotaMetrics::default(),
            records: RecordMetrics::default(),
            topics: TopicMetrics::default(),
            fetch_sessions: Gauge::default(),
            partitions: Gauge::default(),
            partitions_offline: Gauge::default(),
            partitions_with_hanging_transactions: Gauge::default(),
            log_flush_seconds: seconds(),
            segments_deleted: Counter::default(),
            scrubbed_bytes: Counter::default(),
            damaged_ranges: Gauge::default(),
            group_records_skipped: Counter::default(),
            unclean_elections: Counter::default(),
            cleaner: CleanerMetrics::default(),
            replication: ReplicationMetrics::default(),
        }
    }
}

/// From 100 µs to 26 s, each bucket four times the one before.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 4.0, 10))
}

impl Metrics {
    /// Seconds from a whole request to its whole answer, and with them how many there were; to be
    /// kept by who serves this API.
    pub fn request_seconds(&self, api: &'static str) -> RequestTimes {
        self.requests.of(api)
    }

    /// Counts an actor lost to a panic; `reason` is the kind of actor.
    pub fn actor_panicked(&self, reason: &'static str) {
        let label = ReasonLabel { reason };
        self.actor_panics.get_or_create(&label).inc();
    }

    /// All of them in the OpenMetrics text format.
    pub fn encode_text(&self) -> String {
        let mut registry = Registry::with_prefix("milena");
        self.register_requests(&mut registry);
        self.connections.register(&mut registry);
        self.quotas.register(&mut registry);
        self.records.register(&mut registry);
        self.register_broker(&mut registry);
        self.cleaner.register(&mut registry);
        self.replication.register(&mut registry);
        registry.register(
            "unclean_leader_elections",
            "Elections of a leader that may lack acknowledged records",
            self.unclean_elections.clone(),
        );
        let mut text = String::new();
        match encode(&mut text, &registry) {
            Ok(()) => text,
            // Writing into a text fails only if a metric of ours cannot be written at all.
            Err(error) => format!("# metrics cannot be encoded: {error}\n# EOF\n"),
        }
    }

    fn register_requests(&self, to: &mut Registry) {
        to.register_with_unit(
            "request",
            "Time from a whole request to its whole answer",
            Unit::Seconds,
            self.requests.clone(),
        );
        to.register(
            "fetch_sessions",
            "Incremental fetch sessions remembered",
            self.fetch_sessions.clone(),
        );
    }

    fn register_broker(&self, to: &mut Registry) {
        to.register(
            "partitions",
            "Partitions of this broker",
            self.partitions.clone(),
        );
        to.register(
            "partitions_offline",
            "Partitions whose log is offline",
            self.partitions_offline.clone(),
        );
        to.register(
            "partitions_with_hanging_transactions",
            "Partitions led here with a transaction that nobody ends",
            self.partitions_with_hanging_transactions.clone(),
        );
        to.register_with_unit(
            "log_flush",
            "Time of a flush",
            Unit::Seconds,
            self.log_flush_seconds.clone(),
        );
        to.register(
            "segments_deleted",
            "Segments deleted for age or size",
            self.segments_deleted.clone(),
        );
        to.register(
            "scrubbed_bytes",
            "Bytes of old segments read to find damage",
            self.scrubbed_bytes.clone(),
        );
        to.register(
            "damaged_ranges",
            "Ranges of logs known to be damaged",
            self.damaged_ranges.clone(),
        );
        to.register(
            "group_records_skipped",
            "Records of groups that could not be read",
            self.group_records_skipped.clone(),
        );
        to.register(
            "actor_panics",
            "Actors lost to a panic",
            self.actor_panics.clone(),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_was_counted_is_in_the_text() {
        let metrics = Metrics::default();
        metrics
            .clone()
            .request_seconds("Produce")
            .observe(Duration::from_millis(2));
        metrics.connections.refused("max.connections.per.ip");
        metrics.connections.open.set(7);
        let text = metrics.encode_text();
        for line in [
            "milena_request_seconds_count{api=\"Produce\"} 1",
            "milena_connections_refused_total{reason=\"max.connections.per.ip\"} 1",
            "milena_connections 7",
            "# EOF",
        ] {
            assert!(
                text.lines().any(|other| other == line),
                "{line} is not in\n{text}"
            );
        }
    }
}
