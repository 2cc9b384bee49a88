//! Tests of a lagging replica that catches up under a replication throttle.

use super::admin_workloads::set_for_all_brokers;
use super::client::{Client, Topic};
use super::cluster::{config_with, start_three};
use super::delete_records::delete_before;
use super::*;
use crate::broker::BrokerHandle;

/// A fetch response has room for one batch.
const SETTINGS: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("replica.fetch.max.bytes", "11000"),
    ("replica.fetch.response.max.bytes", "11000"),
];
const PARTITIONS: i32 = 20;
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// Sets a throttle, writes 2 MB while broker 3 is down, and restarts broker 3.
async fn restart_lagging_broker(
    simulation: &Simulation,
    key: &str,
    rate: u64,
) -> ([Node; 3], [BrokerHandle; 3]) {
    let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
    let [one, two, _three] = start_three(&mut nodes, SETTINGS).await;
    let all = [
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    one.create_topic("letters", PARTITIONS, &all).await.unwrap();
    set_for_all_brokers(simulation, key, rate).await;
    nodes[2].kill().await;
    simulation.pass(Duration::from_secs(5)).await;
    for partition in (0..PARTITIONS).cycle().take(200) {
        let leader = one.image().topic("letters").unwrap().partitions[partition as usize].leader;
        let letters = [&one, &two][leader.0 as usize - 1].partition("letters", partition);
        letters.send("x".repeat(10_000)).await.unwrap();
    }
    let three = nodes[2].start(config_with("broker-3", 3, SETTINGS)).await;
    (nodes, [one, two, three.unwrap()])
}

async fn is_in_sync_after(simulation: &Simulation, broker: &BrokerHandle, seconds: u64) -> bool {
    simulation.pass(Duration::from_secs(seconds)).await;
    let image = broker.image();
    image
        .topic("letters")
        .unwrap()
        .partitions
        .iter()
        .all(|partition| partition.isr.len() == 3)
}

#[test]
fn leaders_reach_their_throttle_rate_even_with_small_fetch_responses() {
    Simulation::run(1, async |simulation| {
        // Each leader has 1 MB to send, and has just sent 1 MB to the other leader.
        let (_nodes, brokers) = restart_lagging_broker(&simulation, LEADER_RATE, 100_000).await;
        assert!(!is_in_sync_after(&simulation, &brokers[0], 14).await);
        assert!(is_in_sync_after(&simulation, &brokers[0], 14).await);
    });
}

#[test]
fn a_follower_speeds_up_as_soon_as_its_throttle_is_raised() {
    Simulation::run(2, async |simulation| {
        let (_nodes, brokers) = restart_lagging_broker(&simulation, FOLLOWER_RATE, 10).await;
        assert!(!is_in_sync_after(&simulation, &brokers[0], 30).await);
        set_for_all_brokers(&simulation, FOLLOWER_RATE, 1 << 30).await;
        assert!(is_in_sync_after(&simulation, &brokers[0], 5).await);
    });
}

#[test]
fn a_lagging_follower_serves_no_consumers_and_does_not_block_delete_records_once_dead() {
    Simulation::run(3, async |simulation| {
        let (mut nodes, brokers) = restart_lagging_broker(&simulation, LEADER_RATE, 10).await;
        assert!(!is_in_sync_after(&simulation, &brokers[0], 5).await);
        let name = "letters";
        let id = brokers[0].image().topic("letters").unwrap().id;
        let near = Client::of(&simulation, "near", "broker-3", 9092);
        let fetched = near.fetch(Topic { name, id }, 0, 0, Duration::ZERO).await;
        assert_eq!(fetched.unwrap().error_code, 6);
        nodes[2].kill().await;
        simulation.pass(Duration::from_secs(3)).await;
        let client = Client::new(&simulation, "trimmer", 3);
        assert_eq!(delete_before(&client, (name, 0), 5).await, Ok((0, 5)));
    });
}
