//! Random joins, leaves, crashes, lost responses, failed appends and coordinator changes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Thread, config, describe, harness, send};
use crate::group::tests::harness::Harness;
use crate::messages::GroupError;
use milena_random::SplitMix64;
use milena_wire::protocol::consumer_offsets::streams::{Role, Task};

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

#[test]
fn a_member_that_missed_a_promotion_releases_the_task_only_with_its_standby() {
    // The assignor decides which thread has the standby, so both take turns to leave.
    for (leaver, newcomer) in [(1, "a2"), (0, "b2")] {
        let mut harness = harness(config(1), 1);
        let mut threads = vec![Thread::new("a"), Thread::new("b")];
        for index in (0..2).cycle().take(10) {
            beat(&mut harness, &mut threads[index], false);
        }
        let mut leave = threads.remove(leaver).request();
        leave.member_epoch = -1;
        send(&mut harness, leave).unwrap();
        beat(&mut harness, &mut threads[0], true);

        threads.push(Thread::new(newcomer));
        beat(&mut harness, &mut threads[1], false);
        beat(&mut harness, &mut threads[0], true);
        for index in (0..2).cycle().skip(1).take(8) {
            beat(&mut harness, &mut threads[index], false);
            assert_exclusive(&threads);
        }
        assert_eq!(describe(&mut harness).state, "Stable");
    }
}

#[test]
fn a_task_that_changes_its_role_is_never_absent_from_its_member() {
    let mut role_changes = 0;
    for seed in 0..20 {
        let mut random = SplitMix64::new(seed);
        let mut harness = harness(config(1), PARTITIONS);
        let mut threads = Vec::new();
        for process in ["a", "b", "c"] {
            threads.push(Thread::new(process));
            let before: Vec<_> = threads.iter().map(|it| it.owned.clone()).collect();
            let mut absent = BTreeSet::new();
            for _ in 0..60 {
                let index = random.index(threads.len());
                beat(&mut harness, &mut threads[index], false);
                for task in &before[index] {
                    if copy_of(task, &threads[index]).is_none() {
                        absent.insert((index, task));
                    }
                }
            }
            for (index, thread) in threads.iter().enumerate() {
                for task in &before[index] {
                    if let Some(copy) = copy_of(task, thread) {
                        assert!(!absent.contains(&(index, task)), "seed {seed}: {task:?}");
                        role_changes += usize::from(copy.role != task.role);
                    }
                }
            }
        }
        // The standbys for the tasks of a process that leaves are promoted.
        let mut leaving = threads.remove(0).request();
        leaving.member_epoch = -1;
        send(&mut harness, leaving).unwrap();
        for thread in &mut threads {
            let before = thread.owned.clone();
            beat(&mut harness, thread, false);
            assert!(
                before.iter().all(|task| copy_of(task, thread).is_some()),
                "seed {seed}"
            );
        }
    }
    assert!(role_changes > 0);
}

/// Returns the thread's copy of a task, in any role.
fn copy_of<'a>(task: &Task, thread: &'a Thread) -> Option<&'a Task> {
    let id = (&task.subtopology, task.partition);
    thread
        .owned
        .iter()
        .find(|it| (&it.subtopology, it.partition) == id)
}
