//! What has to be so soon after the last trouble of a trial: every partition is led, all its replicas
//! are in sync, and they are the same, byte for byte.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::machines::Machines;
use crate::broker::BrokerHandle;
use crate::metadata::{Image, PartitionImage};
use crate::model::{BrokerId, LeaderEpoch, Offset, TopicId};
use crate::record::batches;

/// Nobody leads a partition for longer than this, once all brokers run and reach each other.
const LED_WITHIN: Duration = Duration::from_secs(15);
/// And for so long replicas may lag, or move.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(250);

/// Who led which partition in which epoch, as brokers were told.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    known: BTreeMap<(TopicId, i32, LeaderEpoch), BrokerId>,
    /// What was looked at last, by broker.
    seen: BTreeMap<usize, u64>,
}

impl Leaders {
    fn note(&mut self, image: &Image) {
        for (id, topic) in &image.topics {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let key = (*id, index, partition.leader_epoch);
                let known = self.known.entry(key).or_insert(partition.leader);
                assert_eq!(*known, partition.leader, "two leaders of {key:?}");
            }
        }
    }
}

/// A partition for people.
type Name = String;

/// Something about a partition that is not as it should be.
fn find(image: &Image, is_wrong: impl Fn(&PartitionImage) -> bool) -> Option<Name> {
    let topics = image.topics.values();
    let mut partitions = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter().zip(0..);
        partitions.map(move |(partition, index)| (topic, partition, index))
    });
    let found = partitions.find(|(_, partition, _)| is_wrong(partition));
    found.map(|(topic, partition, index)| format!("{}-{index}: {partition:?}", topic.name))
}

impl Machines {
    fn brokers(&self) -> impl Iterator<Item = (usize, &BrokerHandle)> {
        let machines = self.machines.iter();
        machines.filter_map(|machine| Some((machine.id, machine.broker.as_ref()?)))
    }

    /// Never do two brokers lead a partition in one epoch.
    pub(super) fn look_at_leaders(&self) {
        let mut leaders = self.leaders.borrow_mut();
        for (id, broker) in self.brokers() {
            let image = broker.image();
            if leaders.seen.insert(id, image.version) != Some(image.version) {
                leaders.note(&image);
            }
        }
    }

    /// All of them run and reach each other: waits until everything is as it should be.
    pub(super) async fn settle(&self) {
        self.outlook.is_calm.set(true);
        let is_led = |partition: &PartitionImage| partition.leader != BrokerId::NONE;
        self.wait_until("it is led", LED_WITHIN, is_led).await;
        let is_complete = |partition: &PartitionImage| {
            let is_at_rest = !partition.special().is_reassigning();
            is_at_rest && partition.isr.len() == partition.replicas.len()
        };
        let what = "all replicas are in sync";
        self.wait_until(what, IN_SYNC_WITHIN, is_complete).await;
        self.compare_replicas().await;
        self.outlook.is_calm.set(false);
    }

    async fn wait_until(
        &self,
        what: &str,
        bound: Duration,
        is_so: impl Fn(&PartitionImage) -> bool,
    ) {
        let begun = self.simulation.now().0;
        loop {
            self.look_at_leaders();
            let mut images = self.brokers().map(|(id, broker)| (id, broker.image()));
            let wrong = images.find_map(|(id, image)| Some((id, find(&image, |it| !is_so(it))?)));
            let Some((id, partition)) = wrong else {
                return;
            };
            let waited = self.simulation.now().0 - begun;
            let is_late = waited > i64::try_from(bound.as_millis()).unwrap();
            assert!(
                !is_late,
                "after {waited} ms broker {id} does not see that {what}: {partition}"
            );
            self.simulation.pass(TICK).await;
        }
    }

    /// What is committed is on every replica, with the same bytes.
    async fn compare_replicas(&self) {
        let mut committed = Vec::new();
        let image = self.first().image();
        for name in ["kept", "trimmed", "passing", "risky", "moves"] {
            let Some(topic) = image.topic(name) else {
                continue;
            };
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let leader = self
                    .brokers()
                    .find(|(id, _)| *id as i32 == partition.leader.0);
                let handle = leader.expect("it runs").1.partition(name, index);
                let offsets = handle.offsets().await;
                // A move that was asked before may have taken a replica away that the first broker still counts.
                let is_newest = self.brokers().all(|(_, broker)| {
                    let image = broker.image();
                    let known = image.topic(name).and_then(|topic| topic.partition(index));
                    known.is_none_or(|known| known.partition_epoch <= partition.partition_epoch)
                });
                if let (Ok(offsets), true) = (offsets, is_newest) {
                    committed.push((format!("{name}-{index}"), partition.clone(), offsets));
                }
            }
        }
        let files: Vec<_> = self.nodes().map(|node| node.files()).collect();
        for (name, partition, offsets) in committed {
            let ids = partition.replicas.iter().map(|id| id.0 as usize);
            let copies = ids.map(|id| {
                (
                    id,
                    stored(&files[id - 1], &name, offsets.start, offsets.end),
                )
            });
            let mut copies: Vec<_> = copies.collect();
            // Each deletes for itself what is too old, and a DeleteRecords that was never answered may have reached some.
            let first = |copy: &Vec<(Offset, &[u8])>| copy.first().map(|batch| batch.0);
            let common = copies.iter().filter_map(|(_, copy)| first(copy)).max();
            if name.starts_with("passing") || name.starts_with("trimmed") {
                copies.retain(|(_, copy)| !copy.is_empty());
                for (_, copy) in &mut copies {
                    copy.retain(|(offset, _)| Some(*offset) >= common);
                }
            }
            for (id, copy) in &copies {
                let (other, expected) = &copies[0];
                let differs = copy.iter().zip(expected).position(|(a, b)| a != b);
                let ends = [copy.len(), expected.len()];
                let is_same = differs.is_none() && ends[0] == ends[1];
                let what = format!("{name} {offsets:?} differs on {id} and {other}");
                assert!(is_same, "{what}: at batch {differs:?} of {ends:?}");
            }
        }
    }
}

/// The batches of a partition that are at least in part between two offsets.
fn stored<'f>(
    files: &'f BTreeMap<PathBuf, Vec<u8>>,
    partition: &str,
    start: Offset,
    end: Offset,
) -> Vec<(Offset, &'f [u8])> {
    let segments = files.iter().filter(|(path, _)| {
        let directory = path.parent().and_then(|parent| parent.file_name());
        directory.is_some_and(|name| name == partition)
            && path.extension().is_some_and(|extension| extension == "log")
    });
    let found = segments.flat_map(|(_, bytes)| batches(bytes).map_while(Result::ok));
    let found =
        found.filter(|(header, _)| header.last_offset() >= start && header.base_offset < end);
    found
        .map(|(header, batch)| (header.base_offset, batch))
        .collect()
}
