//! Tests a program against a broker that is killed at a random moment, in simulated time.
//!
//! `cargo run --features simulation --example simulation`

use std::time::Duration;

use milena::broker::{AppendError, BrokerHandle, ProducerRecord};
use milena::config::ServerConfig;
use milena::model::Offset;
use milena::simulation::Simulation;

/// The code under test. A letter that it has acknowledged must survive a broker crash.
async fn post(broker: &BrokerHandle, letter: &str) -> Result<Offset, AppendError> {
    let letters = broker.partition("letters", 0);
    letters.send(ProducerRecord::new(letter)).await
}

fn main() {
    // Each seed gives different delays and a different time of the crash.
    for seed in 0..5 {
        let (posted, lost) = Simulation::run(seed, async |simulation| {
            let config = || ServerConfig::embedded(&[]).expect("valid config");
            let mut node = simulation.node("broker-1");
            let broker = node.start(config()).await.expect("start the broker");
            broker
                .create_topic("letters", 1, &[])
                .await
                .expect("create the topic");

            let dies_after = Duration::from_millis(simulation.below(500));
            let posting = async {
                let mut posted = Vec::new();
                while let Ok(offset) = post(&broker, "dear Milena").await {
                    posted.push(offset);
                    simulation.pass(Duration::from_millis(10)).await;
                }
                posted
            };
            let killing = async {
                simulation.pass(dies_after).await;
                node.kill().await;
            };
            let (posted, ()) = tokio::join!(posting, killing);

            // Restart the broker on the same disk.
            let broker = node.start(config()).await.expect("restart the broker");
            let kept = broker
                .partition("letters", 0)
                .offsets()
                .await
                .expect("the topic is recovered");
            let lost = posted
                .iter()
                .filter(|offset| !kept.contains(offset))
                .count();
            (posted.len(), lost)
        });
        println!("seed {seed}: {posted} letters acknowledged before the crash, {lost} lost");
        assert_eq!(lost, 0);
    }
}
