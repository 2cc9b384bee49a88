//! Tests Fetch, ListOffsets and OffsetForLeaderEpoch across the border between the remote tier and
//! the local log, also while the store is slow, unavailable or damaged.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena::broker::{BrokerHandle, EmbeddedCluster, Environment, ProducerRecord, ReadError};
use milena::client::{Admin, IsolationLevel, OffsetSpec};
use milena::message;
use milena::model::{
    BrokerId, ErrorCode, Explained, LeaderEpoch, Offset, Timestamp, TopicPartition,
};
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::fetch_response::PartitionData;
use milena::protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena::protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena::protocol::messages::{
    FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, RequestResponsePair,
};
use milena::protocol::{decode_response, encode_request};
use milena::record::batches;
use milena::storage::StorageError;
use milena::storage::disk::{Call, Disk, FaultyDisk, MemoryDisk, MountedDisk};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::binary::until;

const TOPIC: &str = "tiered";
const BROKER_SETTINGS: &[(&str, &str)] = &[
    ("log.dirs", "/data"),
    ("milena.data.threads", "1"),
    ("remote.log.storage.system.enable", "true"),
    ("milena.tier.directory", "/bucket/tier"),
    ("remote.log.manager.task.interval.ms", "20"),
    ("log.retention.check.interval.ms", "20"),
    ("log.initial.task.delay.ms", "0"),
    ("transaction.state.log.num.partitions", "1"),
];
const TOPIC_SETTINGS: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
    ("segment.ms", "9223372036854775807"),
    // Three batches of one `VALUE` each fill a segment.
    ("internal.segment.bytes", "1200"),
];
const VALUE: &[u8] = &[7; 300];
/// A fetch that waited this long for the store would exceed the deadline of the test.
const WAIT_FOREVER: (&str, &str) = ("remote.fetch.max.wait.ms", "3600000");
const DEADLINE: Duration = Duration::from_secs(40);

struct Fixture {
    cluster: EmbeddedCluster,
    bucket: FaultyDisk,
    objects: MemoryDisk,
}

impl Fixture {
    async fn start(partitions: i32, settings: &[(&str, &str)]) -> Fixture {
        Fixture::start_cluster(1, partitions, settings).await
    }

    async fn start_cluster(brokers: usize, partitions: i32, settings: &[(&str, &str)]) -> Fixture {
        let objects = MemoryDisk::volatile();
        let bucket = FaultyDisk::new(Arc::new(objects.clone()));
        let environment = || Environment {
            disk: Arc::new(MountedDisk::new(vec![
                ("/", Arc::new(MemoryDisk::volatile())),
                ("/bucket", Arc::new(bucket.clone())),
            ])),
            ..Environment::system()
        };
        let settings = [BROKER_SETTINGS, settings].concat();
        let cluster = EmbeddedCluster::spawn(brokers, &settings, environment).await;
        let fixture = Fixture {
            cluster: cluster.expect("start the cluster"),
            bucket,
            objects,
        };
        let broker = fixture.broker();
        let created = broker.create_topic(TOPIC, partitions, TOPIC_SETTINGS).await;
        created.expect("create the topic");
        fixture
    }

    /// Starts a broker whose partitions have offsets 0 to 8 in the tier and offset 9 on disk.
    async fn with_cold_records(partitions: i32, settings: &[(&str, &str)]) -> Fixture {
        let fixture = Fixture::start(partitions, settings).await;
        for partition in 0..partitions {
            fixture.write(partition, 0..10).await;
        }
        for partition in 0..partitions {
            fixture.until_local_start(partition, 9).await;
        }
        fixture
    }

    /// Returns the leader of partition 0, or any broker before the topic exists.
    fn broker(&self) -> &BrokerHandle {
        let image = self.cluster.broker(1).expect("broker 1").image();
        let leader = image.topic(TOPIC).map_or(1, |it| it.partitions[0].leader.0);
        self.cluster.broker(leader).expect("the leader")
    }

    fn admin(&self) -> Admin {
        let client = self.broker().client(&[]).expect("a client");
        client.admin().expect("an admin client")
    }

    /// Moves partition 0 to one broker, and waits until that broker serves it.
    async fn move_to(&self, broker: i32) {
        let admin = self.admin();
        let target = [(TopicPartition::new(TOPIC, 0), Some(vec![BrokerId(broker)]))];
        let results = admin.alter_partition_reassignments(target.into(), true);
        assert!(results.await.expect("reassign").values().all(Result::is_ok));
        let has_moved = |handle: &BrokerHandle| {
            let image = handle.image();
            let topic = image.topic(TOPIC);
            topic.is_some_and(|it| *it.partitions[0].replicas == [BrokerId(broker)])
        };
        until("every broker knows the new replica", async || {
            self.cluster.running().all(has_moved) && self.list_offset(0, -1).await.is_ok()
        })
        .await;
    }

    /// Writes one batch per offset. A record's timestamp is ten times its offset.
    async fn write(&self, partition: i32, offsets: Range<i64>) {
        for offset in offsets {
            self.write_at(partition, Timestamp(offset * 10)).await;
        }
    }

    async fn write_at(&self, partition: i32, timestamp: Timestamp) {
        let record = ProducerRecord::new(VALUE).timestamp(timestamp);
        let partition = self.broker().partition(TOPIC, partition);
        partition.send(record).await.expect("append");
    }

    async fn until_local_start(&self, partition: i32, offset: i64) {
        until("the local segments are deleted", async || {
            self.list_offset(partition, -4).await.unwrap_or(-1) >= offset
        })
        .await;
    }

    async fn call<R: RequestResponsePair>(&self, version: i16, request: R) -> R::Response {
        let mut connection = self.broker().connect().expect("connect");
        let request = encode_request(1, version, None, &request).expect("encode");
        connection.write_all(&request).await.expect("send");
        let size = tokio::time::timeout(DEADLINE, connection.read_u32()).await;
        let mut response = vec![0; size.expect("a response").expect("a size") as usize];
        connection.read_exact(&mut response).await.expect("receive");
        decode_response(response.into(), version).expect("decode").1
    }

    async fn fetch(&self, request: FetchRequest) -> Vec<PartitionData> {
        self.call(12, request).await.responses.remove(0).partitions
    }

    /// Returns the offset, or the error code.
    async fn list_offset(&self, partition: i32, timestamp: i64) -> Result<i64, i16> {
        let partition = message!(ListOffsetsPartition {
            partition_index: partition,
            current_leader_epoch: -1,
            timestamp: timestamp,
        });
        let topic = message!(ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
        });
        let request = message!(ListOffsetsRequest {
            replica_id: -1,
            topics: vec![topic],
        });
        let response = self.call(11, request).await;
        let found = &response.topics[0].partitions[0];
        match found.error_code {
            0 => Ok(found.offset),
            code => Err(code),
        }
    }

    async fn end_of_epoch(&self, epoch: LeaderEpoch) -> (i16, i64) {
        let partition = message!(OffsetForLeaderPartition {
            current_leader_epoch: -1,
            leader_epoch: epoch.0,
        });
        let topic = message!(OffsetForLeaderTopic {
            topic: TOPIC.into(),
            partitions: vec![partition],
        });
        let request = message!(OffsetForLeaderEpochRequest {
            topics: vec![topic]
        });
        let response = self.call(4, request).await;
        let found = &response.topics[0].partitions[0];
        (found.error_code, found.end_offset)
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        let image = self.broker().image();
        image.topic(TOPIC).expect("the topic").partitions[0].leader_epoch
    }

    async fn why(&self) -> String {
        let admin = self.admin();
        let subject = Explained::Partition(TOPIC.to_owned(), 0);
        admin.explain(subject).await.expect("explain").present
    }

    async fn stop(self) {
        self.cluster.stop().await.expect("stop the cluster");
    }
}

/// Returns a consumer's request for the given offset of each partition, starting with partition 0.
fn fetch_from(offsets: &[i64]) -> FetchRequest {
    let partitions = offsets.iter().zip(0..).map(|(offset, partition)| {
        message!(FetchPartition {
            partition: partition,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            fetch_offset: *offset,
            partition_max_bytes: 1 << 20,
        })
    });
    let topic = message!(FetchTopic {
        topic: TOPIC.into(),
        partitions: partitions.collect(),
    });
    message!(FetchRequest {
        replica_id: -1,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 50 << 20,
        session_epoch: -1,
        topics: vec![topic],
    })
}

fn offsets(partition: &PartitionData) -> Vec<i64> {
    assert_eq!(partition.error_code, 0);
    let records = partition.records.as_deref().unwrap_or_default();
    let headers = batches(records).map(|batch| batch.expect("whole batches").0);
    headers.map(|header| header.base_offset.0).collect()
}

fn files_below(disk: &dyn Disk, directory: &Path) -> Vec<(PathBuf, u64)> {
    let entries = disk.list(directory).expect("a directory").into_iter();
    entries
        .flat_map(|entry| {
            let path = directory.join(entry.name);
            if entry.is_directory {
                files_below(disk, &path)
            } else {
                vec![(path, entry.length)]
            }
        })
        .collect()
}

/// KAFKA-16073, KAFKA-15352: records that existed were reported as out of range.
#[tokio::test]
async fn every_offset_is_readable_while_segments_move_to_the_tier() {
    let fixture = Fixture::start(1, &[WAIT_FOREVER]).await;
    for end in (3..=30).step_by(3) {
        fixture.write(0, end - 3..end).await;
        for offset in 0..end {
            let mut fetched = fixture.fetch(fetch_from(&[offset])).await;
            // A fetch has no records and no error if its local segment is deleted before the read.
            if offsets(&fetched[0]).is_empty() {
                fetched = fixture.fetch(fetch_from(&[offset])).await;
            }
            assert_eq!(offsets(&fetched[0])[0], offset);
            assert_eq!(fetched[0].log_start_offset, 0);
            assert_eq!(fixture.list_offset(0, offset * 10).await, Ok(offset));
        }
    }
    fixture.until_local_start(0, 27).await;
    let partition = fixture.broker().partition(TOPIC, 0);
    assert_eq!(partition.offsets().await.unwrap(), Offset(0)..Offset(30));
    let mut stream = partition.stream(Offset::ZERO);
    for offset in 0..30 {
        assert_eq!(stream.next().await.unwrap().unwrap().offset, Offset(offset));
    }
    fixture.stop().await;
}

#[tokio::test]
async fn deleted_records_are_out_of_range_even_if_they_are_cached() {
    let fixture = Fixture::with_cold_records(1, &[WAIT_FOREVER]).await;
    let fetch = async |offset| fixture.fetch(fetch_from(&[offset])).await.remove(0);
    assert_eq!(offsets(&fetch(3).await), [3, 4, 5]);
    let admin = fixture.admin();
    let before = [(TopicPartition::new(TOPIC, 0), Offset(4))];
    let deleted = admin.delete_records(before.into()).await.unwrap();
    assert!(deleted.values().all(Result::is_ok));
    for offset in [3, 11] {
        let code = fetch(offset).await.error_code;
        assert_eq!(code, ErrorCode::OffsetOutOfRange.code());
    }
    assert_eq!(offsets(&fetch(4).await), [4, 5]);
    assert_eq!(fixture.list_offset(0, -2).await, Ok(4));
    assert_eq!(fixture.list_offset(0, 0).await, Ok(4));
    let partition = fixture.broker().partition(TOPIC, 0);
    let Err(ReadError::OffsetOutOfRange {
        log_start_offset, ..
    }) = partition.read(Offset(0), 1).await
    else {
        panic!("offset 0 is readable");
    };
    assert_eq!(log_start_offset, Offset(4));
    fixture.stop().await;
}

/// KAFKA-14915: one cold partition per fetch. KAFKA-19795: each could exceed the response limit.
#[tokio::test]
async fn one_fetch_serves_many_cold_partitions_within_its_limit() {
    let fixture = Fixture::with_cold_records(8, &[WAIT_FOREVER]).await;
    let mut request = fetch_from(&[0; 8]);
    request.min_bytes = 1 << 20;
    let mut served = 0;
    // A response is sent as soon as any download is in the cache.
    while served < 8 {
        let fetched = fixture.fetch(request.clone()).await;
        let now_served = fetched.iter().filter(|it| offsets(it) == [0, 1, 2]).count();
        assert!(now_served >= served.max(1));
        served = now_served;
    }
    for (max_bytes, batch_count) in [(1, 1), (2000, 5), (3000, 8)] {
        request.max_bytes = max_bytes;
        request.topics[0].partitions[0].partition_max_bytes = max_bytes;
        let fetched = fixture.fetch(request.clone()).await;
        assert_eq!(fetched.iter().flat_map(offsets).count(), batch_count);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_stalled_download_does_not_delay_local_records() {
    let stalled = ("remote.log.manager.fetch.max.bytes.per.second", "1");
    let fixture = Fixture::with_cold_records(2, &[WAIT_FOREVER, stalled]).await;
    // This download uses up the rate for a quarter of an hour.
    fixture.fetch(fetch_from(&[0])).await;
    let fetched = fixture.fetch(fetch_from(&[3, 9])).await;
    assert_eq!(fetched.iter().flat_map(offsets).collect::<Vec<_>>(), [9]);
    let append = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        fixture.write(1, 10..11).await;
    };
    let (fetched, ()) = tokio::join!(fixture.fetch(fetch_from(&[3, 10])), append);
    assert_eq!(fetched.iter().flat_map(offsets).collect::<Vec<_>>(), [10]);
    // KAFKA-15859: searches by time shared their threads with other requests.
    assert_eq!(fixture.list_offset(0, 35).await, Ok(4));
    fixture.stop().await;
}

#[tokio::test]
async fn an_unavailable_store_fails_only_cold_reads_and_is_reported() {
    let fixture = Fixture::with_cold_records(2, &[("remote.fetch.max.wait.ms", "100")]).await;
    let healthy = fixture.why().await;
    assert!(healthy.contains("has offsets 0 to 8"), "{healthy}");
    fixture.bucket.fail_after(Call::Read, 0);
    let unavailable = ErrorCode::KafkaStorageError.code();
    while fixture.fetch(fetch_from(&[0])).await[0].error_code != unavailable {}
    let fetched = fixture.fetch(fetch_from(&[0, 9])).await;
    assert_eq!(offsets(&fetched[1]), [9]);
    assert_eq!(fixture.list_offset(0, 20).await, Err(unavailable));
    assert_eq!(fixture.list_offset(0, 85).await, Ok(9));
    assert_eq!(fixture.list_offset(0, -2).await, Ok(0));
    let epoch = fixture.leader_epoch();
    assert_eq!(fixture.end_of_epoch(epoch).await, (0, 10));
    let failing = fixture.why().await;
    assert!(failing.contains("is failing on broker 1"), "{failing}");
    assert!(failing.contains("it cannot read"), "{failing}");

    fixture.bucket.repair();
    let partition = fixture.broker().partition(TOPIC, 0);
    while partition.read(Offset(0), 1).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let repaired = fixture.why().await;
    assert!(!repaired.contains("it cannot read"), "{repaired}");
    fixture.stop().await;
}

#[tokio::test]
async fn a_damaged_object_is_never_served() {
    let fixture = Fixture::with_cold_records(1, &[("remote.fetch.max.wait.ms", "100")]).await;
    for (path, length) in files_below(&fixture.objects, Path::new("/bucket")) {
        // Only the objects with batches are this large.
        if length >= 3 * VALUE.len() as u64 {
            fixture.objects.flip_bit(&path, 200, 0).unwrap();
        }
    }
    let corrupt = ErrorCode::CorruptMessage.code();
    loop {
        let fetched = fixture.fetch(fetch_from(&[0])).await.remove(0);
        if fetched.error_code == corrupt {
            break;
        }
        assert!(offsets(&fetched).is_empty());
    }
    assert_eq!(fixture.list_offset(0, 20).await, Err(corrupt));
    let read = fixture.broker().partition(TOPIC, 0);
    let read = read.read(Offset(0), 1).await;
    let is_corrupt = matches!(read, Err(ReadError::Storage(StorageError::Corrupt { .. })));
    assert!(is_corrupt, "{read:?}");
    fixture.stop().await;
}

#[tokio::test]
async fn list_offsets_reports_the_borders_of_the_tier() {
    let fixture = Fixture::start(1, &[]).await;
    let admin = fixture.admin();
    let list = async |spec| {
        let request = [(TopicPartition::new(TOPIC, 0), spec)].into();
        let listed = admin.list_offsets(request, IsolationLevel::default()).await;
        let listed = listed.unwrap().pop_first().unwrap().1.unwrap();
        listed.offset.map(|offset| offset.0)
    };
    assert_eq!(list(OffsetSpec::LatestTiered).await, None);
    assert_eq!(list(OffsetSpec::EarliestPendingUpload).await, Some(0));
    fixture.write(0, 0..4).await;
    fixture.write_at(0, Timestamp(5000)).await;
    fixture.write(0, 5..10).await;
    fixture.until_local_start(0, 9).await;
    for (spec, expected) in [
        (OffsetSpec::Earliest, Some(0)),
        (OffsetSpec::Latest, Some(10)),
        (OffsetSpec::EarliestLocal, Some(9)),
        (OffsetSpec::LatestTiered, Some(8)),
        (OffsetSpec::EarliestPendingUpload, Some(9)),
        (OffsetSpec::MaxTimestamp, Some(4)),
        (OffsetSpec::ForTimestamp(Timestamp(15)), Some(2)),
        (OffsetSpec::ForTimestamp(Timestamp(90)), Some(4)),
        (OffsetSpec::ForTimestamp(Timestamp(5001)), None),
    ] {
        assert_eq!(list(spec).await, expected, "{spec:?}");
    }
    fixture.write_at(0, Timestamp(6000)).await;
    assert_eq!(list(OffsetSpec::MaxTimestamp).await, Some(10));
    fixture.stop().await;
}

#[tokio::test]
async fn the_end_of_an_epoch_that_is_only_in_the_tier_is_exact() {
    let fixture = Fixture::start_cluster(2, 1, &[("min.insync.replicas", "1")]).await;
    fixture.move_to(1).await;
    fixture.write(0, 0..4).await;
    let first = fixture.leader_epoch();
    fixture.until_local_start(0, 3).await;
    fixture.move_to(2).await;
    assert!(fixture.leader_epoch() > first);
    fixture.write(0, 4..10).await;
    fixture.until_local_start(0, 9).await;
    assert_eq!(fixture.end_of_epoch(first).await, (0, 4));
    assert_eq!(fixture.end_of_epoch(fixture.leader_epoch()).await, (0, 10));
    fixture.stop().await;
}

/// Krabka #313: the tier reported no aborted transactions.
#[tokio::test]
async fn read_committed_reports_transactions_that_are_aborted_in_a_later_segment() {
    let fixture = Fixture::start(1, &[WAIT_FOREVER]).await;
    let client = fixture.broker().client(&[]).unwrap();
    let producer = client.producer(&[("transactional.id", "writer")]).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    for _ in 0..7 {
        let delivery = producer.send(TOPIC, ProducerRecord::new(VALUE));
        delivery.await.unwrap();
    }
    producer.abort_transaction().await.unwrap();
    fixture.until_local_start(0, 6).await;
    let mut request = fetch_from(&[1]);
    let fetched = fixture.fetch(request.clone()).await.remove(0);
    assert!(fetched.aborted_transactions.is_none());
    request.isolation_level = 1;
    let fetched = fixture.fetch(request).await.remove(0);
    assert_eq!(offsets(&fetched), [1, 2]);
    let aborted = fetched.aborted_transactions.unwrap();
    let first_offsets: Vec<_> = aborted.iter().map(|it| it.first_offset).collect();
    assert_eq!(first_offsets, [0]);
    producer.close().await.unwrap();
    fixture.stop().await;
}
