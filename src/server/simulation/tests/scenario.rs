//! A cluster of three brokers for scripted scenarios, with requests that go to one chosen broker.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_local;

use crate::broker::BrokerHandle;
use crate::simulation::{Node, Simulation};
use milena_config::ServerConfig;
use milena_metadata::Image;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic,
};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{
    CreateTopicsRequest, DescribeClusterRequest, ProduceRequest, wire_uuid,
};
use milena_wire::record::BatchBuilder;

pub(super) const BROKERS: [i32; 3] = [1, 2, 3];
pub(super) const VOTERS: &str = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn host(id: i32) -> String {
    format!("broker-{id}")
}

/// The configuration of a node that is broker and controller on `host`. Later settings override
/// earlier ones.
pub(super) fn node_config(host: &str, id: i32, settings: &[(&str, &str)]) -> ServerConfig {
    let id = id.to_string();
    let listeners = format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093");
    let http = format!("{host}:9404");
    let mut all = vec![
        ("node.id", id.as_str()),
        ("listeners", &listeners),
        ("milena.http.listener", &http),
        ("controller.listener.names", "CONTROLLER"),
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ];
    all.retain(|(key, _)| settings.iter().all(|(overridden, _)| overridden != key));
    all.extend(settings);
    ServerConfig::of(&all).unwrap()
}

pub(super) fn voter_config(id: i32) -> ServerConfig {
    node_config(&host(id), id, &[("controller.quorum.voters", VOTERS)])
}

/// Brokers 1 to 3 and their machines.
pub(super) struct Scenario {
    pub(super) simulation: Simulation,
    nodes: Vec<Node>,
    brokers: Vec<BrokerHandle>,
}

impl Scenario {
    /// Creates the machines `{prefix}-1` to `{prefix}-3`, without starting them.
    pub(super) fn new(simulation: &Simulation, prefix: &str) -> Scenario {
        let nodes = BROKERS.map(|id| simulation.node(&format!("{prefix}-{id}")));
        Scenario {
            simulation: simulation.clone(),
            nodes: nodes.into(),
            brokers: Vec::new(),
        }
    }

    /// Starts three voters and creates the topic `letters`, of which each broker leads one
    /// partition.
    pub(super) async fn with_topic(simulation: &Simulation) -> Scenario {
        let mut scenario = Scenario::new(simulation, "broker");
        scenario.start(voter_config).await;
        scenario.create_topic("letters").await;
        scenario
    }

    /// Starts or restarts all three nodes, which must serve within half a minute.
    pub(super) async fn start(&mut self, config: impl Fn(i32) -> ServerConfig) {
        for node in &mut self.nodes {
            node.kill().await;
        }
        let starts = self.nodes.drain(..).zip(BROKERS).map(|(mut node, id)| {
            let config = config(id);
            spawn_local(async move {
                let limit = Duration::from_secs(30);
                let started = tokio::time::timeout(limit, node.start(config)).await;
                (node, started)
            })
        });
        let starts: Vec<_> = starts.collect();
        self.brokers.clear();
        for start in starts {
            let (node, started) = start.await.unwrap();
            let started = started.unwrap_or_else(|_| panic!("{} did not start", node.name()));
            self.brokers.push(started.unwrap());
            self.nodes.push(node);
        }
    }

    /// Starts or restarts one node.
    pub(super) async fn restart(&mut self, id: i32, config: ServerConfig) {
        let broker = self.node(id).start(config).await.unwrap();
        self.brokers[usize::try_from(id - 1).unwrap()] = broker;
    }

    /// Restarts nodes that need each other for a quorum.
    pub(super) async fn restart_together(&mut self, ids: &[i32], config: fn(i32) -> ServerConfig) {
        let members = self.nodes.iter_mut().zip(&mut self.brokers).zip(BROKERS);
        let starts = members
            .filter(|(_, id)| ids.contains(id))
            .map(async |((node, broker), id)| *broker = node.start(config(id)).await.unwrap());
        futures_util::future::join_all(starts).await;
    }

    /// Stops all three nodes cleanly, at the same time.
    pub(super) async fn stop(&mut self) {
        let stop = |broker: BrokerHandle| spawn_local(async move { broker.stop().await });
        for stopped in Vec::from_iter(self.brokers.drain(..).map(stop)) {
            stopped.await.unwrap().unwrap();
        }
    }

    /// Takes the handle of the broker with the highest id, so that the caller can stop it.
    pub(super) fn take_last_broker(&mut self) -> BrokerHandle {
        self.brokers.pop().unwrap()
    }

    pub(super) fn node(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[usize::try_from(id - 1).unwrap()]
    }

    pub(super) fn broker(&self, id: i32) -> &BrokerHandle {
        &self.brokers[usize::try_from(id - 1).unwrap()]
    }

    pub(super) async fn pass_seconds(&self, seconds: u64) {
        self.simulation.pass(Duration::from_secs(seconds)).await;
    }

    /// Creates a topic of three partitions and waits until all replicas are in sync.
    pub(super) async fn create_topic(&self, name: &str) {
        self.broker(1).create_topic(name, 3, &[]).await.unwrap();
        self.wait_for_full_isr(name).await;
        self.pass_seconds(1).await;
    }

    /// Creates a topic of three partitions with one replica each.
    pub(super) async fn create_single_replica_topic(&self, name: &str) {
        let topic = message!(CreatableTopic {
            name: name.into(),
            num_partitions: 3,
            replication_factor: 1i16,
        });
        self.create(name, topic).await;
    }

    /// Creates a topic with the given replicas for each partition.
    pub(super) async fn create_assigned_topic(&self, name: &str, replicas: &[&[i32]]) {
        let assignments = (0..).zip(replicas).map(|(index, brokers)| {
            message!(CreatableReplicaAssignment {
                partition_index: index,
                broker_ids: brokers.to_vec(),
            })
        });
        let topic = message!(CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1i16,
            assignments: assignments.collect(),
        });
        self.create(name, topic).await;
        self.pass_seconds(10).await;
    }

    async fn create(&self, name: &str, topic: CreatableTopic) {
        let request = message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
        });
        let response = self.connect(1, 9092).send(request).await.unwrap();
        assert_eq!(response.topics[0].error_code, 0);
        self.wait_for_full_isr(name).await;
    }

    pub(super) async fn wait_for_full_isr(&self, topic: &str) {
        let is_in_sync = |image: &Image| {
            image.topic(topic).is_some_and(|topic| {
                topic
                    .partitions
                    .iter()
                    .all(|partition| partition.isr.len() == partition.replicas.len())
            })
        };
        for id in BROKERS {
            self.wait_for(id, "all replicas in sync", is_in_sync).await;
        }
    }

    /// Waits up to 45 seconds until the metadata image of a broker meets a condition.
    pub(super) async fn wait_for(
        &self,
        id: i32,
        description: &str,
        condition: impl Fn(&Image) -> bool,
    ) {
        for _ in 0..900 {
            if condition(&self.broker(id).image()) {
                return;
            }
            self.simulation.pass(POLL_INTERVAL).await;
        }
        panic!("broker {id} did not see {description}");
    }

    /// The first partition of a topic that a broker leads according to its own metadata.
    pub(super) fn partition_led_by(&self, id: i32, topic: &str) -> i32 {
        let image = self.broker(id).image();
        (0..)
            .zip(&image.topic(topic).unwrap().partitions)
            .find(|(_, partition)| partition.leader == BrokerId(id))
            .expect("the broker leads a partition")
            .0
    }

    /// A new client connection to a port of one node.
    pub(super) fn connect(&self, id: i32, port: u16) -> Connector {
        let network = Arc::new(self.simulation.network().host("client"));
        let options = ConnectorOptions::default();
        Connector::start(network, &host(id), port, options, Arc::new(|| [7; 16]))
    }

    pub(super) async fn active_controller(&self) -> i32 {
        let request = message!(DescribeClusterRequest { endpoint_type: 2 });
        self.connect(1, 9093)
            .send(request)
            .await
            .unwrap()
            .controller_id
    }

    /// Sends one record to a broker and returns the error code.
    pub(super) async fn produce(
        &self,
        id: i32,
        topic: &str,
        partition: i32,
        acks: i16,
    ) -> ErrorCode {
        self.produce_batch(id, (topic, partition), acks, BatchBuilder::new())
            .await
    }

    /// Like [`produce`](Scenario::produce), with the header fields of `batch`.
    pub(super) async fn produce_batch(
        &self,
        id: i32,
        (topic, partition): (&str, i32),
        acks: i16,
        mut batch: BatchBuilder,
    ) -> ErrorCode {
        batch.append(self.simulation.now(), None, Some(b"record"), &[]);
        let partition = message!(PartitionProduceData {
            index: partition,
            records: Some(batch.build().unwrap()),
        });
        let topic = message!(TopicProduceData {
            topic_id: wire_uuid(self.broker(id).image().topic(topic).unwrap().id),
            partition_data: vec![partition],
        });
        let request = message!(ProduceRequest {
            acks: acks,
            timeout_ms: 5_000,
            topic_data: vec![topic],
        });
        let response = self.connect(id, 9092).send(request).await.unwrap();
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
    }

    /// Asserts that the leader of every partition of a topic acknowledges a write with `acks=all`.
    pub(super) async fn assert_writable(&self, topic: &str) {
        let image = self.broker(1).image();
        for (index, partition) in (0..).zip(&image.topic(topic).unwrap().partitions) {
            let error = self.produce(partition.leader.0, topic, index, -1).await;
            assert_eq!(error, ErrorCode::None, "{topic}-{index}");
        }
    }

    /// The status and the body of `/health/ready`.
    pub(super) async fn readiness(&self, id: i32) -> (u16, String) {
        self.get(id, "/health/ready").await
    }

    /// Returns the status and the body of a monitoring route.
    pub(super) async fn get(&self, id: i32, path: &str) -> (u16, String) {
        let client = self.simulation.network().host("client");
        let mut stream = client.open(&host(id), 9404).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: broker\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, body.trim().to_owned())
    }
}
