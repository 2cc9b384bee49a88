//! Changes of the metadata while logs are being opened and deleted, on a disk that stands still until
//! a test says otherwise.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::super::*;
use super::fixture::*;
use crate::log_dir::assignment::{Elsewhere, NotLocated};
use crate::partition::delayed_fetch::DelayedFetch;
use crate::partition::messages::Look;
use crate::runtime::gather::gather;
use milena_metadata::MetadataRecord;
use milena_replication::FetchRefusal;
use milena_storage::disk::{Call, Disk, FaultyDisk, MemoryDisk};
use milena_wire::model::{BrokerId, DirectoryId, TopicPartition};

const NOT_LEADER: &str = "this broker does not lead the partition";

fn memory() -> Arc<dyn Disk> {
    Arc::new(MemoryDisk::new())
}

/// The only partition of a topic has another leader.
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

/// Writes and lets the disk work; the offset, or what went wrong.
async fn write(fixture: &Fixture, topic: u8) -> Result<i64, String> {
    let answer = fixture.append(topic, batch("x", fixture.clock.wall()));
    fixture.work_all().await;
    outcome(answer).await
}

#[actix::test]
async fn an_open_partition_hears_of_its_new_leader_while_other_logs_are_opened_and_deleted() {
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
async fn a_partition_that_is_being_opened_sends_clients_to_the_metadata() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &[]).await;
    let told = fixture.send_change(&topic("slow", 1, &[]));
    let opened = fixture.router.opened((topic_id(1), 0));
    fixture.settle().await;
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
    fixture.work_all().await;
    told.wait().await;
    opened.await;
    assert_eq!(write(&fixture, 1).await, Ok(0));
}

#[actix::test]
async fn a_partition_that_was_opened_knows_who_led_it_last() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(memory(), &[]).await;
    fixture.send_change(&topic("t", 1, &[]));
    fixture.settle().await;
    fixture.send_change(&led_by(BrokerId(2), 1));
    fixture.work_all().await;
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
}

#[actix::test]
async fn topics_deleted_and_made_anew_while_their_logs_are_opened_leave_the_last_one() {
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
    // As asked by the host of another arbiter, which the new topic's id may name.
    let locate = |fixture: &Fixture| {
        fixture
            .dirs
            .locate(&name, DirectoryId::ZERO, &[], Elsewhere::Nothing)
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
async fn a_clean_stop_closes_what_was_being_opened() {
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
    // Nothing is opened for a broker that stops.
    fixture.send_change(&topic("c", 3, &[])).wait().await;
    assert_eq!(fixture.work().await, 0);
}

#[actix::test]
async fn a_directory_that_fails_while_a_log_in_it_is_opened_takes_it_along() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let mut fixture = Fixture::by_hand(Arc::new(disk.clone()), &[]).await;
    let told = fixture.send_change(&topic("t", 1, &[]));
    fixture.settle().await;
    disk.fail_after(Call::Name, 0);
    fixture.work_all().await;
    told.wait().await;
    disk.repair();
    assert_eq!(fixture.write(1, "x").await, Err("gone".to_owned()));
    let again = fixture.send_change(&led_by(NODE, 1));
    fixture.work_all().await;
    again.wait().await;
    assert_eq!(fixture.write(1, "x").await, Err("gone".to_owned()));
}

#[actix::test]
async fn a_thousand_changes_of_leader_are_one_message_and_one_look_at_the_settings() {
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
    let led_elsewhere = (0..1000).map(|partition| MetadataRecord::PartitionChange {
        topic_id: topic_id(1),
        partition,
        isr: None,
        leader: Some(BrokerId(2)),
        replicas: None,
    });
    let changes: Vec<_> = led_elsewhere.collect();
    fixture.change(&changes).await;
    assert_eq!(fixture.settings_read.load(Ordering::Relaxed), 1);
    let (slots, answers) = gather(1000);
    let looks = slots.into_iter().zip(0..).map(|(slot, partition)| {
        let look = Look {
            current_epoch: None,
            any_replica: false,
            slot,
        };
        ((topic_id(1), partition), look)
    });
    fixture.router.send(looks.collect());
    let answers = answers.all().await;
    let refused = |answer: &Option<_>| matches!(answer, Some(Err(FetchRefusal::NotLeader)));
    assert_eq!(
        answers.iter().filter(|answer| refused(answer)).count(),
        1000
    );
}

/// The only partition of a topic has its replica on this broker.
fn moved_to(broker: BrokerId, topic: u8) -> [MetadataRecord; 1] {
    [MetadataRecord::PartitionChange {
        topic_id: topic_id(topic),
        partition: 0,
        isr: Some(vec![broker]),
        leader: Some(broker),
        replicas: Some((vec![broker], vec![DirectoryId::ZERO])),
    }]
}

/// The numbers shown of partitions that are here, and of those that should be and are not.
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
        Err("another broker leads now; whether it stays is not known".to_owned())
    );
    assert!(waiter.waker().is_over());
    assert_eq!(fixture.write(1, "x").await, Err(NOT_LEADER.to_owned()));
    fixture.work_all().await;
    moved.wait().await;
    assert_eq!(shown(&fixture), (1, 0));
    assert_eq!(fixture.dirs.counts(), [1]);
    let checkpoints = fixture.dir.logs.checkpoints();
    assert_eq!(checkpoints.high_watermarks.len(), 1);
    let remains = |fixture: &Fixture| {
        let names = fixture.names(DIRECTORY).into_iter();
        names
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
    // Before its log has another name.
    fixture.send_change(&moved_to(BrokerId(2), 1));
    let back = fixture.send_change(&moved_to(NODE, 1));
    fixture.work_all().await;
    back.wait().await;
    assert_eq!(fixture.read_all(1).await, []);
    assert_eq!(write(&fixture, 1).await, Ok(0));
    // And while its log is opened.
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
async fn an_offline_partition_that_was_moved_away_is_not_missed() {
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
