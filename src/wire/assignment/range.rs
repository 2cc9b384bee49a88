//! The `range` assignor, which gives each subscriber a contiguous range of a topic's partitions
//! (the group coordinator's `RangeAssignor` in Kafka).
//!
//! Static members come first, ordered by instance id, followed by the others, ordered by member id.
//! Topics with equal partition counts and subscribers are split identically (co-partitioning). The
//! previous assignment is ignored: a static member keeps its partitions because it keeps its
//! position.

use super::Subscriptions;
use crate::protocol::consumer_offsets::Assignment;

/// The progress of splitting one topic into ranges.
struct Split {
    partitions: i32,
    /// The number of subscribers that have no range yet.
    subscribers: i32,
    next: i32,
}

impl Split {
    /// Returns the next range. Rounding up makes the larger ranges come first.
    fn share(&mut self) -> std::ops::Range<i32> {
        let left = self.partitions - self.next;
        let size = left / self.subscribers + i32::from(left % self.subscribers != 0);
        let start = self.next;
        self.next += size;
        self.subscribers -= 1;
        start..self.next
    }
}

pub(super) fn assign(subscriptions: &Subscriptions<'_>) -> Vec<Assignment> {
    let members = &subscriptions.members;
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| {
        let member = &members[*index];
        (
            member.instance_id.is_none(),
            member.instance_id.unwrap_or(member.member_id),
        )
    });
    let mut splits: Vec<Split> = subscriptions
        .topics
        .iter()
        .map(|topic| Split {
            partitions: topic.partitions.max(0),
            subscribers: 0,
            next: 0,
        })
        .collect();
    for topic in members.iter().flat_map(|member| member.topics.iter()) {
        splits[*topic].subscribers += 1;
    }
    let mut assignments = vec![Assignment::new(); members.len()];
    for index in order {
        for topic in members[index].topics.iter() {
            let share = splits[*topic].share();
            if !share.is_empty() {
                assignments[index].insert(subscriptions.topics[*topic].id, share.collect());
            }
        }
    }
    assignments
}
