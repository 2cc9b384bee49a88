//! Tests of the reader against a seeded store, in virtual time.

use std::io::IoSlice;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep, timeout};

use milena_storage::disk::{MemoryDisk, OpenMode};
use milena_storage::leader_epochs::LeaderEpochs;
use milena_storage::transaction_index::AbortedTransaction as IndexEntry;
use milena_telemetry::tier_metrics::{TierCount, TierOperation};
use milena_wire::model::{LeaderEpoch, ProducerId, Timestamp, Uuid};
use milena_wire::record::{BatchBuilder, batches};

use super::cache::RETRY_BACKOFF;
use super::*;
use crate::{ManifestChange, SeededStore, SegmentSource, StoreFaults, Unthrottled};

const TOPIC: TopicId = Uuid([7; 16]);
const CACHE: &str = "/cache";
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

struct Fixture {
    store: SeededStore,
    tier: Tier,
    disk: Arc<MemoryDisk>,
    manifest: Manifest,
    rate: Arc<AtomicU64>,
    settings: CacheSettings,
}

impl Fixture {
    fn new() -> Fixture {
        let store = SeededStore::new(1);
        let disk = Arc::new(MemoryDisk::volatile());
        disk.create_dir_all(Path::new(CACHE)).unwrap();
        Fixture {
            tier: Tier::for_test(Arc::new(store.clone()), "cluster"),
            store,
            disk,
            manifest: Manifest::default(),
            rate: Arc::new(AtomicU64::new(u64::MAX)),
            settings: CacheSettings {
                index_bytes: 32 << 20,
                directory: CACHE.into(),
                bytes: 64 << 20,
                read_ahead_bytes: 0,
                pending_max: 100,
            },
        }
    }

    /// Creates `count` segments of ten batches with one record each.
    async fn with_segments(count: i64, value_bytes: usize) -> Fixture {
        let mut fixture = Fixture::new();
        for base in (0..count).map(|index| index * 10) {
            let offsets = base..base + 10;
            fixture.upload(offsets, base + 10, value_bytes, &[]).await;
        }
        fixture
    }

    /// Uploads a segment with one batch per offset. A record's timestamp is ten times its offset.
    async fn upload(
        &mut self,
        offsets: impl IntoIterator<Item = i64>,
        end_offset: i64,
        value_bytes: usize,
        aborted: &[IndexEntry],
    ) {
        let mut bytes = Vec::new();
        for offset in offsets {
            let mut builder = BatchBuilder::new().base_offset(Offset(offset));
            let value = vec![0; value_bytes];
            builder.append(Timestamp(offset * 10), None, Some(&value), &[]);
            bytes.extend_from_slice(&builder.build().unwrap());
        }
        let file = self.disk.open(Path::new("/log"), OpenMode::Truncate);
        let file = file.unwrap();
        file.write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        let source = SegmentSource {
            file,
            range: 0..bytes.len() as u64,
            base_offset: self.manifest.end_offset(),
            end_offset: Offset(end_offset),
            modified: Timestamp(0),
            aborted: aborted.to_vec(),
            producer_snapshot: Vec::new(),
            leader_epochs: LeaderEpochs::default(),
        };
        let partition = self.tier.partition(TOPIC, 0);
        let epoch = LeaderEpoch(0);
        let mut upload = partition
            .begin_upload(&self.manifest, epoch, source)
            .unwrap();
        let uploaded = partition.upload(&mut upload, &Unthrottled);
        let change = ManifestChange {
            append: Some(uploaded.await.unwrap()),
            ..ManifestChange::default()
        };
        let written = partition.write_manifest(&self.manifest, epoch, change);
        self.manifest = written.await.unwrap();
    }

    fn start(&self) -> TierReader {
        let rate = Arc::clone(&self.rate);
        let limits = move || ReadLimits {
            concurrency: 10,
            bytes_per_second: rate.load(Ordering::Relaxed),
            fetch_wait: Duration::from_millis(500),
            list_offsets_timeout: Duration::from_secs(30),
        };
        let (reader, downloader) = TierReader::new(
            self.tier.clone(),
            self.disk.clone(),
            self.settings.clone(),
            Arc::new(limits),
            TierMetrics::default(),
        );
        tokio::spawn(downloader.run());
        reader
    }

    fn at(&self, offset: i64) -> TieredRead {
        TieredRead {
            log: TieredLog {
                topic_id: TOPIC,
                name: TopicPartition::new("t", 0),
                manifest: self.manifest.reference().unwrap(),
                local_start_offset: self.manifest.end_offset(),
            },
            offset: Offset(offset),
            bound: Offset(i64::MAX),
            bytes_max: usize::MAX,
            committed_only: false,
        }
    }

    fn delay(&self, delay_max: Duration) {
        self.store.set_faults(StoreFaults {
            delay_max,
            ..StoreFaults::default()
        });
    }

    /// Reads the whole tier and returns the offsets of its batches.
    async fn scan(&self, reader: &TierReader) -> Vec<i64> {
        let mut all: Vec<i64> = Vec::new();
        loop {
            let next = all.last().map_or(0, |last| last + 1);
            match reader.read(&self.at(next)).await.unwrap() {
                TieredRecords::Gap => return all,
                records => all.extend(offsets(&records)),
            }
        }
    }
}

fn offsets(records: &TieredRecords) -> Vec<i64> {
    let TieredRecords::Batches { plan, .. } = records else {
        panic!("no batches: {records:?}");
    };
    let mut bytes = BytesMut::new();
    plan.read(&mut bytes).unwrap();
    let headers = batches(&bytes).map(|batch| batch.unwrap().0);
    headers.map(|header| header.base_offset.0).collect()
}

async fn read(reader: &TierReader, read: TieredRead) -> Vec<i64> {
    offsets(&reader.read(&read).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_read_returns_whole_batches_within_its_limits() {
    let fixture = Fixture::with_segments(2, KIB).await;
    let reader = fixture.start();
    assert_eq!(read(&reader, fixture.at(17)).await, [17, 18, 19]);
    let limited = |bytes_max| TieredRead {
        bytes_max,
        ..fixture.at(3)
    };
    assert_eq!(read(&reader, limited(0)).await, [3]);
    assert_eq!(read(&reader, limited(3 * KIB)).await, [3, 4]);
    let bounded = |bound| TieredRead {
        bound: Offset(bound),
        ..fixture.at(3)
    };
    assert_eq!(read(&reader, bounded(6)).await, [3, 4, 5]);
    let hidden = reader.read(&bounded(3)).await;
    assert!(matches!(hidden, Ok(TieredRecords::NotVisible)));
    let mut overlapping = fixture.at(3);
    overlapping.log.local_start_offset = Offset(5);
    assert_eq!(read(&reader, overlapping).await, [3, 4]);
}

/// Aiven's plugin, #404 and #483: the fetch timeout cancelled the download, which then restarted.
#[tokio::test(start_paused = true)]
async fn a_download_outlives_its_fetch_and_is_shared() {
    let fixture = Fixture::with_segments(1, KIB).await;
    fixture.delay(Duration::from_secs(20));
    let reader = fixture.start();
    let before = fixture.store.request_count();
    for offset in 0..3 {
        let request = fixture.at(offset);
        let fetch = timeout(Duration::from_millis(500), reader.read(&request));
        assert!(fetch.await.is_err());
    }
    sleep(Duration::from_secs(200)).await;
    let records = reader.try_read(&fixture.at(8)).unwrap().unwrap();
    assert_eq!(offsets(&records), [8, 9]);
    // The manifest, the index and the chunk.
    assert_eq!(fixture.store.request_count() - before, 3);
}

/// Aiven's plugin, #297: chunks were downloaded one after another.
#[tokio::test(start_paused = true)]
async fn read_ahead_downloads_the_following_chunks_concurrently() {
    let mut fixture = Fixture::new();
    fixture.upload(0..8, 8, 2 * MIB, &[]).await;
    fixture.settings.read_ahead_bytes = 10 << 20;
    fixture.delay(Duration::from_secs(1));
    let reader = fixture.start();
    assert_eq!(read(&reader, fixture.at(0)).await, [0]);
    // This is the longest time that one request can take.
    sleep(Duration::from_secs(2)).await;
    let fetched = reader.metrics().total(TierCount::FetchBytes);
    assert_eq!(fetched / (2 << 20), 6);
    assert!(reader.try_read(&fixture.at(5)).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_scan_stays_within_the_cache_and_downloads_each_chunk_once() {
    let mut fixture = Fixture::with_segments(30, 10 * KIB).await;
    fixture.settings.bytes = 500 << 10;
    fixture.settings.read_ahead_bytes = 32 << 20;
    fixture.delay(Duration::from_millis(50));
    let reader = fixture.start();
    let first = reader.read(&fixture.at(0)).await.unwrap();
    assert_eq!(fixture.scan(&reader).await, Vec::from_iter(0..300));
    let fetched = reader.metrics().total(TierCount::FetchBytes);
    assert_eq!(fetched, fixture.manifest.size_bytes());
    let running = lock(&reader.shared.running);
    assert!(running.as_ref().unwrap().cache.chunk_bytes() <= 500 << 10);
    assert_eq!(offsets(&first).len(), 10, "a plan outlives its eviction");
    assert_eq!(fixture.disk.list(Path::new(CACHE)).unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn reads_work_without_a_usable_cache_directory() {
    let mut fixture = Fixture::with_segments(3, KIB).await;
    fixture.settings.directory = "/missing".into();
    fixture.settings.bytes = 1;
    assert_eq!(fixture.scan(&fixture.start()).await, Vec::from_iter(0..30));
}

/// KAFKA-15388: a topic that was once compacted has gaps.
#[tokio::test(start_paused = true)]
async fn a_read_in_a_gap_continues_at_the_next_batch() {
    let mut fixture = Fixture::new();
    fixture.upload([2, 5], 10, 10, &[]).await;
    fixture.upload([14, 15], 20, 10, &[]).await;
    let reader = fixture.start();
    assert_eq!(read(&reader, fixture.at(3)).await, [5]);
    assert_eq!(read(&reader, fixture.at(6)).await, [14, 15]);
    let mut last = fixture.at(16);
    last.log.local_start_offset = Offset(30);
    assert!(matches!(reader.read(&last).await, Ok(TieredRecords::Gap)));
}

/// KAFKA-16780: `read_committed` walked the transaction indexes of later segments.
#[tokio::test(start_paused = true)]
async fn aborted_transactions_come_from_the_segment_that_is_read() {
    let aborted = |producer, first, last| IndexEntry {
        producer_id: ProducerId(producer),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable_offset: Offset(first),
    };
    let entries = [aborted(1, 0, 2), aborted(2, 4, 35), aborted(3, 8, 9)];
    let mut fixture = Fixture::new();
    fixture.upload(0..10, 10, KIB, &entries).await;
    for base in [10, 20, 30] {
        let offsets = base..base + 10;
        fixture
            .upload(offsets, base + 10, KIB, &entries[1..2])
            .await;
    }
    let reader = fixture.start();
    let before = fixture.store.request_count();
    let committed = TieredRead {
        committed_only: true,
        bound: Offset(8),
        ..fixture.at(3)
    };
    let Ok(TieredRecords::Batches { aborted, .. }) = reader.read(&committed).await else {
        panic!("no batches");
    };
    let producers: Vec<_> = aborted.iter().map(|it| it.producer_id.0).collect();
    assert_eq!(producers, [2]);
    assert_eq!(fixture.store.request_count() - before, 3);
}

/// KAFKA-19599: a consumer retried thousands of times a second.
#[tokio::test(start_paused = true)]
async fn a_failure_is_reported_and_retried_only_after_a_backoff() {
    let fixture = Fixture::with_segments(1, KIB).await;
    fixture.store.set_faults(StoreFaults {
        fail_percent: 100,
        ..StoreFaults::default()
    });
    let reader = fixture.start();
    let request = fixture.at(0);
    let before = fixture.store.request_count();
    for _ in 0..1000 {
        let result = reader.read(&request).await;
        assert!(matches!(result, Err(TierError::Unavailable { .. })));
    }
    assert_eq!(fixture.store.request_count() - before, 1);
    let status = reader.metrics().status(&request.log.name).unwrap();
    assert!(status.failures[&TierOperation::Fetch].contains("is unavailable"));
    fixture.store.set_faults(StoreFaults::default());
    sleep(RETRY_BACKOFF).await;
    assert_eq!(read(&reader, request).await.len(), 10);
}

/// KAFKA-15401: damaged objects were served.
#[tokio::test(start_paused = true)]
async fn a_damaged_or_missing_object_is_an_error_and_never_a_gap() {
    let fixture = Fixture::with_segments(1, KIB).await;
    let mut errors = 0;
    for (key, intact) in fixture.store.objects() {
        let mut flipped = intact.to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        let truncated = intact.slice(..intact.len() / 2);
        for content in [Some(Bytes::from(flipped)), Some(truncated), None] {
            let is_missing = content.is_none();
            fixture.store.tamper(&key, content);
            match fixture.start().read(&fixture.at(0)).await {
                Ok(records) => assert_eq!(offsets(&records).len(), 10),
                Err(error) => {
                    assert_eq!(error.is_corrupt(), !is_missing, "{error}");
                    assert!(error.to_string().contains(&key), "{error}");
                    errors += 1;
                }
            }
        }
        fixture.store.tamper(&key, Some(intact));
    }
    // Three kinds of damage to the manifest, the index and the batches.
    assert_eq!(errors, 9);
}

#[tokio::test(start_paused = true)]
async fn downloads_are_throttled_and_a_new_rate_applies_immediately() {
    let fixture = Fixture::with_segments(11, KIB).await;
    let segment_bytes = fixture.manifest.size_bytes() / 11;
    fixture.rate.store(segment_bytes, Ordering::Relaxed);
    let started = Instant::now();
    fixture.scan(&fixture.start()).await;
    assert_eq!(started.elapsed().as_secs_f64().round(), 10.0);

    fixture.rate.store(1, Ordering::Relaxed);
    let reader = fixture.start();
    let minute = Duration::from_secs(60);
    assert!(timeout(minute, fixture.scan(&reader)).await.is_err());
    fixture.rate.store(u64::MAX, Ordering::Relaxed);
    let second = Duration::from_secs(1);
    assert!(timeout(second, fixture.scan(&reader)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn more_reads_than_the_queue_holds_all_complete() {
    let mut fixture = Fixture::with_segments(40, 10).await;
    fixture.settings.pending_max = 2;
    fixture.delay(Duration::from_millis(50));
    let reader = fixture.start();
    let reads = (0..40).map(|segment| read(&reader, fixture.at(segment * 10)));
    let all = futures_util::future::join_all(reads).await;
    assert_eq!(all.concat(), Vec::from_iter(0..400));
}

#[tokio::test(start_paused = true)]
async fn a_timestamp_search_respects_both_start_offsets() {
    let fixture = Fixture::with_segments(4, 10).await;
    let reader = fixture.start();
    let mut log = fixture.at(0).log;
    log.local_start_offset = Offset(35);
    for (log_start, timestamp, expected) in [
        (0, 0, Some(0)),
        (0, 91, Some(10)),
        (0, 250, Some(25)),
        (17, 0, Some(17)),
        (0, 341, None),
        (0, 1000, None),
    ] {
        let found = reader.offset_for_timestamp(&log, Offset(log_start), Timestamp(timestamp));
        let found = found.await.unwrap().map(|it| (it.offset.0, it.timestamp.0));
        assert_eq!(found, expected.map(|offset| (offset, offset * 10)));
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_the_reader_ends_waiting_reads() {
    let fixture = Fixture::with_segments(1, 10).await;
    fixture.delay(Duration::from_secs(1000));
    let reader = fixture.start();
    let request = fixture.at(0);
    let (result, ()) = tokio::join!(biased; reader.read(&request), async { reader.stop() });
    assert!(matches!(result, Err(TierError::Stopped)));
}
