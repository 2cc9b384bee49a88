//! Random joins, leaves, crashes, lost responses, failed appends and coordinator changes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Thread, config, describe, harness, send};
use crate::group::tests::harness::Harness;
use crate::messages::GroupError;
use milena_wire::protocol::consumer_offsets::streams::Role;
use milena_wire::random::SplitMix64;

const PARTITIONS: i32 = 4;

/// Sends a heartbeat. A fenced thread gives up its tasks and rejoins with the next one.
fn beat(harness: &mut Harness, thread: &mut Thread, loses_response: bool) {
    match send(harness, thread.request()) {
        Ok(reply) if !loses_response => thread.apply(&reply),
        Ok(_) | Err(GroupError::CoordinatorNotAvailable) => {}
        Err(GroupError::FencedMemberEpoch(_)) => *thread = Thread::new(&thread.id),
        Err(error) => panic!("{thread:?}: {error}"),
    }
}

/// Asserts that no task is active twice, or twice in one process. Returns the number of copies.
fn assert_exclusive(threads: &[Thread]) -> usize {
    let mut active = BTreeSet::new();
    let mut copies = BTreeSet::new();
    for thread in threads {
        for task in &thread.owned {
            let is_exclusive = (task.role != Role::Active || active.insert(task))
                && copies.insert((&thread.process, &task.subtopology, task.partition));
            assert!(is_exclusive, "{task:?} in {threads:#?}");
        }
    }
    copies.len()
}

#[test]
fn tasks_are_exclusive_under_faults_and_the_group_converges_afterwards() {
    for seed in 0..60 {
        let mut random = SplitMix64::new(seed);
        let mut harness = harness(config(1), PARTITIONS);
        let mut threads = vec![Thread::new("a")];
        for step in 0..120 {
            let index = random.index(threads.len());
            match random.below(20) {
                0 | 1 => {
                    let process = ["a", "b", "c"][random.index(3)];
                    threads.push(Thread::new(&format!("{process}{step}")));
                }
                kind @ (2 | 3) if threads.len() > 1 => {
                    let mut request = threads.remove(index).request();
                    if kind == 2 && request.member_epoch > 0 {
                        request.member_epoch = -1;
                        let _ = send(&mut harness, request);
                    }
                }
                4 => harness.reload(),
                5 => harness.fail_next_append = true,
                kind => beat(&mut harness, &mut threads[index], kind < 9),
            }
            assert_exclusive(&threads);
        }
        harness.fail_next_append = false;
        for _ in 0..30 {
            harness.pass(Duration::from_secs(2));
            for index in 0..threads.len() {
                beat(&mut harness, &mut threads[index], false);
                assert_exclusive(&threads);
            }
        }
        let description = describe(&mut harness);
        assert_eq!(
            (description.state, description.members.len()),
            ("Stable", threads.len()),
            "seed {seed}"
        );
        let has_standbys = threads.iter().any(|it| it.process != threads[0].process);
        let copies = if has_standbys { 3 } else { 2 } * PARTITIONS;
        assert_eq!(
            i32::try_from(assert_exclusive(&threads)),
            Ok(copies),
            "seed {seed}"
        );
        harness.assert_state_matches_log();
    }
}
