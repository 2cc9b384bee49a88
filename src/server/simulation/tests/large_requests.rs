//! Tests of admin requests that are too large for the controller to process in one step.

use super::cluster::start_three;
use super::reassignment::admin;
use super::*;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::AlterPartitionReassignmentsRequest;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};

#[test]
fn a_large_reassignment_is_committed_in_several_entries_and_answered_in_order() {
    const PARTITIONS: i32 = 4_000;
    const TOPICS: [&str; 3] = ["a", "b", "c"];
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let brokers = start_three(&mut nodes, &[]).await;
        for name in TOPICS {
            brokers[2].create_topic(name, 2, &[]).await.unwrap();
        }
        // With this target down, the reassignments write nothing after their first records.
        nodes[0].kill().await;
        simulation.pass(Duration::from_secs(5)).await;
        let before = brokers[2].image().version;
        let partition = |index| {
            message!(ReassignablePartition {
                partition_index: index,
                replicas: Some(vec![1]),
            })
        };
        let topic = |name: &str| {
            message!(ReassignableTopic {
                name: name.into(),
                partitions: (0..PARTITIONS).map(partition).collect(),
            })
        };
        let request = message!(AlterPartitionReassignmentsRequest {
            timeout_ms: 30_000,
            allow_replication_factor_change: true,
            topics: TOPICS.map(topic).into(),
        });
        let response = admin(&simulation).send(request).await.unwrap();

        let image = brokers[2].image();
        assert!(image.version >= before + 3, "{before}, {}", image.version);
        assert_eq!(response.responses.len(), TOPICS.len());
        for topic in &response.responses {
            assert_eq!(topic.partitions.len(), PARTITIONS as usize);
            for result in &topic.partitions {
                let expected = match result.partition_index {
                    0 | 1 => ErrorCode::None,
                    _ => ErrorCode::UnknownTopicOrPartition,
                };
                assert_eq!(result.error_code, expected.code());
            }
            let partitions = &image.topic(&topic.name).unwrap().partitions;
            assert!(partitions.iter().all(|it| it.replicas[0] == BrokerId(1)));
        }
    });
}
