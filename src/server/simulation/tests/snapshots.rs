//! The snapshots of compacted partitions must have the same latest values as their logs.

use bytes::Bytes;

use super::plan::choose;
use super::seeds::seeds;
use super::tier_site::{Files, SETTLE, Site};
use super::*;
use milena_tier::{SeededStore, StoreFaults, Tier};
use milena_wire::model::{TopicId, TopicPartition};
use milena_wire::record::{ConsumerRecords, batches};

pub(super) type Table = BTreeMap<Bytes, Bytes>;

const COMPACTED: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "1000"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "5000"),
];

/// Returns the latest value of each key in a partition's newest snapshot, if that is intact.
pub(super) async fn stored_table(store: &SeededStore, topic: TopicId, index: i32) -> Option<Table> {
    let partition = Tier::for_test(std::sync::Arc::new(store.clone()), "").partition(topic, index);
    let snapshot = partition.snapshots().await.ok()?.newest;
    let mut table = Table::new();
    let mut end = Offset::ZERO;
    for part in snapshot.iter().flat_map(|snapshot| &snapshot.parts) {
        let bytes = partition.read_snapshot_part(part).await.ok()?;
        for (header, _) in batches(&bytes).map(Result::unwrap) {
            assert!(header.base_offset >= end && header.next_offset() <= part.end);
            end = header.next_offset();
        }
        let name = TopicPartition::new("", index);
        for record in ConsumerRecords::new(&name, bytes, Offset::ZERO..part.end, usize::MAX) {
            let record = record.unwrap();
            match record.value {
                Some(value) => table.insert(record.key.unwrap(), value),
                None => table.remove(&record.key.unwrap()),
            };
        }
    }
    Some(table)
}

/// A broker with the compacted topic `table`, and the values that it must have.
struct Writer {
    site: Site,
    id: TopicId,
    expected: Table,
}

impl Writer {
    async fn new(simulation: Simulation) -> Writer {
        let site = Site::new(simulation).await;
        site.broker
            .create_topic("table", 1, &COMPACTED)
            .await
            .unwrap();
        Writer {
            id: site.broker.image().topic("table").unwrap().id,
            site,
            expected: Table::new(),
        }
    }

    async fn put(&mut self, key: &str, value: Option<Bytes>) {
        self.append(key, value).await;
        self.site.simulation.pass(Duration::from_millis(400)).await;
    }

    async fn append(&mut self, key: &str, value: Option<Bytes>) {
        let table = self.site.broker.partition("table", 0);
        let appended = table.append_record(Some(key.as_bytes()), value.as_deref());
        appended.await.unwrap();
        let key = Bytes::from(key.to_owned());
        match value {
            Some(value) => self.expected.insert(key, value),
            None => self.expected.remove(&key),
        };
    }

    /// Starts a new machine from a disk backup, and writes records before its first snapshot.
    async fn roll_back(&mut self, host: &str, backup: &(Files, Table), records: u64) {
        let site = &mut self.site;
        site.node.kill().await;
        *site = Site::of(&site.simulation, &site.store, (host, &backup.0), &[]).await;
        self.expected = backup.1.clone();
        for key in 0..records {
            self.append(&format!("{host}-{key}"), Some("value".into()))
                .await;
        }
    }

    fn fail_store(&self, fail_percent: u64) {
        self.site.store.set_faults(StoreFaults {
            fail_percent,
            lost_response_percent: fail_percent / 2,
            ..StoreFaults::default()
        });
    }

    async fn verify(&self) {
        self.fail_store(0);
        self.site.simulation.pass(SETTLE).await;
        let stored = stored_table(&self.site.store, self.id, 0).await;
        assert!(
            stored.as_ref() == Some(&self.expected),
            "the snapshot differs"
        );
    }
}

#[test]
fn a_key_whose_tombstone_was_removed_during_an_outage_leaves_the_snapshot() {
    Simulation::run(1, async |simulation| {
        let mut writer = Writer::new(simulation).await;
        // The log stays about as large as its snapshot.
        writer.put("large", Some(vec![0; 100_000].into())).await;
        writer.put("deleted", Some("value".into())).await;
        writer.verify().await;
        writer.fail_store(100);
        writer.put("deleted", None).await;
        for _ in 0..100 {
            writer.put("filler", Some("value".into())).await;
        }
        writer.verify().await;
    });
}

#[test]
fn a_snapshot_is_extended_until_compaction_has_halved_the_log() {
    Simulation::run(2, async |simulation| {
        let mut writer = Writer::new(simulation).await;
        let large = || Some(Bytes::from(vec![0; 600_000]));
        for key in ["a", "b", "c", "d"] {
            writer.put(key, large()).await;
        }
        writer.verify().await;
        let first = writer.site.objects("parts/").pop_first().unwrap().0;
        writer.put("e", Some("value".into())).await;
        writer.verify().await;
        assert!(writer.site.objects("parts/").contains_key(&first));
        for key in ["a", "b", "c"] {
            writer.put(key, None).await;
        }
        // The cleaner ignores a log that has changed very little.
        for _ in 0..10 {
            writer.put("filler", Some(vec![0; 20_000].into())).await;
        }
        writer.verify().await;
        let objects = writer.site.objects("snapshots/");
        assert_eq!(writer.site.objects("indexes/").len(), 1);
        assert!(!objects.contains_key(&first));
        assert!(objects.values().map(Bytes::len).sum::<usize>() < 1_300_000);
    });
}

#[test]
fn a_snapshot_is_replaced_when_a_restored_disk_uses_its_offsets_and_epoch_again() {
    Simulation::run(4, async |simulation| {
        let mut writer = Writer::new(simulation).await;
        writer.put("first", Some(vec![0; 100_000].into())).await;
        let policy = [("delete.retention.ms", Some("3600000"))];
        writer
            .site
            .broker
            .alter_topic("table", &policy)
            .await
            .unwrap();
        let backup = (writer.site.back_up().await, writer.expected.clone());
        for key in 0..10 {
            writer.put(&key.to_string(), Some("lost".into())).await;
        }
        writer.verify().await;
        writer.roll_back("second", &backup, 20).await;
        writer.verify().await;
    });
}

#[test]
fn a_slow_copy_of_a_log_that_is_being_compacted_has_every_key() {
    Simulation::run(5, async |simulation| {
        let mut writer = Writer::new(simulation.clone()).await;
        writer.fail_store(100);
        for key in 0..20 {
            writer
                .put(&key.to_string(), Some(vec![0; 900_000].into()))
                .await;
        }
        writer.put("busy", Some("value".into())).await;
        writer.site.store.set_faults(StoreFaults {
            delay_max: Duration::from_secs(3),
            ..StoreFaults::default()
        });
        let mut snapshots = 0;
        for round in 0..500 {
            writer.put("busy", Some(vec![0; 50_000].into())).await;
            if round % 10 == 0
                && let store = copy_of(&writer.site.store)
                && let Some(stored) = stored_table(&store, writer.id, 0).await
                && stored.contains_key(b"19".as_slice())
            {
                assert!(stored.keys().eq(writer.expected.keys()));
                snapshots += 1;
            }
        }
        assert!(snapshots > 0);
    });
}

/// Returns a store with the same objects and without faults.
fn copy_of(store: &SeededStore) -> SeededStore {
    let copy = SeededStore::new(0);
    for (key, bytes) in store.objects() {
        copy.tamper(&key, Some(bytes));
    }
    copy
}

#[test]
fn a_snapshot_with_a_damaged_part_is_replaced() {
    Simulation::run(6, async |simulation| {
        let mut writer = Writer::new(simulation).await;
        for key in 0..6 {
            writer
                .put(&key.to_string(), Some(vec![0; 900_000].into()))
                .await;
        }
        writer.verify().await;
        let (key, part) = writer.site.objects("parts/").pop_first().unwrap();
        writer
            .site
            .store
            .tamper(&key, Some(vec![7; part.len()].into()));
        writer.verify().await;
    });
}

#[test]
fn snapshots_are_deleted_with_their_topic_or_its_compaction() {
    for is_deleted in [false, true] {
        Simulation::run(3, async |simulation| {
            let mut writer = Writer::new(simulation.clone()).await;
            writer.put("key", Some("value".into())).await;
            writer.verify().await;
            let broker = &writer.site.broker;
            if is_deleted {
                let is_final = [("milena.deleted.retention.ms", Some("0"))];
                broker.alter_topic("table", &is_final).await.unwrap();
                broker.delete_topic("table").await.unwrap();
            } else {
                let policy = [("cleanup.policy", Some("delete"))];
                broker.alter_topic("table", &policy).await.unwrap();
            }
            simulation.pass(SETTLE).await;
            assert!(writer.site.objects("snapshots/").is_empty());
        });
    }
}

#[test]
fn a_snapshot_follows_its_log_through_random_faults() {
    for seed in seeds(4) {
        Simulation::run(seed, async |simulation| {
            let mut writer = Writer::new(simulation.clone()).await;
            let mut backup = (writer.site.back_up().await, Table::new());
            for round in 0..12 {
                for _ in 0..simulation.below(30) {
                    let size = choose(&simulation, &[0, 10, 10, 10, 400_000]);
                    let value = (size > 0).then(|| vec![round; size].into());
                    writer.put(&simulation.below(12).to_string(), value).await;
                }
                let site = &mut writer.site;
                match simulation.below(6) {
                    0 => site.restart().await,
                    1 => backup = (site.back_up().await, writer.expected.clone()),
                    2 => {
                        let (host, records) = (format!("machine-{round}"), simulation.below(60));
                        writer.roll_back(&host, &backup, records + 1).await;
                    }
                    3 => {
                        let keys = site.objects("snapshots/").into_keys();
                        for key in keys.filter(|_| simulation.below(3) == 0) {
                            site.store.tamper(&key, None);
                        }
                    }
                    4 => writer.fail_store(choose(&simulation, &[20, 100])),
                    _ => writer.verify().await,
                }
            }
            writer.verify().await;
        });
    }
}
