//! Examples and properties of the sticky assignor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::super::assignor::{Assignee, Standbys, SubtopologyTasks, assign};
use super::super::messages::TaskOffsets;
use super::names;
use milena_wire::protocol::consumer_offsets::streams::{MemberValue, Role, Tasks};

#[derive(Debug, Clone, Default)]
struct Member {
    value: MemberValue,
    tasks: Tasks,
    offsets: TaskOffsets,
}

fn member(process: u8) -> Member {
    let mut member = Member::default();
    member.value.process_id = process.to_string().into();
    member
}

/// Replaces the members' tasks. Each subtopology is a task count and whether it is stateful.
fn rebalance(
    members: &mut [Member],
    subtopologies: &[(i32, bool)],
    replicas: usize,
    tags: &[Arc<str>],
) {
    let ids: Vec<Arc<str>> = (0..subtopologies.len())
        .map(|id| id.to_string().into())
        .collect();
    let subtopologies: Vec<_> = ids
        .iter()
        .zip(subtopologies)
        .map(|(id, &(count, is_stateful))| SubtopologyTasks {
            id,
            count,
            is_stateful,
        })
        .collect();
    let assignees: Vec<_> = members
        .iter()
        .map(|member| Assignee {
            value: &member.value,
            previous: &member.tasks,
            offsets: &member.offsets,
        })
        .collect();
    let targets = assign(&subtopologies, &assignees, &Standbys { replicas, tags });
    for (member, tasks) in members.iter_mut().zip(targets) {
        member.tasks = tasks;
    }
}

fn listed(members: &[Member]) -> Vec<String> {
    members.iter().map(|member| names(&member.tasks)).collect()
}

fn active(member: &Member) -> Tasks {
    member
        .tasks
        .iter()
        .filter(|task| task.role == Role::Active)
        .cloned()
        .collect()
}

#[test]
fn a_new_member_gets_tasks_of_each_subtopology() {
    let topology = [(2, false), (2, true)];
    let mut members = vec![member(0)];
    rebalance(&mut members, &topology, 1, &[]);
    assert_eq!(listed(&members), ["0_0 0_1 1_0 1_1"]);
    members.push(member(1));
    rebalance(&mut members, &topology, 1, &[]);
    assert_eq!(listed(&members), ["0_0 1_0 (1_1)", "0_1 1_1 (1_0)"]);
}

#[test]
fn a_standby_takes_over_its_task() {
    let mut members = vec![member(0), member(1), member(2), member(3)];
    rebalance(&mut members, &[(1, true)], 1, &[]);
    assert_eq!(listed(&members), ["0_0", "(0_0)", "", ""]);
    members.remove(0);
    members.reverse();
    rebalance(&mut members, &[(1, true)], 1, &[]);
    assert_eq!(listed(&members), ["(0_0)", "", "0_0"]);
}

#[test]
fn a_restarted_process_gets_the_tasks_whose_state_is_most_recent_on_its_disk() {
    let mut members = vec![member(0), member(1)];
    members[0].offsets = [(("0".into(), 0), 5), (("0".into(), 1), 90)].into();
    members[1].offsets = [(("0".into(), 0), 80)].into();
    rebalance(&mut members, &[(2, true)], 0, &[]);
    assert_eq!(listed(&members), ["0_1", "0_0"]);
}

#[test]
fn a_new_process_gets_tasks_even_if_there_are_more_threads_than_tasks() {
    let mut members = vec![member(0), member(0)];
    rebalance(&mut members, &[(2, false)], 0, &[]);
    members.extend([member(1), member(1)]);
    rebalance(&mut members, &[(2, false)], 0, &[]);
    assert_eq!(listed(&members), ["0_0", "", "0_1", ""]);
}

#[test]
fn standbys_move_to_another_zone_once_tags_are_configured() {
    let mut members = vec![member(0), member(1), member(2)];
    for (member, zone) in members.iter_mut().zip(["a", "a", "b"]) {
        member.value.client_tags = [("zone".into(), zone.into())].into();
    }
    rebalance(&mut members, &[(1, true)], 1, &[]);
    assert_eq!(listed(&members), ["0_0", "(0_0)", ""]);
    rebalance(&mut members, &[(1, true)], 1, &["zone".into()]);
    assert_eq!(listed(&members), ["0_0", "", "(0_0)"]);
}

fn assert_invariants(members: &[Member], topology: &[(i32, bool)], replicas: usize) {
    let counts = members.iter().map(|member| active(member).len());
    assert!(
        counts.clone().max().unwrap() - counts.min().unwrap() <= 1,
        "unbalanced"
    );
    let processes: BTreeSet<_> = members.iter().map(|it| &it.value.process_id).collect();
    let mut copies: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for member in members {
        for task in &member.tasks {
            let key = (task.subtopology.parse::<usize>().unwrap(), task.partition);
            copies
                .entry(key)
                .or_default()
                .push((task.role, &member.value.process_id));
        }
    }
    for (subtopology, (count, is_stateful)) in topology.iter().enumerate() {
        for partition in 0..*count {
            let copies = copies.remove(&(subtopology, partition)).unwrap();
            let standbys = usize::from(*is_stateful) * replicas.min(processes.len() - 1);
            let hosts: BTreeSet<_> = copies.iter().map(|(_, process)| process).collect();
            assert_eq!((copies.len(), hosts.len()), (1 + standbys, 1 + standbys));
            assert_eq!(
                copies
                    .iter()
                    .filter(|(role, _)| *role == Role::Active)
                    .count(),
                1
            );
        }
    }
    assert!(copies.is_empty(), "tasks that do not exist: {copies:?}");
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1071), failure_persistence: None, ..Config::default() })]

    #[test]
    fn assignments_are_complete_balanced_and_stable_through_any_changes(
        rounds in vec((vec((0..9, any::<bool>()), 1..4), vec(0..5u8, 1..4), 0..4usize, 0..3usize), 1..6),
    ) {
        let mut members: Vec<Member> = Vec::new();
        for (topology, joining, leaving, replicas) in rounds {
            members.drain(..leaving.min(members.len()));
            members.extend(joining.into_iter().map(member));
            rebalance(&mut members, &topology, replicas, &[]);
            assert_invariants(&members, &topology, replicas);
            let before: Vec<Tasks> = members.iter().map(active).collect();
            rebalance(&mut members, &topology, replicas, &[]);
            prop_assert_eq!(before, members.iter().map(active).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_join_moves_active_tasks_only_to_the_new_member_and_a_leave_only_from_the_old_one(
        topology in vec((0..20, any::<bool>()), 1..4),
        count in 1..8u8,
    ) {
        let mut members: Vec<Member> = (0..count).map(member).collect();
        rebalance(&mut members, &topology, 1, &[]);
        let before: Vec<Tasks> = members.iter().map(active).collect();
        members.push(member(count));
        rebalance(&mut members, &topology, 1, &[]);
        for (member, before) in members.iter().zip(&before) {
            prop_assert!(active(member).is_subset(before));
        }
        members.remove(0);
        let before: Vec<Tasks> = members.iter().map(active).collect();
        rebalance(&mut members, &topology, 1, &[]);
        for (member, before) in members.iter().zip(&before) {
            prop_assert!(active(member).is_superset(before));
        }
    }
}
