//! The planner's steps that move replicas between brokers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::layout::Layout;
use super::{DISK_FULL_PERCENT, DISK_TARGET_PERCENT, Role};
use milena_random::SplitMix64;

/// How many replicas are compared for one move. The limit keeps planning linear in the moves.
const SAMPLE: usize = 64;
/// Brokers may differ by this share of their mean size before replicas are swapped.
const BYTES_TOLERANCE_PERCENT: u64 = 20;
/// A smaller difference in size is never worth a swap.
const BYTES_TOLERANCE_MIN: u64 = 100 << 20;

/// Gives each partition its replication factor, and replaces its replicas on leaving brokers.
/// Returns the partitions for which that is impossible.
pub(super) fn place_required(layout: &mut Layout<'_>) -> Vec<usize> {
    let mut order: Vec<usize> = layout.unpinned().collect();
    // Large partitions first, so that the small ones can even out the bytes.
    order.sort_by_key(|partition| Reverse(layout.partitions[*partition].bytes));
    order.retain(|partition| place(layout, *partition).is_none());
    order.sort_unstable();
    order
}

fn place(layout: &mut Layout<'_>, partition: usize) -> Option<()> {
    let factor = layout.partitions[partition].factor;
    while layout.current[partition].len() > factor {
        layout.remove(partition, least_useful(layout, partition)?);
    }
    let leaving = |layout: &Layout<'_>| {
        let mut replicas = layout.current[partition].iter().copied();
        replicas.find(|node| layout.nodes[*node].role == Role::Leaving)
    };
    while let Some(from) = leaving(layout) {
        layout.replace(partition, from, destination(layout, partition, Some(from))?);
    }
    while layout.current[partition].len() < factor {
        layout.add(partition, destination(layout, partition, None)?);
    }
    Some(())
}

/// Returns the replica that a partition can spare best.
fn least_useful(layout: &Layout<'_>, partition: usize) -> Option<usize> {
    let replicas = layout.current[partition].iter().copied();
    replicas.max_by_key(|index| {
        let node = &layout.nodes[*index];
        (
            node.role == Role::Leaving,
            layout.is_out_of_sync(partition, *index),
            node.role == Role::Frozen,
            layout.in_rack(partition, node.rack, None),
            node.replicas,
        )
    })
}

/// Returns the best broker for a new replica, which replaces the one on `from` if that is set.
fn destination(layout: &Layout<'_>, partition: usize, from: Option<usize>) -> Option<usize> {
    let bytes = layout.partitions[partition].bytes;
    layout
        .open
        .iter()
        .copied()
        .filter(|to| !layout.current[partition].contains(to))
        .filter(|to| layout.nodes[*to].percent_with(bytes) < 100)
        .min_by_key(|to| {
            let node = &layout.nodes[*to];
            (
                layout.in_rack(partition, node.rack, from),
                node.percent_with(bytes) > DISK_TARGET_PERCENT,
                node.replicas,
                layout.topic_replicas(partition, *to),
                node.bytes,
            )
        })
}

/// Moves replicas out of racks that have two more of a partition than another rack.
pub(super) fn spread_over_racks(layout: &mut Layout<'_>) {
    let racks: BTreeSet<usize> = layout.open.iter().map(|n| layout.nodes[*n].rack).collect();
    let next_move = |layout: &Layout<'_>, partition: usize| {
        let (from, neighbours) = layout.current[partition]
            .iter()
            .map(|index| (*index, &layout.nodes[*index]))
            .filter(|(_, node)| node.role == Role::Open)
            .map(|(index, node)| (index, layout.in_rack(partition, node.rack, Some(index))))
            .max_by_key(|(index, neighbours)| (*neighbours, layout.nodes[*index].replicas))?;
        let is_better = |rack: usize| layout.in_rack(partition, rack, Some(from)) < neighbours;
        if neighbours == 0 || !racks.iter().copied().any(is_better) {
            return None;
        }
        let to = destination(layout, partition, Some(from))?;
        let node = &layout.nodes[to];
        let has_room = node.percent_with(layout.partitions[partition].bytes) < DISK_FULL_PERCENT;
        (is_better(node.rack) && has_room).then_some((from, to))
    };
    for partition in layout.unpinned() {
        while let Some((from, to)) = next_move(layout, partition) {
            layout.replace(partition, from, to);
        }
    }
}

/// Moves the largest replicas of each full broker to the emptiest brokers that stay below the target
/// share.
pub(super) fn free_disks(layout: &mut Layout<'_>) {
    for from in layout.open.clone() {
        if layout.nodes[from].percent_with(0) < DISK_FULL_PERCENT {
            continue;
        }
        let partitions = layout.partitions;
        let mut held: Vec<usize> = layout
            .unpinned()
            .filter(|index| partitions[*index].bytes > 0 && layout.current[*index].contains(&from))
            .collect();
        held.sort_by_key(|partition| Reverse(partitions[*partition].bytes));
        for partition in held {
            if layout.nodes[from].percent_with(0) <= DISK_TARGET_PERCENT {
                break;
            }
            let percent = |to: &usize| layout.nodes[*to].percent_with(partitions[partition].bytes);
            let to = layout
                .open
                .iter()
                .copied()
                .filter(|to| percent(to) <= DISK_TARGET_PERCENT)
                .filter(|to| layout.keeps_spread(partition, from, *to))
                .min_by_key(percent);
            if let Some(to) = to {
                layout.replace(partition, from, to);
            }
        }
    }
}

/// Moves replicas from the brokers with the most to those with the fewest. `is_movable` selects the
/// replicas by partition and node.
pub(super) fn even_counts<'a>(
    layout: &mut Layout<'a>,
    is_movable: impl Fn(&Layout<'a>, usize, usize) -> bool,
) {
    let mut held = vec![Vec::new(); layout.nodes.len()];
    for partition in layout.unpinned() {
        for &node in &layout.current[partition] {
            if is_movable(layout, partition, node) {
                held[node].push(partition);
            }
        }
    }
    // A sample of adjacent entries must not be limited to one topic.
    let mut random = SplitMix64::new(0);
    held.iter_mut().for_each(|list| random.shuffle(list));
    let transfer = |layout: &mut Layout<'a>, from: usize, to: usize| {
        let start = random.index(held[from].len());
        let Some(place) = best_replica(layout, &held[from], start, (from, to)) else {
            return false;
        };
        let partition = held[from].swap_remove(place);
        held[to].push(partition);
        layout.replace(partition, from, to);
        true
    };
    layout.equalize(|node| node.replicas, 1, transfer);
}

/// Returns the place in `held` of the best replica to move, from a sample that begins at `start`.
fn best_replica(
    layout: &Layout<'_>,
    held: &[usize],
    start: usize,
    (from, to): (usize, usize),
) -> Option<usize> {
    let source = &layout.nodes[from];
    let target = &layout.nodes[to];
    // With replicas of this size, the bytes become even when the counts do.
    let ideal_bytes =
        source.bytes.saturating_sub(target.bytes) / (source.replicas - target.replicas);
    let is_allowed = |place: &usize| layout.may_move(held[*place], from, to);
    (start..held.len())
        .chain(0..start)
        .skip_while(|place| !is_allowed(place))
        .take(SAMPLE)
        .filter(is_allowed)
        .min_by_key(|place| {
            let partition = held[*place];
            let of_topic = |node| layout.topic_replicas(partition, node);
            let adds_copy = !layout.is_new(partition, from) && layout.is_new(partition, to);
            (
                adds_copy,
                Reverse(of_topic(from).saturating_sub(of_topic(to))),
                layout.partitions[partition].bytes.abs_diff(ideal_bytes),
            )
        })
}

/// Swaps large replicas of the largest brokers for small ones of the smallest. A swap leaves the
/// replica counts unchanged. Returns whether it swapped any.
pub(super) fn even_bytes(layout: &mut Layout<'_>) -> bool {
    let sizes = || layout.open.iter().map(|node| layout.nodes[*node].bytes);
    let mean = sizes().fold(0, u64::saturating_add) / layout.open.len().max(1) as u64;
    let tolerance = (mean / 100 * BYTES_TOLERANCE_PERCENT).max(BYTES_TOLERANCE_MIN);
    if sizes().max().unwrap_or(0) - sizes().min().unwrap_or(0) <= tolerance {
        return false;
    }
    let mut held = vec![BTreeSet::new(); layout.nodes.len()];
    for partition in layout.unpinned() {
        for &node in &layout.current[partition] {
            held[node].insert((layout.partitions[partition].bytes, partition));
        }
    }
    let swap = |layout: &mut Layout<'_>, from: usize, to: usize| {
        let Some((large, small)) = best_swap(layout, &held, from, to) else {
            return false;
        };
        for (replica, from, to) in [(large, from, to), (small, to, from)] {
            held[from].remove(&replica);
            held[to].insert(replica);
            layout.replace(replica.1, from, to);
        }
        true
    };
    layout.equalize(|node| node.bytes, tolerance, swap)
}

/// The size and the index of a partition.
type SizedReplica = (u64, usize);

/// Returns a large replica of `from` and a small one of `to` whose swap narrows their difference.
fn best_swap(
    layout: &Layout<'_>,
    held: &[BTreeSet<SizedReplica>],
    from: usize,
    to: usize,
) -> Option<(SizedReplica, SizedReplica)> {
    let gap = layout.nodes[from].bytes - layout.nodes[to].bytes;
    let small = *held[to]
        .iter()
        .find(|(_, partition)| layout.may_move(*partition, to, from))?;
    let bytes_max = small.0.saturating_add(gap / 4 * 3);
    let large = *held[from]
        .range(..=(bytes_max, usize::MAX))
        .rev()
        // Both replicas are copied, so a swap of similar or tiny ones is not worth its cost.
        .take_while(|(bytes, _)| bytes / 2 > small.0 && *bytes >= gap / 10_000)
        .find(|(_, partition)| layout.may_move(*partition, from, to))?;
    Some((large, small))
}
