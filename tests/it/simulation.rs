//! A sample of brokers in simulated time, through the public API. The scenarios and random trials
//! in `src/server/simulation/tests` are too slow without optimization, so `cargo trial` runs them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use milena::broker::{BrokerHandle, ProducerRecord};
use milena::config::ServerConfig;
use milena::model::Offset;
use milena::simulation::{Node, Simulation};

fn config() -> ServerConfig {
    ServerConfig::embedded(&[("milena.data.threads", "2")]).expect("valid settings")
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
            let broker = node.start(config()).await.expect("a start");
            let topic = format!("topic-{}", simulation.below(5));
            // The topic may already exist.
            let _ = broker.create_topic(&topic, 4, &[]).await;
            for _ in 0..simulation.below(200) {
                let partition = i32::try_from(simulation.below(4)).expect("a small number");
                let partition = broker.partition(&topic, partition);
                let record = ProducerRecord::new(simulation.number().to_string());
                partition.send(record).await.expect("an append");
                simulation
                    .pass(Duration::from_millis(simulation.below(3000)))
                    .await;
            }
            match simulation.below(3) {
                0 => node.kill().await,
                1 => node.lose_power().await,
                _ => broker.stop().await.expect("a clean stop"),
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

/// Starts three nodes that are all voters and have a replica of each partition.
async fn start_cluster(nodes: &mut [Node; 3]) -> [BrokerHandle; 3] {
    let config = |id: &str| {
        let listeners = format!("PLAINTEXT://broker-{id}:9092,CONTROLLER://broker-{id}:9093");
        let voters = "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093";
        let settings = [
            ("node.id", id),
            ("listeners", &listeners),
            ("controller.quorum.voters", voters),
            ("default.replication.factor", "3"),
        ];
        ServerConfig::of(&settings).expect("valid settings")
    };
    let [one, two, three] = nodes;
    let started = tokio::join!(
        one.start(config("1")),
        two.start(config("2")),
        three.start(config("3"))
    );
    [started.0, started.1, started.2].map(Result::unwrap)
}

/// Sends a record through each broker until one accepts it. Returns that broker's index and the offset.
async fn send_to_leader(brokers: &[BrokerHandle], value: &'static str) -> (usize, Offset) {
    for (index, broker) in brokers.iter().enumerate() {
        if let Ok(offset) = broker.partition("letters", 0).send(value).await {
            return (index, offset);
        }
    }
    panic!("no broker leads the partition");
}

#[test]
fn acknowledged_records_survive_the_power_loss_of_their_leader() {
    for seed in 0..3 {
        Simulation::run(seed, async |simulation| {
            let mut nodes = ["broker-1", "broker-2", "broker-3"].map(|name| simulation.node(name));
            let brokers = start_cluster(&mut nodes).await;
            brokers[0].create_topic("letters", 1, &[]).await.unwrap();
            simulation.pass(Duration::from_secs(5)).await;
            let (first, _) = send_to_leader(&brokers, "before").await;
            nodes[first].lose_power().await;
            simulation.pass(Duration::from_secs(20)).await;
            let (second, offset) = send_to_leader(&brokers, "after").await;
            assert_ne!(second, first);
            assert_eq!(offset, Offset(1));
            let mut records = brokers[second].partition("letters", 0).stream(Offset::ZERO);
            let record = records.next().await.unwrap().unwrap();
            assert_eq!(record.value, Some("before".into()));
        });
    }
}
