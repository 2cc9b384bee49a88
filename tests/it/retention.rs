//! Tests retention and compaction in the real binary, in real time with short intervals.

use std::fs;
use std::path::Path;

use milena::model::Timestamp;
use milena::record::BatchBuilder;
use tempfile::tempdir;

use crate::binary::{Client, Server, array, text, wait_until};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const LONG_AGO: Timestamp = Timestamp(1_000_000);

fn auto_create_topic(client: &mut Client) {
    let body = [array(&[text("t")]), vec![1]].concat();
    wait_until("the topic", || {
        let response = client.call(METADATA, 4, &body);
        let name = text("t");
        let place = response
            .windows(name.len())
            .rposition(|part| part == name)?;
        (response[place - 2..place] == [0, 0]).then_some(())
    });
}

/// Produces one record with a very old timestamp and `acks=all`.
fn produce(client: &mut Client) {
    let mut builder = BatchBuilder::new();
    builder.append(LONG_AGO, None, Some(b"x"), &[]);
    produce_batch(client, &builder.build().expect("a batch"));
}

/// Produces a batch with acks=all.
fn produce_batch(client: &mut Client, batch: &[u8]) {
    let length = i32::try_from(batch.len()).expect("small").to_be_bytes();
    let partition = [&[0; 4][..], &length, batch].concat();
    let topic = [text("t"), array(&[partition])].concat();
    let head = [
        &(-1i16).to_be_bytes()[..],
        &(-1i16).to_be_bytes(),
        &10_000i32.to_be_bytes(),
    ];
    let response = client.call(PRODUCE, 7, &[head.concat(), array(&[topic])].concat());
    assert_eq!(response[15..17], [0, 0]);
}

/// Returns the earliest offset, from ListOffsets v1.
fn log_start(client: &mut Client) -> i64 {
    let partition = [&[0; 4][..], &(-2i64).to_be_bytes()].concat();
    let topic = [text("t"), array(&[partition])].concat();
    let body = [&(-1i32).to_be_bytes()[..], &array(&[topic])].concat();
    let response = client.call(LIST_OFFSETS, 1, &body);
    // One topic, its name, one partition: its index, error, timestamp, offset.
    let at = 4 + 3 + 4 + 4;
    assert_eq!(response[at..at + 2], [0, 0]);
    i64::from_be_bytes(response[at + 10..at + 18].try_into().expect("eight bytes"))
}

/// Returns the error code of a Fetch v4 at offset 0.
fn fetch_error(client: &mut Client) -> i16 {
    let mut body = Vec::new();
    for number in [-1, 0, 0, i32::MAX] {
        body.extend(i32::to_be_bytes(number));
    }
    body.push(0);
    let partition = [&[0; 4][..], &0i64.to_be_bytes(), &i32::MAX.to_be_bytes()].concat();
    body.extend(array(&[[text("t"), array(&[partition])].concat()]));
    let response = client.call(FETCH, 4, &body);
    let at = 4 + 4 + 3 + 4 + 4;
    i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes"))
}

fn logs(partition: &Path) -> Vec<String> {
    fs::read_dir(partition)
        .expect("a partition")
        .map(|entry| entry.expect("readable").file_name())
        .map(|name| name.into_string().expect("text"))
        .filter(|name| name.contains(".log"))
        .collect()
}

#[test]
fn an_idle_broker_deletes_expired_segments_and_then_their_files() {
    let dir = tempdir().unwrap();
    let settings = [
        "log.retention.check.interval.ms=50",
        "log.retention.ms=3600000",
        "log.segment.delete.delay.ms=50",
        "log.message.timestamp.before.max.ms=9223372036854775807",
    ];
    let server = Server::start(dir.path(), &settings);
    let mut client = server.connect();
    auto_create_topic(&mut client);
    produce(&mut client);
    // The record is from 1970, so retention rolls the active segment and deletes it.
    wait_until("retention", || (log_start(&mut client) == 1).then_some(()));
    assert_eq!(fetch_error(&mut client), OFFSET_OUT_OF_RANGE);
    let partition = dir.path().join("data/t-0");
    wait_until("the files to be deleted", || {
        (logs(&partition) == ["00000000000000000001.log"]).then_some(())
    });
    let log = server.stop();
    assert!(log.contains("because of retention.ms"), "{log}");
    // The log start offset survives a restart.
    let server = Server::start(dir.path(), &settings);
    assert_eq!(log_start(&mut server.connect()), 1);
    server.stop();
}

/// Produces a megabyte of records with these keys.
fn produce_keys(client: &mut Client, keys: std::ops::Range<u32>) {
    let mut builder = BatchBuilder::new();
    let value = vec![b'x'; 1_000_000 / keys.len()];
    for key in keys {
        builder.append(LONG_AGO, Some(&key.to_be_bytes()), Some(&value), &[]);
    }
    produce_batch(client, &builder.build().expect("a batch"));
}

fn segments(partition: &Path) -> (usize, u64) {
    let lengths = logs(partition)
        .into_iter()
        .filter(|name| name.ends_with(".log"))
        .map(|name| {
            // A file that was renamed in the meantime counts as empty.
            fs::metadata(partition.join(name)).map_or(0, |file| file.len())
        });
    let lengths: Vec<u64> = lengths.collect();
    (lengths.len(), lengths.iter().sum())
}

#[test]
fn the_cleaner_compacts_in_the_background_and_a_throttled_one_does_not_block_shutdown() {
    let dir = tempdir().unwrap();
    let settings = [
        "log.cleanup.policy=compact",
        "log.segment.bytes=1048576",
        "log.cleaner.min.cleanable.ratio=0.01",
        "log.cleaner.backoff.ms=20",
        "log.segment.delete.delay.ms=20",
    ];
    // At one byte per second, compaction would take months.
    let slow = ["log.cleaner.io.max.bytes.per.second=1"];
    let server = Server::start(dir.path(), &[&settings[..], &slow].concat());
    let mut client = server.connect();
    auto_create_topic(&mut client);
    for _ in 0..5 {
        produce_keys(&mut client, 0..100);
    }
    let partition = dir.path().join("data/t-0");
    assert_eq!(segments(&partition).0, 5);
    drop(client);
    server.stop();
    let server = Server::start(dir.path(), &settings);
    // One segment with the latest record of each key remains, plus the active one.
    wait_until("compaction", || {
        (segments(&partition).1 < 2_100_000).then_some(())
    });
    let checkpoint = dir.path().join("data/cleaner-offset-checkpoint");
    wait_until("the checkpoint", || {
        let text = fs::read_to_string(&checkpoint).ok()?;
        text.contains("t 0 400").then_some(())
    });
    server.stop();
}
