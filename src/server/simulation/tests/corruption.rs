//! Tests the repair of a replica with flipped bits from the intact copies on other brokers.

use std::time::Duration;

use super::replicas::{config_of, logs};
use super::*;
use crate::broker::BrokerHandle;
use crate::simulation::Node;

const LOG: &str = "letters-0/00000000000000000000.log";

/// Starts three brokers and creates a topic with one partition, replicated to all of them.
async fn three(simulation: &Simulation) -> ([Node; 3], [BrokerHandle; 3]) {
    let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
    let [one, two, three] = &mut nodes;
    let started = tokio::join!(
        one.start(config_of(1)),
        two.start(config_of(2)),
        three.start(config_of(3)),
    );
    let brokers = [started.0, started.1, started.2].map(Result::unwrap);
    brokers[0]
        .create_topic("letters", 1, &[("segment.bytes", "1048576")])
        .await
        .unwrap();
    simulation.pass(Duration::from_secs(2)).await;
    (nodes, brokers)
}

fn leader(broker: &BrokerHandle) -> (usize, usize) {
    let image = broker.image();
    let partition = image
        .topic("letters")
        .unwrap()
        .partition(0)
        .unwrap()
        .clone();
    (
        usize::try_from(partition.leader.0).unwrap() - 1,
        partition.isr.len(),
    )
}

async fn write(broker: &BrokerHandle, text: &str) {
    let letters = broker.partition("letters", 0);
    for number in 0..5 {
        letters
            .send(format!("{text} {number}").as_str())
            .await
            .unwrap();
    }
}

fn flip(node: &Node, text: &str) {
    let files = node.files();
    let (path, bytes) = files.iter().find(|(path, _)| path.ends_with(LOG)).unwrap();
    let at = bytes
        .windows(text.len())
        .position(|found| found == text.as_bytes());
    node.flip_bit(path, at.unwrap());
}

#[test]
fn a_follower_catches_up_although_a_batch_is_corrupt_on_the_leader() {
    Simulation::run(1, async |simulation| {
        let (mut nodes, brokers) = three(&simulation).await;
        write(&brokers[leader(&brokers[0]).0], "first").await;
        let offline = (leader(&brokers[0]).0 + 1) % 3;
        nodes[offline].kill().await;
        simulation.pass(Duration::from_secs(15)).await;
        let online = (offline + 1) % 3;
        let (leader_index, _) = leader(&brokers[online]);
        write(&brokers[leader_index], "second").await;
        let intact = logs(&nodes[leader_index]);
        flip(&nodes[leader_index], "second 3");
        assert_ne!(logs(&nodes[leader_index]), intact);

        let restarted = nodes[offline].start(config_of(offline + 1)).await.unwrap();
        simulation.pass(Duration::from_secs(60)).await;
        assert_eq!(leader(&restarted).1, 3, "the ISR is not complete");
        for node in &nodes {
            assert_eq!(logs(node), intact);
        }
    });
}

#[test]
fn a_follower_repairs_a_corrupt_batch_from_the_leader() {
    Simulation::run(2, async |simulation| {
        let (nodes, brokers) = three(&simulation).await;
        let (leader_index, _) = leader(&brokers[0]);
        let letters = brokers[leader_index].partition("letters", 0);
        // The scrubber only reads closed segments.
        for number in 0..5 {
            let text = format!("{number}").repeat(300_000);
            letters.send(text.as_str()).await.unwrap();
        }
        simulation.pass(Duration::from_secs(2)).await;
        let intact = logs(&nodes[leader_index]);
        let follower = &nodes[(leader_index + 1) % 3];
        flip(follower, "0000");
        assert_ne!(logs(follower), intact);
        simulation.pass(Duration::from_secs(400)).await;
        assert_eq!(logs(follower), intact);
    });
}
