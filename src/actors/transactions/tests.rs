//! Tests of transaction shards with real partitions, without a broker.

mod fixture;
mod limits;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use self::fixture::*;
use crate::coordinator::host::RESTART_CHECK_INTERVAL;
use milena_coordination::transaction::messages::{Reply, Request, TransactionError};
use milena_metadata::MetadataRecord;
use milena_storage::disk::{FaultyDisk, MemoryDisk};
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId};
use milena_wire::protocol::transaction_state::TransactionState;

const FLUSHED: &[(&str, &str)] = &[("flush.messages", "1")];

fn memory() -> Arc<MemoryDisk> {
    Arc::new(MemoryDisk::new())
}

/// Starts a new leader epoch of the `__transaction_state` partition on this broker.
fn new_leader_epoch() -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: crate::partition::host::tests::fixture::topic_id(STATE),
        partition: 0,
        isr: None,
        leader: Some(BrokerId(1)),
        replicas: None,
    }
}

#[actix::test]
async fn end_txn_writes_markers_and_completes_the_transaction() {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    assert_eq!(fixture.add("id", producer).await, added());
    assert_eq!(fixture.state("id").await, TransactionState::Ongoing);
    assert_eq!(fixture.markers().await, 0);
    let ended = fixture.end("id", producer, true).await;
    let next = (producer.0, ProducerEpoch(producer.1.0 + 1));
    assert_eq!(ended, Some(Reply::End(next.0, next.1)));
    assert_eq!(fixture.add("id", next).await, added());
    assert_eq!(fixture.markers().await, 1);
}

#[actix::test]
async fn end_txn_reply_and_markers_wait_for_the_commit() {
    tokio::time::pause();
    let fixture = TransactionFixture::by_hand(memory(), FLUSHED).await;
    let mut begun = pin!(fixture.begin("id"));
    let producer = loop {
        let polled = tokio::time::timeout(Duration::ZERO, begun.as_mut()).await;
        match polled {
            Ok(producer) => break producer,
            Err(_) => fixture.partitions.work_all().await,
        }
    };
    let add = fixture.send("id", add(producer)).await;
    fixture.partitions.work_all().await;
    assert_eq!(answer(add).await, added());
    let mut ended = pin!(answer(fixture.send("id", end(producer, true)).await));
    let polled = tokio::time::timeout(Duration::ZERO, ended.as_mut()).await;
    assert!(polled.is_err(), "the record is appended but not flushed");
    assert_eq!(fixture.markers().await, 0);
    fixture.partitions.work_all().await;
    assert!(matches!(ended.await, Some(Reply::End(..))));
    fixture.partitions.work_all().await;
    assert_eq!(fixture.markers().await, 1);
}

#[actix::test]
async fn new_coordinator_writes_the_missing_markers() {
    tokio::time::pause();
    let mut fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    assert_eq!(fixture.add("id", producer).await, added());
    fixture.store_as_another_coordinator("id", producer).await;
    assert_eq!(fixture.markers().await, 0);
    fixture.change(&[new_leader_epoch()]).await;
    fixture.partitions.settle().await;
    assert_eq!(fixture.state("id").await, TransactionState::CompleteCommit);
    assert_eq!(fixture.markers().await, 1);
    assert_eq!(fixture.quota.held(), 1);
}

#[actix::test]
async fn marker_is_skipped_if_the_partition_has_the_next_transaction() {
    tokio::time::pause();
    let mut fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    fixture.store_as_another_coordinator("id", producer).await;
    let next = (producer.0, ProducerEpoch(producer.1.0 + 1));
    fixture.write_in_transaction(next).await;
    fixture.change(&[new_leader_epoch()]).await;
    fixture.partitions.settle().await;
    assert_eq!(fixture.state("id").await, TransactionState::CompleteCommit);
    assert_eq!(fixture.markers().await, 0);
}

#[actix::test]
async fn open_transaction_times_out_and_the_idle_id_expires() {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    assert_eq!(fixture.add("id", producer).await, added());
    tokio::time::sleep(TIMEOUT + TIME_OUT_INTERVAL * 2).await;
    assert_eq!(fixture.state("id").await, TransactionState::CompleteAbort);
    let refused = Some(Reply::Failed(TransactionError::ProducerFenced));
    assert_eq!(fixture.add("id", producer).await, refused);
    tokio::time::sleep(EXPIRATION + EXPIRY_INTERVAL * 2).await;
    let unknown = TransactionError::TransactionalIdNotFound;
    let described = fixture.call("id", Request::Describe).await;
    assert_eq!(described, Some(Reply::Failed(unknown)));
    assert_eq!(fixture.quota.held(), 0);
}

#[actix::test]
async fn failed_append_leaves_the_state_unchanged() {
    tokio::time::pause();
    let disk = FaultyDisk::new(memory());
    let fixture = TransactionFixture::start(Arc::new(disk.clone()), &[]).await;
    let producer = fixture.begin("id").await;
    disk.limit_space(Some(20));
    let refused = Some(Reply::Failed(TransactionError::CoordinatorNotAvailable));
    assert_eq!(fixture.add("id", producer).await, refused);
    assert_eq!(fixture.state("id").await, TransactionState::Empty);
    disk.limit_space(None);
    assert_eq!(fixture.add("id", producer).await, added());
}

#[actix::test]
async fn failed_timeout_append_does_not_complete_a_later_commit() {
    tokio::time::pause();
    let disk = FaultyDisk::new(memory());
    let fixture = TransactionFixture::start(Arc::new(disk.clone()), &[]).await;
    let producer = fixture.begin("id").await;
    let nowhere = add_to(producer, "without-leader");
    assert_eq!(
        fixture.call("id", nowhere).await,
        Some(Reply::AddPartitions(vec![Ok(())]))
    );
    disk.limit_space(Some(20));
    tokio::time::sleep(TIMEOUT + TIME_OUT_INTERVAL + Duration::from_millis(500)).await;
    disk.limit_space(None);
    let ended = fixture.end("id", producer, true).await;
    assert!(matches!(ended, Some(Reply::End(..))), "{ended:?}");
    tokio::time::sleep(TIME_OUT_INTERVAL).await;
    assert_eq!(fixture.state("id").await, TransactionState::PrepareCommit);
}

#[actix::test]
async fn request_during_completion_fails_at_its_deadline() {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    let nowhere = add_to(producer, "without-leader");
    assert_eq!(
        fixture.call("id", nowhere).await,
        Some(Reply::AddPartitions(vec![Ok(())]))
    );
    let ended = fixture.end("id", producer, true).await;
    let Some(Reply::End(id, epoch)) = ended else {
        panic!("{ended:?}")
    };
    let begun = fixture.partitions.clock.now();
    let concurrent = Some(Reply::Failed(TransactionError::ConcurrentTransactions));
    assert_eq!(fixture.add("id", (id, epoch)).await, concurrent);
    let waited = fixture.partitions.clock.now().since(begun);
    assert!((WAIT..WAIT * 2).contains(&waited), "{waited:?}");
}

#[actix::test]
async fn id_limit_rejects_only_new_ids() {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    for number in 0..IDS_MAX {
        let id = format!("id-{number}");
        let producer = fixture.begin(&id).await;
        assert_eq!(fixture.add(&id, producer).await, added());
    }
    let refused = fixture
        .call_with("more", begin(), Some(ProducerId(99)))
        .await;
    let too_many = TransactionError::TooManyIds;
    assert_eq!(refused, Some(Reply::Failed(too_many)));
    fixture.begin("id-0").await;
}

#[actix::test]
async fn lost_shard_is_restarted_from_its_log() {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    let producer = fixture.begin("id").await;
    fixture.lose_shard().await;
    assert_eq!(fixture.add("id", producer).await, None);
    tokio::time::sleep(RESTART_CHECK_INTERVAL * 2).await;
    assert_eq!(fixture.add("id", producer).await, added());
}
