//! Tests of voters and observers that join or leave a running cluster, or a single node.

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

/// Returns the configuration of a combined broker and controller on `broker-{id}`.
fn config(id: i32, more: &[(&str, &str)]) -> ServerConfig {
    let id = id.to_string();
    let listeners = format!("PLAINTEXT://broker-{id}:9092,CONTROLLER://broker-{id}:9093");
    let first = [("node.id", id.as_str()), ("listeners", &listeners)];
    ServerConfig::of(&[&first, more].concat()).unwrap()
}

/// Returns the configuration of a broker-only node, which has no controller listener.
fn broker_only_config(id: i32, controllers: &str) -> ServerConfig {
    let listener = format!("PLAINTEXT://broker-{id}:9092");
    let id = id.to_string();
    let settings = [
        ("process.roles", "broker"),
        ("node.id", &id),
        ("listeners", &listener),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", controllers),
    ];
    ServerConfig::of(&settings).unwrap()
}

/// Connects to the controller listener of node `id`, as an admin tool would.
fn admin(simulation: &Simulation, id: i32) -> Connector {
    let network = Arc::new(simulation.network().host("tool"));
    let host = format!("broker-{id}");
    let options = ConnectorOptions::default();
    Connector::start(network, &host, 9093, options, Arc::new(|| [7; 16]))
}

/// Returns the ids of the voters and of the observers.
async fn members(admin: &Connector) -> (Vec<i32>, Vec<i32>) {
    let topic = message!(TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![message!(PartitionData { partition_index: 0 })],
    });
    let request = message!(DescribeQuorumRequest {
        topics: vec![topic]
    });
    let mut response = admin.send(request).await.unwrap();
    let response = response.topics.remove(0).partitions.remove(0);
    let ids =
        |replicas: Vec<_>| {
            replicas.iter().map(
            |one: &milena_wire::protocol::messages::describe_quorum_response::ReplicaState| {
                one.replica_id
            },
        )
        .collect()
        };
    (ids(response.current_voters), ids(response.observers))
}

/// Adds node `id` as a voter and returns the error code.
async fn add_voter(admin: &Connector, id: i32) -> i16 {
    let listener = message!(Listener {
        name: "CONTROLLER".into(),
        host: format!("broker-{id}").into(),
        port: 9093u16,
    });
    let add = message!(AddRaftVoterRequest {
        voter_id: id,
        listeners: vec![listener],
    });
    admin.send(add).await.unwrap().error_code
}

/// Removes node `id` from the voters and returns the error code and message.
async fn remove_voter(admin: &Connector, id: i32) -> (i16, Option<String>) {
    let remove = message!(RemoveRaftVoterRequest { voter_id: id });
    let removed = admin.send(remove).await.unwrap();
    let error_message = removed
        .error_message
        .map(|error_message| error_message.to_string());
    (removed.error_code, error_message)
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
        let first = first.unwrap();
        let second = second.unwrap();
        let _third = third.unwrap();
        assert_eq!(
            first.partition("letters", 0).offsets().await.unwrap().end.0,
            1
        );
        wait_for(&simulation, &second, "letters").await;
        simulation.pass(Duration::from_secs(10)).await;
        assert_eq!(
            members(&admin(&simulation, 2)).await,
            (vec![1, 2, 3], vec![])
        );
        // The cluster survives the loss of the original node.
        one.kill().await;
        while second.create_topic("more", 1, &[]).await.is_err() {
            simulation.pass(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn an_observer_follows_the_metadata_and_forwards_changes() {
    Simulation::run(42, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut four = simulation.node("broker-4");
        let (first, other) = tokio::join!(
            one.start(config(1, &[])),
            four.start(broker_only_config(4, "broker-1:9093"))
        );
        let first = first.unwrap();
        let other = other.unwrap();
        assert_eq!(first.cluster_id(), other.cluster_id());
        first.create_topic("letters", 1, &[]).await.unwrap();
        wait_for(&simulation, &other, "letters").await;
        other.create_topic("more", 1, &[]).await.unwrap();
        wait_for(&simulation, &first, "more").await;
        assert_eq!(members(&admin(&simulation, 1)).await, (vec![1], vec![4]));
        four.kill().await;
        first.create_topic("meanwhile", 1, &[]).await.unwrap();
        let other = four
            .start(broker_only_config(4, "broker-1:9093"))
            .await
            .unwrap();
        wait_for(&simulation, &other, "meanwhile").await;
    });
}

#[test]
fn dedicated_controllers_serve_a_broker_only_node() {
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
            four.start(broker_only_config(4, "broker-2:9093,broker-3:9093")),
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
fn a_controller_can_be_added_to_and_removed_from_the_voters() {
    Simulation::run(44, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut two = simulation.node("broker-2");
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let _first = first.unwrap();
        let _second = second.unwrap();
        let admin = admin(&simulation, 2);
        assert_eq!(members(&admin).await, (vec![1], vec![2]));
        assert_eq!(add_voter(&admin, 2).await, 0);
        assert_eq!(members(&admin).await, (vec![1, 2], vec![]));
        assert_eq!(add_voter(&admin, 2).await, 126);
        assert_eq!(remove_voter(&admin, 2).await, (0, None));
        assert_eq!(members(&admin).await, (vec![1], vec![2]));
        assert_eq!(remove_voter(&admin, 2).await.0, 127);
    });
}

#[test]
fn a_controller_that_is_down_cannot_be_added_as_a_voter() {
    Simulation::run(45, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut two = simulation.node("broker-2");
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let first = first.unwrap();
        let _second = second.unwrap();
        two.kill().await;
        simulation.pass(Duration::from_secs(2)).await;
        let admin = admin(&simulation, 1);
        assert_eq!(add_voter(&admin, 2).await, 7);
        assert_eq!(members(&admin).await, (vec![1], vec![2]));
        first.create_topic("letters", 1, &[]).await.unwrap();
    });
}

#[test]
fn either_of_two_voters_can_be_removed() {
    for removed in [1, 2] {
        Simulation::run(46, async |simulation| {
            let nodes = [1, 2].map(|id| simulation.node(&format!("broker-{id}")));
            let [mut one, mut two] = nodes;
            let voters = [(
                "controller.quorum.voters",
                "1@broker-1:9093,2@broker-2:9093",
            )];
            let started =
                tokio::join!(one.start(config(1, &voters)), two.start(config(2, &voters)));
            let _first = started.0.unwrap();
            let _second = started.1.unwrap();
            let remaining = 3 - removed;
            let admin = admin(&simulation, remaining);
            assert_eq!(remove_voter(&admin, removed).await, (0, None));
            // The removed node is still running and still lists itself as a voter.
            simulation.pass(Duration::from_secs(10)).await;
            assert_eq!(members(&admin).await, (vec![remaining], vec![removed]));
            one.kill().await;
            two.kill().await;
            let node = if remaining == 1 { &mut one } else { &mut two };
            let broker = node.start(config(remaining, &voters)).await.unwrap();
            broker.create_topic("letters", 1, &[]).await.unwrap();
        });
    }
}

#[test]
fn removing_one_of_two_voters_requires_both_to_be_up() {
    Simulation::run(47, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut two = simulation.node("broker-2");
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let _first = first.unwrap();
        let _second = second.unwrap();
        let admin = admin(&simulation, 1);
        assert_eq!(add_voter(&admin, 2).await, 0);
        two.kill().await;
        simulation.pass(Duration::from_secs(2)).await;
        let expected = "a quorum of two needs both voters, and one is not responding; start it, then remove node 2 while both are running";
        assert_eq!(
            remove_voter(&admin, 2).await,
            (42, Some(expected.to_owned()))
        );
    });
}

#[test]
fn a_controller_may_move_to_another_address_while_others_run() {
    Simulation::run(48, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut two = simulation.node("broker-2");
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let _first = first.unwrap();
        let _second = second.unwrap();
        one.kill().await;
        let listeners = "PLAINTEXT://broker-1:9092,CONTROLLER://broker-1:9094";
        let moved = config(1, &[("listeners", listeners)]);
        let first = one.start(moved).await.unwrap();
        simulation.pass(Duration::from_secs(30)).await;
        let alive = first.image().alive_brokers().count();
        assert_eq!(alive, 2, "both brokers are unfenced");
    });
}

#[test]
fn a_wiped_node_without_other_bootstrap_servers_does_not_run_a_second_cluster() {
    Simulation::run(49, async |simulation| {
        let mut one = simulation.node("broker-1");
        let mut two = simulation.node("broker-2");
        let joins = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let (first, second) =
            tokio::join!(one.start(config(1, &joins)), two.start(config(2, &joins)));
        let _first = first.unwrap();
        let second = second.unwrap();
        let cluster = second.cluster_id().to_owned();
        one.kill().await;
        let mut one = simulation.node("broker-1");
        let reason = match one.start(config(1, &joins)).await {
            Ok(broker) => tokio::time::timeout(Duration::from_secs(60), broker.failed())
                .await
                .expect("the node exits")
                .to_string(),
            Err(error) => error.to_string(),
        };
        let expected = format!("knows node.id=1 as a member of cluster {cluster}");
        assert!(reason.contains(&expected), "{reason}");
    });
}

#[test]
fn a_removed_voter_can_restart_as_a_broker_only_node() {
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
        let admin = admin(&simulation, 1);
        let as_broker = three.start(broker_only_config(3, "broker-1:9093,broker-2:9093"));
        let as_broker = tokio::time::timeout(Duration::from_secs(60), as_broker);
        let (broker, removed) = tokio::join!(as_broker, async {
            simulation.pass(Duration::from_secs(10)).await;
            remove_voter(&admin, 3).await
        });
        assert_eq!(removed, (0, None));
        let broker = broker.expect("the broker starts").unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(10)).await;
        assert_eq!(members(&admin).await, (vec![1, 2], vec![3]));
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
            let started = tokio::time::timeout(Duration::from_secs(60), started)
                .await
                .expect("the voters find each other");
            let brokers = [started.0, started.1, started.2].map(Result::unwrap);
            let topic = format!("at-{port}");
            brokers[0].create_topic(&topic, 1, &[]).await.unwrap();
            for node in &mut nodes {
                node.kill().await;
            }
        }
    });
}
