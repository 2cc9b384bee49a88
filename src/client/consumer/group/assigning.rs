//! What a consumer assigns when it leads a classic group (`partition.assignment.strategy`).
//!
//! The coordinator's assignors decide, on what the members said when they joined. Invariant: a partition
//! that another member still reads is given to nobody; who joins again after giving it up finds it free.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::MemberOfGroup;
use super::classic::by_topic;
use crate::consumer::settings::Strategy;
use milena_wire::assignment::{Assignor, SubscribedTopic, Subscriber, Subscriptions};
use milena_wire::model::{TopicId, TopicPartition, Uuid};
use milena_wire::protocol::ProtocolError;
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::consumer_protocol::{MemberAssignment, VERSION_MAX};

/// What each member is told.
pub(super) fn assign(
    strategy: Strategy,
    members: &[MemberOfGroup],
    partitions: &BTreeMap<Arc<str>, i32>,
) -> Result<Vec<(String, Bytes)>, ProtocolError> {
    let shares = match strategy {
        Strategy::RoundRobin => in_turn(members, partitions),
        Strategy::Range => by_assignor(Assignor::Range, members, partitions),
        Strategy::CooperativeSticky => {
            let mut shares = by_assignor(Assignor::Uniform, members, partitions);
            leave_out_what_others_have(members, &mut shares);
            shares
        }
    };
    let told = members.iter().zip(&shares).map(|(member, share)| {
        let assignment = MemberAssignment {
            version: VERSION_MAX,
            partitions: by_topic(share),
            user_data: None,
        };
        Ok((member.member_id.clone(), assignment.encode()?))
    });
    told.collect()
}

type Share = BTreeSet<TopicPartition>;

/// What a member really has: one that was away for a generation may say what others got since.
fn owned(members: &[MemberOfGroup]) -> Vec<Share> {
    let generations = members.iter().map(|member| member.subscription.generation);
    let newest = generations.max().unwrap_or(-1);
    let owned = members.iter().map(|member| {
        let topics = member.subscription.owned.iter();
        let is_newest = member.subscription.generation == newest;
        let partitions = topics
            .filter(|_| is_newest)
            .flat_map(|(topic, partitions)| {
                let partitions = partitions.iter();
                partitions.map(|partition| TopicPartition::new(Arc::clone(topic), *partition))
            });
        partitions.collect()
    });
    owned.collect()
}

fn leave_out_what_others_have(members: &[MemberOfGroup], shares: &mut [Share]) {
    let owned = owned(members);
    for (place, share) in shares.iter_mut().enumerate() {
        share.retain(|partition| {
            let mut others = owned.iter().enumerate();
            !others.any(|(other, has)| other != place && has.contains(partition))
        });
    }
}

/// One partition after the other to one member after the other.
fn in_turn(members: &[MemberOfGroup], partitions: &BTreeMap<Arc<str>, i32>) -> Vec<Share> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|place| {
        let MemberOfGroup {
            instance_id,
            member_id,
            ..
        } = &members[*place];
        let name = instance_id.as_ref().unwrap_or(member_id);
        (instance_id.is_none(), name)
    });
    let mut shares = vec![Share::new(); members.len()];
    let mut turn = 0;
    for (topic, count) in partitions {
        let wants = |place: &usize| members[*place].subscription.topics.contains(topic);
        if !order.iter().any(wants) {
            continue;
        }
        for partition in 0..*count {
            while !wants(&order[turn % order.len()]) {
                turn += 1;
            }
            let partition = TopicPartition::new(Arc::clone(topic), partition);
            shares[order[turn % order.len()]].insert(partition);
            turn += 1;
        }
    }
    shares
}

/// The assignors know topics by their ids; here their places serve as such.
fn by_assignor(
    assignor: Assignor,
    members: &[MemberOfGroup],
    partitions: &BTreeMap<Arc<str>, i32>,
) -> Vec<Share> {
    let id = |place: usize| Uuid((place as u128).to_be_bytes());
    let names: Vec<&Arc<str>> = partitions.keys().collect();
    let topics = partitions.values().enumerate();
    let topics = topics.map(|(place, partitions)| SubscribedTopic {
        id: id(place),
        partitions: *partitions,
    });
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|place| &members[*place].member_id);
    let place_of = |topic: &Arc<str>| names.binary_search(&topic).ok();
    let had: Vec<Assignment> = owned(members)
        .iter()
        .map(|owned| {
            let mut assignment = Assignment::new();
            for TopicPartition { topic, partition } in owned {
                if let Some(place) = place_of(topic) {
                    assignment.entry(id(place)).or_default().push(*partition);
                }
            }
            assignment
        })
        .collect();
    let subscribers = order.iter().map(|place| {
        let member = &members[*place];
        let topics: BTreeSet<usize> = member
            .subscription
            .topics
            .iter()
            .filter_map(place_of)
            .collect();
        Subscriber {
            member_id: &member.member_id,
            instance_id: member.instance_id.as_deref(),
            topics: Rc::from_iter(topics),
            assigned: &had[*place],
        }
    });
    let subscriptions = Subscriptions {
        topics: topics.collect(),
        members: subscribers.collect(),
    };
    let name = |id: &TopicId| {
        let place = usize::try_from(u128::from_be_bytes(id.0)).unwrap_or(usize::MAX);
        names.get(place).copied()
    };
    let mut shares = vec![Share::new(); members.len()];
    for (place, assignment) in order.iter().zip(assignor.assign(&subscriptions)) {
        for (id, partitions) in &assignment {
            let Some(topic) = name(id) else { continue };
            let partitions = partitions.iter();
            let partitions = partitions.map(|one| TopicPartition::new(Arc::clone(topic), *one));
            shares[*place].extend(partitions);
        }
    }
    shares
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
        let told = assign(strategy, members, &topics.collect()).unwrap();
        let told = told.iter().map(|(member, bytes)| {
            let partitions = parse_assignment(bytes).unwrap();
            let partitions = partitions.iter().map(ToString::to_string);
            format!("{member}: {}", partitions.collect::<Vec<_>>().join(" "))
        });
        told.collect()
    }

    #[test]
    fn each_strategy_gives_what_kafkas_gives() {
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
    fn who_does_not_want_a_topic_is_passed_over() {
        let members = [member("x", &["a"], &[], -1), member("y", &["b"], &[], -1)];
        let topics = [("a", 2), ("b", 1), ("c", 5)];
        for strategy in Strategy::ALL {
            let expected = ["x: a-0 a-1", "y: b-0"];
            assert_eq!(assigned(strategy, &members, &topics), expected);
        }
    }

    #[test]
    fn what_another_member_still_reads_is_given_in_the_next_round() {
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
