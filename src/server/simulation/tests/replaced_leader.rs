//! A leader that may have been replaced does not reject a producer on the basis of its own log.

use super::isolation::{
    SESSION_OVER, find_coordinator as find_group_coordinator, with_dedicated_controller,
};
use super::scenario::{Scenario, host};
use crate::simulation::Simulation;
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, ProducerEpoch, ProducerId, TRANSACTION_STATE};
use milena_wire::protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::{
    AddOffsetsToTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
    wire_uuid,
};
use milena_wire::record::BatchBuilder;

/// Writes one record of an idempotent producer.
async fn write(scenario: &Scenario, id: i32, partition: i32, sequence: i32) -> ErrorCode {
    let batch = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    let partition = ("letters", partition);
    scenario.produce_batch(id, partition, -1, batch).await
}

async fn find_coordinator(scenario: &Scenario, id: i32) -> i32 {
    let request = message!(FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec!["writer".into()],
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    response.coordinators[0].node_id
}

/// Creates the topics of the coordinators, and returns the producer's coordinator.
async fn start_coordinator(scenario: &Scenario) -> i32 {
    find_group_coordinator(scenario, 1, "readers").await;
    find_coordinator(scenario, 1).await;
    scenario.wait_for_full_isr(TRANSACTION_STATE).await;
    scenario.pass_seconds(1).await;
    find_coordinator(scenario, 1).await
}

/// Starts a new instance of the transactional producer, and returns its id and epoch.
async fn init_producer(scenario: &Scenario, id: i32) -> (i64, i16) {
    let request = message!(InitProducerIdRequest {
        transactional_id: Some("writer".into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    assert_eq!(response.error_code, 0);
    (response.producer_id, response.producer_epoch)
}

async fn begin_transaction(scenario: &Scenario, id: i32, producer: (i64, i16)) -> ErrorCode {
    let request = message!(AddOffsetsToTxnRequest {
        transactional_id: "writer".into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        group_id: "readers".into(),
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    ErrorCode::from_code(response.error_code).unwrap()
}

/// Commits an offset in a transaction, as a member that the group does not have.
async fn commit_offset(scenario: &Scenario, id: i32, producer: (i64, i16)) -> ErrorCode {
    let topic = message!(TxnOffsetCommitRequestTopic {
        name: "letters".into(),
        topic_id: wire_uuid(scenario.broker(id).image().topic("letters").unwrap().id),
        partitions: vec![TxnOffsetCommitRequestPartition::default()],
    });
    let request = message!(TxnOffsetCommitRequest {
        transactional_id: "writer".into(),
        group_id: "readers".into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        member_id: "member".into(),
        generation_id_or_member_epoch: 1,
        topics: vec![topic],
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
}

/// Runs a test twice: the broker's connections to the controller fall silent, or they are closed.
fn for_both_losses(test: impl AsyncFn(&Scenario, bool)) {
    for closes in [false, true] {
        Simulation::run(1, async |simulation| {
            let (scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
            test(&scenario, closes).await;
        });
    }
}

/// Cuts a broker off from the controller alone, and returns another one a second after that has
/// seen it fenced. The broker's followers do not count as silent yet.
async fn replace(scenario: &Scenario, id: i32, closes: bool) -> i32 {
    let other = id % 3 + 1;
    let network = scenario.simulation.network();
    network.cut(&host(id), "controller");
    if closes {
        network.reset(&host(id), "controller");
    }
    let is_fenced = |image: &Image| image.brokers[&BrokerId(id)].fenced;
    scenario.wait_for(other, "the fencing", is_fenced).await;
    scenario.pass_seconds(1).await;
    other
}

#[test]
fn a_replaced_leader_does_not_report_a_gap_in_the_sequence() {
    for_both_losses(async |scenario, closes| {
        let partition = scenario.partition_led_by(1, "letters");
        assert_eq!(write(scenario, 1, partition, 0).await, ErrorCode::None);
        let image = scenario.broker(replace(scenario, 1, closes).await).image();
        let leader = image.topic("letters").unwrap().partitions[partition as usize].leader;
        let error = write(scenario, leader.0, partition, 1).await;
        assert_eq!(error, ErrorCode::None);
        let error = write(scenario, 1, partition, 2).await;
        assert_eq!(error, ErrorCode::NotLeaderOrFollower, "closes: {closes}");
    });
}

#[test]
fn a_replaced_coordinator_does_not_fence_a_producer() {
    for_both_losses(async |scenario, closes| {
        let former = start_coordinator(scenario).await;
        init_producer(scenario, former).await;
        let other = replace(scenario, former, closes).await;
        let current = find_coordinator(scenario, other).await;
        let producer = init_producer(scenario, current).await;
        let error = begin_transaction(scenario, former, producer).await;
        assert_eq!(error, ErrorCode::NotCoordinator, "closes: {closes}");
    });
}

#[test]
fn a_replaced_group_coordinator_does_not_reject_the_offsets_of_a_transaction() {
    for_both_losses(async |scenario, closes| {
        let producer = init_producer(scenario, start_coordinator(scenario).await).await;
        let former = find_group_coordinator(scenario, 1, "readers").await;
        let error = commit_offset(scenario, former, producer).await;
        assert_eq!(error, ErrorCode::GroupIdNotFound);
        replace(scenario, former, closes).await;
        let error = commit_offset(scenario, former, producer).await;
        assert_eq!(error, ErrorCode::NotCoordinator, "closes: {closes}");
    });
}

#[test]
fn producers_are_still_rejected_without_controllers() {
    Simulation::run(3, async |simulation| {
        let (scenario, mut controller, _handle) = with_dedicated_controller(&simulation).await;
        let partition = scenario.partition_led_by(1, "letters");
        let id = start_coordinator(&scenario).await;
        let fenced = init_producer(&scenario, id).await;
        init_producer(&scenario, id).await;
        controller.kill().await;
        scenario.pass_seconds(SESSION_OVER).await;
        assert_eq!(write(&scenario, 1, partition, 0).await, ErrorCode::None);
        let error = write(&scenario, 1, partition, 2).await;
        assert_eq!(error, ErrorCode::OutOfOrderSequenceNumber);
        let error = begin_transaction(&scenario, id, fenced).await;
        assert_eq!(error, ErrorCode::ProducerFenced);
    });
}
