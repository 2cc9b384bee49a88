//! Heartbeat, OffsetCommit, LeaveGroup and session timeouts.

use super::*;

#[test]
fn member_is_removed_exactly_at_its_session_timeout() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.advance(SESSION - 1);
    assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    assert_eq!(harness.group.members.len(), 2);
    harness.advance(1);
    assert!(!harness.group.members.contains(&ids[1]));
    assert_eq!(harness.group.state(), "PreparingRebalance");
    assert_eq!(
        harness.heartbeat(&ids[0], 1),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(
        harness.heartbeat(&ids[1], 1),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn expiry_of_the_last_member_persists_an_empty_group() {
    let (mut harness, _) = Harness::stable(vec![consumer()]);
    harness.advance(SESSION);
    assert_eq!(harness.group.state(), "Empty");
    let expected = ClassicGroupValue {
        protocol_type: Arc::from("consumer"),
        generation: 2,
        protocol: None,
        leader: None,
        state_since: Timestamp(WALL + SESSION as i64),
        members: Vec::new(),
    };
    assert_eq!(*harness.last_record(), expected);
    assert_eq!(harness.group.next_timeout(), None);
}

#[test]
fn heartbeat_with_wrong_generation_or_unknown_member_is_rejected() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    assert_eq!(
        harness.heartbeat(&ids[0], 0),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        harness.heartbeat(&Arc::from("ghost"), 1),
        Err(GroupError::UnknownMemberId)
    );
    let stranger = Identity {
        instance_id: Some(Arc::from("i")),
        ..identity(&ids[0], 1)
    };
    assert_eq!(
        harness.heartbeat_as(&stranger),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn heartbeat_succeeds_during_the_sync_phase() {
    let mut harness = Harness::new();
    let ticket = harness.join(consumer());
    harness.advance(0);
    let member_id = harness.joined(ticket).member_id;
    assert_eq!(harness.heartbeat(&member_id, 1), Ok(()));
}

#[test]
fn leave_triggers_a_rebalance() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    assert_eq!(harness.leave(&[leaving(&ids[0], None)]), Ok(vec![Ok(())]));
    assert_eq!(
        harness.heartbeat(&ids[1], 1),
        Err(GroupError::RebalanceInProgress)
    );
    let ticket = harness.join(as_member(&ids[1]));
    let joined = harness.joined(ticket);
    assert_eq!((joined.generation, &joined.leader), (2, &ids[1]));
}

#[test]
fn leave_of_the_last_member_persists_an_empty_group() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    assert_eq!(harness.leave(&[leaving(&ids[0], None)]), Ok(vec![Ok(())]));
    assert_eq!(harness.group.state(), "Empty");
    assert_eq!(harness.last_record().generation, 2);
    assert!(harness.group.subscribed_topics().unwrap().is_empty());
    let ticket = harness.join(as_member(&ids[0]));
    assert_eq!(harness.join_refused(ticket).0, GroupError::UnknownMemberId);
}

#[test]
fn batch_leave_returns_one_result_per_member() {
    let (mut harness, ids) = Harness::stable(vec![
        consumer(),
        static_consumer("a"),
        static_consumer("b"),
        static_consumer("c"),
    ]);
    let results = harness.leave(&[
        leaving("", Some("a")),
        leaving("", Some("a")),
        leaving("", None),
        leaving("ghost", None),
        leaving(&ids[2], Some("b")),
        leaving("ghost", Some("c")),
    ]);
    let unknown = || Err(GroupError::UnknownMemberId);
    assert_eq!(
        results,
        Ok(vec![
            Ok(()),
            unknown(),
            unknown(),
            unknown(),
            Ok(()),
            Err(GroupError::FencedInstanceId)
        ])
    );
    assert_eq!(harness.group.members.len(), 2);
    assert_eq!(harness.group.state(), "PreparingRebalance");
}

#[test]
fn leave_of_an_unknown_member_does_not_trigger_a_rebalance() {
    let (mut harness, _) = Harness::stable(vec![consumer()]);
    let results = harness.leave(&[leaving("ghost", None)]);
    assert_eq!(results, Ok(vec![Err(GroupError::UnknownMemberId)]));
    assert_eq!(harness.group.state(), "Stable");
}

#[test]
fn leave_of_an_unknown_group_returns_unknown_member_id() {
    let mut harness = Harness::new();
    let result = harness.leave(&[leaving("m", None)]);
    assert_eq!(result, Ok(vec![Err(GroupError::UnknownMemberId)]));
    assert!(harness.log.is_empty());
}

#[test]
fn leave_fails_the_members_parked_requests() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let parked = harness.join(as_member(&ids[0]));
    harness
        .leave(&[leaving(&ids[0], None)])
        .unwrap()
        .remove(0)
        .unwrap();
    let expected = (GroupError::UnknownMemberId, String::new());
    assert_eq!(harness.join_refused(parked), expected);

    let ticket = harness.join(as_member(&ids[1]));
    let generation = harness.joined(ticket).generation;
    let other = harness.join(consumer());
    assert!(harness.is_parked(other));
    harness.join(as_member(&ids[1]));
    let other = harness.joined(other).member_id;
    let sync = harness.sync(&other, &[]);
    harness
        .leave(&[leaving(&other, None)])
        .unwrap()
        .remove(0)
        .unwrap();
    assert_eq!(harness.sync_refused(sync), GroupError::UnknownMemberId);
    assert!(harness.group.generation > generation);
}

#[test]
fn leave_of_a_pending_id_completes_the_join_phase() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = harness.join_refused(ticket);
    let parked = harness.join(as_member(&ids[0]));
    assert_eq!(harness.leave(&[leaving(&pending, None)]), Ok(vec![Ok(())]));
    assert_eq!(harness.joined(parked).generation, 2);
}

#[test]
fn join_phase_completes_when_the_missing_member_leaves_or_expires() {
    for leaves in [true, false] {
        let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
        let parked = harness.join(as_member(&ids[0]));
        if leaves {
            harness
                .leave(&[leaving(&ids[1], None)])
                .unwrap()
                .remove(0)
                .unwrap();
        } else {
            harness.advance(SESSION);
        }
        assert_eq!(harness.joined(parked).members.len(), 1);
    }
}

#[test]
fn only_members_of_the_current_generation_can_commit() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    let no_member: Arc<str> = Arc::from("");
    assert_eq!(harness.commit(identity(&ids[0], 1)), Ok(()));
    for (identity, error) in [
        (identity(&ids[0], 0), GroupError::IllegalGeneration),
        (identity(&ids[0], -1), GroupError::IllegalGeneration),
        (
            identity(&Arc::from("ghost"), 1),
            GroupError::UnknownMemberId,
        ),
        (identity(&no_member, -1), GroupError::UnknownMemberId),
        (identity(&no_member, 1), GroupError::UnknownMemberId),
    ] {
        assert_eq!(harness.commit(identity.clone()), Err(error), "{identity:?}");
    }
}

#[test]
fn empty_group_accepts_commits_without_a_generation() {
    let mut harness = Harness::new();
    let no_member: Arc<str> = Arc::from("");
    assert_eq!(harness.commit(identity(&no_member, -1)), Ok(()));
    assert_eq!(
        harness.commit(identity(&Arc::from("m"), 1)),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn commits_succeed_in_the_join_phase_and_fail_in_the_sync_phase() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.join(as_member(&ids[0]));
    assert_eq!(harness.commit(identity(&ids[1], 1)), Ok(()));
    harness.join(as_member(&ids[1]));
    assert_eq!(
        harness.commit(identity(&ids[1], 2)),
        Err(GroupError::RebalanceInProgress)
    );
}

#[test]
fn commit_renews_the_session() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    harness.advance(SESSION - 1);
    assert_eq!(harness.commit(identity(&ids[0], 1)), Ok(()));
    harness.advance(SESSION - 1);
    assert_eq!(harness.group.state(), "Stable");
    harness.advance(1);
    assert_eq!(harness.group.state(), "Empty");
}

#[test]
fn offsets_and_groups_in_use_are_not_deleted() {
    let (harness, _) = Harness::stable(vec![consumer()]);
    assert_eq!(harness.group.check_delete(), Err(GroupError::NonEmptyGroup));
    assert_eq!(
        harness.group.check_delete_offsets(),
        Ok(()),
        "topic by topic"
    );
    let (harness, _) = Harness::stable(vec![Join {
        protocol_type: Arc::from("connect"),
        ..consumer()
    }]);
    assert_eq!(
        harness.group.check_delete_offsets(),
        Err(GroupError::NonEmptyGroup)
    );
    assert_eq!(Harness::new().group.check_delete(), Ok(()));
}

#[test]
fn a_group_whose_members_leave_before_its_first_generation_is_empty_after_the_delay() {
    let mut harness = Harness::with(GroupConfig::default());
    let ticket = harness.join(consumer());
    let member_id = harness.group.members.ids().remove(0);
    assert_eq!(
        harness.leave(&[leaving(&member_id, None)]),
        Ok(vec![Ok(())])
    );
    assert_eq!(harness.join_refused(ticket).0, GroupError::UnknownMemberId);
    assert_eq!(harness.group.state(), "PreparingRebalance");
    harness.advance(3_000);
    assert_eq!(harness.group.state(), "Empty");
    assert_eq!(harness.last_record().generation, 1);
}

#[test]
fn failed_append_of_the_empty_group_keeps_the_live_state_empty() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    harness.fail_next_append = true;
    let result = harness.leave(&[leaving(&ids[0], None)]);
    assert_eq!(result, Err(GroupError::CoordinatorNotAvailable));
    assert_eq!(harness.group.state(), "Empty");
    harness.reload();
    assert_eq!(harness.group.state(), "Stable");
}
