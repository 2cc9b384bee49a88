//! Leader epoch changes, with and without an append in flight.

use std::sync::Arc;

use super::fixture::*;
use crate::partition::host::tests::fixture::{outcome, topic_id};
use milena_coordination::messages::GroupError;
use milena_metadata::MetadataRecord;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, Uuid};
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record, encode};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch};

/// Starts a new leader epoch with `broker` as the leader.
fn led_by(broker: i32) -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: topic_id(OFFSETS),
        partition: 0,
        isr: None,
        leader: Some(BrokerId(broker)),
        replicas: None,
    }
}

/// Appends an offset commit for group `g` as if another coordinator had written it.
async fn commit_elsewhere(groups: &GroupFixture, offset: i64) {
    let record = Record::Offset {
        group: Arc::from("g"),
        topic: Arc::from(ORDERS),
        partition: 0,
        value: Some(OffsetValue {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: Arc::from(""),
            committed: START,
            expires: None,
            topic_id: Uuid::ZERO,
        }),
    };
    let record = encode(&record).unwrap();
    let mut builder = BatchBuilder::new();
    builder.append(START, Some(&record.key), record.value.as_deref(), &[]);
    let batch = ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap();
    outcome(groups.partitions.append(OFFSETS, batch))
        .await
        .unwrap();
}

#[actix::test]
async fn leadership_lost_and_regained_in_one_change_reloads_the_log() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    commit_elsewhere(&groups, 7).await;
    assert_eq!(
        groups.committed("g").await,
        1,
        "the shard has not read the record"
    );
    groups.change(&[led_by(2), led_by(1)]).await;
    assert_eq!(groups.committed("g").await, 7);
    assert_eq!(groups.commit("g", 8).await, stored());
    assert_eq!(groups.quota.held(), 1);
}

#[actix::test]
async fn append_in_flight_at_an_epoch_change_is_loaded_by_the_next_shard() {
    tokio::time::pause();
    let mut groups = GroupFixture::by_hand(Arc::new(MemoryDisk::new()), &[]).await;
    // The first append must create the log's files, and the disk is paused.
    let commit = groups.send("g", commit(5)).await;
    let changed = groups.partitions.send_change(&[led_by(1)]);
    let changes = groups.send_change(&[led_by(1)]);
    groups.partitions.settle().await;
    let loading = failed(GroupError::LoadInProgress);
    assert_eq!(groups.call("g", fetch_all()).await, loading);
    groups.partitions.work_all().await;
    changed.wait().await;
    changes.wait().await;
    // The client retries, and the new shard must have loaded everything in the log.
    assert_eq!(answer(commit).await, None);
    assert_eq!(groups.committed("g").await, 5);
}

#[actix::test]
async fn append_in_flight_across_two_epoch_changes_is_loaded_by_the_third_shard() {
    tokio::time::pause();
    let mut groups = GroupFixture::by_hand(Arc::new(MemoryDisk::new()), &[]).await;
    let commit = groups.send("g", commit(5)).await;
    let mut changes = Vec::new();
    for _ in 0..2 {
        // The intermediate shard has no append in flight and could stop immediately.
        changes.push(groups.partitions.send_change(&[led_by(1)]));
        changes.push(groups.send_change(&[led_by(1)]));
        groups.partitions.settle().await;
    }
    groups.partitions.work_all().await;
    for change in changes {
        change.wait().await;
    }
    assert_eq!(answer(commit).await, None);
    assert_eq!(groups.committed("g").await, 5);
}

#[actix::test]
async fn unregistered_incarnation_starts_no_shards() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    // After a restart, the metadata still has the previous incarnation.
    groups.change(&[registration(Uuid([1; 16]))]).await;
    assert!(groups.router.shards().is_empty());
    assert_eq!(groups.commit("g", 1).await, None);
    groups.change(&[registration(RUN), led_by(1)]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
}
