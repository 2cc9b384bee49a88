//! Counts the work of replication between brokers with several data threads, and replicates requests
//! that are validated in slices.

use std::time::Duration;

use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use crate::simulation::Simulation;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::ProduceRequest;
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::wire_uuid;
use milena_wire::record::{BatchBuilder, Codec};

const PARTITIONS: i32 = 48;

/// Returns the sum of a metric over all brokers.
async fn total(scenario: &Scenario, metric: &str) -> i32 {
    let mut total = 0;
    for id in BROKERS {
        let (_, text) = scenario.get(id, "/metrics").await;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        total += value.unwrap().parse::<i32>().unwrap();
    }
    total
}

/// Writes ten records to each partition in turn, and returns the moves and partition reads meanwhile.
async fn write(scenario: &Scenario) -> (i32, i32) {
    const MOVES: &str = "milena_connections_moved_total";
    const READS: &str = "kafka_server_brokertopicmetrics_totalfetchrequests_total";
    let before = (total(scenario, MOVES).await, total(scenario, READS).await);
    let image = scenario.broker(1).image();
    for (index, partition) in (0..).zip(&image.topic("letters").unwrap().partitions) {
        let letters = scenario
            .broker(partition.leader.0)
            .partition("letters", index);
        for _ in 0..10 {
            letters.send("dear Milena").await.unwrap();
            scenario.simulation.pass(Duration::from_millis(200)).await;
        }
    }
    (
        total(scenario, MOVES).await - before.0,
        total(scenario, READS).await - before.1,
    )
}

#[test]
fn each_fetcher_moves_at_most_once_to_the_thread_of_its_partitions() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("milena.data.threads", "4"),
        ];
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        let created = scenario.broker(1).create_topic("letters", PARTITIONS, &[]);
        created.await.unwrap();
        scenario.pass_seconds(5).await;
        let (moves, _) = write(&scenario).await;
        assert!((1..=3 * 2 * 4).contains(&moves), "{moves} moves");
        let (moves, reads) = write(&scenario).await;
        assert_eq!(moves, 0);
        // Each follower reads the record, reports its new position, and reads the high watermark.
        assert!(reads <= 2 * 3 * 10 * PARTITIONS, "{reads} reads");
    });
}

#[test]
fn a_slow_follower_does_not_time_out_the_later_slices_of_a_request() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("compression.type", "uncompressed"),
        ];
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        let slow = if scenario.active_controller().await == 2 {
            3
        } else {
            2
        };
        scenario
            .create_assigned_topic("letters", &[&[1, slow], &[1, 5 - slow]])
            .await;
        let mut batch = BatchBuilder::new().codec(Codec::Zstd);
        batch.append(simulation.now(), None, Some(&vec![7; 1_000_000]), &[]);
        let batch = batch.build().unwrap();
        let partitions = (0..12).map(|index: i32| {
            message!(PartitionProduceData {
                index: index.min(1),
                records: Some(batch.clone()),
            })
        });
        let request = message!(ProduceRequest {
            acks: -1,
            timeout_ms: 2_000,
            topic_data: vec![message!(TopicProduceData {
                name: "letters".into(),
                topic_id: wire_uuid(scenario.broker(1).image().topic("letters").unwrap().id),
                partition_data: partitions.collect(),
            })],
        });
        scenario.node(slow).pause();
        let response = scenario.connect(1, 9092).send(request).await.unwrap();
        let results = response.responses[0].partition_responses.iter();
        let codes = Vec::from_iter(results.map(|it| it.error_code));
        assert_eq!(codes[0], ErrorCode::RequestTimedOut.code());
        assert_eq!(codes[1..], [0; 11]);
    });
}
