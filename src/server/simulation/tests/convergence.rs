//! The cluster-wide invariants of a trial, and the convergence that must follow each round of
//! faults.
//!
//! At all times, brokers agree on the metadata of each version and on the leader of each leader
//! epoch. Soon after a round, every partition has a leader and a full ISR, every voter votes, and
//! the replicas are equal: byte for byte, or key by key for compacted topics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::admin_workloads::{describe_voters, elect_unclean_in};
use super::client::Client;
use super::machines::Machines;
use super::plan::{Workload, host, is_broker};
use super::rebalancing::check_maintenance;
use super::seeds::assert_no_panic;
use crate::broker::BrokerHandle;
use milena_metadata::{Image, PartitionImage};
use milena_wire::message;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, TopicId};
use milena_wire::protocol::messages::elect_leaders_request::TopicPartitions;
use milena_wire::record::{BatchHeader, Scratch, batches, records};

/// How long a partition may stay without a leader once all nodes are up and reach each other.
const LED_WITHIN: Duration = Duration::from_secs(15);
/// How long replicas may then lag or move.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(250);
const COMPACTED: [&str; 3] = ["latest", "__consumer_offsets", "__transaction_state"];
const NOT_COMPACTED: [&str; 6] = ["kept", "trimmed", "passing", "risky", "moves", "burst"];

/// The metadata that brokers have published so far.
#[derive(Debug, Default)]
pub(super) struct MetadataHistory {
    leaders: BTreeMap<(TopicId, i32, LeaderEpoch), BrokerId>,
    images: BTreeMap<u64, Arc<Image>>,
    /// The version that was checked last, by node id.
    checked: BTreeMap<usize, u64>,
}

impl MetadataHistory {
    fn check(&mut self, node: usize, image: &Arc<Image>) {
        if self.checked.insert(node, image.version) == Some(image.version) {
            return;
        }
        let first = self
            .images
            .entry(image.version)
            .or_insert_with(|| Arc::clone(image));
        assert!(
            first == image,
            "node {node} has different metadata at version {}: {image:?} instead of {first:?}",
            image.version
        );
        check_maintenance(image);
        for (id, topic) in &image.topics {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let key = (*id, index, partition.leader_epoch);
                let known = self.leaders.entry(key).or_insert(partition.leader);
                assert_eq!(*known, partition.leader, "two leaders of {key:?}");
            }
        }
    }
}

/// A human-readable description of a partition.
type PartitionDescription = String;

/// Describes the first partition for which `is_wrong` is true.
fn find_partition(
    image: &Image,
    is_wrong: impl Fn(&PartitionImage) -> bool,
) -> Option<PartitionDescription> {
    let mut partitions = image.topics.values().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .zip(0..)
            .map(move |(partition, index)| (topic, partition, index))
    });
    partitions
        .find(|(_, partition, _)| is_wrong(partition))
        .map(|(topic, partition, index)| format!("{}-{index}: {partition:?}", topic.name))
}

impl Machines {
    /// The brokers that are up.
    fn brokers(&self) -> impl Iterator<Item = (usize, &BrokerHandle)> {
        self.machines
            .iter()
            .filter(|it| is_broker(it.id))
            .filter_map(|machine| Some((machine.id, machine.handle()?)))
    }

    pub(super) fn check_invariants(&self) {
        assert_no_panic();
        self.reach.durability.borrow().assert_no_violation();
        for (id, broker) in self.brokers() {
            self.history.borrow_mut().check(id, &broker.image());
        }
    }

    /// Waits until the cluster has converged. All nodes must be up and reach each other.
    pub(super) async fn converge(&self) {
        self.state.is_converging.set(true);
        if !self.plan.has(Workload::VoterChanges) {
            self.wait_for_voters().await;
        }
        let is_led = |partition: &PartitionImage| partition.leader != BrokerId::NONE;
        if self.replaced_disk.is_some() {
            self.elect_last_known_replicas().await;
        }
        self.wait_until("every partition has a leader", LED_WITHIN, is_led)
            .await;
        self.wait_for_rebalance().await;
        let is_complete = |partition: &PartitionImage| {
            let is_stable = !partition.special().is_reassigning();
            is_stable && partition.isr.len() == partition.replicas.len()
        };
        let description = "all replicas are in sync";
        self.wait_until(description, IN_SYNC_WITHIN, is_complete)
            .await;
        self.compare_replicas().await;
        self.state.is_converging.set(false);
    }

    /// Holds an unclean election, as an operator must if a replaced disk held the last ISR member
    /// of a partition and the other replica was killed so early in its startup that it is no longer
    /// an eligible leader. The durability checks still apply.
    async fn elect_last_known_replicas(&self) {
        // An operator would not accept the loss in a restored partition.
        let is_offline = |partition: &PartitionImage| {
            partition.leader == BrokerId::NONE && partition.restoring_replicas().is_none()
        };
        if find_partition(&self.first().image(), is_offline).is_some() {
            self.simulation
                .pass(self.plan.slowness.extend(LED_WITHIN))
                .await;
            let image = self.first().image();
            let topics = image.topic_ids.values().map(|id| {
                let topic = &image.topics[id];
                let offline = (0..)
                    .zip(&topic.partitions)
                    .filter(|(_, partition)| is_offline(partition));
                message!(TopicPartitions {
                    topic: (&*topic.name).into(),
                    partitions: offline.map(|(index, _)| index).collect()
                })
            });
            let operator = Client::new(&self.simulation, "operator", 1);
            elect_unclean_in(&operator, Some(topics.collect())).await;
        }
    }

    async fn wait_for_voters(&self) {
        let expected = self.plan.voters();
        let client = Client::of(&self.simulation, "judge", &host(expected[0]), 9093);
        let all_vote = async {
            while describe_voters(&client).await != expected {
                self.check_invariants();
                self.simulation.pass(TICK).await;
            }
        };
        let waited =
            tokio::time::timeout(self.plan.slowness.extend(IN_SYNC_WITHIN), all_vote).await;
        assert!(waited.is_ok(), "the voters are not {expected:?} again");
    }

    async fn wait_until(
        &self,
        description: &str,
        bound: Duration,
        condition: impl Fn(&PartitionImage) -> bool,
    ) {
        let bound = self.plan.slowness.extend(bound);
        let begun = self.simulation.now().0;
        let is_wrong = |partition: &PartitionImage| {
            let may_stay_offline =
                partition.restoring_replicas().is_some() && self.plan.may_lose_copies();
            !condition(partition) && !may_stay_offline
        };
        loop {
            self.check_invariants();
            let wrong = self
                .brokers()
                .map(|(id, broker)| (id, broker.image()))
                .find_map(|(id, image)| Some((id, find_partition(&image, is_wrong)?)));
            let Some((id, partition)) = wrong else {
                return;
            };
            let waited = self.simulation.now().0 - begun;
            let is_late = waited > i64::try_from(bound.as_millis()).unwrap();
            assert!(
                !is_late,
                "after {waited} ms broker {id} does not see that {description}: {partition}"
            );
            self.simulation.pass(TICK).await;
        }
    }

    /// Checks that every replica has the committed records.
    async fn compare_replicas(&self) {
        let mut committed = Vec::new();
        let image = self.first().image();
        for name in NOT_COMPACTED.into_iter().chain(COMPACTED) {
            let Some(topic) = image.topic(name) else {
                continue;
            };
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let handle = self
                    .brokers()
                    .find(|(id, _)| *id as i32 == partition.leader.0)
                    .expect("the leader is running")
                    .1
                    .partition(name, index);
                if let Ok(offsets) = handle.offsets().await {
                    committed.push((name, index, partition.clone(), offsets));
                }
            }
        }
        let files: Vec<_> = self.machines.iter().map(|it| it.node.files()).collect();
        // A leader can act on a smaller ISR, or on a reassignment, before any image shows that.
        self.simulation.pass(TICK).await;
        committed.retain(|(name, index, partition, _)| {
            self.brokers().all(|(_, broker)| {
                let image = broker.image();
                let known = image.topic(name).and_then(|topic| topic.partition(*index));
                known.is_none_or(|known| known.partition_epoch <= partition.partition_epoch)
            })
        });
        for (topic, index, partition, offsets) in committed {
            let name = format!("{topic}-{index}");
            let copies = partition
                .replicas
                .iter()
                .map(|id| id.0 as usize)
                .map(|id| (id, stored(&files[id - 1], &name)));
            if COMPACTED.contains(&topic) {
                compare_keys(&name, copies.collect(), offsets.end);
            } else {
                // Replicas have different segments, and a failed DeleteRecords may have reached
                // only some.
                let starts_differ =
                    self.plan.is_tiered() || ["passing", "trimmed"].contains(&topic);
                compare_bytes(&name, copies.collect(), &offsets, starts_differ);
            }
        }
    }
}

/// A broker id and the batches of its replica.
type Replica<'f> = (usize, Vec<(BatchHeader, &'f [u8])>);

/// Returns a replica's batches. At the end of a move between log directories both briefly hold the
/// log, so this takes the longer copy.
fn stored<'f>(
    files: &'f BTreeMap<PathBuf, Vec<u8>>,
    partition: &str,
) -> Vec<(BatchHeader, &'f [u8])> {
    let stored_in = |directory| {
        let directory = Path::new(directory).join(partition);
        files
            .range(directory.clone()..)
            .take_while(|(path, _)| path.starts_with(&directory))
            .filter(|(path, _)| path.extension().is_some_and(|end| end == "log"))
            .flat_map(|(_, bytes)| batches(bytes).map_while(Result::ok))
            .collect::<Vec<_>>()
    };
    std::cmp::max_by_key(stored_in("/one"), stored_in("/two"), Vec::len)
}

/// Checks that the batches that overlap `offsets` are identical on all replicas. With
/// `starts_differ`, the comparison begins at the highest local start offset.
fn compare_bytes(
    name: &str,
    mut replicas: Vec<Replica<'_>>,
    offsets: &Range<Offset>,
    starts_differ: bool,
) {
    for (_, batches) in &mut replicas {
        batches.retain(|(it, _)| it.last_offset() >= offsets.start && it.base_offset < offsets.end);
    }
    if starts_differ {
        replicas.retain(|(_, batches)| !batches.is_empty());
        let common = replicas
            .iter()
            .map(|(_, batches)| batches[0].0.base_offset)
            .max();
        for (_, batches) in &mut replicas {
            batches.retain(|(header, _)| Some(header.base_offset) >= common);
        }
    }
    for (id, batches) in &replicas {
        let (other, expected) = &replicas[0];
        let differs = batches.iter().zip(expected).position(|(a, b)| a.1 != b.1);
        assert!(
            differs.is_none() && batches.len() == expected.len(),
            "the replicas of {name} differ: broker {id} has batches at {:?}, and broker {other} at {:?}; the first difference is at index {differs:?} of {offsets:?}",
            base_offsets(batches),
            base_offsets(expected),
        );
    }
}

fn base_offsets(batches: &[(BatchHeader, &[u8])]) -> Vec<i64> {
    batches.iter().map(|(it, _)| it.base_offset.0).collect()
}

/// The newest record of a key.
#[derive(Debug, PartialEq, Eq)]
struct LatestRecord {
    offset: Offset,
    value: Option<Vec<u8>>,
    /// A record of an aborted transaction is compacted away even without a newer record.
    is_transactional: bool,
}

fn table(batches: &[(BatchHeader, &[u8])]) -> BTreeMap<Vec<u8>, LatestRecord> {
    let mut table = BTreeMap::new();
    let mut scratch = Scratch::new();
    for (header, batch) in batches.iter().filter(|(header, _)| !header.is_control()) {
        let mut reader = records(header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let newest = LatestRecord {
                offset: header.base_offset + i64::from(record.offset_delta),
                value: record.value.map(<[u8]>::to_vec),
                is_transactional: header.is_transactional(),
            };
            table.insert(record.key.expect("a key").to_vec(), newest);
        }
    }
    table
}

/// Checks that each key's latest committed record on any replica, or a newer one, is on all of
/// them.
fn compare_keys(name: &str, replicas: Vec<Replica<'_>>, end: Offset) {
    let tables: Vec<_> = replicas
        .iter()
        .map(|(id, batches)| (id, table(batches)))
        .collect();
    let all = tables.iter().flat_map(|(_, table)| table);
    for (key, newest) in all.filter(|(_, it)| it.offset < end && !it.is_transactional) {
        for (id, table) in &tables {
            let found = table.get(key);
            assert!(
                found.is_some_and(|found| found == newest || found.offset > newest.offset),
                "{name} has {found:?} of {key:?} on {id}, and elsewhere {newest:?}"
            );
        }
    }
}
