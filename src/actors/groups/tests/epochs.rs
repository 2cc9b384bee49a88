//! Shards whose leader epoch ends, while nothing happens and while a commit is on its way.

use std::sync::Arc;

use super::fixture::*;
use crate::partition::host::tests::fixture::{outcome, topic_id};
use milena_coordination::messages::GroupError;
use milena_metadata::MetadataRecord;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, Uuid};
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record, encode};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch};

/// This broker leads the partition in a new epoch, or another broker does.
fn led_by(broker: i32) -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: topic_id(OFFSETS),
        partition: 0,
        isr: None,
        leader: Some(BrokerId(broker)),
        replicas: None,
    }
}

/// What another coordinator has put into the log: a commit of group `g`.
async fn commit_elsewhere(groups: &GroupFixture, offset: i64) {
    let record = Record::Offset {
        group: Arc::from("g"),
        topic: Arc::from("t"),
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
async fn leadership_that_left_and_came_back_between_two_changes_begins_with_the_log() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    commit_elsewhere(&groups, 7).await;
    assert_eq!(groups.committed("g").await, 1, "the shard does not know");
    groups.change(&[led_by(2), led_by(1)]).await;
    assert_eq!(groups.committed("g").await, 7);
    assert_eq!(groups.commit("g", 8).await, stored());
    assert_eq!(groups.quota.held(), 1);
}

#[actix::test]
async fn a_commit_on_its_way_into_the_log_when_the_epoch_ends_is_in_the_next_shard() {
    tokio::time::pause();
    let mut groups = GroupFixture::by_hand(Arc::new(MemoryDisk::new()), &[]).await;
    // The first append makes the log's files, on a disk that stands still.
    let commit = groups.send("g", commit(5)).await;
    let changed = groups.partitions.send_change(&[led_by(1)]);
    let told = groups.send_change(&[led_by(1)]);
    groups.partitions.settle().await;
    let loading = failed(GroupError::LoadInProgress);
    assert_eq!(groups.ask("g", fetch_all()).await, loading);
    groups.partitions.work_all().await;
    changed.wait().await;
    told.wait().await;
    // Who waited asks the coordinator of now, which must not know less than the log.
    assert_eq!(answer(commit).await, None);
    assert_eq!(groups.committed("g").await, 5);
}

#[actix::test]
async fn a_commit_on_its_way_when_two_epochs_end_is_in_the_shard_of_the_third() {
    tokio::time::pause();
    let mut groups = GroupFixture::by_hand(Arc::new(MemoryDisk::new()), &[]).await;
    let commit = groups.send("g", commit(5)).await;
    let mut told = Vec::new();
    for _ in 0..2 {
        // The shard in between has nothing on its way, and could end at once.
        told.push(groups.partitions.send_change(&[led_by(1)]));
        told.push(groups.send_change(&[led_by(1)]));
        groups.partitions.settle().await;
    }
    groups.partitions.work_all().await;
    for change in told {
        change.wait().await;
    }
    assert_eq!(answer(commit).await, None);
    assert_eq!(groups.committed("g").await, 5);
}

#[actix::test]
async fn a_run_of_the_broker_coordinates_nothing_before_it_has_registered() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    // As the next run finds it.
    groups.change(&[registration(Uuid([1; 16]))]).await;
    assert!(groups.router.shards().is_empty());
    assert_eq!(groups.commit("g", 1).await, None);
    groups.change(&[registration(RUN), led_by(1)]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
}
