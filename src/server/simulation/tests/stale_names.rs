//! Names resolve to the wrong nodes for a few seconds, as after Kubernetes has replaced pods.

use std::time::Duration;

use tokio::task::spawn_local;

use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config, voter_config};
use super::transactions::TransactionWorkload;
use crate::simulation::Simulation;
use milena_config::ServerConfig;

const STALE_TIME: Duration = Duration::from_secs(5);

/// The machine that has the former address of node `id`.
fn next_host(id: i32) -> String {
    host(id % 3 + 1)
}

/// Makes `{prefix}-N` resolve to `actual(N)` for [`STALE_TIME`], and to `broker-N` afterwards.
fn misdirect_briefly(simulation: &Simulation, prefix: &'static str, actual: fn(i32) -> String) {
    point_names(simulation, prefix, actual);
    let simulation = simulation.clone();
    spawn_local(async move {
        simulation.pass(STALE_TIME).await;
        point_names(&simulation, prefix, host);
    });
}

fn point_names(simulation: &Simulation, prefix: &str, actual: fn(i32) -> String) {
    for id in BROKERS {
        let name = format!("{prefix}-{id}");
        simulation.network().misdirect(&name, &actual(id));
    }
}

fn reset_connections(simulation: &Simulation) {
    for id in BROKERS {
        simulation.network().reset(&host(id), &next_host(id));
    }
}

/// Brokers reach each other as `peer-N`, so that those names can be stale while controllers and
/// clients are unaffected.
fn with_peer_names(id: i32, replication_factor: &str) -> ServerConfig {
    let host = host(id);
    let listeners =
        format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093,INTERNAL://{host}:9094");
    let advertised = format!("PLAINTEXT://{host}:9092,INTERNAL://peer-{id}:9094");
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT";
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("listeners", &listeners),
        ("advertised.listeners", &advertised),
        ("listener.security.protocol.map", protocols),
        ("inter.broker.listener.name", "INTERNAL"),
        ("default.replication.factor", replication_factor),
        ("offsets.topic.replication.factor", replication_factor),
        (
            "transaction.state.log.replication.factor",
            replication_factor,
        ),
    ];
    node_config(&host, id, &settings)
}

#[test]
fn voters_that_restart_while_all_names_are_stale_wait() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        misdirect_briefly(&simulation, "broker", next_host);
        scenario.start(voter_config).await;
        simulation.pass(STALE_TIME).await;
        scenario.wait_for_full_isr("letters").await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn voters_whose_names_lead_to_another_cluster_wait() {
    Simulation::run(2, async |simulation| {
        let voters = VOTERS.replace("broker", "other");
        let settings = [("controller.quorum.voters", voters.as_str())];
        let mut other = Scenario::new(&simulation, "other");
        other
            .start(|id| node_config(&format!("other-{id}"), id, &settings))
            .await;
        let mut scenario = Scenario::with_topic(&simulation).await;
        misdirect_briefly(&simulation, "broker", |id| format!("other-{id}"));
        scenario.start(voter_config).await;
        scenario.wait_for_full_isr("letters").await;
        scenario.assert_writable("letters").await;
        assert!(other.broker(1).list_topics().is_empty());
    });
}

#[test]
fn new_nodes_form_one_cluster_although_all_names_are_stale_at_first() {
    let servers = "broker-1:9093,broker-2:9093,broker-3:9093";
    let discoveries = [
        ("controller.quorum.voters", VOTERS),
        ("controller.quorum.bootstrap.servers", servers),
    ];
    for discovery in discoveries {
        Simulation::run(3, async |simulation| {
            let mut scenario = Scenario::new(&simulation, "broker");
            misdirect_briefly(&simulation, "broker", next_host);
            scenario
                .start(|id| node_config(&host(id), id, &[discovery]))
                .await;
            scenario.create_topic("letters").await;
            scenario.assert_writable("letters").await;
        });
    }
}

#[test]
fn running_nodes_drop_controller_connections_that_reached_the_wrong_node() {
    Simulation::run(4, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        misdirect_briefly(&simulation, "broker", next_host);
        reset_connections(&simulation);
        scenario.pass_seconds(10).await;
        for id in BROKERS {
            let name = format!("created-by-{id}");
            let broker = scenario.broker(id);
            broker.create_topic(&name, 1, &[]).await.unwrap();
        }
        scenario.wait_for_full_isr("letters").await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn a_broker_forgets_a_controller_address_that_it_learned_through_a_stale_name() {
    Simulation::run(5, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        // The active controller responds under the name of another one.
        let active = scenario.active_controller().await;
        let bootstrap = format!("{}:9093", next_host(active));
        let settings = [
            ("process.roles", "broker"),
            ("listeners", "PLAINTEXT://broker-4:9092"),
            ("controller.quorum.bootstrap.servers", &bootstrap),
        ];
        let network = simulation.network();
        network.misdirect(&next_host(active), &host(active));
        let mut node = simulation.node("broker-4");
        let broker = node
            .start(node_config("broker-4", 4, &settings))
            .await
            .unwrap();
        network.restore_names();
        network.reset("broker-4", &host(active));
        scenario.pass_seconds(15).await;
        broker.create_topic("more", 1, &[]).await.unwrap();
        assert_eq!(scenario.broker(1).image().alive_brokers().count(), 4);
    });
}

#[test]
fn replica_fetchers_drop_connections_that_reached_the_wrong_broker() {
    Simulation::run(6, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start(|id| with_peer_names(id, "3")).await;
        misdirect_briefly(&simulation, "peer", next_host);
        scenario.create_topic("letters").await;
        scenario.pass_seconds(7).await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn transactions_commit_after_markers_and_verifications_reached_the_wrong_broker() {
    Simulation::run(7, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start(|id| with_peer_names(id, "1")).await;
        misdirect_briefly(&simulation, "peer", next_host);
        let workload =
            TransactionWorkload::begin(&simulation, scenario.broker(1), &[true, false], 500).await;
        // A transaction takes about two seconds, and the workload aborts some at random.
        scenario.pass_seconds(30).await;
        let committed = tokio::time::timeout(Duration::from_secs(60), workload.end()).await;
        assert!(committed.expect("the transactions end") > 5);
    });
}
