//! The life cycle of shards and groups: loading, leadership, limits and retention.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use crate::groups::shard::LoseGroup;
use crate::partition::host::tests::fixture::{DIRECTORY, topic, topic_id};
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_metadata::MetadataRecord;
use milena_storage::disk::{Disk, MemoryDisk, OpenMode};
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS};
use milena_wire::record::{BatchBuilder, ControlType, Scratch, ValidBatch};

pub(super) fn memory() -> Arc<MemoryDisk> {
    Arc::new(MemoryDisk::new())
}

/// Moves the leadership of the partition to `broker`.
pub(super) fn leader(broker: i32) -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: topic_id(OFFSETS),
        partition: 0,
        isr: None,
        leader: Some(BrokerId(broker)),
        replicas: None,
    }
}

#[actix::test]
async fn committed_offsets_survive_a_restart() {
    tokio::time::pause();
    let disk = memory();
    let groups = GroupFixture::start(disk.clone(), &[]).await;
    for offset in 0..20 {
        assert_eq!(groups.commit("g", offset).await, stored());
        assert_eq!(groups.commit(&format!("g{offset}"), offset).await, stored());
    }
    groups.partitions.stop().await;
    // A byte at a time, so that every batch is a chunk of its own.
    let overrides = Overrides {
        load_bytes: 1,
        ..Overrides::default()
    };
    let groups = GroupFixture::with(disk, &[], overrides).await;
    assert_eq!(groups.committed("g").await, 19);
    assert_eq!(groups.committed("g7").await, 7);
    assert_eq!(groups.committed("nobody").await, -1);
    let list = groups.list().await.unwrap();
    assert!(list.len() == 21 && list.is_sorted(), "{list:?}");
    assert_eq!(groups.quota.held(), 21);
}

#[actix::test]
async fn requests_fail_with_load_in_progress_while_the_shard_loads() {
    tokio::time::pause();
    let disk = memory();
    let groups = GroupFixture::start(disk.clone(), &[]).await;
    assert_eq!(groups.commit("g", 4).await, stored());
    groups.partitions.stop().await;
    let groups = GroupFixture::by_hand(disk, &[]).await;
    let loading = failed(GroupError::LoadInProgress);
    assert_eq!(groups.commit("g", 5).await, loading);
    assert_eq!(groups.list().await, Err(GroupError::LoadInProgress));
    groups.partitions.work_all().await;
    assert_eq!(groups.committed("g").await, 4);
}

#[actix::test]
async fn corrupt_batch_makes_the_shard_unavailable_instead_of_serving_stale_offsets() {
    tokio::time::pause();
    let disk = memory();
    let groups = GroupFixture::start(disk.clone(), &[]).await;
    assert_eq!(groups.commit("g", 4).await, stored());
    assert_eq!(groups.commit("g", 5).await, stored());
    groups.partitions.stop().await;
    let log = format!("{DIRECTORY}/{CONSUMER_OFFSETS}-0/{:020}.log", 0);
    let log = Path::new(&log);
    let bytes = disk.open(log, OpenMode::Read).unwrap().length().unwrap();
    // The second-to-last byte is in the record of the second commit.
    let position = usize::try_from(bytes).unwrap() - 2;
    disk.flip_bit(log, position, 0).unwrap();
    let groups = GroupFixture::start(disk, &[]).await;
    let unavailable = failed(GroupError::CoordinatorNotAvailable);
    assert_eq!(groups.call("g", fetch_all()).await, unavailable);
    assert_eq!(groups.commit("g", 6).await, unavailable);
}

#[actix::test]
async fn undecodable_records_are_counted_and_skipped() {
    tokio::time::pause();
    let disk = memory();
    let groups = GroupFixture::start(disk.clone(), &[]).await;
    assert_eq!(groups.commit("before", 1).await, stored());
    let append = |builder: BatchBuilder| {
        let batch = builder.build().unwrap();
        let batch = ValidBatch::from_builder(batch, &mut Scratch::new()).unwrap();
        groups.partitions.append(OFFSETS, batch)
    };
    for key in [None, Some(&b"\x00\x01\xff"[..]), Some(&b"\x00"[..])] {
        let mut builder = BatchBuilder::new();
        builder.append(START, key, Some(b"?"), &[]);
        append(builder).all().await;
    }
    // A record of an unsupported group type is not an error.
    let mut unknown = BatchBuilder::new();
    unknown.append(START, Some(b"\x7f\xff\x00"), None, &[]);
    append(unknown).all().await;
    let mut control = BatchBuilder::new().control();
    control.append(START, Some(&ControlType::Commit.key()), Some(&[0; 6]), &[]);
    append(control).all().await;
    assert_eq!(groups.commit("after", 2).await, stored());
    groups.partitions.stop().await;
    let groups = GroupFixture::start(disk, &[]).await;
    assert_eq!(groups.committed("before").await, 1);
    assert_eq!(groups.committed("after").await, 2);
    assert_eq!(groups.metrics.group_records_skipped.get(), 3);
}

#[actix::test]
async fn shard_stops_on_lost_leadership_and_reloads_when_it_returns() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(memory(), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    let joining = groups.send("g", join("", 10_000)).await;
    groups.change(&[leader(2)]).await;
    drop(joining);
    assert_eq!(
        groups.commit("g", 2).await,
        None,
        "this broker is not the coordinator"
    );
    assert!(groups.router.shards().is_empty());
    assert_eq!(groups.quota.held(), 0);
    groups.change(&[leader(1)]).await;
    assert_eq!(groups.committed("g").await, 1, "loaded from the log");
}

#[actix::test]
async fn deleting_the_offsets_topic_deletes_its_groups() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(memory(), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    let id = topic_id(OFFSETS);
    groups.change(&[MetadataRecord::RemoveTopic { id }]).await;
    assert_eq!(groups.commit("g", 2).await, None);
    groups
        .change(&topic(milena_wire::model::CONSUMER_OFFSETS, 2, &[]))
        .await;
    assert_eq!(
        groups.committed("g").await,
        -1,
        "the recreated topic is empty"
    );
}

#[actix::test]
async fn group_limit_rejects_only_new_groups() {
    tokio::time::pause();
    let overrides = Overrides {
        groups_max: 3,
        ..Overrides::default()
    };
    let groups = GroupFixture::with(memory(), &[], overrides).await;
    for number in 0..3 {
        assert_eq!(groups.commit(&format!("g{number}"), 1).await, stored());
    }
    let refused = failed(GroupError::TooManyGroups);
    assert_eq!(groups.commit("one-more", 1).await, refused);
    assert_eq!(groups.commit("g1", 2).await, stored());
    assert_eq!(
        groups.committed("one-more").await,
        -1,
        "a fetch creates no group"
    );
    assert_eq!(
        groups.call("g0", Request::Delete).await,
        Some(Reply::Delete(Ok(())))
    );
    groups.partitions.settle().await;
    assert_eq!(groups.quota.held(), 2, "the deletion releases its quota");
    assert_eq!(groups.commit("one-more", 1).await, stored());
}

#[actix::test]
async fn rejected_join_leaves_no_group_behind() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    for number in 0..10 {
        // The session timeout is below the minimum.
        let refused = groups.call(&format!("g{number}"), join("", 1)).await;
        assert!(matches!(refused, Some(Reply::Join(Err(_)))), "{refused:?}");
    }
    groups.partitions.settle().await;
    assert_eq!(groups.quota.held(), 0);
}

#[actix::test]
async fn periodic_check_removes_expired_offsets() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    let week = Duration::from_secs(7 * 24 * 60 * 60);
    tokio::time::sleep(week - Duration::from_secs(1)).await;
    assert_eq!(groups.committed("g").await, 1);
    tokio::time::sleep(EXPIRY_INTERVAL + Duration::from_secs(2)).await;
    groups.partitions.settle().await;
    assert_eq!(groups.committed("g").await, -1);
    assert_eq!(groups.quota.held(), 0, "the empty group is removed too");
}

#[actix::test]
async fn deleting_a_topic_deletes_its_offsets() {
    tokio::time::pause();
    let mut groups = GroupFixture::start(memory(), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    let id = topic_id(ORDERS_ID);
    groups
        .send_change(&[MetadataRecord::RemoveTopic { id }])
        .wait()
        .await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert_eq!(groups.committed("g").await, -1);
}

#[actix::test]
async fn group_actor_panic_reloads_the_whole_shard() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    for offset in 0..5 {
        assert_eq!(groups.commit("lost", offset).await, stored());
        assert_eq!(groups.commit("other", offset).await, stored());
    }
    groups.router.shards()[0].do_send(LoseGroup("lost"));
    groups.partitions.settle().await;
    assert_eq!(
        groups.commit("lost", 9).await,
        None,
        "the request is dropped, so the client retries"
    );
    groups.partitions.settle().await;
    assert_eq!(groups.committed("lost").await, 4);
    assert_eq!(groups.committed("other").await, 4);
    assert_eq!(groups.commit("lost", 9).await, stored());
    assert_eq!(groups.quota.held(), 2);
}

#[actix::test]
async fn group_id_too_long_for_a_record_is_rejected() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    let longest = "x".repeat(32_767);
    assert_eq!(groups.commit(&longest, 1).await, stored());
    let refused = failed(GroupError::InvalidGroupId);
    assert_eq!(groups.commit(&format!("{longest}x"), 1).await, refused);
}
