//! Tests the assignors with Kafka's documented examples and with properties of every result.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use proptest::prelude::*;

use super::*;
use crate::model::Uuid;

fn id(number: usize) -> TopicId {
    let mut bytes = [0; 16];
    bytes[14] = u8::try_from(number >> 8).unwrap();
    bytes[15] = u8::try_from(number & 0xff).unwrap();
    bytes[0] = 1;
    Uuid(bytes)
}

/// Creates topics with these partition counts, numbered from 0.
fn topics(partitions: &[i32]) -> Vec<SubscribedTopic> {
    partitions
        .iter()
        .enumerate()
        .map(|(number, partitions)| SubscribedTopic {
            id: id(number),
            partitions: *partitions,
        })
        .collect()
}

#[derive(Debug)]
struct Group {
    topics: Vec<SubscribedTopic>,
    /// Member id, instance id, topics.
    members: Vec<(String, Option<String>, Vec<usize>)>,
    assigned: Vec<Assignment>,
}

impl Group {
    fn new(partitions: &[i32], members: &[(&str, &[usize])]) -> Group {
        Group {
            topics: topics(partitions),
            members: members
                .iter()
                .map(|(name, topics)| ((*name).to_owned(), None, topics.to_vec()))
                .collect(),
            assigned: vec![Assignment::new(); members.len()],
        }
    }

    fn assign_with(&self, assignor: Assignor) -> Vec<Assignment> {
        let members = self
            .members
            .iter()
            .zip(&self.assigned)
            .map(|((member, instance, topics), assigned)| Subscriber {
                member_id: member,
                instance_id: instance.as_deref(),
                topics: Rc::from(topics.as_slice()),
                assigned,
            })
            .collect();
        assignor.assign(&Subscriptions {
            topics: self.topics.clone(),
            members,
        })
    }
}

fn describe(assignment: &Assignment) -> String {
    let parts: Vec<String> = assignment
        .iter()
        .flat_map(|(id, partitions)| {
            partitions
                .iter()
                .map(|partition| format!("T{}P{partition}", id.0[15] + 1))
        })
        .collect();
    parts.join(" ")
}

#[test]
fn range_co_partitions_topics_of_equal_size() {
    let group = Group::new(&[3, 3], &[("M0", &[0, 1]), ("M1", &[0, 1])]);
    let assignments = group.assign_with(Assignor::Range);
    assert_eq!(describe(&assignments[0]), "T1P0 T1P1 T2P0 T2P1");
    assert_eq!(describe(&assignments[1]), "T1P2 T2P2");
}

#[test]
fn range_orders_static_members_by_instance_id() {
    let mut group = Group::new(&[3, 3], &[("M2", &[0, 1]), ("M3", &[0, 1])]);
    group.members[0].1 = Some("I1".to_owned());
    group.members[1].1 = Some("I0".to_owned());
    let assignments = group.assign_with(Assignor::Range);
    assert_eq!(describe(&assignments[1]), "T1P0 T1P1 T2P0 T2P1");
    assert_eq!(describe(&assignments[0]), "T1P2 T2P2");
}

#[test]
fn range_orders_dynamic_members_after_static_ones() {
    let mut group = Group::new(&[3], &[("A", &[0]), ("Z", &[0])]);
    group.members[1].1 = Some("I0".to_owned());
    let assignments = group.assign_with(Assignor::Range);
    assert_eq!(describe(&assignments[1]), "T1P0 T1P1");
    assert_eq!(describe(&assignments[0]), "T1P2");
}

#[test]
fn range_splits_each_topic_among_its_own_subscribers() {
    let group = Group::new(&[3, 3, 2], &[("A", &[0, 1]), ("B", &[2]), ("C", &[1, 2])]);
    let assignments = group.assign_with(Assignor::Range);
    assert_eq!(describe(&assignments[0]), "T1P0 T1P1 T1P2 T2P0 T2P1");
    assert_eq!(describe(&assignments[1]), "T3P0");
    assert_eq!(describe(&assignments[2]), "T2P2 T3P1");
}

#[test]
fn range_leaves_surplus_members_unassigned() {
    let group = Group::new(&[2], &[("A", &[0]), ("B", &[0]), ("C", &[0])]);
    let assignments = group.assign_with(Assignor::Range);
    assert_eq!(describe(&assignments[0]), "T1P0");
    assert_eq!(describe(&assignments[1]), "T1P1");
    assert_eq!(describe(&assignments[2]), "");
}

#[test]
fn uniform_gives_a_new_member_its_share_and_moves_nothing_else() {
    let mut group = Group::new(&[3, 3], &[("A", &[0, 1]), ("B", &[0, 1])]);
    group.assigned = group.assign_with(Assignor::Uniform);
    let before = group.assigned.clone();
    group.members.push(("C".to_owned(), None, vec![0, 1]));
    group.assigned.push(Assignment::new());
    let after = group.assign_with(Assignor::Uniform);
    assert!(after.iter().all(|assignment| size(assignment) == 2));
    assert_eq!(moved(&before, &after), 0);
}

#[test]
fn uniform_redistributes_only_the_partitions_of_a_departed_member() {
    let mut group = Group::new(&[3, 3], &[("A", &[0, 1]), ("B", &[0, 1]), ("C", &[0, 1])]);
    group.assigned = group.assign_with(Assignor::Uniform);
    group.members.pop();
    group.assigned.pop();
    let before = group.assigned.clone();
    let after = group.assign_with(Assignor::Uniform);
    assert!(after.iter().all(|assignment| size(assignment) == 3));
    assert_eq!(moved(&before, &after), 0);
}

#[test]
fn uniform_balances_across_different_subscriptions() {
    // Only B subscribes to T2, so A gets all of the shared topic T1.
    let group = Group::new(&[4, 4], &[("A", &[0]), ("B", &[0, 1])]);
    let assignments = group.assign_with(Assignor::Uniform);
    assert_eq!(describe(&assignments[0]), "T1P0 T1P1 T1P2 T1P3");
    assert_eq!(describe(&assignments[1]), "T2P0 T2P1 T2P2 T2P3");
}

#[test]
fn uniform_revokes_unsubscribed_topics() {
    let mut group = Group::new(&[2, 2], &[("A", &[0, 1]), ("B", &[0, 1])]);
    group.assigned = group.assign_with(Assignor::Uniform);
    group.members[0].2 = vec![0];
    let assignments = group.assign_with(Assignor::Uniform);
    assert_eq!(assignments[0].keys().collect::<Vec<_>>(), [&id(0)]);
    check_cover(&group, &assignments);
}

#[test]
fn empty_subscriptions_give_empty_assignments() {
    for assignor in [Assignor::Uniform, Assignor::Range] {
        assert!(Group::new(&[], &[]).assign_with(assignor).is_empty());
        let nothing = Group::new(&[], &[("A", &[]), ("B", &[])]).assign_with(assignor);
        assert_eq!(nothing, [Assignment::new(), Assignment::new()]);
    }
}

#[test]
fn assignors_are_found_by_name() {
    assert_eq!(Assignor::by_name("uniform"), Some(Assignor::Uniform));
    assert_eq!(Assignor::by_name("range"), Some(Assignor::Range));
    assert_eq!(Assignor::by_name(""), None);
}

fn size(assignment: &Assignment) -> usize {
    assignment.values().map(Vec::len).sum()
}

/// Counts the partitions that moved between members that are in both assignments.
fn moved(before: &[Assignment], after: &[Assignment]) -> usize {
    let owners = |assignments: &[Assignment]| -> BTreeMap<(TopicId, i32), usize> {
        let mut owners = BTreeMap::new();
        for (member, assignment) in assignments.iter().enumerate() {
            for (topic, partitions) in assignment {
                for partition in partitions {
                    owners.insert((*topic, *partition), member);
                }
            }
        }
        owners
    };
    let after_members = after.len();
    let after = owners(after);
    let lost = |(partition, member): (&(TopicId, i32), &usize)| {
        after.get(partition).is_some_and(|now| {
            // Moves to a new member or from a departed one do not count.
            now != member && *now < before.len() && *member < after_members
        })
    };
    owners(before).iter().filter(|entry| lost(*entry)).count()
}

/// Asserts that every subscribed partition is assigned to exactly one of its subscribers.
fn check_cover(group: &Group, assignments: &[Assignment]) {
    let mut expected = BTreeSet::new();
    for (_, _, topics) in &group.members {
        for topic in topics {
            for partition in 0..group.topics[*topic].partitions {
                expected.insert((group.topics[*topic].id, partition));
            }
        }
    }
    let mut seen = BTreeSet::new();
    for ((_, _, topics), assignment) in group.members.iter().zip(assignments) {
        for (id, partitions) in assignment {
            assert!(topics.iter().any(|topic| group.topics[*topic].id == *id));
            assert!(partitions.is_sorted() && !partitions.is_empty());
            for partition in partitions {
                assert!(seen.insert((*id, *partition)), "given twice");
            }
        }
    }
    assert_eq!(seen, expected);
}

/// Generates a group with random subscriptions, and a second set of subscriptions to change to.
fn any_group() -> impl Strategy<Value = (Group, Vec<Vec<usize>>)> {
    let partitions = prop::collection::vec(0i32..8, 1..5);
    let subscription = prop::collection::btree_set(0usize..5, 0..5);
    let subscriptions = prop::collection::vec((subscription.clone(), subscription), 1..7);
    (partitions, subscriptions).prop_map(|(partitions, subscriptions)| {
        let known = |set: BTreeSet<usize>| -> Vec<usize> {
            set.into_iter().filter(|t| *t < partitions.len()).collect()
        };
        let (first, second): (Vec<_>, Vec<_>) = subscriptions
            .into_iter()
            .map(|(first, second)| (known(first), known(second)))
            .unzip();
        let group = Group {
            topics: topics(&partitions),
            members: first
                .into_iter()
                .enumerate()
                .map(|(number, topics)| (format!("member-{number}"), None, topics))
                .collect(),
            assigned: vec![Assignment::new(); second.len()],
        };
        (group, second)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn every_partition_has_one_owner_after_subscription_changes((mut group, later) in any_group()) {
        for assignor in [Assignor::Range, Assignor::Uniform] {
            group.assigned = group.assign_with(assignor);
            check_cover(&group, &group.assigned);
            for (member, topics) in group.members.iter_mut().zip(&later) {
                member.2.clone_from(topics);
            }
            check_cover(&group, &group.assign_with(assignor));
        }
    }

    #[test]
    fn uniform_changes_nothing_when_nothing_changed((mut group, _) in any_group()) {
        group.assigned = group.assign_with(Assignor::Uniform);
        prop_assert_eq!(&group.assign_with(Assignor::Uniform), &group.assigned);
    }

    #[test]
    fn uniform_leaves_no_move_that_improves_the_balance((mut group, later) in any_group()) {
        group.assigned = group.assign_with(Assignor::Uniform);
        for (member, topics) in group.members.iter_mut().zip(&later) {
            member.2.clone_from(topics);
        }
        let assignments = group.assign_with(Assignor::Uniform);
        for (giver, assignment) in assignments.iter().enumerate() {
            for topic in assignment.keys() {
                for (taker, (_, _, topics)) in group.members.iter().enumerate() {
                    let may = topics.iter().any(|t| group.topics[*t].id == *topic);
                    prop_assert!(!may || size(&assignments[giver]) <= size(&assignments[taker]) + 1);
                }
            }
        }
    }

    #[test]
    fn uniform_moves_only_what_balance_requires(
        partitions in prop::collection::vec(1i32..20, 1..4),
        before in 1usize..8,
        after in 1usize..8,
    ) {
        let all: Vec<usize> = (0..partitions.len()).collect();
        let names: Vec<String> = (0..before.max(after)).map(|n| format!("m{n}")).collect();
        let members: Vec<(&str, &[usize])> =
            names.iter().map(|name| (name.as_str(), all.as_slice())).collect();
        let mut group = Group::new(&partitions, &members[..before]);
        let old = group.assign_with(Assignor::Uniform);
        group = Group::new(&partitions, &members[..after]);
        group.assigned = old.iter().cloned().chain(std::iter::repeat(Assignment::new())).take(after).collect();
        let new = group.assign_with(Assignor::Uniform);
        let total: usize = partitions.iter().map(|p| usize::try_from(*p).unwrap()).sum();
        prop_assert!(new.iter().all(|a| size(a) == total / after || size(a) == total.div_ceil(after)));
        // Partitions move only to new members or from departed ones.
        prop_assert_eq!(moved(&old, &new), 0);
    }
}
