//! Tests of what the checkpoints contain, and of when they are written.

use std::path::Path;
use std::sync::Arc;

use crate::partition::host::tests::fixture::{DIRECTORY, Fixture, topic, topic_id};
use milena_storage::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    read_offsets,
};
use milena_storage::disk::counting::CountingDisk;
use milena_storage::disk::seeded::SeededDisk;
use milena_storage::disk::{Disk, FaultyDisk, MemoryDisk};
use milena_storage::own_file::OwnFile;
use milena_storage::reserve::Reserve;
use milena_wire::model::{Offset, TopicPartition};

const FILES: [&str; 3] = [
    CLEANER_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    RECOVERY_POINT_CHECKPOINT,
];

/// Returns the partition's entry in a checkpoint file, or `None` if the entry or the file is
/// missing.
fn entry(fixture: &Fixture, file: &str) -> Option<i64> {
    let path = Path::new(DIRECTORY).join(file);
    let offsets = read_offsets(fixture.disk.as_ref(), &path).unwrap();
    offsets.get(&TopicPartition::new("t", 0)).map(|o| o.0)
}

/// Removes the checkpoint files, runs one periodic write and returns the entries that it wrote.
fn round(fixture: &Fixture) -> [Option<i64>; 3] {
    for file in FILES {
        // The files do not exist before the first write.
        let _ = fixture.disk.remove_file(&Path::new(DIRECTORY).join(file));
    }
    fixture.dir.logs.write_checkpoints(false).unwrap();
    FILES.map(|file| entry(fixture, file))
}

#[actix::test]
async fn only_changed_checkpoints_are_written() {
    tokio::time::pause();
    let configs = [("cleanup.policy", "compact,delete")];
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &configs)).await;
    fixture.write(1, "a").await.unwrap();
    assert_eq!(round(&fixture), [None, Some(1), Some(0)]);
    assert_eq!(round(&fixture), [None; 3]);
    fixture.write(1, "b").await.unwrap();
    assert_eq!(round(&fixture)[1], Some(2));
    let name = TopicPartition::new("t", 0);
    let log = fixture.dir.logs.open_log(&name).unwrap();
    assert!(fixture.dir.logs.note_cleaned(&name, &log.actor, Offset(1)));
    assert_eq!(round(&fixture)[0], Some(1));
    assert_eq!(round(&fixture), [None; 3]);
    fixture.dir.logs.remove(&name);
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let empty = |file: &&str| {
        let path = Path::new(DIRECTORY).join(file);
        fixture.disk.exists(&path).unwrap() && entry(&fixture, file).is_none()
    };
    assert!(FILES.iter().all(empty));
}

#[actix::test]
async fn delete_records_writes_the_same_bytes_beside_100_logs_as_beside_2() {
    tokio::time::pause();
    let mut bytes = Vec::new();
    for logs in [2, 100] {
        let disk = CountingDisk::new(Arc::new(MemoryDisk::new()));
        let topics = Vec::from_iter((1..=logs).flat_map(|id| topic(&format!("t{id}"), id, &[])));
        let fixture = Fixture::start(Arc::new(disk.clone()), &topics).await;
        for id in 1..=logs {
            write_and_delete(&fixture, id, 1).await;
        }
        fixture.dir.logs.write_checkpoints(false).unwrap();
        disk.take_bytes();
        write_and_delete(&fixture, 1, 2).await;
        bytes.push(disk.take_bytes());
    }
    assert_eq!(bytes[0], bytes[1]);
}

async fn write_and_delete(fixture: &Fixture, topic: u8, before: i64) {
    for value in ["a", "b"] {
        fixture.write(topic, value).await.unwrap();
    }
    fixture
        .delete_records(topic, before)
        .await
        .unwrap()
        .unwrap();
}

#[actix::test]
async fn a_deletion_survives_crashes_and_a_clean_stop_leaves_it_in_kafkas_checkpoint() {
    tokio::time::pause();
    let disk = SeededDisk::new(1);
    let topics = [topic("t", 1, &[]), topic("u", 2, &[])].concat();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topics).await;
    write_and_delete(&fixture, 2, 1).await;
    write_and_delete(&fixture, 1, 1).await;
    write_and_delete(&fixture, 1, 2).await;
    assert_eq!(entry(&fixture, LOG_START_CHECKPOINT), Some(1));

    let disk = disk.copy(|_| true);
    let fixture = Fixture::start(Arc::new(disk.clone()), &topics).await;
    write_and_delete(&fixture, 2, 3).await;

    let disk = disk.copy(|_| true);
    let fixture = Fixture::start(Arc::new(disk.clone()), &topics).await;
    assert_eq!(
        [fixture.log_start(1).await, fixture.log_start(2).await],
        [2, 3]
    );
    write_and_delete(&fixture, 1, 4).await;
    let directory = Path::new(DIRECTORY);
    assert!(disk.exists(&OwnFile::LogStarts.path(directory)).unwrap());
    fixture.stop().await;
    assert!(!disk.exists(&OwnFile::LogStarts.path(directory)).unwrap());
    let starts = read_offsets(&disk, &directory.join(LOG_START_CHECKPOINT)).unwrap();
    assert_eq!(starts[&TopicPartition::new("t", 0)], Offset(4));
}

#[actix::test]
async fn deletions_on_a_disk_without_space_use_the_reserve_and_survive_a_crash() {
    tokio::time::pause();
    let disk = SeededDisk::new(1);
    let topics = topic("t", 1, &[]);
    let fixture = Fixture::start(Arc::new(disk.clone()), &topics).await;
    write_and_delete(&fixture, 1, 1).await;
    fixture.write(1, "c").await.unwrap();
    fixture.write(1, "d").await.unwrap();
    let reserve = Reserve::of_log_dir(Path::new(DIRECTORY), 1 << 20);
    reserve.fill(&disk).unwrap();
    for before in [2, 3] {
        disk.limit_space(Some(0));
        fixture.delete_records(1, before).await.unwrap().unwrap();
    }
    let fixture = Fixture::start(Arc::new(disk.copy(|_| true)), &topics).await;
    assert_eq!(fixture.log_start(1).await, 3);
}

/// Crashes a broker whose topic `t` has three records, and leaves it the checkpoints of an earlier
/// topic of that name, as a full disk does.
async fn crash_with_earlier_checkpoints(disk: &FaultyDisk) {
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 2, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(2, value).await.unwrap();
    }
    drop(fixture);
    let write = |file: &str, value: &str| {
        let text = format!("0\n1\nt 0 {value}\n");
        disk.write_file_atomically(&Path::new(DIRECTORY).join(file), text.as_bytes())
            .unwrap();
    };
    for file in FILES.iter().chain([&LOG_START_CHECKPOINT]) {
        write(file, "2");
    }
    write("milena-checkpoint-topics", &topic_id(1).to_string());
}

#[actix::test]
async fn a_recreated_topic_does_not_count_as_compacted() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    crash_with_earlier_checkpoints(&disk).await;
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 2, &[])).await;
    fixture.dir.logs.write_checkpoints(false).unwrap();
    assert_eq!(entry(&fixture, CLEANER_CHECKPOINT), None);
}

#[actix::test]
async fn a_log_that_opens_during_a_write_does_not_get_the_start_of_its_predecessor() {
    tokio::time::pause();
    let name = TopicPartition::new("t", 0);
    let elsewhere = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 2, &[])).await;
    elsewhere.write(2, "a").await.unwrap();
    let new_log = elsewhere.dir.logs.open_log(&name).unwrap();

    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    crash_with_earlier_checkpoints(&disk).await;
    let fixture = Fixture::start(Arc::new(disk.clone()), &[]).await;
    let logs = Arc::clone(&fixture.dir.logs);
    let file = format!("{HIGH_WATERMARK_CHECKPOINT}.tmp");
    disk.before_open(file, move || logs.add(name, new_log));
    fixture.dir.logs.write_checkpoints(true).unwrap();
    assert_eq!(fixture.dir.logs.count(), 1);
    drop(fixture);

    let fixture = Fixture::start(Arc::new(disk), &topic("t", 2, &[])).await;
    assert_eq!(fixture.log_start(2).await, 0);
}
