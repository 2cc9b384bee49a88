//! A node returns under its name on another machine, while its former address drops all packets.

use super::scenario::{Scenario, VOTERS, host, node_config};
use super::transactions::{TOPIC, TransactionWorkload};
use crate::simulation::Simulation;
use milena_config::ServerConfig;

fn config_on(machine: &str, id: i32) -> ServerConfig {
    let advertised = format!("PLAINTEXT://{0}:9092,CONTROLLER://{0}:9093", host(id));
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("advertised.listeners", &advertised),
        ("leader.imbalance.check.interval.seconds", "1"),
    ];
    node_config(machine, id, &settings)
}

#[test]
fn transactions_continue_once_a_moved_node_is_in_sync() {
    for moved in [1, 2, 3] {
        Simulation::run(1, async |simulation| {
            let mut scenario = Scenario::new(&simulation, "broker");
            scenario.start(|id| config_on(&host(id), id)).await;
            let workload =
                TransactionWorkload::begin(&simulation, scenario.broker(1), &[true; 3], 50).await;
            scenario.pass_seconds(15).await;
            scenario.node(moved).move_to("other-machine").await;
            let network = simulation.network();
            // Only the connections between the nodes are of interest.
            for client in network.host_names() {
                if !client.starts_with("broker-") {
                    network.reset(&client, &host(moved));
                }
            }
            scenario
                .restart(moved, config_on("other-machine", moved))
                .await;
            scenario.wait_for_full_isr(TOPIC).await;
            for period in 0..5 {
                let before = workload.committed();
                scenario.pass_seconds(8).await;
                assert!(
                    workload.committed() > before,
                    "node {moved}, period {period}"
                );
            }
            workload.end().await;
        });
    }
}
