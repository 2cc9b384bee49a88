//! Tests of compacted replicas that were offline, are new or were truncated. Each replica compacts
//! independently, but all must have the same latest value for each key.

use super::cluster::{config_with, start_three};
use super::reassignment::{admin, create, move_to};
use super::*;
use crate::broker::{BrokerHandle, PartitionHandle};

const SETTINGS: &[(&str, &str)] = &[
    ("log.cleanup.policy", "compact"),
    ("log.roll.ms", "1000"),
    ("log.cleaner.backoff.ms", "1000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("log.cleaner.delete.retention.ms", "1000"),
    ("unclean.leader.election.enable", "true"),
];
/// Longer than the segment roll time, the cleaner backoff and the tombstone retention.
const SETTLE: Duration = Duration::from_secs(3);
/// A key that is written only to give the cleaner work.
const FILLER: &str = "filler";

struct Cluster {
    simulation: Simulation,
    nodes: [Node; 3],
    brokers: [BrokerHandle; 3],
}

impl Cluster {
    async fn with_replicas(simulation: Simulation, replicas: &[i32]) -> Cluster {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let brokers = start_three(&mut nodes, SETTINGS).await;
        create(&admin(&simulation), replicas).await;
        simulation.pass(SETTLE).await;
        Cluster {
            simulation,
            nodes,
            brokers,
        }
    }

    fn partition_on(&self, id: usize) -> PartitionHandle {
        self.brokers[id - 1].partition("letters", 0)
    }

    async fn kill(&mut self, id: usize) {
        self.nodes[id - 1].kill().await;
        self.simulation.pass(SETTLE).await;
    }

    async fn start(&mut self, id: usize) {
        let config = config_with(&format!("broker-{id}"), id, SETTINGS);
        self.brokers[id - 1] = self.nodes[id - 1].start(config).await.unwrap();
        self.simulation.pass(4 * SETTLE).await;
    }

    async fn move_to(&self, replicas: &[i32]) {
        move_to(&self.simulation, &admin(&self.simulation), replicas).await;
        self.simulation.pass(SETTLE).await;
    }

    async fn put(&self, leader: usize, key: &str) {
        let record = ProducerRecord::new("value").key(key);
        self.partition_on(leader).send(record).await.unwrap();
    }

    async fn delete(&self, leader: usize, key: &str) {
        let record = ProducerRecord::tombstone(key);
        self.partition_on(leader).send(record).await.unwrap();
    }

    /// Triggers several rounds of compaction on every running replica.
    async fn compact(&self, leader: usize) {
        for _ in 0..6 {
            self.put(leader, FILLER).await;
            self.simulation.pass(SETTLE).await;
        }
    }

    /// Returns the key of each record that a consumer reads, and whether the record has a value.
    async fn records(&self, leader: usize) -> Vec<(String, bool)> {
        let end = self.partition_on(leader).offsets().await.unwrap().end;
        let mut stream = self.partition_on(leader).stream(Offset::ZERO);
        let mut found = Vec::new();
        loop {
            let record = stream.next().await.unwrap().unwrap();
            let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
            if key != FILLER {
                found.push((key, record.value.is_some()));
            }
            if record.offset + 1 == end {
                return found;
            }
        }
    }
}

#[test]
fn a_new_replica_of_a_compacted_log_has_the_same_log_start_offset() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation, &[1]).await;
        cluster.compact(1).await;
        cluster.move_to(&[2]).await;
        cluster.kill(2).await;
        cluster.start(2).await;
        assert_eq!(
            cluster.partition_on(2).offsets().await.unwrap(),
            Offset(0)..Offset(6)
        );
    });
}

#[test]
fn a_tombstone_is_retained_until_the_offline_replica_has_it() {
    Simulation::run(2, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation, &[1, 2]).await;
        cluster.put(1, "deleted").await;
        cluster.kill(2).await;
        cluster.delete(1, "deleted").await;
        cluster.compact(1).await;
        cluster.start(2).await;
        cluster.compact(1).await;
        assert_eq!(cluster.records(1).await, []);
        cluster.move_to(&[2]).await;
        assert_eq!(cluster.records(2).await, []);
    });
}

#[test]
fn a_former_leader_truncates_to_a_leader_that_copied_a_compacted_log() {
    Simulation::run(3, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation.clone(), &[1, 2]).await;
        cluster.put(1, "committed").await;
        simulation.network().isolate("broker-1");
        tokio::time::timeout(SETTLE, cluster.put(1, "uncommitted"))
            .await
            .unwrap_err();
        cluster.kill(1).await;
        simulation.pass(4 * SETTLE).await;
        simulation.network().heal();
        cluster.compact(2).await;
        cluster.move_to(&[3, 1]).await;
        cluster.start(1).await;
        cluster.move_to(&[1]).await;
        assert_eq!(cluster.records(1).await, [("committed".to_owned(), true)]);
    });
}

#[test]
fn records_appended_after_a_truncation_are_compacted() {
    Simulation::run(4, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation, &[1, 2]).await;
        cluster.put(1, "deleted").await;
        cluster.kill(2).await;
        cluster.compact(1).await;
        cluster.kill(1).await;
        cluster.start(2).await;
        cluster.delete(2, "deleted").await;
        for _ in 0..10 {
            cluster.put(2, FILLER).await;
        }
        cluster.start(1).await;
        cluster.move_to(&[1]).await;
        cluster.compact(1).await;
        assert_eq!(cluster.records(1).await, []);
    });
}
