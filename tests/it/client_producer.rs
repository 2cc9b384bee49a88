//! Tests of the producer against brokers, in process and over TCP, and across a leader failure.

use std::sync::mpsc;

use milena::broker::{BrokerHandle, ConsumerRecord};
use milena::client::{Client, ClientError, Delivery, Partitioner, Producer, ProducerRecord};
use milena::model::{Offset, Timestamp};
use milena::testing::{TestBroker, TestCluster};

/// Reads the records of a partition from its leader, up to offset `end`.
async fn read(broker: &BrokerHandle, topic: &str, partition: i32, end: i64) -> Vec<ConsumerRecord> {
    let mut records = broker.partition(topic, partition).stream(Offset::ZERO);
    let mut all = Vec::new();
    while records.position() < Offset(end) {
        let record = records.next().await.expect("the broker is running");
        all.push(record.expect("read the record"));
    }
    all
}

fn text(record: &ConsumerRecord) -> &str {
    let value = record.value.as_deref().expect("a value");
    std::str::from_utf8(value).expect("text")
}

fn producer(broker: &TestBroker, settings: &[(&str, &str)]) -> Producer {
    let client = broker.client(&[]).expect("valid");
    client.producer(settings).expect("valid")
}

#[tokio::test]
async fn deliveries_report_where_records_are_stored_in_process_and_over_tcp() {
    let broker = TestBroker::start();
    let inside = broker.client(&[]).expect("valid");
    let outside = Client::new(broker.bootstrap_servers()).expect("valid");
    for (client, topic) in [(inside, "inside"), (outside, "outside")] {
        let producer = client.producer(&[]).expect("valid");
        // The topic is created automatically.
        let letter = ProducerRecord::new("dear")
            .key("prague")
            .header("from", "franz");
        let letter = letter.timestamp(Timestamp(1_586_995_200_000));
        let stored = producer.send(topic, letter).await.expect("stored");
        assert_eq!((&*stored.topic, stored.partition), (topic, 0));
        assert_eq!(stored.offset, Offset(0));
        assert_eq!(stored.timestamp, Timestamp(1_586_995_200_000));
        let others = [producer.send(topic, "a"), producer.send((topic, 0), "b")];
        for (delivery, offset) in others.into_iter().zip(1..) {
            assert_eq!(delivery.await.expect("stored").offset, Offset(offset));
        }
        producer.close().await.expect("all are stored");
        let found = read(&broker, topic, 0, 3).await;
        assert_eq!(found[0].key.as_deref(), Some(&b"prague"[..]));
        let header = ("from".to_owned(), Some("franz".into()));
        assert_eq!(found[0].headers, [header]);
        assert_eq!((text(&found[1]), text(&found[2])), ("a", "b"));
    }
}

/// Maps a value that starts with `a` to partition 0, `b` to partition 1, and so on.
struct ByFirstLetter;

impl Partitioner for ByFirstLetter {
    fn partition(&self, _: &str, _: Option<&[u8]>, value: Option<&[u8]>, _: i32) -> Option<i32> {
        Some(i32::from(value?.first()? - b'a'))
    }
}

#[tokio::test]
async fn keys_partitioners_and_senders_choose_partitions() {
    let broker = TestBroker::start();
    broker.topic("t", 6);
    let client = broker.client(&[]).expect("valid");
    let partition_of = async |delivery: Delivery| delivery.await.expect("stored").partition;
    let by_key = client.producer(&[("linger.ms", "0")]).expect("valid");
    // Java's murmur2 of the keys.
    for (key, hash) in [("abc", 479_470_107), ("foobar", -790_332_482)] {
        let record = ProducerRecord::new("v").key(key);
        let partition = partition_of(by_key.send("t", record)).await;
        assert_eq!(partition, (hash & i32::MAX) % 6);
    }
    let turns = [("partitioner.class", "RoundRobinPartitioner")];
    let turns = client.producer(&turns).expect("valid");
    for turn in 0..8 {
        assert_eq!(partition_of(turns.send("t", "v")).await, turn % 6);
    }
    let own = client.producer_with(&[], ByFirstLetter).expect("valid");
    assert_eq!(partition_of(own.send("t", "cat")).await, 2);
    assert_eq!(partition_of(own.send(("t", 4), "cat")).await, 4);
    let error = own
        .send("t", "zebra")
        .await
        .expect_err("the topic has six partitions");
    assert!(error.to_string().contains("partition 25 of t"), "{error}");
}

#[tokio::test]
async fn records_without_a_key_fill_batches_in_all_partitions() {
    let broker = TestBroker::start();
    broker.topic("t", 3);
    let producer = producer(&broker, &[("batch.size", "1000")]);
    let sent: Vec<_> = (0..300)
        .map(|_| producer.send("t", vec![b'x'; 90]))
        .collect();
    let mut counts = [0; 3];
    for delivery in sent {
        let partition = delivery.await.expect("stored").partition;
        counts[usize::try_from(partition).expect("positive")] += 1;
    }
    assert!(counts.iter().all(|count| *count >= 50), "{counts:?}");
}

#[tokio::test]
async fn records_round_trip_with_every_codec_and_acks_setting() {
    let broker = TestBroker::start();
    broker.topic("t", 1);
    let mut end = 0;
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for acks in ["all", "1", "0"] {
            let settings = [("compression.type", codec), ("acks", acks)];
            let producer = producer(&broker, &settings);
            let metadata = producer.send("t", codec.repeat(50)).await.expect("stored");
            let expected = if acks == "0" {
                Offset::NONE
            } else {
                Offset(end)
            };
            assert_eq!(metadata.offset, expected);
            producer.close().await.expect("stored");
            end += 1;
            let all = read(&broker, "t", 0, end).await;
            assert_eq!(text(all.last().expect("a record")), codec.repeat(50));
        }
    }
}

#[tokio::test]
async fn callbacks_receive_the_delivery_results_in_order() {
    let broker = TestBroker::start();
    let producer = producer(&broker, &[]);
    let (results_tx, results_rx) = mpsc::channel();
    for value in ["a", "b"] {
        let results_tx = results_tx.clone();
        producer.send_with("t", value, move |result| {
            results_tx
                .send(result.map(|stored| stored.offset))
                .expect("the receiver is alive");
        });
    }
    producer.flush().await.expect("stored");
    let received: Vec<_> = results_rx.try_iter().collect();
    assert_eq!(received, [Ok(Offset(0)), Ok(Offset(1))]);
}

#[tokio::test]
async fn a_panicking_callback_does_not_affect_other_records() {
    let broker = TestBroker::start();
    let producer = producer(&broker, &[]);
    let (results_tx, results_rx) = mpsc::channel();
    producer.send_with("t", "a", |_| panic!("a bug in the application's callback"));
    producer.send_with("t", "b", move |result| {
        results_tx.send(result).expect("the receiver is alive")
    });
    producer.flush().await.expect("stored");
    let received = results_rx.try_recv().expect("the callback ran");
    assert_eq!(received.expect("stored").offset, Offset(1));
    let next = producer.send("t", "c").await.expect("stored");
    assert_eq!(next.offset, Offset(2));
}

#[tokio::test]
async fn send_errors_name_their_cause() {
    let broker = TestBroker::with(&[("auto.create.topics.enable", "false")]);
    broker.topic("t", 1);
    let settings = [("max.block.ms", "300"), ("max.request.size", "2000")];
    let producer = producer(&broker, &settings);
    let error = producer.send("nowhere", "a").await.expect_err("no topic");
    assert!(error.is_retriable(), "the topic may be created later");
    assert!(error.to_string().contains("nowhere"), "{error}");
    let error = producer
        .send("not a topic", "a")
        .await
        .expect_err("invalid topic name");
    assert!(!error.is_retriable(), "{error}");
    let error = producer
        .send("t", vec![0; 3_000])
        .await
        .expect_err("the record is too large");
    assert!(matches!(error, ClientError::Invalid(_)), "{error}");
    assert!(error.to_string().contains("max.request.size"), "{error}");
    producer
        .flush()
        .await
        .expect_err("flush reports the earlier failures");
    producer
        .flush()
        .await
        .expect("failures are reported only once");
    let other = producer.clone();
    producer.close().await.expect("close the producer");
    assert_eq!(other.send("t", "late").await, Err(ClientError::Closed));
}

#[tokio::test]
async fn records_beyond_buffer_memory_wait_in_their_futures_and_fail_if_those_are_dropped() {
    let broker = TestBroker::start();
    broker.topic("t", 1);
    let settings = [("buffer.memory", "40000"), ("batch.size", "10000")];
    let producer = producer(&broker, &settings);
    let sent = (0..2_000).map(|number| producer.send("t", format!("{number:0100}")));
    for (delivery, offset) in sent.collect::<Vec<_>>().into_iter().zip(0..) {
        assert_eq!(delivery.await.expect("stored").offset, Offset(offset));
    }
    producer.flush().await.expect("all are stored");
    for _ in 0..2_000 {
        producer.ready().await.expect("buffer space in time");
        drop(producer.send("t", vec![b'x'; 100]));
    }
    producer.flush().await.expect("no record was dropped");
    for _ in 0..2_000 {
        drop(producer.send("t", vec![b'x'; 100]));
    }
    let error = producer.flush().await.expect_err("some were withdrawn");
    assert!(error.to_string().contains("buffer.memory"), "{error}");
}

#[tokio::test]
async fn a_leader_failure_causes_no_loss_duplicates_or_reordering() {
    let mut cluster = TestCluster::start();
    cluster.topic("t", 2);
    let client = Client::new(cluster.bootstrap_servers()).expect("valid");
    let settings = [("batch.size", "500"), ("linger.ms", "1")];
    let producer = client.producer(&settings).expect("valid");
    let mut sent = Vec::new();
    let mut killed = 0;
    for round in 0..60 {
        for number in round * 100..(round + 1) * 100 {
            sent.push(producer.send(("t", number % 2), number.to_string()));
        }
        match round {
            20 => {
                killed = cluster.leader("t", 0);
                cluster.kill(killed);
            }
            40 => cluster.start_again(killed),
            _ => {}
        }
        // Wait for one delivery per round, so that the rounds do not all queue up at once.
        sent.swap_remove(0).await.expect("stored");
    }
    producer.close().await.expect("all are stored");
    for partition in 0..2 {
        let leader = cluster.broker(cluster.leader("t", partition));
        let found = read(leader, "t", partition, 3_000).await;
        let found: Vec<i32> = found
            .iter()
            .map(|it| text(it).parse().expect("a number"))
            .collect();
        let expected: Vec<i32> = (0..6_000)
            .filter(|number| number % 2 == partition)
            .collect();
        assert_eq!(found, expected);
    }
}
