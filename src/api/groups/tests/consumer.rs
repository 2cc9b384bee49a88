//! Tests of the consumer protocol handlers (KIP-848), against a scripted group coordinator.

use std::sync::Arc;

use super::{received_requests, reply_with};
use crate::tests::fixture::Fixture;
use milena_coordination::messages::{
    Client, ConsumerDescription, ConsumerHeartbeatReply, ConsumerMemberDescription, GroupError,
    Reply, Request,
};
use milena_wire::message;
use milena_wire::model::Uuid;
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena_wire::protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, wire_uuid,
};

/// A heartbeat that joins a group.
fn joining() -> ConsumerGroupHeartbeatRequest {
    message!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(vec![]),
    })
}

#[test]
fn an_invalid_heartbeat_does_not_reach_the_group() {
    let fixture = Fixture::new();
    type Break = fn(&mut ConsumerGroupHeartbeatRequest);
    let breaks: &[(Break, i16, &str)] = &[
        (|r| r.member_id = "".into(), 42, "MemberId"),
        (|r| r.group_id = " ".into(), 42, "GroupId"),
        (|r| r.instance_id = Some("".into()), 42, "InstanceId"),
        (|r| r.rack_id = Some("".into()), 42, "RackId"),
        (|r| r.rebalance_timeout_ms = -1, 42, "RebalanceTimeoutMs"),
        (|r| r.topic_partitions = None, 42, "TopicPartitions"),
        (
            |r| r.topic_partitions = Some(vec![TopicPartitions::default()]),
            42,
            "TopicPartitions",
        ),
        (
            |r| r.subscribed_topic_names = None,
            42,
            "SubscribedTopicRegex",
        ),
        (|r| r.member_epoch = -2, 42, "InstanceId"),
        (|r| r.member_epoch = -3, 42, "MemberEpoch"),
        (
            |r| r.server_assignor = Some("sticky".into()),
            112,
            "uniform, range",
        ),
    ];
    for (spoil, code, message) in breaks {
        let mut request = joining();
        spoil(&mut request);
        let response: ConsumerGroupHeartbeatResponse = fixture.request(1, request);
        let actual = response.error_message.unwrap_or_default();
        assert!(actual.contains(message), "{actual}");
        assert_eq!((response.error_code, response.assignment), (*code, None));
    }
    assert!(received_requests(&fixture).is_empty());
    // In version 0 the broker may choose the id of a member that joins.
    let mut request = joining();
    request.member_id = "".into();
    let _: ConsumerGroupHeartbeatResponse = fixture.request(0, request.clone());
    request.member_epoch = 1;
    let response: ConsumerGroupHeartbeatResponse = fixture.request(0, request);
    assert_eq!(response.error_code, 42);
    assert_eq!(received_requests(&fixture).len(), 1);
}

#[test]
fn the_assignment_is_returned_by_topic_id() {
    let fixture = Fixture::new();
    let partitions = Assignment::from([(Uuid([3; 16]), vec![0, 2])]);
    let reply = ConsumerHeartbeatReply {
        member_id: Arc::from("m"),
        member_epoch: 4,
        heartbeat_interval_ms: 5_000,
        assignment: Some(partitions),
    };
    reply_with(&fixture, Reply::ConsumerHeartbeat(Ok(reply)));
    let part = |partitions: &[i32]| {
        message!(TopicPartitions {
            topic_id: wire_uuid(Uuid([3; 16])),
            partitions: partitions.to_vec(),
        })
    };
    let mut request = joining();
    request.member_epoch = 4;
    request.rebalance_timeout_ms = -1;
    request.topic_partitions = Some(vec![part(&[2, 0]), part(&[2])]);
    let response: ConsumerGroupHeartbeatResponse = fixture.request(1, request);
    let actual = (
        response.error_code,
        response.member_epoch,
        response.heartbeat_interval_ms,
    );
    assert_eq!(actual, (0, 4, 5_000));
    let assignment = response.assignment.unwrap();
    assert_eq!(assignment.topic_partitions[0].partitions, [0, 2]);
    let Some((_, Request::ConsumerHeartbeat(heartbeat))) = received_requests(&fixture).pop() else {
        panic!("the group received no heartbeat");
    };
    assert_eq!(heartbeat.owned.unwrap()[&Uuid([3; 16])], [0, 2]);
    assert_eq!(heartbeat.rebalance_timeout_ms, None);
    let fenced = GroupError::FencedMemberEpoch("too old".to_owned());
    reply_with(&fixture, Reply::ConsumerHeartbeat(Err(fenced)));
    let response: ConsumerGroupHeartbeatResponse = fixture.request(1, joining());
    let message = response.error_message.unwrap();
    assert_eq!((response.error_code, &*message), (110, "too old"));
}

#[test]
fn the_consumer_protocol_is_unsupported_when_disabled() {
    let off = ("group.coordinator.rebalance.protocols", "classic");
    let fixture = Fixture::with_file(&[off]);
    let response: ConsumerGroupHeartbeatResponse = fixture.request(1, joining());
    assert_eq!(response.error_code, 35);
    let request = message!(ConsumerGroupDescribeRequest {
        group_ids: vec!["g".into()],
    });
    let response: ConsumerGroupDescribeResponse = fixture.request(1, request);
    assert_eq!(response.groups[0].error_code, 35);
    assert!(received_requests(&fixture).is_empty());
}

#[test]
fn described_assignments_have_topic_names_and_omit_deleted_topics() {
    let fixture = Fixture::new();
    fixture.create("t", 2, &[]);
    let id = fixture.gateway.image.load().topic("t").unwrap().id;
    for version in 0..=1 {
        let member = ConsumerMemberDescription {
            member_id: Arc::from("m"),
            instance_id: None,
            rack_id: None,
            member_epoch: 2,
            client: Client {
                id: Arc::from("c"),
                host: Arc::from("/10.0.0.1"),
            },
            subscribed_topics: vec![Arc::from("t")],
            subscribed_regex: None,
            assigned: Assignment::from([(id, vec![1]), (Uuid([9; 16]), vec![0])]),
            target: Assignment::new(),
            is_classic: true,
        };
        let description = ConsumerDescription {
            state: "Stable",
            epoch: 2,
            assignment_epoch: 2,
            assignor: Arc::from("uniform"),
            members: vec![member],
        };
        reply_with(&fixture, Reply::DescribeConsumer(Ok(description)));
        let request = message!(ConsumerGroupDescribeRequest {
            group_ids: vec!["g".into(), "".into()],
            include_authorized_operations: true,
        });
        let response: ConsumerGroupDescribeResponse = fixture.request(version, request);
        let [group, empty] = &response.groups[..] else {
            panic!("{response:?}");
        };
        assert_eq!((group.error_code, &*group.group_state), (0, "Stable"));
        assert_eq!(group.authorized_operations, 3400);
        let member = &group.members[0];
        assert_eq!(member.assignment.topic_partitions.len(), 1);
        assert_eq!(&*member.assignment.topic_partitions[0].topic_name, "t");
        assert_eq!(member.member_type, if version == 0 { -1 } else { 0 });
        assert_eq!(
            (empty.error_code, empty.authorized_operations),
            (24, i32::MIN)
        );
    }
}
