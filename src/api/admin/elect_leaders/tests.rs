//! Tests of ElectLeaders and AlterPartitionReassignments. The expected responses were recorded from
//! Kafka 4.4.0.

use crate::tests::fixture::Fixture;
use milena_wire::message;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::elect_leaders_request::TopicPartitions;
use milena_wire::protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

fn elect(fixture: &Fixture, version: i16, election_type: i8, all: bool) -> (i16, Vec<Vec<i16>>) {
    let topic = |topic: &str, partitions: &[i32]| {
        message!(TopicPartitions {
            topic: topic.into(),
            partitions: partitions.to_vec(),
        })
    };
    let topics = vec![topic("t", &[0, 9]), topic("nosuch", &[0])];
    let request = message!(ElectLeadersRequest {
        election_type: election_type,
        topic_partitions: (!all).then_some(topics),
        timeout_ms: 5_000,
    });
    let response: ElectLeadersResponse = fixture.request(version, request);
    let topics = response.replica_election_results.into_iter().map(|topic| {
        topic
            .partition_result
            .into_iter()
            .map(|partition| partition.error_code)
            .collect()
    });
    (response.error_code, topics.collect())
}

#[test]
fn a_broker_that_leads_everything_needs_no_election() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    for version in 0..=2 {
        let expected = (0, vec![vec![84, 3], vec![3]]);
        assert_eq!(elect(&fixture, version, 0, false), expected);
        assert_eq!(elect(&fixture, version, 0, true), (0, vec![vec![]]));
    }
    let expected = (42, vec![vec![42, 42], vec![42]]);
    assert_eq!(
        elect(&fixture, 2, 2, false),
        expected,
        "an unknown election"
    );
}

#[test]
fn a_reassignment_to_the_current_replicas_completes_immediately() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let partition = |index: i32, replicas: Option<Vec<i32>>| {
        message!(ReassignablePartition {
            partition_index: index,
            replicas: replicas,
        })
    };
    for version in 0..=1 {
        let partitions = vec![
            partition(0, Some(vec![1])),
            partition(0, None),
            partition(0, Some(vec![2])),
            partition(9, Some(vec![1])),
        ];
        let request = message!(AlterPartitionReassignmentsRequest {
            timeout_ms: 5_000,
            topics: vec![message!(ReassignableTopic {
                name: "t".into(),
                partitions: partitions,
            })],
        });
        let response: AlterPartitionReassignmentsResponse = fixture.request(version, request);
        let codes: Vec<i16> = response.responses[0]
            .partitions
            .iter()
            .map(|partition| partition.error_code)
            .collect();
        assert_eq!((response.error_code, codes), (0, vec![0, 85, 39, 3]));
    }
    let listed: ListPartitionReassignmentsResponse =
        fixture.request(0, ListPartitionReassignmentsRequest::default());
    assert_eq!((listed.error_code, listed.topics.len()), (0, 0));
}
