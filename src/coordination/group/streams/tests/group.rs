//! Tests of a streams group through the requests of a [`crate::group::Group`].

use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;

use super::super::messages::{Heartbeat, HeartbeatReply, StatusCode};
use super::{Thread, config, describe, harness, names, send, word_count};
use crate::config::GroupConfig;
use crate::group::tests::harness::{Harness, commit_by};
use crate::messages::{GroupError, Join, Reply, Request, TransactionalProducer};
use milena_wire::model::{ProducerEpoch, ProducerId, Uuid};
use milena_wire::protocol::consumer_offsets::streams::Endpoint;

fn codes(reply: &HeartbeatReply) -> Vec<StatusCode> {
    reply.statuses.iter().map(|status| status.code).collect()
}

fn with_epoch(thread: &Thread, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        member_epoch,
        ..thread.request()
    }
}

fn static_thread(id: &str) -> Thread {
    Thread {
        instance_id: Some("one".into()),
        ..Thread::new(id)
    }
}

/// Returns two threads, of which the first owns all tasks and the second has just joined.
fn two_threads(group: &mut Harness) -> (Thread, Thread) {
    let mut a = Thread::new("a");
    let mut b = Thread::new("b");
    assert_eq!(a.beat(group), "0_0 0_1 1_0 1_1");
    assert_eq!(b.beat(group), "");
    (a, b)
}

#[test]
fn tasks_are_assigned_once_all_topics_exist_and_the_delays_have_passed() {
    let mut group = Harness::new(GroupConfig::default());
    let mut a = Thread::new("a");
    let reply = a.beat_with(&mut group, |_| {});
    assert_eq!(
        codes(&reply),
        [
            StatusCode::AssignmentDelayed,
            StatusCode::MissingSourceTopics
        ]
    );
    group.pass(Duration::from_secs(3));
    group.cluster.put("in", 1, 1);
    let reply = a.beat_with(&mut group, |_| {});
    assert_eq!(codes(&reply), [StatusCode::MissingInternalTopics]);
    assert_eq!(describe(&mut group).state, "NotReady");
    for (topic, id) in reply.missing_topics.iter().zip(2..) {
        group.cluster.put(&topic.name, id, topic.partitions);
    }
    assert_eq!(
        codes(&a.beat_with(&mut group, |_| {})),
        [StatusCode::AssignmentDelayed]
    );
    assert_eq!(describe(&mut group).state, "Assigning");
    group.pass(Duration::from_secs(1));
    assert_eq!(a.beat(&mut group), "0_0 1_0");
    let records = group.log.len();
    assert_eq!(a.beat_with(&mut group, |_| {}).assignment, None);
    assert_eq!(group.log.len(), records);

    group.delete_topics(&["in"]);
    group.pass(Duration::from_secs(1));
    assert_eq!(a.beat(&mut group), "");
    let explanation = group.group.explain(group.now()).unwrap();
    let history: Vec<String> = explanation.decisions.into_iter().map(|it| it.1).collect();
    expect![[r"
        app-a joined from 10.0.0.1
        the topology is not ready: Source topics in are missing.
        the topology is not ready: Internal topics are missing: counts, words
        subscribed topics were created, deleted or got more partitions
        epoch 4 assigned the tasks to 1 member: app-a
        the topology is not ready: Source topics in are missing."]]
    .assert_eq(&history.join("\n"));
    assert_eq!(
        explanation.present,
        "not ready: Source topics in are missing."
    );
}

#[test]
fn a_task_moves_only_after_its_owner_has_revoked_it() {
    let mut group = harness(config(0), 2);
    let (mut a, mut b) = two_threads(&mut group);
    assert_eq!(a.beat(&mut group), "0_0 1_0");
    assert_eq!(b.beat(&mut group), "");
    assert_eq!(describe(&mut group).state, "Reconciling");
    a.beat(&mut group);
    assert_eq!(b.beat(&mut group), "0_1 1_1");
    assert_eq!(describe(&mut group).state, "Stable");
    group.assert_state_matches_log();
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed_even_after_a_reload() {
    let mut group = harness(config(0), 2);
    let (mut a, mut b) = two_threads(&mut group);
    a.beat(&mut group);
    group.reload();
    group.pass(Duration::from_secs(10));
    assert_eq!(
        send(&mut group, a.request()),
        Err(GroupError::UnknownMemberId)
    );
    assert_eq!(b.beat(&mut group), "0_0 0_1 1_0 1_1");
    group.pass(Duration::from_secs(45));
    assert_eq!(describe(&mut group).state, "Empty");
}

#[test]
fn an_assignment_is_repeated_if_its_response_was_lost() {
    let mut group = harness(config(0), 2);
    let (a, mut b) = two_threads(&mut group);
    send(&mut group, with_epoch(&a, -1)).unwrap();
    let lost = send(&mut group, b.request()).unwrap();
    assert_eq!(b.beat(&mut group), names(&lost.assignment.unwrap()));
    let fenced = send(&mut group, with_epoch(&b, b.epoch + 1));
    assert!(matches!(fenced, Err(GroupError::FencedMemberEpoch(_))));
}

#[test]
fn a_rejected_heartbeat_changes_nothing() {
    let mut limited = config(0);
    limited.streams.members_max = 1;
    let mut group = harness(limited, 2);
    let mut a = Thread::new("a");
    let mut invalid = word_count();
    invalid.subtopologies[0].sources.clear();
    let with_topology = |topology| Heartbeat {
        topology: Some(Arc::new(topology)),
        ..Thread::new("a").request()
    };
    assert!(matches!(
        send(&mut group, with_topology(invalid)),
        Err(GroupError::InvalidTopology(_))
    ));
    assert!(group.group.is_gone());

    a.beat(&mut group);
    let before = describe(&mut group);
    let mut changed = word_count();
    changed.subtopologies[1].changelogs.clear();
    assert_eq!(
        send(&mut group, with_topology(changed)),
        Err(GroupError::TopologyChanged)
    );
    assert_eq!(
        send(&mut group, Thread::new("b").request()),
        Err(GroupError::GroupMaxSizeReached)
    );
    let mut task = a.owned.pop_first().unwrap();
    task.partition = 2;
    a.owned.insert(task);
    assert!(matches!(
        send(&mut group, a.request()),
        Err(GroupError::InvalidRequest(_))
    ));
    assert_eq!(describe(&mut group), before);
}

#[test]
fn a_restarted_static_member_gets_its_tasks_without_a_rebalance() {
    let mut group = harness(config(0), 1);
    let mut old = static_thread("a1");
    let mut new = static_thread("a2");
    let tasks = old.beat(&mut group);
    assert_eq!(
        send(&mut group, new.request()),
        Err(GroupError::UnreleasedInstanceId)
    );
    send(&mut group, with_epoch(&old, -2)).unwrap();
    assert_eq!(new.beat(&mut group), tasks);
    assert_eq!(new.epoch, old.epoch);
    assert_eq!(
        send(&mut group, old.request()),
        Err(GroupError::FencedInstanceId)
    );
    assert_eq!(describe(&mut group).members.len(), 1);
    group.assert_state_matches_log();
}

#[test]
fn a_shutdown_request_reaches_every_member_until_all_have_left() {
    let mut group = harness(config(0), 2);
    let (mut a, mut b) = two_threads(&mut group);
    a.beat_with(&mut group, |request| {
        request.member_epoch = -1;
        request.requests_shutdown = true;
    });
    assert_eq!(
        codes(&b.beat_with(&mut group, |_| {})),
        [StatusCode::ShutdownApplication]
    );
    send(&mut group, with_epoch(&b, -1)).unwrap();
    assert_eq!(codes(&Thread::new("c").beat_with(&mut group, |_| {})), []);
}

#[test]
fn endpoints_are_merged_and_sent_again_after_a_change_or_a_reload() {
    let mut group = harness(config(0), 2);
    let mut threads = [Thread::new("a1"), Thread::new("a2")];
    let mut epoch = 0;
    let mut beat = |group: &mut Harness, index: usize| {
        let reply = threads[index].beat_with(group, |request| {
            request.endpoint = Some(Endpoint {
                host: "a".into(),
                port: 80,
            });
            request.endpoints_epoch = epoch;
        });
        epoch = reply.endpoints_epoch;
        reply.endpoints
    };
    for index in [0, 1, 0, 0] {
        beat(&mut group, index);
    }
    let endpoints = beat(&mut group, 1).unwrap();
    assert_eq!(endpoints.len(), 1);
    assert_eq!(
        endpoints[0].active,
        [("in".into(), vec![0, 1]), ("words".into(), vec![0, 1])].into()
    );
    assert_eq!(beat(&mut group, 1), None);
    group.reload();
    assert_eq!(beat(&mut group, 1), Some(endpoints));
}

#[test]
fn a_commit_with_an_older_epoch_needs_a_task_that_was_active_since_then() {
    let mut group = harness(config(0), 2);
    let (mut a, mut b) = two_threads(&mut group);
    let old = a.epoch;
    a.beat(&mut group);
    a.beat(&mut group);
    b.beat(&mut group);
    let mut commit = |member, epoch, topic, partition, in_transaction: bool| {
        let mut request = commit_by(member, epoch, &[(topic, partition, 1)]);
        if in_transaction {
            request.version = 5;
            request.transaction = Some(TransactionalProducer {
                id: ProducerId(1),
                epoch: ProducerEpoch(0),
            });
        }
        match group.call(Request::CommitOffsets(request)) {
            Reply::CommitOffsets(result) => result.map(drop),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(commit("a", old, "in", 0, false), Ok(()));
    assert_eq!(commit("a", old, "words", 0, true), Ok(()));
    assert_eq!(
        commit("a", old, "in", 1, false),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(
        commit("a", old, "in", 1, true),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        commit("a", old, "counts", 0, false),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(
        commit("b", old, "in", 1, false),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(commit("b", b.epoch, "in", 1, true), Ok(()));
    assert_eq!(
        commit("", -1, "in", 1, false),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn offsets_of_inputs_expire_only_once_the_group_is_empty() {
    let mut short = config(0);
    short.offsets_retention = Duration::from_secs(1);
    let mut group = harness(short, 1);
    group.commit(&[("in", 0, 5), ("other", 0, 6)]);
    let mut a = Thread::new("a");
    a.beat(&mut group);
    group.pass(Duration::from_secs(2));
    group.expire();
    assert_eq!(group.fetch_all(), [("in".to_owned(), 0, 5)]);
    assert_eq!(
        group.call(Request::Delete),
        Reply::Delete(Err(GroupError::NonEmptyGroup))
    );
    send(&mut group, with_epoch(&a, -1)).unwrap();
    group.expire();
    assert!(group.group.is_gone());
    group.assert_state_matches_log();
}

#[test]
fn only_an_empty_group_changes_between_classic_and_streams_and_it_keeps_its_offsets() {
    let mut group = harness(config(0), 1);
    let mut a = Thread::new("a");
    let join = Request::Join(Join {
        client: a.request().client,
        member_id: "".into(),
        instance_id: None,
        protocol_type: "connect".into(),
        protocols: vec![("default".into(), bytes::Bytes::new())],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        reason: None,
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        fresh: Uuid([9; 16]),
    });
    group.commit(&[("in", 0, 5)]);
    for _ in 0..2 {
        assert!(matches!(group.call(join.clone()), Reply::Join(Ok(_))));
        assert!(matches!(
            send(&mut group, a.request()),
            Err(GroupError::GroupIdNotFound(_))
        ));
        group.pass(Duration::from_secs(30));
        assert_eq!(a.beat(&mut group), "0_0 1_0");
        let Reply::Join(Err(rejected)) = group.call(join.clone()) else {
            panic!("a classic member joined a streams group");
        };
        assert_eq!(rejected.error, GroupError::InconsistentGroupProtocol);
        send(&mut group, with_epoch(&a, -1)).unwrap();
        a = Thread::new("a");
        group.assert_state_matches_log();
    }
    assert_eq!(group.fetch_all(), [("in".to_owned(), 0, 5)]);
}
