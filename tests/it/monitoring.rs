//! Tests the HTTP endpoints for metrics and health checks.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, EmbeddedCluster, Environment, ProducerRecord};
use milena::config::ServerConfig;
use milena::message;
use milena::model::health::{Kind, Problem, Severity};
use milena::model::{Offset, TopicPartition};
use milena::net::ReservedPort;
use milena::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena::protocol::messages::{FindCoordinatorRequest, OffsetCommitRequest};
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::binary::{Server, command, run};
use crate::metrics::{call, fetch};

/// Sends a GET request. Returns the status and the body.
pub(crate) fn get(address: SocketAddr, path: &str, accept: &str) -> (u16, String) {
    let mut connection = TcpStream::connect(address).expect("connect");
    let timeout = Some(Duration::from_secs(120));
    connection.set_read_timeout(timeout).expect("a socket");
    write!(
        connection,
        "GET {path} HTTP/1.0\r\nAccept: {accept}\r\n\r\n"
    )
    .expect("write the request");
    let mut response = String::new();
    connection.read_to_string(&mut response).expect("text");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

/// Returns the value of the metric with the given name and labels.
pub(crate) fn value(text: &str, name: &str) -> f64 {
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        .unwrap_or_else(|| panic!("{name} is not in\n{text}"));
    value.parse().expect("a number")
}

pub(crate) async fn start_with_http(pairs: &[(&str, &str)]) -> (BrokerHandle, SocketAddr) {
    start_in(Environment::in_memory(), pairs).await
}

async fn start_in(environment: Environment, pairs: &[(&str, &str)]) -> (BrokerHandle, SocketAddr) {
    let pairs = [&[("milena.http.listener", "127.0.0.1:0")], pairs].concat();
    let config = ServerConfig::embedded(&pairs).expect("valid config");
    let broker = Broker::spawn(config, environment)
        .await
        .expect("start the broker");
    let address = broker.http_address().expect("the HTTP listener is enabled");
    (broker, address)
}

#[tokio::test]
async fn metrics_with_kafkas_names_reflect_client_activity() {
    let (broker, address) = start_with_http(&[]).await;
    broker
        .create_topic("letters", 2, &[])
        .await
        .expect("create the topic");
    let letters = broker.partition("letters", 0);
    for letter in ["dear", "Milena"] {
        let record = ProducerRecord::new(letter);
        letters.send(record).await.expect("stored");
    }
    letters
        .stream(Offset::ZERO)
        .next()
        .await
        .expect("a record")
        .expect("read");
    let (status, text) = get(address, "/metrics", "");
    assert_eq!(status, 200);
    for (name, expected) in [
        (
            "kafka_server_brokertopicmetrics_messagesin_total{topic=\"letters\"}",
            2.0,
        ),
        ("kafka_server_brokertopicmetrics_messagesin_total", 2.0),
        (
            "kafka_log_log_logendoffset{topic=\"letters\",partition=\"0\"}",
            2.0,
        ),
        (
            "kafka_log_log_logendoffset{topic=\"letters\",partition=\"1\"}",
            0.0,
        ),
        (
            "kafka_cluster_partition_replicascount{topic=\"letters\",partition=\"1\"}",
            1.0,
        ),
        (
            "kafka_topic_partition_current_offset{topic=\"letters\",partition=\"0\"}",
            2.0,
        ),
        ("kafka_topic_partitions{topic=\"letters\"}", 2.0),
        ("kafka_server_replicamanager_leadercount", 2.0),
        ("kafka_server_replicamanager_underreplicatedpartitions", 0.0),
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            1.0,
        ),
        ("kafka_controller_kafkacontroller_globalpartitioncount", 2.0),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            0.0,
        ),
        ("kafka_server_kafkaserver_brokerstate", 3.0),
        ("milena_metrics_left_out{what=\"partitions\"}", 0.0),
        (
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            0.0,
        ),
        ("milena_partitions", 2.0),
    ] {
        assert_eq!(value(&text, name), expected, "{name}");
    }
    let bytes = "kafka_server_brokertopicmetrics_bytesout_total{topic=\"letters\"}";
    assert!(value(&text, bytes) > 0.0);
    let (_, open_metrics) = get(address, "/metrics", "application/openmetrics-text");
    assert!(open_metrics.ends_with("\n# EOF\n"));
    broker.stop().await.expect("stop the broker");
    assert!(TcpStream::connect(address).is_err(), "the port is released");
}

#[tokio::test]
async fn partitions_beyond_the_metrics_limit_are_counted_as_left_out() {
    let (broker, address) = start_with_http(&[("milena.metrics.partitions.max", "3")]).await;
    broker
        .create_topic("letters", 5, &[])
        .await
        .expect("create the topic");
    let (_, text) = get(address, "/metrics", "");
    let rows = text
        .lines()
        .filter(|line| line.starts_with("kafka_log_log_size{"));
    assert_eq!(rows.count(), 3);
    assert_eq!(
        value(&text, "milena_metrics_left_out{what=\"partitions\"}"),
        2.0
    );
    assert_eq!(value(&text, "kafka_server_replicamanager_leadercount"), 5.0);
    broker.stop().await.expect("stop the broker");
}

/// Scrapes as Prometheus does. Returns the size of the body, and its text.
fn scrape_compressed(address: SocketAddr) -> (usize, String) {
    let mut connection = TcpStream::connect(address).expect("connect");
    let request = b"GET /metrics HTTP/1.0\r\nAccept-Encoding: gzip\r\n\r\n";
    connection.write_all(request).expect("write the request");
    let mut response = Vec::new();
    connection.read_to_end(&mut response).expect("a response");
    let end = response.windows(4).position(|it| it == b"\r\n\r\n");
    let (head, body) = response.split_at(end.expect("a head") + 4);
    assert!(String::from_utf8_lossy(head).contains("Content-Encoding: gzip"));
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(body));
    (body.len(), text.expect("gzip"))
}

#[tokio::test]
async fn a_scrape_is_compressed_and_grows_with_the_topics_only_at_their_detail() {
    let (broker, address) = start_with_http(&[]).await;
    let series = |text: &str| text.matches("topic=\"letters-").count();
    let mut sizes = Vec::new();
    for topics in [0..10, 10..210] {
        let count = topics.end;
        for number in topics {
            broker
                .create_topic(&format!("letters-{number}"), 1, &[])
                .await
                .unwrap();
        }
        for (detail, per_topic) in [("broker", 0), ("topic", 9), ("partition", 28)] {
            let (_, text) = get(address, &format!("/metrics?detail={detail}"), "");
            assert_eq!(series(&text), per_topic * count, "{detail}");
            assert_eq!(
                value(&text, "kafka_server_replicamanager_leadercount"),
                count as f64
            );
        }
        let (bytes, text) = scrape_compressed(address);
        assert_eq!(series(&text), 28 * count);
        sizes.push(bytes);
    }
    assert!((sizes[1] - sizes[0]) / 200 < 250, "{sizes:?}");
    assert_eq!(get(address, "/metrics?detail=all", "").0, 400);
    let declined = get(address, "/metrics", "*/*\r\nAccept-Encoding: gzip;q=0");
    assert!(declined.1.starts_with("# HELP"));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_broker_that_serves_is_alive_and_ready() {
    let (broker, address) = start_with_http(&[]).await;
    let page = |path| get(address, path, "");
    assert_eq!(page("/health/live"), (200, "alive\n".to_owned()));
    assert_eq!(page("/health/ready"), (200, "ready\n".to_owned()));
    assert_eq!(page("/burrow/admin/ready"), (200, "READY".to_owned()));
    let mut connection = TcpStream::connect(address).expect("connect");
    write!(connection, "DELETE /metrics HTTP/1.1\r\n\r\n").expect("write the request");
    let response = std::io::read_to_string(connection).expect("text");
    assert!(response.starts_with("HTTP/1.1 405 "), "{response}");
    let (status, index) = page("/nothing");
    assert!(status == 404 && index.contains("/metrics"), "{index}");
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn many_requests_from_one_address_wait_and_probes_get_through() {
    let (broker, address) = start_with_http(&[]).await;
    let connect = |_| TcpStream::connect(address).expect("connect");
    let requests = [("/v3/kafka/local/topic", 100), ("/metrics", 20)];
    let paths = requests.map(|(path, count)| vec![path; count]).concat();
    let connections: Vec<_> = (0..paths.len()).map(connect).collect();
    for (mut connection, path) in connections.iter().zip(paths) {
        write!(connection, "GET {path} HTTP/1.0\r\n\r\n").expect("write the request");
    }
    assert_eq!(get(address, "/health/live", "").0, 200);
    let read = |connection| std::thread::spawn(|| std::io::read_to_string(connection));
    for reader in Vec::from_iter(connections.into_iter().map(read)) {
        let response = reader.join().unwrap().expect("a response");
        assert!(response.starts_with("HTTP/1.0 200 "), "{response}");
    }
    broker.stop().await.expect("stop the broker");
}

#[test]
fn a_voter_without_a_quorum_is_alive_and_reports_why_it_is_not_ready() {
    let dir = tempdir().unwrap();
    let ports = [(); 3].map(|()| ReservedPort::on_loopback().expect("a free port"));
    let port = |port: &ReservedPort| port.address().port();
    let [own, other, http] = ports.each_ref().map(port);
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}");
    let voters = format!("controller.quorum.voters=1@127.0.0.1:{own},2@127.0.0.1:{other}");
    let http = format!("milena.http.listener=127.0.0.1:{http}");
    let server = Server::spawn(command(dir.path(), &[&listeners, &voters, &http]));
    let address: SocketAddr = http
        .split_once('=')
        .expect("a value")
        .1
        .parse()
        .expect("one");
    crate::binary::wait_until("the HTTP listener", || TcpStream::connect(address).ok());
    assert_eq!(get(address, "/health/live", "").0, 200);
    let (status, why) = get(address, "/health/ready", "");
    assert_eq!(status, 503);
    assert!(
        why.starts_with("not ready: the broker is starting and waits until "),
        "{why}"
    );
    let (_, text) = get(address, "/metrics", "");
    assert_eq!(value(&text, "kafka_server_kafkaserver_brokerstate"), 1.0);
    drop(server);
}

#[test]
fn an_http_port_in_use_is_logged_and_the_broker_still_serves() {
    let dir = tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = taken.local_addr().map(|address| (taken, address));
    let (_taken, address) = taken.expect("bound");
    let server = Server::start(dir.path(), &[&format!("milena.http.listener={address}")]);
    server.connect();
    let log = server.stop();
    assert!(
        log.contains("cannot serve metrics and health checks"),
        "{log}"
    );
    let (status, message) = run(command(dir.path(), &["milena.http.listener=nowhere"]));
    assert_eq!(status, Some(1));
    assert!(message.contains("is not host:port"), "{message}");
}

/// Commits an offset of `letters` for a group whose id has every character that needs escaping.
async fn commit(broker: &BrokerHandle, offset: i64) {
    let group = "a\"b\\c\nd";
    call(
        broker,
        3,
        &message!(FindCoordinatorRequest { key: group.into() }),
    )
    .await;
    let partition = message!(OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
    });
    let topic = message!(OffsetCommitRequestTopic {
        name: "letters".into(),
        partitions: vec![partition],
    });
    let request = message!(OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
    });
    call(broker, 8, &request).await;
}

#[tokio::test]
async fn group_lag_is_exported_and_every_dashboard_query_finds_its_metrics() {
    let often = [
        ("milena.lag.interval.ms", "10"),
        ("log.flush.interval.messages", "1"),
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", "127.0.0.1:0"),
    ];
    let environment = Environment::in_memory();
    // The metrics of tiered storage appear with the first tiered partition.
    let partition = TopicPartition::new("tiered", 0);
    let tiered = environment.metrics.tier.partition(&partition);
    let time = Some(milena::model::Timestamp(1000));
    tiered.set_oldest_pending(time);
    environment.metrics.tier.set_backup_time(time);
    environment
        .metrics
        .tier
        .set_snapshot_time(milena::model::Timestamp(1000));
    let mut alarm = environment.metrics.problems.alarm();
    alarm.raise(Problem::new(
        Severity::Warning,
        Kind::ObjectStore,
        String::new(),
        "",
    ));
    let (broker, address) = start_in(environment, &often).await;
    broker
        .create_topic("letters", 1, &[])
        .await
        .expect("create the topic");
    let letters = broker.partition("letters", 0);
    letters
        .send_all(["dear", "Milena", "yours"])
        .await
        .expect("stored");
    fetch(&broker, "letters").await;
    fetch(&broker, "unknown").await;
    let of_group = "{consumergroup=\"a\\\"b\\\\c\\nd\",topic=\"letters\",partition=\"0\"}";
    let lag = format!("kafka_consumergroup_lag{of_group} 2");
    let text = loop {
        commit(&broker, 1).await;
        let (_, text) = get(address, "/metrics", "");
        if text.lines().any(|line| line == lag) && text.contains("milena_problem{") {
            break text;
        }
    };
    assert_eq!(
        value(
            &text,
            &format!("kafka_consumergroup_current_offset{of_group}")
        ),
        1.0
    );
    let errors = "milena_request_errors_total{api=\"Fetch\",error=\"UnknownTopicOrPartition\"}";
    assert_eq!(value(&text, errors), 1.0);
    let cluster = broker.cluster_id();
    let end = format!(
        "burrow_kafka_topic_partition_offset{{cluster=\"{cluster}\",topic=\"letters\",partition=\"0\"}}"
    );
    assert_eq!(value(&text, &end), 3.0);
    assert_queries_find_their_metrics(&text);
    broker.stop().await.expect("stop the broker");
}

/// Checks that a scrape has every metric that the dashboard and the alert rules use.
fn assert_queries_find_their_metrics(text: &str) {
    let dashboard = std::fs::read_to_string("config/grafana-dashboard.json").expect("readable");
    let dashboard: serde_json::Value = serde_json::from_str(&dashboard).expect("JSON");
    let mut queries = Vec::new();
    find_queries(&dashboard, &mut queries);
    assert!(queries.len() > 20, "{queries:?}");
    let alerts = std::fs::read_to_string("config/prometheus-alerts.yaml").expect("readable");
    let alerts = alerts.lines().filter_map(|line| line.split_once("expr: "));
    queries.extend(alerts.map(|(_, query)| query.to_owned()));
    for query in queries {
        let names = query.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
        let of_metrics = ["kafka_", "milena_", "process_", "burrow_"];
        let names: Vec<&str> = names
            .filter(|name| of_metrics.iter().any(|begin| name.starts_with(begin)))
            .collect();
        // Prometheus itself provides `up`.
        assert!(!names.is_empty() || query.contains(" up{"), "{query}");
        for name in names {
            let needs_proc = name.starts_with("process_") || name.contains("_linux_");
            if needs_proc && !cfg!(target_os = "linux") {
                continue;
            }
            let is_there = text.lines().any(|line| {
                let rest = line.strip_prefix(name);
                rest.is_some_and(|rest| rest.starts_with(['{', ' ']))
            });
            assert!(is_there, "{name} of {query} is not in\n{text}");
        }
    }
}

/// Collects the queries of all panels and variables, at any depth.
fn find_queries(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(fields) => {
            let queries = ["expr", "definition"].map(|name| fields.get(name)?.as_str());
            found.extend(queries.into_iter().flatten().map(str::to_owned));
            fields.values().for_each(|field| find_queries(field, found));
        }
        serde_json::Value::Array(items) => {
            items.iter().for_each(|item| find_queries(item, found));
        }
        _ => {}
    }
}

/// Polls one of Burrow's routes until the status code and the document are as expected.
fn wait_for_burrow(
    address: SocketAddr,
    path: &str,
    is_expected: impl Fn(u16, &Value) -> bool,
) -> Value {
    crate::binary::wait_until(path, || {
        let (status, body) = get(address, &format!("/v3/kafka{path}"), "");
        let document = serde_json::from_str(&body).expect("JSON");
        is_expected(status, &document).then_some(document)
    })
}

#[tokio::test]
async fn every_broker_serves_burrows_routes_for_the_whole_cluster() {
    let settings = [
        ("milena.http.listener", "127.0.0.1:0"),
        ("milena.lag.interval.ms", "20"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
    ];
    let cluster = EmbeddedCluster::spawn(3, &settings, Environment::in_memory).await;
    let mut cluster = cluster.expect("start the cluster");
    let first = cluster.broker(1).expect("running");
    first
        .create_topic("letters", 1, &[])
        .await
        .expect("create the topic");
    let producer = first.client(&[]).unwrap().producer(&[]).unwrap();
    for letter in ["dear", "Milena", "yours"] {
        let record = ProducerRecord::new(letter);
        producer.send("letters", record).await.expect("stored");
    }
    let addresses: Vec<_> = cluster
        .running()
        .filter_map(BrokerHandle::http_address)
        .collect();
    let group = "/local/consumer/a%22b%5Cc%0Ad";
    let lag = format!("{group}/lag");
    // Only the coordinator accepts the commit.
    while !get(addresses[0], &format!("/v3/kafka{lag}"), "")
        .1
        .contains("STALL")
    {
        for broker in cluster.running() {
            commit(broker, 1).await;
        }
    }
    for address in addresses.iter().copied() {
        let found = |path: &str| wait_for_burrow(address, path, |status, _| status == 200);
        let status = &found(&lag)["status"];
        assert_eq!(status["status"], "ERR", "{status}");
        assert_eq!(status["totallag"], 2);
        assert_eq!(status["partitions"][0]["end"]["offset"], 1);
        assert_eq!(status["maxlag"]["topic"], "letters");
        assert_eq!(found("/local/consumer")["consumers"], json!(["a\"b\\c\nd"]));
        assert_eq!(
            found("/local/topic/other/consumers")["consumers"],
            json!([])
        );
        assert_eq!(found("/local/topic/letters")["offsets"], json!([3]));
        assert_eq!(found("")["clusters"], json!([first.cluster_id()]));
        wait_for_burrow(
            address,
            "/local/consumer/other/status",
            |status, document| status == 404 && document["status"]["status"] == "NOTFOUND",
        );
    }
    let image = first.image();
    let coordinator = image
        .topic("__consumer_offsets")
        .expect("created")
        .partitions[0]
        .leader
        .0;
    drop(producer);
    cluster.kill_broker(coordinator).await;
    let survivor = cluster
        .running()
        .find_map(BrokerHandle::http_address)
        .expect("running");
    let (status, body) = get(survivor, &format!("/v3/kafka{group}/status"), "");
    assert_eq!(status, 503, "{body}");
    cluster.stop().await.expect("stop the cluster");
}
