//! Random requests, failures and coordinator changes of a share group, against a model of the share
//! coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;

use super::harness::Harness;
use super::share::{
    JOBS, alter, assignments, delete_offsets, describe, group, heartbeat, take_work,
};
use crate::group::share::messages::{ShareStateOutcome, ShareStateWork};
use crate::messages::{Reply, Request};
use crate::work::Outcome;
use milena_wire::model::{ErrorCode, TopicId};

const SUBSCRIPTIONS: [&[&str]; 3] = [&["jobs"], &["mail"], &["jobs", "mail"]];

/// A group, and the state epoch of each partition at the share coordinator.
struct World {
    group: Harness,
    stored: BTreeMap<(TopicId, i32), i32>,
}

impl World {
    fn act(&mut self, action: u8, argument: usize) {
        let member = (argument % 3).to_string();
        match action {
            0 => self.send(heartbeat(&member, 0, Some(SUBSCRIPTIONS[argument / 3]))),
            1..=3 => self.send(heartbeat(&member, -1, None)),
            4 => self.send(alter(0, 5)),
            5 => self.send(delete_offsets(&[JOBS])),
            6 => self.send(Request::Delete),
            7..=9 => self.perform(true, true),
            10 => self.perform(argument < 5, false),
            11 => self.group.fail_next_append = true,
            12 => self.group.reload(),
            _ => self.group.pass(Duration::from_secs(3)),
        }
    }

    fn send(&mut self, request: Request) {
        self.group.send(request);
    }

    /// Ends the work in flight. Work can take effect without being confirmed.
    fn perform(&mut self, takes_effect: bool, is_confirmed: bool) {
        let mut outcome = ShareStateOutcome::default();
        match take_work(&mut self.group) {
            None => return,
            Some(ShareStateWork::Verify(_)) => {}
            Some(_) if !takes_effect => {}
            Some(ShareStateWork::Initialize {
                state_epoch,
                partitions,
            }) => {
                for one in partitions {
                    let previous = self.stored.insert((one.topic, one.partition), state_epoch);
                    assert!(previous < Some(state_epoch), "a state epoch was reused");
                    outcome.done.push((one.topic, one.partition));
                }
            }
            Some(ShareStateWork::Delete { partitions, .. }) => {
                self.stored
                    .retain(|partition, _| !partitions.contains(partition));
            }
        }
        if !is_confirmed {
            outcome.done.clear();
            outcome.error = Some(ErrorCode::RequestTimedOut);
        }
        self.group.finish(Outcome::ShareState(outcome));
    }

    fn assert_assigned_partitions_have_state(&mut self) {
        for member in describe(&mut self.group)
            .into_iter()
            .flat_map(|group| group.members)
        {
            for (topic, partitions) in member.assigned {
                assert!(
                    partitions
                        .iter()
                        .all(|one| self.stored.contains_key(&(topic, *one)))
                );
            }
        }
    }

    /// Lets all work succeed.
    fn settle(&mut self) {
        self.group.fail_next_append = false;
        self.group.pass(Duration::from_secs(3));
        while !self.group.work.is_empty() {
            self.perform(true, true);
        }
        assert_eq!(
            self.group.waiting,
            BTreeSet::new(),
            "requests without a reply"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(932),
        ..ProptestConfig::with_cases(300)
    })]

    #[test]
    fn assigned_partitions_have_state_and_a_deleted_group_has_none(
        actions in proptest::collection::vec((0..14_u8, 0..9_usize), 1..50),
    ) {
        let mut world = World { group: group(), stored: BTreeMap::new() };
        for (action, argument) in actions {
            world.act(action, argument);
            world.assert_assigned_partitions_have_state();
        }
        world.settle();
        world.group.assert_state_matches_log();
        let assigned = assignments(&mut world.group);
        prop_assert!(assigned.values().all(|own| !own.is_empty()), "{assigned:?}");

        world.group.pass(Duration::from_secs(45));
        let ticket = world.group.send(Request::Delete);
        world.settle();
        prop_assert!(matches!(world.group.replies[&ticket], Reply::Delete(_)));
        prop_assert!(world.group.group.is_gone());
        prop_assert_eq!(world.stored, BTreeMap::new());
    }
}
