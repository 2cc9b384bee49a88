//! One simulated broker with an object store, for the scenarios of the tier.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::broker::{AppendError, BrokerHandle, PartitionHandle};
use milena_metadata::PartitionImage;
use milena_tier::SeededStore;
use milena_wire::model::RemoteLog;

pub(super) const BROKER_SETTINGS: &[(&str, &str)] = &[
    ("log.dirs", "/data"),
    ("remote.log.storage.system.enable", "true"),
    ("milena.tier.directory", "/tier"),
    ("milena.tier.delete.delay.ms", "0"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "1000"),
    ("log.message.timestamp.after.max.ms", "9223372036854775807"),
    ("milena.tier.snapshot.interval.ms", "2000"),
    ("log.cleaner.backoff.ms", "1000"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("auto.leader.rebalance.enable", "false"),
    ("min.insync.replicas", "1"),
];
pub(super) const TOPIC_SETTINGS: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "4000"),
    ("segment.ms", "1000"),
];
pub(super) const SETTLE: Duration = Duration::from_secs(30);

pub(super) type Files = BTreeMap<PathBuf, Vec<u8>>;

/// One broker with the tiered topic `letters`.
pub(super) struct Site {
    pub(super) simulation: Simulation,
    pub(super) store: SeededStore,
    pub(super) node: Node,
    pub(super) broker: BrokerHandle,
}

impl Site {
    pub(super) async fn new(simulation: Simulation) -> Site {
        init_logging(&simulation);
        let site = Site::of(
            &simulation,
            &SeededStore::new(1),
            ("first", &Files::new()),
            &[],
        )
        .await;
        site.broker
            .create_topic("letters", 1, &TOPIC_SETTINGS)
            .await
            .unwrap();
        site
    }

    /// Starts a new machine with these files.
    pub(super) async fn of(
        simulation: &Simulation,
        store: &SeededStore,
        (host, files): (&str, &Files),
        more: &[(&str, &str)],
    ) -> Site {
        let mut node = simulation.node(host);
        node.object_store = Some(Arc::new(store.clone()));
        for (path, bytes) in files {
            node.write_file(path, bytes);
        }
        let config = ServerConfig::of(&[BROKER_SETTINGS, more].concat()).unwrap();
        Site {
            simulation: simulation.clone(),
            store: store.clone(),
            broker: node.start(config).await.unwrap(),
            node,
        }
    }

    pub(super) async fn restart(&mut self) {
        self.restart_with(&[]).await;
    }

    pub(super) async fn restart_with(&mut self, more: &[(&str, &str)]) {
        self.node.kill().await;
        let config = ServerConfig::of(&[BROKER_SETTINGS, more].concat()).unwrap();
        self.broker = self.node.start(config).await.unwrap();
    }

    /// Returns a copy of the stopped broker's disk.
    pub(super) async fn back_up(&mut self) -> Files {
        self.node.kill().await;
        let files = self.node.files();
        self.restart().await;
        files
    }

    pub(super) fn letters(&self) -> PartitionHandle {
        self.broker.partition("letters", 0)
    }

    pub(super) fn remote(&self) -> RemoteLog {
        partition_of(&self.broker)
            .remote()
            .copied()
            .unwrap_or_default()
    }

    pub(super) async fn write(&self, offsets: Range<i64>) {
        write(&self.simulation, &self.letters(), offsets).await;
    }

    /// Writes a record as soon as the leader has finished waiting for the store.
    pub(super) async fn send_once_led(&self, value: String) -> Offset {
        for _ in 0..10 * SETTLE.as_secs() {
            match self.letters().send(value.clone()).await {
                Err(AppendError::NotHere(..)) => {}
                result => return result.unwrap(),
            }
            self.simulation.pass(Duration::from_millis(100)).await;
        }
        panic!("the leader accepts no writes");
    }

    pub(super) async fn write_and_upload(&self, offsets: Range<i64>) {
        self.write(offsets.clone()).await;
        self.simulation.pass(SETTLE).await;
        assert_eq!(self.remote().end, Offset(offsets.end));
    }

    /// Returns the objects whose keys contain `part`.
    pub(super) fn objects(&self, part: &str) -> BTreeMap<String, Bytes> {
        let mut objects = self.store.objects();
        objects.retain(|key, _| key.contains(part));
        objects
    }

    pub(super) fn has_local_segment(&self, base_offset: i64) -> bool {
        let path = format!("/data/letters-0/{base_offset:020}.log");
        self.node.files().contains_key(Path::new(&path))
    }
}

pub(super) fn partition_of(broker: &BrokerHandle) -> PartitionImage {
    broker.image().topic("letters").unwrap().partitions[0].clone()
}

/// Writes each offset as the value of its record, in several segments.
pub(super) async fn write(simulation: &Simulation, letters: &PartitionHandle, offsets: Range<i64>) {
    for offset in offsets {
        assert_eq!(
            letters.send(offset.to_string()).await.unwrap(),
            Offset(offset)
        );
        simulation.pass(Duration::from_millis(300)).await;
    }
}

pub(super) async fn read(letters: &PartitionHandle) -> Vec<String> {
    let offsets = letters.offsets().await.unwrap();
    let mut records = letters.stream(offsets.start);
    let mut values = Vec::new();
    for offset in offsets.start.0..offsets.end.0 {
        let record = records.next().await.unwrap().unwrap();
        assert_eq!(record.offset, Offset(offset));
        values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
    }
    values
}
