//! Tests of the group protocols over a real socket: a member's life cycle, commits that survive a
//! power loss, and membership that survives a broker restart.

use std::io::{Read, Write};

use bytes::Bytes;
use milena::message;
use milena::protocol::messages::consumer_group_heartbeat_response::Assignment;
use milena::protocol::messages::join_group_request::JoinGroupRequestProtocol;
use milena::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena::protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use milena::protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use milena::protocol::messages::{
    Answer, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, Request, SyncGroupRequest,
    SyncGroupResponse, leave_group_request,
};
use milena::protocol::{decode_response, encode_request};
use milena::storage::disk::MemoryDisk;

use crate::binary::Client;
use crate::embedded::{ALWAYS, Embedded, End, auto_create_topic};

fn call<R: Request, A: Answer>(client: &mut Client, version: i16, request: &R) -> A {
    send(client, version, request);
    receive(client, version)
}

fn send<R: Request>(client: &mut Client, version: i16, request: &R) {
    let frame = encode_request(7, version, Some("test"), request).expect("encode the request");
    client.0.write_all(&frame).expect("write the request");
}

fn receive<A: Answer>(client: &mut Client, version: i16) -> A {
    let mut size = [0; 4];
    client
        .0
        .read_exact(&mut size)
        .expect("read the response size");
    let size = usize::try_from(i32::from_be_bytes(size)).expect("a size");
    let mut response = vec![0; size];
    client
        .0
        .read_exact(&mut response)
        .expect("read the response");
    let (correlation_id, response) =
        decode_response(response.into(), version).expect("decode the response");
    assert_eq!(correlation_id, 7);
    response
}

fn find_coordinator(client: &mut Client) {
    let request = message!(FindCoordinatorRequest {
        coordinator_keys: vec!["g".into()],
    });
    let response: FindCoordinatorResponse = call(client, 4, &request);
    assert_eq!(response.coordinators[0].error_code, 0);
}

fn join_request(member: &str) -> JoinGroupRequest {
    message!(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        member_id: member.into(),
        protocol_type: "consumer".into(),
        protocols: vec![message!(JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"anything"),
        })],
    })
}

/// Joins the group, in two steps because a new member must first obtain its id.
fn join(client: &mut Client) -> JoinGroupResponse {
    let first: JoinGroupResponse = call(client, 9, &join_request(""));
    assert_eq!(first.error_code, 79, "expected MEMBER_ID_REQUIRED");
    let joined: JoinGroupResponse = call(client, 9, &join_request(&first.member_id));
    assert_eq!(joined.error_code, 0);
    joined
}

fn sync(client: &mut Client, joined: &JoinGroupResponse) -> SyncGroupResponse {
    let assignments = joined.members.iter().map(|member| {
        message!(SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from_static(b"some"),
        })
    });
    let request = message!(SyncGroupRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: assignments.collect(),
    });
    call(client, 5, &request)
}

fn heartbeat(client: &mut Client, joined: &JoinGroupResponse) -> i16 {
    let request = message!(HeartbeatRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
    });
    let response: HeartbeatResponse = call(client, 4, &request);
    response.error_code
}

fn commit_request(joined: &JoinGroupResponse, offset: i64) -> OffsetCommitRequest {
    message!(OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: joined.generation_id,
        member_id: joined.member_id.clone(),
        topics: vec![message!(OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![message!(OffsetCommitRequestPartition {
                partition_index: 0,
                committed_offset: offset,
                committed_metadata: Some("note".into()),
            })],
        })],
    })
}

fn code(response: &OffsetCommitResponse) -> i16 {
    response.topics[0].partitions[0].error_code
}

/// Returns the committed offset and metadata of the only partition.
fn committed(client: &mut Client) -> (i64, String) {
    let request = message!(OffsetFetchRequest {
        groups: vec![message!(OffsetFetchRequestGroup {
            group_id: "g".into(),
            topics: None,
            member_id: None,
        })],
    });
    let response: OffsetFetchResponse = call(client, 8, &request);
    assert_eq!(response.groups[0].error_code, 0);
    let mut partitions = response.groups[0]
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions);
    let found = partitions.next().expect("an offset");
    let note = found.metadata.as_deref().unwrap_or_default().to_owned();
    (found.committed_offset, note)
}

/// Starts a broker with a topic and a group coordinator, and connects to it.
fn start(disk: &MemoryDisk) -> (Embedded, Client) {
    let broker = Embedded::start(disk, ALWAYS);
    let mut client = broker.client();
    auto_create_topic(&mut client);
    find_coordinator(&mut client);
    (broker, client)
}

#[test]
fn a_classic_member_and_its_offsets_survive_a_restart() {
    let disk = MemoryDisk::new();
    let (broker, mut client) = start(&disk);
    let joined = join(&mut client);
    assert_eq!(
        (joined.generation_id, &joined.leader),
        (1, &joined.member_id)
    );
    assert_eq!(sync(&mut client, &joined).assignment, &b"some"[..]);
    assert_eq!(heartbeat(&mut client, &joined), 0);
    let response: OffsetCommitResponse = call(&mut client, 9, &commit_request(&joined, 41));
    assert_eq!(code(&response), 0);
    assert_eq!(committed(&mut client), (41, "note".to_owned()));
    drop(client);
    broker.end(End::Stopped);

    let broker = Embedded::start(&disk, ALWAYS);
    let mut client = broker.client();
    find_coordinator(&mut client);
    // A heartbeat succeeds while the coordinator is loading, and afterwards for a known member.
    assert_eq!(heartbeat(&mut client, &joined), 0);
    while code(&call(&mut client, 9, &commit_request(&joined, 42))) == 14 {}
    assert_eq!(heartbeat(&mut client, &joined), 0);
    assert_eq!(committed(&mut client), (42, "note".to_owned()));
    drop(client);
    broker.end(End::Stopped);
}

#[test]
fn an_acknowledged_commit_survives_a_power_loss() {
    let disk = MemoryDisk::new();
    let (broker, mut client) = start(&disk);
    let joined = join(&mut client);
    sync(&mut client, &joined);
    for offset in 0..20 {
        let response: OffsetCommitResponse = call(&mut client, 9, &commit_request(&joined, offset));
        assert_eq!(code(&response), 0);
    }
    drop(client);
    broker.end(End::Dropped);
    disk.lose_power(&mut |_, appended| appended / 3);

    let broker = Embedded::start(&disk, ALWAYS);
    let mut client = broker.client();
    while code(&call(&mut client, 9, &commit_request(&joined, 20))) == 14 {}
    assert_eq!(committed(&mut client).0, 20);
    drop(client);
    broker.end(End::Stopped);
}

#[test]
fn a_pipelined_commit_and_leave_take_effect_in_order() {
    let disk = MemoryDisk::new();
    let (broker, mut client) = start(&disk);
    let joined = join(&mut client);
    sync(&mut client, &joined);
    send(&mut client, 9, &commit_request(&joined, 7));
    let leave = message!(LeaveGroupRequest {
        group_id: "g".into(),
        members: vec![message!(leave_group_request::MemberIdentity {
            member_id: joined.member_id.clone(),
        })],
    });
    send(&mut client, 5, &leave);
    let response: OffsetCommitResponse = receive(&mut client, 9);
    assert_eq!(code(&response), 0);
    let response: LeaveGroupResponse = receive(&mut client, 5);
    assert_eq!(
        (response.error_code, response.members[0].error_code),
        (0, 0)
    );
    assert_eq!(heartbeat(&mut client, &joined), 25);
    assert_eq!(committed(&mut client).0, 7);
    drop(client);
    broker.end(End::Stopped);
}

#[test]
fn a_pending_join_does_not_delay_shutdown() {
    let disk = MemoryDisk::new();
    let (broker, mut client) = start(&disk);
    let joined = join(&mut client);
    sync(&mut client, &joined);
    let mut second = broker.client();
    let first: JoinGroupResponse = call(&mut second, 9, &join_request(""));
    send(&mut second, 9, &join_request(&first.member_id));
    // The second member starts a rebalance, which waits for the first one to rejoin.
    while heartbeat(&mut client, &joined) == 0 {}
    drop(client);
    broker.end(End::Stopped);
    assert!(second.is_closed());
}

/// Builds a ConsumerGroupHeartbeat request that omits unchanged fields.
fn consumer_heartbeat(epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let mut request = message!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "a-member".into(),
        member_epoch: epoch,
        rebalance_timeout_ms: -1,
    });
    if epoch == 0 {
        request.rebalance_timeout_ms = 60_000;
        request.subscribed_topic_names = Some(vec!["t".into()]);
        request.topic_partitions = Some(vec![]);
    }
    request
}

#[test]
fn a_consumer_protocol_member_gets_its_assignment_and_survives_a_restart() {
    let disk = MemoryDisk::new();
    let (broker, mut client) = start(&disk);
    let mut response: ConsumerGroupHeartbeatResponse = call(&mut client, 1, &consumer_heartbeat(0));
    assert_eq!((response.error_code, &response.error_message), (0, &None));
    let given = |assignment: &Option<Assignment>| -> Option<Vec<i32>> {
        let topics = &assignment.as_ref()?.topic_partitions;
        Some(topics.first()?.partitions.clone())
    };
    let mut partitions = given(&response.assignment);
    while partitions.is_none() {
        response = call(&mut client, 1, &consumer_heartbeat(response.member_epoch));
        assert_eq!(response.error_code, 0);
        partitions = given(&response.assignment);
    }
    assert_eq!(partitions, Some(vec![0]));
    let epoch = response.member_epoch;
    drop(client);
    broker.end(End::Stopped);

    let broker = Embedded::start(&disk, ALWAYS);
    let mut client = broker.client();
    let mut response: ConsumerGroupHeartbeatResponse =
        call(&mut client, 1, &consumer_heartbeat(epoch));
    while response.error_code == 14 {
        response = call(&mut client, 1, &consumer_heartbeat(epoch));
    }
    assert_eq!((response.error_code, response.member_epoch), (0, epoch));
    drop(client);
    broker.end(End::Stopped);
}
