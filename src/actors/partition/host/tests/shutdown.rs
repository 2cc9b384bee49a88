//! Tests of clean shutdowns with many partitions, and of the starts after them.

use std::sync::Arc;

use super::super::*;
use super::fixture::*;
use milena_metadata::MetadataRecord;
use milena_storage::closed_logs::CLOSED_LOGS_FILE;
use milena_storage::disk::{Call, Disk, FaultyDisk, MemoryDisk, OpenMode};
use milena_wire::model::Offset;

/// Enough partitions to make a shutdown sync the whole file system.
const MANY: u8 = 100;

fn many() -> Vec<MetadataRecord> {
    let topics = 1..=MANY;
    topics
        .flat_map(|id| topic(&format!("t{id}"), id, &[]))
        .collect()
}

async fn write_all(fixture: &Fixture, value: &str) {
    for id in 1..=MANY {
        fixture.write(id, value).await.unwrap();
    }
}

async fn expect_all(fixture: &Fixture, values: &[&str]) {
    let expected: Vec<(i64, String)> = (0..)
        .zip(values)
        .map(|(at, value)| (at, (*value).to_owned()))
        .collect();
    for id in 1..=MANY {
        assert_eq!(fixture.read_all(id).await, expected, "{id}");
    }
}

#[actix::test]
async fn a_clean_stop_of_many_partitions_flushes_them_all_at_once() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "a").await;
    assert_eq!(fixture.dir.logs.unflushed_logs(), usize::from(MANY));
    let dir = Arc::clone(&fixture.dir);
    fixture.stop().await;
    assert_eq!(dir.logs.unflushed_logs(), 0);
    disk.lose_power(&mut |_, _| 0);
    let fixture = Fixture::start(Arc::new(disk), &many()).await;
    expect_all(&fixture, &["a"]).await;
    write_all(&fixture, "b").await;
    expect_all(&fixture, &["a", "b"]).await;
}

#[actix::test]
async fn a_stop_whose_flush_fails_is_not_a_clean_one_and_raises_no_recovery_point() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "a").await;
    disk.fail_after(Call::Sync, 0);
    assert!(fixture.host.send(CloseAll).await.unwrap().is_err());
    assert!(fixture.dir.device.is_unclean());
    assert_eq!(fixture.dir.logs.unflushed_logs(), usize::from(MANY));
    disk.repair();
    drop(fixture);
    let fixture = Fixture::start(Arc::new(disk), &many()).await;
    expect_all(&fixture, &["a"]).await;
}

#[actix::test]
async fn a_start_after_a_clean_stop_reads_no_file_of_any_partition() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "a").await;
    fixture.stop().await;
    let mut fixture = Fixture::start(Arc::new(disk.clone()), &[]).await;
    disk.fail_after(Call::Read, 0);
    fixture.change(&many()).await;
    assert_eq!(fixture.dir.logs.count(), usize::from(MANY));
    disk.repair();
    // A shutdown without new records writes to no partition either.
    disk.fail_after(Call::Write, 0);
    fixture.host.send(CloseAll).await.unwrap().unwrap();
    assert_eq!(fixture.dir.logs.unflushed_logs(), 0);
}

#[actix::test]
async fn the_closed_logs_file_is_ignored_after_a_later_crash() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "a").await;
    fixture.stop().await;
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "b").await;
    drop(fixture);
    // The closed-logs file of the earlier shutdown remains, but the clean-shutdown marker is gone.
    let left = std::path::Path::new(DIRECTORY).join(CLOSED_LOGS_FILE);
    assert!(disk.exists(&left).unwrap());
    let fixture = Fixture::start(Arc::new(disk), &many()).await;
    expect_all(&fixture, &["a", "b"]).await;
}

#[actix::test]
async fn a_corrupt_closed_logs_file_falls_back_to_recovery() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &many()).await;
    write_all(&fixture, "a").await;
    fixture.stop().await;
    let file = std::path::Path::new(DIRECTORY).join(CLOSED_LOGS_FILE);
    let file = disk.open(&file, OpenMode::Write).unwrap();
    file.truncate(file.length().unwrap() / 2).unwrap();
    let fixture = Fixture::start(Arc::new(disk), &many()).await;
    expect_all(&fixture, &["a"]).await;
}

#[actix::test]
async fn deleted_records_stay_deleted_when_the_log_is_opened_as_it_was_closed() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(1, value).await.unwrap();
    }
    let start = fixture.delete_records(1, 2).await.unwrap().unwrap();
    assert_eq!(start, Offset(2));
    fixture.stop().await;
    for _ in 0..2 {
        let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
        fixture.stop().await;
    }
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, &[])).await;
    assert_eq!(fixture.log_start(1).await, 2);
}
