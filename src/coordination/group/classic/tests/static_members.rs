//! Static members (KIP-345).

use super::*;

fn restarted(instance_id: &str, supports_skipping_assignment: bool) -> Join {
    Join {
        supports_skipping_assignment,
        ..static_consumer(instance_id)
    }
}

#[test]
fn restarted_static_member_keeps_its_assignment_without_a_rebalance() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    let before = harness.log.len();
    let ticket = harness.join(restarted("b", true));
    let joined = harness.joined(ticket);
    assert_ne!(joined.member_id, ids[1]);
    assert_eq!((joined.generation, joined.members.len()), (1, 0));
    assert_eq!(harness.group.state(), "Stable");
    assert_eq!(harness.log.len(), before + 1);
    let ids_in_log: Vec<&Arc<str>> = harness
        .last_record()
        .members
        .iter()
        .map(|m| &m.member_id)
        .collect();
    assert_eq!(ids_in_log, [&ids[0], &joined.member_id]);
    let sync = harness.sync(&joined.member_id, &[]);
    assert_eq!(harness.synced(sync).assignment, format!("to {}", ids[1]));
}

#[test]
fn restarted_leader_gets_skip_assignment() {
    let (mut harness, _) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    let ticket = harness.join(restarted("a", true));
    let joined = harness.joined(ticket);
    assert!(joined.skip_assignment);
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(joined.members.len(), 2);
}

#[test]
fn restarted_leader_without_skip_assignment_gets_its_old_id_as_leader() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    let ticket = harness.join(restarted("a", false));
    let joined = harness.joined(ticket);
    assert!(!joined.skip_assignment);
    assert_eq!(joined.leader, ids[0]);
    assert!(joined.members.is_empty());
    assert_eq!(
        harness.last_record().leader.as_ref(),
        Some(&joined.member_id)
    );
}

#[test]
fn replaced_member_is_fenced_in_every_request() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    harness.join(restarted("b", true));
    let ghost = Identity {
        instance_id: Some(Arc::from("b")),
        ..identity(&ids[1], 1)
    };
    let fenced = GroupError::FencedInstanceId;
    assert_eq!(harness.heartbeat_as(&ghost), Err(fenced.clone()));
    assert_eq!(harness.commit(ghost.clone()), Err(fenced.clone()));
    let join = harness.join(Join {
        member_id: ids[1].clone(),
        ..static_consumer("b")
    });
    assert_eq!(
        harness.join_refused(join),
        (fenced.clone(), ids[1].to_string())
    );
    let sync = harness.sync_as(Sync {
        identity: ghost,
        protocol_type: None,
        protocol_name: None,
        assignments: Vec::new(),
    });
    assert_eq!(harness.sync_refused(sync), fenced);
    let left = harness.leave(&[leaving(&ids[1], Some("b"))]);
    assert_eq!(left, Ok(vec![Err(fenced)]));
}

#[test]
fn restart_during_the_join_phase_fences_the_parked_join() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    let parked = harness.join(Join {
        member_id: ids[0].clone(),
        ..static_consumer("a")
    });
    let again = harness.join(restarted("a", true));
    assert_eq!(
        harness.join_refused(parked),
        (GroupError::FencedInstanceId, ids[0].to_string())
    );
    harness.join(Join {
        member_id: ids[1].clone(),
        ..static_consumer("b")
    });
    let joined = harness.joined(again);
    assert_eq!((joined.generation, &joined.leader), (2, &joined.member_id));
}

#[test]
fn restart_during_the_sync_phase_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let tickets = [
        harness.join(static_consumer("a")),
        harness.join(static_consumer("b")),
    ];
    harness.advance(0);
    let ids = tickets.map(|ticket| harness.joined(ticket).member_id);
    let sync = harness.sync(&ids[1], &[]);
    let again = harness.join(restarted("b", true));
    assert_eq!(harness.sync_refused(sync), GroupError::FencedInstanceId);
    assert!(harness.is_parked(again));
    assert_eq!(harness.group.state(), "PreparingRebalance");
}

#[test]
fn restart_that_changes_the_selected_protocol_triggers_a_rebalance() {
    let both = |instance_id| Join {
        protocols: vec![protocol("range", &["t"]), protocol("sticky", &["t"])],
        ..static_consumer(instance_id)
    };
    let (mut harness, _) = Harness::stable(vec![both("a")]);
    let ticket = harness.join(Join {
        protocols: vec![protocol("sticky", &["t"])],
        ..both("a")
    });
    assert_eq!(&*harness.joined(ticket).protocol, "sticky");
    assert_eq!(harness.group.generation, 2);
}

#[test]
fn failed_replacement_append_is_rolled_back() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    harness.fail_next_append = true;
    let ticket = harness.join(restarted("a", true));
    assert_eq!(
        harness.reply(ticket),
        Reply::Failed(GroupError::CoordinatorNotAvailable)
    );
    harness.log_is_behind = false;
    harness.check();
    assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    assert_eq!(harness.group.members.leader(), Some(&ids[0]));
}

#[test]
fn a_static_member_that_does_not_rejoin_stays_until_it_fails_to_sync() {
    let (mut harness, ids) = Harness::stable(vec![
        static_consumer("a"),
        Join {
            session_timeout_ms: 1_000_000,
            ..static_consumer("b")
        },
    ]);
    let again = Join {
        session_timeout_ms: 1_000_000,
        member_id: ids[0].clone(),
        ..static_consumer("a")
    };
    let ticket = harness.join(again.clone());
    harness.advance(REBALANCE);
    assert_eq!(harness.joined(ticket).members.len(), 2);
    harness.sync(&ids[0], &[]);
    assert_eq!(harness.group.state(), "Stable");
    harness.advance(REBALANCE - 1);
    assert_eq!(harness.group.members.len(), 2);
    harness.advance(1);
    assert_eq!(harness.group.members.len(), 1);
    assert_eq!(harness.group.state(), "PreparingRebalance");
}

#[test]
fn join_phase_with_only_absent_static_members_is_retried_until_they_expire() {
    let (mut harness, ids) = Harness::stable(vec![
        consumer(),
        Join {
            session_timeout_ms: 100_000,
            ..static_consumer("b")
        },
    ]);
    harness
        .leave(&[leaving(&ids[0], None)])
        .unwrap()
        .remove(0)
        .unwrap();
    harness.advance(99_999);
    assert_eq!(harness.group.state(), "PreparingRebalance");
    assert_eq!(harness.group.generation, 1);
    harness.advance(1);
    assert_eq!(harness.group.state(), "Empty");
    assert_eq!(harness.last_record().generation, 2);
}

#[test]
fn pending_sync_moves_to_the_new_member_id() {
    let mut harness = Harness::new();
    let tickets = [
        harness.join(static_consumer("a")),
        harness.join(static_consumer("b")),
    ];
    harness.advance(0);
    let ids = tickets.map(|ticket| harness.joined(ticket).member_id);
    harness.sync(&ids[0], &[]);
    let ticket = harness.join(restarted("b", true));
    let member_id = harness.joined(ticket).member_id;
    let sync = harness.sync(&member_id, &[]);
    harness.synced(sync);
    for _ in 0..10 {
        harness.advance(SESSION - 1);
        assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
        assert_eq!(harness.heartbeat(&member_id, 1), Ok(()));
    }
}

#[test]
fn member_restarted_during_a_rebalance_is_not_fenced_by_the_next_coordinator() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    harness.join(Join {
        member_id: ids[0].clone(),
        ..static_consumer("a")
    });
    let again = harness.join(restarted("b", true));
    let joined = harness.joined(again);
    harness.reload();
    let new = Identity {
        instance_id: Some(Arc::from("b")),
        ..identity(&joined.member_id, joined.generation)
    };
    assert_eq!(
        harness.heartbeat_as(&new),
        Err(GroupError::IllegalGeneration)
    );
}
