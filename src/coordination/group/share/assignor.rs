//! The `simple` assignor of share groups.
//!
//! Topics with the same subscribers are balanced together. If the subscribers outnumber the
//! partitions, each partition goes to several of them. Invariants: every initialized partition of a
//! subscribed topic has a member, every subscriber of such a topic has a partition, and a member
//! keeps its partitions unless the balance requires a move.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::state::State;
use milena_wire::model::TopicId;
use milena_wire::protocol::consumer_offsets::Assignment;

type Partition = (TopicId, i32);

/// A subscriber during the balancing of one set of topics.
struct Subscriber {
    /// The index in the group's members.
    member: usize,
    /// Indexes into the partitions that are balanced.
    partitions: Vec<usize>,
    /// The number of partitions that the subscriber should get.
    quota: usize,
}

/// Computes the target assignment of each member, in member order.
pub(super) fn assign(state: &State) -> Vec<Assignment> {
    let previous: Vec<Option<&Assignment>> = state
        .members
        .keys()
        .map(|id| state.targets.get(id).map(|target| &**target))
        .collect();
    let mut assigned: Vec<Vec<Partition>> = vec![Vec::new(); previous.len()];
    for (members, partitions) in partitions_by_subscribers(state) {
        let mut subscribers: Vec<Subscriber> = members
            .into_iter()
            .map(|member| Subscriber {
                member,
                partitions: indexes_of(previous[member], &partitions),
                quota: 0,
            })
            .collect();
        // The first subscribers get the larger quota.
        subscribers.sort_by_key(|one| (Reverse(one.partitions.len()), assigned[one.member].len()));
        balance(&mut subscribers, partitions.len());
        for subscriber in subscribers {
            let own = subscriber.partitions.iter().map(|index| partitions[*index]);
            assigned[subscriber.member].extend(own);
        }
    }
    assigned.into_iter().map(into_assignment).collect()
}

/// Groups the assignable partitions, sorted, by the indexes of the members that subscribe to them.
fn partitions_by_subscribers(state: &State) -> BTreeMap<Vec<usize>, Vec<Partition>> {
    let mut subscribers: HashMap<&str, Vec<usize>> = HashMap::new();
    for (index, member) in state.members.values().enumerate() {
        for topic in &member.subscribed_topics {
            let members = subscribers.entry(topic).or_default();
            if members.last() != Some(&index) {
                members.push(index);
            }
        }
    }
    let mut groups: BTreeMap<Vec<usize>, Vec<Partition>> = BTreeMap::new();
    for (id, topic) in &state.partitions.initialized {
        if !topic.partitions.is_empty()
            && let Some(members) = subscribers.get(&*topic.name)
        {
            let partitions = topic.partitions.iter().map(|partition| (*id, *partition));
            groups
                .entry(members.clone())
                .or_default()
                .extend(partitions);
        }
    }
    groups
}

/// Returns the indexes in `partitions` of the partitions of an assignment.
fn indexes_of(assignment: Option<&Assignment>, partitions: &[Partition]) -> Vec<usize> {
    assignment
        .into_iter()
        .flatten()
        .flat_map(|(topic, own)| own.iter().map(|partition| (*topic, *partition)))
        .filter_map(|partition| partitions.binary_search(&partition).ok())
        .collect()
}

/// Gives each of `count` partitions the same number of subscribers, and each subscriber about the
/// same number of partitions.
fn balance(subscribers: &mut [Subscriber], count: usize) {
    let members = subscribers.len();
    let sharing = members.div_ceil(count);
    let total = sharing * count;
    let mut vacancies = vec![sharing; count];
    for (place, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber.quota = total / members + usize::from(place < total % members);
        for index in std::mem::take(&mut subscriber.partitions) {
            if subscriber.partitions.len() < subscriber.quota && vacancies[index] > 0 {
                vacancies[index] -= 1;
                subscriber.partitions.push(index);
            }
        }
    }
    // Taken from the end, so partitions without any subscriber come first.
    let mut open: Vec<usize> = (1..=sharing)
        .flat_map(|round| (0..count).rev().map(move |index| (round, index)))
        .filter(|(round, index)| vacancies[*index] >= *round)
        .map(|(_, index)| index)
        .collect();
    // Dealing in rounds spreads each topic over the subscribers.
    for _ in 0..total.div_ceil(members) {
        for subscriber in subscribers
            .iter_mut()
            .filter(|one| one.partitions.len() < one.quota)
        {
            let is_new = |index: &usize| sharing == 1 || !subscriber.partitions.contains(index);
            if let Some(place) = open.iter().rposition(is_new) {
                subscriber.partitions.push(open.remove(place));
            }
        }
    }
}

fn into_assignment(mut partitions: Vec<Partition>) -> Assignment {
    partitions.sort_unstable();
    let mut assignment = Assignment::new();
    for (topic, partition) in partitions {
        assignment.entry(topic).or_default().push(partition);
    }
    assignment
}
