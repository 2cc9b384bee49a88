//! The broker's metrics and their Prometheus names.
//!
//! `broker` creates one [`Metrics`] and passes it to the components; nothing is global. An update
//! is one atomic operation. A lookup by label takes a lock, so hot paths keep a clone of the
//! counter. Label values come from small fixed sets, never from a client.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use super::cleaner_metrics::CleanerMetrics;
use super::connection_metrics::{ConnectionMetrics, ReasonLabel};
use super::memory_metrics::MemoryMetrics;
use super::outcome_metrics::OutcomeMetrics;
use super::problems::Problems;
use super::quota_metrics::QuotaMetrics;
use super::record_metrics::RecordMetrics;
use super::replication_metrics::ReplicationMetrics;
use super::request_metrics::{RequestMetrics, RequestTimes};
use super::share_metrics::ShareMetrics;
use super::share_state_metrics::ShareStateMetrics;
use super::table_metrics::TableMetrics;
use super::tier_metrics::TierMetrics;
use super::topic_metrics::TopicMetrics;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HttpLabels {
    operation: &'static str,
    status: u16,
}

/// All metrics of a broker. Clones share their values.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// Request latencies.
    pub requests: RequestMetrics,
    actor_panics: Family<ReasonLabel, Counter>,
    waiting_moves: Family<ReasonLabel, Gauge>,
    certificate_expiry: Family<[(&'static str, String); 1], Gauge>,
    http_api_requests: Family<HttpLabels, Counter>,
    /// Connection counts and traffic.
    pub connections: ConnectionMetrics,
    /// Client quota throttling.
    pub quotas: QuotaMetrics,
    /// Records appended and fetched.
    pub records: RecordMetrics,
    /// Rebalances, ended transactions and failed requests.
    #[doc(hidden)]
    pub outcomes: OutcomeMetrics,
    /// The delivery of records to share groups.
    #[doc(hidden)]
    pub shares: ShareMetrics,
    /// Share coordinator metrics.
    #[doc(hidden)]
    pub share_state: ShareStateMetrics,
    /// Records and requests per topic.
    pub topics: TopicMetrics,
    /// Cached incremental fetch sessions.
    pub fetch_sessions: Gauge,
    /// Partitions hosted by this broker.
    pub partitions: Gauge,
    /// Partitions whose log is offline.
    pub partitions_offline: Gauge,
    /// Partitions led by this broker that have a hanging transaction.
    pub partitions_with_hanging_transactions: Gauge,
    /// Log flush durations in seconds.
    pub log_flush_seconds: Histogram,
    /// Flushes of the journals of all log directories.
    #[doc(hidden)]
    pub journal_flushes: Counter,
    /// Log flushes that those have replaced.
    #[doc(hidden)]
    pub journal_entries: Counter,
    /// Segments deleted for age or size.
    pub segments_deleted: Counter,
    /// Bytes of old segments that the scrubber has verified.
    pub scrubbed_bytes: Counter,
    /// Log ranges that are currently known to be corrupt.
    pub damaged_ranges: Gauge,
    /// Records of `__consumer_offsets` that could not be read when groups were loaded.
    pub group_records_skipped: Counter,
    /// Unclean leader elections committed while this node was the active controller.
    pub unclean_elections: Counter,
    /// Copies of deleted partitions that were not kept, for lack of space.
    #[doc(hidden)]
    pub deleted_copies_dropped: Counter,
    /// Log cleaner metrics.
    pub cleaner: CleanerMetrics,
    /// ISR and replica lag metrics.
    pub replication: ReplicationMetrics,
    /// Tiered storage metrics.
    #[doc(hidden)]
    pub tier: TierMetrics,
    /// The Iceberg tables that this broker writes.
    #[doc(hidden)]
    pub tables: TableMetrics,
    /// The memory pools.
    #[doc(hidden)]
    pub memory: MemoryMetrics,
    /// Events that the audit log had no room for.
    pub(crate) audit_events_dropped: Counter,
    /// The problems that the node's components have raised.
    #[doc(hidden)]
    pub problems: Problems,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let problems = Problems::default();
        let tier = TierMetrics::default();
        let checked = tier.clone();
        problems.add_check("tier", move || checked.problems());
        Metrics {
            requests: RequestMetrics::default(),
            actor_panics: Family::default(),
            connections: ConnectionMetrics::default(),
            quotas: QuotaMetrics::default(),
            records: RecordMetrics::default(),
            outcomes: OutcomeMetrics::default(),
            shares: ShareMetrics::default(),
            share_state: ShareStateMetrics::default(),
            topics: TopicMetrics::default(),
            fetch_sessions: Gauge::default(),
            partitions: Gauge::default(),
            partitions_offline: Gauge::default(),
            partitions_with_hanging_transactions: Gauge::default(),
            log_flush_seconds: seconds(),
            journal_flushes: Counter::default(),
            journal_entries: Counter::default(),
            segments_deleted: Counter::default(),
            scrubbed_bytes: Counter::default(),
            damaged_ranges: Gauge::default(),
            group_records_skipped: Counter::default(),
            unclean_elections: Counter::default(),
            deleted_copies_dropped: Counter::default(),
            waiting_moves: Family::default(),
            certificate_expiry: Family::default(),
            http_api_requests: Family::default(),
            cleaner: CleanerMetrics::default(),
            replication: ReplicationMetrics::default(),
            tier,
            tables: TableMetrics::default(),
            memory: MemoryMetrics::default(),
            audit_events_dropped: Counter::default(),
            problems,
        }
    }
}

/// Returns a histogram from 100 µs to 26 s, with each bucket four times as wide as the previous.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 4.0, 10))
}

impl Metrics {
    /// Returns the latency histogram of an API, measured from the complete request to the complete
    /// response. The caller should keep it, because the lookup takes a lock.
    pub fn request_seconds(&self, api: &'static str) -> RequestTimes {
        self.requests.of(api)
    }

    /// Counts an actor panic. `reason` is the kind of actor.
    pub fn actor_panicked(&self, reason: &'static str) {
        let label = ReasonLabel { reason };
        self.actor_panics.get_or_create(&label).inc();
    }

    /// Counts a response of the HTTP API.
    #[doc(hidden)]
    pub fn count_http_api_request(&self, operation: &'static str, status: u16) {
        let labels = HttpLabels { operation, status };
        self.http_api_requests.get_or_create(&labels).inc();
    }

    /// Sets the number of a rebalance's moves that wait for this reason.
    #[doc(hidden)]
    pub fn set_waiting_moves(&self, reason: &'static str, moves: i64) {
        let label = ReasonLabel { reason };
        self.waiting_moves.get_or_create(&label).set(moves);
    }

    /// Sets the time, in seconds since 1970, at which the first certificate of a listener expires.
    #[doc(hidden)]
    pub fn set_certificate_expiry(&self, listener: &str, seconds: i64) {
        let label = [("listener", listener.to_owned())];
        self.certificate_expiry.get_or_create(&label).set(seconds);
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn encode_text(&self) -> String {
        let mut registry = Registry::with_prefix("milena");
        self.register_requests(&mut registry);
        self.connections.register(&mut registry);
        self.quotas.register(&mut registry);
        self.records.register(&mut registry);
        self.outcomes.register(&mut registry);
        let help = "Events that the audit log had no room for";
        registry.register(
            "audit_events_dropped",
            help,
            self.audit_events_dropped.clone(),
        );
        self.shares.register(&mut registry);
        self.share_state.register(&mut registry);
        self.register_broker(&mut registry);
        self.cleaner.register(&mut registry);
        self.memory.register(&mut registry);
        self.replication.register(&mut registry);
        registry.register(
            "unclean_leader_elections",
            "Elections of a leader that may lack acknowledged records",
            self.unclean_elections.clone(),
        );
        registry.register(
            "deleted_copies_dropped",
            "Copies of deleted partitions that were removed early, because a disk was nearly full",
            self.deleted_copies_dropped.clone(),
        );
        registry.register(
            "rebalance_moves_waiting",
            "Moves of the rebalance that make no progress; 0 except on the active controller",
            self.waiting_moves.clone(),
        );
        registry.register_with_unit(
            "certificate_expiry_timestamp",
            "When a listener's certificate, or the first of its issuers, expires",
            Unit::Seconds,
            self.certificate_expiry.clone(),
        );
        let mut text = String::new();
        match encode(&mut text, &registry) {
            Ok(()) => text,
            // Encoding into a `String` fails only if one of our metrics is malformed.
            Err(error) => format!("# metrics cannot be encoded: {error}\n# EOF\n"),
        }
    }

    fn register_requests(&self, to: &mut Registry) {
        to.register_with_unit(
            "request",
            "Time from the complete request to the complete response",
            Unit::Seconds,
            self.requests.clone(),
        );
        to.register(
            "http_api_requests",
            "Responses of the HTTP API",
            self.http_api_requests.clone(),
        );
        to.register(
            "fetch_sessions",
            "Cached incremental fetch sessions",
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
            "Partitions led by this broker that have a hanging transaction",
            self.partitions_with_hanging_transactions.clone(),
        );
        to.register_with_unit(
            "log_flush",
            "Duration of a log flush",
            Unit::Seconds,
            self.log_flush_seconds.clone(),
        );
        to.register(
            "journal_flushes",
            "Flushes of the journals of the log directories",
            self.journal_flushes.clone(),
        );
        to.register(
            "journal_entries",
            "Log flushes that a flush of a journal has replaced",
            self.journal_entries.clone(),
        );
        to.register(
            "segments_deleted",
            "Segments deleted for age or size",
            self.segments_deleted.clone(),
        );
        to.register(
            "scrubbed_bytes",
            "Bytes of old segments verified by the scrubber",
            self.scrubbed_bytes.clone(),
        );
        to.register(
            "damaged_ranges",
            "Log ranges known to be corrupt",
            self.damaged_ranges.clone(),
        );
        to.register(
            "group_records_skipped",
            "Unreadable records skipped while loading groups",
            self.group_records_skipped.clone(),
        );
        to.register(
            "actor_panics",
            "Actors that panicked",
            self.actor_panics.clone(),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn updated_metrics_appear_in_the_encoded_text() {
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
