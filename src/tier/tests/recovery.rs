//! Tests of a store in trouble: lost objects, a second writer, a lost marker and a slow link.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::sleep;

use milena_storage::disk::{Disk as _, MemoryDisk};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, Timestamp, Uuid};

use super::{EPOCH, batch, filled, keys, setup, source, source_of, trim, try_append};
use crate::manifest::PAGE_SEGMENTS;
use crate::part_window::PartWindow;
use crate::*;

/// Returns a segment whose batches have the leader epoch `offset / 7`.
fn source_with_epochs(offsets: Range<i64>) -> SegmentSource {
    let mut bytes = Vec::new();
    for offset in offsets.clone() {
        let mut batch = batch(offset, 10).to_vec();
        batch[12..16].copy_from_slice(&i32::try_from(offset / 7).unwrap().to_be_bytes());
        bytes.extend(batch);
    }
    source_of(offsets, &bytes)
}

fn remove(store: &SeededStore, part: &str) {
    for key in keys(store, part) {
        store.tamper(&key, None);
    }
}

async fn rebuilt(partition: &PartitionTier, known: Range<i64>) -> Manifest {
    let known = Offset(known.start)..Offset(known.end);
    let base = partition
        .rebuild_manifest(known, Timestamp(1))
        .await
        .unwrap();
    let written = partition.write_manifest(&base, EPOCH, ManifestChange::default());
    written.await.unwrap()
}

/// Returns the offsets at which the verification of a manifest finds problems.
async fn problems(partition: &PartitionTier, manifest: &Manifest) -> Vec<i64> {
    let verified = partition
        .verify(manifest, Offset::ZERO, Depth::Records)
        .await;
    verified
        .unwrap()
        .problems
        .iter()
        .map(|(offset, _)| offset.0)
        .collect()
}

async fn collect(partition: &PartitionTier, manifest: &Manifest) -> Collected {
    let collected = partition.collect_garbage(manifest.reference().unwrap(), Sweep::Full);
    collected.await.unwrap()
}

#[tokio::test]
async fn rebuilt_manifest_has_the_committed_segments_and_their_epochs() {
    let (store, partition) = setup();
    let mut manifest = Manifest::default();
    let count = 2 * PAGE_SEGMENTS as i64 + 5;
    for (start, epoch) in (0..count).map(|index| 3 * index).zip(0..) {
        let epoch = LeaderEpoch(epoch / 50 * 2);
        if start % 150 == 147 {
            let abandoned = source_with_epochs(start..start + 5);
            try_append(
                &partition,
                &manifest,
                LeaderEpoch(epoch.0 - 1).max(LeaderEpoch(0)),
                abandoned,
            )
            .await
            .unwrap();
        }
        let source = source_with_epochs(start..start + 3);
        manifest = try_append(&partition, &manifest, epoch, source)
            .await
            .unwrap();
    }
    remove(&store, "manifests/");
    remove(&store, "pages/");
    let rebuilt = rebuilt(&partition, 4..3 * count).await;
    assert_eq!(
        rebuilt.log_start_offset()..rebuilt.end_offset(),
        Offset(4)..Offset(3 * count)
    );
    assert_eq!(rebuilt.root.pages.len(), 2);
    assert_eq!(problems(&partition, &rebuilt).await, [0; 0]);
    assert_eq!(rebuilt.segment_count() + 1, manifest.segment_count());
    assert_eq!(rebuilt.last_segment(), manifest.last_segment());
    for offset in 4..3 * count {
        let expected = LeaderEpoch(i32::try_from(offset / 7).unwrap());
        assert_eq!(
            rebuilt.leader_epochs().epoch_for(Offset(offset)),
            Some(expected)
        );
    }
    assert_eq!(partition.load_newest_manifest().await, Ok(Some(rebuilt)));
}

#[tokio::test]
async fn rebuild_keeps_lost_segments_as_errors_until_they_are_put_back() {
    for base in [0, 2, 6] {
        let (store, partition) = setup();
        filled(&partition, 4).await;
        let before = store.objects();
        let of_segment = keys(&store, &format!("segments/{base:020}"));
        let index = of_segment
            .iter()
            .find(|key| key.ends_with(".meta"))
            .unwrap();
        store.tamper(index, None);
        let rebuilt = rebuilt(&partition, 0..8).await;
        assert_eq!(problems(&partition, &rebuilt).await, [base]);
        collect(&partition, &rebuilt).await;
        store.tamper(index, Some(before[index].clone()));
        assert_eq!(problems(&partition, &rebuilt).await, [0; 0]);
    }
}

#[tokio::test]
async fn extended_manifest_has_the_later_segments_and_keeps_lost_ones_as_errors() {
    for (lost, expected) in [(None, &[][..]), (Some(4), &[4]), (Some(6), &[6])] {
        let (store, partition) = setup();
        let older = filled(&partition, 2).await;
        let mut newest = older.clone();
        for start in [4, 6, 8] {
            let source = source_with_epochs(start..start + 2);
            newest = try_append(&partition, &newest, EPOCH, source)
                .await
                .unwrap();
        }
        if let Some(base) = lost {
            remove(&store, &format!("segments/{base:020}"));
        }
        let id = |manifest: &Manifest| manifest.reference().map(|it| it.id);
        let end_after = |manifest| partition.newest_segment_end(Offset(4), id(manifest));
        assert_eq!(end_after(&older).await, Ok(Some(Offset(10))));
        assert_eq!(end_after(&newest).await, Ok(None));

        let base = partition.extend_manifest(&older, id(&older), Timestamp(1));
        let base = base.await.unwrap();
        let written = partition.write_manifest(&base, EPOCH, ManifestChange::default());
        let extended = written.await.unwrap();
        assert_eq!(problems(&partition, &extended).await, expected);
        assert_eq!(extended.segment_count(), 5);
        assert_eq!(extended.last_segment(), newest.last_segment());
        let last_epoch = extended.leader_epochs().epoch_for(Offset(9));
        assert_eq!(last_epoch, Some(LeaderEpoch(1)));
        assert_eq!(partition.load_newest_manifest().await, Ok(Some(extended)));
    }
}

#[tokio::test]
async fn store_without_any_segment_is_not_rebuilt() {
    let (_, partition) = setup();
    let rebuilt = partition.rebuild_manifest(Offset(0)..Offset(8), Timestamp(1));
    assert!(matches!(rebuilt.await, Err(TierError::SegmentsLost { .. })));
}

#[tokio::test]
async fn verification_finds_a_gap_between_segments() {
    let (_, partition) = setup();
    let base = filled(&partition, 2).await;
    let skipped = try_append(&partition, &base, EPOCH, source(9..12)).await;
    assert_eq!(problems(&partition, &skipped.unwrap()).await, [4]);
}

#[tokio::test]
async fn segment_with_other_records_is_kept_until_it_expires() {
    let (store, partition) = setup();
    let base = filled(&partition, 1).await;
    let other = source_of(2..4, &[batch(2, 11), batch(3, 11)].concat());
    let other = try_append(&partition, &base, EPOCH, other).await.unwrap();
    let other = other.last_segment().unwrap().id.to_string();
    let next = LeaderEpoch(4);
    let shorter = try_append(&partition, &base, next, source(2..3))
        .await
        .unwrap();
    assert!(collect(&partition, &shorter).await.is_unfinished);
    let longer = try_append(&partition, &shorter, next, source(3..6))
        .await
        .unwrap();
    assert!(!collect(&partition, &longer).await.is_unfinished);
    assert_eq!(keys(&store, &other).len(), 3);
    let trimmed = partition.write_manifest(&longer, next, trim(4)).await;
    collect(&partition, &trimmed.unwrap()).await;
    assert_eq!(keys(&store, &other), [""; 0]);
}

#[tokio::test]
async fn backups_continue_in_a_store_that_refuses_deletions() {
    let (store, PartitionTier { tier, .. }) = setup();
    store.set_faults(StoreFaults {
        keeps_objects: true,
        ..StoreFaults::default()
    });
    for number in 0..8 {
        assert_eq!(
            tier.write_backup(BackupKind::Cluster, vec![number]).await,
            Ok(())
        );
    }
}

#[tokio::test]
async fn unmounted_directory_is_not_claimed_again() {
    let disk = Arc::new(MemoryDisk::volatile());
    let (root, elsewhere) = (Path::new("/tier"), Path::new("/unmounted"));
    disk.create_dir_all(root).unwrap();
    let store = Arc::new(DirectoryStore::new(
        disk.clone(),
        root.into(),
        Blocking::inline(),
    ));
    let partition = Tier::for_test(store.clone(), "ours").partition(Uuid([7; 16]), 0);
    let base = filled(&partition, 1).await;
    disk.rename(root, elsewhere).unwrap();
    disk.create_dir_all(root).unwrap();
    let appended = try_append(&partition, &base, EPOCH, source(2..4)).await;
    assert!(matches!(appended, Err(TierError::MarkerLost { .. })));
    let part = store.put("topics/part", Bytes::new()).await;
    assert!(matches!(part, Err(TierError::MarkerLost { .. })));
    assert!(disk.list(root).unwrap().is_empty());
}

/// One process of broker 1, in a cluster of its own.
struct Process {
    tier: Tier,
    watch: WriterWatch,
    incarnation: Uuid,
}

impl Process {
    async fn start(store: &SeededStore, number: u8) -> Process {
        let tier = Tier::for_test(Arc::new(store.clone()), "ours");
        tier.check_marker(true).await.unwrap();
        let incarnation = Uuid([number; 16]);
        let watch = WriterWatch::new(
            tier.clone(),
            BrokerId(1),
            incarnation,
            Duration::from_secs(1),
        );
        Process {
            tier,
            watch,
            incarnation,
        }
    }

    /// Polls, and returns whether the process may write and whether it may delete.
    async fn poll(&mut self) -> (bool, bool) {
        let incarnation = self.incarnation;
        let _ = self.watch.poll(&|_| Some(incarnation)).await;
        let deleted = self.tier.delete(vec!["topics/none".to_owned()]).await;
        (self.tier.check_owner().await.is_ok(), deleted.is_ok())
    }
}

#[tokio::test(start_paused = true)]
async fn copy_changes_nothing_until_the_original_has_expired_and_then_neither_deletes() {
    let store = SeededStore::new(1);
    let mut original = Process::start(&store, 1).await;
    let mut copy = Process::start(&store, 2).await;
    for _ in 0..300 {
        assert_eq!(original.poll().await, (true, true));
        assert_eq!(copy.poll().await, (false, false));
        sleep(Duration::from_secs(1)).await;
    }
    let mut restarted_copy = Process::start(&store, 3).await;
    assert_eq!(restarted_copy.poll().await, (false, false));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(
        copy.poll().await,
        (false, false),
        "it has seen the original at work"
    );
    copy = restarted_copy;
    assert_eq!(copy.poll().await, (true, true));
    let stale = original.tier.delete(vec!["topics/none".to_owned()]).await;
    assert_eq!(stale, Err(TierError::CheckingWriters));
    for _ in 0..20 {
        assert_eq!(original.poll().await, (true, false));
        assert_eq!(copy.poll().await, (true, false));
        sleep(Duration::from_secs(1)).await;
    }
    copy.watch.leave().await;
    assert_eq!(original.poll().await, (true, true));
}

#[tokio::test(start_paused = true)]
async fn copy_does_not_take_over_when_the_original_stops_after_ten_seconds() {
    let store = SeededStore::new(1);
    let mut original = Process::start(&store, 1).await;
    let mut copy = Process::start(&store, 2).await;
    for _ in 0..=10 {
        original.poll().await;
        copy.poll().await;
        sleep(Duration::from_secs(1)).await;
    }
    original.watch.leave().await;
    assert_eq!(copy.poll().await, (false, false));
}

#[tokio::test(start_paused = true)]
async fn delayed_announcements_of_a_killed_process_do_not_stop_its_successor() {
    let store = SeededStore::new(1);
    let mut killed = Process::start(&store, 1).await;
    let mut delayed = Vec::new();
    for _ in 0..9 {
        killed.poll().await;
        let objects = store.objects().into_iter();
        delayed.extend(objects.filter(|(key, _)| key.contains(crate::keys::WRITERS)));
    }
    assert_eq!(delayed.len(), 9);
    let mut successor = Process::start(&store, 2).await;
    for (key, content) in delayed {
        assert_eq!(successor.poll().await, (false, false));
        store.tamper(&key, Some(content));
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(successor.poll().await, (false, false));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(successor.poll().await, (true, true));
}

/// Counts the bytes that an upload sends.
#[derive(Default)]
struct Sent(AtomicUsize);

impl Throttle for Sent {
    fn acquire(&self, bytes: u64) -> BoxFuture<'_, ()> {
        self.0
            .fetch_add(usize::try_from(bytes).unwrap(), Ordering::Relaxed);
        Box::pin(std::future::ready(()))
    }
}

#[tokio::test]
async fn upload_keeps_its_finished_parts_after_a_failure() {
    const PARTS: usize = 12;
    let (store, partition) = setup();
    let base = filled(&partition, 1).await;
    let batches: Vec<Bytes> = (2..)
        .take(PARTS)
        .map(|offset| batch(offset, 5 << 20))
        .collect();
    let source = source_of(2..14, &batches.concat());
    let mut upload = partition.begin_upload(&base, EPOCH, source).unwrap();
    store.set_faults(StoreFaults {
        fail_percent: 30,
        ..StoreFaults::default()
    });
    let sent = Sent::default();
    let mut failures = 0;
    while partition.upload(&mut upload, &sent).await.is_err() {
        failures += 1;
    }
    // A failure costs its own part, and at most the one that was being read.
    let parts_sent = sent.0.into_inner() / batches[0].len();
    assert!(
        failures > 2 && parts_sent <= PARTS + 2 * failures,
        "{parts_sent} parts, {failures} failures"
    );
    assert_eq!(
        keys(&store, &format!("segments/{:020}", 2)).len(),
        PARTS + 2
    );
}

#[tokio::test(start_paused = true)]
async fn part_window_follows_the_speed_of_the_link() {
    let window = PartWindow::default();
    let running = AtomicUsize::new(0);
    let peak = AtomicUsize::new(0);
    // Concurrent parts share the link.
    let part = |time: Duration| {
        let (running, peak) = (&running, &peak);
        window.run(async move {
            let count = running.fetch_add(1, Ordering::Relaxed) + 1;
            peak.fetch_max(count, Ordering::Relaxed);
            sleep(time * u32::try_from(count).unwrap()).await;
            running.fetch_sub(1, Ordering::Relaxed);
            Ok(())
        })
    };
    for (millis, expected) in [(10, 30..=30), (1400, 2..=10), (10, 30..=30)] {
        for _ in 0..10 {
            peak.store(0, Ordering::Relaxed);
            join_all((0..30).map(|_| part(Duration::from_millis(millis)))).await;
        }
        assert!(
            expected.contains(&peak.load(Ordering::Relaxed)),
            "{millis} ms: {peak:?}"
        );
    }
}
