//! Compaction of `__consumer_offsets` while groups commit.

use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use crate::cleaner::StopCleaning;
use crate::cleaner::settings::CleanerSettings;
use milena_storage::disk::MemoryDisk;

/// Every batch gets a segment of its own.
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.bytes", "300"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "0"),
];

#[actix::test]
async fn committed_offsets_survive_compaction() {
    tokio::time::pause();
    let disk = Arc::new(MemoryDisk::new());
    let groups = GroupFixture::start(disk.clone(), COMPACTED).await;
    let settings = CleanerSettings {
        dedupe_bytes: 2 << 20,
        backoff: Duration::from_secs(1),
        ..CleanerSettings::default()
    };
    let cleaner = groups.partitions.start_cleaner(settings);
    let assert_all = async |groups: &GroupFixture, offset: i64| {
        for number in 0..5 {
            assert_eq!(groups.committed(&format!("g{number}")).await, offset);
        }
        assert_eq!(groups.committed("once").await, 7);
    };
    assert_eq!(groups.commit("once", 7).await, stored());
    let records = async |groups: &GroupFixture| {
        let read = groups.partitions.read(OFFSETS, 0, None).await.unwrap();
        let mut bytes = bytes::BytesMut::new();
        read.plan.read(&mut bytes).unwrap();
        milena_wire::record::batches(&bytes)
            .map(|batch| batch.unwrap().0.records_count)
            .sum::<i32>()
    };
    for offset in 0..40 {
        for number in 0..5 {
            let answer = groups.commit(&format!("g{number}"), offset).await;
            assert_eq!(answer, stored());
        }
        if offset % 10 == 0 {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    // Six keys, plus the records in the active segment.
    assert!(records(&groups).await <= 12, "{}", records(&groups).await);
    assert_all(&groups, 39).await;
    assert!(
        groups
            .partitions
            .dir
            .device
            .metrics()
            .cleaner
            .cleanings
            .get()
            >= 4
    );
    cleaner.send(StopCleaning).await.unwrap();
    groups.partitions.stop().await;
    // One-byte chunks make the loader cross every gap separately.
    for load_bytes in [1, 5 << 20] {
        let overrides = Overrides {
            load_bytes,
            ..Overrides::default()
        };
        let groups = GroupFixture::with(disk.clone(), COMPACTED, overrides).await;
        assert_all(&groups, 39).await;
        groups.partitions.stop().await;
    }
}
