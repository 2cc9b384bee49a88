//! An idempotent producer has several batches in flight, and the broker rejects an earlier one.

use super::scenario::Scenario;
use crate::simulation::Simulation;
use milena_net::connector::{CallError, Connector};
use milena_wire::message;
use milena_wire::model::ErrorCode::{
    self, KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber,
};
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId, TopicId};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{ProduceRequest, wire_uuid};
use milena_wire::record::BatchBuilder;

const SMALL: usize = 10;
const LARGE: usize = 500_000;
const STORED: ErrorCode = ErrorCode::None;

/// One connection of a producer to `letters`.
struct Producer {
    simulation: Simulation,
    connector: Connector,
    topic: TopicId,
    epoch: ProducerEpoch,
}

impl Producer {
    fn new(scenario: &Scenario, broker: i32) -> Producer {
        Producer {
            simulation: scenario.simulation.clone(),
            connector: scenario.connect(broker, 9092),
            topic: scenario.broker(1).image().topic("letters").unwrap().id,
            epoch: ProducerEpoch(0),
        }
    }

    /// Writes a record of `bytes` to each partition, and returns the result for the first.
    async fn write_to(
        &self,
        partitions: impl Iterator<Item = i32>,
        (sequence, bytes): (i32, usize),
    ) -> Result<ErrorCode, CallError> {
        let mut batch = BatchBuilder::new().producer(ProducerId(7), self.epoch, sequence);
        batch.append(self.simulation.now(), None, Some(&vec![0; bytes]), &[]);
        let batch = batch.build().unwrap();
        let partitions = partitions.map(|index| {
            message!(PartitionProduceData {
                index: index,
                records: Some(batch.clone()),
            })
        });
        let topic = message!(TopicProduceData {
            topic_id: wire_uuid(self.topic),
            partition_data: partitions.collect(),
        });
        let request = message!(ProduceRequest {
            acks: -1i16,
            timeout_ms: 5_000,
            topic_data: vec![topic],
        });
        let response = self.connector.send(request).await?;
        Ok(ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap())
    }

    /// Sends a request to partition 0 for each sequence and size, all at once.
    async fn write<const N: usize>(&self, batches: [(i32, usize); N]) -> Vec<ErrorCode> {
        let writes = batches.map(|batch| self.write_to(0..1, batch));
        futures_util::future::try_join_all(writes).await.unwrap()
    }
}

/// Starts a cluster in which `letters` has one partition with these replicas.
async fn with_replicas(simulation: &Simulation, replicas: &[i32]) -> Scenario {
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(super::scenario::voter_config).await;
    scenario.create_assigned_topic("letters", &[replicas]).await;
    scenario
}

#[test]
fn a_small_batch_does_not_overtake_a_large_one_for_which_the_disk_has_no_space() {
    Simulation::run(1, async |simulation| {
        let mut scenario = with_replicas(&simulation, &[1]).await;
        let producer = Producer::new(&scenario, 1);
        // The log first does not know the producer, and then does.
        for first in [0, 3] {
            let batches = [(first, LARGE), (first + 1, SMALL), (first + 2, SMALL)];
            scenario.node(1).limit_space(Some(LARGE as u64 - 1));
            assert_eq!(
                producer.write(batches).await,
                [KafkaStorageError, NotEnoughReplicas, NotEnoughReplicas]
            );
            scenario.node(1).limit_space(None);
            assert_eq!(producer.write(batches).await, [STORED; 3]);
        }
    });
}

#[test]
fn a_batch_does_not_overtake_one_that_arrived_before_the_broker_led() {
    Simulation::run(2, async |simulation| {
        let mut scenario = with_replicas(&simulation, &[1, 2, 3]).await;
        let producer = Producer::new(&scenario, 2);
        assert_eq!(producer.write([(0, SMALL)]).await, [NotLeaderOrFollower]);
        scenario.node(1).kill().await;
        scenario
            .wait_for(2, "its election", |image| {
                image.topic("letters").unwrap().partitions[0].leader == BrokerId(2)
            })
            .await;
        scenario.pass_seconds(1).await;
        assert_eq!(producer.write([(1, SMALL)]).await, [NotEnoughReplicas]);
        assert_eq!(producer.write([(0, SMALL), (1, SMALL)]).await, [STORED; 2]);
    });
}

#[test]
fn a_gap_is_final_if_the_producer_does_not_repeat_the_rejected_batch() {
    Simulation::run(3, async |simulation| {
        let mut scenario = with_replicas(&simulation, &[1]).await;
        let producer = Producer::new(&scenario, 1);
        // An unknown producer may start anywhere.
        assert_eq!(producer.write([(i32::MAX - 1, SMALL)]).await, [STORED]);
        scenario.node(1).limit_space(Some(LARGE as u64 - 1));
        assert_eq!(
            producer.write([(i32::MAX, LARGE)]).await,
            [KafkaStorageError]
        );
        scenario.node(1).limit_space(None);
        for (sequence, result) in [
            (0, NotEnoughReplicas),
            (0, OutOfOrderSequenceNumber),
            (1, OutOfOrderSequenceNumber),
        ] {
            assert_eq!(producer.write([(sequence, SMALL)]).await, [result]);
        }
    });
}

#[test]
fn a_batch_of_a_new_epoch_does_not_overtake_a_rejected_one_that_the_client_has_renumbered() {
    Simulation::run(4, async |simulation| {
        let scenario = with_replicas(&simulation, &[1]).await;
        let mut producer = Producer::new(&scenario, 1);
        assert_eq!(
            producer.write([(0, 4 * LARGE), (1, SMALL)]).await,
            [ErrorCode::MessageTooLarge, NotEnoughReplicas]
        );
        producer.epoch = ProducerEpoch(1);
        assert_eq!(producer.write([(1, SMALL)]).await, [NotEnoughReplicas]);
        assert_eq!(producer.write([(0, SMALL), (1, SMALL)]).await, [STORED; 2]);
    });
}

#[test]
fn a_connection_is_closed_only_if_the_broker_remembers_too_many_rejected_batches() {
    Simulation::run(5, async |simulation| {
        let scenario = with_replicas(&simulation, &[1]).await;
        let producer = Producer::new(&scenario, 1);
        for (count, stays_open) in [(1_000, true), (66_000, false), (1_000, true)] {
            // The second request fails if the first one closes the connection.
            let (first, second) = tokio::join!(
                producer.write_to(1..=count, (0, SMALL)),
                producer.write_to(0..1, (0, SMALL)),
            );
            assert_eq!(first.unwrap(), ErrorCode::UnknownTopicOrPartition);
            assert_eq!(second.is_ok(), stays_open, "{second:?}");
            scenario.pass_seconds(5).await;
        }
    });
}
