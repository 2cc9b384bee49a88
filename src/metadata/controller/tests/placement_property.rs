//! Property test: under any sequence of broker failures, reassignments and ISR changes, the leader
//! has every acknowledged record.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::image::PartitionImage;

const BROKERS: i32 = 5;

#[derive(Debug, Clone)]
enum Event {
    Fence(i32),
    Unfence(i32),
    /// Restarts a broker; the flag is whether its shutdown was unclean.
    Restart(i32, bool),
    /// The leader sets the ISR to itself plus the live replicas whose bits are set.
    InSync(u8),
    Reassign(Vec<i32>),
    Cancel,
    Balance,
}

fn event() -> impl Strategy<Value = Event> {
    let broker = || 1..=BROKERS;
    let replicas = prop::sample::subsequence((1..=BROKERS).collect::<Vec<_>>(), 1..4);
    prop_oneof![
        3 => broker().prop_map(Event::Fence),
        3 => broker().prop_map(Event::Unfence),
        2 => (broker(), any::<bool>()).prop_map(|(id, uncleanly)| Event::Restart(id, uncleanly)),
        6 => any::<u8>().prop_map(Event::InSync),
        2 => replicas.prop_shuffle().prop_map(Event::Reassign),
        1 => Just(Event::Cancel),
        1 => Just(Event::Balance),
    ]
}

struct Model {
    cluster: Cluster,
    min_isr: usize,
    incarnation: u8,
    /// The replicas that have every acknowledged record.
    holders: BTreeSet<BrokerId>,
    leaders: BTreeMap<i32, BrokerId>,
    /// The original and the target replicas of the reassignment in progress.
    reassignment: Option<(BTreeSet<BrokerId>, Vec<BrokerId>)>,
}

impl Model {
    fn new(min_isr: usize) -> Model {
        let mut cluster = Cluster::of(BROKERS);
        cluster.topic(NewTopic {
            assignments: vec![(0, ids(&[1, 2, 3]))],
            configs: vec![("min.insync.replicas".to_owned(), Some(min_isr.to_string()))],
            ..topic("t", -1, -1)
        });
        Model {
            cluster,
            min_isr,
            incarnation: 1,
            holders: ids(&[1, 2, 3]).into_iter().collect(),
            leaders: BTreeMap::new(),
            reassignment: None,
        }
    }

    fn partition(&self) -> PartitionImage {
        let topic = self.cluster.image().topic("t").expect("it exists");
        topic.partitions[0].clone()
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Fence(broker) => self.fence(broker, true),
            Event::Unfence(broker) => self.fence(broker, false),
            Event::Restart(broker, uncleanly) => {
                self.incarnation += 1;
                // If the only holder loses records, no election can prevent the loss.
                if uncleanly && self.holders.len() > 1 {
                    self.holders.remove(&BrokerId(broker));
                }
                self.cluster
                    .submit(register(broker, self.incarnation, uncleanly));
            }
            Event::InSync(bits) => self.alter_isr(bits),
            Event::Reassign(replicas) => self.reassign(Some(ids(&replicas))),
            Event::Cancel => self.reassign(None),
            Event::Balance => {
                self.cluster.submit(Request::BalanceLeaders);
            }
        }
        self.check();
        let partition = self.partition();
        // The replicas that a reassignment adds do not raise the required ISR size.
        let original = self.reassignment.as_ref().map(|(set, _)| set.len());
        let replicas = original.unwrap_or(partition.replicas.len());
        let enough = self.min_isr.min(replicas);
        if partition.leader != BrokerId::NONE && partition.isr.len() >= enough {
            // A record is acknowledged, and only the ISR members have it.
            self.holders = partition.isr.iter().copied().collect();
        }
    }

    fn fence(&mut self, broker: i32, fenced: bool) {
        let broker = BrokerId(broker);
        self.cluster.submit(Request::FenceBroker { broker, fenced });
    }

    fn alter_isr(&mut self, bits: u8) {
        let partition = self.partition();
        let image = self.cluster.image();
        let Some(leader) = image.brokers.get(&partition.leader).cloned() else {
            return;
        };
        let is_member = |id: &&BrokerId| {
            let is_selected = bits & (1 << id.0) != 0 && !image.brokers[*id].fenced;
            **id == leader.id || is_selected
        };
        let isr: Vec<BrokerId> = partition
            .replicas
            .iter()
            .filter(is_member)
            .copied()
            .collect();
        let change = IsrChange {
            topic_id: image.topic("t").expect("it exists").id,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (*id, -1)).collect(),
        };
        let reply = self.cluster.submit(Request::AlterPartition {
            broker: leader.id,
            broker_epoch: leader.broker_epoch,
            partitions: vec![change],
        });
        assert!(matches!(reply, Reply::AlterPartition(Ok(results)) if results[0].is_ok()));
        self.holders.extend(isr);
    }

    fn reassign(&mut self, replicas: Option<Vec<BrokerId>>) {
        let before = self.partition().replicas.iter().copied().collect();
        let reply = self.cluster.submit(Request::ReassignPartitions {
            topics: vec![(
                "t".to_owned(),
                vec![Reassignment {
                    partition: 0,
                    replicas: replicas.clone(),
                }],
            )],
            allow_factor_change: true,
        });
        let Reply::ReassignPartitions(results) = reply else {
            panic!("not a reply to ReassignPartitions");
        };
        let original = self
            .reassignment
            .as_ref()
            .map_or(before, |(original, _)| original.clone());
        match (results[0].is_ok(), replicas) {
            (true, Some(target)) => self.reassignment = Some((original, target)),
            (true, None) => {
                let now: BTreeSet<_> = self.partition().replicas.iter().copied().collect();
                assert_eq!(now, original, "cancelled");
                // Cancelling removes the adding replicas, even if they hold records.
                self.holders.retain(|id| now.contains(id));
                self.reassignment = None;
            }
            (false, _) => {}
        }
    }

    fn check(&mut self) {
        let partition = self.partition();
        let leader = partition.leader;
        let special = partition.special();
        let epoch = self.leaders.entry(partition.leader_epoch.0);
        assert_eq!(*epoch.or_insert(leader), leader, "one leader an epoch");
        assert!(
            partition
                .isr
                .iter()
                .all(|id| partition.replicas.contains(id))
        );
        assert!(
            special
                .eligible
                .iter()
                .all(|id| partition.replicas.contains(id))
        );
        assert!(!special.eligible.iter().any(|id| partition.isr.contains(id)));
        if leader != BrokerId::NONE {
            assert!(partition.isr.contains(&leader), "{partition:?}");
            assert!(
                self.holders.contains(&leader),
                "{partition:?}, {:?}",
                self.holders
            );
        }
        let mut may_lead = partition.isr.iter().chain(&special.eligible);
        assert!(
            may_lead.all(|id| self.holders.contains(id)),
            "{partition:?}, {:?}",
            self.holders
        );
        if !special.is_reassigning()
            && let Some((_, target)) = self.reassignment.take()
        {
            assert_eq!(*partition.replicas, *target, "finished");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn the_leader_has_every_acknowledged_record(
        min_isr in 1usize..4,
        events in prop::collection::vec(event(), 1..80)
    ) {
        let mut model = Model::new(min_isr);
        for event in events {
            model.apply(event);
        }
        let image = model.cluster.image();
        prop_assert_eq!(&Image::of_records(&image.to_records()), image);
    }
}
