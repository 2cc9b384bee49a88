//! Assigns the replicas of new partitions to brokers, spreading replicas and leaders evenly over
//! racks and then brokers.
//!
//! The goals are those of Kafka's `StripedReplicaPlacer`: a partition's replicas span as many racks
//! as possible, and its first replica (the preferred leader) is on a live broker. Invariant: every
//! assignment has exactly the requested number of distinct brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Random;
use crate::image::{BrokerImage, Image};
use milena_random::SplitMix64;
use milena_wire::model::BrokerId;

/// Places `partitions` partitions of `replicas` replicas each on the brokers of the image.
/// The error is the message for the client.
pub(super) fn place(
    image: &Image,
    partitions: usize,
    replicas: usize,
    random: Random<'_>,
) -> Result<Vec<Vec<BrokerId>>, String> {
    let usable = |broker: &&Arc<BrokerImage>| is_usable(image, broker);
    let alive = image.alive_brokers().filter(usable).count();
    let cordoned = image.brokers.values().any(|broker| broker.is_cordoned());
    let registered = image.brokers.values().filter(usable).count();
    if alive == 0 && cordoned {
        return Err(
            "All brokers are currently fenced or have all their log directories cordoned."
                .to_owned(),
        );
    }
    if alive == 0 {
        return Err("All brokers are currently fenced.".to_owned());
    }
    if replicas > registered {
        let or_cordoned = if cordoned {
            " or some brokers have all their log directories cordoned"
        } else if image.operations.draining().next().is_some() {
            " and not being decommissioned"
        } else {
            ""
        };
        return Err(format!(
            "The target replication factor of {replicas} cannot be reached because only {registered} \
             broker(s) are registered{or_cordoned}."
        ));
    }
    // Placement needs many random numbers, none of them secret.
    let seed = u128::from_le_bytes(random()) as u64;
    let mut striping = Striping::new(image, SplitMix64::new(seed));
    let mut placements = Vec::with_capacity(partitions);
    for index in 0..partitions {
        // Reshuffle once every broker has led a partition, so that the same brokers do not always
        // share partitions.
        let turn = index % alive;
        if turn == 0 {
            striping.shuffle();
        }
        let placed = striping.place(turn, replicas);
        debug_assert_eq!(BTreeSet::from_iter(&placed).len(), replicas, "{placed:?}");
        debug_assert!(placed.first().is_none_or(|id| !image.brokers[id].fenced));
        placements.push(placed);
    }
    Ok(placements)
}

/// Whether a broker accepts new replicas.
fn is_usable(image: &Image, broker: &BrokerImage) -> bool {
    !broker.is_cordoned() && !image.operations.is_draining(broker.id)
}

/// The brokers of one rack. All brokers without a rack form one rack.
struct Rack {
    alive: Vec<BrokerId>,
    fenced: Vec<BrokerId>,
}

impl Rack {
    /// Returns the brokers in the order in which this turn uses them, with fenced brokers last.
    fn brokers(&self, turn: usize) -> impl Iterator<Item = BrokerId> {
        let start = turn.checked_rem(self.alive.len()).unwrap_or(0);
        let (head, tail) = self.alive.split_at(start);
        tail.iter().chain(head).chain(&self.fenced).copied()
    }
}

struct Striping {
    /// Racks with a live broker first: only those can hold a leader.
    racks: Vec<Rack>,
    leading_racks: usize,
    rng: SplitMix64,
}

impl Striping {
    fn new(image: &Image, rng: SplitMix64) -> Striping {
        let mut by_name = BTreeMap::<Option<&str>, Rack>::new();
        let usable = |broker: &&Arc<BrokerImage>| is_usable(image, broker);
        for broker in image.brokers.values().filter(usable) {
            let rack = by_name.entry(broker.rack.as_deref()).or_insert(Rack {
                alive: Vec::new(),
                fenced: Vec::new(),
            });
            let group = if broker.fenced {
                &mut rack.fenced
            } else {
                &mut rack.alive
            };
            group.push(broker.id);
        }
        let (mut racks, without): (Vec<Rack>, Vec<Rack>) = by_name
            .into_values()
            .partition(|rack| !rack.alive.is_empty());
        let leading_racks = racks.len();
        racks.extend(without);
        Striping {
            racks,
            leading_racks,
            rng,
        }
    }

    fn shuffle(&mut self) {
        let (leading, _) = self.racks.split_at_mut(self.leading_racks);
        self.rng.shuffle(leading);
        for rack in &mut self.racks {
            self.rng.shuffle(&mut rack.alive);
            self.rng.shuffle(&mut rack.fenced);
        }
    }

    /// Returns the replicas for one turn: one broker from each rack, starting with this turn's
    /// leader rack, then a second one from each, until there are enough.
    fn place(&self, turn: usize, replicas: usize) -> Vec<BrokerId> {
        let first = turn.checked_rem(self.leading_racks).unwrap_or(0);
        let round = turn.checked_div(self.leading_racks).unwrap_or(0);
        let (head, tail) = self.racks.split_at(first);
        let mut queues: Vec<_> = tail
            .iter()
            .chain(head)
            .enumerate()
            .map(|(place, rack)| rack.brokers(round + place))
            .collect();
        let mut placed = Vec::with_capacity(replicas);
        while placed.len() < replicas {
            let before = placed.len();
            let wanted = replicas - before;
            placed.extend(queues.iter_mut().filter_map(Iterator::next).take(wanted));
            if placed.len() == before {
                break;
            }
        }
        placed
    }
}
