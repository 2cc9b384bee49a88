//! Appends of group records: batching, waiting for commits, and disk failures.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use milena_coordination::messages::{CommitOffset, GroupError, Reply, Request};
use milena_storage::disk::{Call, FaultyDisk, MemoryDisk};
use milena_wire::record::{Codec, batches};

const FLUSHED: &[(&str, &str)] = &[("flush.messages", "1")];

fn memory() -> Arc<MemoryDisk> {
    Arc::new(MemoryDisk::new())
}

/// Returns the record count of each batch in the offsets topic.
async fn records_per_batch(groups: &GroupFixture) -> Vec<i32> {
    let read = groups.partitions.read(OFFSETS, 0, None).await.unwrap();
    let mut bytes = bytes::BytesMut::new();
    read.plan.read(&mut bytes).unwrap();
    batches(&bytes)
        .map(|batch| batch.unwrap().0.records_count)
        .collect()
}

#[actix::test]
async fn steps_queued_during_an_append_share_the_next_batch() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), &[]).await;
    let mut answers = vec![groups.send("first", commit(1)).await];
    for number in 0..10 {
        let group = format!("later-{number}");
        answers.push(groups.send(&group, commit(1)).await);
    }
    groups.partitions.work_all().await;
    for each in answers {
        assert_eq!(answer(each).await, stored());
    }
    assert_eq!(records_per_batch(&groups).await, [1, 10]);
}

#[actix::test]
async fn batches_respect_max_message_bytes_and_never_split_a_step() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), &[("max.message.bytes", "1000")]).await;
    let long = "x".repeat(300);
    let mut answers = Vec::new();
    for number in 0..5 {
        let request = commit_with(1, &long);
        answers.push(groups.send(&format!("g{number}"), request).await);
    }
    groups.partitions.work_all().await;
    for each in answers {
        assert_eq!(answer(each).await, stored());
    }
    assert_eq!(records_per_batch(&groups).await, [1, 2, 2]);
    let refused = groups.send("g0", commit_with(2, &"x".repeat(3_000))).await;
    assert_eq!(answer(refused).await, failed(GroupError::TooLarge));
    assert_eq!(groups.committed("g0").await, 1, "the offset is unchanged");
}

#[actix::test]
async fn reply_waits_until_its_records_are_committed() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), FLUSHED).await;
    let mut waiting = pin!(answer(groups.send("g", commit(1)).await));
    groups.partitions.work().await;
    assert_eq!(records_in_log(&groups), 1, "the record is appended");
    let reply = tokio::time::timeout(Duration::ZERO, waiting.as_mut()).await;
    assert!(reply.is_err(), "no reply before the flush");
    groups.partitions.work().await;
    assert_eq!(waiting.await, stored());
    assert!(
        groups.partitions.clock.now().0 < 10,
        "no timeout was needed"
    );
}

#[actix::test]
async fn explain_replies_immediately_while_a_commit_is_pending() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), FLUSHED).await;
    let waiting = groups.send("g", commit(1)).await;
    groups.partitions.work().await;
    let reply = answer(groups.send("g", Request::Explain).await).await;
    let Some(Reply::Explain {
        explanation: Ok(reply),
        ..
    }) = reply
    else {
        panic!("{reply:?}");
    };
    let expected =
        "no members; waiting for the replicas of __consumer_offsets-0 to commit this state";
    assert_eq!(reply.present, expected);
    assert_eq!(
        reply.advice.as_deref(),
        Some("milena why partition __consumer_offsets-0")
    );
    groups.partitions.work().await;
    assert_eq!(answer(waiting).await, stored());
}

fn records_in_log(groups: &GroupFixture) -> i64 {
    let logs = groups.partitions.dir.logs.list();
    logs[0].1.reader.log_end_offset().0
}

#[actix::test]
async fn read_waits_for_earlier_appends_to_be_committed() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), FLUSHED).await;
    let first = groups.send("g", commit(1)).await;
    groups.partitions.work().await;
    let mut look = pin!(answer(groups.send("g", fetch_all()).await));
    let reply = tokio::time::timeout(Duration::ZERO, look.as_mut()).await;
    assert!(
        reply.is_err(),
        "the reply would expose an uncommitted offset"
    );
    groups.partitions.work_all().await;
    assert_eq!(answer(first).await, stored());
    assert!(matches!(look.await, Some(Reply::FetchOffsets(Ok(_)))));
}

#[actix::test]
async fn reply_fails_at_the_commit_timeout() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), FLUSHED).await;
    let waiting = groups.send("g", commit(1)).await;
    groups.partitions.work().await;
    let reply = answer(waiting).await;
    assert_eq!(reply, failed(GroupError::CoordinatorNotAvailable));
    let now = u128::from(groups.partitions.clock.now().0);
    let due = COMMIT_TIMEOUT.as_millis();
    assert!((due..=due + 1).contains(&now), "{now}");
    groups.partitions.work_all().await;
    assert_eq!(
        groups.committed("g").await,
        1,
        "the appended record still takes effect"
    );
}

#[actix::test]
async fn full_disk_fails_the_step_and_the_group_recovers() {
    tokio::time::pause();
    let disk = FaultyDisk::new(memory());
    let groups = GroupFixture::start(Arc::new(disk.clone()), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    disk.limit_space(Some(20));
    let refused = failed(GroupError::CoordinatorNotAvailable);
    assert_eq!(groups.commit("g", 2).await, refused);
    assert_eq!(groups.committed("g").await, 1, "the offset is unchanged");
    disk.limit_space(None);
    assert_eq!(groups.commit("g", 3).await, stored());
    assert_eq!(groups.committed("g").await, 3);
}

#[actix::test]
async fn disk_failure_fails_all_writes_and_keeps_acknowledged_offsets() {
    tokio::time::pause();
    let disk = FaultyDisk::new(memory());
    let groups = GroupFixture::start(Arc::new(disk.clone()), &[]).await;
    assert_eq!(groups.commit("g", 1).await, stored());
    disk.fail_after(Call::Write, 0);
    let refused = failed(GroupError::CoordinatorNotAvailable);
    assert_eq!(groups.commit("g", 2).await, refused);
    assert_eq!(groups.commit("new", 1).await, refused);
    assert_eq!(groups.committed("g").await, 1);
    assert_eq!(
        groups.quota.held(),
        1,
        "a group that is not stored is not kept"
    );
}

#[actix::test]
async fn compressed_batches_are_written_and_loaded() {
    tokio::time::pause();
    let disk = memory();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let overrides = Overrides {
            codec,
            ..Overrides::default()
        };
        let groups = GroupFixture::with(disk.clone(), &[], overrides).await;
        let name = codec.name();
        let long = "x".repeat(2_000);
        assert_eq!(groups.call(name, commit_with(5, &long)).await, stored());
        groups.partitions.stop().await;
    }
    let groups = GroupFixture::start(disk, &[]).await;
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        assert_eq!(groups.committed(codec.name()).await, 5, "{}", codec.name());
    }
}

#[actix::test]
async fn a_group_with_more_offsets_than_one_batch_of_tombstones_can_be_deleted() {
    tokio::time::pause();
    let groups = GroupFixture::start(memory(), &[]).await;
    for start in [0, 10_000, 20_000] {
        let Request::CommitOffsets(mut request) = commit(7) else {
            unreachable!()
        };
        let one = request.offsets[0].clone();
        let partitions = start..start + 10_000;
        request.offsets = partitions
            .map(|partition| CommitOffset {
                partition,
                ..one.clone()
            })
            .collect();
        let stored = groups.call("g", Request::CommitOffsets(request)).await;
        assert!(matches!(stored, Some(Reply::CommitOffsets(Ok(_)))));
    }
    let deleted = groups.call("g", Request::Delete).await;
    assert_eq!(deleted, Some(Reply::Delete(Ok(()))));
    assert_eq!(groups.committed("g").await, -1);
    assert_eq!(groups.quota.held(), 0);
}

#[actix::test]
async fn list_groups_fails_instead_of_omitting_a_blocked_group() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), &[]).await;
    groups.partitions.work_all().await;
    let committing = groups.send("g", commit(1)).await;
    // The group's append is blocked until the disk runs again.
    let list = groups.list().await;
    assert_eq!(list, Err(GroupError::CoordinatorNotAvailable));
    groups.partitions.work_all().await;
    assert_eq!(answer(committing).await, stored());
    assert_eq!(groups.list().await.unwrap(), ["g Empty"]);
}

#[actix::test]
async fn group_is_not_reported_missing_before_its_deletion_is_committed() {
    tokio::time::pause();
    let groups = GroupFixture::by_hand(memory(), FLUSHED).await;
    let first = groups.send("g", commit(1)).await;
    groups.partitions.work_all().await;
    assert_eq!(answer(first).await, stored());
    for _ in 0..2 {
        let reply = groups.call("g", Request::Delete).await;
        assert_eq!(reply, failed(GroupError::CoordinatorNotAvailable));
    }
    groups.partitions.work_all().await;
    assert_eq!(groups.committed("g").await, -1);
    assert_eq!(groups.quota.held(), 0);
}
