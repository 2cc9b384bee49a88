//! Tests the metrics that a host program reads from `Environment::metrics`.

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::config::ServerConfig;
use milena::message;
use milena::protocol::encode_request;
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::{FetchRequest, MetadataRequest, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Sends a request on a new connection and waits for the response.
pub(crate) async fn call<R: Request>(broker: &BrokerHandle, version: i16, request: &R) {
    let request = encode_request(0, version, None, request).expect("a request");
    let mut connection = broker.connect().expect("a connection");
    connection
        .write_all(&request)
        .await
        .expect("write the request");
    let mut frame = vec![0; connection.read_u32().await.expect("read the response size") as usize];
    connection
        .read_exact(&mut frame)
        .await
        .expect("read the response");
}

/// Fetches partition 0 of a topic.
pub(crate) async fn fetch(broker: &BrokerHandle, topic: &str) {
    let partition = message!(FetchPartition {
        partition: 0,
        partition_max_bytes: 1 << 20,
    });
    let topic = message!(FetchTopic {
        topic: topic.into(),
        partitions: vec![partition],
    });
    let fetch = message!(FetchRequest {
        max_bytes: 1 << 20,
        topics: vec![topic],
    });
    call(broker, 12, &fetch).await;
}

/// Returns the value of the metric with the given name and labels.
fn value(text: &str, name: &str) -> f64 {
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{name} ")))
        .unwrap_or_else(|| panic!("{name} is not in\n{text}"));
    value.parse().expect("a number")
}

#[tokio::test]
async fn requests_records_connections_and_partitions_are_counted() {
    let environment = Environment::in_memory();
    let metrics = environment.metrics.clone();
    let config = ServerConfig::embedded(&[("log.flush.interval.messages", "1")]);
    let broker = Broker::spawn(config.expect("valid config"), environment)
        .await
        .expect("start the broker");
    broker
        .create_topic("letters", 3, &[])
        .await
        .expect("create the topic");
    let partition = broker.partition("letters", 0);
    partition
        .send_all(["dear Milena", "yours"])
        .await
        .expect("stored");
    call(&broker, 12, &MetadataRequest::default()).await;
    fetch(&broker, "letters").await;

    let text = metrics.encode_text();
    for (name, expected) in [
        ("milena_partitions", 3.0),
        ("milena_partitions_offline", 0.0),
        ("milena_produced_batches_total", 1.0),
        ("milena_produced_records_total", 2.0),
        ("milena_connections_opened_total", 2.0),
        ("milena_request_seconds_count{api=\"Metadata\"}", 1.0),
        ("milena_request_seconds_count{api=\"Fetch\"}", 1.0),
    ] {
        assert_eq!(value(&text, name), expected, "{name}");
    }
    for name in [
        "milena_produced_bytes_total",
        "milena_fetched_bytes_total",
        "milena_received_bytes_total",
        "milena_sent_bytes_total",
        "milena_log_flush_seconds_count",
    ] {
        assert!(value(&text, name) > 0.0, "{name}");
    }
    broker.stop().await.expect("stop the broker");
    let text = metrics.encode_text();
    assert_eq!(value(&text, "milena_partitions"), 0.0);
    assert_eq!(value(&text, "milena_connections"), 0.0);
}
