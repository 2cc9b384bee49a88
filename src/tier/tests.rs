//! Tests of uploads, manifests, garbage collection and ownership, over the in-memory store.

mod recovery;

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use milena_storage::disk::{Disk as _, MemoryDisk, OpenMode};
use milena_storage::leader_epochs::LeaderEpochs;
use milena_storage::transaction_index::AbortedTransaction;
use milena_wire::model::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicId, Uuid};
use milena_wire::record::{BatchBuilder, BatchHeader};

use crate::manifest::PAGE_SEGMENTS;
use crate::*;

pub(crate) const TOPIC: TopicId = Uuid([7; 16]);
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch(3);

pub(crate) fn setup() -> (SeededStore, PartitionTier) {
    let store = SeededStore::new(1);
    let tier = Tier::for_test(Arc::new(store.clone()), "ours");
    (store, tier.partition(TOPIC, 0))
}

/// Returns a batch with one record, whose timestamp is ten times its offset.
pub(crate) fn batch(offset: i64, size: usize) -> Bytes {
    let mut builder = BatchBuilder::new().base_offset(Offset(offset));
    builder.append(Timestamp(offset * 10), None, Some(&vec![1; size]), &[]);
    builder.build().unwrap()
}

pub(crate) fn source_of(offsets: Range<i64>, bytes: &[u8]) -> SegmentSource {
    let disk = MemoryDisk::volatile();
    disk.create_dir_all(Path::new("/log")).unwrap();
    let file = disk.open(Path::new("/log/0"), OpenMode::Create).unwrap();
    file.write_at(&[IoSlice::new(bytes)], 0).unwrap();
    let mut leader_epochs = LeaderEpochs::default();
    leader_epochs.assign(LeaderEpoch(1), Offset(0));
    leader_epochs.assign(LeaderEpoch(2), Offset(5));
    SegmentSource {
        file,
        range: 0..bytes.len() as u64,
        base_offset: Offset(offsets.start),
        end_offset: Offset(offsets.end),
        modified: Timestamp(1),
        aborted: Vec::new(),
        producer_snapshot: offsets.end.to_be_bytes().to_vec(),
        leader_epochs,
    }
}

pub(crate) fn source(offsets: Range<i64>) -> SegmentSource {
    let batches: Vec<Bytes> = offsets.clone().map(|offset| batch(offset, 10)).collect();
    source_of(offsets, &batches.concat())
}

pub(crate) async fn try_append(
    partition: &PartitionTier,
    base: &Manifest,
    epoch: LeaderEpoch,
    source: SegmentSource,
) -> Result<Manifest, TierError> {
    let mut upload = partition.begin_upload(base, epoch, source)?;
    let change = ManifestChange {
        append: Some(partition.upload(&mut upload, &Unthrottled).await?),
        ..ManifestChange::default()
    };
    partition.write_manifest(base, epoch, change).await
}

/// Appends `count` segments of two offsets each.
pub(crate) async fn filled(partition: &PartitionTier, count: i64) -> Manifest {
    let mut manifest = Manifest::default();
    for index in 0..count {
        let source = source(2 * index..2 * index + 2);
        let appended = try_append(partition, &manifest, EPOCH, source).await;
        manifest = appended.unwrap();
    }
    manifest
}

pub(crate) fn trim(start: i64) -> ManifestChange {
    ManifestChange {
        log_start_offset: Some(Offset(start)),
        ..ManifestChange::default()
    }
}

fn truncate(end: i64) -> ManifestChange {
    ManifestChange {
        truncate_to: Some(Offset(end)),
        ..ManifestChange::default()
    }
}

async fn read_all(partition: &PartitionTier, segment: &SegmentInfo) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    for chunk in &partition.load_segment(segment).await.unwrap().chunks {
        let bytes = partition.read_chunk(segment, chunk).await.unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        assert_eq!(header.base_offset, chunk.base_offset);
        chunks.push(bytes);
    }
    chunks
}

pub(crate) fn keys(store: &SeededStore, part: &str) -> Vec<String> {
    let keys = store.objects().into_keys();
    keys.filter(|key| key.contains(part)).collect()
}

#[tokio::test]
async fn large_segment_is_split_at_batch_boundaries_and_read_back() {
    let (store, partition) = setup();
    let sizes = [3 << 20, 1 << 19, 3 << 20, 3 << 20, 9 << 20, 5];
    let batches = (0..).zip(sizes).map(|(offset, size)| batch(offset, size));
    let bytes = batches.collect::<Vec<_>>().concat();
    let aborted = vec![AbortedTransaction {
        producer_id: ProducerId(4),
        first_offset: Offset(1),
        last_offset: Offset(99),
        last_stable_offset: Offset(100),
    }];
    let source = SegmentSource {
        aborted: aborted.clone(),
        ..source_of(0..6, &bytes)
    };
    let written = try_append(&partition, &Manifest::default(), EPOCH, source).await;
    let written = written.unwrap();
    let manifest = partition.load_manifest(written.reference().unwrap()).await;
    assert_eq!(manifest.as_ref(), Ok(&written));
    let segment = written.last_segment().unwrap();
    assert_eq!(written.size_bytes(), bytes.len() as u64);
    assert!(read_all(&partition, &segment).await.concat() == bytes);
    assert_eq!(keys(&store, ".000").len(), 4);

    let metadata = partition.load_segment(&segment).await.unwrap();
    assert_eq!(metadata.aborted, aborted);
    let chunks = [0, 1, 2, 5, 6].map(|offset| metadata.chunk_for_offset(Offset(offset)));
    assert_eq!(chunks, [Some(0), Some(0), Some(1), Some(4), None]);
    let chunk = metadata.chunk_for_timestamp(Timestamp(21), Offset(0));
    assert_eq!(chunk, Some(2));
    let snapshot = partition.load_producer_snapshot(&segment).await.unwrap();
    assert_eq!(snapshot, 6_i64.to_be_bytes());
}

#[tokio::test]
async fn segment_of_another_replica_is_uploaded_from_the_end_of_the_tier() {
    let (_, partition) = setup();
    let first = filled(&partition, 2).await;
    let second = try_append(&partition, &first, LeaderEpoch(4), source(1..7)).await;
    let second = second.unwrap();
    let segment = second.last_segment().unwrap();
    assert_eq!(
        segment.base_offset..segment.end_offset,
        Offset(4)..Offset(7)
    );
    let expected = [4, 5, 6].map(|offset| batch(offset, 10)).concat();
    assert_eq!(read_all(&partition, &segment).await, [expected]);
    assert_eq!(second.leader_epochs().to_text(), "0\n2\n1 0\n2 5\n");
    let again = try_append(&partition, &second, LeaderEpoch(4), source(5..7)).await;
    assert!(matches!(again, Err(TierError::Overlap { .. })));
}

#[tokio::test]
async fn damaged_local_segment_is_not_uploaded() {
    let good = [batch(0, 10), batch(1, 10)].concat();
    let mut flipped = good.clone();
    *flipped.last_mut().unwrap() ^= 1;
    let reordered = [batch(1, 10), batch(0, 10)].concat();
    for bytes in [&flipped[..], &reordered, &good[..good.len() - 1], &[0; 99]] {
        let (store, partition) = setup();
        let source = source_of(0..2, bytes);
        let result = try_append(&partition, &Manifest::default(), EPOCH, source).await;
        assert!(matches!(result, Err(TierError::DamagedSource(_))));
        assert_eq!(keys(&store, ".meta"), [""; 0]);
    }
}

#[tokio::test]
async fn paged_manifest_supports_search_retention_and_truncation() {
    let (store, partition) = setup();
    let count = 2 * PAGE_SEGMENTS as i64 + 10;
    let manifest = filled(&partition, count).await;
    assert_eq!(
        (manifest.root.pages.len(), manifest.root.tail.len()),
        (2, 10)
    );
    let size = manifest.first_segment().unwrap().size;
    for offset in 0..=2 * count {
        let expected = (offset < 2 * count).then_some(Offset(offset / 2 * 2));
        let found = partition
            .segment_for_offset(&manifest, Offset(offset))
            .await;
        assert_eq!(found.unwrap().map(|it| it.base_offset), expected);
        let found = partition.segment_for_timestamp(&manifest, Timestamp(offset * 10), Offset(0));
        assert_eq!(found.await.unwrap().map(|it| it.base_offset), expected);
    }
    for (before, excess, start) in [(None, 0, 0), (None, 3 * size - 1, 4), (Some(6000), 0, 600)] {
        let found = partition.retention_start(&manifest, before.map(Timestamp), excess);
        assert_eq!(found.await, Ok(Offset(start)));
    }

    let trimmed = partition.write_manifest(&manifest, EPOCH, trim(601)).await;
    let trimmed = trimmed.unwrap();
    let cut = partition
        .write_manifest(&trimmed, EPOCH, truncate(701))
        .await;
    let cut = cut.unwrap();
    assert_eq!(
        cut.log_start_offset()..cut.end_offset(),
        Offset(601)..Offset(700)
    );
    assert_eq!(cut.first_segment().unwrap().base_offset, Offset(600));
    assert_eq!((cut.segment_count(), cut.size_bytes()), (50, 50 * size));
    let collected = partition
        .collect_garbage(cut.reference().unwrap(), Sweep::Full)
        .await
        .unwrap();
    assert_eq!(collected.segments + 50, count.cast_unsigned());
    assert_eq!(keys(&store, "topics/").len(), 50 * 3 + 1);
    let verified = partition
        .verify(&cut, Offset::ZERO, Depth::Records)
        .await
        .unwrap();
    assert_eq!((verified.segments, verified.problems), (50, Vec::new()));
}

#[tokio::test]
async fn emptied_tier_accepts_new_segments() {
    for change in [trim(4), truncate(0)] {
        let (store, partition) = setup();
        let manifest = filled(&partition, 2).await;
        let empty = partition.write_manifest(&manifest, EPOCH, change).await;
        let empty = empty.unwrap();
        assert!(empty.is_empty() && empty.size_bytes() == 0);
        partition
            .collect_garbage(empty.reference().unwrap(), Sweep::Full)
            .await
            .unwrap();
        assert_eq!(keys(&store, "segments/"), [""; 0]);
        let next = try_append(&partition, &empty, EPOCH, source(8..9)).await;
        let next = next.unwrap();
        assert_eq!(
            next.log_start_offset()..next.end_offset(),
            Offset(8)..Offset(9)
        );
    }
}

#[tokio::test]
async fn collection_spares_pending_uploads_and_objects_of_newer_leaders() {
    let (store, partition) = setup();
    let base = filled(&partition, 2).await;
    let mut pending = partition.begin_upload(&base, EPOCH, source(4..6)).unwrap();
    let pending = partition.upload(&mut pending, &Unthrottled).await.unwrap();
    let trimmed = partition
        .write_manifest(&base, EPOCH, trim(2))
        .await
        .unwrap();
    let collected = partition
        .collect_garbage(trimmed.reference().unwrap(), Sweep::Full)
        .await;
    assert_eq!(collected.unwrap().segments, 1);
    let metadata = partition.load_segment(&pending.info).await;
    assert!(metadata.is_ok(), "the leader can still commit its upload");

    let newer = try_append(&partition, &trimmed, LeaderEpoch(4), source(4..7)).await;
    let newer = newer.unwrap();
    let before = store.objects();
    let stale = partition
        .collect_garbage(trimmed.reference().unwrap(), Sweep::Full)
        .await;
    assert_eq!(stale, Ok(Collected::default()));
    assert_eq!(store.objects(), before);
    let collected = partition
        .collect_garbage(newer.reference().unwrap(), Sweep::Full)
        .await;
    assert_eq!(collected.unwrap().segments, 1);
    assert!(partition.load_segment(&pending.info).await.is_err());
    assert_eq!(partition.load_newest_manifest().await, Ok(Some(newer)));
}

#[tokio::test]
async fn nothing_is_deleted_because_a_manifest_is_missing() {
    let (store, partition) = setup();
    let manifest = filled(&partition, 2).await;
    let trimmed = partition.write_manifest(&manifest, EPOCH, trim(2)).await;
    store.tamper(&keys(&store, "manifests/").pop().unwrap(), None);
    let before = store.objects();
    let collected = partition.collect_garbage(trimmed.unwrap().reference().unwrap(), Sweep::Full);
    assert!(collected.await.unwrap_err().is_not_found());
    assert_eq!(store.objects(), before);
}

#[tokio::test]
async fn verification_names_each_damaged_truncated_or_missing_object() {
    let (store, partition) = setup();
    let manifest = filled(&partition, 1).await;
    for key in keys(&store, "segments/") {
        let good = store.objects()[&key].clone();
        let mut flipped = good.to_vec();
        flipped[9] ^= 1;
        for bad in [Some(flipped.into()), Some(good.slice(..9)), None] {
            store.tamper(&key, bad);
            let verified = partition
                .verify(&manifest, Offset::ZERO, Depth::Records)
                .await
                .unwrap();
            let [(_, error)] = &verified.problems[..] else {
                panic!("{key}: {verified:?}");
            };
            assert!(error.to_string().contains(&key), "{error}");
        }
        store.tamper(&key, Some(good));
    }
}

#[tokio::test]
async fn only_the_owner_changes_the_store() {
    let (store, ours) = setup();
    let manifest = filled(&ours, 1).await;
    let theirs = Tier::for_test(Arc::new(store.clone()), "theirs");
    let is_foreign = |result| matches!(result, Err(TierError::ForeignBucket { .. }));
    let before = store.objects();
    assert!(is_foreign(theirs.delete_topic(TOPIC).await));
    assert!(is_foreign(
        theirs.write_backup(BackupKind::Cluster, vec![1]).await
    ));
    assert_eq!(store.objects(), before);

    theirs.take_ownership().await.unwrap();
    let before = store.objects();
    let appended = try_append(&ours, &manifest, EPOCH, source(2..3)).await;
    assert!(is_foreign(appended.map(drop)));
    assert!(is_foreign(ours.delete_all().await));
    assert_eq!(store.objects(), before);
    theirs.delete_topic(TOPIC).await.unwrap();
    assert_eq!(keys(&store, "topics/"), [""; 0]);
}

#[tokio::test]
async fn damaged_backup_falls_back_to_its_predecessor() {
    let (store, PartitionTier { tier, .. }) = setup();
    for number in 0..8 {
        let written = tier.write_backup(BackupKind::Cluster, vec![number]).await;
        written.unwrap();
    }
    let backups = keys(&store, "backups/");
    assert_eq!(backups.len(), 5);
    store.tamper(&backups[4], Some(Bytes::new()));
    let mut damaged = Vec::new();
    let read = tier.read_backup(BackupKind::Cluster, &mut damaged).await;
    assert_eq!((read, damaged.len()), (Ok(Some(vec![6])), 1));
}

#[tokio::test(start_paused = true)]
async fn committed_manifests_stay_intact_under_store_faults() {
    for seed in 0..10 {
        let store = SeededStore::new(seed);
        let partition = Tier::for_test(Arc::new(store.clone()), "ours").partition(TOPIC, 0);
        store.set_faults(StoreFaults {
            delay_max: Duration::from_millis(50),
            fail_percent: 5,
            lost_response_percent: 5,
            repeat_percent: 30,
            corrupt_percent: 5,
            ..StoreFaults::default()
        });
        let mut manifest = Manifest::default();
        for step in 0..60 {
            let epoch = LeaderEpoch(step / 10);
            let end = manifest.end_offset().0;
            let next = match step % 4 {
                0 => {
                    partition
                        .write_manifest(&manifest, epoch, trim(end - 6))
                        .await
                }
                _ => try_append(&partition, &manifest, epoch, source(end..end + 2)).await,
            };
            manifest = next.unwrap_or(manifest);
            if let Some(reference) = manifest.reference() {
                let _ = partition.collect_garbage(reference, Sweep::Full).await;
            }
        }
        store.set_faults(StoreFaults::default());
        let verified = partition
            .verify(&manifest, Offset::ZERO, Depth::Records)
            .await
            .unwrap();
        assert_eq!(verified.problems, [], "seed {seed}");
        assert!(verified.segments > 0 && verified.segments == manifest.segment_count());
    }
}

/// The stored form of format version 1. A change here needs a new version.
#[tokio::test]
async fn stored_format_is_stable() {
    let (store, partition) = setup();
    partition.tier.check_owner().await.unwrap();
    filled(&partition, 1).await;
    let mut listing = String::new();
    for (key, bytes) in store.objects() {
        let checksum = crate::codec::checksum(&bytes[..bytes.len() - 4]);
        listing += &format!("{key} {} {checksum:08x}\n", bytes.len());
    }
    expect_test::expect![[r#"
        owner/000000000001-0000000000000000 18 bb030b16
        topics/BwcHBwcHBwcHBwcHBwcHBw/0/manifests/0000000003-000000000001-0000000000000002 203 32e6db8e
        topics/BwcHBwcHBwcHBwcHBwcHBw/0/segments/00000000000000000000-0000000003-000000000001-0000000000000001.00000 156 ac2bbaf7
        topics/BwcHBwcHBwcHBwcHBwcHBw/0/segments/00000000000000000000-0000000003-000000000001-0000000000000001.meta 62 7684175f
        topics/BwcHBwcHBwcHBwcHBwcHBw/0/segments/00000000000000000000-0000000003-000000000001-0000000000000001.producers 22 4493106d
    "#]]
    .assert_eq(&listing);
}
