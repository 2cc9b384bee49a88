//! The planner's step that evens out the preferred leaders by reordering replicas.
//!
//! If two brokers share no suitable partition, leadership is passed along a chain of brokers, which
//! leaves the counts of those in between unchanged.

use std::collections::VecDeque;

use super::Role;
use super::layout::Layout;

/// The partitions whose leadership can pass from one node to another, for each pair of nodes. An
/// entry becomes stale when its partition gets another leader.
struct Handovers {
    nodes: usize,
    partitions: Vec<Vec<usize>>,
}

impl Handovers {
    fn insert(&mut self, layout: &Layout<'_>, partition: usize) {
        let is_open = |node: &&usize| layout.nodes[**node].role == Role::Open;
        if let Some((leader, followers)) = layout.current[partition].split_first()
            && is_open(&leader)
        {
            for follower in followers.iter().filter(is_open) {
                self.partitions[leader * self.nodes + follower].push(partition);
            }
        }
    }

    /// Returns a partition that `from` leads and `to` follows.
    fn find(&mut self, layout: &Layout<'_>, from: usize, to: usize) -> Option<usize> {
        let partitions = &mut self.partitions[from * self.nodes + to];
        while partitions
            .pop_if(|partition| layout.current[*partition][0] != from)
            .is_some()
        {}
        partitions.last().copied()
    }

    /// Returns the shortest chain from one node to another, as partitions with their new leaders.
    fn chain(
        &mut self,
        layout: &Layout<'_>,
        from: usize,
        to: usize,
    ) -> Option<Vec<(usize, usize)>> {
        // The previous node and the partition through which each node was reached.
        let mut reached: Vec<Option<(usize, usize)>> = vec![None; self.nodes];
        let mut queue = VecDeque::from([from]);
        while reached[to].is_none() {
            let node = queue.pop_front()?;
            for &next in &layout.open {
                if next != from
                    && reached[next].is_none()
                    && let Some(partition) = self.find(layout, node, next)
                {
                    reached[next] = Some((node, partition));
                    queue.push_back(next);
                }
            }
        }
        let mut chain = Vec::new();
        let mut node = to;
        while let Some((previous, partition)) = reached[node] {
            chain.push((partition, node));
            node = previous;
        }
        Some(chain)
    }
}

/// Evens out the preferred leaders, reordering only the partitions that `is_eligible` accepts.
pub(super) fn even<'a>(layout: &mut Layout<'a>, is_eligible: impl Fn(&Layout<'a>, usize) -> bool) {
    let nodes = layout.nodes.len();
    layout.nodes.iter_mut().for_each(|node| node.leaders = 0);
    for leader in layout
        .current
        .iter()
        .filter_map(|replicas| replicas.first())
    {
        layout.nodes[*leader].leaders += 1;
    }
    let mut handovers = Handovers {
        nodes,
        partitions: vec![Vec::new(); nodes * nodes],
    };
    let mut eligible: Vec<usize> = layout
        .unpinned()
        .filter(|partition| is_eligible(layout, *partition))
        .collect();
    interleave_topics(layout, &mut eligible);
    for partition in eligible {
        handovers.insert(layout, partition);
    }
    let transfer = |layout: &mut Layout<'a>, from: usize, to: usize| {
        let Some(chain) = handovers.chain(layout, from, to) else {
            return false;
        };
        for (partition, leader) in chain {
            layout.current[partition].sort_by_key(|node| *node != leader);
            handovers.insert(layout, partition);
        }
        layout.nodes[from].leaders -= 1;
        layout.nodes[to].leaders += 1;
        true
    };
    layout.equalize(|node| node.leaders, 1, transfer);
}

/// Orders partitions by their relative position within their topic. Every stretch of the result
/// then has a proportional share of each topic, so that no broker gets all leaders of one.
fn interleave_topics(layout: &Layout<'_>, partitions: &mut Vec<usize>) {
    let topic = |partition: &usize| layout.partitions[*partition].topic;
    partitions.sort_by_key(topic);
    let mut positioned: Vec<(u64, usize)> = partitions
        .chunk_by(|one, next| topic(one) == topic(next))
        .flat_map(|of_topic| {
            let step = u64::MAX / of_topic.len() as u64;
            (0..)
                .zip(of_topic)
                .map(move |(rank, partition)| (step / 2 + step * rank, *partition))
        })
        .collect();
    positioned.sort_unstable();
    *partitions = positioned
        .into_iter()
        .map(|(_, partition)| partition)
        .collect();
}
