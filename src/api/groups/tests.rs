//! Tests of the group handlers against a scripted coordinator: request translation, validation, and
//! the placement of errors in each version.

mod consumer;

use std::sync::Arc;

use bytes::Bytes;

use crate::tests::fixture::Fixture;
use milena_coordination::messages::{
    ClassicDescription, ClassicMemberDescription, Client, FetchedOffset, GroupError, JoinError,
    Joined, JoinedMember, Reply, Request, Summary, Synced,
};
use milena_wire::message;
use milena_wire::model::{LeaderEpoch, Offset, Uuid};
use milena_wire::protocol::messages::join_group_request::JoinGroupRequestProtocol;
use milena_wire::protocol::messages::leave_group_request::MemberIdentity;
use milena_wire::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_wire::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_wire::protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse, wire_uuid,
};

pub(crate) fn reply_with(fixture: &Fixture, reply: Reply) {
    fixture.groups.replies.borrow_mut().push_back(reply);
}

/// Returns the requests that the coordinator has received since the last call.
pub(crate) fn received_requests(fixture: &Fixture) -> Vec<(String, Request)> {
    fixture.groups.requests.take()
}

#[test]
fn the_first_find_coordinator_creates_the_offsets_topic_and_succeeds() {
    let fixture = Fixture::with_file(&[
        ("offsets.topic.num.partitions", "7"),
        ("offsets.topic.segment.bytes", "2000000"),
    ]);
    for version in 0..=6 {
        let mut request = FindCoordinatorRequest::default();
        if version < 4 {
            request.key = "g".into();
        } else {
            request.coordinator_keys = vec!["g".into(), "".into()];
        }
        let response: FindCoordinatorResponse = fixture.request(version, request);
        let actual: Vec<_> = if version < 4 {
            vec![(
                response.error_code,
                response.node_id,
                response.host,
                response.port,
            )]
        } else {
            response
                .coordinators
                .into_iter()
                .map(|c| (c.error_code, c.node_id, c.host, c.port))
                .collect()
        };
        let here = (0, 1, "host-1".into(), 9092);
        assert_eq!(actual, vec![here; if version < 4 { 1 } else { 2 }]);
    }
    assert_eq!(fixture.controller.request_count.get(), 1, "made once");
    let image = fixture.gateway.image.load();
    let topic = image.topic("__consumer_offsets").unwrap();
    assert_eq!(topic.partitions.len(), 7);
    let configs = image.config(milena_metadata::ResourceKind::Topic, "__consumer_offsets");
    let configs: Vec<String> = configs
        .unwrap()
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let wanted = [
        "cleanup.policy=compact",
        "compression.type=producer",
        "segment.bytes=2000000",
    ];
    assert_eq!(configs, wanted);
    let response: MetadataResponse =
        fixture.request(12, message!(MetadataRequest { topics: None }));
    assert!(response.topics.iter().all(|topic| topic.is_internal));
}

#[test]
fn without_an_offsets_topic_there_is_no_coordinator_yet() {
    let fixture = Fixture::with_file(&[("offsets.topic.replication.factor", "3")]);
    let request = message!(FindCoordinatorRequest { key: "g".into() });
    let response: FindCoordinatorResponse = fixture.request(3, request);
    assert_eq!((response.error_code, response.node_id), (15, -1));
}

fn join(group: &str, version: i16) -> JoinGroupRequest {
    let mut request = message!(JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 10_000,
        member_id: "m".into(),
        protocol_type: "consumer".into(),
        protocols: vec![message!(JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"topics"),
        })],
    });
    if version >= 1 {
        request.rebalance_timeout_ms = 60_000;
    }
    if version >= 5 {
        request.group_instance_id = Some("i".into());
    }
    request
}

#[test]
fn a_join_is_translated_according_to_its_version() {
    let fixture = Fixture::new();
    for version in 0..=9 {
        let joined = Joined {
            generation: 3,
            protocol_type: Arc::from("consumer"),
            protocol: Arc::from("range"),
            leader: Arc::from("m"),
            member_id: Arc::from("m"),
            skip_assignment: true,
            members: vec![JoinedMember {
                member_id: Arc::from("m"),
                instance_id: Some(Arc::from("i")),
                metadata: Bytes::from_static(b"topics"),
            }],
        };
        reply_with(&fixture, Reply::Join(Ok(joined)));
        let response: JoinGroupResponse = fixture.request(version, join("g", version));
        let actual = (
            response.error_code,
            response.generation_id,
            &*response.leader,
        );
        assert_eq!(actual, (0, 3, "m"));
        assert_eq!(response.protocol_name.as_deref(), Some("range"));
        assert_eq!(response.protocol_type.is_some(), version >= 7);
        assert_eq!(response.skip_assignment, version >= 9);
        assert_eq!(
            response.members[0].group_instance_id.is_some(),
            version >= 5
        );
        let Some((_, Request::Join(received))) = received_requests(&fixture).pop() else {
            panic!("{version}");
        };
        let timeout = if version == 0 { 10_000 } else { 60_000 };
        assert_eq!(received.rebalance_timeout_ms, timeout);
        assert_eq!(received.requires_known_member_id, version >= 4);
        assert_eq!(received.supports_skipping_assignment, version >= 9);
        assert_eq!(&*received.client.host, "/127.0.0.1");
        assert_eq!(&*received.client.id, "test");
    }
}

#[test]
fn a_refused_join_names_the_member_and_no_protocol() {
    let fixture = Fixture::new();
    for version in 0..=9 {
        let refused = JoinError {
            error: GroupError::MemberIdRequired,
            member_id: Arc::from("new-id"),
        };
        reply_with(&fixture, Reply::Join(Err(refused)));
        let response: JoinGroupResponse = fixture.request(version, join("g", version));
        let actual = (
            response.error_code,
            response.generation_id,
            &*response.member_id,
        );
        assert_eq!(actual, (79, -1, "new-id"));
        assert_eq!(response.protocol_name.is_none(), version >= 7);
        let response: JoinGroupResponse = fixture.request(version, join("", version));
        assert_eq!((response.error_code, &*response.member_id), (24, "m"));
        let response: JoinGroupResponse = fixture.request(version, join("nobody", version));
        assert_eq!(response.error_code, 16);
    }
    assert!(
        received_requests(&fixture)
            .iter()
            .all(|(group, _)| !group.is_empty())
    );
}

#[test]
fn a_sync_must_name_its_protocol_since_version_5() {
    let fixture = Fixture::new();
    for version in 0..=5 {
        let mut request = message!(SyncGroupRequest {
            group_id: "g".into(),
            generation_id: 3,
            member_id: "m".into(),
        });
        if version >= 5 {
            let response: SyncGroupResponse = fixture.request(version, request.clone());
            assert_eq!(response.error_code, 23);
            request.protocol_type = Some("consumer".into());
            request.protocol_name = Some("range".into());
        }
        let synced = Synced {
            protocol_type: Some(Arc::from("consumer")),
            protocol: Some(Arc::from("range")),
            assignment: Bytes::from_static(b"all"),
        };
        reply_with(&fixture, Reply::Sync(Ok(synced)));
        let response: SyncGroupResponse = fixture.request(version, request);
        assert_eq!(
            (response.error_code, &*response.assignment),
            (0, &b"all"[..])
        );
        assert_eq!(response.protocol_name.is_some(), version >= 5);
    }
}

#[test]
fn a_heartbeat_succeeds_while_the_coordinator_is_loading() {
    let fixture = Fixture::new();
    let request = |group: &str| {
        message!(HeartbeatRequest {
            group_id: group.into(),
            generation_id: 1,
            member_id: "m".into(),
        })
    };
    for version in 0..=4 {
        for (reply, code) in [
            (Reply::Heartbeat(Ok(())), 0),
            (Reply::Heartbeat(Err(GroupError::RebalanceInProgress)), 27),
            (Reply::Failed(GroupError::LoadInProgress), 0),
            (Reply::Failed(GroupError::NotCoordinator), 16),
            (Reply::Failed(GroupError::CoordinatorNotAvailable), 15),
        ] {
            reply_with(&fixture, reply);
            let response: HeartbeatResponse = fixture.request(version, request("g"));
            assert_eq!(response.error_code, code, "{version}");
        }
        let response: HeartbeatResponse = fixture.request(version, request(""));
        assert_eq!(response.error_code, 24);
    }
}

#[test]
fn leave_errors_are_top_level_before_version_3_and_per_member_after() {
    let fixture = Fixture::new();
    for version in 0..=5 {
        let request = if version < 3 {
            message!(LeaveGroupRequest {
                group_id: "g".into(),
                member_id: "a".into(),
            })
        } else {
            let member = |id: &str| {
                message!(MemberIdentity {
                    member_id: id.into()
                })
            };
            message!(LeaveGroupRequest {
                group_id: "g".into(),
                members: vec![member("a"), member("b")],
            })
        };
        let results = [Err(GroupError::UnknownMemberId), Ok(())];
        let results = results[..if version < 3 { 1 } else { 2 }].to_vec();
        reply_with(&fixture, Reply::Leave(Ok(results)));
        let response: LeaveGroupResponse = fixture.request(version, request);
        let each: Vec<_> = response
            .members
            .iter()
            .map(|m| (&*m.member_id, m.error_code))
            .collect();
        if version < 3 {
            assert_eq!((response.error_code, each), (25, vec![]));
        } else {
            assert_eq!((response.error_code, each), (0, vec![("a", 25), ("b", 0)]));
        }
    }
}

fn commit(version: i16, fixture: &Fixture, topics: &[(&str, &[i32])]) -> OffsetCommitRequest {
    let image = fixture.gateway.image.load();
    let topics = topics.iter().map(|(name, partitions)| {
        let id = image.topic(name).map_or(Uuid([9; 16]), |topic| topic.id);
        let partitions = partitions.iter().map(|index| {
            message!(OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: 5,
                committed_metadata: None,
            })
        });
        let mut topic = message!(OffsetCommitRequestTopic {
            partitions: partitions.collect(),
        });
        if version < 10 {
            topic.name = (*name).into();
        } else {
            topic.topic_id = wire_uuid(id);
        }
        topic
    });
    message!(OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: 1,
        member_id: "m".into(),
        topics: topics.collect(),
    })
}

fn codes(response: &OffsetCommitResponse) -> Vec<i16> {
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect()
}

#[test]
fn unknown_partitions_are_rejected_and_the_others_are_committed() {
    let fixture = Fixture::new();
    fixture.create("t", 2, &[]);
    for version in 2..=10 {
        let results = vec![Ok(()), Err(GroupError::OffsetMetadataTooLarge)];
        reply_with(&fixture, Reply::CommitOffsets(Ok(results)));
        let request = commit(version, &fixture, &[("nosuch", &[0]), ("t", &[0, 7, 1])]);
        let response: OffsetCommitResponse = fixture.request(version, request);
        let unknown = if version < 10 { 3 } else { 100 };
        assert_eq!(codes(&response), [unknown, 0, 3, 12], "{version}");
        let Some((_, Request::CommitOffsets(received))) = received_requests(&fixture).pop() else {
            panic!("{version}");
        };
        let partitions: Vec<_> = received
            .offsets
            .iter()
            .map(|o| (&*o.topic, o.partition))
            .collect();
        assert_eq!(partitions, [("t", 0), ("t", 1)]);
        assert_eq!((received.version, received.retention_ms), (version, None));
        reply_with(
            &fixture,
            Reply::CommitOffsets(Err(GroupError::IllegalGeneration)),
        );
        let request = commit(version, &fixture, &[("t", &[0, 1])]);
        let response: OffsetCommitResponse = fixture.request(version, request);
        assert_eq!(codes(&response), [22, 22]);
        assert_empty_commit_is_not_forwarded(&fixture, version);
    }
}

/// Asserts that a commit without valid partitions does not reach the group.
fn assert_empty_commit_is_not_forwarded(fixture: &Fixture, version: i16) {
    received_requests(fixture);
    let request = commit(version, fixture, &[("nosuch", &[0])]);
    let _: OffsetCommitResponse = fixture.request(version, request);
    assert!(received_requests(fixture).is_empty());
}

fn found(topic: &str, partition: i32, offset: i64) -> FetchedOffset {
    FetchedOffset {
        topic: Arc::from(topic),
        partition,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(2),
        metadata: Arc::from("note"),
        unstable: false,
    }
}

#[test]
fn a_group_error_in_offset_fetch_is_placed_according_to_the_version() {
    let fixture = Fixture::new();
    for version in 1..=7 {
        let request = message!(OffsetFetchRequest {
            group_id: "g".into(),
            topics: Some(vec![message!(OffsetFetchRequestTopic {
                name: "t".into(),
                partition_indexes: vec![0, 1],
            })]),
        });
        let unstable = FetchedOffset {
            unstable: true,
            ..found("t", 1, 7)
        };
        reply_with(
            &fixture,
            Reply::FetchOffsets(Ok(vec![found("t", 0, 5), unstable])),
        );
        let response: OffsetFetchResponse = fixture.request(version, request.clone());
        let actual = |response: &OffsetFetchResponse| -> Vec<_> {
            response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|p| (p.committed_offset, p.error_code))
                .collect()
        };
        assert_eq!(actual(&response), [(5, 0), (-1, 88)]);
        reply_with(&fixture, Reply::Failed(GroupError::NotCoordinator));
        let response: OffsetFetchResponse = fixture.request(version, request);
        if version < 2 {
            assert_eq!(actual(&response), [(-1, 16), (-1, 16)]);
        } else {
            assert_eq!((response.error_code, actual(&response)), (16, vec![]));
        }
    }
}

#[test]
fn a_batched_offset_fetch_has_one_error_per_group() {
    let fixture = Fixture::new();
    fixture.create("t", 2, &[]);
    let id = fixture.gateway.image.load().topic("t").unwrap().id;
    for version in 8..=10 {
        let topic = |name: &str, id: Uuid| {
            let mut topic = message!(OffsetFetchRequestTopics {
                partition_indexes: vec![0],
            });
            if version < 10 {
                topic.name = name.into();
            } else {
                topic.topic_id = wire_uuid(id);
            }
            topic
        };
        let group = |id: &str, topics| {
            message!(OffsetFetchRequestGroup {
                group_id: id.into(),
                topics: topics,
                member_id: None,
            })
        };
        let request = message!(OffsetFetchRequest {
            groups: vec![
                group(
                    "a",
                    Some(vec![topic("nosuch", Uuid([9; 16])), topic("t", id)])
                ),
                group("b", None),
                group("c", None),
            ],
        });
        // A missing topic that is requested by name may still have offsets.
        let of_a = if version < 10 {
            vec![found("nosuch", 0, -1), found("t", 0, 5)]
        } else {
            vec![found("t", 0, 5)]
        };
        reply_with(&fixture, Reply::FetchOffsets(Ok(of_a)));
        let all = vec![found("gone", 0, 1), found("t", 0, 2), found("t", 1, 3)];
        reply_with(&fixture, Reply::FetchOffsets(Ok(all)));
        reply_with(
            &fixture,
            Reply::FetchOffsets(Err(GroupError::StaleMemberEpoch)),
        );
        let response: OffsetFetchResponse = fixture.request(version, request);
        let actual: Vec<_> = response
            .groups
            .iter()
            .map(|group| {
                let actual: Vec<_> = group
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .map(|p| (p.committed_offset, p.error_code))
                    .collect();
                (&*group.group_id, group.error_code, actual)
            })
            .collect();
        let (of_a, of_b) = if version < 10 {
            (vec![(-1, 0), (5, 0)], vec![(1, 0), (2, 0), (3, 0)])
        } else {
            (vec![(-1, 100), (5, 0)], vec![(2, 0), (3, 0)])
        };
        assert_eq!(actual, [("a", 0, of_a), ("b", 0, of_b), ("c", 113, vec![])]);
    }
}

#[test]
fn offset_delete_has_partition_errors_and_a_top_level_group_error() {
    let fixture = Fixture::new();
    fixture.create("t", 2, &[]);
    let request = |group: &str| {
        let partition = |index| {
            message!(OffsetDeleteRequestPartition {
                partition_index: index
            })
        };
        let topic = |name: &str| {
            message!(OffsetDeleteRequestTopic {
                name: name.into(),
                partitions: vec![partition(0), partition(5)],
            })
        };
        message!(OffsetDeleteRequest {
            group_id: group.into(),
            topics: vec![topic("t"), topic("nosuch")],
        })
    };
    let results = vec![Err(GroupError::GroupSubscribedToTopic)];
    reply_with(&fixture, Reply::DeleteOffsets(Ok(results)));
    let response: OffsetDeleteResponse = fixture.request(0, request("g"));
    let actual: Vec<_> = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|p| p.error_code)
        .collect();
    assert_eq!((response.error_code, actual), (0, vec![86, 3, 3, 3]));
    let gone = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    reply_with(&fixture, Reply::DeleteOffsets(Err(gone)));
    let response: OffsetDeleteResponse = fixture.request(0, request("g"));
    assert_eq!((response.error_code, response.topics.len()), (69, 0));
    let response: OffsetDeleteResponse = fixture.request(0, request(""));
    assert_eq!(response.error_code, 24);
}

#[test]
fn groups_are_filtered_by_state_and_type_ignoring_case() {
    let fixture = Fixture::new();
    let group = |id: &str, state, group_type| Summary {
        group_id: Arc::from(id),
        protocol_type: Arc::from("consumer"),
        state,
        group_type,
    };
    let all = vec![
        group("c", "Stable", "consumer"),
        group("b", "Empty", "classic"),
        group("a", "Stable", "classic"),
    ];
    *fixture.groups.list.borrow_mut() = Some(Ok(all));
    let list = |version, states: &[&str], types: &[&str]| -> Vec<String> {
        let request = message!(ListGroupsRequest {
            states_filter: states.iter().map(|s| (*s).into()).collect(),
            types_filter: types.iter().map(|t| (*t).into()).collect(),
        });
        let response: ListGroupsResponse = fixture.request(version, request);
        response
            .groups
            .iter()
            .map(|g| format!("{} {}", g.group_id, g.group_state))
            .collect()
    };
    for version in 0..=3 {
        assert_eq!(list(version, &[], &[]), ["a ", "b ", "c "]);
    }
    assert_eq!(list(4, &["stable"], &[]), ["a Stable", "c Stable"]);
    assert_eq!(list(5, &[" STABLE"], &["Consumer"]), ["c Stable"]);
    assert!(list(5, &[], &["nosuch"]).is_empty());
    *fixture.groups.list.borrow_mut() = Some(Err(GroupError::LoadInProgress));
    let response: ListGroupsResponse = fixture.request(5, ListGroupsRequest::default());
    assert_eq!(response.error_code, 14);
}

#[test]
fn a_missing_group_is_dead_and_from_version_6_not_found() {
    let fixture = Fixture::new();
    for version in 0..=6 {
        let described = ClassicDescription {
            state: "Stable",
            protocol_type: Arc::from("consumer"),
            protocol: Arc::from("range"),
            members: vec![ClassicMemberDescription {
                member_id: Arc::from("m"),
                instance_id: Some(Arc::from("i")),
                client: Client {
                    id: Arc::from("c"),
                    host: Arc::from("/10.0.0.1"),
                },
                metadata: Bytes::from_static(b"topics"),
                assignment: Bytes::from_static(b"all"),
            }],
        };
        reply_with(&fixture, Reply::DescribeClassic(Ok(described)));
        let gone = GroupError::GroupIdNotFound("Group gone not found.".to_owned());
        reply_with(&fixture, Reply::DescribeClassic(Err(gone)));
        reply_with(&fixture, Reply::Failed(GroupError::LoadInProgress));
        let request = message!(DescribeGroupsRequest {
            groups: vec!["g".into(), "gone".into(), "loading".into()],
            include_authorized_operations: version >= 3,
        });
        let response: DescribeGroupsResponse = fixture.request(version, request);
        let actual: Vec<_> = response
            .groups
            .iter()
            .map(|g| (g.error_code, &*g.group_state, g.members.len()))
            .collect();
        let gone = if version < 6 { 0 } else { 69 };
        assert_eq!(actual, [(0, "Stable", 1), (gone, "Dead", 0), (14, "", 0)]);
        let operations: Vec<_> = response
            .groups
            .iter()
            .map(|g| g.authorized_operations)
            .collect();
        let received = if version < 3 { i32::MIN } else { 3400 };
        let of_dead = if gone == 0 { received } else { i32::MIN };
        assert_eq!(operations, [received, of_dead, i32::MIN], "{version}");
        assert_eq!(response.groups[1].error_message.is_some(), version >= 6);
        let member = &response.groups[0].members[0];
        assert_eq!(&*member.client_host, "/10.0.0.1");
        assert_eq!(member.group_instance_id.is_some(), version >= 4);
    }
}

#[test]
fn groups_are_deleted_each_once() {
    let fixture = Fixture::new();
    for version in 0..=3 {
        reply_with(&fixture, Reply::Delete(Ok(())));
        reply_with(&fixture, Reply::Delete(Err(GroupError::NonEmptyGroup)));
        let request = message!(DeleteGroupsRequest {
            groups_names: vec!["a".into(), "b".into(), "a".into()],
        });
        let response: DeleteGroupsResponse = fixture.request(version, request);
        let actual: Vec<_> = response
            .results
            .iter()
            .map(|result| (&*result.group_id, result.error_code))
            .collect();
        assert_eq!(actual, [("a", 0), ("b", 68)]);
        let messages: Vec<_> = response
            .results
            .iter()
            .map(|result| result.error_message.as_deref())
            .collect();
        let why = (version >= 3).then_some("The group is not empty.");
        assert_eq!(messages, [None, why]);
    }
}

/// Without the limit, each repetition would return all members or offsets again.
#[test]
fn repeated_groups_and_partitions_are_deduplicated_or_capped() {
    let fixture = Fixture::new();
    let names = || vec!["g".into(); 3];
    let dead = || Err(GroupError::GroupIdNotFound(String::new()));
    reply_with(&fixture, Reply::DescribeClassic(dead()));
    let request = message!(DescribeGroupsRequest { groups: names() });
    let response: DescribeGroupsResponse = fixture.request(5, request);
    assert_eq!(response.groups.len(), 1);
    reply_with(
        &fixture,
        Reply::DescribeConsumer(Err(GroupError::UnknownMemberId)),
    );
    let request = message!(ConsumerGroupDescribeRequest { group_ids: names() });
    let response: ConsumerGroupDescribeResponse = fixture.request(1, request);
    assert_eq!(response.groups.len(), 1);
    received_requests(&fixture);
    let topic = || {
        message!(OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: vec![1, 0, 1, 1],
        })
    };
    let group = || {
        message!(OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: Some(vec![topic(), topic()]),
            member_id: None,
        })
    };
    for _ in 0..16 {
        let offsets = vec![found("t", 1, 5), found("t", 0, 6)];
        reply_with(&fixture, Reply::FetchOffsets(Ok(offsets)));
    }
    let request = message!(OffsetFetchRequest {
        groups: (0..100).map(|_| group()).collect(),
    });
    let response: OffsetFetchResponse = fixture.request(8, request);
    assert_eq!(response.groups.len(), 16);
    let actual: Vec<_> = response.groups[0]
        .topics
        .iter()
        .flat_map(|t| &t.partitions)
        .map(|p| (p.partition_index, p.committed_offset))
        .collect();
    assert_eq!(actual, [(1, 5), (0, 6)]);
}

#[test]
fn the_number_of_coordinator_keys_is_limited() {
    let fixture = Fixture::new();
    let request = message!(FindCoordinatorRequest {
        coordinator_keys: vec!["".into(); 100_001],
    });
    let response: FindCoordinatorResponse = fixture.request(4, request);
    assert_eq!(response.coordinators.len(), 100_000);
}
