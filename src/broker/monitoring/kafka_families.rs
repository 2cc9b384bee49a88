//! Families under the names of Kafka's MBeans: of the broker, its requests and its topics.

use std::collections::BTreeMap;

use super::Stage;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::request_metrics::TimeFigures;
use milena_telemetry::topic_metrics::{TopicCount, TopicFigures};

/// The quantiles that JMX has of a histogram.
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

/// What the process as a whole does.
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

/// Requests by kind: how many there were, and what the last ones took.
pub(super) fn of_requests(
    text: &mut Exposition,
    all: &BTreeMap<&'static str, TimeFigures>,
    recent: &BTreeMap<&'static str, TimeFigures>,
) {
    text.family(
        "kafka_network_requestmetrics_requests",
        Kind::Counter,
        "Requests answered",
    );
    for (api, figures) in all {
        text.value(&labels(&[("request", api)]), figures.count());
    }
    text.family(
        "kafka_network_requestmetrics_totaltimems",
        Kind::Summary,
        "Milliseconds from a request to its answer, in the last minute or two",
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

/// Replicas of this broker, added up.
pub(super) fn of_replicas(text: &mut Exposition, metrics: &Metrics, led: usize) {
    let replication = &metrics.replication;
    let led = i64::try_from(led).unwrap_or(i64::MAX);
    let gauges = [
        ("leadercount", "Partitions led here", led),
        (
            "partitioncount",
            "Partitions with a replica here",
            metrics.partitions.get(),
        ),
        (
            "offlinereplicacount",
            "Partitions whose log is offline",
            metrics.partitions_offline.get(),
        ),
        (
            "underreplicatedpartitions",
            "Partitions led here with replicas that are not in sync",
            replication.under_replicated.get(),
        ),
        (
            "underminisrpartitioncount",
            "Partitions led here with fewer replicas in sync than min.insync.replicas",
            replication.under_min_isr.get(),
        ),
        (
            "atminisrpartitioncount",
            "Partitions led here with exactly min.insync.replicas in sync",
            replication.at_min_isr.get(),
        ),
    ];
    for (name, help, value) in gauges {
        let name = format!("kafka_server_replicamanager_{name}");
        gauge(text, &name, help, value);
    }
    let counters = [
        (
            "isrshrinks",
            "Replicas in sync that became fewer",
            &replication.isr_shrinks,
        ),
        (
            "isrexpands",
            "Replicas in sync that became more",
            &replication.isr_expands,
        ),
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
        TopicCount::BytesOut => ("bytesout", "Bytes given to consumers"),
        TopicCount::ReplicationBytesIn => ("replicationbytesin", "Bytes copied from leaders"),
        TopicCount::ReplicationBytesOut => ("replicationbytesout", "Bytes given to followers"),
        TopicCount::ProduceRequests => ("totalproducerequests", "Appends to partitions"),
        TopicCount::FailedProduceRequests => (
            "failedproducerequests",
            "Appends that the disk did not take",
        ),
        TopicCount::FetchRequests => ("totalfetchrequests", "Reads of partitions"),
        TopicCount::FailedFetchRequests => (
            "failedfetchrequests",
            "Reads for which files could not be read",
        ),
    }
}

/// What came and went, of all topics together and of so many one by one.
pub(super) fn of_topics(text: &mut Exposition, topics: &TopicFigures, topics_max: usize) {
    let told = topics.by_topic.iter().take(topics_max);
    let told: Vec<_> = told
        .map(|(topic, sums)| (labels(&[("topic", topic)]), sums))
        .collect();
    for count in TopicCount::ALL {
        let (name, help) = name_of(count);
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        text.family(&name, Kind::Counter, help);
        text.value("", topics.all[count as usize]);
        for (labels, sums) in &told {
            text.value(labels, sums[count as usize]);
        }
    }
}
