//! The assignment that the planner modifies, with the running totals of each broker.
//!
//! Brokers and partitions are identified by their indices. Invariant: the totals always match
//! `current`, because only [`Layout::add`], [`Layout::remove`] and [`Layout::replace`] change the
//! replicas of a partition.

use std::collections::BTreeMap;

use super::{Broker, DISK_FULL_PERCENT, DISK_TARGET_PERCENT, DiskUsage, Partition, Role};
use milena_wire::model::BrokerId;

/// A broker with its totals.
pub(super) struct Node {
    id: BrokerId,
    /// The number of its rack. All brokers without a rack share one.
    pub(super) rack: usize,
    pub(super) role: Role,
    pub(super) disk: Option<DiskUsage>,
    pub(super) replicas: u64,
    pub(super) bytes: u64,
    /// The partitions that prefer it as their leader. Only `leaders` maintains this.
    pub(super) leaders: u64,
}

impl Node {
    /// Returns the used share of its disks after `bytes` more are stored; 0 if unknown.
    pub(super) fn percent_with(&self, bytes: u64) -> u64 {
        self.disk.map_or(0, |disk| disk.percent_with(bytes))
    }
}

pub(super) struct Layout<'a> {
    pub(super) partitions: &'a [Partition],
    pub(super) nodes: Vec<Node>,
    /// The nodes with [`Role::Open`].
    pub(super) open: Vec<usize>,
    /// The planned replicas of each partition.
    pub(super) current: Vec<Vec<usize>>,
    /// The number of replicas by topic and node.
    topic_replicas: Vec<u32>,
}

impl<'a> Layout<'a> {
    /// Creates the layout of the current assignment. Brokers that only the partitions name get the
    /// role `unknown`.
    pub(super) fn new(brokers: &[Broker], partitions: &'a [Partition], unknown: Role) -> Self {
        let mut racks = BTreeMap::new();
        let mut node = |id, rack: Option<&str>, role, disk| {
            let next = racks.len();
            Node {
                id,
                rack: *racks.entry(rack.map(str::to_owned)).or_insert(next),
                role,
                disk,
                replicas: 0,
                bytes: 0,
                leaders: 0,
            }
        };
        let mut nodes: Vec<Node> = brokers
            .iter()
            .map(|broker| node(broker.id, broker.rack.as_deref(), broker.role, broker.disk))
            .collect();
        let mut indices: BTreeMap<BrokerId, usize> =
            brokers.iter().map(|broker| broker.id).zip(0..).collect();
        let mut index_of = |id: &BrokerId| {
            *indices.entry(*id).or_insert_with(|| {
                nodes.push(node(*id, None, unknown, None));
                nodes.len() - 1
            })
        };
        let current: Vec<Vec<usize>> = partitions
            .iter()
            .map(|partition| partition.replicas.iter().map(&mut index_of).collect())
            .collect();
        let topics = partitions.iter().map(|partition| partition.topic + 1).max();
        let mut topic_replicas = vec![0; topics.unwrap_or(0) * nodes.len()];
        for (partition, replicas) in partitions.iter().zip(&current) {
            for &index in replicas {
                topic_replicas[partition.topic * nodes.len() + index] += 1;
                nodes[index].replicas += 1;
                nodes[index].bytes = nodes[index].bytes.saturating_add(partition.bytes);
            }
        }
        let open = (0..nodes.len()).filter(|index| nodes[*index].role == Role::Open);
        Layout {
            partitions,
            open: open.collect(),
            nodes,
            current,
            topic_replicas,
        }
    }

    /// Returns the partitions that may change.
    pub(super) fn unpinned(&self) -> impl Iterator<Item = usize> + use<'a> {
        let partitions = self.partitions;
        (0..partitions.len()).filter(move |partition| !partitions[*partition].is_pinned)
    }

    /// Returns how many replicas of the partition's topic a node has.
    pub(super) fn topic_replicas(&self, partition: usize, node: usize) -> u32 {
        self.topic_replicas[self.topic_slot(partition, node)]
    }

    fn topic_slot(&self, partition: usize, node: usize) -> usize {
        self.partitions[partition].topic * self.nodes.len() + node
    }

    /// Whether the node does not have this replica yet.
    pub(super) fn is_new(&self, partition: usize, node: usize) -> bool {
        let id = self.nodes[node].id;
        !self.partitions[partition].replicas.contains(&id)
    }

    pub(super) fn is_out_of_sync(&self, partition: usize, node: usize) -> bool {
        let id = self.nodes[node].id;
        self.partitions[partition].out_of_sync.contains(&id)
    }

    pub(super) fn is_changed(&self, partition: usize) -> bool {
        let original = self.partitions[partition].replicas.iter().copied();
        !self.ids(partition).eq(original)
    }

    fn ids(&self, partition: usize) -> impl Iterator<Item = BrokerId> {
        self.current[partition]
            .iter()
            .map(|node| self.nodes[*node].id)
    }

    /// Returns the partition's replicas in a rack, without the one on the node `except`.
    pub(super) fn in_rack(&self, partition: usize, rack: usize, except: Option<usize>) -> usize {
        self.current[partition]
            .iter()
            .filter(|node| Some(**node) != except && self.nodes[**node].rack == rack)
            .count()
    }

    /// Whether `to` can replace `from` without concentrating the partition in fewer racks.
    pub(super) fn keeps_spread(&self, partition: usize, from: usize, to: usize) -> bool {
        let neighbours = |node: usize| self.in_rack(partition, self.nodes[node].rack, Some(from));
        !self.current[partition].contains(&to) && neighbours(to) <= neighbours(from)
    }

    /// Whether an optional move is allowed. Above the target share of its disks, a broker accepts
    /// replicas only from one that is about as full.
    pub(super) fn may_move(&self, partition: usize, from: usize, to: usize) -> bool {
        let limit = match self.nodes[from].percent_with(0) {
            full @ DISK_FULL_PERCENT.. => (full + 1).min(99),
            ..=DISK_TARGET_PERCENT => DISK_TARGET_PERCENT,
            source => (source + 1).min(DISK_FULL_PERCENT - 1),
        };
        self.keeps_spread(partition, from, to)
            && self.nodes[to].percent_with(self.partitions[partition].bytes) <= limit
    }

    pub(super) fn add(&mut self, partition: usize, node: usize) {
        self.current[partition].push(node);
        self.count(partition, node, true);
    }

    pub(super) fn remove(&mut self, partition: usize, node: usize) {
        self.current[partition].retain(|replica| *replica != node);
        self.count(partition, node, false);
    }

    /// Moves a replica. It keeps its place in the partition's order.
    pub(super) fn replace(&mut self, partition: usize, from: usize, to: usize) {
        debug_assert!(!self.current[partition].contains(&to));
        for replica in &mut self.current[partition] {
            if *replica == from {
                *replica = to;
            }
        }
        self.count(partition, from, false);
        self.count(partition, to, true);
    }

    fn count(&mut self, partition: usize, node: usize, is_added: bool) {
        let change = |total: u64, amount: u64| {
            if is_added {
                total.saturating_add(amount)
            } else {
                total.saturating_sub(amount)
            }
        };
        let slot = self.topic_slot(partition, node);
        let of_topic = &mut self.topic_replicas[slot];
        *of_topic = of_topic.saturating_add_signed(if is_added { 1 } else { -1 });
        let bytes = self.partitions[partition].bytes;
        let node = &mut self.nodes[node];
        node.replicas = change(node.replicas, 1);
        node.bytes = change(node.bytes, bytes);
        if let Some(disk) = &mut node.disk {
            disk.used = change(disk.used, bytes);
        }
    }

    /// Repeatedly calls `transfer` from the most to the least loaded open node, until the loads of
    /// all pairs differ by at most `gap_max` or `transfer` fails for them. A successful transfer
    /// must reduce the difference between its two nodes. Returns whether any succeeded.
    pub(super) fn equalize(
        &mut self,
        load: impl Fn(&Node) -> u64,
        gap_max: u64,
        mut transfer: impl FnMut(&mut Self, usize, usize) -> bool,
    ) -> bool {
        let count = self.nodes.len();
        let mut has_progressed = true;
        let mut passes = 0;
        while std::mem::take(&mut has_progressed) {
            passes += 1;
            let mut is_blocked = vec![false; count * count];
            let mut receivers = self.open.clone();
            while let Some(&to) = receivers.iter().min_by_key(|to| load(&self.nodes[**to])) {
                let floor = load(&self.nodes[to]).saturating_add(gap_max);
                let from = self
                    .open
                    .iter()
                    .copied()
                    .filter(|from| !is_blocked[from * count + to])
                    .max_by_key(|from| load(&self.nodes[*from]))
                    .filter(|from| load(&self.nodes[*from]) > floor);
                match from {
                    None => receivers.retain(|receiver| *receiver != to),
                    Some(from) if transfer(self, from, to) => has_progressed = true,
                    Some(from) => is_blocked[from * count + to] = true,
                }
            }
        }
        passes > 1
    }

    /// Returns the new replicas of the partitions that have changed.
    pub(super) fn changes(&self) -> Vec<(usize, Vec<BrokerId>)> {
        self.unpinned()
            .filter(|partition| self.is_changed(*partition))
            .map(|partition| (partition, self.ids(partition).collect()))
            .collect()
    }
}
