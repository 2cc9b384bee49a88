//! The `uniform` assignor for members with identical subscriptions (Kafka's
//! `UniformHomogeneousAssignmentBuilder`).
//!
//! Balance comes first: no two members differ by more than one partition. Stickiness comes second:
//! a member keeps its partitions up to its quota.

use super::{SubscribedTopic, Subscriptions};
use crate::protocol::consumer_offsets::Assignment;

/// The partition quotas of the members.
struct Quotas {
    /// The minimum quota of every member.
    least: usize,
    /// How many members get one more.
    extra: usize,
}

pub(super) fn assign(subscriptions: &Subscriptions<'_>) -> Vec<Assignment> {
    let Some(first) = subscriptions.members.first() else {
        return Vec::new();
    };
    let members = subscriptions.members.len();
    let topics: Vec<SubscribedTopic> = first
        .topics
        .iter()
        .map(|place| subscriptions.topics[*place])
        .collect();
    let total: usize = topics.iter().map(count).sum();
    let mut free = Free::all(&topics);
    let kept: Vec<Vec<(usize, i32)>> = subscriptions
        .members
        .iter()
        .map(|member| free.take(&topics, member.assigned))
        .collect();
    let limits = Quotas {
        least: total / members,
        extra: total % members,
    };
    distribute(&topics, kept, free, &limits)
}

fn count(topic: &SubscribedTopic) -> usize {
    usize::try_from(topic.partitions).unwrap_or(0)
}

/// The unassigned partitions.
struct Free {
    /// Per topic and partition.
    is_free: Vec<Vec<bool>>,
}

impl Free {
    fn all(topics: &[SubscribedTopic]) -> Free {
        Free {
            is_free: topics
                .iter()
                .map(|topic| vec![true; count(topic)])
                .collect(),
        }
    }

    /// Claims and returns the partitions of `assigned` that exist, are subscribed, and are still
    /// unassigned.
    fn take(&mut self, topics: &[SubscribedTopic], assigned: &Assignment) -> Vec<(usize, i32)> {
        let mut kept = Vec::with_capacity(assigned.values().map(Vec::len).sum());
        for (id, partitions) in assigned {
            let Ok(topic) = topics.binary_search_by(|topic| topic.id.cmp(id)) else {
                continue;
            };
            for partition in partitions {
                let place = usize::try_from(*partition).unwrap_or(usize::MAX);
                if let Some(is_free) = self.is_free[topic].get_mut(place).filter(|free| **free) {
                    *is_free = false;
                    kept.push((topic, *partition));
                }
            }
        }
        kept
    }

    fn release(&mut self, (topic, partition): (usize, i32)) {
        let place = usize::try_from(partition).unwrap_or(usize::MAX);
        if let Some(is_free) = self.is_free[topic].get_mut(place) {
            *is_free = true;
        }
    }

    /// Iterates in order of topic and partition.
    fn iter(&self) -> impl Iterator<Item = (usize, i32)> + '_ {
        self.is_free.iter().enumerate().flat_map(|(topic, free)| {
            (0i32..)
                .zip(free)
                .filter(|(_, is_free)| **is_free)
                .map(move |(partition, _)| (topic, partition))
        })
    }
}

/// Trims members that are above their quota and fills up those below it.
fn distribute(
    topics: &[SubscribedTopic],
    mut kept: Vec<Vec<(usize, i32)>>,
    mut free: Free,
    limits: &Quotas,
) -> Vec<Assignment> {
    // Members that already exceed the minimum quota get the extra partitions first.
    let mut extra = limits.extra;
    let mut quotas: Vec<usize> = Vec::with_capacity(kept.len());
    for owned in &kept {
        let granted = owned.len() > limits.least && extra > 0;
        extra -= usize::from(granted);
        quotas.push(limits.least + usize::from(granted));
    }
    for quota in quotas.iter_mut().filter(|quota| **quota == limits.least) {
        let granted = extra > 0;
        extra -= usize::from(granted);
        *quota += usize::from(granted);
    }
    for (owned, quota) in kept.iter_mut().zip(&quotas) {
        for partition in owned.drain(owned.len().min(*quota)..) {
            free.release(partition);
        }
    }
    let mut free = free.iter();
    kept.into_iter()
        .zip(quotas)
        .map(|(owned, quota)| {
            let missing = quota.saturating_sub(owned.len());
            collect(topics, owned.into_iter().chain(free.by_ref().take(missing)))
        })
        .collect()
}

fn collect(
    topics: &[SubscribedTopic],
    partitions: impl Iterator<Item = (usize, i32)>,
) -> Assignment {
    let mut assignment = Assignment::new();
    for (topic, partition) in partitions {
        assignment
            .entry(topics[topic].id)
            .or_default()
            .push(partition);
    }
    for partitions in assignment.values_mut() {
        partitions.sort_unstable();
    }
    assignment
}
