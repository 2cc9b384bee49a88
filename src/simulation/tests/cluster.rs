//! Three nodes that are one cluster, with one replica of each partition.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::broker::{BrokerHandle, CreateTopicError, StartError};
use crate::simulation::Node;
use milena_api::controller_listener::{NODE_REQUEST, read_answer};
use milena_net::connector::{CallError, Connector, ConnectorOptions, EncodedRequest};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
    describe_quorum_response,
};

const VOTERS: &str = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";

/// How long until a client asks once more.
const RETRY: Duration = Duration::from_millis(20);
/// How long a broker may take to see what is committed, be it that its links were just healed.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The configuration of a node that runs on `host`.
fn config_on(host: &str, id: usize) -> ServerConfig {
    config_with(host, id, &[])
}

/// The same with more settings.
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
    assert!(!notices.contains("does nothing"), "{notices}");
    config
}

/// Starts the brokers 1 to 3 together, with more settings.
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
        let nodes = (1..=3).map(|id| simulation.node(&format!("broker-{id}")));
        let nodes = nodes.collect();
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

    /// Somebody who asks the controller listener of a node.
    fn tool(&self, id: usize, port: u16) -> Connector {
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
        let ask = message!(DescribeQuorumRequest {
            topics: vec![topic]
        });
        let mut told = self.tool(id, port).send(ask).await.unwrap();
        told.topics.remove(0).partitions.remove(0)
    }

    /// Who leads the quorum, as this node tells.
    async fn leader_as_seen_by(&self, id: usize) -> Option<usize> {
        let told = self.describe_quorum(id, 9093).await;
        let voters = told.current_voters.len();
        (voters == 3).then(|| usize::try_from(told.leader_id).unwrap())
    }

    /// The leader that all of them know; waits until they do.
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
        panic!("nobody leads");
    }

    /// Another node than this one.
    fn other_than(id: usize) -> usize {
        id % 3 + 1
    }

    fn broker(&self, id: usize) -> &BrokerHandle {
        self.brokers[id - 1].as_ref().unwrap()
    }

    fn running(&self) -> impl Iterator<Item = &BrokerHandle> {
        self.brokers.iter().flatten()
    }

    fn sees(&self, id: usize, topic: &str) -> bool {
        self.broker(id).list_topics().contains(&topic.to_owned())
    }

    /// Creates a topic on one broker, which answers when it sees it; the others do soon.
    async fn create_topic(&self, id: usize, name: &str) {
        // Who was asked when the leader went away does not know.
        while let Err(error) = self.broker(id).create_topic(name, 3, &[]).await {
            match error {
                CreateTopicError::Exists(_) => break,
                // Time passes only when nobody has anything to do.
                CreateTopicError::Undecided { .. } => self.simulation.pass(RETRY).await,
                error => panic!("{error}"),
            }
        }
        assert!(self.sees(id, name), "{name} on broker {id}");
        self.wait_for(name).await;
    }

    /// Waits until every broker that runs sees a topic.
    async fn wait_for(&self, name: &str) {
        for _ in 0..200 {
            let mut running = (1..=3).filter(|id| self.brokers[id - 1].is_some());
            if running.all(|id| self.sees(id, name)) {
                return;
            }
            self.simulation.pass(CATCH_UP / 200).await;
        }
        let mut missing =
            (1..=3).filter(|id| self.brokers[id - 1].is_some() && !self.sees(*id, name));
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
fn a_controller_tells_tools_who_votes_and_clients_never_see_how_nodes_talk() {
    Simulation::run(2, async |simulation| {
        let cluster = Cluster::form(simulation).await;
        let leader = cluster.leader().await;
        let ask = message!(DescribeClusterRequest { endpoint_type: 2 });
        let told: DescribeClusterResponse = cluster.tool(1, 9093).send(ask).await.unwrap();
        assert_eq!(told.controller_id, i32::try_from(leader).unwrap());
        let brokers = told.brokers.iter();
        let brokers = brokers.map(|broker| (broker.broker_id, broker.host.as_str(), broker.port));
        let expected = [
            (1, "broker-1", 9093),
            (2, "broker-2", 9093),
            (3, "broker-3", 9093),
        ];
        assert_eq!(brokers.collect::<Vec<_>>(), expected);
        assert_eq!(*told.cluster_id, *cluster.broker(1).cluster_id());
        let api_key = NODE_REQUEST;
        let ask = EncodedRequest {
            api_key,
            versions: (0, 0),
            bytes: 0,
            body: Box::new(|_| Ok(Vec::new())),
        };
        let refused = cluster.tool(1, 9092);
        let refused = refused.send_encoded(ask, Duration::from_secs(1)).await;
        assert_eq!(refused, Err(CallError::UnsupportedVersion { api_key }));
    });
}

#[test]
fn every_node_tells_how_far_the_voters_are_and_nonsense_changes_nothing() {
    Simulation::run(9, async |simulation| {
        let cluster = Cluster::form(simulation).await;
        cluster.create_topic(1, "letters").await;
        for id in 1..=3 {
            for port in [9092, 9093] {
                let told = cluster.describe_quorum(id, port).await;
                let ends = told.current_voters.iter().map(|voter| voter.log_end_offset);
                assert_eq!(ends.collect::<Vec<_>>(), [told.high_watermark; 3]);
            }
        }
        let nonsense = [&b""[..], &[0], &[1, 255, 255], &[2, 0, 0], &[9; 100]];
        for body in nonsense {
            let ask = EncodedRequest {
                api_key: NODE_REQUEST,
                versions: (0, 0),
                bytes: body.len(),
                body: Box::new(move |_| Ok(vec![body.into()])),
            };
            let tool = cluster.tool(1, 9093);
            let told = tool.send_encoded(ask, Duration::from_secs(1)).await;
            let refused = read_answer(told.unwrap().body).unwrap_err();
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
fn when_the_leader_is_killed_another_one_leads_and_it_comes_back_as_a_follower() {
    for seed in 0..number("MILENA_SEEDS", 2) {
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
            assert!(cluster.sees(killed, "before") && cluster.sees(killed, "meanwhile"));
            assert_eq!(cluster.leader().await, leader, "seed {seed}");
            cluster.create_topic(killed, "after").await;
        });
    }
}

#[test]
fn what_is_asked_just_after_the_controller_has_died_goes_to_the_next_one() {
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
fn no_change_fails_because_the_controller_is_stopped() {
    for seed in 0..number("MILENA_SEEDS", 5) {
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
fn a_node_without_a_majority_names_no_leader() {
    // One of the three is the leader.
    for left in 1..=3 {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            for id in (1..=3).filter(|id| *id != left) {
                cluster.kill(id).await;
            }
            simulation.pass(Duration::from_secs(4)).await;
            let told = cluster.describe_quorum(left, 9092).await;
            assert_eq!(told.error_code, ErrorCode::LeaderNotAvailable.code());
        });
    }
}

#[test]
fn a_leader_that_was_without_a_majority_for_a_while_decides_again() {
    for seed in 0..number("MILENA_SEEDS", 4) {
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
            assert!(started.is_ok(), "seed {seed}: it is not let in");
            cluster.create_topic(others[0], "kept").await;
        });
    }
}

#[test]
fn a_broker_that_is_cut_off_changes_nothing_and_catches_up_when_the_links_are_healed() {
    Simulation::run(4, async |simulation| {
        let cluster = Cluster::form(simulation.clone()).await;
        let cut_off = cluster.leader().await;
        for other in (1..=3).filter(|id| *id != cut_off) {
            let (one, other) = (format!("broker-{cut_off}"), format!("broker-{other}"));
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
        assert!(lost.is_err() && !cluster.sees(cut_off, "lost"));
        assert!(!cluster.sees(cut_off, "kept"));
        simulation.network().heal();
        simulation.pass(Duration::from_secs(5)).await;
        assert!(cluster.sees(cut_off, "kept"));
        assert!((1..=3).all(|id| !cluster.sees(id, "lost")));
        cluster.create_topic(cut_off, "after").await;
    });
}

#[test]
fn a_cluster_is_there_again_after_all_of_it_was_killed() {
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
        assert!((1..=3).all(|node| cluster.sees(node, "letters")));
        assert!(cluster.running().all(|broker| broker.cluster_id() == id));
        cluster.create_topic(3, "more").await;
    });
}

#[test]
fn a_node_that_lost_its_disk_is_let_in_again() {
    Simulation::run(6, async |simulation| {
        let mut cluster = Cluster::form(simulation.clone()).await;
        cluster.create_topic(1, "letters").await;
        let lost = Cluster::other_than(cluster.leader().await);
        cluster.kill(lost).await;
        cluster.nodes[lost - 1] = simulation.node(&format!("broker-{lost}"));
        cluster.start(lost).await;
        assert!(cluster.sees(lost, "letters"));
        simulation.pass(Duration::from_secs(5)).await;
        // It votes again: one of the others may go.
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        cluster.create_topic(lost, "more").await;
    });
}

#[test]
fn nodes_that_lose_their_disks_one_after_the_other_are_let_in_again() {
    Simulation::run(31, async |simulation| {
        let mut cluster = Cluster::form(simulation.clone()).await;
        for id in [2, 1, 3] {
            cluster.create_topic(id, &format!("before-{id}")).await;
            cluster.kill(id).await;
            cluster.nodes[id - 1] = simulation.node(&format!("broker-{id}"));
            let started = cluster.start(id);
            let started = tokio::time::timeout(Duration::from_secs(60), started).await;
            assert!(started.is_ok(), "{id} is not let in");
            // It votes again: the next one may lose its own.
            cluster.wait_for(&format!("before-{id}")).await;
        }
    });
}

#[test]
fn a_stranger_is_told_why_it_is_one() {
    Simulation::run(7, async |simulation| {
        let _cluster = Cluster::form(simulation.clone()).await;
        let refusal = |started: Result<BrokerHandle, StartError>| match started {
            Err(StartError::Registration(reason)) => reason,
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("it is let in"),
        };
        let mut stranger = simulation.node("stranger");
        let same_id = refusal(stranger.start(config_on("stranger", 2)).await);
        let expected = "node.id=2 is in use by another broker; give this one its own";
        assert_eq!(same_id, expected);
        // It was a cluster of its own before.
        let alone = ServerConfig::embedded(&[("node.id", "2")]).unwrap();
        let broker = stranger.start(alone).await.unwrap();
        let own = broker.cluster_id().to_owned();
        broker.stop().await.unwrap();
        let of_another = refusal(stranger.start(config_on("stranger", 2)).await);
        assert!(of_another.contains(&own), "{of_another}");
    });
}

#[test]
fn a_cluster_runs_the_same_way_again() {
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

/// Does something that may fail to a cluster of which all nodes run.
async fn disturb(cluster: &mut Cluster) {
    let simulation = cluster.simulation.clone();
    let below = |bound: u64| usize::try_from(simulation.below(bound)).unwrap();
    let node = 1 + below(3);
    let (one, other) = (format!("broker-{node}"), Cluster::other_than(node));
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
fn a_topic_that_was_created_is_there_whatever_happens_to_one_node_after_another() {
    let from = number("MILENA_SEED_FROM", 0);
    for seed in from..from + number("MILENA_SEEDS", 2) {
        eprintln!("seed {seed}");
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::form(simulation.clone()).await;
            let mut created = Vec::new();
            for round in 0..6 {
                disturb(&mut cluster).await;
                for number in 0..simulation.below(6) {
                    let running: Vec<_> = cluster.running().collect();
                    let asked = usize::try_from(simulation.below(running.len() as u64)).unwrap();
                    let name = format!("topic-{round}-{number}");
                    if running[asked].create_topic(&name, 1, &[]).await.is_ok() {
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
