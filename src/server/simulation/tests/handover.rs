//! A leader that stops cleanly keeps the records that it has acknowledged with `acks=1`.

use std::time::Duration;

use super::isolation::with_dedicated_controller;
use super::scenario::{Scenario, host};
use super::warnings;
use crate::simulation::Simulation;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::ListOffsetsRequest;
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};

const WARNING: &str = "followers lack records";

/// Cuts broker 3 off from its followers, and writes three records. Returns their partition.
async fn write_unreplicated(scenario: &Scenario) -> i32 {
    let partition = scenario.partition_led_by(3, "letters");
    for follower in [1, 2] {
        scenario.simulation.network().cut(&host(3), &host(follower));
    }
    for _ in 0..3 {
        let error = scenario.produce(3, "letters", partition, 1).await;
        assert_eq!(error, ErrorCode::None);
    }
    partition
}

async fn latest_offset(scenario: &Scenario, partition: i32) -> i64 {
    let image = scenario.broker(2).image();
    let topic = image.topic("letters").unwrap();
    let leader = topic.partition(partition).unwrap().leader;
    let topic = message!(ListOffsetsTopic {
        name: "letters".into(),
        partitions: vec![message!(ListOffsetsPartition {
            partition_index: partition,
            timestamp: -1,
        })],
    });
    let request = message!(ListOffsetsRequest {
        replica_id: -1,
        topics: vec![topic],
    });
    let response = scenario.connect(leader.0, 9092).send(request).await;
    response.unwrap().topics[0].partitions[0].offset
}

#[test]
fn a_stopping_leader_waits_until_its_followers_have_the_acknowledged_records() {
    Simulation::run(1, async |simulation| {
        warnings::capture();
        let (mut scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
        let partition = write_unreplicated(&scenario).await;
        let leader = scenario.take_last_broker();
        let heal = async {
            scenario.pass_seconds(5).await;
            simulation.network().heal();
        };
        let (stopped, ()) = tokio::join!(leader.stop(), heal);
        stopped.unwrap();
        scenario.pass_seconds(5).await;
        assert_eq!(latest_offset(&scenario, partition).await, 3);
        assert!(warnings::containing(WARNING).is_empty());
    });
}

#[test]
fn a_leader_stops_with_a_warning_if_its_followers_stay_unreachable() {
    for (is_isolated, cause) in [
        (false, "milena.shutdown.timeout.ms"),
        (true, "no controller responds"),
    ] {
        Simulation::run(1, async |simulation| {
            warnings::capture();
            let (mut scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
            write_unreplicated(&scenario).await;
            let leader = scenario.take_last_broker();
            if is_isolated {
                simulation.network().isolate(&host(3));
            }
            let stopped = tokio::time::timeout(Duration::from_secs(40), leader.stop());
            stopped.await.unwrap().unwrap();
            let lines = warnings::containing(WARNING);
            assert!(lines.iter().any(|line| line.contains(cause)), "{lines:?}");
        });
    }
}

#[test]
fn a_leader_warns_if_an_eligible_replica_that_is_down_lacks_acknowledged_records() {
    Simulation::run(1, async |simulation| {
        warnings::capture();
        let (mut scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
        write_unreplicated(&scenario).await;
        for follower in [1, 2] {
            scenario.node(follower).kill().await;
        }
        scenario.take_last_broker().stop().await.unwrap();
        assert_eq!(warnings::containing("those followers are down").len(), 1);
    });
}
