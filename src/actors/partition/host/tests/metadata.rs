//! Tests of metadata changes that arrive while logs are being opened or deleted. The tests run the
//! disk jobs manually.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::super::*;
use super::fixture::*;
use crate::log_dir::assignment::NotLocated;
use crate::partition::delayed_fetch::DelayedFetch;
use crate::partition::messages::GetView;
use crate::runtime::gather::gather;
use milena_metadata::MetadataRecord;
use milena_replication::FetchRefusal;
use milena_replication::data_loss::OtherReplicas;
use milena_storage::disk::{Call, Disk, FaultyDisk, MemoryDisk};
use milena_storage::replica_state::read_topic_ids;
use milena_wire::model::{BrokerId, DirectoryId, TopicPartition};

const NOT_LEADER: &str = "this broker does not lead the partition";

fn memory() -> Arc<dyn Disk> {
    Arc::new(MemoryDisk::new())
}

/// Returns the record that changes the leader of a topic's only partition.
fn led_by(leader: BrokerId, topic: u8) -> [MetadataRecord; 1] {
    [MetadataRecord::PartitionChange {
        topic_id: topic_id(topic),
        partition: 0,
        isr: None,
        leader: Some(leader),
        replicas: None,
    }]
}

fn deleted(topic: u8) -> MetadataRecord {
    MetadataRecord::RemoveTopic {
        id: topic_id(topic),
    }
}

/// Appends and runs the disk jobs. Returns the offset or the error text.
async fn write(fixture: &Fixture, topic: u8) -> Result<i64, String> {
    let reply = fixture.append(topic, batch("x", fixture.clock.wall()));
    fixture.work_all().await;
    outcome(reply).await
}

#[actix::test]
async fn a_leader_change_applies_while_other_logs_are_opened_and_deleted() {
    tokio::time::pause();
    let topics = [topic("t", 1, &[]), topic("old", 2, &[])].concat();
    let mut fixture = Fixture::by_hand(memory(), &topics).await;
    let slow = [topic("slow", 3, &[]), vec![deleted(2)]].concat();
    let slow = fixture.send_change(&slow);
    let mut led_elsewhere = fixture.send_change(&led_by(BrokerId(2), 1));
    fixture.settle().await;
    assert!(led_elsewhere.is_over(), "the disk has done nothing yet");
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
    fixture.send_change(&led_by(NODE, 1)).wait().await;
    fixture.work_all().await;
    slow.wait().await;
    assert_eq!(write(&fixture, 1).await, Ok(0));
    assert_eq!(write(&fixture, 3).await, Ok(0));
}

#[actix::test]
async fn a_partition_that_is_being_opened_responds_with_not_leader() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &[]).await;
    let applied = fixture.send_change(&topic("slow", 1, &[]));
    let opened = fixture.router.opened((topic_id(1), 0));
    fixture.settle().await;
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
    fixture.work_all().await;
    applied.wait().await;
    opened.await;
    assert_eq!(write(&fixture, 1).await, Ok(0));
}

#[actix::test]
async fn a_leader_change_during_the_opening_is_applied_afterwards() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &[]).await;
    fixture.send_change(&topic("t", 1, &[]));
    fixture.settle().await;
    fixture.send_change(&led_by(BrokerId(2), 1));
    fixture.work_all().await;
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
}

#[actix::test]
async fn recreating_a_topic_while_its_log_is_opened_leaves_only_the_last_one() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &[]).await;
    fixture.send_change(&topic("t", 1, &[]));
    fixture.settle().await;
    for id in 2..=4 {
        let records = [vec![deleted(id - 1)], topic("t", id, &[])].concat();
        fixture.send_change(&records);
        fixture.settle().await;
    }
    let last = fixture.send_change(&[]);
    fixture.work_all().await;
    last.wait().await;
    assert_eq!(write(&fixture, 4).await, Ok(0));
    for id in 1..=3 {
        assert_eq!(fixture.write(id, "x").await, Err("gone".to_owned()), "{id}");
    }
    assert_eq!(fixture.dirs.counts(), [1]);
    assert_eq!(fixture.dir.logs.count(), 1);
}

#[actix::test]
async fn a_name_is_free_when_the_log_that_had_it_is_deleted() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &topic("t", 1, &[])).await;
    let name = TopicPartition::new("t", 0);
    // The new topic id may hash to another host, which would make this call.
    let locate = |fixture: &Fixture| {
        fixture.dirs.locate(
            &name,
            topic_id(1),
            DirectoryId::ZERO,
            &[],
            OtherReplicas::None,
            0,
        )
    };
    fixture.send_change(&[deleted(1)]);
    fixture.settle().await;
    let Err(NotLocated::Taken(mut free)) = locate(&fixture) else {
        panic!("the directory still has its name");
    };
    assert!(!free.is_over());
    fixture.work_all().await;
    assert!(free.is_over());
    assert!(locate(&fixture).is_ok());
}

#[actix::test]
async fn a_clean_stop_closes_logs_that_were_being_opened() {
    tokio::time::pause();
    let disk = memory();
    let topics = [topic("a", 1, &[]), topic("b", 2, &[])].concat();
    let fixture = Fixture::start(Arc::clone(&disk), &topics).await;
    for id in 1..=2 {
        fixture.write(id, "x").await.unwrap();
    }
    drop(fixture);
    let mut fixture = Fixture::by_hand(Arc::clone(&disk), &topic("a", 1, &[])).await;
    fixture.send_change(&topic("b", 2, &[]));
    fixture.settle().await;
    let stopped = actix_rt::spawn(fixture.host.send(CloseAll));
    fixture.settle().await;
    assert!(!stopped.is_finished());
    fixture.work_all().await;
    stopped.await.unwrap().unwrap().unwrap();
    assert_eq!(fixture.dir.logs.unflushed_logs(), 0);
    // No log is opened once the shutdown has begun.
    fixture.send_change(&topic("c", 3, &[])).wait().await;
    assert_eq!(fixture.work().await, 0);
}

#[actix::test]
async fn a_directory_failure_during_the_opening_leaves_the_partition_offline() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let mut fixture = Fixture::by_hand(Arc::new(disk.clone()), &[]).await;
    let applied = fixture.send_change(&topic("t", 1, &[]));
    fixture.settle().await;
    disk.fail_after(Call::Name, 0);
    fixture.work_all().await;
    applied.wait().await;
    disk.repair();
    assert_eq!(fixture.write(1, "x").await, Err("gone".to_owned()));
    let again = fixture.send_change(&led_by(NODE, 1));
    fixture.work_all().await;
    again.wait().await;
    assert_eq!(fixture.write(1, "x").await, Err("gone".to_owned()));
}

#[actix::test]
async fn a_thousand_leader_changes_resolve_the_topic_settings_once() {
    tokio::time::pause();
    let mut records = topic("t", 1, &[]);
    for index in 1..1000 {
        let mut next = records[1].clone();
        if let MetadataRecord::Partition { partition, .. } = &mut next {
            *partition = index;
        }
        records.push(next);
    }
    let mut fixture = Fixture::start(memory(), &records).await;
    fixture.settings_read.store(0, Ordering::Relaxed);
    let changes: Vec<_> = (0..1000)
        .map(|partition| MetadataRecord::PartitionChange {
            topic_id: topic_id(1),
            partition,
            isr: None,
            leader: Some(BrokerId(2)),
            replicas: None,
        })
        .collect();
    fixture.change(&changes).await;
    assert_eq!(fixture.settings_read.load(Ordering::Relaxed), 1);
    let (slots, replies) = gather(1000);
    let requests = slots.into_iter().zip(0..).map(|(slot, partition)| {
        let request = GetView {
            current_epoch: None,
            any_replica: false,
            slot,
        };
        ((topic_id(1), partition), request)
    });
    fixture.router.send(requests.collect());
    let replies = replies.all().await;
    let refused = |reply: &Option<_>| matches!(reply, Some(Err(FetchRefusal::NotLeader)));
    assert_eq!(replies.iter().filter(|reply| refused(reply)).count(), 1000);
}

/// Returns the record that moves a topic's only replica to `broker`.
fn moved_to(broker: BrokerId, topic: u8) -> [MetadataRecord; 1] {
    [MetadataRecord::PartitionChange {
        topic_id: topic_id(topic),
        partition: 0,
        isr: Some(vec![broker]),
        leader: Some(broker),
        replicas: Some((vec![broker], vec![DirectoryId::ZERO])),
    }]
}

/// Returns the gauges of hosted and offline partitions.
fn shown(fixture: &Fixture) -> (i64, i64) {
    let metrics = &fixture.metrics;
    (metrics.partitions.get(), metrics.partitions_offline.get())
}

#[actix::test]
async fn a_partition_that_was_moved_to_another_broker_ends_here_and_its_log_is_deleted_later() {
    tokio::time::pause();
    let flushed = topic(
        "t",
        1,
        &[("flush.messages", "1"), ("file.delete.delay.ms", "60000")],
    );
    let topics = [flushed, topic("stays", 2, &[])].concat();
    let mut fixture = Fixture::by_hand(memory(), &topics).await;
    assert_eq!(write(&fixture, 1).await, Ok(0));
    assert_eq!(write(&fixture, 2).await, Ok(0));
    let parked = fixture.append(1, batch("x", fixture.clock.wall()));
    let waiter = DelayedFetch::new(1);
    fixture.read(1, 1, Some(waiter.waker())).await.unwrap();
    let moved = fixture.send_change(&moved_to(BrokerId(2), 1));
    fixture.settle().await;
    assert_eq!(
        outcome(parked).await,
        Err("the leader changed; the write may or may not be committed".to_owned())
    );
    assert!(waiter.waker().is_over());
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
    fixture.work_all().await;
    moved.wait().await;
    assert_eq!(shown(&fixture), (1, 0));
    assert_eq!(fixture.dirs.counts(), [1]);
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let checkpointed = read_topic_ids(fixture.disk.as_ref(), DIRECTORY.as_ref()).unwrap();
    assert_eq!(checkpointed.len(), 1);
    let remains = |fixture: &Fixture| {
        fixture
            .names(DIRECTORY)
            .into_iter()
            .filter(|name| name.starts_with("t-0"))
            .collect::<Vec<_>>()
    };
    assert!(matches!(&remains(&fixture)[..], [one] if one.ends_with("-delete")));
    tokio::time::sleep(Duration::from_secs(61)).await;
    fixture.work_all().await;
    assert_eq!(remains(&fixture), Vec::<String>::new());
}

#[actix::test]
async fn a_partition_that_comes_back_begins_with_an_empty_log() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &topic("t", 1, &[])).await;
    assert_eq!(write(&fixture, 1).await, Ok(0));
    // The partition returns before its old directory is renamed.
    fixture.send_change(&moved_to(BrokerId(2), 1));
    let back = fixture.send_change(&moved_to(NODE, 1));
    fixture.work_all().await;
    back.wait().await;
    assert_eq!(fixture.read_all(1).await, []);
    assert_eq!(write(&fixture, 1).await, Ok(0));
    // It leaves and returns again while its log is being opened.
    fixture.send_change(&moved_to(BrokerId(2), 1));
    fixture.work_all().await;
    for broker in [NODE, BrokerId(2), NODE] {
        fixture.send_change(&moved_to(broker, 1));
        fixture.settle().await;
    }
    fixture.work_all().await;
    assert_eq!(fixture.read_all(1).await, []);
    assert_eq!(write(&fixture, 1).await, Ok(0));
    assert_eq!(shown(&fixture), (1, 0));
}

#[actix::test]
async fn a_reassigned_partition_no_longer_counts_as_offline() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let mut fixture = Fixture::start(Arc::new(disk.clone()), &[]).await;
    disk.fail_after(Call::Name, 0);
    fixture.change(&topic("t", 1, &[])).await;
    disk.repair();
    assert_eq!(shown(&fixture), (0, 1));
    fixture.change(&moved_to(BrokerId(2), 1)).await;
    assert_eq!(shown(&fixture), (0, 0));
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
}
