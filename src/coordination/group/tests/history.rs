//! The text of `milena why group`. Times are seconds since the start of the test.

use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};

use super::harness::{Harness, commit_by};
use crate::Ticket;
use crate::config::GroupConfig;
use crate::member::Client;
use crate::messages::{ConsumerHeartbeat, Identity, Join, LeavingMember, Reply, Request, Sync};
use milena_wire::model::{Timestamp, Uuid};
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::consumer_protocol::Subscription;

const SECOND: Duration = Duration::from_secs(1);

fn group() -> Harness {
    let group = Harness::new(GroupConfig {
        initial_rebalance_delay: Duration::ZERO,
        consumer_assignment_interval: Duration::ZERO,
        ..GroupConfig::default()
    });
    group.cluster.put("letters", 1, 2);
    group.cluster.put("cards", 2, 1);
    group
}

fn client(name: &str) -> Client {
    Client {
        id: Arc::from(name),
        host: Arc::from(format!("/host-of-{name}")),
    }
}

/// Builds a JoinGroup request.
fn join(name: &str, member_id: &Arc<str>, topic: &str) -> Join {
    let subscription = Subscription {
        version: 0,
        topics: vec![Arc::from(topic)],
        user_data: None,
        owned: Vec::new(),
        generation: -1,
        rack_id: None,
    };
    let [first, ..] = name.as_bytes() else {
        panic!("the name is empty")
    };
    Join {
        client: client(name),
        member_id: Arc::clone(member_id),
        instance_id: None,
        protocol_type: Arc::from("consumer"),
        protocols: vec![(Arc::from("range"), subscription.encode().unwrap())],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        reason: None,
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        fresh: Uuid([*first; 16]),
    }
}

fn new(name: &str) -> Join {
    join(name, &Arc::default(), "letters")
}

fn joined(group: &mut Harness, ticket: Ticket) -> Identity {
    match group.replies.remove(&ticket) {
        Some(Reply::Join(Ok(joined))) => Identity {
            member_id: joined.member_id,
            instance_id: None,
            generation: joined.generation,
        },
        other => panic!("{other:?}"),
    }
}

fn sync(group: &mut Harness, identity: &Identity) {
    let sync = Sync {
        identity: identity.clone(),
        protocol_type: None,
        protocol_name: None,
        assignments: Vec::new(),
    };
    group.send(Request::Sync(sync));
}

/// Forms a stable group of `ada`, the leader, and `bob`.
fn two(group: &mut Harness) -> [Identity; 2] {
    let ada = group.send(Request::Join(new("ada")));
    let ada = joined(group, ada);
    sync(group, &ada);
    group.pass(SECOND);
    let bob = group.send(Request::Join(new("bob")));
    let again = group.send(Request::Join(join("ada", &ada.member_id, "letters")));
    let members = [again, bob].map(|ticket| joined(group, ticket));
    members.iter().for_each(|member| sync(group, member));
    members
}

fn beat(group: &mut Harness, identity: &Identity) {
    group.send(Request::Heartbeat(identity.clone()));
}

fn check(group: &Harness, expected: &Expect) {
    let begin = Timestamp(1_700_000_000_000);
    let explanation = group.group.explain(group.now()).expect("the group exists");
    let seconds = |at: Timestamp| (at.0 - begin.0) / 1_000;
    let since = explanation
        .known_since
        .iter()
        .map(|(at, why)| format!("known since {}, {why}\n", seconds(*at)));
    let decisions = explanation
        .decisions
        .iter()
        .map(|(at, text)| format!("{} {text}\n", seconds(*at)));
    let advice = explanation
        .advice
        .iter()
        .map(|advice| format!("helps: {advice}\n"));
    let now = [format!("now: {}\n", explanation.present)];
    let lines: String = since.chain(decisions).chain(now).chain(advice).collect();
    expected.assert_eq(&lines);
}

#[test]
fn joins_and_leaves_are_listed_with_the_resulting_generation() {
    let mut group = group();
    let [_, bob] = two(&mut group);
    check(
        &group,
        &expect![[r#"
            0 ada-61616161 joined from host-of-ada
            0 generation 1 began with 1 member: ada-61616161
            1 bob-62626262 joined from host-of-bob
            1 generation 2 began with 2 members: ada-61616161, bob-62626262
            now: stable with 2 members: ada-61616161 (host-of-ada), bob-62626262 (host-of-bob)
        "#]],
    );
    group.pass(SECOND);
    let leaving = LeavingMember {
        member_id: bob.member_id,
        instance_id: None,
        reason: Some(Arc::from("the consumer is being closed")),
    };
    group.send(Request::Leave(vec![leaving]));
    check(
        &group,
        &expect![[r#"
            0 ada-61616161 joined from host-of-ada
            0 generation 1 began with 1 member: ada-61616161
            1 bob-62626262 joined from host-of-bob
            1 generation 2 began with 2 members: ada-61616161, bob-62626262
            2 bob-62626262 left: the consumer is being closed
            now: rebalancing: waiting up to 20 s for ada-61616161 (host-of-ada) to rejoin
            helps: a consumer rejoins on its next poll(); lower max.poll.records if polls are far apart
        "#]],
    );
}

#[test]
fn session_and_rebalance_timeouts_are_listed_with_their_length() {
    let mut group = group();
    let [ada, bob] = two(&mut group);
    for _ in 0..3 {
        group.pass(4 * SECOND);
        beat(&mut group, &ada);
    }
    // Bob's session has expired. Ada sends heartbeats but does not rejoin.
    for _ in 0..6 {
        group.pass(4 * SECOND);
        beat(&mut group, &ada);
    }
    let late = commit_by(&bob.member_id, bob.generation, &[("letters", 0, 7)]);
    group.call(Request::CommitOffsets(late.clone()));
    group.call(Request::CommitOffsets(late));
    check(
        &group,
        &expect![[r#"
            0 ada-61616161 joined from host-of-ada
            0 generation 1 began with 1 member: ada-61616161
            1 bob-62626262 joined from host-of-bob
            1 generation 2 began with 2 members: ada-61616161, bob-62626262
            11 bob-62626262 (host-of-bob) was removed: no heartbeat within its session timeout of 10 s
            31 ada-61616161 was removed: it did not rejoin within 20 s (max.poll.interval.ms)
            31 generation 3 has no members
            37 an offset commit from bob-62626262 was rejected: it is no longer a member (2 times)
            now: no members
            helps: processing took longer than max.poll.interval.ms; lower max.poll.records or raise the interval
        "#]],
    );
}

#[test]
fn rebalance_trigger_is_listed_with_its_reason() {
    let mut group = group();
    let [ada, bob] = two(&mut group);
    group.pass(SECOND);
    let other = join("bob", &bob.member_id, "cards");
    group.send(Request::Join(other.clone()));
    let again = group.send(Request::Join(join("ada", &ada.member_id, "letters")));
    let ada = joined(&mut group, again);
    sync(&mut group, &ada);
    let because = Join {
        reason: Some(Arc::from("the metadata has changed")),
        ..join("ada", &ada.member_id, "letters")
    };
    group.send(Request::Join(because));
    check(
        &group,
        &expect![[r#"
            0 ada-61616161 joined from host-of-ada
            0 generation 1 began with 1 member: ada-61616161
            1 bob-62626262 joined from host-of-bob
            1 generation 2 began with 2 members: ada-61616161, bob-62626262
            2 bob-62626262 changed its subscription
            2 generation 3 began with 2 members: ada-61616161, bob-62626262
            2 ada-61616161 requested a rebalance: the metadata has changed
            now: rebalancing: waiting up to 20 s for bob-62626262 (host-of-bob) to rejoin
            helps: a consumer rejoins on its next poll(); lower max.poll.records if polls are far apart
        "#]],
    );
}

#[test]
fn duplicate_static_member_is_listed() {
    let mut group = group();
    let fixed = |name| Join {
        instance_id: Some(Arc::from("reader-1")),
        ..new(name)
    };
    let ada = group.send(Request::Join(fixed("ada")));
    let ada = joined(&mut group, ada);
    sync(&mut group, &ada);
    group.send(Request::Join(fixed("bob")));
    let old = Identity {
        instance_id: Some(Arc::from("reader-1")),
        ..ada
    };
    let mut commit = commit_by("", 1, &[("letters", 0, 7)]);
    commit.identity = old;
    group.call(Request::CommitOffsets(commit));
    check(
        &group,
        &expect![[r#"
            0 reader-1-61616161 joined from host-of-ada
            0 generation 1 began with 1 member: reader-1-61616161
            0 reader-1-62626262 joined from host-of-bob and fenced the previous member with the same group.instance.id
            0 an offset commit from reader-1-61616161 was rejected: another member uses the same group.instance.id
            now: stable with 1 member: reader-1-62626262 (host-of-ada)
        "#]],
    );
}

#[test]
fn new_coordinator_reports_the_start_of_its_history() {
    let mut group = group();
    let [ada, _] = two(&mut group);
    group.pass(5 * SECOND);
    group.reload();
    let refused = Join {
        session_timeout_ms: 1,
        ..new("eve")
    };
    group.send(Request::Join(refused));
    let commit = Request::CommitOffsets(commit_by(&ada.member_id, 2, &[("letters", 0, 7)]));
    group.send_with_failed_append(commit.clone());
    group.send_with_failed_append(commit);
    check(
        &group,
        &expect![[r#"
            known since 6, when this broker became the coordinator
            6 a join from eve was rejected: its session.timeout.ms is not between group.min.session.timeout.ms and group.max.session.timeout.ms
            6 a write to __consumer_offsets failed, so an offset commit or a membership change was not applied
            now: stable with 2 members: ada-61616161 (host-of-ada), bob-62626262 (host-of-bob)
        "#]],
    );
}

#[test]
fn unknown_group_has_no_explanation() {
    let group = group();
    assert!(group.group.explain(group.now()).is_err());
}

/// A heartbeat of the consumer protocol.
fn consumer(name: &str, epoch: i32, topic: Option<&str>) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        client: client(name),
        member_id: Arc::from(format!("{name}-id-of-its-own")),
        member_epoch: epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: (epoch == 0).then_some(20_000),
        subscribed_topics: topic.map(|topic| vec![Arc::from(topic)]),
        subscribed_regex: None,
        server_assignor: None,
        owned: (epoch == 0).then(Assignment::new),
        access: None,
        fresh: Uuid::ZERO,
    }
}

fn send_heartbeat(group: &mut Harness, heartbeat: ConsumerHeartbeat) -> i32 {
    match group.call(Request::ConsumerHeartbeat(heartbeat)) {
        Reply::ConsumerHeartbeat(Ok(reply)) => reply.member_epoch,
        other => panic!("{other:?}"),
    }
}

#[test]
fn consumer_protocol_rebalances_are_listed() {
    let mut group = group();
    let ada = send_heartbeat(&mut group, consumer("ada", 0, Some("letters")));
    group.pass(SECOND);
    send_heartbeat(&mut group, consumer("bob", 0, Some("letters")));
    check(
        &group,
        &expect![[r#"
            0 ada-ada-id-o joined from host-of-ada
            0 epoch 2 assigned the partitions to 1 member: ada-ada-id-o
            1 bob-bob-id-o joined from host-of-bob
            1 epoch 3 assigned the partitions to 2 members: ada-ada-id-o, bob-bob-id-o
            now: rebalancing: waiting for the next heartbeat from ada-ada-id-o (host-of-ada), bob-bob-id-o (host-of-bob)
        "#]],
    );
    // Ada does not revoke the partition that is assigned to Bob.
    send_heartbeat(&mut group, consumer("ada", ada, None));
    check(
        &group,
        &expect![[r#"
            0 ada-ada-id-o joined from host-of-ada
            0 epoch 2 assigned the partitions to 1 member: ada-ada-id-o
            1 bob-bob-id-o joined from host-of-bob
            1 epoch 3 assigned the partitions to 2 members: ada-ada-id-o, bob-bob-id-o
            now: rebalancing: waiting for ada-ada-id-o (host-of-ada) to revoke partitions
            helps: a consumer revokes partitions on its next poll(); lower max.poll.records if polls are far apart
        "#]],
    );
    for _ in 0..6 {
        group.pass(4 * SECOND);
        group.call(Request::ConsumerHeartbeat(consumer("ada", ada, None)));
        group.call(Request::ConsumerHeartbeat(consumer("bob", 0, None)));
    }
    check(
        &group,
        &expect![[r#"
            0 ada-ada-id-o joined from host-of-ada
            0 epoch 2 assigned the partitions to 1 member: ada-ada-id-o
            1 bob-bob-id-o joined from host-of-bob
            1 epoch 3 assigned the partitions to 2 members: ada-ada-id-o, bob-bob-id-o
            21 ada-ada-id-o was removed: it did not revoke its partitions within 20 s (max.poll.interval.ms)
            now: rebalancing: a new assignment is computed at the next heartbeat
            helps: processing took longer than max.poll.interval.ms; lower max.poll.records or raise the interval
        "#]],
    );
}

#[test]
fn consumer_protocol_lists_topic_changes_subscriptions_and_timeouts() {
    let mut group = group();
    let ada = send_heartbeat(&mut group, consumer("ada", 0, Some("letters")));
    group.pass(SECOND);
    group.cluster.put("letters", 1, 5);
    group.topics_changed(&[]);
    let ada = send_heartbeat(&mut group, consumer("ada", ada, None));
    group.pass(SECOND);
    send_heartbeat(&mut group, consumer("ada", ada, Some("cards")));
    group.pass(50 * SECOND);
    send_heartbeat(&mut group, consumer("bob", 0, Some("letters")));
    send_heartbeat(&mut group, consumer("bob", -1, None));
    check(
        &group,
        &expect![[r#"
            0 ada-ada-id-o joined from host-of-ada
            0 epoch 2 assigned the partitions to 1 member: ada-ada-id-o
            1 subscribed topics were created, deleted or got more partitions
            1 epoch 3 assigned the partitions to 1 member: ada-ada-id-o
            2 ada-ada-id-o changed its subscription
            2 epoch 4 assigned the partitions to 1 member: ada-ada-id-o
            22 ada-ada-id-o was removed: it did not revoke its partitions within 20 s (max.poll.interval.ms)
            52 bob-bob-id-o joined from host-of-bob
            52 epoch 6 assigned the partitions to 1 member: bob-bob-id-o
            52 bob-bob-id-o left
            now: no members
            helps: processing took longer than max.poll.interval.ms; lower max.poll.records or raise the interval
        "#]],
    );
}
