//! Metric families of the broker, its requests and its topics, under the names of Kafka's MBeans.

use std::collections::BTreeMap;

use super::Stage;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::request_metrics::TimeFigures;
use milena_telemetry::topic_metrics::{TopicCount, TopicFigures};

/// The quantiles that Kafka's JMX histograms expose.
const QUANTILES: [(f64, &str); 6] = [
    (0.5, "0.50"),
    (0.75, "0.75"),
    (0.95, "0.95"),
    (0.98, "0.98"),
    (0.99, "0.99"),
    (0.999, "0.999"),
];

fn gauge(text: &mut Exposition, name: &str, help: &str, value: i64) {
    text.family(name, Kind::Gauge, help);
    text.value("", value);
}

/// Writes the broker's state and connection count.
pub(super) fn of_broker(text: &mut Exposition, stage: Stage, metrics: &Metrics) {
    // `BrokerState`: STARTING, RUNNING, PENDING_CONTROLLED_SHUTDOWN.
    let state = match stage {
        Stage::Until(_) => 1,
        Stage::Serving => 3,
        Stage::Stopping => 6,
    };
    gauge(
        text,
        "kafka_server_kafkaserver_brokerstate",
        "1 while the broker starts, 3 while it runs, 6 while it stops",
        state,
    );
    gauge(
        text,
        "kafka_server_socket_server_metrics_connection_count",
        "Connections of clients and brokers",
        metrics.connections.open.get(),
    );
}

/// Writes the request counts and recent latencies by API.
pub(super) fn of_requests(
    text: &mut Exposition,
    all: &BTreeMap<&'static str, TimeFigures>,
    recent: &BTreeMap<&'static str, TimeFigures>,
) {
    text.family(
        "kafka_network_requestmetrics_requests",
        Kind::Counter,
        "Completed requests",
    );
    for (api, figures) in all {
        text.value(&labels(&[("request", api)]), figures.count());
    }
    text.family(
        "kafka_network_requestmetrics_totaltimems",
        Kind::Summary,
        "Time from request to response in milliseconds, over the last one to two minutes",
    );
    for (api, figures) in all.iter().filter(|(_, figures)| figures.count() > 0) {
        for (quantile, name) in QUANTILES {
            let seconds = recent.get(api).map_or(f64::NAN, |it| it.quantile(quantile));
            let labels = labels(&[("request", api), ("quantile", name)]);
            text.value(&labels, seconds * 1e3);
        }
        text.suffixed("_count", &labels(&[("request", api)]), figures.count());
    }
}

/// Writes the totals of this broker's replicas.
pub(super) fn of_replicas(text: &mut Exposition, metrics: &Metrics, led: usize) {
    let replication = &metrics.replication;
    let led = i64::try_from(led).unwrap_or(i64::MAX);
    let gauges = [
        ("leadercount", "Partitions that this broker leads", led),
        (
            "partitioncount",
            "Partitions with a replica on this broker",
            metrics.partitions.get(),
        ),
        (
            "offlinereplicacount",
            "Partitions whose log is offline",
            metrics.partitions_offline.get(),
        ),
        (
            "underreplicatedpartitions",
            "Partitions led by this broker with replicas outside the ISR",
            replication.under_replicated.get(),
        ),
        (
            "underminisrpartitioncount",
            "Partitions led by this broker whose ISR is smaller than min.insync.replicas",
            replication.under_min_isr.get(),
        ),
        (
            "atminisrpartitioncount",
            "Partitions led by this broker whose ISR size equals min.insync.replicas",
            replication.at_min_isr.get(),
        ),
    ];
    for (name, help, value) in gauges {
        let name = format!("kafka_server_replicamanager_{name}");
        gauge(text, &name, help, value);
    }
    let counters = [
        ("isrshrinks", "ISR shrinks", &replication.isr_shrinks),
        ("isrexpands", "ISR expansions", &replication.isr_expands),
    ];
    for (name, help, counter) in counters {
        let name = format!("kafka_server_replicamanager_{name}");
        text.family(&name, Kind::Counter, help);
        text.value("", counter.get());
    }
    text.family(
        "kafka_controller_controllerstats_uncleanleaderelections",
        Kind::Counter,
        "Elections of a leader that may lack acknowledged records",
    );
    text.value("", metrics.unclean_elections.get());
}

fn name_of(count: TopicCount) -> (&'static str, &'static str) {
    match count {
        TopicCount::MessagesIn => ("messagesin", "Records appended"),
        TopicCount::BytesIn => ("bytesin", "Bytes appended"),
        TopicCount::BytesOut => ("bytesout", "Bytes sent to consumers"),
        TopicCount::ReplicationBytesIn => ("replicationbytesin", "Bytes fetched from leaders"),
        TopicCount::ReplicationBytesOut => ("replicationbytesout", "Bytes sent to followers"),
        TopicCount::ProduceRequests => ("totalproducerequests", "Appends to partitions"),
        TopicCount::FailedProduceRequests => (
            "failedproducerequests",
            "Appends that failed with a storage error",
        ),
        TopicCount::FetchRequests => ("totalfetchrequests", "Reads of partitions"),
        TopicCount::FailedFetchRequests => (
            "failedfetchrequests",
            "Reads that failed with a storage error",
        ),
    }
}

/// Writes the traffic of all topics together, and of at most `topics_max` individually.
pub(super) fn of_topics(text: &mut Exposition, topics: &TopicFigures, topics_max: usize) {
    let by_topic_rows: Vec<_> = topics
        .by_topic
        .iter()
        .take(topics_max)
        .map(|(topic, sums)| (labels(&[("topic", topic)]), sums))
        .collect();
    for count in TopicCount::ALL {
        let (name, help) = name_of(count);
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        text.family(&name, Kind::Counter, help);
        text.value("", topics.all[count as usize]);
        for (labels, sums) in &by_topic_rows {
            text.value(labels, sums[count as usize]);
        }
    }
}
