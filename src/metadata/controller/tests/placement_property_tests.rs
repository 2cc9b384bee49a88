//! Brokers die and come back, replicas move, and fall behind, in any order: the leader always has all
//! that was acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::image::PartitionImage;

const BROKERS: i32 = 5;

#[derive(Debug, Clone)]
enum Event {
    Fence(i32),
    Unfence(i32),
    /// A broker starts again, after an unclean stop or not.
    Restart(i32, bool),
    /// The leader tells that those of its replicas are in sync whose bits are set, and that live.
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

struct World {
    cluster: Cluster,
    min_isr: usize,
    run: u8,
    /// Who has every acknowledged record.
    holders: BTreeSet<BrokerId>,
    leaders: BTreeMap<i32, BrokerId>,
    /// The replicas before the reassignment under way, and those it is to end with.
    moves: Option<(BTreeSet<BrokerId>, Vec<BrokerId>)>,
}

impl World {
    fn new(min_isr: usize) -> World {
        let mut cluster = Cluster::of(BROKERS);
        cluster.topic(NewTopic {
            assignments: vec![(0, ids(&[1, 2, 3]))],
            configs: vec![("min.insync.replicas".to_owned(), Some(min_isr.to_string()))],
            ..topic("t", -1, -1)
        });
        World {
            cluster,
            min_isr,
            run: 1,
            holders: ids(&[1, 2, 3]).into_iter().collect(),
            leaders: BTreeMap::new(),
            moves: None,
        }
    }

    fn partition(&self) -> PartitionImage {
        let topic = self.cluster.image().topic("t").expect("it exists");
        topic.partitions[0].clone()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Fence(broker) => self.fence(broker, true),
            Event::Unfence(broker) => self.fence(broker, false),
            Event::Restart(broker, uncleanly) => {
                self.run += 1;
                // The only one that has a record may have lost it; nobody can help that.
                if uncleanly && self.holders.len() > 1 {
                    self.holders.remove(&BrokerId(broker));
                }
                self.cluster.ask(register(broker, self.run, uncleanly));
            }
            Event::InSync(bits) => self.tell_in_sync(bits),
            Event::Reassign(replicas) => self.reassign(Some(ids(&replicas))),
            Event::Cancel => self.reassign(None),
            Event::Balance => {
                self.cluster.ask(Request::BalanceLeaders);
            }
        }
        self.check();
        let partition = self.partition();
        let enough = self.min_isr.min(partition.replicas.len());
        if partition.leader != BrokerId::NONE && partition.isr.len() >= enough {
            // A record is acknowledged: those in sync have it, and nobody else.
            self.holders = partition.isr.iter().copied().collect();
        }
    }

    fn fence(&mut self, broker: i32, fenced: bool) {
        let broker = BrokerId(broker);
        self.cluster.ask(Request::FenceBroker { broker, fenced });
    }

    fn tell_in_sync(&mut self, bits: u8) {
        let partition = self.partition();
        let image = self.cluster.image();
        let Some(leader) = image.brokers.get(&partition.leader).cloned() else {
            return;
        };
        let told = |id: &&BrokerId| {
            let is_told = bits & (1 << id.0) != 0 && !image.brokers[*id].fenced;
            **id == leader.id || is_told
        };
        let isr: Vec<BrokerId> = partition.replicas.iter().filter(told).copied().collect();
        let change = IsrChange {
            topic_id: image.topic("t").expect("it exists").id,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (*id, -1)).collect(),
        };
        let reply = self.cluster.ask(Request::AlterPartition {
            broker: leader.id,
            broker_epoch: leader.broker_epoch,
            partitions: vec![change],
        });
        assert!(matches!(reply, Reply::AlterPartition(Ok(results)) if results[0].is_ok()));
        self.holders.extend(isr);
    }

    fn reassign(&mut self, replicas: Option<Vec<BrokerId>>) {
        let before = self.partition().replicas.iter().copied().collect();
        let reply = self.cluster.ask(Request::ReassignPartitions {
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
            panic!("not an answer to ReassignPartitions");
        };
        let original = self
            .moves
            .as_ref()
            .map_or(before, |(original, _)| original.clone());
        match (results[0].is_ok(), replicas) {
            (true, Some(target)) => self.moves = Some((original, target)),
            (true, None) => {
                let now: BTreeSet<_> = self.partition().replicas.iter().copied().collect();
                assert_eq!(now, original, "cancelled");
                // What only an added replica had is given up on request.
                self.holders.retain(|id| now.contains(id));
                self.moves = None;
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
            && let Some((_, target)) = self.moves.take()
        {
            assert_eq!(*partition.replicas, *target, "finished");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn whoever_leads_has_all_that_was_acknowledged(
        min_isr in 1usize..4,
        events in prop::collection::vec(event(), 1..80)
    ) {
        let mut world = World::new(min_isr);
        for event in events {
            world.happen(event);
        }
        let image = world.cluster.image();
        prop_assert_eq!(&Image::of_records(&image.to_records()), image);
    }
}
