//! Tests of a transaction's first batches, which wait for the coordinator and can be retried out of
//! order.

use std::sync::Arc;
use std::time::Duration;

use super::transactions::{end, ends, in_transaction};
use crate::partition::host::tests::fixture::*;
use crate::partition::messages::Transaction;
use crate::partition::messages::{Append, AppendReply};
use crate::runtime::gather::{Gathered, gather};
use milena_coordination::transaction::messages::TransactionError;
use milena_metadata::MetadataRecord;
use milena_replication::Acks;
use milena_storage::disk::MemoryDisk;

async fn start() -> Fixture {
    tokio::time::pause();
    Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await
}

/// Sends a batch of producer 1 under a transaction version.
async fn send(fixture: &Fixture, version: i8, sequence: i32) -> Gathered<AppendReply> {
    let (mut slots, reply) = gather(1);
    let transaction = Transaction {
        id: "orders".into(),
        adds: version == 2,
    };
    let append = Append {
        batch: in_transaction(1, sequence),
        transaction: Some(Arc::new(transaction)),
        acks: Acks::All,
        current_epoch: None,
        may_add_producer: true,
        follows_unconfirmed: false,
        deadline: fixture.clock.now() + Duration::from_secs(30),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, append);
    fixture.settle().await;
    reply
}

/// Responds to all pending verifications as the coordinator.
async fn respond(fixture: &Fixture, response: Result<(), TransactionError>) {
    for request in fixture.verifications.take() {
        request.slot.reply(response);
    }
    fixture.settle().await;
}

/// Sends a batch and lets the coordinator confirm it. Returns its offset, or the error.
async fn write(fixture: &Fixture, version: i8, sequence: i32) -> Result<i64, String> {
    let reply = send(fixture, version, sequence).await;
    respond(fixture, Ok(())).await;
    outcome(reply).await
}

#[track_caller]
fn assert_out_of_order(result: Result<i64, String>) {
    let is_out_of_order = |error: &String| error.contains("Out of order");
    assert!(result.as_ref().is_err_and(is_out_of_order), "{result:?}");
}

#[actix::test]
async fn version_2_starts_at_sequence_zero() {
    let fixture = start().await;
    assert_out_of_order(write(&fixture, 2, 1).await);
    assert_eq!(write(&fixture, 2, 0).await, Ok(0));
    assert_eq!(write(&fixture, 2, 1).await, Ok(1));
}

#[actix::test]
async fn version_1_may_start_anywhere_because_its_producer_state_may_have_expired() {
    let fixture = start().await;
    assert_eq!(write(&fixture, 1, 17).await, Ok(0));
}

#[actix::test]
async fn a_batch_does_not_overtake_one_that_the_coordinator_postponed() {
    let fixture = start().await;
    let first = send(&fixture, 1, 5).await;
    respond(&fixture, Err(TransactionError::LoadInProgress)).await;
    assert!(outcome(first).await.is_err());
    assert_out_of_order(write(&fixture, 1, 6).await);
    assert_eq!(write(&fixture, 1, 5).await, Ok(0));
    assert_eq!(write(&fixture, 1, 6).await, Ok(1));
}

#[actix::test]
async fn a_batch_does_not_overtake_one_that_waits_behind_it() {
    let fixture = start().await;
    let second = send(&fixture, 1, 1).await;
    assert_eq!(write(&fixture, 1, 0).await, Ok(0));
    assert_out_of_order(outcome(second).await);
    assert_eq!(write(&fixture, 1, 1).await, Ok(1));
}

#[actix::test]
async fn a_batch_does_not_overtake_one_that_a_new_leader_epoch_rejected() {
    let mut fixture = start().await;
    let first = send(&fixture, 1, 0).await;
    let raise = MetadataRecord::RaiseLeaderEpochs { broker: NODE };
    fixture.change(&[raise]).await;
    assert!(outcome(first).await.is_err());
    assert_out_of_order(write(&fixture, 1, 1).await);
    assert_eq!(write(&fixture, 1, 0).await, Ok(0));
}

#[actix::test]
async fn a_repeated_marker_makes_a_waiting_batch_verify_again() {
    let fixture = start().await;
    let reply = send(&fixture, 1, 0).await;
    end(&fixture, ends(1, 0, 0)).await.unwrap();
    // The response to the request from before the marker must not admit the batch.
    let stale = fixture.verifications.borrow_mut().remove(0);
    stale.slot.reply(Ok(()));
    fixture.settle().await;
    assert_eq!(fixture.read(1, 0, None).await.unwrap().high_watermark.0, 1);
    respond(&fixture, Ok(())).await;
    assert_eq!(outcome(reply).await, Ok(1));
}
