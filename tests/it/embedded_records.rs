//! Tests of writing and reading records through a `PartitionHandle`.

use std::os::unix::fs::FileExt;

use milena::broker::{
    AppendError, Broker, BrokerHandle, ConsumerRecord, Environment, PartitionHandle,
    ProducerRecord, ReadError, RecordStream,
};
use milena::config::ServerConfig;
use milena::model::{Offset, Timestamp};
use milena::record::InvalidBatch;

use crate::binary::{array, text};
use crate::embedded_host::{call, start};

const DELETE_RECORDS: i16 = 21;
const WRITTEN: Timestamp = Timestamp(1_700_000_000_000);

/// Starts a broker and creates a topic with one partition and the given configuration.
async fn partition(configs: &[(&str, &str)]) -> (BrokerHandle, PartitionHandle) {
    let broker = start(&[]).await;
    broker
        .create_topic("t", 1, configs)
        .await
        .expect("create the topic");
    let partition = broker.partition("t", 0);
    (broker, partition)
}

async fn read_all(partition: &PartitionHandle) -> Vec<ConsumerRecord> {
    let read = partition
        .read(Offset(0), 1 << 20)
        .await
        .expect("read the partition");
    let records: Result<_, _> = read.consumer_records().collect();
    records.expect("complete batches")
}

async fn next(stream: &mut RecordStream) -> String {
    let record = stream
        .next()
        .await
        .expect("the broker is running")
        .expect("read");
    let value = record.value.unwrap_or_default();
    format!("{} {}", record.offset, String::from_utf8_lossy(&value))
}

#[tokio::test]
async fn a_record_round_trips_with_its_key_headers_and_timestamp() {
    for compression in ["producer", "zstd"] {
        let (broker, partition) = partition(&[("compression.type", compression)]).await;
        let full = ProducerRecord::new("dear Milena")
            .key(vec![0xff])
            .header("from", "franz")
            .header("stamps", String::new())
            .header("from", None::<&str>)
            .timestamp(WRITTEN);
        let sent = partition.send_all([full, ProducerRecord::new("").key("")]);
        assert_eq!(sent.await.expect("stored"), Offset(0)..Offset(2));
        let tombstone = partition.send(ProducerRecord::tombstone("prague")).await;
        assert_eq!(tombstone.expect("stored"), Offset(2));

        let found = read_all(&partition).await;
        let first = &found[0];
        assert_eq!((first.offset, first.timestamp), (Offset(0), WRITTEN));
        assert_eq!(first.key.as_deref(), Some(&[0xff][..]));
        assert_eq!(first.value, Some("dear Milena".into()));
        let header =
            |key: &str, value: Option<&'static str>| (key.to_owned(), value.map(Into::into));
        let headers = [
            header("from", Some("franz")),
            header("stamps", Some("")),
            header("from", None),
        ];
        assert_eq!(first.headers, headers);
        assert_eq!(first.header("stamps"), Some(&"".into()));
        assert_eq!(
            first.header("from"),
            None,
            "the last header with a key wins"
        );
        let empty = Some("".into());
        assert_eq!((&found[1].key, &found[1].value), (&empty, &empty));
        assert!(
            found[1].timestamp > WRITTEN,
            "the default timestamp is the current time"
        );
        assert_eq!(found[2].key, Some("prague".into()));
        assert_eq!(found[2].value, None);

        let again = partition.send(&found[0]).await.expect("stored");
        let again = partition.read(again, 1).await.expect("read the partition");
        let again = again.consumer_records().next().expect("one").expect("read");
        let mut expected = found[0].clone();
        expected.offset = Offset(3);
        assert_eq!(again, expected);
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn records_of_one_batch_are_stored_together_or_not_at_all() {
    let (broker, partition) = partition(&[("cleanup.policy", "compact")]).await;
    let keyed = |value| ProducerRecord::new(value).key("k");
    let refused = partition
        .send_all([keyed("a"), ProducerRecord::new("no key"), keyed("c")])
        .await
        .expect_err("compaction needs keys");
    assert_eq!(refused.sent, 0);
    assert!(
        matches!(
            refused.source,
            AppendError::Invalid(InvalidBatch::InvalidRecord { .. })
        ),
        "{refused}"
    );
    assert_eq!(
        partition.offsets().await.expect("get the offsets"),
        Offset(0)..Offset(0)
    );
    let nothing = partition.send_all([""; 0]).await.expect("get the offsets");
    assert_eq!(nothing, Offset(0)..Offset(0));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn send_all_splits_records_into_batches_and_stops_at_a_rejected_one() {
    let (broker, partition) = partition(&[("max.message.bytes", "1000")]).await;
    let values = (0..100).map(|number| format!("{number:050}"));
    let sent = tokio::spawn({
        let partition = partition.clone();
        let values = values.clone();
        async move { partition.send_all(values).await }
    });
    let sent = sent.await.expect("no panic").expect("stored");
    assert_eq!(sent, Offset(0)..Offset(100));
    let read = partition
        .read(Offset(0), 1 << 20)
        .await
        .expect("read the partition");
    let sizes: Vec<_> = milena::record::batches(&read.bytes)
        .map(|batch| batch.expect("a complete batch").0)
        .map(|header| (header.size(), header.records_count))
        .collect();
    let full = sizes[0];
    assert!(full.0 <= 1000 && full.0 + full.0 / 16 > 1000, "{sizes:?}");
    assert!(sizes[..sizes.len() - 1].iter().all(|size| *size == full));
    let found: Vec<_> = read_all(&partition).await;
    let found = found
        .into_iter()
        .map(|record| record.value.expect("a value"));
    assert!(found.eq(values.clone()));

    let too_large = std::iter::once("x".repeat(1000));
    let refused = partition
        .send_all(values.chain(too_large))
        .await
        .expect_err("the last record is too large");
    assert_eq!(refused.sent, 100);
    let nowhere = broker
        .partition("t", 1)
        .send_all(["a"])
        .await
        .expect_err("there is one partition");
    assert!(
        matches!(nowhere.source, AppendError::NotHere(..)),
        "{nowhere}"
    );
    broker.stop().await.expect("stop the broker");
}

/// A compile-time check.
fn assert_is_stream<S>(_: &S)
where
    S: futures_core::Stream<Item = Result<ConsumerRecord, ReadError>> + Unpin + Send,
{
}

#[tokio::test]
async fn a_stream_waits_for_new_records_and_ends_with_the_broker() {
    let (broker, partition) = partition(&[]).await;
    partition.send_all(["a", "b", "c"]).await.expect("stored");
    let mut stream = partition.stream(Offset(1));
    assert_is_stream(&stream);
    assert_eq!(next(&mut stream).await, "1 b");
    assert_eq!(stream.position(), Offset(2));
    assert_eq!(next(&mut stream).await, "2 c");
    // `next` is cancel-safe.
    tokio::select! {
        biased;
        record = stream.next() => panic!("{record:?}"),
        () = tokio::task::yield_now() => {}
    }
    let reader = tokio::spawn(async move { (next(&mut stream).await, stream) });
    tokio::task::yield_now().await;
    partition.send("d").await.expect("stored");
    let (read, mut stream) = reader.await.expect("no panic");
    assert_eq!(read, "3 d");
    let reader = tokio::spawn(async move { (stream.next().await, stream.next().await) });
    tokio::task::yield_now().await;
    broker.stop().await.expect("stop the broker");
    let end = reader.await.expect("no panic");
    assert!(matches!(end, (None, None)), "{end:?}");
}

#[tokio::test]
async fn a_stream_crosses_segments_and_skips_deleted_records() {
    let (broker, partition) = partition(&[("segment.bytes", "1048576")]).await;
    let large = "x".repeat(500_000);
    for _ in 0..6 {
        partition.send(&large).await.expect("stored");
    }
    let mut stream = partition.stream(Offset(0));
    for offset in 0..2 {
        assert_eq!(next(&mut stream).await, format!("{offset} {large}"));
    }
    let target = [0i32.to_be_bytes().to_vec(), 4i64.to_be_bytes().to_vec()].concat();
    let topics = array(&[[text("t"), array(&[target])].concat()]);
    let body = [topics, 30_000i32.to_be_bytes().to_vec()].concat();
    let mut connection = broker.connect().expect("connect");
    call(&mut connection, DELETE_RECORDS, 0, &body).await;
    let start = partition.offsets().await.expect("get the offsets").start;
    assert_eq!(start, Offset(4));
    for offset in 4..6 {
        assert_eq!(next(&mut stream).await, format!("{offset} {large}"));
    }
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_stream_reports_corrupt_records_once_and_continues_after_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().to_str().expect("text");
    let config = ServerConfig::embedded(&[("log.dirs", place)]).expect("a configuration");
    let broker = Broker::spawn(config, Environment::system())
        .await
        .expect("start the broker");
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    let partition = broker.partition("t", 0);
    for value in ["a", "b", "c"] {
        partition.send(value).await.expect("stored");
    }
    let segment = directory.path().join("t-0/00000000000000000000.log");
    let bytes = std::fs::read(&segment).expect("the file exists");
    let second = bytes.len() as u64 * 2 / 3;
    let file = std::fs::File::options()
        .write(true)
        .open(&segment)
        .expect("the file exists");
    file.write_all_at(b"B", second - 2).expect("a disk");
    let mut stream = partition.stream(Offset(0));
    assert_eq!(next(&mut stream).await, "0 a");
    let damaged = stream.next().await.expect("the broker is running");
    assert!(
        matches!(
            damaged,
            Err(ReadError::Damaged {
                first_offset: Offset(1),
                next_offset: Offset(2),
                ..
            })
        ),
        "{damaged:?}"
    );
    assert_eq!(next(&mut stream).await, "2 c");
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_stream_ends_with_its_topic_even_if_there_is_a_new_one_of_that_name() {
    let (broker, partition) = partition(&[]).await;
    partition.send("a").await.expect("stored");
    let mut stream = partition.stream(Offset(0));
    assert_eq!(next(&mut stream).await, "0 a");
    broker.delete_topic("t").await.expect("delete the topic");
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("recreate the topic");
    partition.send_all(["b", "c"]).await.expect("stored");
    let gone = stream.next().await.expect("an error first");
    assert!(matches!(gone, Err(ReadError::NotHere(..))), "{gone:?}");
    assert!(stream.next().await.is_none());
    broker.stop().await.expect("stop the broker");
}
