//! A program written against release `71b5cd2`: full struct literals, exhaustive matches, the
//! clients, the test fixtures and the simulation. `api_71b5cd2.rs` checks that every item still
//! compiles; this checks that the common ones still behave the same.

use std::sync::Arc;
use std::time::Duration;

use milena::broker::{Broker, Environment, ProducerRecord};
use milena::client::Client;
use milena::config::ServerConfig;
use milena::model::Offset;
use milena::model::config_key::UpdateMode;
use milena::simulation::Simulation;
use milena::storage::disk::MemoryDisk;
use milena::testing::{TestBroker, TestCluster};

#[tokio::test]
async fn a_broker_starts_from_full_struct_literals() {
    let loaded = ServerConfig::embedded(&[]).unwrap();
    let config = ServerConfig {
        node: loaded.node,
        listeners: loaded.listeners,
        sasl: loaded.sasl,
        log_dirs: loaded.log_dirs,
        sockets: loaded.sockets,
        limits: loaded.limits,
        engine: loaded.engine,
        upkeep: loaded.upkeep,
        topics: loaded.topics,
        quorum: loaded.quorum,
        monitoring: loaded.monitoring,
        authorizer: loaded.authorizer,
        values: loaded.values,
        notices: loaded.notices,
    };
    let environment = Environment {
        disk: Arc::new(MemoryDisk::volatile()),
        random: Environment::system().random,
        metrics: Default::default(),
        log_levels: None,
        authorizer: None,
    };
    let metrics = environment.metrics.clone();
    let broker = Broker::spawn(config, environment).await.unwrap();
    broker.create_topic("letters", 1, &[]).await.unwrap();
    let letters = broker.partition("letters", 0);
    let offset = letters.send(ProducerRecord::new("a")).await.unwrap();
    assert_eq!(offset, Offset::ZERO);
    assert!(metrics.encode_text().contains("# TYPE"));
    broker.stop().await.unwrap();
}

#[test]
fn update_modes_are_matched_exhaustively() {
    let table = milena::config::keys::broker_table();
    let is_dynamic = |key| match table.get(key).unwrap().update_mode {
        UpdateMode::ReadOnly | UpdateMode::AtStartHere => false,
        UpdateMode::PerListener | UpdateMode::PerBroker | UpdateMode::ClusterWide => true,
    };
    assert!(is_dynamic("log.retention.ms"));
    assert!(!is_dynamic("node.id"));
}

async fn produce(bootstrap_servers: &str, value: &'static str) {
    let client = Client::new(bootstrap_servers).unwrap();
    let producer = client.producer(&[("linger.ms", "1")]).unwrap();
    let record = ProducerRecord::new(value);
    producer.send("letters", record).await.unwrap();
}

#[tokio::test]
async fn the_clients_exchange_a_record_through_a_test_broker() {
    let broker = TestBroker::start();
    broker.topic("letters", 1);
    produce(broker.bootstrap_servers(), "dear Milena").await;

    let settings = [("group.id", "readers"), ("auto.offset.reset", "earliest")];
    let client = Client::new(broker.bootstrap_servers()).unwrap();
    let consumer = client.consumer(&settings).unwrap();
    consumer.subscribe(["letters"]).await.unwrap();
    let records = consumer.poll(Duration::from_secs(60)).await.unwrap();
    let values: Vec<_> = records.into_iter().map(|one| one.value).collect();
    assert_eq!(values, [Some("dear Milena".into())]);
    consumer.close().await.unwrap();
}

#[tokio::test]
async fn a_test_cluster_accepts_records_after_its_leader_is_killed() {
    let mut cluster = TestCluster::start();
    cluster.topic("letters", 1);
    let leader = cluster.leader("letters", 0);
    cluster.kill(leader);
    produce(cluster.bootstrap_servers(), "a").await;
    assert_ne!(cluster.leader("letters", 0), leader);
}

#[test]
fn a_simulated_broker_keeps_a_record_when_it_is_killed() {
    let offsets = Simulation::run(1, async |simulation| {
        let config = || ServerConfig::embedded(&[]).unwrap();
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        letters.send(ProducerRecord::new("a")).await.unwrap();
        node.kill().await;
        let broker = node.start(config()).await.unwrap();
        broker.partition("letters", 0).offsets().await.unwrap()
    });
    assert_eq!(offsets, Offset::ZERO..Offset(1));
}
