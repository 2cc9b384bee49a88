//! Tests of partition reassignment under a running producer.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use super::cluster::config_with;
use super::*;
use crate::broker::{AppendError, BrokerHandle};
use crate::simulation::Node;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic,
};
use milena_wire::protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, ListPartitionReassignmentsRequest,
};

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("min.insync.replicas", "2"),
        ("log.segment.delete.delay.ms", "1000"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

pub(super) fn admin(simulation: &Simulation) -> Connector {
    connect(simulation, "broker-3")
}

pub(super) fn connect(simulation: &Simulation, broker: &str) -> Connector {
    let network = Arc::new(simulation.network().host("admin"));
    let options = ConnectorOptions::default();
    Connector::start(network, broker, 9092, options, Arc::new(|| [7; 16]))
}

/// Creates `letters` with one partition on these brokers.
pub(super) async fn create(admin: &Connector, replicas: &[i32]) {
    create_named(admin, "letters", replicas).await;
}

/// Creates a topic with one partition on these brokers.
pub(super) async fn create_named(admin: &Connector, name: &str, replicas: &[i32]) {
    let partition = message!(CreatableReplicaAssignment {
        partition_index: 0,
        broker_ids: replicas.to_vec(),
    });
    let topic = message!(CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![partition],
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let response = admin.send(request).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0);
}

/// Reassigns `letters` to `replicas` and waits for the reassignment to complete.
pub(super) async fn move_to(simulation: &Simulation, admin: &Connector, replicas: &[i32]) {
    let partition = message!(ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
    });
    let topic = message!(ReassignableTopic {
        name: "letters".into(),
        partitions: vec![partition],
    });
    let request = message!(AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let response = admin.send(request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    for _ in 0..100 {
        let request = ListPartitionReassignmentsRequest::default();
        let response = admin.send(request).await.unwrap();
        if response.topics.is_empty() {
            return;
        }
        simulation.pass(Duration::from_millis(100)).await;
    }
    panic!("the reassignment did not complete");
}

/// Produces numbers with `acks=all` until `done` is set. Returns the acknowledged ones.
async fn write(simulation: &Simulation, brokers: &[BrokerHandle], done: &Cell<bool>) -> Vec<u64> {
    let written = RefCell::new(Vec::new());
    let mut number = 0;
    while !done.get() {
        for broker in brokers {
            let letters = broker.partition("letters", 0);
            match letters.send(number.to_string()).await {
                Ok(_) => written.borrow_mut().push(number),
                // Another broker is the leader, or the outcome is unknown.
                Err(AppendError::NotHere(..) | AppendError::Undecided) => {}
                Err(error) => panic!("{number}: {error}"),
            }
        }
        number += 1;
        simulation.pass(Duration::from_millis(20)).await;
    }
    written.into_inner()
}

fn has_files(node: &Node) -> bool {
    let files = node.files();
    files
        .keys()
        .map(|path| path.to_string_lossy())
        .any(|path| path.contains("/letters-0"))
}

#[test]
fn a_reassignment_under_load_loses_no_acknowledged_record() {
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = &mut nodes;
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let brokers = [started.0, started.1, started.2].map(Result::unwrap);
        let admin = admin(&simulation);
        create(&admin, &[1, 2]).await;
        let done = Cell::new(false);
        let moves = async {
            simulation.pass(Duration::from_secs(2)).await;
            assert!(has_files(&nodes[0]) && !has_files(&nodes[2]));
            move_to(&simulation, &admin, &[2, 3]).await;
            simulation.pass(Duration::from_secs(2)).await;
            done.set(true);
        };
        let (written, ()) = tokio::join!(write(&simulation, &brokers, &done), moves);
        let image = brokers[0].image();
        let partition = &image.topic("letters").unwrap().partitions[0];
        let replicas: Vec<i32> = partition.replicas.iter().map(|id| id.0).collect();
        assert_eq!((replicas, partition.isr.len()), (vec![2, 3], 2));
        assert!(written.len() > 100, "{}", written.len());
        let leader = &brokers[usize::try_from(partition.leader.0).unwrap() - 1];
        let mut stream = leader.partition("letters", 0).stream(Offset::ZERO);
        for number in written {
            // Skip the records whose outcome was unknown.
            let text = Some(number.to_string().into());
            while stream.next().await.unwrap().unwrap().value != text {}
        }
        simulation.pass(Duration::from_secs(10)).await;
        assert!(!has_files(&nodes[0]), "the old replica was not deleted");
        assert!(has_files(&nodes[2]));
    });
}
