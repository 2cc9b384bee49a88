//! SyncGroup.

use super::*;

fn completing(members: usize) -> (Harness, Vec<Arc<str>>) {
    let mut harness = Harness::new();
    let tickets: Vec<Ticket> = (0..members).map(|_| harness.join(consumer())).collect();
    harness.advance(0);
    let ids = tickets
        .iter()
        .map(|t| harness.joined(*t).member_id)
        .collect();
    (harness, ids)
}

#[test]
fn leaders_assignment_is_persisted_and_distributed() {
    let (mut harness, ids) = completing(2);
    let follower = harness.sync(&ids[1], &[]);
    assert!(harness.is_parked(follower));
    let ghost: Arc<str> = Arc::from("ghost");
    let leader = harness.sync(
        &ids[0],
        &[(&ids[1], "two"), (&ghost, "nobody"), (&ids[0], "one")],
    );
    let synced = harness.synced(follower);
    assert_eq!(synced.assignment, "two");
    assert_eq!(synced.protocol_type.as_deref(), Some("consumer"));
    assert_eq!(synced.protocol.as_deref(), Some("range"));
    assert_eq!(harness.synced(leader).assignment, "one");
    assert_eq!(harness.group.state(), "Stable");
    let value = harness.last_record();
    assert_eq!((value.generation, value.members.len()), (1, 2));
    assert_eq!(value.leader.as_ref(), Some(&ids[0]));
    assert_eq!(value.members[1].assignment, "two");
    assert_eq!(value.members[1].subscription, protocol("range", &["t"]).1);
}

#[test]
fn group_becomes_stable_only_after_the_record_is_replayed() {
    let (mut harness, ids) = completing(1);
    let sync = Sync {
        identity: identity(&ids[0], 1),
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(ids[0].clone(), Bytes::from_static(b"one"))],
    };
    let ticket = harness.ticket();
    let step = harness.group.handle_sync(harness.now(), sync, ticket);
    assert_eq!(harness.group.state(), "CompletingRebalance");
    assert!(
        harness
            .group
            .members
            .get(&ids[0])
            .unwrap()
            .assignment
            .is_empty()
    );
    harness.apply(step);
    assert_eq!(harness.group.state(), "Stable");
}

#[test]
fn failed_assignment_append_triggers_a_rebalance() {
    let (mut harness, ids) = completing(2);
    let follower = harness.sync(&ids[1], &[]);
    harness.fail_next_append = true;
    let leader = harness.sync(&ids[0], &[(&ids[0], "one")]);
    for ticket in [follower, leader] {
        assert_eq!(
            harness.reply(ticket),
            Reply::Failed(GroupError::CoordinatorNotAvailable)
        );
    }
    assert_eq!(harness.group.state(), "PreparingRebalance");
    harness.join(as_member(&ids[0]));
    let ticket = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(ticket).generation, 2);
}

#[test]
fn member_omitted_by_the_leader_gets_an_empty_assignment() {
    let (mut harness, ids) = completing(2);
    let follower = harness.sync(&ids[1], &[]);
    harness.sync(&ids[0], &[(&ids[0], "one")]);
    assert_eq!(harness.synced(follower).assignment, "");
    assert_eq!(harness.last_record().members[1].assignment, "");
}

#[test]
fn sync_in_a_stable_group_returns_the_stored_assignment() {
    let (mut harness, ids) = completing(2);
    harness.sync(&ids[0], &[(&ids[1], "two")]);
    for _ in 0..2 {
        let ticket = harness.sync(&ids[1], &[(&ids[1], "not the leader's")]);
        assert_eq!(harness.synced(ticket).assignment, "two");
    }
}

#[test]
fn sync_with_wrong_generation_member_type_or_protocol_is_rejected() {
    let (mut harness, ids) = completing(1);
    let ghost: Arc<str> = Arc::from("ghost");
    let sync = |identity, protocol_type: Option<&str>, protocol_name: Option<&str>| Sync {
        identity,
        protocol_type: protocol_type.map(Arc::from),
        protocol_name: protocol_name.map(Arc::from),
        assignments: Vec::new(),
    };
    let own = identity(&ids[0], 1);
    for (sync, error) in [
        (
            sync(identity(&ghost, 1), None, None),
            GroupError::UnknownMemberId,
        ),
        (
            sync(identity(&ids[0], 0), None, None),
            GroupError::IllegalGeneration,
        ),
        (
            sync(own.clone(), Some("connect"), None),
            GroupError::InconsistentGroupProtocol,
        ),
        (
            sync(own.clone(), None, Some("sticky")),
            GroupError::InconsistentGroupProtocol,
        ),
    ] {
        let ticket = harness.sync_as(sync);
        assert_eq!(harness.sync_refused(ticket), error);
    }
    let ticket = harness.sync_as(sync(own, Some("consumer"), Some("range")));
    harness.synced(ticket);
}

#[test]
fn sync_during_the_join_phase_returns_rebalance_in_progress() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.join(as_member(&ids[0]));
    let ticket = harness.sync(&ids[1], &[]);
    assert_eq!(
        harness.sync_refused(ticket),
        GroupError::RebalanceInProgress
    );
}

#[test]
fn sync_to_an_empty_group_returns_unknown_member_id() {
    let mut harness = Harness::new();
    let ticket = harness.sync(&Arc::from("m"), &[]);
    assert_eq!(harness.sync_refused(ticket), GroupError::UnknownMemberId);
}

#[test]
fn second_sync_of_a_member_replaces_its_parked_sync() {
    let (mut harness, ids) = completing(2);
    let first = harness.sync(&ids[1], &[]);
    let second = harness.sync(&ids[1], &[]);
    assert_eq!(harness.sync_refused(first), GroupError::RebalanceInProgress);
    harness.sync(&ids[0], &[(&ids[1], "two")]);
    assert_eq!(harness.synced(second).assignment, "two");
}

#[test]
fn members_that_do_not_sync_within_the_rebalance_timeout_are_removed() {
    let (mut harness, ids) = completing(3);
    let parked = harness.sync(&ids[1], &[]);
    let beat = |harness: &mut Harness, ms: u64| {
        for _ in 0..ms / 5_000 {
            harness.advance(5_000);
            for id in [&ids[0], &ids[2]] {
                let _ = harness.heartbeat(id, 1);
            }
        }
    };
    beat(&mut harness, REBALANCE - 5_000);
    harness.advance(4_999);
    assert!(harness.is_parked(parked));
    assert_eq!(harness.group.members.len(), 3);
    harness.advance(1);
    assert_eq!(
        harness.sync_refused(parked),
        GroupError::RebalanceInProgress
    );
    assert_eq!(harness.group.members.len(), 1);
    assert_eq!(harness.group.state(), "PreparingRebalance");
    let ticket = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(ticket).leader, ids[1]);
}

#[test]
fn group_becomes_empty_if_no_member_syncs() {
    let (mut harness, ids) = completing(1);
    for _ in 0..11 {
        harness.advance(5_000);
        assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    }
    harness.advance(5_000);
    assert_eq!(harness.group.state(), "Empty");
    assert_eq!(harness.last_record().generation, 2);
}

#[test]
fn member_with_a_parked_sync_needs_no_heartbeat() {
    let (mut harness, ids) = completing(2);
    let parked = harness.sync(&ids[1], &[]);
    for _ in 0..5 {
        harness.advance(SESSION - 1);
        assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    }
    assert!(harness.is_parked(parked));
    harness.sync(&ids[0], &[]);
    harness.advance(SESSION - 1);
    assert_eq!(harness.group.members.len(), 2);
    assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    harness.advance(1);
    assert_eq!(
        harness.group.members.len(),
        1,
        "the session restarts with the sync response"
    );
}
