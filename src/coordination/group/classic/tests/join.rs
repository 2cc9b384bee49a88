//! JoinGroup and the join phase.

use std::time::Duration;

use super::*;

#[test]
fn the_first_member_waits_for_the_initial_delay_and_then_leads() {
    let mut harness = Harness::with(GroupConfig::default());
    let ticket = harness.join(consumer());
    assert_eq!(harness.group.state(), "PreparingRebalance");
    harness.advance(2_999);
    assert!(harness.is_parked(ticket));
    harness.advance(1);
    let joined = harness.joined(ticket);
    assert_eq!(joined.generation, 1);
    assert_eq!(&*joined.protocol, "range");
    assert_eq!(&*joined.protocol_type, "consumer");
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(joined.members.len(), 1);
    assert!(!joined.skip_assignment);
    assert_eq!(harness.group.state(), "CompletingRebalance");
}

#[test]
fn first_join_persists_an_empty_group() {
    let mut harness = Harness::new();
    harness.now = 7;
    harness.join(consumer());
    let expected = ClassicGroupValue {
        protocol_type: Arc::from(""),
        generation: 0,
        protocol: None,
        leader: None,
        state_since: Timestamp(WALL + 7),
        members: Vec::new(),
    };
    assert_eq!(*harness.last_record(), expected);
    harness.join(consumer());
    assert_eq!(harness.log.len(), 1);
}

#[test]
fn failed_append_of_a_new_group_drops_it_and_fails_its_joins() {
    let mut harness = Harness::new();
    harness.fail_next_append = true;
    let ticket = harness.join(consumer());
    let (error, _) = harness.join_refused(ticket);
    assert_eq!(error, GroupError::CoordinatorNotAvailable);
    assert!(!harness.group.is_known());
    assert_eq!(harness.group.next_timeout(), None);
}

#[test]
fn initial_delay_is_extended_while_members_keep_joining() {
    let mut harness = Harness::with(GroupConfig::default());
    let first = harness.join(consumer());
    harness.advance(2_000);
    harness.join(consumer());
    harness.advance(1_000);
    assert!(harness.is_parked(first), "a new member extends the delay");
    harness.advance(2_999);
    assert!(harness.is_parked(first));
    harness.advance(1);
    assert_eq!(harness.joined(first).members.len(), 2);
}

#[test]
fn initial_delay_is_capped_at_the_rebalance_timeout() {
    let mut harness = Harness::with(GroupConfig::default());
    let join = |harness: &mut Harness| {
        harness.join(Join {
            rebalance_timeout_ms: 7_000,
            ..consumer()
        })
    };
    let first = join(&mut harness);
    for _ in 0..6 {
        harness.advance(1_000);
        join(&mut harness);
    }
    harness.advance(999);
    assert!(harness.is_parked(first));
    harness.advance(1);
    assert_eq!(harness.joined(first).members.len(), 7);
}

#[test]
fn new_dynamic_member_gets_member_id_required() {
    let mut harness = Harness::new();
    let request = || Join {
        requires_known_member_id: true,
        ..consumer()
    };
    let ticket = harness.join(request());
    let (error, member_id) = harness.join_refused(ticket);
    assert_eq!(error, GroupError::MemberIdRequired);
    assert_eq!(member_id, "c-00000000-0000-0000-0000-000000000001");
    assert_eq!(harness.group.state(), "Empty");
    let ticket = harness.join(Join {
        member_id: Arc::from(member_id.as_str()),
        ..request()
    });
    harness.advance(0);
    assert_eq!(&*harness.joined(ticket).member_id, member_id);
}

#[test]
fn pending_member_id_expires_at_the_session_timeout() {
    let mut harness = Harness::new();
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, member_id) = harness.join_refused(ticket);
    let member_id: Arc<str> = Arc::from(member_id);
    harness.advance(SESSION - 1);
    assert!(harness.group.pending.contains(&member_id));
    harness.advance(1);
    let ticket = harness.join(as_member(&member_id));
    assert_eq!(harness.join_refused(ticket).0, GroupError::UnknownMemberId);
}

#[test]
fn a_static_member_needs_no_id() {
    let mut harness = Harness::new();
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..static_consumer("i")
    });
    harness.advance(0);
    let joined = harness.joined(ticket);
    assert_eq!(&*joined.member_id, "i-00000000-0000-0000-0000-000000000001");
    assert_eq!(joined.members[0].instance_id.as_deref(), Some("i"));
}

#[test]
fn join_phase_does_not_wait_for_a_pending_id_that_was_refused() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = harness.join_refused(ticket);
    let leader = harness.join(as_member(&ids[0]));
    let step = harness
        .group
        .handle_join_refused(harness.now(), &Arc::from(pending));
    assert!(matches!(&step.replies[..], [(ticket, Reply::Join(Ok(_)))] if *ticket == leader));
}

#[test]
fn join_phase_waits_for_pending_member_ids() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = harness.join_refused(ticket);
    let leader = harness.join(as_member(&ids[0]));
    assert!(harness.is_parked(leader));
    harness.join(as_member(&Arc::from(pending)));
    assert_eq!(harness.joined(leader).members.len(), 2);
}

#[test]
fn unused_pending_id_delays_a_rebalance_by_at_most_its_session_timeout() {
    let (mut harness, ids) = Harness::stable(vec![consumer()]);
    harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let leader = harness.join(as_member(&ids[0]));
    harness.advance(SESSION - 1);
    assert!(harness.is_parked(leader));
    harness.advance(1);
    assert_eq!(harness.joined(leader).members.len(), 1);
}

#[test]
fn a_pending_id_cannot_be_used_by_a_static_member() {
    let mut harness = Harness::new();
    let ticket = harness.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = harness.join_refused(ticket);
    let ticket = harness.join(Join {
        member_id: Arc::from(pending),
        ..static_consumer("i")
    });
    assert!(matches!(
        harness.join_refused(ticket).0,
        GroupError::InvalidRequest(_)
    ));
}

#[test]
fn join_to_an_unknown_group_with_a_member_id_is_rejected_without_a_record() {
    let mut harness = Harness::new();
    let ticket = harness.join(as_member(&Arc::from("ghost")));
    assert_eq!(
        harness.join_refused(ticket),
        (GroupError::UnknownMemberId, "ghost".to_owned())
    );
    assert!(harness.log.is_empty());
    assert!(!harness.group.is_known());
}

#[test]
fn session_timeout_outside_the_bounds_is_rejected() {
    let mut harness = Harness::new();
    for (session_timeout_ms, is_allowed) in [
        (5_999, false),
        (6_000, true),
        (1_800_000, true),
        (1_800_001, false),
        (-1, false),
    ] {
        let ticket = harness.join(Join {
            session_timeout_ms,
            ..consumer()
        });
        assert_eq!(
            harness.is_parked(ticket),
            is_allowed,
            "{session_timeout_ms}"
        );
        if !is_allowed {
            assert_eq!(
                harness.join_refused(ticket).0,
                GroupError::InvalidSessionTimeout
            );
        }
    }
}

#[test]
fn join_without_protocols_or_protocol_type_is_rejected() {
    let mut harness = Harness::new();
    let without_protocols = harness.join(Join {
        protocols: Vec::new(),
        ..consumer()
    });
    let without_type = harness.join(Join {
        protocol_type: Arc::from(""),
        ..consumer()
    });
    for ticket in [without_protocols, without_type] {
        assert_eq!(
            harness.join_refused(ticket).0,
            GroupError::InconsistentGroupProtocol
        );
    }
    assert!(!harness.group.is_known());
}

#[test]
fn join_with_another_protocol_type_or_no_common_protocol_is_rejected() {
    let mut harness = Harness::new();
    harness.join(consumer());
    let connect = harness.join(Join {
        protocol_type: Arc::from("connect"),
        ..consumer()
    });
    let other = harness.join(Join {
        protocols: vec![protocol("sticky", &["t"])],
        ..consumer()
    });
    for ticket in [connect, other] {
        assert_eq!(
            harness.join_refused(ticket).0,
            GroupError::InconsistentGroupProtocol
        );
    }
}

#[test]
fn the_protocol_with_the_most_votes_among_those_all_support_is_chosen() {
    let mut harness = Harness::new();
    let with = |names: &[&str]| Join {
        protocols: names.iter().map(|name| protocol(name, &["t"])).collect(),
        ..consumer()
    };
    harness.join(with(&["new", "sticky", "range"]));
    harness.join(with(&["sticky", "range"]));
    let ticket = harness.join(with(&["range", "sticky"]));
    harness.advance(0);
    assert_eq!(&*harness.joined(ticket).protocol, "sticky");
}

#[test]
fn a_protocol_named_twice_counts_once() {
    let mut harness = Harness::new();
    harness.join(consumer());
    let ticket = harness.join(Join {
        protocols: vec![
            protocol("range", &["first"]),
            protocol("range", &["second"]),
            protocol("sticky", &["t"]),
        ],
        ..consumer()
    });
    harness.advance(0);
    let member_id = harness.joined(ticket).member_id;
    let member = harness.group.members.get(&member_id).unwrap();
    assert_eq!(member.protocols.len(), 2);
    assert_eq!(
        member.metadata("range"),
        Some(&protocol("range", &["first"]).1)
    );
}

#[test]
fn metadata_of_other_protocol_types_is_opaque() {
    let mut harness = Harness::new();
    let ticket = harness.join(Join {
        protocol_type: Arc::from("connect"),
        protocols: vec![(
            Arc::from("compatible"),
            Bytes::from_static(b"\xff\x00worker"),
        )],
        ..consumer()
    });
    harness.advance(0);
    let joined = harness.joined(ticket);
    assert_eq!(joined.members[0].metadata, &b"\xff\x00worker"[..]);
    assert_eq!(harness.group.subscribed_topics(), None);
    assert!(!harness.group.is_subscribed_to("t"));
}

#[test]
fn subscribed_topics_are_parsed_from_consumer_metadata() {
    let (harness, _) = Harness::stable(vec![
        Join {
            protocols: vec![protocol("range", &["a", "b"])],
            ..consumer()
        },
        Join {
            protocols: vec![protocol("range", &["b", "c"])],
            ..consumer()
        },
    ]);
    let expected = ["a", "b", "c"].map(Arc::from);
    assert_eq!(harness.group.subscribed_topics(), Some(&expected.into()));
    assert!(!harness.group.is_subscribed_to("d"));
}

#[test]
fn malformed_consumer_metadata_counts_as_subscribed_to_every_topic() {
    for metadata in [
        &b""[..],
        b"\0",
        b"\0\0\x7f\xff\xff\xff",
        b"\0\0\0\0\0\x01\0\x05ab",
        b"\0\0\0\0\0\x01\xff\xff",
        b"\0\0\0\0\0\x01\0\x01\xff",
    ] {
        let (harness, _) = Harness::stable(vec![Join {
            protocols: vec![(Arc::from("range"), Bytes::from_static(metadata))],
            ..consumer()
        }]);
        assert_eq!(harness.group.subscribed_topics(), None, "{metadata:?}");
        assert!(harness.group.is_subscribed_to("any"));
    }
}

#[test]
fn leader_rejoin_triggers_a_rebalance() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let leader = harness.join(as_member(&ids[0]));
    assert_eq!(harness.group.state(), "PreparingRebalance");
    assert_eq!(
        harness.heartbeat(&ids[1], 1),
        Err(GroupError::RebalanceInProgress)
    );
    let follower = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(leader).generation, 2);
    let follower = harness.joined(follower);
    assert_eq!(
        (follower.leader, follower.members.len()),
        (ids[0].clone(), 0)
    );
}

#[test]
fn follower_rejoin_with_unchanged_metadata_returns_the_current_generation() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let ticket = harness.join(as_member(&ids[1]));
    let joined = harness.joined(ticket);
    assert_eq!((joined.generation, joined.leader), (1, ids[0].clone()));
    assert_eq!(harness.group.state(), "Stable");
}

#[test]
fn follower_rejoin_with_changed_metadata_triggers_a_rebalance() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let ticket = harness.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[1])
    });
    assert!(harness.is_parked(ticket));
    assert_eq!(harness.group.state(), "PreparingRebalance");
}

#[test]
fn retried_join_returns_the_same_generation() {
    let mut harness = Harness::new();
    let tickets = [harness.join(consumer()), harness.join(consumer())];
    harness.advance(0);
    let ids = tickets.map(|ticket| harness.joined(ticket).member_id);
    let leader = harness.join(as_member(&ids[0]));
    let follower = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(leader).members.len(), 2);
    assert_eq!(harness.joined(follower).members.len(), 0);
    assert_eq!(harness.group.generation, 1);
}

#[test]
fn changed_metadata_during_the_sync_phase_restarts_the_rebalance_and_fails_syncs() {
    let mut harness = Harness::new();
    let tickets = [harness.join(consumer()), harness.join(consumer())];
    harness.advance(0);
    let ids = tickets.map(|ticket| harness.joined(ticket).member_id);
    let sync = harness.sync(&ids[1], &[]);
    harness.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[0])
    });
    assert_eq!(harness.sync_refused(sync), GroupError::RebalanceInProgress);
    assert_eq!(harness.group.state(), "PreparingRebalance");
}

#[test]
fn members_that_do_not_rejoin_are_removed_at_the_longest_rebalance_timeout() {
    let (mut harness, ids) = Harness::stable(vec![
        Join {
            session_timeout_ms: 1_000_000,
            rebalance_timeout_ms: 20_000,
            ..consumer()
        },
        Join {
            session_timeout_ms: 1_000_000,
            rebalance_timeout_ms: 30_000,
            ..consumer()
        },
    ]);
    let ticket = harness.join(Join {
        rebalance_timeout_ms: 20_000,
        ..as_member(&ids[0])
    });
    harness.advance(29_999);
    assert!(harness.is_parked(ticket));
    harness.advance(1);
    let joined = harness.joined(ticket);
    assert_eq!((joined.generation, joined.members.len()), (2, 1));
}

#[test]
fn new_leader_is_elected_if_the_leader_does_not_rejoin() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let ticket = harness.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[1])
    });
    harness.advance(SESSION);
    assert_eq!(harness.joined(ticket).leader, ids[1]);
}

#[test]
fn second_join_of_a_member_replaces_its_parked_join() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    let first = harness.join(as_member(&ids[0]));
    let second = harness.join(as_member(&ids[0]));
    assert_eq!(
        harness.join_refused(first).0,
        GroupError::RebalanceInProgress
    );
    harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(second).generation, 2);
}

#[test]
fn full_group_accepts_only_existing_members() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer()]);
    harness.config.members_max = 2;
    for join in [
        consumer(),
        Join {
            requires_known_member_id: true,
            ..consumer()
        },
    ] {
        let ticket = harness.join(join);
        let expected = (GroupError::GroupMaxSizeReached, String::new());
        assert_eq!(harness.join_refused(ticket), expected);
    }
    let ticket = harness.join(as_member(&ids[1]));
    assert_eq!(harness.joined(ticket).generation, 1);
}

#[test]
fn oversized_group_keeps_the_first_members_to_rejoin() {
    let (mut harness, ids) = Harness::stable(vec![consumer(), consumer(), consumer()]);
    harness.config.members_max = 2;
    harness.reload();
    assert_eq!(harness.group.state(), "PreparingRebalance");
    let stay = [
        harness.join(as_member(&ids[2])),
        harness.join(as_member(&ids[1])),
    ];
    let out = harness.join(as_member(&ids[0]));
    assert_eq!(harness.join_refused(out).0, GroupError::GroupMaxSizeReached);
    assert_eq!(stay.map(|ticket| harness.joined(ticket).generation), [2, 2]);
}

#[test]
fn pending_member_ids_do_not_count_towards_the_group_size() {
    let mut harness = Harness::new();
    harness.config.members_max = 2;
    let request = || Join {
        requires_known_member_id: true,
        ..consumer()
    };
    let ids = [(); 4].map(|()| {
        let ticket = harness.join(request());
        let (error, id) = harness.join_refused(ticket);
        assert_eq!(error, GroupError::MemberIdRequired);
        Arc::from(id)
    });
    harness.join(as_member(&ids[2]));
    harness.join(as_member(&ids[3]));
    let third = harness.join(as_member(&ids[0]));
    assert_eq!(
        harness.join_refused(third).0,
        GroupError::GroupMaxSizeReached
    );
}

#[test]
fn new_member_parked_for_five_minutes_is_removed() {
    let (mut harness, ids) = Harness::stable(vec![Join {
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_000_000,
        ..consumer()
    }]);
    let ticket = harness.join(consumer());
    harness.advance(Duration::from_secs(300).as_millis() as u64 - 1);
    assert!(harness.is_parked(ticket));
    harness.advance(1);
    let expected = (GroupError::UnknownMemberId, String::new());
    assert_eq!(harness.join_refused(ticket), expected);
    assert!(harness.group.members.contains(&ids[0]));
}

#[test]
fn member_with_a_parked_join_needs_no_heartbeat() {
    let (mut harness, ids) = Harness::stable(vec![
        consumer(),
        Join {
            session_timeout_ms: 1_000_000,
            ..consumer()
        },
    ]);
    let ticket = harness.join(as_member(&ids[0]));
    harness.advance(REBALANCE - 1);
    assert!(harness.is_parked(ticket));
    harness.advance(1);
    assert_eq!(harness.joined(ticket).members.len(), 1);
    harness.advance(SESSION - 1);
    assert_eq!(harness.group.members.len(), 1);
    harness.advance(1);
    assert_eq!(harness.group.state(), "Empty");
}

#[test]
fn zero_rebalance_timeout_does_not_loop() {
    let mut harness = Harness::new();
    harness.join(Join {
        rebalance_timeout_ms: -1,
        ..static_consumer("i")
    });
    harness.advance(1_000_000);
    assert_eq!(harness.group.state(), "Empty");
}
