//! Tests the planner on fixed clusters, and its properties on random ones.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use milena_random::SplitMix64;

const GIB: u64 = 1 << 30;

#[derive(Clone, Debug)]
struct Cluster {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
}

impl Cluster {
    /// Creates brokers from 0 in `racks` alternating racks, or without racks if that is 0.
    fn of(brokers: i32, racks: i32) -> Cluster {
        let broker = |id: i32| Broker {
            id: BrokerId(id),
            rack: id.checked_rem(racks).map(|rack| rack.to_string()),
            role: Role::Open,
            disk: None,
        };
        Cluster {
            brokers: (0..brokers).map(broker).collect(),
            partitions: Vec::new(),
        }
    }

    /// Adds a topic whose partitions are striped over the first `brokers` brokers.
    fn with_topic(mut self, partitions: i32, factor: i32, brokers: i32, bytes: u64) -> Cluster {
        let topic = self.partitions.last().map_or(0, |last| last.topic + 1);
        self.partitions.extend((0..partitions).map(|first| {
            Partition {
                topic,
                replicas: (0..factor)
                    .map(|n| BrokerId((first + n) % brokers))
                    .collect(),
                bytes,
                factor: factor as usize,
                is_pinned: false,
                out_of_sync: Vec::new(),
            }
        }));
        self
    }

    fn random(seed: u64) -> Cluster {
        let mut random = SplitMix64::new(seed);
        let brokers = 3 + random.index(8);
        let mut cluster = Cluster::of(brokers as i32, random.pick(&[0, 0, 2, 3, 4]));
        let used = 3 + random.below(brokers as u64 - 2) as i32;
        for topic in 0..1 + random.index(8) {
            let factor = 1 + random.index(3);
            let size = random.pick(&[0, 1 << 20, 10 * GIB]);
            for _ in 0..1 + random.index(30) {
                let mut replicas: Vec<BrokerId> = (0..used).map(BrokerId).collect();
                random.shuffle(&mut replicas);
                replicas.truncate(factor);
                cluster.partitions.push(Partition {
                    topic,
                    replicas,
                    bytes: random.below(size),
                    factor,
                    is_pinned: false,
                    out_of_sync: Vec::new(),
                });
            }
        }
        cluster
    }

    /// Plans and applies the plan. Returns the number of replicas that it copies.
    fn apply(&mut self, scope: Scope) -> usize {
        let plan = plan(&self.brokers, &self.partitions, scope);
        assert!(plan.unplaced.is_empty());
        let mut copies = 0;
        for (index, to) in plan.changes {
            let partition = &mut self.partitions[index];
            assert!(!partition.is_pinned);
            assert_eq!(to.iter().collect::<BTreeSet<_>>().len(), partition.factor);
            assert_eq!(to.len(), partition.factor);
            for broker in &mut self.brokers {
                let had = partition.replicas.contains(&broker.id);
                let has = to.contains(&broker.id);
                copies += usize::from(has && !had);
                if let Some(disk) = &mut broker.disk {
                    disk.used += u64::from(has) * partition.bytes;
                    disk.used -= u64::from(had) * partition.bytes;
                }
            }
            partition.replicas = to;
        }
        copies
    }

    /// Sums `weight` over the replicas of each broker. Its second argument marks the leader.
    fn totals(&self, weight: impl Fn(&Partition, bool) -> u64) -> Vec<u64> {
        let mut totals = vec![0; self.brokers.len()];
        for partition in &self.partitions {
            for (place, id) in partition.replicas.iter().enumerate() {
                totals[id.0 as usize] += weight(partition, place == 0);
            }
        }
        totals
    }

    fn replicas(&self) -> Vec<u64> {
        self.totals(|_, _| 1)
    }

    fn leaders(&self) -> Vec<u64> {
        self.totals(|_, leads| u64::from(leads))
    }

    fn racks_of(&self, partition: &Partition) -> usize {
        let rack = |id: &BrokerId| &self.brokers[id.0 as usize].rack;
        partition
            .replicas
            .iter()
            .map(rack)
            .collect::<BTreeSet<_>>()
            .len()
    }
}

fn spread(totals: &[u64]) -> u64 {
    totals.iter().max().unwrap() - totals.iter().min().unwrap()
}

/// Returns the fewest copies that make the counts differ by at most one.
fn copies_min(mut counts: Vec<u64>) -> usize {
    counts.sort_unstable_by(|a, b| b.cmp(a));
    let total: u64 = counts.iter().sum();
    let brokers = counts.len() as u64;
    let target = |rank: u64| total / brokers + u64::from(rank < total % brokers);
    let excess = (0..)
        .zip(counts)
        .map(|(rank, count)| count.saturating_sub(target(rank)));
    excess.sum::<u64>() as usize
}

#[test]
fn a_seventh_broker_gets_51_of_360_replicas_and_its_share_of_each_topic() {
    let topics = (0..5).fold(Cluster::of(7, 0), |cluster, _| {
        cluster.with_topic(24, 3, 6, GIB)
    });
    let mut cluster = topics;
    assert_eq!(cluster.apply(Scope::Everything), 51);
    assert_eq!(spread(&cluster.replicas()), 1);
    assert_eq!(spread(&cluster.leaders()), 1);
    for topic in 0..5 {
        let of_topic = cluster.totals(|partition, _| u64::from(partition.topic == topic));
        assert!(spread(&of_topic) <= 2, "{of_topic:?}");
    }
}

#[test]
fn a_new_broker_in_a_rack_takes_replicas_only_from_that_rack() {
    let mut cluster = Cluster::of(7, 3).with_topic(120, 3, 6, 0);
    assert_eq!(cluster.apply(Scope::Everything), 40);
    assert_eq!(cluster.replicas(), [40, 60, 60, 40, 60, 60, 40]);
    assert_eq!(spread(&cluster.leaders()), 1);
}

#[test]
fn without_sizes_and_racks_the_plan_is_minimal() {
    for seed in 0..300 {
        let mut cluster = Cluster::random(seed);
        cluster
            .brokers
            .iter_mut()
            .for_each(|broker| broker.rack = None);
        cluster
            .partitions
            .iter_mut()
            .for_each(|partition| partition.bytes = 0);
        let expected = copies_min(cluster.replicas());
        assert_eq!(cluster.apply(Scope::Everything), expected, "seed {seed}");
        assert!(spread(&cluster.replicas()) <= 1, "seed {seed}");
    }
}

#[test]
fn a_balanced_cluster_spans_all_racks_and_stays_as_it_is() {
    for seed in 0..300 {
        let mut cluster = Cluster::random(seed);
        cluster.apply(Scope::Everything);
        let racks: BTreeSet<_> = cluster.brokers.iter().map(|broker| &broker.rack).collect();
        for partition in &cluster.partitions {
            let expected = partition.factor.min(racks.len());
            assert_eq!(cluster.racks_of(partition), expected, "seed {seed}");
        }
        let mut by_rack = BTreeMap::<_, Vec<u64>>::new();
        for (broker, count) in cluster.brokers.iter().zip(cluster.replicas()) {
            by_rack.entry(&broker.rack).or_default().push(count);
        }
        assert!(
            by_rack.values().all(|counts| spread(counts) <= 1),
            "seed {seed}"
        );
        let again = plan(&cluster.brokers, &cluster.partitions, Scope::Everything);
        assert_eq!(again, Plan::default(), "seed {seed}");
    }
}

#[test]
fn a_drain_copies_only_the_replicas_of_the_leaving_broker() {
    for seed in 0..300 {
        let mut cluster = Cluster::random(seed);
        if cluster.brokers.len() < 5 {
            continue;
        }
        cluster.brokers[0].role = Role::Leaving;
        cluster.brokers[1].role = Role::Frozen;
        let before = cluster.replicas();
        assert_eq!(
            cluster.apply(Scope::Required) as u64,
            before[0],
            "seed {seed}"
        );
        assert_eq!(cluster.replicas()[..2], [0, before[1]], "seed {seed}");
    }
}

#[test]
fn replication_factors_rise_and_fall_evenly() {
    let mut cluster = Cluster::of(5, 0).with_topic(50, 1, 1, 0);
    cluster
        .partitions
        .iter_mut()
        .for_each(|partition| partition.factor = 3);
    assert_eq!(cluster.apply(Scope::Required), 100);
    assert_eq!(cluster.replicas(), [50, 25, 25, 25, 25]);
    assert_eq!(cluster.leaders(), [10; 5]);
    cluster
        .partitions
        .iter_mut()
        .for_each(|partition| partition.factor = 2);
    assert_eq!(cluster.apply(Scope::Required), 0);
    assert!(spread(&cluster.replicas()) <= 3, "{:?}", cluster.replicas());
}

#[test]
fn a_replica_without_a_destination_is_reported_and_stays() {
    let mut cluster = Cluster::of(3, 0).with_topic(2, 3, 3, 0);
    cluster.brokers[2].role = Role::Leaving;
    let plan = plan(&cluster.brokers, &cluster.partitions, Scope::Required);
    assert_eq!((plan.changes, plan.unplaced), (vec![], vec![0, 1]));
}

#[test]
fn pinned_partitions_do_not_move() {
    let mut cluster = Cluster::of(2, 0).with_topic(4, 1, 1, 0);
    cluster.partitions[1..]
        .iter_mut()
        .for_each(|partition| partition.is_pinned = true);
    assert_eq!(cluster.apply(Scope::Everything), 1);
}

#[test]
fn large_replicas_are_swapped_for_small_ones() {
    let mut cluster = Cluster::of(2, 0).with_topic(20, 1, 2, 0);
    cluster
        .partitions
        .iter_mut()
        .step_by(2)
        .for_each(|partition| partition.bytes = GIB);
    assert_eq!(cluster.apply(Scope::Everything), 10);
    assert_eq!(cluster.totals(|partition, _| partition.bytes / GIB), [5, 5]);
}

#[test]
fn a_full_disk_is_relieved_and_no_replica_moves_back() {
    let mut cluster = Cluster::of(3, 0).with_topic(60, 1, 3, GIB);
    for (broker, used) in cluster.brokers.iter_mut().zip([95, 78, 30]) {
        broker.disk = Some(DiskUsage {
            used: used * GIB,
            total: 100 * GIB,
        });
    }
    assert_eq!(cluster.apply(Scope::FreeDisks), 15);
    assert_eq!(cluster.replicas(), [5, 20, 35]);
    assert_eq!(cluster.apply(Scope::FreeDisks), 0);
    cluster.apply(Scope::Everything);
    let percent = |broker: &Broker| broker.disk.unwrap().percent_with(0);
    assert!(cluster.brokers.iter().all(|broker| percent(broker) <= 81));
    assert_eq!(cluster.apply(Scope::FreeDisks), 0);
}

#[test]
fn a_hundred_thousand_partitions_get_a_minimal_plan() {
    let mut cluster = (0..100).fold(Cluster::of(24, 3), |cluster, topic| {
        cluster.with_topic(1000, 3, 21, topic * (1 << 20))
    });
    let expected = copies_min(cluster.replicas());
    assert!(cluster.apply(Scope::Everything).abs_diff(expected) <= 24);
    assert!(spread(&cluster.replicas()) <= 1);
    assert!(spread(&cluster.leaders()) <= 1);
}
