//! Checks that the heap of a simulated cluster does not grow with time. This is a separate binary
//! with a single test, because it counts the allocations of the whole process.

#[path = "../benches/counting/mod.rs"]
mod counting;

use std::time::Duration;

use milena::broker::BrokerHandle;
use milena::config::ServerConfig;
use milena::simulation::{Node, Simulation};

/// Longer than the timeouts that react to a failure.
const SETTLING_SECONDS: u64 = 90;
/// A channel allocates its second block for the 32nd message, and then reuses the two. The periodic
/// health check takes this long to send as many.
const CHANNEL_CYCLE_SECONDS: u64 = 330;
const MEASURED_SECONDS: u64 = CHANNEL_CYCLE_SECONDS;
/// Less than 100 bytes for each heartbeat of one node.
const GROWTH_BYTES_MAX: usize = 10_000;

async fn start(node: &mut Node, id: u8) -> BrokerHandle {
    let host = node.name();
    let listeners = format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093");
    let voters = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";
    let config = ServerConfig::of(&[
        ("node.id", &id.to_string()),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", voters),
        ("listeners", &listeners),
        ("default.replication.factor", "3"),
    ]);
    let started = node.start(config.expect("a valid configuration")).await;
    started.expect("the node starts")
}

/// Returns the smallest heap of the next 30 seconds, which leaves out requests in flight.
async fn settled_heap(simulation: &Simulation) -> usize {
    let mut smallest = usize::MAX;
    for _ in 0..300 {
        simulation.pass(Duration::from_millis(100)).await;
        smallest = smallest.min(counting::live_bytes());
    }
    smallest
}

async fn assert_steady(simulation: &Simulation, state: &str) {
    simulation.pass(Duration::from_secs(SETTLING_SECONDS)).await;
    let before = settled_heap(simulation).await;
    simulation.pass(Duration::from_secs(MEASURED_SECONDS)).await;
    let after = settled_heap(simulation).await;
    assert!(
        after <= before + GROWTH_BYTES_MAX,
        "the heap grew from {before} to {after} bytes {state}"
    );
}

#[test]
fn the_heap_of_an_idle_cluster_does_not_grow() {
    Simulation::run(1, async |simulation| {
        let [mut one, mut two, mut three] =
            ["broker-1", "broker-2", "broker-3"].map(|name| simulation.node(name));
        let brokers = tokio::join!(start(&mut one, 1), start(&mut two, 2), start(&mut three, 3));
        brokers.0.create_topic("letters", 3, &[]).await.unwrap();
        let cycle = Duration::from_secs(CHANNEL_CYCLE_SECONDS);
        simulation.pass(cycle).await;
        assert_steady(&simulation, "in a healthy cluster").await;
        three.kill().await;
        assert_steady(&simulation, "while a node was down").await;
        simulation.network().isolate("broker-2");
        assert_steady(&simulation, "without a quorum").await;
    });
}
