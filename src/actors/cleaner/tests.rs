//! Tests of the cleaner with a partition host, with paused time and an in-memory disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::settings::CleanerSettings;
use super::{CleanerActor, StopCleaning};
use crate::control_plane::MetadataChanged;
use crate::partition::host::tests::fixture::{DIRECTORY, Fixture, outcome, topic, topic_id};
use crate::runtime::unfinished::unfinished;
use milena_metadata::{ConfigResource, Delta, Image, MetadataRecord, ResourceKind};
use milena_storage::checkpoint::{CLEANER_CHECKPOINT, read_offsets};
use milena_storage::disk::{Disk, FaultyDisk, MemoryDisk};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch};

const BACKOFF: Duration = Duration::from_secs(15);
/// Every batch gets a segment of its own.
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.bytes", "80"),
    ("min.cleanable.dirty.ratio", "0.1"),
];

fn settings() -> CleanerSettings {
    CleanerSettings {
        dedupe_bytes: 2 << 20,
        backoff: BACKOFF,
        ..CleanerSettings::default()
    }
}

fn keyed(key: &str, value: Option<&str>, timestamp: Timestamp) -> ValidBatch {
    let mut builder = BatchBuilder::new();
    let value = value.map(str::as_bytes);
    builder.append(timestamp, Some(key.as_bytes()), value, &[]);
    ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap()
}

async fn put(fixture: &Fixture, topic: u8, key: &str, value: &str) -> i64 {
    let batch = keyed(key, Some(value), fixture.clock.wall());
    outcome(fixture.append(topic, batch)).await.unwrap()
}

async fn fill(fixture: &Fixture, topic: u8) {
    for (key, value) in [
        ("a", "a0"),
        ("b", "b1"),
        ("a", "a2"),
        ("a", "a3"),
        ("b", "b4"),
    ] {
        put(fixture, topic, key, value).await;
    }
}

/// The records of [`fill`] after compaction, which leaves the active segment unchanged.
fn filled() -> Vec<(i64, String)> {
    vec![
        (1, "b1".to_owned()),
        (3, "a3".to_owned()),
        (4, "b4".to_owned()),
    ]
}

fn cleaned(fixture: &Fixture) -> Vec<(TopicPartition, Offset)> {
    let path = Path::new(DIRECTORY).join(CLEANER_CHECKPOINT);
    let offsets = read_offsets(fixture.disk.as_ref(), &path).unwrap();
    offsets.into_iter().collect()
}

async fn sleep_backoffs(backoffs: u32) {
    tokio::time::sleep(backoffs * BACKOFF + Duration::from_secs(1)).await;
}

fn metrics(fixture: &Fixture) -> &milena_telemetry::cleaner_metrics::CleanerMetrics {
    &fixture.dir.device.metrics().cleaner
}

#[actix::test]
async fn compaction_keeps_the_last_record_of_each_key_and_writes_its_checkpoint() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, COMPACTED)).await;
    let cleaner = fixture.start_cleaner(settings());
    fill(&fixture, 1).await;
    assert_eq!(fixture.read_all(1).await.len(), 5);
    sleep_backoffs(1).await;
    assert_eq!(fixture.read_all(1).await, filled());
    assert_eq!(
        cleaned(&fixture),
        [(TopicPartition::new("t", 0), Offset(4))]
    );
    assert_eq!(metrics(&fixture).cleanings.get(), 1);
    // The files of the replaced segments are removed a minute later.
    sleep_backoffs(5).await;
    let names = fixture.names("/logs/t-0");
    assert!(
        names.iter().all(|name| !name.ends_with(".deleted")),
        "{names:?}"
    );
    assert_eq!(metrics(&fixture).cleanings.get(), 1, "it is clean");
    cleaner.send(StopCleaning).await.unwrap();
    fixture.stop().await;
    // The next start resumes from the checkpoint.
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, COMPACTED)).await;
    assert!(fixture.dir.startup.was_stopped_cleanly());
    assert_eq!(
        fixture
            .dir
            .logs
            .cleaned(&TopicPartition::new("t", 0), topic_id(1)),
        Some(Offset(4))
    );
    let _cleaner = fixture.start_cleaner(settings());
    assert_eq!(put(&fixture, 1, "b", "b5").await, 5);
    put(&fixture, 1, "a", "a6").await;
    sleep_backoffs(1).await;
    let left = [(3, "a3"), (5, "b5"), (6, "a6")];
    let left = left.map(|(offset, value)| (offset, value.to_owned()));
    assert_eq!(fixture.read_all(1).await, left);
}

#[actix::test]
async fn only_compacted_topics_are_cleaned_and_a_topic_that_becomes_one_is() {
    tokio::time::pause();
    let mut records = topic("t", 1, COMPACTED);
    records.extend(topic("u", 2, &[("segment.bytes", "80")]));
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &records).await;
    let _cleaner = fixture.start_cleaner(settings());
    fill(&fixture, 1).await;
    fill(&fixture, 2).await;
    sleep_backoffs(1).await;
    assert_eq!(fixture.read_all(1).await, filled());
    assert_eq!(fixture.read_all(2).await.len(), 5);
    let policy = MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Topic,
            name: "u".to_owned(),
        },
        key: "cleanup.policy".to_owned(),
        value: Some("compact,delete".to_owned()),
    };
    fixture.change(&[policy]).await;
    sleep_backoffs(1).await;
    assert_eq!(fixture.read_all(2).await, filled());
}

#[actix::test]
async fn a_log_that_is_being_moved_is_cleaned_when_the_move_is_over() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, COMPACTED)).await;
    let _cleaner = fixture.start_cleaner(settings());
    fill(&fixture, 1).await;
    let name = TopicPartition::new("t", 0);
    let stop = Arc::default();
    fixture.dirs.note_move(&name, Arc::clone(&stop));
    sleep_backoffs(3).await;
    assert_eq!(fixture.read_all(1).await.len(), 5);
    fixture.dirs.forget_move(&name, &stop);
    sleep_backoffs(1).await;
    assert_eq!(fixture.read_all(1).await, filled());
}

#[actix::test]
async fn a_log_that_cannot_be_cleaned_is_counted_and_tried_again_until_it_can() {
    tokio::time::pause();
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    // Two batches to a segment, so that there is something to write.
    let configs = [COMPACTED, &[("segment.bytes", "160")]].concat();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &configs)).await;
    let _cleaner = fixture.start_cleaner(settings());
    fill(&fixture, 1).await;
    disk.limit_space(Some(0));
    sleep_backoffs(1).await;
    let shown = metrics(&fixture).clone();
    assert_eq!(shown.uncleanable_partitions.get(), 1);
    assert!(shown.uncleanable_bytes.get() > 0);
    sleep_backoffs(2).await;
    assert!(shown.failures.get() >= 2);
    assert_eq!(fixture.read_all(1).await.len(), 5);
    disk.limit_space(None);
    sleep_backoffs(8).await;
    assert_eq!(shown.uncleanable_partitions.get(), 0);
    assert_eq!(fixture.read_all(1).await, filled());
}

#[actix::test]
async fn a_stopped_cleaner_cleans_nothing_more() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, COMPACTED)).await;
    let cleaner = fixture.start_cleaner(settings());
    fill(&fixture, 1).await;
    cleaner.send(StopCleaning).await.unwrap();
    sleep_backoffs(3).await;
    assert_eq!(fixture.read_all(1).await.len(), 5);
    assert!(!cleaner.connected());
}

#[actix::test]
async fn a_partition_deleted_during_a_cleaning_is_released_and_its_successor_is_cleaned() {
    tokio::time::pause();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let mut fixture = Fixture::by_hand(disk, &topic("t", 1, COMPACTED)).await;
    let replies: Vec<_> = (0..5)
        .map(|number| {
            let value = number.to_string();
            fixture.append(1, keyed("a", Some(&value), fixture.clock.wall()))
        })
        .collect();
    fixture.work_all().await;
    for reply in replies {
        outcome(reply).await.unwrap();
    }
    let _cleaner = fixture.start_cleaner(settings());
    // `BeginCleaning` is sent, and waits because the directory's disk jobs are not being run.
    sleep_backoffs(1).await;
    let applied = fixture.send_change(&[MetadataRecord::RemoveTopic { id: topic_id(1) }]);
    fixture.work_all().await;
    applied.wait().await;
    assert_eq!(cleaned(&fixture), []);
    let applied = fixture.send_change(&topic("t", 2, COMPACTED));
    fixture.work_all().await;
    applied.wait().await;
    let replies: Vec<_> = (0..3)
        .map(|number| {
            let value = format!("new {number}");
            fixture.append(2, keyed("a", Some(&value), fixture.clock.wall()))
        })
        .collect();
    fixture.work_all().await;
    drop(replies);
    for _ in 0..4 {
        sleep_backoffs(1).await;
        fixture.work_all().await;
    }
    let left = [(1, "new 1".to_owned()), (2, "new 2".to_owned())];
    assert_eq!(fixture.read_all(2).await, left);
    assert_eq!(metrics(&fixture).uncleanable_partitions.get(), 0);
}

fn broker_config(key: &str, value: &str) -> Vec<MetadataRecord> {
    vec![MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Broker,
            name: String::new(),
        },
        key: key.to_owned(),
        value: Some(value.to_owned()),
    }]
}

async fn apply_metadata(cleaner: &Addr<CleanerActor>, records: &[MetadataRecord]) {
    let mut image = Image::default();
    records.iter().for_each(|record| image.replay(record));
    let delta = Arc::new(Delta::between(&Image::default(), &image));
    let (unfinished, finished) = unfinished();
    let (changed, _) = MetadataChanged::new(Arc::new(image), delta, unfinished);
    cleaner.do_send(changed);
    finished.wait().await;
}

#[actix::test]
async fn its_settings_change_while_it_runs() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, COMPACTED)).await;
    let slow = CleanerSettings {
        backoff: Duration::from_secs(100_000),
        ..settings()
    };
    let cleaner = fixture.start_cleaner(slow);
    fill(&fixture, 1).await;
    sleep_backoffs(3).await;
    assert_eq!(fixture.read_all(1).await.len(), 5);
    // The cleaner scans on the change, and every second from then on.
    apply_metadata(&cleaner, &broker_config("log.cleaner.backoff.ms", "1000")).await;
    fixture.settle().await;
    assert_eq!(fixture.read_all(1).await, filled());
    apply_metadata(&cleaner, &broker_config("log.cleaner.threads", "2")).await;
    for _ in 0..3 {
        put(&fixture, 1, "a", "again").await;
    }
    sleep_backoffs(1).await;
    let left =
        [4, 6, 7].map(|offset| (offset, if offset == 4 { "b4" } else { "again" }.to_owned()));
    assert_eq!(fixture.read_all(1).await, left);
}

#[actix::test]
async fn a_checkpoint_beyond_the_log_end_is_ignored() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, COMPACTED)).await;
    fill(&fixture, 1).await;
    fixture.stop().await;
    disk.write_file_atomically(
        &Path::new(DIRECTORY).join(CLEANER_CHECKPOINT),
        b"0\n1\nt 0 99\n",
    )
    .unwrap();
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, COMPACTED)).await;
    let _cleaner = fixture.start_cleaner(settings());
    sleep_backoffs(1).await;
    assert_eq!(fixture.read_all(1).await, filled());
}
