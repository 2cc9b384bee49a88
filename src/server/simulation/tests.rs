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
mod pipelining;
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
mod share_delays;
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
mod undelete;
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

/// The simulated duration of a single-broker trial unless `MILENA_MINUTES` is set.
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
fn a_grown_cluster_survives_replaced_disks() {
    try_seeds(Plan::for_replaced_disks, 2, CLUSTER_MINUTES);
}

#[test]
fn a_slow_cluster_makes_progress_under_faults() {
    try_seeds(Plan::for_slow_cluster, 2, CLUSTER_MINUTES);
}

/// With this seed, a member's session expires while the records of another's join are appended.
#[test]
fn a_timeout_during_an_append_does_not_overwrite_its_records() {
    trial::run(723_839_198_394, Plan::for_slow_cluster, CLUSTER_MINUTES);
}

#[test]
fn a_share_group_keeps_queue_semantics_under_faults() {
    let plan = |simulation: &Simulation| Plan::for_cluster(simulation).with(Workload::ShareGroup);
    try_seeds(plan, 2, CLUSTER_MINUTES);
}

#[test]
fn restored_topics_have_their_records_under_faults() {
    let plan = |simulation: &Simulation| {
        let plan = match simulation.below(6) {
            0 => Plan::for_single_broker(simulation).with_only(Workload::TopicChurn),
            _ => Plan::for_cluster(simulation).with(Workload::TopicChurn),
        };
        if simulation.below(4) == 0 {
            plan.tiered(simulation)
        } else {
            plan
        }
    };
    try_seeds(plan, 2, 1);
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
