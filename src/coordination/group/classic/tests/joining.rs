//! JoinGroup and the join phase.

use std::time::Duration;

use super::*;

#[test]
fn the_first_member_waits_for_the_initial_delay_and_then_leads() {
    let mut play = Play::with(GroupConfig::default());
    let ticket = play.join(consumer());
    assert_eq!(play.group.state(), "PreparingRebalance");
    play.advance(2_999);
    assert!(play.is_parked(ticket));
    play.advance(1);
    let joined = play.joined(ticket);
    assert_eq!(joined.generation, 1);
    assert_eq!(&*joined.protocol, "range");
    assert_eq!(&*joined.protocol_type, "consumer");
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(joined.members.len(), 1);
    assert!(!joined.skip_assignment);
    assert_eq!(play.group.state(), "CompletingRebalance");
}

#[test]
fn first_join_persists_an_empty_group() {
    let mut play = Play::new();
    play.now = 7;
    play.join(consumer());
    let expected = ClassicGroupValue {
        protocol_type: Arc::from(""),
        generation: 0,
        protocol: None,
        leader: None,
        state_since: Timestamp(WALL + 7),
        members: Vec::new(),
    };
    assert_eq!(*play.last_record(), expected);
    play.join(consumer());
    assert_eq!(play.log.len(), 1);
}

#[test]
fn failed_append_of_a_new_group_drops_it_and_fails_its_joins() {
    let mut play = Play::new();
    play.log_refuses = true;
    let ticket = play.join(consumer());
    let (error, _) = play.join_refused(ticket);
    assert_eq!(error, GroupError::CoordinatorNotAvailable);
    assert!(!play.group.is_known());
    assert_eq!(play.group.next_timeout(), None);
}

#[test]
fn initial_delay_is_extended_while_members_keep_joining() {
    let mut play = Play::with(GroupConfig::default());
    let first = play.join(consumer());
    play.advance(2_000);
    play.join(consumer());
    play.advance(1_000);
    assert!(play.is_parked(first), "a new member extends the delay");
    play.advance(2_999);
    assert!(play.is_parked(first));
    play.advance(1);
    assert_eq!(play.joined(first).members.len(), 2);
}

#[test]
fn initial_delay_is_capped_at_the_rebalance_timeout() {
    let mut play = Play::with(GroupConfig::default());
    let join = |play: &mut Play| {
        play.join(Join {
            rebalance_timeout_ms: 7_000,
            ..consumer()
        })
    };
    let first = join(&mut play);
    for _ in 0..6 {
        play.advance(1_000);
        join(&mut play);
    }
    play.advance(999);
    assert!(play.is_parked(first));
    play.advance(1);
    assert_eq!(play.joined(first).members.len(), 7);
}

#[test]
fn new_dynamic_member_gets_member_id_required() {
    let mut play = Play::new();
    let request = || Join {
        requires_known_member_id: true,
        ..consumer()
    };
    let ticket = play.join(request());
    let (error, member_id) = play.join_refused(ticket);
    assert_eq!(error, GroupError::MemberIdRequired);
    assert_eq!(member_id, "c-00000000-0000-0000-0000-000000000001");
    assert_eq!(play.group.state(), "Empty");
    let ticket = play.join(Join {
        member_id: Arc::from(member_id.as_str()),
        ..request()
    });
    play.advance(0);
    assert_eq!(&*play.joined(ticket).member_id, member_id);
}

#[test]
fn pending_member_id_expires_at_the_session_timeout() {
    let mut play = Play::new();
    let ticket = play.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, member_id) = play.join_refused(ticket);
    let member_id: Arc<str> = Arc::from(member_id);
    play.advance(SESSION - 1);
    assert!(play.group.pending.contains(&member_id));
    play.advance(1);
    let ticket = play.join(as_member(&member_id));
    assert_eq!(play.join_refused(ticket).0, GroupError::UnknownMemberId);
}

#[test]
fn a_static_member_needs_no_id() {
    let mut play = Play::new();
    let ticket = play.join(Join {
        requires_known_member_id: true,
        ..static_consumer("i")
    });
    play.advance(0);
    let joined = play.joined(ticket);
    assert_eq!(&*joined.member_id, "i-00000000-0000-0000-0000-000000000001");
    assert_eq!(joined.members[0].instance_id.as_deref(), Some("i"));
}

#[test]
fn join_phase_waits_for_pending_member_ids() {
    let (mut play, ids) = Play::stable(vec![consumer()]);
    let ticket = play.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = play.join_refused(ticket);
    let leader = play.join(as_member(&ids[0]));
    assert!(play.is_parked(leader));
    play.join(as_member(&Arc::from(pending)));
    assert_eq!(play.joined(leader).members.len(), 2);
}

#[test]
fn unused_pending_id_delays_a_rebalance_by_at_most_its_session_timeout() {
    let (mut play, ids) = Play::stable(vec![consumer()]);
    play.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let leader = play.join(as_member(&ids[0]));
    play.advance(SESSION - 1);
    assert!(play.is_parked(leader));
    play.advance(1);
    assert_eq!(play.joined(leader).members.len(), 1);
}

#[test]
fn a_pending_id_cannot_be_used_by_a_static_member() {
    let mut play = Play::new();
    let ticket = play.join(Join {
        requires_known_member_id: true,
        ..consumer()
    });
    let (_, pending) = play.join_refused(ticket);
    let ticket = play.join(Join {
        member_id: Arc::from(pending),
        ..static_consumer("i")
    });
    assert!(matches!(
        play.join_refused(ticket).0,
        GroupError::InvalidRequest(_)
    ));
}

#[test]
fn join_to_an_unknown_group_with_a_member_id_is_rejected_without_a_record() {
    let mut play = Play::new();
    let ticket = play.join(as_member(&Arc::from("ghost")));
    assert_eq!(
        play.join_refused(ticket),
        (GroupError::UnknownMemberId, "ghost".to_owned())
    );
    assert!(play.log.is_empty());
    assert!(!play.group.is_known());
}

#[test]
fn session_timeout_outside_the_bounds_is_rejected() {
    let mut play = Play::new();
    for (session_timeout_ms, is_allowed) in [
        (5_999, false),
        (6_000, true),
        (1_800_000, true),
        (1_800_001, false),
        (-1, false),
    ] {
        let ticket = play.join(Join {
            session_timeout_ms,
            ..consumer()
        });
        assert_eq!(play.is_parked(ticket), is_allowed, "{session_timeout_ms}");
        if !is_allowed {
            assert_eq!(
                play.join_refused(ticket).0,
                GroupError::InvalidSessionTimeout
            );
        }
    }
}

#[test]
fn join_without_protocols_or_protocol_type_is_rejected() {
    let mut play = Play::new();
    let without_protocols = play.join(Join {
        protocols: Vec::new(),
        ..consumer()
    });
    let without_type = play.join(Join {
        protocol_type: Arc::from(""),
        ..consumer()
    });
    for ticket in [without_protocols, without_type] {
        assert_eq!(
            play.join_refused(ticket).0,
            GroupError::InconsistentGroupProtocol
        );
    }
    assert!(!play.group.is_known());
}

#[test]
fn join_with_another_protocol_type_or_no_common_protocol_is_rejected() {
    let mut play = Play::new();
    play.join(consumer());
    let connect = play.join(Join {
        protocol_type: Arc::from("connect"),
        ..consumer()
    });
    let other = play.join(Join {
        protocols: vec![protocol("sticky", &["t"])],
        ..consumer()
    });
    for ticket in [connect, other] {
        assert_eq!(
            play.join_refused(ticket).0,
            GroupError::InconsistentGroupProtocol
        );
    }
}

#[test]
fn the_protocol_with_the_most_votes_among_those_all_support_is_chosen() {
    let mut play = Play::new();
    let with = |names: &[&str]| Join {
        protocols: names.iter().map(|name| protocol(name, &["t"])).collect(),
        ..consumer()
    };
    play.join(with(&["new", "sticky", "range"]));
    play.join(with(&["sticky", "range"]));
    let ticket = play.join(with(&["range", "sticky"]));
    play.advance(0);
    assert_eq!(&*play.joined(ticket).protocol, "sticky");
}

#[test]
fn a_protocol_named_twice_counts_once() {
    let mut play = Play::new();
    play.join(consumer());
    let ticket = play.join(Join {
        protocols: vec![
            protocol("range", &["first"]),
            protocol("range", &["second"]),
            protocol("sticky", &["t"]),
        ],
        ..consumer()
    });
    play.advance(0);
    let member_id = play.joined(ticket).member_id;
    let member = play.group.members.get(&member_id).unwrap();
    assert_eq!(member.protocols.len(), 2);
    assert_eq!(
        member.metadata("range"),
        Some(&protocol("range", &["first"]).1)
    );
}

#[test]
fn metadata_of_other_protocol_types_is_opaque() {
    let mut play = Play::new();
    let ticket = play.join(Join {
        protocol_type: Arc::from("connect"),
        protocols: vec![(
            Arc::from("compatible"),
            Bytes::from_static(b"\xff\x00worker"),
        )],
        ..consumer()
    });
    play.advance(0);
    let joined = play.joined(ticket);
    assert_eq!(joined.members[0].metadata, &b"\xff\x00worker"[..]);
    assert_eq!(play.group.subscribed_topics(), None);
    assert!(!play.group.is_subscribed_to("t"));
}

#[test]
fn subscribed_topics_are_parsed_from_consumer_metadata() {
    let (play, _) = Play::stable(vec![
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
    assert_eq!(play.group.subscribed_topics(), Some(&expected.into()));
    assert!(!play.group.is_subscribed_to("d"));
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
        let (play, _) = Play::stable(vec![Join {
            protocols: vec![(Arc::from("range"), Bytes::from_static(metadata))],
            ..consumer()
        }]);
        assert_eq!(play.group.subscribed_topics(), None, "{metadata:?}");
        assert!(play.group.is_subscribed_to("any"));
    }
}

#[test]
fn leader_rejoin_triggers_a_rebalance() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    let leader = play.join(as_member(&ids[0]));
    assert_eq!(play.group.state(), "PreparingRebalance");
    assert_eq!(
        play.heartbeat(&ids[1], 1),
        Err(GroupError::RebalanceInProgress)
    );
    let follower = play.join(as_member(&ids[1]));
    assert_eq!(play.joined(leader).generation, 2);
    let follower = play.joined(follower);
    assert_eq!(
        (follower.leader, follower.members.len()),
        (ids[0].clone(), 0)
    );
}

#[test]
fn follower_rejoin_with_unchanged_metadata_returns_the_current_generation() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    let ticket = play.join(as_member(&ids[1]));
    let joined = play.joined(ticket);
    assert_eq!((joined.generation, joined.leader), (1, ids[0].clone()));
    assert_eq!(play.group.state(), "Stable");
}

#[test]
fn follower_rejoin_with_changed_metadata_triggers_a_rebalance() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    let ticket = play.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[1])
    });
    assert!(play.is_parked(ticket));
    assert_eq!(play.group.state(), "PreparingRebalance");
}

#[test]
fn retried_join_returns_the_same_generation() {
    let mut play = Play::new();
    let tickets = [play.join(consumer()), play.join(consumer())];
    play.advance(0);
    let ids = tickets.map(|ticket| play.joined(ticket).member_id);
    let leader = play.join(as_member(&ids[0]));
    let follower = play.join(as_member(&ids[1]));
    assert_eq!(play.joined(leader).members.len(), 2);
    assert_eq!(play.joined(follower).members.len(), 0);
    assert_eq!(play.group.generation, 1);
}

#[test]
fn changed_metadata_during_the_sync_phase_restarts_the_rebalance_and_fails_syncs() {
    let mut play = Play::new();
    let tickets = [play.join(consumer()), play.join(consumer())];
    play.advance(0);
    let ids = tickets.map(|ticket| play.joined(ticket).member_id);
    let sync = play.sync(&ids[1], &[]);
    play.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[0])
    });
    assert_eq!(play.sync_refused(sync), GroupError::RebalanceInProgress);
    assert_eq!(play.group.state(), "PreparingRebalance");
}

#[test]
fn members_that_do_not_rejoin_are_removed_at_the_longest_rebalance_timeout() {
    let (mut play, ids) = Play::stable(vec![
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
    let ticket = play.join(Join {
        rebalance_timeout_ms: 20_000,
        ..as_member(&ids[0])
    });
    play.advance(29_999);
    assert!(play.is_parked(ticket));
    play.advance(1);
    let joined = play.joined(ticket);
    assert_eq!((joined.generation, joined.members.len()), (2, 1));
}

#[test]
fn new_leader_is_elected_if_the_leader_does_not_rejoin() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    let ticket = play.join(Join {
        protocols: vec![protocol("range", &["other"])],
        ..as_member(&ids[1])
    });
    play.advance(SESSION);
    assert_eq!(play.joined(ticket).leader, ids[1]);
}

#[test]
fn second_join_of_a_member_replaces_its_parked_join() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    let first = play.join(as_member(&ids[0]));
    let second = play.join(as_member(&ids[0]));
    assert_eq!(play.join_refused(first).0, GroupError::RebalanceInProgress);
    play.join(as_member(&ids[1]));
    assert_eq!(play.joined(second).generation, 2);
}

#[test]
fn full_group_accepts_only_existing_members() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer()]);
    play.config.members_max = 2;
    for join in [
        consumer(),
        Join {
            requires_known_member_id: true,
            ..consumer()
        },
    ] {
        let ticket = play.join(join);
        let expected = (GroupError::GroupMaxSizeReached, String::new());
        assert_eq!(play.join_refused(ticket), expected);
    }
    let ticket = play.join(as_member(&ids[1]));
    assert_eq!(play.joined(ticket).generation, 1);
}

#[test]
fn oversized_group_keeps_the_first_members_to_rejoin() {
    let (mut play, ids) = Play::stable(vec![consumer(), consumer(), consumer()]);
    play.config.members_max = 2;
    play.reload();
    assert_eq!(play.group.state(), "PreparingRebalance");
    let stay = [play.join(as_member(&ids[2])), play.join(as_member(&ids[1]))];
    let out = play.join(as_member(&ids[0]));
    assert_eq!(play.join_refused(out).0, GroupError::GroupMaxSizeReached);
    assert_eq!(stay.map(|ticket| play.joined(ticket).generation), [2, 2]);
}

#[test]
fn pending_member_ids_do_not_count_towards_the_group_size() {
    let mut play = Play::new();
    play.config.members_max = 2;
    let request = || Join {
        requires_known_member_id: true,
        ..consumer()
    };
    let ids = [(); 4].map(|()| {
        let ticket = play.join(request());
        let (error, id) = play.join_refused(ticket);
        assert_eq!(error, GroupError::MemberIdRequired);
        Arc::from(id)
    });
    play.join(as_member(&ids[2]));
    play.join(as_member(&ids[3]));
    let third = play.join(as_member(&ids[0]));
    assert_eq!(play.join_refused(third).0, GroupError::GroupMaxSizeReached);
}

#[test]
fn new_member_parked_for_five_minutes_is_removed() {
    let (mut play, ids) = Play::stable(vec![Join {
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_000_000,
        ..consumer()
    }]);
    let ticket = play.join(consumer());
    play.advance(Duration::from_secs(300).as_millis() as u64 - 1);
    assert!(play.is_parked(ticket));
    play.advance(1);
    let expected = (GroupError::UnknownMemberId, String::new());
    assert_eq!(play.join_refused(ticket), expected);
    assert!(play.group.members.contains(&ids[0]));
}

#[test]
fn member_with_a_parked_join_needs_no_heartbeat() {
    let (mut play, ids) = Play::stable(vec![
        consumer(),
        Join {
            session_timeout_ms: 1_000_000,
            ..consumer()
        },
    ]);
    let ticket = play.join(as_member(&ids[0]));
    play.advance(REBALANCE - 1);
    assert!(play.is_parked(ticket));
    play.advance(1);
    assert_eq!(play.joined(ticket).members.len(), 1);
    play.advance(SESSION - 1);
    assert_eq!(play.group.members.len(), 1);
    play.advance(1);
    assert_eq!(play.group.state(), "Empty");
}

#[test]
fn zero_rebalance_timeout_does_not_loop() {
    let mut play = Play::new();
    play.join(Join {
        rebalance_timeout_ms: -1,
        ..static_consumer("i")
    });
    play.advance(1_000_000);
    assert_eq!(play.group.state(), "Empty");
}
