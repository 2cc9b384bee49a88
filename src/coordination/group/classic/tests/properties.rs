//! Randomized histories of a classic group. [`Harness`] checks the invariants after every step.

use proptest::prelude::*;

use super::*;

/// A client action, a delay or a failure. The indexes select one of the current ids.
#[derive(Debug, Clone)]
enum Action {
    JoinNew {
        instance: Option<u8>,
        needs_id: bool,
        protocols: u8,
    },
    JoinAgain {
        member: usize,
        protocols: u8,
    },
    Sync {
        member: usize,
    },
    Heartbeat {
        member: usize,
    },
    Commit {
        member: usize,
    },
    Leave {
        member: usize,
    },
    LeaveInstance(u8),
    Wait(u64),
    Reload,
    LogRefuses,
}

fn actions() -> impl Strategy<Value = Action> {
    let member = 0..64usize;
    prop_oneof![
        3 => (proptest::option::of(0..3u8), any::<bool>(), 0..4u8)
            .prop_map(|(instance, needs_id, protocols)| Action::JoinNew { instance, needs_id, protocols }),
        8 => (member.clone(), 0..4u8).prop_map(|(member, protocols)| Action::JoinAgain { member, protocols }),
        8 => member.clone().prop_map(|member| Action::Sync { member }),
        3 => member.clone().prop_map(|member| Action::Heartbeat { member }),
        1 => member.clone().prop_map(|member| Action::Commit { member }),
        1 => member.prop_map(|member| Action::Leave { member }),
        1 => (0..3u8).prop_map(Action::LeaveInstance),
        4 => prop_oneof![Just(0), Just(1_000), Just(9_999), Just(60_000), Just(300_000)].prop_map(Action::Wait),
        1 => Just(Action::Reload),
        1 => Just(Action::LogRefuses),
    ]
}

fn protocols(choice: u8) -> Vec<(Arc<str>, Bytes)> {
    match choice {
        0 | 1 => vec![protocol("range", &["t"]), protocol("sticky", &["t"])],
        2 => vec![protocol("sticky", &["u"]), protocol("range", &["u"])],
        _ => vec![protocol("range", &["v"])],
    }
}

/// Returns the ids of the members, followed by the pending ids.
fn ids(harness: &Harness) -> Vec<Arc<str>> {
    harness
        .group
        .members
        .ids()
        .into_iter()
        .chain(harness.group.pending.iter().cloned())
        .collect()
}

fn act(harness: &mut Harness, act: Action) {
    let known = ids(harness);
    let chosen = |member: usize| match known.len() {
        0 => Arc::from("ghost"),
        count => known[member % count].clone(),
    };
    let generation = harness.group.generation;
    match act {
        Action::JoinNew {
            instance,
            needs_id,
            protocols: choice,
        } => {
            harness.join(Join {
                instance_id: instance.map(|number| Arc::from(format!("i{number}"))),
                requires_known_member_id: needs_id,
                supports_skipping_assignment: needs_id,
                protocols: protocols(choice),
                ..consumer()
            });
        }
        Action::JoinAgain {
            member,
            protocols: choice,
        } => {
            harness.join(Join {
                protocols: protocols(choice),
                ..as_member(&chosen(member))
            });
        }
        Action::Sync { member } => {
            let assignments: Vec<_> = known.iter().map(|id| (id, "something")).collect();
            harness.sync(&chosen(member), &assignments);
        }
        Action::Heartbeat { member } => {
            let _ = harness.heartbeat(&chosen(member), generation);
        }
        Action::Commit { member } => {
            let _ = harness.commit(identity(&chosen(member), generation));
        }
        Action::Leave { member } => {
            let _ = harness.leave(&[leaving(&chosen(member), None), leaving("ghost", None)]);
        }
        Action::LeaveInstance(number) => {
            let _ = harness.leave(&[leaving("", Some(&format!("i{number}")))]);
        }
        Action::Wait(ms) => harness.advance(ms),
        Action::Reload => harness.reload(),
        Action::LogRefuses => harness.fail_next_append = true,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_request_gets_one_reply_and_the_state_equals_the_log(
        actions in proptest::collection::vec(actions(), 1..80),
        members_max in prop_oneof![Just(usize::MAX), Just(2usize)],
    ) {
        let mut harness = Harness::new();
        harness.config.members_max = members_max;
        for next in actions {
            act(&mut harness, next);
            harness.check();
        }
        // Without further input, all requests get replies and the group becomes idle.
        harness.fail_next_append = false;
        harness.advance(2_000_000);
        prop_assert!(harness.waiting.is_empty());
        prop_assert!(harness.group.is_idle());
        prop_assert_eq!(harness.group.next_timeout(), None);
    }
}
