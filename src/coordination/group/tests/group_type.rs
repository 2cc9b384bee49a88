//! How the group type and its members affect offsets.

use std::sync::Arc;
use std::time::Duration;

use super::harness::{GROUP, Harness, commit_by};
use crate::config::GroupConfig;
use crate::member::Client;
use crate::messages::{
    ConsumerHeartbeat, FetchOffsets, GroupError, Identity, Join, Reply, Request, Sync,
};
use milena_wire::model::Uuid;
use milena_wire::protocol::consumer_offsets::{Assignment, Record};
use milena_wire::protocol::consumer_protocol::Subscription;

fn group() -> Harness {
    let group = Harness::new(GroupConfig {
        initial_rebalance_delay: Duration::ZERO,
        offsets_retention: Duration::from_secs(1),
        ..GroupConfig::default()
    });
    group.cluster.put("read", 1, 2);
    group.cluster.put("other", 2, 2);
    group
}

fn client() -> Client {
    Client {
        id: Arc::from("c"),
        host: Arc::from("/h"),
    }
}

fn join(protocol_type: &str) -> Request {
    let subscription = Subscription {
        version: 0,
        topics: vec![Arc::from("read")],
        user_data: None,
        owned: Vec::new(),
        generation: -1,
        rack_id: None,
    };
    Request::Join(Join {
        client: client(),
        member_id: Arc::from(""),
        instance_id: None,
        protocol_type: Arc::from(protocol_type),
        protocols: vec![(Arc::from("range"), subscription.encode().unwrap())],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        reason: None,
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        fresh: Uuid([9; 16]),
    })
}

fn joined(group: &mut Harness, protocol_type: &str) -> Identity {
    let ticket = group.send(join(protocol_type));
    match group.replies.remove(&ticket) {
        Some(Reply::Join(Ok(joined))) => Identity {
            member_id: joined.member_id,
            instance_id: None,
            generation: joined.generation,
        },
        other => panic!("{other:?}"),
    }
}

fn stable(group: &mut Harness, protocol_type: &str) -> Identity {
    let identity = joined(group, protocol_type);
    let sync = Sync {
        identity: identity.clone(),
        protocol_type: None,
        protocol_name: None,
        assignments: Vec::new(),
    };
    let reply = group.call(Request::Sync(sync));
    assert!(matches!(reply, Reply::Sync(Ok(_))), "{reply:?}");
    identity
}

fn beat(member_epoch: i32) -> Request {
    let joins = member_epoch == 0;
    Request::ConsumerHeartbeat(ConsumerHeartbeat {
        client: client(),
        member_id: Arc::from("m"),
        member_epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: joins.then_some(20_000),
        subscribed_topics: joins.then(|| vec![Arc::from("read")]),
        subscribed_regex: None,
        server_assignor: None,
        owned: joins.then(Assignment::new),
        access: None,
        fresh: Uuid::ZERO,
    })
}

/// Joins with the consumer protocol and returns the member epoch.
fn consumer_joined(group: &mut Harness) -> i32 {
    match group.call(beat(0)) {
        Reply::ConsumerHeartbeat(Ok(reply)) => reply.member_epoch,
        other => panic!("{other:?}"),
    }
}

fn commit(group: &mut Harness, identity: &Identity, topic: &str) -> Reply {
    let commit = commit_by(&identity.member_id, identity.generation, &[(topic, 0, 7)]);
    group.call(Request::CommitOffsets(commit))
}

fn committed() -> Reply {
    Reply::CommitOffsets(Ok(vec![Ok(())]))
}

fn delete_offsets(group: &mut Harness) -> Reply {
    let partitions = ["read", "other"].map(|topic| (Arc::from(topic), vec![0]));
    group.call(Request::DeleteOffsets(partitions.to_vec()))
}

fn topics(group: &mut Harness) -> Vec<String> {
    group
        .fetch_all()
        .into_iter()
        .map(|(topic, _, _)| topic)
        .collect()
}

/// Asserts that offsets of subscribed topics survive OffsetDelete and expiration, and that
/// DeleteGroups fails.
fn assert_protected(group: &mut Harness, identity: &Identity) {
    for topic in ["read", "other"] {
        assert_eq!(commit(group, identity, topic), committed());
    }
    let refused = Err(GroupError::GroupSubscribedToTopic);
    let reply = delete_offsets(group);
    assert_eq!(reply, Reply::DeleteOffsets(Ok(vec![refused, Ok(())])));
    commit(group, identity, "other");
    let non_empty = Reply::Delete(Err(GroupError::NonEmptyGroup));
    assert_eq!(group.call(Request::Delete), non_empty);
    group.pass(Duration::from_secs(2));
    group.expire();
    assert_eq!(topics(group), ["read"]);
    group.assert_state_matches_log();
}

#[test]
fn classic_group_protects_the_offsets_of_subscribed_topics() {
    let mut group = group();
    let identity = stable(&mut group, "consumer");
    assert_protected(&mut group, &identity);
}

#[test]
fn consumer_group_protects_the_offsets_of_subscribed_topics() {
    let mut group = group();
    let generation = consumer_joined(&mut group);
    let member_id = Arc::from("m");
    let identity = Identity {
        member_id,
        instance_id: None,
        generation,
    };
    assert_protected(&mut group, &identity);
}

#[test]
fn offsets_do_not_expire_during_a_rebalance_or_for_other_protocol_types() {
    let mut rebalancing = group();
    rebalancing.commit(&[("other", 0, 1)]);
    joined(&mut rebalancing, "consumer");
    let mut connect = group();
    connect.commit(&[("other", 0, 1)]);
    stable(&mut connect, "connect");
    for mut group in [rebalancing, connect] {
        group.pass(Duration::from_secs(2));
        group.expire();
        assert_eq!(topics(&mut group), ["other"]);
    }
}

#[test]
fn offset_delete_for_other_protocol_types_requires_an_empty_group() {
    let mut group = group();
    let identity = stable(&mut group, "connect");
    commit(&mut group, &identity, "other");
    let refused = Reply::DeleteOffsets(Err(GroupError::NonEmptyGroup));
    assert_eq!(delete_offsets(&mut group), refused);
    group.pass(Duration::from_secs(11));
    let deleted = Reply::DeleteOffsets(Ok(vec![Ok(()), Ok(())]));
    assert_eq!(delete_offsets(&mut group), deleted);
    assert_eq!(topics(&mut group), [""; 0]);
}

#[test]
fn empty_classic_group_becomes_a_consumer_group_and_keeps_its_offsets() {
    let mut group = group();
    let identity = stable(&mut group, "consumer");
    commit(&mut group, &identity, "read");
    group.pass(Duration::from_secs(11));
    let before = group.log.len();
    consumer_joined(&mut group);
    let tombstone = Record::ClassicGroup {
        group: Arc::from(GROUP),
        value: None,
    };
    assert_eq!(group.log[before], tombstone.into());
    assert_eq!(topics(&mut group), ["read"]);
    match group.call(Request::Summarize) {
        Reply::Summarize(Some(summary)) => assert_eq!(summary.group_type, "consumer"),
        other => panic!("{other:?}"),
    }
    group.assert_state_matches_log();
}

#[test]
fn empty_consumer_group_becomes_a_classic_group_and_keeps_its_offsets() {
    let mut group = group();
    consumer_joined(&mut group);
    group.call(beat(-1));
    group.commit(&[("read", 0, 3)]);
    let before = group.log.len();
    stable(&mut group, "consumer");
    assert!(group.log[before].is_tombstone());
    assert_eq!(topics(&mut group), ["read"]);
    match group.call(Request::Summarize) {
        Reply::Summarize(Some(summary)) => assert_eq!(summary.group_type, "classic"),
        other => panic!("{other:?}"),
    }
    group.assert_state_matches_log();
}

#[test]
fn failed_append_leaves_the_group_type_unchanged() {
    let mut group = group();
    let epoch = consumer_joined(&mut group);
    group.call(beat(-1));
    let ticket = group.send_with_failed_append(join("consumer"));
    let answered = &group.replies[&ticket];
    let refused = match answered {
        Reply::Join(Err(refused)) => refused.error == GroupError::CoordinatorNotAvailable,
        Reply::Failed(error) => *error == GroupError::CoordinatorNotAvailable,
        _ => false,
    };
    assert!(refused, "{answered:?}");
    match group.call(Request::Summarize) {
        Reply::Summarize(Some(summary)) => {
            assert_eq!((summary.group_type, summary.state), ("consumer", "Empty"));
        }
        other => panic!("{other:?}"),
    }
    group.assert_state_matches_log();
    group.pass(Duration::from_secs(2));
    assert!(consumer_joined(&mut group) > epoch);
}

#[test]
fn empty_consumer_group_is_removed_with_its_last_offset() {
    let mut group = group();
    consumer_joined(&mut group);
    group.call(beat(-1));
    group.commit(&[("read", 0, 3)]);
    group.expire();
    assert!(!group.group.is_gone());
    group.pass(Duration::from_secs(1));
    group.expire();
    assert!(group.group.is_gone());
    group.assert_state_matches_log();
}

#[test]
fn only_consumer_groups_validate_the_member_of_an_offset_fetch() {
    let fetch = |member_id: &str, epoch| {
        Request::FetchOffsets(FetchOffsets {
            member: Some((Arc::from(member_id), epoch)),
            require_stable: false,
            wanted: None,
        })
    };
    let mut classic = group();
    stable(&mut classic, "consumer");
    let reply = classic.call(fetch("stranger", 9));
    assert_eq!(reply, Reply::FetchOffsets(Ok(Vec::new())));
    let mut consumer = group();
    let epoch = consumer_joined(&mut consumer);
    for (member_id, epoch, error) in [
        ("stranger", epoch, GroupError::UnknownMemberId),
        ("m", epoch + 1, GroupError::StaleMemberEpoch),
    ] {
        let reply = consumer.call(fetch(member_id, epoch));
        assert_eq!(reply, Reply::FetchOffsets(Err(error)));
    }
    let reply = consumer.call(fetch("m", epoch));
    assert_eq!(reply, Reply::FetchOffsets(Ok(Vec::new())));
}

#[test]
fn member_too_large_to_persist_is_rejected_at_join() {
    let mut group = group();
    let mut refused = |change: &dyn Fn(&mut Join)| {
        let Request::Join(mut join) = join("consumer") else {
            unreachable!()
        };
        change(&mut join);
        let reply = group.call(Request::Join(join));
        let Reply::Join(Err(refused)) = &reply else {
            panic!("{reply:?}")
        };
        assert!(matches!(refused.error, GroupError::InvalidRequest(_)));
    };
    let long: Arc<str> = Arc::from("x".repeat(32_750));
    refused(&|join| join.client.id = Arc::clone(&long));
    refused(&|join| join.instance_id = Some(Arc::clone(&long)));
    refused(&|join| join.protocol_type = Arc::clone(&long));
    refused(&|join| join.protocols[0].0 = Arc::clone(&long));
    refused(&|join| join.protocols = vec![join.protocols[0].clone(); 101]);
    refused(&|join| join.protocols[0].1 = vec![0; 2_000_000].into());
    assert!(group.group.is_gone());
    assert_eq!(group.log, []);
}
