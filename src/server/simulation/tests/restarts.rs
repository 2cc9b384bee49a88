//! Scenarios in which a restart finds old checkpoints or interrupted deletions, or is itself
//! interrupted.

use std::sync::Arc;

use super::client::{Client, Topic, read};
use super::cluster::config_with;
use super::reassignment::{admin, create, move_to};
use super::*;
use crate::broker::BrokerHandle;
use milena_tier::SeededStore;

/// Retention runs every ten seconds, and checkpoints are written only when an operation needs them.
const SETTINGS: &[(&str, &str)] = &[
    ("log.initial.task.delay.ms", "10000"),
    ("log.retention.check.interval.ms", "10000"),
    ("log.flush.offset.checkpoint.interval.ms", "3600000"),
    ("log.flush.start.offset.checkpoint.interval.ms", "3600000"),
    ("replica.high.watermark.checkpoint.interval.ms", "3600000"),
    ("log.roll.ms", "500"),
];
const RECORDS: i64 = 5;

/// Writes each record to a segment of its own. The values are 0, 1 and so on.
async fn write_segments(simulation: &Simulation, broker: &BrokerHandle) -> Topic {
    let id = broker.image().topic("letters").unwrap().id;
    let topic = Topic {
        name: "letters",
        id,
    };
    let client = Client::of(simulation, "producer", "broker-1", 9092);
    for value in 0..RECORDS {
        simulation.pass(Duration::from_secs(1)).await;
        let record = [(None, value.cast_unsigned())];
        let response = client.produce(topic, 0, &record, simulation.now(), None);
        assert_eq!(response.await, Ok((0, value)));
    }
    topic
}

/// Returns the offsets that a consumer of broker 1 reads, from `from` to the high watermark.
async fn consume(simulation: &Simulation, topic: Topic, from: i64, to: i64) -> Vec<i64> {
    let client = Client::of(simulation, "consumer", "broker-1", 9092);
    let mut offsets = Vec::new();
    let mut next = from;
    for _ in 0..50 {
        if next >= to {
            break;
        }
        let fetched = client.fetch_with_retries(topic, 0, next).await;
        assert!(fetched.last_stable_offset <= fetched.high_watermark);
        let (records, next_offset) = read(fetched.records.as_ref(), next);
        offsets.extend(records.into_iter().map(|(offset, _)| offset));
        next = next_offset;
        simulation.pass(Duration::from_millis(100)).await;
    }
    offsets
}

#[test]
fn a_power_loss_after_retention_leaves_no_gap_and_keeps_the_end_offset() {
    // The seed decides which changes of the partition's directory survive.
    for seed in 0..24 {
        Simulation::run(seed, async |simulation| {
            let listener = [("listeners", "PLAINTEXT://broker-1:9092")];
            let config = || ServerConfig::embedded(&[SETTINGS, &listener].concat()).unwrap();
            let mut node = simulation.node("broker-1");
            let broker = node.start(config()).await.unwrap();
            let settings = [("flush.messages", "1"), ("retention.ms", "1000")];
            broker.create_topic("letters", 1, &settings).await.unwrap();
            let topic = write_segments(&simulation, &broker).await;
            simulation.pass(Duration::from_secs(6)).await;
            let deleted = broker.partition("letters", 0).offsets().await.unwrap();
            assert_eq!(deleted, Offset(RECORDS)..Offset(RECORDS));

            node.lose_power().await;
            let broker = node.start(config()).await.unwrap();
            let kept = broker.partition("letters", 0).offsets().await.unwrap();
            assert_eq!(kept.end, Offset(RECORDS), "seed {seed}");
            let found = consume(&simulation, topic, kept.start.0, RECORDS).await;
            assert_eq!(found, Vec::from_iter(kept.start.0..RECORDS), "seed {seed}");
        });
    }
}

#[test]
fn a_new_replica_of_an_emptied_log_keeps_its_offsets_through_a_restart() {
    for seed in seeds(4) {
        Simulation::run(seed, async |simulation| {
            let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
            let more = [
                ("log.retention.ms", "1000"),
                ("log.flush.interval.messages", "1"),
                ("unclean.leader.election.enable", "true"),
            ];
            let settings = [SETTINGS, &more].concat();
            let brokers = cluster::start_three(&mut nodes, &settings).await;
            create(&admin(&simulation), &[1]).await;
            simulation.pass(Duration::from_secs(1)).await;
            write_segments(&simulation, &brokers[0]).await;
            simulation.pass(Duration::from_secs(20)).await;
            move_to(&simulation, &admin(&simulation), &[1, 2]).await;
            simulation
                .pass(Duration::from_millis(simulation.below(2_000)))
                .await;
            // The leader fails too, so the replica cannot fetch the offsets again.
            match simulation.below(2) {
                0 => nodes[1].kill().await,
                _ => nodes[1].lose_power().await,
            }
            nodes[0].kill().await;
            let broker = nodes[1]
                .start(config_with("broker-2", 2, &settings))
                .await
                .unwrap();
            simulation.pass(Duration::from_secs(60)).await;
            let offsets = broker.partition("letters", 0).offsets().await.unwrap();
            assert_eq!(offsets, Offset(RECORDS)..Offset(RECORDS), "seed {seed}");
        });
    }
}

/// Lets retention delete the local segments of `letters`, and then restarts its leader without its
/// only follower, so that the high watermark cannot advance. Returns the restarted leader.
async fn restart_after_retention(
    simulation: &Simulation,
    nodes: &mut [Node; 3],
    topic_settings: &[(&str, Option<&str>)],
) -> (BrokerHandle, Topic) {
    let min_isr = [("min.insync.replicas", "2")];
    let settings = [SETTINGS, &tiering::BROKER_SETTINGS[..3], &min_isr].concat();
    let store = Arc::new(SeededStore::new(1));
    for node in nodes.iter_mut() {
        node.object_store = Some(store.clone());
    }
    let brokers = cluster::start_three(nodes, &settings).await;
    create(&admin(simulation), &[1, 2]).await;
    brokers[0]
        .alter_topic("letters", topic_settings)
        .await
        .unwrap();
    let topic = write_segments(simulation, &brokers[0]).await;
    simulation.pass(Duration::from_secs(30)).await;
    nodes[1].kill().await;
    simulation.pass(Duration::from_secs(3)).await;
    let restarted = nodes[0].start(config_with("broker-1", 1, &settings)).await;
    simulation.pass(Duration::from_secs(3)).await;
    (restarted.unwrap(), topic)
}

#[test]
fn the_high_watermark_of_a_restarted_leader_is_not_below_its_log_start_offset() {
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let settings = [("retention.ms", Some("1000"))];
        let (leader, _) = restart_after_retention(&simulation, &mut nodes, &settings).await;
        let offsets = leader.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(offsets, Offset(RECORDS)..Offset(RECORDS));
    });
}

#[test]
fn a_restarted_leader_serves_its_whole_tier_without_its_followers() {
    // The records are also on the leader's disk in the second run.
    for local_retention_ms in ["1000", "3600000"] {
        Simulation::run(1, async |simulation| {
            let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
            let settings = [
                ("remote.storage.enable", Some("true")),
                ("local.retention.ms", Some(local_retention_ms)),
            ];
            let (_leader, topic) =
                restart_after_retention(&simulation, &mut nodes, &settings).await;
            // The active segment may not be in the tier.
            let found = consume(&simulation, topic, 0, RECORDS - 1).await;
            assert_eq!(found, Vec::from_iter(0..RECORDS - 1));
        });
    }
}

#[test]
fn a_topic_recreated_just_before_a_kill_is_not_checked_against_the_old_checkpoints() {
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let settings = [("replica.high.watermark.checkpoint.interval.ms", "10000")];
        let brokers = cluster::start_three(&mut nodes, &settings).await;
        let admin = admin(&simulation);
        create(&admin, &[1, 2]).await;
        simulation.pass(Duration::from_millis(200)).await;
        write_segments(&simulation, &brokers[0]).await;
        simulation.pass(Duration::from_secs(7)).await;
        brokers[0].delete_topic("letters").await.unwrap();
        simulation.pass(Duration::from_millis(500)).await;

        // Neither replica sees the new topic before it is killed.
        let [one, two, _] = &mut nodes;
        one.kill().await;
        two.kill().await;
        let config = |id| config_with(&format!("broker-{id}"), id, &settings);
        let restarts = async { tokio::join!(one.start(config(1)), two.start(config(2))) };
        let (started, ()) = tokio::join!(restarts, create(&admin, &[1, 2]));
        let restarted = [started.0, started.1].map(Result::unwrap);
        simulation.pass(Duration::from_secs(15)).await;
        let partition = brokers[2].image().topic("letters").unwrap().partitions[0].clone();
        assert_eq!(partition.isr.len(), 2, "{partition:?}");
        let leader = &restarted[partition.leader.0 as usize - 1];
        let first = leader.partition("letters", 0).send("new").await;
        assert_eq!(first.unwrap(), Offset::ZERO);
    });
}

#[test]
fn a_broker_that_sleeps_during_its_start_continues_when_it_wakes() {
    for pause_after_ms in 0..12 {
        Simulation::run(1, async |simulation| {
            let mut node = simulation.node("broker-1");
            let startup = node.launch(config()).await;
            simulation.pass(Duration::from_millis(pause_after_ms)).await;
            node.pause();
            simulation.pass(Duration::from_secs(3600)).await;
            node.resume();
            let broker = startup.await.unwrap().unwrap();
            broker.create_topic("letters", 1, &[]).await.unwrap();
        });
    }
}

#[test]
fn a_broker_with_a_slow_disk_completes_its_start() {
    Simulation::run(1, async |simulation| {
        let mut node = simulation.node("broker-1");
        node.slow_disk(Duration::from_secs(40)..=Duration::from_secs(40));
        let startup = node.launch(config()).await;
        simulation.pass(Duration::from_secs(1)).await;
        node.repair_disk();
        startup.await.unwrap().unwrap();
    });
}
