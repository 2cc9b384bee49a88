//! Loading a classic group from the log, and describing it.

use super::*;

#[test]
fn a_loaded_stable_group_serves_heartbeats_and_syncs_at_once() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), static_consumer("a")]);
    harness.reload();
    assert_eq!(harness.group.state(), "Stable");
    assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    let ticket = harness.sync(&ids[1], &[]);
    assert_eq!(harness.synced(ticket).assignment, format!("to {}", ids[1]));
    let ticket = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(ticket).leader, ids[0]);
}

#[test]
fn sessions_start_when_loading_finishes() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.now += 1_000_000;
    harness.reload();
    harness.advance(SESSION - 1);
    assert_eq!(harness.group.members.len(), 2);
    assert_eq!(harness.heartbeat(&ids[0], 1), Ok(()));
    harness.advance(1);
    assert_eq!(harness.group.members.len(), 1);
}

#[test]
fn rebalance_in_progress_is_lost_on_a_coordinator_change() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.join(as_member(&ids[0]));
    harness.join(as_member(&ids[1]));
    assert_eq!(harness.group.generation, 2);
    harness.reload();
    assert_eq!(
        (harness.group.generation, harness.group.state()),
        (1, "Stable")
    );
    assert_eq!(
        harness.heartbeat(&ids[0], 2),
        Err(GroupError::IllegalGeneration)
    );
}

#[test]
fn an_empty_group_is_loaded_with_its_generation() {
    let (mut harness, _) = Harness::stable(vec![consumer()]);
    harness.advance(SESSION);
    harness.reload();
    assert_eq!(
        (harness.group.state(), harness.group.generation),
        ("Empty", 2)
    );
    assert!(harness.group.is_stored());
    let ticket = harness.join(consumer());
    harness.advance(0);
    assert_eq!(harness.joined(ticket).generation, 3);
}

#[test]
fn tombstone_clears_the_group() {
    let (mut harness, _) = Harness::stable(vec![consumer()]);
    harness.advance(SESSION);
    harness.group.replay(None);
    assert!(!harness.group.is_known());
    assert_eq!(harness.group.to_record(), None);
    assert_eq!(harness.group.generation(), 0);
}

#[test]
fn old_records_without_a_rebalance_timeout_use_the_session_timeout() {
    let (harness, ids) = Harness::stable(vec![consumer()]);
    let mut value = harness.last_record().clone();
    value.members[0].rebalance_timeout_ms = -1;
    let mut group = ClassicGroup::new(Arc::from("g"));
    group.replay(Some(&value));
    let member = group.members.get(&ids[0]).unwrap();
    assert_eq!(member.rebalance_timeout_ms, SESSION as i32);
}

#[test]
fn inconsistent_record_is_loaded_without_a_panic() {
    let (mut harness, ids) = Harness::stable(vec![static_consumer("a"), static_consumer("b")]);
    let mut value = harness.last_record().clone();
    value.protocol = None;
    value.leader = Some(Arc::from("ghost"));
    value.members[1].instance_id = Some(Arc::from("a"));
    let mut group = ClassicGroup::new(Arc::from("g"));
    group.replay(Some(&value));
    assert!(group.members.leader().is_some());
    assert_eq!(group.describe().members.len(), 2);
    harness.group = group;
    harness.group.handle_loaded(harness.now(), &harness.config);
    let left = harness
        .group
        .handle_leave(harness.now(), &[leaving(&ids[1], None)], Ticket(99));
    assert_eq!(left.replies.len(), 1);
    for _ in 0..10 {
        harness.now += 100_000;
        let step = harness.group.handle_timeout(harness.now());
        for record in step.records {
            harness.group.replay(Some(value_of(&record)));
        }
    }
    assert_eq!(harness.group.state(), "Empty");
}

#[test]
fn description_includes_protocol_and_metadata_only_when_stable() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    let description = harness.group.describe();
    assert_eq!(description.state, "Stable");
    assert_eq!(&*description.protocol_type, "consumer");
    assert_eq!(&*description.protocol, "range");
    let member = &description.members[0];
    assert_eq!(member.member_id, ids[0]);
    assert_eq!(&*member.client.host, "/127.0.0.1");
    assert_eq!(member.metadata, protocol("range", &["t"]).1);
    assert_eq!(member.assignment, format!("to {}", ids[0]));

    harness.join(consumer());
    let description = harness.group.describe();
    assert_eq!(description.state, "PreparingRebalance");
    assert_eq!(&*description.protocol, "");
    assert!(description.members.iter().all(|m| m.metadata.is_empty()));
}

#[test]
fn a_group_is_listed_with_its_type_and_state() {
    let (harness, _) = Harness::stable(vec![consumer()]);
    let summary = harness.group.summary();
    assert_eq!(
        (
            &*summary.group_id,
            &*summary.protocol_type,
            summary.state,
            summary.group_type
        ),
        ("g", "consumer", "Stable", "classic")
    );
}

#[test]
fn release_parked_fails_a_parked_join() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let join = harness.join(as_member(&ids[0]));
    let step = harness
        .group
        .release_parked(&GroupError::RebalanceInProgress);
    harness.waiting.remove(&join);
    let expected = Reply::Join(Err(JoinError {
        error: GroupError::RebalanceInProgress,
        member_id: ids[0].clone(),
    }));
    assert_eq!(step.replies, [(join, expected)]);
}

#[test]
fn restored_protocols_must_include_the_selected_one() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    harness.reload();
    let sticky = protocol("sticky", &["t"]);
    harness
        .group
        .restore_protocols(&ids[0], vec![sticky.clone()]);
    let names = |harness: &Harness| -> Vec<String> {
        let member = harness.group.members().next().unwrap();
        member
            .protocols
            .iter()
            .map(|(name, _)| name.to_string())
            .collect()
    };
    assert_eq!(names(&harness), ["range"]);
    let both = vec![sticky, protocol("range", &["t"])];
    harness.group.restore_protocols(&ids[0], both);
    assert_eq!(names(&harness), ["sticky", "range"]);
    harness.check();
}
