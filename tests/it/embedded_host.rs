//! Tests of brokers embedded in a tokio runtime or an actix `System`: in-memory data, the typed API
//! and in-process connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena::broker::{
    AppendError, Broker, BrokerHandle, ConnectError, CreateTopicError, Environment, ReadError,
    StartError,
};
use milena::config::ServerConfig;
use milena::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use milena::record::{BatchBuilder, InvalidBatch};
use milena::storage::disk::{Disk, MemoryDisk, OpenMode};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::binary::{Client, array, request, text};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const LONG: Duration = Duration::from_secs(60);
const MEBIBYTE: usize = 1 << 20;

pub(crate) async fn start(pairs: &[(&str, &str)]) -> BrokerHandle {
    let config = ServerConfig::embedded(pairs).expect("a configuration");
    Broker::spawn(config, Environment::in_memory())
        .await
        .expect("start the broker")
}

fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for value in values {
        builder.append(
            Timestamp(1_700_000_000_000),
            None,
            Some(value.as_bytes()),
            &[],
        );
    }
    builder.build().expect("a small batch")
}

async fn values(broker: &BrokerHandle, topic: &str) -> Vec<String> {
    let partition = broker.partition(topic, 0);
    let mut found = Vec::new();
    let mut offset = Offset(0);
    loop {
        let read = partition
            .read(offset, 100)
            .await
            .expect("read the partition");
        if read.is_empty() {
            return found;
        }
        offset = read.next_offset;
        for record in read.records().expect("complete batches") {
            let value = record.value.unwrap_or_default();
            found.push(format!(
                "{} {}",
                record.offset,
                String::from_utf8_lossy(&value)
            ));
        }
    }
}

pub(crate) async fn call(
    connection: &mut DuplexStream,
    api: i16,
    version: i16,
    body: &[u8],
) -> Vec<u8> {
    connection
        .write_all(&request(api, version, body))
        .await
        .expect("write the request");
    let size = connection.read_u32().await.expect("read the response size");
    let mut response = vec![0; size as usize];
    connection
        .read_exact(&mut response)
        .await
        .expect("read the response");
    response.split_off(4)
}

/// Returns the host and port of the only broker in a Metadata v1 response.
fn advertised_endpoint(response: &[u8]) -> (String, i32) {
    assert_eq!(response[..4], 1i32.to_be_bytes(), "one broker");
    let length = usize::from(u16::from_be_bytes([response[8], response[9]]));
    let (host, rest) = response[10..].split_at(length);
    let port = i32::from_be_bytes(rest[..4].try_into().expect("four bytes"));
    (String::from_utf8_lossy(host).into_owned(), port)
}

const ALL_TOPICS: [u8; 4] = (-1i32).to_be_bytes();

/// A compile-time check.
fn assert_send_sync<T: Send + Sync + 'static>(_: &T) {}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_tokio_program_appends_and_reads() {
    let broker = start(&[]).await;
    assert_send_sync(&broker);
    let id = broker
        .create_topic("t", 2, &[])
        .await
        .expect("create the topic");
    assert_eq!(broker.image().topic("t").expect("published").id, id);
    let partition = broker.partition("t", 0);
    assert_eq!(
        partition.append(batch(&["a", "b"])).await.expect("stored"),
        Offset(0)
    );
    let appended = tokio::spawn({
        let partition = partition.clone();
        async move { partition.append_record(Some(b"k"), Some(b"c")).await }
    });
    assert_eq!(
        appended.await.expect("no panic").expect("stored"),
        Offset(2)
    );
    assert_eq!(values(&broker, "t").await, ["0 a", "1 b", "2 c"]);
    assert_eq!(
        partition.offsets().await.expect("get the offsets"),
        Offset(0)..Offset(3)
    );

    let read = partition
        .read(Offset(1), MEBIBYTE)
        .await
        .expect("read the partition");
    assert_eq!(
        (read.next_offset, read.high_watermark),
        (Offset(2), Offset(3)),
        "the read ends with the segment: the next record's newer timestamp rolled it"
    );
    let first = &read.records().expect("complete batches")[0];
    assert_eq!(
        (first.offset, first.value.as_deref()),
        (Offset(1), Some(&b"b"[..]))
    );
    let other = broker.partition("t", 1);
    assert!(
        other
            .read(Offset(0), MEBIBYTE)
            .await
            .expect("read the partition")
            .is_empty()
    );
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn failures_are_reported_as_typed_errors() {
    let broker = start(&[]).await;
    broker
        .create_topic("t", 1, &[("max.message.bytes", "1000")])
        .await
        .expect("create the topic");
    let again = broker.create_topic("t", 1, &[]).await;
    assert_eq!(again, Err(CreateTopicError::Exists("t".to_owned())));
    let bad = broker
        .create_topic("u", 1, &[("retention.ms", "soon")])
        .await;
    assert!(
        matches!(bad, Err(CreateTopicError::Refused { .. })),
        "{bad:?}"
    );

    let existing = broker.partition("t", 0);
    let missing = broker.partition("t", 1);
    let refused = missing.append(batch(&["a"])).await;
    assert!(
        matches!(refused, Err(AppendError::NotHere(..))),
        "{refused:?}"
    );
    let refused = missing.read(Offset(0), MEBIBYTE).await;
    assert!(
        matches!(refused, Err(ReadError::NotHere(..))),
        "{refused:?}"
    );
    let refused = existing.read(Offset(1), MEBIBYTE).await;
    assert!(
        matches!(
            refused,
            Err(ReadError::OffsetOutOfRange {
                log_end_offset: Offset(0),
                ..
            })
        ),
        "{refused:?}"
    );
    let mut damaged = batch(&["a"]).to_vec();
    *damaged.last_mut().expect("a byte") ^= 1;
    let refused = existing.append(damaged.into()).await;
    assert!(
        matches!(
            refused,
            Err(AppendError::Invalid(InvalidBatch::Corrupt { .. }))
        ),
        "{refused:?}"
    );
    let refused = existing.append(batch(&[&"x".repeat(1000)])).await;
    assert!(
        matches!(
            refused,
            Err(AppendError::Invalid(InvalidBatch::TooLarge { .. }))
        ),
        "{refused:?}"
    );
    let mut skips = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), 0);
    skips.append(Timestamp(1), None, None, &[]);
    let first = existing.append(skips.build().expect("small")).await;
    assert_eq!(first.expect("stored"), Offset(0));
    let mut skips = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), 5);
    skips.append(Timestamp(1), None, None, &[]);
    let refused = existing.append(skips.build().expect("small")).await;
    assert!(
        matches!(refused, Err(AppendError::Sequence(_))),
        "{refused:?}"
    );
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_waiting_read_ends_on_an_append_a_timeout_or_a_shutdown() {
    let broker = start(&[]).await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    let partition = broker.partition("t", 0);
    let nothing = partition.read_or_wait(Offset(0), MEBIBYTE, Duration::ZERO);
    assert!(nothing.await.expect("read the partition").is_empty());
    let wait = |offset| {
        let partition = partition.clone();
        tokio::spawn(async move { partition.read_or_wait(offset, MEBIBYTE, LONG).await })
    };
    let waiting = wait(Offset(0));
    tokio::task::yield_now().await;
    partition.append(batch(&["a"])).await.expect("stored");
    let read = waiting
        .await
        .expect("no panic")
        .expect("read the partition");
    assert_eq!(read.next_offset, Offset(1));
    let waiting = wait(Offset(1));
    tokio::task::yield_now().await;
    broker.stop().await.expect("stop the broker");
    let stopped = waiting.await.expect("no panic");
    assert!(matches!(stopped, Err(ReadError::Stopped)), "{stopped:?}");
    let stopped = partition.append(batch(&["b"])).await;
    assert!(matches!(stopped, Err(AppendError::Stopped)), "{stopped:?}");
}

#[tokio::test]
async fn two_brokers_in_one_program_are_independent() {
    let (one, two) = tokio::join!(start(&[]), start(&[]));
    assert_ne!(one.cluster_id(), two.cluster_id());
    for (broker, value) in [(&one, "of one"), (&two, "of two")] {
        broker
            .create_topic("t", 1, &[])
            .await
            .expect("create the topic");
        let appended = broker.partition("t", 0).append(batch(&[value])).await;
        assert_eq!(appended.expect("stored"), Offset(0));
    }
    assert_eq!(values(&one, "t").await, ["0 of one"]);
    one.stop().await.expect("stop the broker");
    assert_eq!(
        values(&two, "t").await,
        ["0 of two"],
        "the other broker keeps running"
    );
    two.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn an_in_process_connection_speaks_the_kafka_protocol() {
    let broker = start(&[("max.connections", "1")]).await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    assert_eq!(broker.listening(), []);
    let mut connection = broker.connect().expect("connect");
    assert_eq!(broker.connect().err(), Some(ConnectError::TooMany));

    let response = call(&mut connection, METADATA, 1, &ALL_TOPICS).await;
    assert_eq!(
        advertised_endpoint(&response),
        ("node-1.in-process.invalid".to_owned(), 9092)
    );
    let leader = [
        &0i16.to_be_bytes()[..],
        &0i32.to_be_bytes(),
        &1i32.to_be_bytes(),
    ]
    .concat();
    let found = response.windows(leader.len()).any(|part| part == leader);
    assert!(found, "the response lists the partition with its leader");

    let records = batch(&["over the wire"]);
    let length = i32::try_from(records.len()).expect("small").to_be_bytes();
    let partition = [&[0; 4][..], &length, &records].concat();
    let head = [&[0xff, 0xff, 0xff, 0xff][..], &10_000i32.to_be_bytes()].concat();
    let topics = array(&[[text("t"), array(&[partition])].concat()]);
    let response = call(&mut connection, PRODUCE, 7, &[head, topics].concat()).await;
    assert_eq!(response[15..25], [0; 10], "no error, and offset 0");
    assert_eq!(values(&broker, "t").await, ["0 over the wire"]);

    let response = call(&mut connection, FETCH, 4, &fetch_all("t")).await;
    assert!(
        response.ends_with(&records[21..]),
        "the batch as it was produced"
    );
    broker.stop().await.expect("stop the broker");
    assert_eq!(connection.read(&mut [0]).await.expect("read EOF"), 0);
}

/// Encodes a Fetch v4 request for all of partition 0 of a topic.
fn fetch_all(topic: &str) -> Vec<u8> {
    let limits = [-1, 0, 0, i32::MAX].map(i32::to_be_bytes).concat();
    let partition = [&[0; 4][..], &0i64.to_be_bytes(), &i32::MAX.to_be_bytes()].concat();
    let topics = array(&[[text(topic), array(&[partition])].concat()]);
    [limits, vec![0], topics].concat()
}

#[tokio::test]
async fn large_fetch_responses_are_complete_from_files_and_from_memory() {
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().to_str().expect("text");
    for environment in [Environment::in_memory(), Environment::system()] {
        let config = ServerConfig::embedded(&[("log.dirs", place)]).expect("a configuration");
        let broker = Broker::spawn(config, environment)
            .await
            .expect("start the broker");
        broker
            .create_topic("t", 1, &[])
            .await
            .expect("create the topic");
        let partition = broker.partition("t", 0);
        let large = batch(&[&"x".repeat(500_000)]);
        for offset in 0..4 {
            let appended = partition.append(large.clone()).await;
            assert_eq!(appended.expect("stored"), Offset(offset));
        }
        let mut connection = broker.connect().expect("connect");
        let response = call(&mut connection, FETCH, 4, &fetch_all("t")).await;
        let read = partition
            .read(Offset(0), 4 * MEBIBYTE)
            .await
            .expect("read the partition");
        assert_eq!(read.bytes.len(), 4 * large.len());
        assert!(response.ends_with(&read.bytes));
        assert_eq!(read.records().expect("complete batches").len(), 4);
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn a_connection_that_is_dropped_makes_room_for_another() {
    let broker = start(&[("max.connections", "1")]).await;
    drop(broker.connect().expect("connect"));
    loop {
        match broker.connect() {
            Ok(mut connection) => {
                call(&mut connection, METADATA, 1, &ALL_TOPICS).await;
                break;
            }
            Err(error) => assert_eq!(error, ConnectError::TooMany),
        }
        tokio::task::yield_now().await;
    }
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_listener_added_later_is_advertised_and_closed_with_the_broker() {
    let broker = start(&[]).await;
    let first = broker.add_listener("127.0.0.1:0").await.expect("a port");
    let second = broker.add_listener("localhost:0").await.expect("a port");
    let listening = [
        ("PLAINTEXT".to_owned(), first),
        ("PLAINTEXT_2".to_owned(), second),
    ];
    assert_eq!(broker.listening(), listening);
    for (address, host) in [(first, "127.0.0.1"), (second, "localhost")] {
        let task = tokio::task::spawn_blocking(move || {
            Client::connect(address).call(METADATA, 1, &ALL_TOPICS)
        });
        let response = task.await.expect("read the response");
        assert_eq!(
            advertised_endpoint(&response),
            (host.to_owned(), i32::from(address.port()))
        );
    }
    let taken = broker.add_listener(&first.to_string()).await;
    assert!(taken.is_err(), "{taken:?}");
    let everywhere = broker.add_listener("0.0.0.0:0").await;
    assert!(everywhere.is_err(), "{everywhere:?}");
    assert!(broker.add_listener("nonsense").await.is_err());
    assert_eq!(broker.listening(), listening);
    broker.stop().await.expect("stop the broker");
    assert!(std::net::TcpStream::connect(first).is_err());
}

#[tokio::test]
async fn data_in_memory_stays_with_its_environment() {
    let environment = Environment::in_memory();
    for life in 0..3 {
        let config = ServerConfig::embedded(&[]).expect("a configuration");
        let broker = Broker::spawn(config, environment.clone())
            .await
            .expect("start the broker");
        let created = broker.create_topic("t", 1, &[]).await;
        assert_eq!(created.is_ok(), life == 0);
        let appended = broker.partition("t", 0).append(batch(&["again"])).await;
        assert_eq!(appended.expect("stored"), Offset(life));
        broker.stop().await.expect("stop the broker");
    }
    assert_eq!(Arc::strong_count(&environment.disk), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_acknowledged_before_a_stop_survive_it() {
    let environment = Environment::in_memory();
    let config = || ServerConfig::embedded(&[]).expect("a configuration");
    let broker = Broker::spawn(config(), environment.clone())
        .await
        .expect("start the broker");
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    let writers: Vec<_> = (0..4)
        .map(|_| {
            let partition = broker.partition("t", 0);
            tokio::spawn(async move {
                let mut last = Offset::NONE;
                loop {
                    match partition.append(batch(&["a"])).await {
                        Ok(offset) => last = offset,
                        Err(AppendError::Stopped) => return last,
                        Err(error) => panic!("{error}"),
                    }
                }
            })
        })
        .collect();
    let partition = broker.partition("t", 0);
    let begun = partition.read_or_wait(Offset(0), 1, LONG).await;
    assert!(!begun.expect("read the partition").is_empty());
    broker.stop().await.expect("stop the broker");
    let mut last = Offset::NONE;
    for writer in writers {
        last = last.max(writer.await.expect("no other error"));
    }
    let broker = Broker::spawn(config(), environment)
        .await
        .expect("start the broker");
    let offsets = broker
        .partition("t", 0)
        .offsets()
        .await
        .expect("get the offsets");
    assert!(
        offsets.end > last,
        "offset {last} was acknowledged, but the log has {offsets:?}"
    );
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn start_outside_an_actix_system_fails_with_no_system() {
    let config = ServerConfig::embedded(&[]).expect("a configuration");
    let refused = Broker::start(config, Environment::in_memory()).await;
    assert!(matches!(refused, Err(StartError::NoSystem)), "{refused:?}");
}

#[test]
fn a_broker_runs_in_the_hosts_actix_system() {
    actix::System::new().block_on(async {
        let disk = Arc::new(MemoryDisk::volatile());
        let environment = Environment {
            disk: Arc::clone(&disk) as Arc<dyn Disk>,
            ..Environment::system()
        };
        let config = ServerConfig::embedded(&[]).expect("a configuration");
        let broker = Broker::start(config, environment)
            .await
            .expect("start the broker");
        broker
            .create_topic("t", 1, &[])
            .await
            .expect("create the topic");
        broker
            .partition("t", 0)
            .append(batch(&["a"]))
            .await
            .expect("stored");
        let mut connection = broker.connect().expect("connect");
        call(&mut connection, METADATA, 1, &ALL_TOPICS).await;
        broker.add_listener("127.0.0.1:0").await.expect("a port");
        broker.stop().await.expect("stop the broker");
        assert_eq!(Arc::strong_count(&disk), 1, "the disk is still referenced");
    });
}

#[test]
fn a_late_startup_failure_leaves_no_actors_in_the_hosts_system() {
    let disk = Arc::new(MemoryDisk::volatile());
    let directory = std::path::Path::new("/d");
    disk.create_dir_all(directory).expect("a disk");
    let in_the_way = disk.open(&directory.join("quorum"), OpenMode::Create);
    drop(in_the_way.expect("create a file in place of the directory"));
    actix::System::new().block_on(async {
        let environment = Environment {
            disk: Arc::clone(&disk) as Arc<dyn Disk>,
            ..Environment::system()
        };
        let config = ServerConfig::embedded(&[("log.dirs", "/d")]).expect("a configuration");
        let refused = Broker::start(config, environment).await;
        assert!(
            matches!(refused, Err(StartError::MetadataLog(_))),
            "{refused:?}"
        );
        let gone = async {
            while Arc::strong_count(&disk) > 1 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(LONG, gone)
            .await
            .expect("the actors of the failed broker stop");
    });
}

#[test]
fn a_failed_startup_releases_its_resources() {
    let disk = Arc::new(MemoryDisk::volatile());
    let environment = || Environment {
        disk: Arc::clone(&disk) as Arc<dyn Disk>,
        ..Environment::system()
    };
    let config = |pairs: &[_]| ServerConfig::embedded(pairs).expect("a configuration");
    actix::System::new().block_on(async {
        let broker = Broker::start(config(&[]), environment())
            .await
            .expect("start the broker");
        let locked = Broker::start(config(&[]), environment()).await;
        assert!(
            matches!(locked, Err(StartError::Directory(_))),
            "{locked:?}"
        );
        broker.stop().await.expect("stop the broker");
        let other = Broker::start(config(&[("node.id", "7")]), environment()).await;
        assert!(matches!(other, Err(StartError::Directory(_))), "{other:?}");
        Broker::start(config(&[]), environment())
            .await
            .expect("restart the broker")
            .stop()
            .await
            .expect("stop the broker");
    });
    assert_eq!(Arc::strong_count(&disk), 1);
}
