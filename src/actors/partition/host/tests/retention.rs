//! Tests of retention, DeleteRecords and the directories of removed topics.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::super::*;
use super::fixture::*;
use crate::log_dir::assignment::LogDirs;
use crate::runtime::disk_threads::DiskThreads;
use milena_metadata::{ConfigResource, MetadataRecord, ResourceKind};
use milena_replication::data_loss::OtherReplicas;
use milena_storage::disk::{Disk, FaultyDisk, MemoryDisk};
use milena_wire::model::Offset;

const ROUND: Duration = Duration::from_secs(300);

#[actix::test]
async fn expired_segments_are_deleted_and_their_files_removed_a_minute_later() {
    tokio::time::pause();
    let configs = [("retention.ms", "650000"), ("segment.ms", "60000")];
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &configs)).await;
    fixture.start_maintenance(ROUND);
    fixture.write(1, "old").await.unwrap();
    tokio::time::sleep(Duration::from_secs(400)).await;
    fixture.write(1, "young").await.unwrap();
    assert_eq!(fixture.log_start(1).await, 0);
    // At the retention run at 900 s, the first segment is 900 s old and the second 500 s.
    tokio::time::sleep(Duration::from_secs(501)).await;
    assert_eq!(fixture.read_all(1).await, [(1, "young".to_owned())]);
    let logs = |fixture: &Fixture| {
        let names = fixture.names("/logs/t-0");
        names
            .into_iter()
            .filter(|name| name.contains(".log"))
            .collect::<Vec<_>>()
    };
    let old = "00000000000000000000.log";
    let young = "00000000000000000001.log";
    assert_eq!(logs(&fixture), [format!("{old}.deleted"), young.to_owned()]);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(logs(&fixture), [young]);
    // Eventually the active segment expires too, and offsets continue.
    tokio::time::sleep(Duration::from_secs(1200)).await;
    assert_eq!(fixture.read_all(1).await, []);
    assert_eq!(fixture.log_start(1).await, 2);
    assert_eq!(fixture.write(1, "next").await, Ok(2));
}

#[actix::test]
async fn retention_runs_after_the_initial_delay_and_applies_new_settings() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let configs = [("retention.ms", "1000"), ("file.delete.delay.ms", "5000")];
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &configs)).await;
    fixture.write(1, "old").await.unwrap();
    fixture.stop().await;
    let mut fixture = Fixture::start(Arc::new(disk), &topic("t", 1, &configs)).await;
    fixture.start_maintenance(ROUND);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(fixture.log_start(1).await, 1);
    fixture.write(1, "kept for ever").await.unwrap();
    let set = |value: &str| MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Topic,
            name: "t".to_owned(),
        },
        key: "retention.ms".to_owned(),
        value: Some(value.to_owned()),
    };
    fixture.change(&[set("-1")]).await;
    tokio::time::sleep(3 * ROUND).await;
    assert_eq!(fixture.read_all(1).await, [(1, "kept for ever".to_owned())]);
    fixture.change(&[set("2000")]).await;
    tokio::time::sleep(ROUND).await;
    assert_eq!(fixture.log_start(1).await, 2);
    assert_eq!(fixture.dir.device.metrics().segments_deleted.get(), 2);
}

#[actix::test]
async fn deleted_records_stay_deleted_after_a_crash_at_once() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(1, value).await.unwrap();
    }
    fixture.delete_records(1, 2).await.unwrap().unwrap();
    // The process dies before the first periodic checkpoint.
    drop(fixture);
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, &[])).await;
    assert_eq!(fixture.read_all(1).await, [(2, "c".to_owned())]);
    assert!(fixture.read(1, 1, None).await.is_err());
}

#[actix::test]
async fn open_files_are_bounded_and_closed_when_idle() {
    tokio::time::pause();
    let names: Vec<String> = (0..10).map(|number| format!("t{number}")).collect();
    let topics: Vec<_> = names
        .iter()
        .zip(1..)
        .flat_map(|(name, id)| topic(name, id, &[]))
        .collect();
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topics).await;
    fixture.start_maintenance(ROUND);
    for offset in 0..3 {
        for id in 1..=10 {
            assert_eq!(fixture.write(id, "x").await, Ok(offset));
            assert!(fixture.dir.device.open_files().count() <= OPEN_FILES_MAX);
        }
    }
    for id in 1..=10 {
        assert_eq!(fixture.read_all(id).await.len(), 3);
        assert!(fixture.dir.device.open_files().count() <= OPEN_FILES_MAX);
    }
    tokio::time::sleep(2 * ROUND + Duration::from_secs(1)).await;
    assert_eq!(fixture.dir.device.open_files().count(), 0);
    assert_eq!(fixture.write(1, "y").await, Ok(3));
    assert_eq!(fixture.dir.device.open_files().count(), 1);
}

#[actix::test]
async fn a_log_larger_than_its_retention_loses_its_oldest_segments() {
    tokio::time::pause();
    let configs = [("retention.bytes", "2500000"), ("segment.bytes", "1048576")];
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &configs)).await;
    fixture.start_maintenance(ROUND);
    for _ in 0..5 {
        fixture.write(1, &"x".repeat(1_000_000)).await.unwrap();
    }
    tokio::time::sleep(ROUND + Duration::from_secs(1)).await;
    assert_eq!(fixture.log_start(1).await, 2);
}

#[actix::test]
async fn deleted_records_stay_deleted_over_a_restart_and_are_counted_from_the_start() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(1, value).await.unwrap();
    }
    assert!(fixture.delete_records(1, 4).await.unwrap().is_err());
    let start = fixture.delete_records(1, 2).await.unwrap().unwrap();
    assert_eq!(start, Offset(2));
    assert!(fixture.read(1, 1, None).await.is_err());
    fixture.stop().await;
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, &[])).await;
    assert!(fixture.dir.startup.was_stopped_cleanly());
    assert_eq!(fixture.read_all(1).await, [(2, "c".to_owned())]);
}

#[actix::test]
async fn a_recreated_topic_inherits_nothing_even_after_a_crash() {
    tokio::time::pause();
    // A full disk keeps the old checkpoints in place when the new log is opened.
    for free_bytes in [None, Some(0)] {
        let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
        let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
        for value in ["a", "b", "c"] {
            fixture.write(1, value).await.unwrap();
        }
        fixture.delete_records(1, 3).await.unwrap().unwrap();
        fixture.stop().await;
        let mut fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
        assert_eq!(fixture.log_start(1).await, 3);
        disk.limit_space(free_bytes);
        fixture
            .change(&[MetadataRecord::RemoveTopic { id: topic_id(1) }])
            .await;
        fixture.change(&topic("t", 2, &[])).await;
        assert_eq!(fixture.log_start(2).await, 0);
        disk.limit_space(None);
        assert_eq!(fixture.write(2, "new").await, Ok(0));
        // The process dies before the first periodic checkpoint.
        drop(fixture);
        let fixture = Fixture::start(Arc::new(disk), &topic("t", 2, &[])).await;
        assert_eq!(fixture.log_start(2).await, 0);
        assert_eq!(fixture.read_all(2).await, [(0, "new".to_owned())]);
    }
}

#[actix::test]
async fn a_recreated_topic_inherits_nothing_from_a_partly_written_checkpoint() {
    tokio::time::pause();
    let cases = (0..100)
        .step_by(5)
        .flat_map(|it| [(it, None), (it, Some(0))]);
    for (free_bytes, free_at_recreation) in cases {
        let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
        let mut fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
        fixture.write(1, "old").await.unwrap();
        disk.limit_space(Some(free_bytes));
        let _ = fixture.delete_records(1, 1).await;
        disk.limit_space(free_at_recreation);
        fixture
            .change(&[MetadataRecord::RemoveTopic { id: topic_id(1) }])
            .await;
        fixture.change(&topic("t", 2, &[])).await;
        disk.limit_space(None);
        // The log may have to wait for the next attempt to open it.
        if fixture.write(2, "new").await.is_err() {
            tokio::time::sleep(ROUND).await;
            assert_eq!(fixture.write(2, "new").await, Ok(0));
        }
        drop(fixture);
        let fixture = Fixture::start(Arc::new(disk), &topic("t", 2, &[])).await;
        assert_eq!(fixture.log_start(2).await, 0, "{free_bytes} free bytes");
    }
}

#[actix::test]
async fn a_deleted_partition_is_renamed_and_removed_after_the_delay() {
    tokio::time::pause();
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    fixture.write(1, "a").await.unwrap();
    fixture
        .change(&[MetadataRecord::RemoveTopic { id: topic_id(1) }])
        .await;
    let partitions = |fixture: &Fixture| {
        let names = fixture.names(DIRECTORY);
        names
            .into_iter()
            .filter(|name| name.starts_with("t-0"))
            .collect::<Vec<_>>()
    };
    assert!(partitions(&fixture)[0].ends_with("-delete"));
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(partitions(&fixture), [""; 0]);
}

#[actix::test]
async fn the_directory_of_an_unknown_topic_is_left_alone_and_set_aside_before_the_name_is_used() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    fixture.write(1, "theirs").await.unwrap();
    fixture.stop().await;
    let mut fixture = Fixture::start(Arc::new(disk.clone()), &[]).await;
    let unknown = fixture.dirs.unknown(&Image::default());
    assert_eq!(unknown, [format!("{DIRECTORY}/t-0")]);
    fixture.change(&topic("t", 2, &[])).await;
    assert_eq!(fixture.write(2, "ours").await, Ok(0));
    assert_eq!(fixture.read_all(2).await, [(0, "ours".to_owned())]);
    let names = fixture.names(DIRECTORY);
    let stray = names.iter().find(|name| name.ends_with("-stray")).unwrap();
    let kept = Path::new(DIRECTORY)
        .join(stray)
        .join("00000000000000000000.log");
    assert!(
        disk.open(&kept, milena_storage::disk::OpenMode::Read)
            .unwrap()
            .length()
            .unwrap()
            > 0
    );
}

#[actix::test]
async fn partitions_reassigned_while_the_broker_was_down_are_set_aside() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let stays = topic("stays", 2, &[]);
    let before = [topic("moved", 1, &[]), stays.clone()].concat();
    let fixture = Fixture::start(Arc::new(disk.clone()), &before).await;
    fixture.write(1, "mine").await.unwrap();
    fixture.write(2, "mine").await.unwrap();
    fixture.stop().await;
    let mut after = before.clone();
    if let MetadataRecord::Partition { replicas, .. } = &mut after[1] {
        *replicas = vec![milena_wire::model::BrokerId(9)];
    }
    let mut image = Image::default();
    after.iter().for_each(|record| image.replay(record));
    let fixture = Fixture::start(Arc::new(disk.clone()), &stays).await;
    // A partition that the metadata does not know stays untouched.
    let nothing = Image::default();
    for image in [&nothing, &image] {
        fixture.dirs.set_strays_aside(image, NODE, &|| [5; 16]);
        fixture.settle().await;
        let names = fixture.names(DIRECTORY);
        let is_there = |name: &str| names.iter().any(|other| other == name);
        assert!(is_there("stays-0"));
        assert_eq!(is_there("moved-0"), image.topic("moved").is_none());
    }
    let names = fixture.names(DIRECTORY);
    let aside = names.iter().find(|name| name.ends_with("-stray")).unwrap();
    assert!(aside.starts_with("moved-0."), "{aside}");
}

#[actix::test]
async fn partitions_of_a_new_topic_spread_over_the_log_directories() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    let dirs = vec![Arc::clone(&fixture.dir), Arc::clone(&fixture.dir)];
    let dirs = LogDirs::new(dirs, Default::default());
    (0..6)
        .map(|partition| milena_wire::model::TopicPartition::new("t", partition))
        .for_each(|name| {
            let located = dirs.locate(
                &name,
                topic_id(1),
                DirectoryId::ZERO,
                &[],
                OtherReplicas::None,
                0,
            );
            assert!(located.is_ok());
        });
    assert_eq!(dirs.counts(), [3, 3]);
}

#[actix::test]
async fn logs_are_opened_on_the_recovery_threads_until_startup_ends() {
    tokio::time::pause();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let mut fixture = Fixture::by_hand(disk, &[]).await;
    let (own, opening) = DiskThreads::manual();
    fixture.dir.startup.set_recovery_threads(own);
    let applied = fixture.send_change(&topic("early", 1, &[]));
    fixture.settle().await;
    assert_eq!(fixture.work().await, 0);
    assert_eq!(opening.work_off(), 1);
    applied.wait().await;
    fixture.dir.startup.end();
    let applied = fixture.send_change(&topic("late", 2, &[]));
    assert_eq!(fixture.work().await, 1);
    assert_eq!(opening.work_off(), 0);
    applied.wait().await;
}
