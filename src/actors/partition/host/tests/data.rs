//! Tests of appends, flushes, reads and delayed fetches.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::fixture::*;
use crate::log::retention::ApplyRetention;
use crate::partition::cold_read::PlannedRead;
use crate::partition::delayed_fetch::DelayedFetch;
use milena_replication::Acks;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::Offset;

const FLUSHED: &[(&str, &str)] = &[("flush.messages", "1")];

fn memory() -> Arc<MemoryDisk> {
    Arc::new(MemoryDisk::new())
}

#[actix::test]
async fn an_append_returns_its_offset_and_can_be_read() {
    tokio::time::pause();
    let fixture = Fixture::start(memory(), &topic("t", 1, &[])).await;
    assert_eq!(fixture.write(1, "a").await, Ok(0));
    assert_eq!(fixture.write(1, "b").await, Ok(1));
    let found = fixture.read_all(1).await;
    assert_eq!(found, [(0, "a".to_owned()), (1, "b".to_owned())]);
    assert_eq!(fixture.write(9, "unknown").await, Err("gone".to_owned()));
}

#[actix::test]
async fn appends_that_wait_for_the_disk_share_a_flush() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let first = fixture.append(1, batch("a", EPOCH));
    assert_eq!(
        fixture.work().await,
        1,
        "the files are created on a disk thread"
    );
    let more: Vec<_> = (0..10)
        .map(|_| fixture.append(1, batch("b", EPOCH)))
        .collect();
    fixture.settle().await;
    let read = fixture.read(1, 0, None).await.unwrap();
    assert!(
        read.plan.is_empty(),
        "nothing is committed before its flush"
    );
    assert_eq!(fixture.work().await, 1, "the flush of the first");
    assert_eq!(outcome(first).await, Ok(0));
    assert_eq!(
        fixture.work().await,
        1,
        "one flush covers all later appends"
    );
    for (at, reply) in more.into_iter().enumerate() {
        assert_eq!(outcome(reply).await, Ok(at as i64 + 1));
    }
    assert_eq!(fixture.work().await, 0);
}

#[actix::test]
async fn a_flush_requested_while_the_log_is_on_a_disk_thread_still_runs() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let first = fixture.append(1, batch("a", EPOCH));
    fixture.work().await;
    // While the first flush is running, a second append requests another, and retention takes the
    // log to a disk thread.
    let second = fixture.append(1, batch("b", EPOCH));
    fixture.settle().await;
    for (_, log) in fixture.dir.logs.list() {
        log.actor.do_send(ApplyRetention {
            high_watermark: Offset(0),
        });
    }
    fixture.work_all().await;
    assert_eq!(outcome(first).await, Ok(0));
    assert_eq!(outcome(second).await, Ok(1));
    assert_eq!(
        fixture.clock.now().0,
        0,
        "no request waited for its deadline"
    );
}

#[actix::test]
async fn appends_keep_their_order_while_the_log_is_on_a_disk_thread() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, &[])).await;
    let mut replies = Vec::new();
    for sequence in 0..6 {
        replies.push(fixture.append(1, numbered(sequence, EPOCH)));
        if sequence % 2 == 0 {
            fixture.settle().await;
        }
    }
    // A retry of the last batch is detected as a duplicate.
    replies.push(fixture.append(1, numbered(5, EPOCH)));
    fixture.work_all().await;
    let mut offsets = Vec::new();
    for reply in replies {
        offsets.push(outcome(reply).await.unwrap());
    }
    assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 5]);
}

#[actix::test]
async fn a_write_the_disk_does_not_confirm_times_out_at_its_deadline() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let timeout = Duration::from_millis(700);
    let reply = fixture.append_as(1, batch("a", EPOCH), Acks::All, timeout);
    fixture.work().await;
    let outcome = outcome(reply).await;
    assert_eq!(
        outcome,
        Err("timed out waiting for replication; the write may or may not be committed".to_owned())
    );
    assert!((700..=701).contains(&fixture.clock.now().0));
}

#[actix::test]
async fn deleting_a_topic_drops_pending_writes_and_frees_its_name() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let parked = fixture.append(1, batch("a", EPOCH));
    fixture.work().await;
    let mut records = vec![milena_metadata::MetadataRecord::RemoveTopic { id: topic_id(1) }];
    records.extend(topic("t", 2, &[]));
    let applied = fixture.send_change(&records);
    fixture.work_all().await;
    applied.wait().await;
    assert_eq!(outcome(parked).await, Err("gone".to_owned()));
    let new = fixture.append(2, batch("new", EPOCH));
    fixture.work_all().await;
    assert_eq!(outcome(new).await, Ok(0));
    assert_eq!(fixture.read_all(2).await, [(0, "new".to_owned())]);
}

#[actix::test]
async fn a_delayed_fetch_sees_a_deletion_before_the_image_is_published() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &topic("t", 1, &[])).await;
    let waiter = DelayedFetch::new(1);
    let read = fixture.read(1, 0, Some(waiter.waker())).await.unwrap();
    assert!(read.plan.is_empty());
    let deletion = milena_metadata::MetadataRecord::RemoveTopic { id: topic_id(1) };
    let applied = fixture.send_change(&[deletion]);
    waiter.woken().await;
    let newest = fixture.router.newest(&ArcSwap::default());
    assert!(newest.version > 0 && newest.topic_by_id(&topic_id(1)).is_none());
    fixture.work_all().await;
    applied.wait().await;
}

#[actix::test]
async fn other_partitions_are_served_while_a_topic_is_created() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &topic("t", 1, &[])).await;
    let first = fixture.append(1, batch("a", EPOCH));
    fixture.work_all().await;
    assert_eq!(outcome(first).await, Ok(0));
    let applied = fixture.send_change(&topic("slow", 2, &[]));
    fixture.settle().await;
    assert_eq!(fixture.write(1, "b").await, Ok(1), "the disk does nothing");
    fixture.work_all().await;
    applied.wait().await;
}

#[actix::test]
async fn a_delayed_fetch_is_woken_when_enough_is_committed() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let size = batch("a", EPOCH).bytes.len();
    let waiter = DelayedFetch::new(2 * size);
    let read = fixture.read(1, 0, Some(waiter.waker())).await.unwrap();
    assert!(read.plan.is_empty());
    let first = fixture.append(1, batch("a", EPOCH));
    fixture.work().await;
    assert!(!waiter.waker().is_over(), "it is not on the disk yet");
    fixture.work().await;
    assert_eq!(outcome(first).await, Ok(0));
    assert!(!waiter.waker().is_over(), "one batch is not enough");
    let second = fixture.append(1, batch("b", EPOCH));
    fixture.work_all().await;
    assert_eq!(outcome(second).await, Ok(1));
    waiter.woken().await;
}

#[actix::test]
async fn a_delayed_fetch_is_woken_whenever_a_new_read_would_satisfy_it() {
    tokio::time::pause();
    let configs = [("segment.bytes", "1000"), FLUSHED[0]];
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, &configs)).await;
    let enough =
        |read: &PlannedRead, wanted| read.plan.is_complete() || read.plan.available() >= wanted;
    let mut from = 0;
    let mut waited = 0;
    for step in 0..300 {
        let wanted = 1 + step * 7919 % 1500;
        let waiter = DelayedFetch::new(wanted);
        let mut read = fixture.read(1, from, Some(waiter.waker())).await.unwrap();
        while !enough(&read, wanted) {
            waited += 1;
            drop(fixture.append(1, batch(&"x".repeat(step * 31 % 400), EPOCH)));
            fixture.settle().await;
            if waited % 3 > 0 {
                fixture.work().await;
            }
            read = fixture.read(1, from, None).await.unwrap();
            let woken = waiter.waker().is_over();
            assert!(woken || !enough(&read, wanted), "step {step}");
        }
        from = read.plan.next_offset().0;
    }
    assert!(waited > 300);
}

#[actix::test]
async fn a_delayed_fetch_counts_records_appended_during_the_previous_flush() {
    tokio::time::pause();
    let fixture = Fixture::by_hand(memory(), &topic("t", 1, FLUSHED)).await;
    let first = fixture.append(1, batch("a", EPOCH));
    fixture.work().await;
    // The first flush is already running and does not cover the second append.
    let second = fixture.append(1, batch("b", EPOCH));
    fixture.work().await;
    assert_eq!(outcome(first).await, Ok(0));
    let size = batch("a", EPOCH).bytes.len();
    let waiter = DelayedFetch::new(2 * size);
    let read = fixture.read(1, 0, Some(waiter.waker())).await.unwrap();
    assert_eq!(read.plan.available(), size);
    fixture.work_all().await;
    assert_eq!(outcome(second).await, Ok(1));
    assert!(waiter.waker().is_over());
}
