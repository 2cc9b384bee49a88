//! Tests of the metadata quorum in a cluster of three nodes, with replication factor 1.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::broker::{BrokerHandle, CreateTopicError, StartError};
use crate::simulation::Node;
use milena_api::controller_listener::{NODE_REQUEST, read_node_response};
use milena_net::connector::{CallError, Connector, ConnectorOptions, EncodedRequest};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
    describe_quorum_response,
};

const VOTERS: &str = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";

/// The backoff before a client retries.
const RETRY: Duration = Duration::from_millis(20);
/// How long a broker may take to apply committed metadata, even just after its links were healed.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Returns the configuration of a combined broker and controller on `host`.
fn config_on(host: &str, id: usize) -> ServerConfig {
    config_with(host, id, &[])
}

/// Like `config_on`, with additional settings.
pub(super) fn config_with(host: &str, id: usize, more: &[(&str, &str)]) -> ServerConfig {
    let listeners = format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093");
    let id = id.to_string();
    let settings = [
        ("node.id", id.as_str()),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", VOTERS),
        ("listeners", &listeners),
    ];
    let config = ServerConfig::of(&[&settings[..], more].concat()).unwrap();
    let notices = format!("{:?}", config.notices);
    assert!(!notices.contains("is ignored"), "{notices}");
    config
}

/// Starts brokers 1 to 3 concurrently, with additional settings.
pub(super) async fn start_three(nodes: &mut [Node; 3], more: &[(&str, &str)]) -> [BrokerHandle; 3] {
    let config = |id| config_with(&format!("broker-{id}"), id, more);
    let [one, two, three] = nodes;
    let started = tokio::join!(
        one.start(config(1)),
        two.start(config(2)),
        three.start(config(3))
    );
    [started.0, started.1, started.2].map(Result::unwrap)
}

struct Cluster {
    simulation: Simulation,
    nodes: Vec<Node>,
    brokers: Vec<Option<BrokerHandle>>,
}

impl Cluster {
    async fn form(simulation: Simulation) -> Cluster {
        let nodes = (1..=3)
            .map(|id| simulation.node(&format!("broker-{id}")))
            .collect();
        let mut cluster = Cluster {
            simulation,
            nodes,
            brokers: vec![None, None, None],
        };
        cluster.start_all().await;
        cluster
    }

    async fn start_all(&mut self) {
        let [one, two, three] = &mut self.nodes[..] else {
            panic!("three nodes");
        };
        let started = tokio::join!(
            one.start(config_on("broker-1", 1)),
            two.start(config_on("broker-2", 2)),
            three.start(config_on("broker-3", 3)),
        );
        let started = [started.0, started.1, started.2];
        self.brokers = started.map(|broker| Some(broker.unwrap())).into();
    }

    async fn start(&mut self, id: usize) {
        let started = self.nodes[id - 1].start(config_on(&format!("broker-{id}"), id));
        self.brokers[id - 1] = Some(started.await.unwrap());
    }

    async fn kill(&mut self, id: usize) {
        self.nodes[id - 1].kill().await;
        self.brokers[id - 1] = None;
    }

    /// Connects to a port of node `id`, as an admin tool would.
    fn admin_connection(&self, id: usize, port: u16) -> Connector {
        let network = Arc::new(self.simulation.network().host("tool"));
        let options = ConnectorOptions::default();
        let random = Arc::new(|| [7; 16]);
        Connector::start(network, &format!("broker-{id}"), port, options, random)
    }

    async fn describe_quorum(
        &self,
        id: usize,
        port: u16,
    ) -> describe_quorum_response::PartitionData {
        let partition = message!(PartitionData { partition_index: 0 });
        let topic = message!(TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![partition],
        });
        let request = message!(DescribeQuorumRequest {
            topics: vec![topic]
        });
        let mut response = self.admin_connection(id, port).send(request).await.unwrap();
        response.topics.remove(0).partitions.remove(0)
    }

    /// Returns the quorum leader according to node `id`.
    async fn leader_as_seen_by(&self, id: usize) -> Option<usize> {
        let response = self.describe_quorum(id, 9093).await;
        let voters = response.current_voters.len();
        (voters == 3).then(|| usize::try_from(response.leader_id).unwrap())
    }

    /// Waits until all running nodes agree on the quorum leader, and returns it.
    async fn leader(&self) -> usize {
        for _ in 0..100 {
            let mut seen = Vec::new();
            for id in (1..=3).filter(|id| self.brokers[id - 1].is_some()) {
                seen.push(self.leader_as_seen_by(id).await);
            }
            if let Some(leader) = seen[0]
                && seen.iter().all(|other| *other == Some(leader))
            {
                return leader;
            }
            self.simulation.pass(Duration::from_millis(50)).await;
        }
        panic!("no quorum leader was elected");
    }

    /// Returns the id of a node other than `id`.
    fn other_than(id: usize) -> usize {
        id % 3 + 1
    }

    fn broker(&self, id: usize) -> &BrokerHandle {
        self.brokers[id - 1].as_ref().unwrap()
    }

    fn running(&self) -> impl Iterator<Item = &BrokerHandle> {
        self.brokers.iter().flatten()
    }

    fn has_topic(&self, id: usize, topic: &str) -> bool {
        self.broker(id).list_topics().contains(&topic.to_owned())
    }

    /// Creates a topic through broker `id` and waits until every running broker has it.
    async fn create_topic(&self, id: usize, name: &str) {
        // The outcome is unknown if the controller fails while the request is in flight.
        while let Err(error) = self.broker(id).create_topic(name, 3, &[]).await {
            match error {
                CreateTopicError::Exists(_) => break,
                // Sleep, because simulated time advances only while all tasks are idle.
                CreateTopicError::Undecided { .. } => self.simulation.pass(RETRY).await,
                error => panic!("{error}"),
            }
        }
        assert!(self.has_topic(id, name), "{name} on broker {id}");
        self.wait_for(name).await;
    }

    /// Waits until the topic is in the metadata of every running broker.
    async fn wait_for(&self, name: &str) {
        for _ in 0..200 {
            let mut running = (1..=3).filter(|id| self.brokers[id - 1].is_some());
            if running.all(|id| self.has_topic(id, name)) {
                return;
            }
            self.simulation.pass(CATCH_UP / 200).await;
        }
        let mut missing =
            (1..=3).filter(|id| self.brokers[id - 1].is_some() && !self.has_topic(*id, name));
        panic!("broker {:?} does not see {name}", missing.next());
    }
}

#[test]
fn three_fresh_nodes_become_one_cluster_in_which_any_broker_creates_topics() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::form(simulation).await;
        let id = cluster.broker(1).cluster_id().to_owned();
        assert!(cluster.running().all(|broker| broker.cluster_id() == id));
        for id in 1..=3 {
            cluster.create_topic(id, &format!("topic-{id}")).await;
        }
        let known = cluster.running().map(|broker| broker.image().brokers.len());
        assert_eq!(known.collect::<Vec<_>>(), [3, 3, 3]);
    });
}

#[test]
fn describe_cluster_lists_the_voters_and_client_listeners_reject_node_requests() {
    Simulation::run(2, async |simulation| {
        let cluster = Cluster::form(simulation).await;
        let leader = cluster.leader().await;
        let request = message!(DescribeClusterRequest { endpoint_type: 2 });
        let response: DescribeClusterResponse = cluster
            .admin_connection(1, 9093)
            .send(request)
            .await
            .unwrap();
        assert_eq!(response.controller_id, i32::try_from(leader).unwrap());
        let brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.broker_id, broker.host.as_str(), broker.port));
        let expected = [
            (1, "broker-1", 9093),
            (2, "broker-2", 9093),
            (3, "broker-3", 9093),
        ];
        assert_eq!(brokers.collect::<Vec<_>>(), expected);
        assert_eq!(*response.cluster_id, *cluster.broker(1).cluster_id());
        let api_key = NODE_REQUEST;
        let request = EncodedRequest {
            api_key,
            versions: (0, 0),
            bytes: 0,
            body: Box::new(|_| Ok(Vec::new())),
        };
        let refused = cluster.admin_connection(1, 9092);
        let refused = refused.send_encoded(request, Duration::from_secs(1)).await;
        assert_eq!(refused, Err(CallError::UnsupportedVersion { api_key }));
    });
}

#[test]
fn every_node_describes_the_quorum_and_rejects_malformed_node_requests() {
    Simulation::run(9, async |simulation| {
        let cluster = Cluster::form(simulation).await;
        cluster.create_topic(1, "letters").await;
        for id in 1..=3 {
            for port in [9092, 9093] {
                let response = cluster.describe_quorum(id, port).await;
                let ends = response
                    .current_voters
                    .iter()
                    .map(|voter| voter.log_end_offset);
                assert_eq!(ends.collect::<Vec<_>>(), [response.high_watermark; 3]);
            }
        }
        let malformed = [&b""[..], &[0], &[1, 255, 255], &[2, 0, 0], &[9; 100]];
        for body in malformed {
            let request = EncodedRequest {
                api_key: NODE_REQUEST,
                versions: (0, 0),
                bytes: body.len(),
                body: Box::new(move |_| Ok(vec![body.into()])),
            };
            let admin = cluster.admin_connection(1, 9093);
            let response = admin.send_encoded(request, Duration::from_secs(1)).await;
            let refused = read_node_response(response.unwrap().body).unwrap_err();
            assert_eq!(
                refused.code,
                ErrorCode::InvalidRequest,
                "{}",
                refused.reason
            );
        }
        cluster.create_topic(2, "more").await;
    });
}

#[test]
fn a_killed_quorum_leader_is_replaced_and_rejoins_as_a_follower() {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            cluster.create_topic(1, "before").await;
            let killed = cluster.leader().await;
            cluster.kill(killed).await;
            let begun = simulation.now().0;
            let other = Cluster::other_than(killed);
            cluster.create_topic(other, "meanwhile").await;
            let took = simulation.now().0 - begun;
            assert!(took < 2_500, "seed {seed}: {took} ms");
            let leader = cluster.leader().await;
            cluster.start(killed).await;
            assert!(cluster.has_topic(killed, "before") && cluster.has_topic(killed, "meanwhile"));
            assert_eq!(cluster.leader().await, leader, "seed {seed}");
            cluster.create_topic(killed, "after").await;
        });
    }
}

#[test]
fn a_request_right_after_a_controller_failure_reaches_the_new_controller() {
    for seed in 0..5 {
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            let killed = cluster.leader().await;
            cluster.kill(killed).await;
            simulation.pass(RETRY).await;
            let other = cluster.broker(Cluster::other_than(killed));
            other.create_topic("letters", 1, &[]).await.unwrap();
        });
    }
}

#[test]
fn config_changes_succeed_during_a_controlled_shutdown_of_the_controller() {
    // With the last seed, the successor's election takes long.
    for seed in seeds(5).chain([599_702_206_497]) {
        Simulation::run(seed, async |simulation| {
            let cluster = Cluster::form(simulation).await;
            cluster.create_topic(1, "letters").await;
            let leader = cluster.leader().await;
            let other = cluster.broker(Cluster::other_than(leader));
            let change = async |key| {
                for value in 1000..1060 {
                    let changed = other
                        .alter_topic("letters", &[(key, Some(&value.to_string()))])
                        .await;
                    assert!(changed.is_ok(), "seed {seed}: {changed:?}");
                }
            };
            let stopped = cluster.broker(leader).shutdown();
            let (stopped, ..) = tokio::join!(stopped, change("retention.ms"), change("segment.ms"));
            stopped.unwrap();
        });
    }
}

#[test]
fn a_node_without_a_majority_reports_no_leader() {
    // One of the three is the leader.
    for left in 1..=3 {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            for id in (1..=3).filter(|id| *id != left) {
                cluster.kill(id).await;
            }
            simulation.pass(Duration::from_secs(4)).await;
            let response = cluster.describe_quorum(left, 9092).await;
            assert_eq!(response.error_code, ErrorCode::LeaderNotAvailable.code());
        });
    }
}

#[test]
fn the_quorum_commits_again_after_it_regains_its_majority() {
    for seed in seeds(4) {
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            let leader = cluster.leader().await;
            let others: Vec<usize> = (1..=3).filter(|id| *id != leader).collect();
            for other in &others {
                let broker = cluster.brokers[other - 1].take().unwrap();
                broker.stop().await.unwrap();
            }
            simulation.pass(Duration::from_secs(1)).await;
            let refused = cluster.broker(leader).create_topic("lost", 1, &[]).await;
            assert!(refused.is_err(), "seed {seed}");
            let started = cluster.start(others[0]);
            let started = tokio::time::timeout(Duration::from_secs(20), started).await;
            assert!(started.is_ok(), "seed {seed}: the node did not rejoin");
            cluster.create_topic(others[0], "kept").await;
        });
    }
}

#[test]
fn an_isolated_leader_commits_nothing_and_catches_up_after_healing() {
    Simulation::run(4, async |simulation| {
        let cluster = Cluster::form(simulation.clone()).await;
        let cut_off = cluster.leader().await;
        for other in (1..=3).filter(|id| *id != cut_off) {
            let one = format!("broker-{cut_off}");
            let other = format!("broker-{other}");
            simulation.network().cut(&one, &other);
        }
        let other = Cluster::other_than(cut_off);
        let lost = cluster.broker(cut_off).create_topic("lost", 1, &[]);
        let kept = async {
            while cluster
                .broker(other)
                .create_topic("kept", 1, &[])
                .await
                .is_err()
            {
                simulation.pass(RETRY).await;
            }
        };
        let (lost, ()) = tokio::join!(lost, kept);
        assert!(lost.is_err() && !cluster.has_topic(cut_off, "lost"));
        assert!(!cluster.has_topic(cut_off, "kept"));
        simulation.network().heal();
        simulation.pass(Duration::from_secs(5)).await;
        assert!(cluster.has_topic(cut_off, "kept"));
        assert!((1..=3).all(|id| !cluster.has_topic(id, "lost")));
        cluster.create_topic(cut_off, "after").await;
    });
}

#[test]
fn an_isolated_leader_does_not_confirm_a_value_that_others_have_replaced() {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            let cluster = Cluster::form(simulation.clone()).await;
            let isolated = cluster.leader().await;
            let set = async |id, value| {
                let change = [("retention.ms", Some(value))];
                cluster.broker(id).alter_topic("letters", &change).await
            };
            cluster.create_topic(isolated, "letters").await;
            set(isolated, "1000").await.unwrap();
            simulation.pass(RETRY * simulation.below(100) as u32).await;
            for other in (1..=3).filter(|id| *id != isolated) {
                simulation
                    .network()
                    .cut(&format!("broker-{isolated}"), &format!("broker-{other}"));
            }
            while set(Cluster::other_than(isolated), "2000").await.is_err() {
                simulation.pass(RETRY).await;
            }
            assert!(
                set(isolated, "1000").await.is_err(),
                "seed {seed}: an outdated value was confirmed"
            );
        });
    }
}

#[test]
fn a_cluster_recovers_after_all_nodes_were_killed() {
    Simulation::run(5, async |simulation| {
        let mut cluster = Cluster::form(simulation).await;
        let id = cluster.broker(1).cluster_id().to_owned();
        cluster.create_topic(2, "letters").await;
        for node in 1..=3 {
            cluster.kill(node).await;
        }
        let begun = cluster.simulation.now().0;
        cluster.start_all().await;
        let took = cluster.simulation.now().0 - begun;
        assert!(took < 3_000, "{took} ms");
        assert!((1..=3).all(|node| cluster.has_topic(node, "letters")));
        assert!(cluster.running().all(|broker| broker.cluster_id() == id));
        cluster.create_topic(3, "more").await;
    });
}

#[test]
fn a_node_that_lost_its_disk_rejoins() {
    Simulation::run(6, async |simulation| {
        let mut cluster = Cluster::form(simulation.clone()).await;
        cluster.create_topic(1, "letters").await;
        let lost = Cluster::other_than(cluster.leader().await);
        cluster.kill(lost).await;
        cluster.nodes[lost - 1] = simulation.node(&format!("broker-{lost}"));
        cluster.start(lost).await;
        assert!(cluster.has_topic(lost, "letters"));
        simulation.pass(Duration::from_secs(5)).await;
        // The node is a voter again, so the quorum survives the loss of another one.
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        cluster.create_topic(lost, "more").await;
    });
}

#[test]
fn nodes_that_lose_their_disks_one_by_one_rejoin() {
    Simulation::run(31, async |simulation| {
        let mut cluster = Cluster::form(simulation.clone()).await;
        for id in [2, 1, 3] {
            cluster.create_topic(id, &format!("before-{id}")).await;
            cluster.kill(id).await;
            cluster.nodes[id - 1] = simulation.node(&format!("broker-{id}"));
            let started = cluster.start(id);
            let started = tokio::time::timeout(Duration::from_secs(60), started).await;
            assert!(started.is_ok(), "node {id} did not rejoin");
            // Wait for the node to catch up before the next one loses its disk.
            cluster.wait_for(&format!("before-{id}")).await;
        }
    });
}

#[test]
fn registration_is_rejected_for_a_duplicate_node_id_or_a_foreign_cluster_id() {
    Simulation::run(7, async |simulation| {
        let _cluster = Cluster::form(simulation.clone()).await;
        let refusal = |started: Result<BrokerHandle, StartError>| match started {
            Err(StartError::Registration(reason)) => reason,
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("the registration was accepted"),
        };
        let mut stranger = simulation.node("stranger");
        let same_id = refusal(stranger.start(config_on("stranger", 2)).await);
        let expected = "node.id=2 is in use by another broker; configure a unique node.id";
        assert_eq!(same_id, expected);
        // Give the node a data directory with another cluster id.
        let alone = ServerConfig::embedded(&[("node.id", "2")]).unwrap();
        let broker = stranger.start(alone).await.unwrap();
        let own = broker.cluster_id().to_owned();
        broker.stop().await.unwrap();
        let foreign_cluster = refusal(stranger.start(config_on("stranger", 2)).await);
        assert!(foreign_cluster.contains(&own), "{foreign_cluster}");
    });
}

#[test]
fn a_cluster_run_is_deterministic() {
    let run = || {
        Simulation::run(8, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            let leader = cluster.leader().await;
            cluster.kill(leader).await;
            cluster
                .create_topic(Cluster::other_than(leader), "letters")
                .await;
            cluster.start(leader).await;
            let files = cluster.nodes.iter().map(Node::files).collect::<Vec<_>>();
            (files, simulation.network().fingerprint())
        })
    };
    assert!(run() == run());
}

/// Injects one random fault into a cluster in which all nodes are running.
async fn inject_fault(cluster: &mut Cluster) {
    let simulation = cluster.simulation.clone();
    let below = |bound: u64| usize::try_from(simulation.below(bound)).unwrap();
    let node = 1 + below(3);
    let one = format!("broker-{node}");
    let other = Cluster::other_than(node);
    let other = format!("broker-{other}");
    match below(5) {
        0 => cluster.kill(node).await,
        1 => {
            cluster.nodes[node - 1].lose_power().await;
            cluster.brokers[node - 1] = None;
        }
        2 => simulation.network().cut(&one, &other),
        3 => simulation.network().cut_one_way(&one, &other),
        _ => simulation.network().reset(&one, &other),
    }
}

#[test]
fn created_topics_survive_a_series_of_single_node_faults() {
    for seed in seeds(2) {
        eprintln!("seed {seed}");
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            let mut created = Vec::new();
            for round in 0..6 {
                inject_fault(&mut cluster).await;
                for number in 0..simulation.below(6) {
                    let running: Vec<_> = cluster.running().collect();
                    let index = usize::try_from(simulation.below(running.len() as u64)).unwrap();
                    let name = format!("topic-{round}-{number}");
                    if running[index].create_topic(&name, 1, &[]).await.is_ok() {
                        created.push(name);
                    }
                }
                simulation.network().heal();
                for id in 1..=3 {
                    if cluster.brokers[id - 1].is_none() {
                        cluster.start(id).await;
                    }
                }
            }
            cluster.create_topic(1, "last").await;
            for name in &created {
                cluster.wait_for(name).await;
            }
            assert!(!created.is_empty(), "seed {seed}");
        });
    }
}
