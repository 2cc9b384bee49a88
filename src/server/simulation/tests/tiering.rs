//! Trials with tiered topics, on an object store that delays, fails and repeats requests.
//!
//! The usual workloads and checks apply unchanged, because clients must see one log. This module
//! adds the store's faults, consumers of cold records, and a check that the tier was used.

use std::collections::BTreeMap;
use std::time::Duration;

use super::machines::Machines;
use super::plan::{Plan, choose};
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::seeds::try_seeds;
use super::snapshots::stored_table;
use super::trial::{PARTITIONS, ReadMode, Trial, UNCLEAN_TOPIC, consume};
use super::{CLUSTER_MINUTES, transactions};
use crate::broker::BrokerHandle;
use crate::simulation::Simulation;
use milena_tier::StoreFaults;

/// The trial's store replaces the directory.
pub(super) const BROKER_SETTINGS: &[(&str, &str)] = &[
    ("remote.log.storage.system.enable", "true"),
    ("milena.tier.directory", "/tier"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("log.initial.task.delay.ms", "0"),
    ("milena.tier.delete.delay.ms", "0"),
    ("milena.tier.snapshot.interval.ms", "5000"),
];

/// A record is cold about 20 seconds after it was written.
pub(super) const TOPIC_SETTINGS: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "1000"),
    ("segment.ms", "5000"),
];

const TIERED_TOPICS: [&str; 5] = [
    "kept",
    "passing",
    "trimmed",
    UNCLEAN_TOPIC,
    transactions::TOPIC,
];

/// How long uploads and deletions may take to catch up after the last fault.
const CATCH_UP_SECONDS: u32 = 120;

/// Enables tiering for the topics of a trial that are not compacted.
pub(super) async fn enable_tiering(broker: &BrokerHandle) {
    let settings = TOPIC_SETTINGS.map(|(key, value)| (key, Some(value)));
    for name in TIERED_TOPICS {
        if broker.image().topic(name).is_some() {
            broker.alter_topic(name, &settings).await.unwrap();
        }
    }
}

/// Repeatedly reads a partition of `kept` from offset 0, across the border of the tier.
pub(super) async fn reread(trial: &Trial) {
    while trial.is_running() {
        trial.sleep_random_while_running(20_000).await;
        let partition = trial.simulation.below(PARTITIONS as u64) as i32;
        consume(trial, "rereader", partition, ReadMode::CatchUp).await;
    }
}

/// Waits until the snapshots of `latest` have the values of its logs.
pub(super) async fn check_snapshots(trial: &Trial, values: &BTreeMap<u64, u64>) {
    let Some(store) = &trial.plan.store else {
        return;
    };
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
    let mut stored = BTreeMap::new();
    for _ in 0..CATCH_UP_SECONDS {
        stored.clear();
        for index in 0..PARTITIONS {
            let table = stored_table(store, trial.topics.latest.id, index).await;
            let records = table.into_iter().flatten();
            stored.extend(records.map(|(key, value)| (number(&key), number(&value))));
        }
        if stored == *values {
            return;
        }
        trial.simulation.pass(Duration::from_secs(1)).await;
    }
    panic!("the snapshots have {stored:?}, and the logs {values:?}");
}

impl Machines {
    /// Replaces the faults of the store with random ones, if the trial has a store.
    pub(super) fn draw_store_faults(&self) {
        let Some(store) = &self.plan.store else {
            return;
        };
        let simulation = &self.simulation;
        let faults = StoreFaults {
            delay_max: Duration::from_millis(choose(simulation, &[20, 20, 300, 3000])),
            fail_percent: choose(simulation, &[0, 0, 10, 30, 100]),
            lost_response_percent: choose(simulation, &[0, 0, 20]),
            repeat_percent: choose(simulation, &[0, 50]),
            corrupt_percent: choose(simulation, &[0, 0, 10]),
            read_only: simulation.below(10) == 0,
            full: simulation.below(10) == 0,
            keeps_objects: simulation.below(10) == 0,
        };
        log::info!("{faults:?}");
        store.set_faults(faults);
    }

    pub(super) fn repair_store(&self) {
        if let Some(store) = &self.plan.store {
            store.set_faults(StoreFaults::default());
        }
    }

    /// Waits until the first records of `kept` exist only in the tier, so that the final checks
    /// read them from there, and until the objects of deleted topics are removed.
    pub(super) async fn wait_for_tier(&self) {
        for _ in 0..CATCH_UP_SECONDS {
            if self.first_local_segment().is_none()
                && self.first().image().remote_deletions.is_empty()
            {
                return;
            }
            self.simulation.pass(Duration::from_secs(1)).await;
        }
        panic!(
            "tiering is stuck: local segment {:?}, pending deletions {:?}",
            self.first_local_segment(),
            self.first().image().remote_deletions
        );
    }

    /// Describes a replica of `kept` that still has the segment at offset 0.
    fn first_local_segment(&self) -> Option<String> {
        let image = self.first().image();
        let partitions = &image.topic("kept").unwrap().partitions;
        self.machines.iter().find_map(|machine| {
            let files = machine.node.files();
            partitions
                .iter()
                .zip(0..)
                .filter(|(it, _)| it.replicas.iter().any(|id| id.0 as usize == machine.id))
                .map(|(_, index)| format!("kept-{index}/{:020}.log", 0))
                .find(|name| files.keys().any(|path| path.ends_with(name)))
                .map(|name| format!("{name} on node {}", machine.id))
        })
    }
}

#[test]
fn tiered_records_survive_faults_on_one_broker() {
    try_seeds(|it| Plan::for_single_broker(it).tiered(it), 1, 3);
}

#[test]
fn tiered_records_survive_faults_in_a_cluster() {
    try_seeds(|it| Plan::for_cluster(it).tiered(it), 3, CLUSTER_MINUTES);
}

#[test]
fn every_broker_reports_the_time_of_its_backup() {
    const METRIC: &str = "milena_tier_backup_timestamp_seconds ";
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("remote.log.storage.system.enable", "true"),
            ("milena.tier.directory", "/tier"),
            ("milena.tier.backup.interval.ms", "1000"),
        ];
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        let started = simulation.now().0 / 1000;
        simulation.pass(Duration::from_secs(10)).await;
        for id in BROKERS {
            let (_, text) = scenario.get(id, "/metrics").await;
            let time = text.lines().find_map(|line| line.strip_prefix(METRIC));
            assert!(time.unwrap().parse::<i64>().unwrap() > started);
        }
    });
}
