mod acknowledged;
mod admin_workloads;
mod client;
mod cluster;
mod cluster_defaults;
mod compaction;
mod config_appends;
mod convergence;
mod corruption;
mod data_loss;
mod data_threads;
mod delete_records;
mod deleted_offsets;
mod deletion_hold;
mod disasters;
mod disk_damage;
mod disk_limits;
mod durability;
mod early_expiry;
mod failover;
mod faults;
mod follower_reads;
mod group_workload;
mod handover;
mod healing;
mod health_rule;
#[path = "../../../tests/it/history/mod.rs"]
mod history;
mod isolation;
mod large_groups;
mod large_requests;
mod leftovers;
mod lost_directories;
mod machines;
mod maintenance;
mod membership;
mod mirrors;
mod missing_segments;
mod month;
mod moved_node;
mod nemesis;
mod overload;
mod plan;
mod problems;
mod producers;
mod queue_history;
mod reach;
mod reassignment;
mod rebalancing;
mod registry;
mod replaced_leader;
mod replicas;
mod restarts;
mod role_changes;
mod routing;
mod safe_to_stop;
mod scale;
mod scenario;
mod seeds;
mod share_changes;
mod share_requests;
mod share_restarts;
mod share_state;
mod share_upgrade;
mod share_workload;
mod slowness;
mod snapshots;
mod stale_names;
mod streams_workload;
mod throttling;
mod tier_disasters;
mod tier_site;
mod tiering;
mod topic_churn;
mod transactional_client;
mod transactions;
mod trial;
mod unclean_elections;
mod upgrade;
mod warnings;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;

use self::plan::{Plan, Workload};
use self::seeds::{env_number, seeds, try_seeds};
use super::*;
use crate::broker::ProducerRecord;
use milena_config::ServerConfig;
use milena_wire::model::Offset;

/// The same allocator as in the binary. A trial spends a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn config() -> ServerConfig {
    ServerConfig::embedded(&[("milena.data.threads", "2")]).unwrap()
}

#[test]
fn acknowledged_records_survive_a_kill() {
    Simulation::run(1, async |simulation| {
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        broker.create_topic("letters", 3, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        for number in 0..10 {
            let record = ProducerRecord::new(format!("letter {number}"));
            letters.send(record).await.unwrap();
        }
        node.kill().await;
        let broker = node.start(config()).await.unwrap();
        let read = broker.partition("letters", 0);
        let mut read = read.stream(Offset::ZERO);
        for number in 0..10 {
            let record = read.next().await.unwrap().unwrap();
            assert_eq!(record.value, Some(format!("letter {number}").into()));
        }
        broker.stop().await.unwrap();
    });
}

/// Runs a random workload and returns the final contents of the disk.
fn files_after(seed: u64) -> BTreeMap<PathBuf, Vec<u8>> {
    Simulation::run(seed, async |simulation| {
        let mut node = simulation.node("broker-1");
        for _ in 0..3 {
            let broker = node.start(config()).await.unwrap();
            let topic = format!("topic-{}", simulation.below(5));
            // The topic may already exist.
            let _ = broker.create_topic(&topic, 4, &[]).await;
            for _ in 0..simulation.below(200) {
                let partition = i32::try_from(simulation.below(4)).unwrap();
                let partition = broker.partition(&topic, partition);
                let record = ProducerRecord::new(simulation.number().to_string());
                partition.send(record).await.unwrap();
                simulation
                    .pass(Duration::from_millis(simulation.below(3000)))
                    .await;
            }
            match simulation.below(3) {
                0 => node.kill().await,
                1 => node.lose_power().await,
                _ => broker.stop().await.unwrap(),
            }
        }
        node.files()
    })
}

#[test]
fn the_same_seed_gives_the_same_bytes() {
    for seed in 0..10 {
        let first = files_after(seed);
        let again = files_after(seed);
        let differs = first
            .iter()
            .find(|(path, bytes)| again.get(*path) != Some(bytes));
        assert_eq!(differs.map(|(path, _)| path), None, "seed {seed}");
        assert_eq!(first.len(), again.len(), "seed {seed}");
    }
    assert_ne!(files_after(1), files_after(2));
}

/// The simulated duration of a single-broker trial in a plain `cargo test`.
const MINUTES: u64 = 10;
/// The simulated duration of a cluster trial, which costs more CPU.
const CLUSTER_MINUTES: u64 = 2;

/// If `RUST_LOG` is set, prints the log of the first run, with the simulated time and the node.
fn init_logging(simulation: &Simulation) {
    if std::env::var_os("RUST_LOG").is_none() {
        return;
    }
    let clock = simulation.clock;
    let mut logger = env_logger::builder();
    logger.format(move |line, record| {
        let node = node::CURRENT_NODE
            .try_with(String::clone)
            .unwrap_or_default();
        let seconds = Duration::from_millis(clock.now().0).as_secs_f64();
        if std::thread::panicking() {
            // Every actor reports its end while a failed trial unwinds.
            return Ok(());
        }
        writeln!(line, "{seconds:.3} {node:8} {}", record.args())
    });
    // Another trial may have installed the logger already.
    let _ = logger.is_test(true).try_init();
}

#[test]
fn a_broker_keeps_acknowledged_records_under_faults() {
    try_seeds(Plan::for_single_broker, 2, MINUTES);
}

#[test]
fn journaled_records_survive_power_losses() {
    try_seeds(Plan::for_journal, 3, 1);
}

#[test]
fn a_cluster_keeps_acknowledged_records_under_faults() {
    try_seeds(Plan::for_cluster, 4, CLUSTER_MINUTES);
}

#[test]
fn a_cluster_heals_damaged_disks() {
    try_seeds(Plan::for_damage, 2, CLUSTER_MINUTES);
}

#[test]
fn a_slow_cluster_makes_progress_under_faults() {
    try_seeds(Plan::for_slow_cluster, 2, CLUSTER_MINUTES);
}

#[test]
fn a_share_group_keeps_queue_semantics_under_faults() {
    let plan = |simulation: &Simulation| Plan::for_cluster(simulation).with(Workload::ShareGroup);
    try_seeds(plan, 2, CLUSTER_MINUTES);
}

#[test]
fn a_trial_is_deterministic() {
    let seed = env_number("MILENA_SEED_FROM", 3);
    let single: trial::DrawPlan = Plan::for_single_broker;
    for (plan, minutes) in [(single, MINUTES), (Plan::for_cluster, CLUSTER_MINUTES)] {
        let run = || trial::run(seed, plan, env_number("MILENA_MINUTES", minutes));
        let first = run();
        let again = run();
        assert_eq!(first.operations, again.operations);
        for (first, again) in first.files.iter().zip(&again.files) {
            let differs = first
                .iter()
                .find(|(path, bytes)| again.get(*path) != Some(bytes));
            assert_eq!(differs.map(|(path, _)| path), None);
        }
        assert_eq!(first.network, again.network);
    }
}

#[test]
fn a_broker_with_a_full_disk_rejects_writes_until_space_is_freed() {
    Simulation::run(5, async |simulation| {
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        node.limit_space(Some(100_000));
        let mut stored = 0;
        while letters.send("x".repeat(10_000)).await.is_ok() {
            stored += 1;
        }
        assert!((1..=10).contains(&stored), "{stored}");
        node.repair_disk();
        simulation.pass(Duration::from_secs(60)).await;
        letters.send("after that").await.unwrap();
        let kept = letters.offsets().await.unwrap();
        assert_eq!(kept.end, Offset(stored + 1));
        broker.stop().await.unwrap();
    });
}

#[test]
fn killing_one_broker_does_not_affect_another() {
    Simulation::run(6, async |simulation| {
        let mut nodes = ["broker-1", "broker-2"].map(|name| simulation.node(name));
        let mut brokers = Vec::new();
        for node in &mut nodes {
            let broker = node.start(config()).await.unwrap();
            broker.create_topic("letters", 1, &[]).await.unwrap();
            brokers.push(broker);
        }
        nodes[0].kill().await;
        let [dead, alive] = [0, 1].map(|broker| brokers[broker].partition("letters", 0));
        assert!(dead.send("dear Milena").await.is_err());
        assert_eq!(alive.send("dear Milena").await.unwrap(), Offset::ZERO);
    });
}

#[test]
fn a_paused_broker_responds_only_after_it_is_resumed() {
    Simulation::run(1, async |simulation| {
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        node.pause();
        let mut sent = std::pin::pin!(letters.send("dear Milena"));
        let early = tokio::time::timeout(Duration::from_secs(5), &mut sent).await;
        assert!(early.is_err(), "{early:?}");
        node.resume();
        assert_eq!(sent.await.unwrap(), Offset::ZERO);
    });
}

#[test]
fn a_topic_recreated_since_the_last_snapshot_keeps_its_records_across_a_restart() {
    Simulation::run(8, async |simulation| {
        let settings = [("metadata.log.max.record.bytes.between.snapshots", "3000")];
        let config = || ServerConfig::embedded(&settings).unwrap();
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        broker.partition("letters", 0).send("old").await.unwrap();
        let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|end| end == "snapshot");
        for number in 0.. {
            if node.files().keys().any(is_snapshot) {
                break;
            }
            let name = format!("other-{number}");
            broker.create_topic(&name, 1, &[]).await.unwrap();
        }
        broker.delete_topic("letters").await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        letters.send("new").await.unwrap();
        letters.send("newer").await.unwrap();
        broker.stop().await.unwrap();
        let broker = node.start(config()).await.unwrap();
        let kept = broker.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(kept, Offset::ZERO..Offset(2));
    });
}
