//! Client-side partition assignment, run by the leader of a classic group
//! (`partition.assignment.strategy`).
//!
//! Range and cooperative-sticky reuse the coordinator's assignors. With cooperative-sticky, a
//! partition that another member still owns is left unassigned until that member has revoked it and
//! rejoined.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::MemberOfGroup;
use crate::consumer::settings::Strategy;
use milena_wire::CollectTree as _;
use milena_wire::assignment::{Assignor, SubscribedTopic, Subscriber, Subscriptions};
use milena_wire::model::{TopicId, TopicPartition, Uuid};
use milena_wire::protocol::ProtocolError;
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::consumer_protocol::{MemberAssignment, NamedPartitions, VERSION_MAX};

/// Computes the encoded assignment of each member.
pub(super) fn assign(
    strategy: Strategy,
    members: &[MemberOfGroup],
    partitions: &BTreeMap<Arc<str>, i32>,
) -> Result<Vec<(String, Bytes)>, ProtocolError> {
    let assignments = match strategy {
        Strategy::RoundRobin => round_robin(members, partitions),
        Strategy::Range => by_assignor(Assignor::Range, members, partitions),
        Strategy::CooperativeSticky => {
            let mut assignments = by_assignor(Assignor::Uniform, members, partitions);
            exclude_owned_by_others(members, &mut assignments);
            assignments
        }
    };
    members
        .iter()
        .zip(&assignments)
        .map(|(member, assigned)| {
            let assignment = MemberAssignment {
                version: VERSION_MAX,
                partitions: by_topic(assigned),
                user_data: None,
            };
            Ok((member.member_id.clone(), assignment.encode()?))
        })
        .collect()
}

type Assigned = BTreeSet<TopicPartition>;

/// Returns the partitions that each member owns. Claims from an older generation are ignored,
/// because those partitions may have been reassigned since.
fn owned(members: &[MemberOfGroup]) -> Vec<Assigned> {
    let newest = members
        .iter()
        .map(|member| member.subscription.generation)
        .max()
        .unwrap_or(-1);
    members
        .iter()
        .map(|member| {
            let topics = member.subscription.owned.iter();
            let is_newest = member.subscription.generation == newest;
            topics
                .filter(|_| is_newest)
                .flat_map(|(topic, partitions)| {
                    partitions
                        .iter()
                        .map(|partition| TopicPartition::new(Arc::clone(topic), *partition))
                })
                .collect_tree()
        })
        .collect()
}

fn exclude_owned_by_others(members: &[MemberOfGroup], assignments: &mut [Assigned]) {
    let owned = owned(members);
    for (index, assigned) in assignments.iter_mut().enumerate() {
        assigned.retain(|partition| {
            let mut others = owned.iter().enumerate();
            !others.any(|(other, has)| other != index && has.contains(partition))
        });
    }
}

/// Assigns partitions round-robin.
fn round_robin(members: &[MemberOfGroup], partitions: &BTreeMap<Arc<str>, i32>) -> Vec<Assigned> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| {
        let MemberOfGroup {
            instance_id,
            member_id,
            ..
        } = &members[*index];
        let name = instance_id.as_ref().unwrap_or(member_id);
        (instance_id.is_none(), name)
    });
    let mut assignments = vec![Assigned::new(); members.len()];
    let mut turn = 0;
    for (topic, count) in partitions {
        let wants = |index: &usize| members[*index].subscription.topics.contains(topic);
        if !order.iter().any(wants) {
            continue;
        }
        for partition in 0..*count {
            while !wants(&order[turn % order.len()]) {
                turn += 1;
            }
            let partition = TopicPartition::new(Arc::clone(topic), partition);
            assignments[order[turn % order.len()]].insert(partition);
            turn += 1;
        }
    }
    assignments
}

/// Runs one of the coordinator's assignors. They identify topics by id, so each topic's index
/// serves as its id.
fn by_assignor(
    assignor: Assignor,
    members: &[MemberOfGroup],
    partitions: &BTreeMap<Arc<str>, i32>,
) -> Vec<Assigned> {
    let id = |index: usize| Uuid((index as u128).to_be_bytes());
    let names: Vec<&Arc<str>> = partitions.keys().collect();
    let topics = partitions
        .values()
        .enumerate()
        .map(|(index, partitions)| SubscribedTopic {
            id: id(index),
            partitions: *partitions,
        });
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| &members[*index].member_id);
    let index_of = |topic: &Arc<str>| names.binary_search(&topic).ok();
    let previous: Vec<Assignment> = owned(members)
        .iter()
        .map(|owned| {
            let mut assignment = Assignment::new();
            for TopicPartition { topic, partition } in owned {
                if let Some(index) = index_of(topic) {
                    assignment.entry(id(index)).or_default().push(*partition);
                }
            }
            assignment
        })
        .collect();
    let subscribers = order.iter().map(|index| {
        let member = &members[*index];
        let topics: BTreeSet<usize> = member
            .subscription
            .topics
            .iter()
            .filter_map(index_of)
            .collect_tree();
        Subscriber {
            member_id: &member.member_id,
            instance_id: member.instance_id.as_deref(),
            topics: Rc::from_iter(topics),
            assigned: &previous[*index],
        }
    });
    let subscriptions = Subscriptions {
        topics: topics.collect(),
        members: subscribers.collect(),
    };
    let name = |id: &TopicId| {
        let index = usize::try_from(u128::from_be_bytes(id.0)).unwrap_or(usize::MAX);
        names.get(index).copied()
    };
    let mut assignments = vec![Assigned::new(); members.len()];
    for (index, assignment) in order.iter().zip(assignor.assign(&subscriptions)) {
        for (id, partitions) in &assignment {
            let Some(topic) = name(id) else { continue };
            let partitions = partitions
                .iter()
                .map(|number| TopicPartition::new(Arc::clone(topic), *number));
            assignments[*index].extend(partitions);
        }
    }
    assignments
}

/// Groups partitions by topic, as the consumer protocol encodes them.
pub(super) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> NamedPartitions {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        topics
            .entry(Arc::clone(topic))
            .or_default()
            .push(*partition);
    }
    topics.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::group::classic::parse_assignment;
    use milena_wire::protocol::consumer_protocol::Subscription;

    fn member(name: &str, topics: &[&str], owned: &[i32], generation: i32) -> MemberOfGroup {
        let topics: Vec<Arc<str>> = topics.iter().map(|topic| Arc::from(*topic)).collect();
        MemberOfGroup {
            member_id: name.to_owned(),
            instance_id: None,
            subscription: Subscription {
                version: VERSION_MAX,
                owned: vec![(Arc::clone(&topics[0]), owned.to_vec())],
                topics,
                user_data: None,
                generation,
                rack_id: None,
            },
        }
    }

    fn assigned(
        strategy: Strategy,
        members: &[MemberOfGroup],
        topics: &[(&str, i32)],
    ) -> Vec<String> {
        let topics = topics
            .iter()
            .map(|(topic, count)| (Arc::from(*topic), *count));
        let encoded = assign(strategy, members, &topics.collect()).unwrap();
        encoded
            .iter()
            .map(|(member, bytes)| {
                let partitions = parse_assignment(bytes).unwrap();
                let partitions = partitions.iter().map(ToString::to_string);
                format!("{member}: {}", partitions.collect::<Vec<_>>().join(" "))
            })
            .collect()
    }

    #[test]
    fn range_and_round_robin_match_kafka() {
        let members = [
            member("y", &["a", "b"], &[], -1),
            member("x", &["a", "b"], &[], -1),
        ];
        let topics = [("a", 3), ("b", 3)];
        assert_eq!(
            assigned(Strategy::Range, &members, &topics),
            ["y: a-2 b-2", "x: a-0 a-1 b-0 b-1"]
        );
        assert_eq!(
            assigned(Strategy::RoundRobin, &members, &topics),
            ["y: a-1 b-0 b-2", "x: a-0 a-2 b-1"]
        );
    }

    #[test]
    fn members_get_only_subscribed_topics() {
        let members = [member("x", &["a"], &[], -1), member("y", &["b"], &[], -1)];
        let topics = [("a", 2), ("b", 1), ("c", 5)];
        for strategy in Strategy::ALL {
            let expected = ["x: a-0 a-1", "y: b-0"];
            assert_eq!(assigned(strategy, &members, &topics), expected);
        }
    }

    #[test]
    fn cooperative_assignment_moves_owned_partitions_in_the_second_round() {
        let newcomer = member("y", &["a"], &[], -1);
        let before = [member("x", &["a"], &[0, 1, 2, 3], 5), newcomer.clone()];
        let strategy = Strategy::CooperativeSticky;
        let first = assigned(strategy, &before, &[("a", 4)]);
        assert_eq!(first, ["x: a-0 a-1", "y: "]);
        let then = [member("x", &["a"], &[0, 1], 6), newcomer];
        let second = assigned(strategy, &then, &[("a", 4)]);
        assert_eq!(second, ["x: a-0 a-1", "y: a-2 a-3"]);
    }
}
