//! Consumers that read from a follower in their rack (KIP-392).

use super::client::Client;
use super::cluster::config_with;
use super::reassignment::{admin, create};
use super::*;
use milena_wire::message;
use milena_wire::model::TopicId;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::protocol::messages::{FetchRequest, wire_uuid};

const SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Only broker 2 checks its retention during the test.
fn config_of(id: usize) -> ServerConfig {
    let rack = format!("rack-{id}");
    let interval = if id == 2 { "1000" } else { "3600000" };
    let settings = [
        ("broker.rack", rack.as_str()),
        ("replica.selector.class", SELECTOR),
        ("log.retention.ms", "10000"),
        ("log.initial.task.delay.ms", interval),
        ("log.retention.check.interval.ms", interval),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

/// Fetches as a consumer in the rack of broker 2.
async fn fetch(broker: &Client, topic: TopicId, offset: i64) -> PartitionData {
    let request = message!(FetchRequest {
        replica_id: -1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        rack_id: "rack-2".into(),
        topics: vec![message!(FetchTopic {
            topic_id: wire_uuid(topic),
            partitions: vec![message!(FetchPartition {
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                fetch_offset: offset,
                partition_max_bytes: 1 << 20,
            })],
        })],
    });
    let mut response = broker.send(request).await.unwrap();
    response.responses.remove(0).partitions.remove(0)
}

#[test]
fn a_follower_serves_expired_records_for_as_long_as_its_leader_retains_them() {
    Simulation::run(1, async |simulation| {
        let [mut one, mut two, mut three] =
            [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let brokers = [started.0, started.1, started.2].map(Result::unwrap);
        create(&admin(&simulation), &[1, 2]).await;
        simulation.pass(Duration::from_secs(1)).await;
        let letters = brokers[0].partition("letters", 0);
        letters.send_all(vec!["letter"; 10]).await.unwrap();
        let topic = brokers[0].image().topic("letters").unwrap().id;
        let leader = Client::of(&simulation, "consumer", "broker-1", 9092);
        assert_eq!(fetch(&leader, topic, 0).await.preferred_read_replica, 2);

        simulation.pass(Duration::from_secs(15)).await;
        assert_eq!(fetch(&leader, topic, 0).await.preferred_read_replica, 2);
        let follower = Client::of(&simulation, "consumer", "broker-2", 9092);
        let fetched = fetch(&follower, topic, 0).await;
        assert!(fetched.records.is_some_and(|records| !records.is_empty()));
        assert_eq!(fetch(&leader, topic, 10).await.preferred_read_replica, 2);
        letters.send("still replicated").await.unwrap();
    });
}

#[test]
fn a_follower_serves_a_committed_record_before_its_fetch_times_out() {
    Simulation::run(1, async |simulation| {
        let [mut one, mut two, mut three] =
            [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let brokers = [started.0, started.1, started.2].map(Result::unwrap);
        create(&admin(&simulation), &[1, 2]).await;
        simulation.pass(Duration::from_secs(1)).await;
        let letters = brokers[0].partition("letters", 0);
        let topic = brokers[0].image().topic("letters").unwrap().id;
        let follower = Client::of(&simulation, "consumer", "broker-2", 9092);
        for offset in 0..3 {
            letters.send("letter").await.unwrap();
            // Half of replica.fetch.wait.max.ms.
            simulation.pass(Duration::from_millis(250)).await;
            let fetched = fetch(&follower, topic, offset).await;
            assert_eq!(fetched.high_watermark, offset + 1);
        }
    });
}
