//! Nodes that come to a cluster that is there, and go: with a vote, without one, and to one that was alone.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::broker::BrokerHandle;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::protocol::messages::add_raft_voter_request::Listener;
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
};

const THREE: &str = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";

/// A node that listens on a host of its name.
fn config(id: i32, more: &[(&str, &str)]) -> ServerConfig {
    let id = id.to_string();
    let listeners = format!("PLAINTEXT://broker-{id}:9092,CONTROLLER://broker-{id}:9093");
    let first = [("node.id", id.as_str()), ("listeners", &listeners)];
    ServerConfig::of(&[&first, more].concat()).unwrap()
}

/// A broker that does not vote, and listens for clients alone.
fn without_vote(id: i32, controllers: &str) -> ServerConfig {
    let (id, listener) = (id.to_string(), format!("PLAINTEXT://broker-{id}:9092"));
    let settings = [
        ("process.roles", "broker"),
        ("node.id", &id),
        ("listeners", &listener),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", controllers),
    ];
    ServerConfig::of(&settings).unwrap()
}

/// Whoever administers the controller on a node.
fn tool(simulation: &Simulation, id: i32) -> Connector {
    let network = Arc::new(simulation.network().host("tool"));
    let (host, options) = (format!("broker-{id}"), ConnectorOptions::default());
    Connector::start(network, &host, 9093, options, Arc::new(|| [7; 16]))
}

/// Who votes, and who only follows.
async fn members(tool: &Connector) -> (Vec<i32>, Vec<i32>) {
    let topic = message!(TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![message!(PartitionData { partition_index: 0 })],
    });
    let ask = message!(DescribeQuorumRequest {
        topics: vec![topic]
    });
    let mut told = tool.send(ask).await.unwrap();
    let told = told.topics.remove(0).partitions.remove(0);
    let ids = |replicas: Vec<_>| {
        let ids = replicas.iter();
        ids.map(
            |one: &milena_wire::protocol::messages::describe_quorum_response::ReplicaState| {
                one.replica_id
            },
        )
        .collect()
    };
    (ids(told.current_voters), ids(told.observers))
}

/// Has a node on a host of its name vote. The error is Kafka's code.
async fn add_voter(tool: &Connector, id: i32) -> i16 {
    let listener = message!(Listener {
        name: "CONTROLLER".into(),
        host: format!("broker-{id}").into(),
        port: 9093u16,
    });
    let add = message!(AddRaftVoterRequest {
        voter_id: id,
        listeners: vec![listener],
    });
    tool.send(add).await.unwrap().error_code
}

/// Has a node vote no more.
async fn remove_voter(tool: &Connector, id: i32) -> (i16, Option<String>) {
    let remove = message!(RemoveRaftVoterRequest { voter_id: id });
    let removed = tool.send(remove).await.unwrap();
    let sentence = removed.error_message.map(|sentence| sentence.to_string());
    (removed.error_code, sentence)
}

async fn wait_for(simulation: &Simulation, broker: &BrokerHandle, topic: &str) {
    while !broker.list_topics().contains(&topic.to_owned()) {
        simulation.pass(Duration::from_millis(10)).await;
    }
}

#[test]
fn a_single_node_grows_into_a_cluster_and_keeps_its_data() {
    Simulation::run(41, async |simulation| {
        let nodes = (1..=3).map(|id| simulation.node(&format!("broker-{id}")));
        let [mut one, mut two, mut three] = <[Node; 3]>::try_from(nodes.collect::<Vec<_>>())
            .unwrap_or_else(|_| panic!("three nodes"));
        let alone = ServerConfig::of(&[("listeners", "PLAINTEXT://broker-1:9092")]).unwrap();
        let broker = one.start(alone).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        broker
            .partition("letters", 0)
            .send("dear Milena")
            .await
            .unwrap();
        broker.stop().await.unwrap();

        let voters = [("controller.quorum.voters", THREE)];
        let (first, second, third) = tokio::join!(
            one.start(config(1, &voters)),
            two.start(config(2, &voters)),
            three.start(config(3, &voters)),
        );
        let (first, second, _third) = (first.unwrap(), second.unwrap(), third.unwrap());
        assert_eq!(
            first.partition("letters", 0).offsets().await.unwrap().end.0,
            1
        );
        wait_for(&simulation, &second, "letters").await;
        simulation.pass(Duration::from_secs(10)).await;
        assert_eq!(
            members(&tool(&simulation, 2)).await,
            (vec![1, 2, 3], vec![])
        );
        // The one that was there first may go.
        one.kill().await;
        while second.create_topic("more", 1, &[]).await.is_err() {
            simulation.pass(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn a_broker_without_a_vote_follows_the_metadata_and_takes_part_in_all_else() {
    Simulation::run(42, async |simulation| {
        let (mut one, mut four) = (simulation.node("broker-1"), simulation.node("broker-4"));
        let (first, other) = tokio::join!(
            one.start(config(1, &[])),
            four.start(without_vote(4, "broker-1:9093"))
        );
        let (first, other) = (first.unwrap(), other.unwrap());
        assert_eq!(first.cluster_id(), other.cluster_id());
        first.create_topic("letters", 1, &[]).await.unwrap();
        wait_for(&simulation, &other, "letters").await;
        other.create_topic("more", 1, &[]).await.unwrap();
        wait_for(&simulation, &first, "more").await;
        assert_eq!(members(&tool(&simulation, 1)).await, (vec![1], vec![4]));
        four.kill().await;
        first.create_topic("meanwhile", 1, &[]).await.unwrap();
        let other = four.start(without_vote(4, "broker-1:9093")).await.unwrap();
        wait_for(&simulation, &other, "meanwhile").await;
    });
}

#[test]
fn controllers_alone_decide_for_brokers_alone() {
    Simulation::run(43, async |simulation| {
        let nodes = (1..=4).map(|id| simulation.node(&format!("broker-{id}")));
        let [mut one, mut two, mut three, mut four] =
            <[Node; 4]>::try_from(nodes.collect::<Vec<_>>())
                .unwrap_or_else(|_| panic!("four nodes"));
        let controller = |id: i32| {
            let listener = format!("CONTROLLER://broker-{id}:9093");
            ServerConfig::of(&[
                ("process.roles", "controller"),
                ("node.id", &id.to_string()),
                ("listeners", &listener),
                ("controller.quorum.voters", THREE),
            ])
        };
        let started = tokio::join!(
            one.start(controller(1).unwrap()),
            two.start(controller(2).unwrap()),
            three.start(controller(3).unwrap()),
            four.start(without_vote(4, "broker-2:9093,broker-3:9093")),
        );
        let broker = started.3.unwrap();
        let controllers = [started.0.unwrap(), started.1.unwrap(), started.2.unwrap()];
        broker.create_topic("letters", 1, &[]).await.unwrap();
        broker
            .partition("letters", 0)
            .send("dear Milena")
            .await
            .unwrap();
        assert_eq!(broker.image().brokers.len(), 1);
        for controller in controllers {
            controller.stop().await.unwrap();
        }
    });
}

#[test]
fn a_controller_is_made_a_voter_and_removed_by_hand() {
    Simulation::run(44, async |simulation| {
        let (mut one, mut two) = (simulation.node("broker-1"), simulation.node("broker-2"));
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let (_first, _second) = (first.unwrap(), second.unwrap());
        let tool = tool(&simulation, 2);
        assert_eq!(members(&tool).await, (vec![1], vec![2]));
        assert_eq!(add_voter(&tool, 2).await, 0);
        assert_eq!(members(&tool).await, (vec![1, 2], vec![]));
        assert_eq!(add_voter(&tool, 2).await, 126);
        assert_eq!(remove_voter(&tool, 2).await, (0, None));
        assert_eq!(members(&tool).await, (vec![1], vec![2]));
        assert_eq!(remove_voter(&tool, 2).await.0, 127);
    });
}

#[test]
fn a_controller_that_is_down_gets_no_vote() {
    Simulation::run(45, async |simulation| {
        let (mut one, mut two) = (simulation.node("broker-1"), simulation.node("broker-2"));
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let (first, _second) = (first.unwrap(), second.unwrap());
        two.kill().await;
        simulation.pass(Duration::from_secs(2)).await;
        let tool = tool(&simulation, 1);
        assert_eq!(add_voter(&tool, 2).await, 7);
        assert_eq!(members(&tool).await, (vec![1], vec![2]));
        first.create_topic("letters", 1, &[]).await.unwrap();
    });
}

#[test]
fn two_voters_become_one_again_whichever_goes() {
    for gone in [1, 2] {
        Simulation::run(46, async |simulation| {
            let nodes = [1, 2].map(|id| simulation.node(&format!("broker-{id}")));
            let [mut one, mut two] = nodes;
            let voters = [(
                "controller.quorum.voters",
                "1@broker-1:9093,2@broker-2:9093",
            )];
            let started =
                tokio::join!(one.start(config(1, &voters)), two.start(config(2, &voters)));
            let (_first, _second) = (started.0.unwrap(), started.1.unwrap());
            let stays = 3 - gone;
            let tool = tool(&simulation, stays);
            assert_eq!(remove_voter(&tool, gone).await, (0, None));
            // It runs, and its configuration would have it vote.
            simulation.pass(Duration::from_secs(10)).await;
            assert_eq!(members(&tool).await, (vec![stays], vec![gone]));
            one.kill().await;
            two.kill().await;
            let node = if stays == 1 { &mut one } else { &mut two };
            let broker = node.start(config(stays, &voters)).await.unwrap();
            broker.create_topic("letters", 1, &[]).await.unwrap();
        });
    }
}

#[test]
fn one_of_two_voters_is_not_removed_without_the_other() {
    Simulation::run(47, async |simulation| {
        let (mut one, mut two) = (simulation.node("broker-1"), simulation.node("broker-2"));
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let (_first, _second) = (first.unwrap(), second.unwrap());
        let tool = tool(&simulation, 1);
        assert_eq!(add_voter(&tool, 2).await, 0);
        two.kill().await;
        simulation.pass(Duration::from_secs(2)).await;
        let expected = "two voters decide only together, and one does not answer; start it, and remove node 2 while both run";
        assert_eq!(
            remove_voter(&tool, 2).await,
            (42, Some(expected.to_owned()))
        );
    });
}

#[test]
fn a_controller_may_move_to_another_address_while_others_run() {
    Simulation::run(48, async |simulation| {
        let (mut one, mut two) = (simulation.node("broker-1"), simulation.node("broker-2"));
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let (_first, _second) = (first.unwrap(), second.unwrap());
        one.kill().await;
        let listeners = "PLAINTEXT://broker-1:9092,CONTROLLER://broker-1:9094";
        let moved = config(1, &[("listeners", listeners)]);
        let first = one.start(moved).await.unwrap();
        simulation.pass(Duration::from_secs(30)).await;
        let alive = first.image().alive_brokers().count();
        assert_eq!(alive, 2, "both are heard");
    });
}

#[test]
fn a_node_that_lost_its_disk_and_names_nobody_does_not_go_on_as_another_cluster() {
    Simulation::run(49, async |simulation| {
        let (mut one, mut two) = (simulation.node("broker-1"), simulation.node("broker-2"));
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let (_first, second) = (first.unwrap(), second.unwrap());
        let cluster = second.cluster_id().to_owned();
        one.kill().await;
        let mut one = simulation.node("broker-1");
        let reason = match one.start(config(1, &joins)).await {
            Ok(broker) => {
                let failed = tokio::time::timeout(Duration::from_secs(60), broker.failed());
                failed.await.expect("it ends").to_string()
            }
            Err(error) => error.to_string(),
        };
        let expected = format!("knows node.id=1 as a member of cluster {cluster}");
        assert!(reason.contains(&expected), "{reason}");
    });
}

#[test]
fn a_controller_goes_on_as_a_broker_alone_once_it_is_no_voter() {
    Simulation::run(50, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = &mut nodes;
        let voters = [("controller.quorum.voters", THREE)];
        let started = tokio::join!(
            one.start(config(1, &voters)),
            two.start(config(2, &voters)),
            three.start(config(3, &voters)),
        );
        let _brokers = [started.0, started.1, started.2].map(Result::unwrap);
        let tool = tool(&simulation, 1);
        let as_broker = three.start(without_vote(3, "broker-1:9093,broker-2:9093"));
        let as_broker = tokio::time::timeout(Duration::from_secs(60), as_broker);
        let (broker, removed) = tokio::join!(as_broker, async {
            simulation.pass(Duration::from_secs(10)).await;
            remove_voter(&tool, 3).await
        });
        assert_eq!(removed, (0, None));
        let broker = broker.expect("it is let in").unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(10)).await;
        assert_eq!(members(&tool).await, (vec![1, 2], vec![3]));
    });
}

#[test]
fn voters_that_have_all_moved_find_each_other_at_their_bootstrap_servers() {
    Simulation::run(51, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        for port in [9093, 9094] {
            let servers = format!("broker-1:{port},broker-2:{port},broker-3:{port}");
            let config = |id: i32| {
                let listeners =
                    format!("PLAINTEXT://broker-{id}:9092,CONTROLLER://broker-{id}:{port}");
                let servers = ("controller.quorum.bootstrap.servers", servers.as_str());
                config(id, &[("listeners", &listeners), servers])
            };
            let [one, two, three] = &mut nodes;
            let started = async {
                tokio::join!(
                    one.start(config(1)),
                    two.start(config(2)),
                    three.start(config(3))
                )
            };
            let started = tokio::time::timeout(Duration::from_secs(60), started).await;
            let started = started.expect("they find each other");
            let brokers = [started.0, started.1, started.2].map(Result::unwrap);
            let topic = format!("at-{port}");
            brokers[0].create_topic(&topic, 1, &[]).await.unwrap();
            for node in &mut nodes {
                node.kill().await;
            }
        }
    });
}
