//! Tests of the streams group handlers, against a scripted group coordinator. The `ask` client suite
//! compares their responses with Kafka's.

use crate::groups::tests::{received_requests, reply_with};
use crate::tests::fixture::Fixture;
use milena_coordination::group::streams::TASKS_MAX;
use milena_coordination::group::streams::messages::{
    Description, HeartbeatReply, Status, StatusCode,
};
use milena_coordination::messages::Reply;
use milena_metadata::controller::Request as ControllerRequest;
use milena_security::{Acl, AclPattern, Permission};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::consumer_offsets::streams::{InternalTopic, Subtopology, Topology};
use milena_wire::protocol::messages::streams_group_heartbeat_request as wire;
use milena_wire::protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use crate::request_context::{Operation, Resource};

fn heartbeat() -> StreamsGroupHeartbeatRequest {
    message!(StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch: 1,
    })
}

fn grant(fixture: &Fixture, operation: Operation, resource: Resource<'_>) {
    let (resource, name) = resource.named();
    let acls = vec![Acl {
        resource,
        pattern: AclPattern::Literal(name.to_owned()),
        principal: "User:app".to_owned(),
        host: "127.0.0.1".to_owned(),
        operation,
        permission: Permission::Allow,
    }];
    fixture
        .controller
        .plan(ControllerRequest::CreateAcls { acls });
}

/// Sends a heartbeat for which the changelog topic `log` is missing. Returns the status detail.
fn detail_of_missing(fixture: &Fixture, replication_factor: i16) -> String {
    let reply = HeartbeatReply {
        member_epoch: 1,
        heartbeat_interval_ms: 5_000,
        statuses: vec![Status {
            code: StatusCode::MissingInternalTopics,
            detail: "missing".to_owned(),
        }],
        missing_topics: vec![InternalTopic {
            name: "log".into(),
            partitions: 3,
            replication_factor,
            configs: [("cleanup.policy".into(), "compact".into())].into(),
        }],
        ..HeartbeatReply::default()
    };
    reply_with(fixture, Reply::StreamsHeartbeat(Ok(Box::new(reply))));
    let response: StreamsGroupHeartbeatResponse = fixture.request(0, heartbeat());
    response.status.unwrap()[0].status_detail.to_string()
}

#[test]
fn internal_topics_are_created_with_the_permissions_of_the_member() {
    let fixture = Fixture::new().with_acls("app");
    let partitions = || {
        fixture
            .gateway
            .image
            .load()
            .topic("log")
            .map(|it| it.partitions.len())
    };
    grant(&fixture, Operation::Read, Resource::Group("g"));
    assert_eq!(
        detail_of_missing(&fixture, 0),
        "missing; Unauthorized to CREATE on topics log."
    );
    grant(&fixture, Operation::Create, Resource::Topic("log"));
    let detail = detail_of_missing(&fixture, 3);
    assert!(
        detail.starts_with("missing; Creation failed: log ("),
        "{detail}"
    );
    assert_eq!(partitions(), None);
    for _ in 0..2 {
        assert_eq!(detail_of_missing(&fixture, 0), "missing");
        assert_eq!(partitions(), Some(3));
    }
}

#[test]
fn a_heartbeat_beyond_a_limit_does_not_reach_the_group() {
    let fixture = Fixture::new();
    type Edit = fn(&mut StreamsGroupHeartbeatRequest);
    let cases: [(Edit, &str); 3] = [
        (
            |it| it.client_tags = Some(vec![wire::KeyValue::default(); 101]),
            "101 client tags",
        ),
        (
            |it| it.task_end_offsets = Some(vec![wire::TaskOffset::default(); TASKS_MAX + 1]),
            "task offsets",
        ),
        (
            |it| {
                let subtopology_id = "x".repeat(256).into();
                it.task_offsets = Some(vec![message!(wire::TaskOffset {
                    subtopology_id: subtopology_id
                })]);
            },
            "subtopology id",
        ),
    ];
    for (edit, expected) in cases {
        let mut request = heartbeat();
        edit(&mut request);
        let response: StreamsGroupHeartbeatResponse = fixture.request(1, request);
        assert_eq!(response.error_code, ErrorCode::InvalidRequest.code());
        assert!(response.error_message.unwrap().contains(expected));
    }
    assert!(received_requests(&fixture).is_empty());
}

#[test]
fn the_protocol_can_be_disabled() {
    let fixture = Fixture::with_file(&[("group.coordinator.rebalance.protocols", "classic")]);
    let response: StreamsGroupHeartbeatResponse = fixture.request(1, heartbeat());
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion.code());
}

#[test]
fn a_group_is_described_only_to_a_client_that_may_describe_its_topics() {
    let fixture = Fixture::new().with_acls("app");
    grant(&fixture, Operation::Describe, Resource::Group("g"));
    let describe = || {
        let subtopology = Subtopology {
            sources: vec!["t".into()],
            ..Subtopology::default()
        };
        let description = Description {
            state: "Empty",
            epoch: 1,
            assignment_epoch: 1,
            assignor: "sticky",
            topology: Some(Topology::new(0, vec![subtopology])),
            members: Vec::new(),
        };
        reply_with(&fixture, Reply::DescribeStreams(Ok(description)));
        let request = message!(StreamsGroupDescribeRequest {
            group_ids: vec!["g".into()]
        });
        let mut response: StreamsGroupDescribeResponse = fixture.request(1, request);
        let group = response.groups.remove(0);
        (group.error_code, group.topology.is_some())
    };
    assert_eq!(
        describe(),
        (ErrorCode::TopicAuthorizationFailed.code(), false)
    );
    grant(&fixture, Operation::Describe, Resource::Topic("t"));
    assert_eq!(describe(), (0, true));
}
