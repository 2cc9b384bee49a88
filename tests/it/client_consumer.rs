//! Tests of the consumer against a broker and a cluster, standalone and in groups.

mod groups;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use milena::broker::{AppendError, BrokerHandle, EmbeddedCluster, Environment, ProducerRecord};
use milena::client::{Client, ClientError, Consumer, OffsetAndMetadata};
use milena::model::{ErrorCode, Offset, Timestamp, TopicPartition};
use milena::record::ConsumerRecord;

use crate::embedded_host::start;

const LONG: Duration = Duration::from_secs(60);
const EARLIEST: (&str, &str) = ("auto.offset.reset", "earliest");

fn letters(partition: i32) -> TopicPartition {
    TopicPartition::new("letters", partition)
}

/// Starts a broker with fast rebalances and creates the topic `letters`.
async fn broker(partitions: i32, settings: &[(&str, &str)]) -> BrokerHandle {
    let immediate = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.min.session.timeout.ms", "100"),
        ("group.consumer.min.session.timeout.ms", "100"),
        ("group.consumer.min.heartbeat.interval.ms", "20"),
        ("group.consumer.heartbeat.interval.ms", "20"),
        ("group.consumer.assignment.interval.ms", "0"),
    ];
    let broker = start(&[&immediate, settings].concat()).await;
    broker
        .create_topic("letters", partitions, &[])
        .await
        .expect("create the topic");
    broker
}

/// Writes records whose values name their partition and number: `0/0`, `0/1` and so on.
async fn write(broker: &BrokerHandle, partition: i32, numbers: std::ops::Range<i64>) {
    let letters = numbers.map(|number| {
        let letter = ProducerRecord::new(format!("{partition}/{number}"));
        letter.timestamp(Timestamp(number * 1_000))
    });
    let partition = broker.partition("letters", partition);
    partition.send_all(letters).await.expect("stored");
}

fn consumer(broker: &BrokerHandle, settings: &[(&str, &str)]) -> Consumer {
    let client = broker.client(settings).expect("valid");
    client.consumer(&[]).expect("valid")
}

fn value(record: &ConsumerRecord) -> String {
    let value = record.value.clone().unwrap_or_default();
    String::from_utf8_lossy(&value).into_owned()
}

/// Polls until at least `count` records have arrived, and returns their values.
async fn read(consumer: &Consumer, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        let records = consumer.poll(LONG).await.expect("poll");
        assert!(!records.is_empty(), "received only {values:?}");
        values.extend(records.iter().map(value));
    }
    values
}

#[tokio::test]
async fn assign_seek_pause_and_offset_lookups_control_what_is_read() {
    let broker = broker(2, &[]).await;
    write(&broker, 0, 0..10).await;
    write(&broker, 1, 0..3).await;
    let consumer = consumer(&broker, &[EARLIEST]);
    let both = [letters(0), letters(1)];
    consumer.assign(both.clone()).await.expect("assign");
    consumer.pause(&both[1..]).await.expect("assigned");
    assert_eq!(read(&consumer, 10).await[9], "0/9");
    assert_eq!(consumer.position(&both[0]).await, Ok(Offset(10)));

    consumer.seek(&both[0], Offset(8)).await.expect("assigned");
    assert_eq!(read(&consumer, 2).await, ["0/8", "0/9"]);
    let times = [
        (letters(0), Timestamp(6_500)),
        (letters(1), Timestamp(6_500)),
    ];
    let found = consumer
        .offsets_for_times(times)
        .await
        .expect("list the offsets");
    let found = |partition: usize| found[&both[partition]].map(|found| found.offset);
    assert_eq!((found(0), found(1)), (Some(Offset(7)), None));
    let beginnings = consumer
        .beginning_offsets(&both)
        .await
        .expect("list the offsets");
    assert_eq!(beginnings[&both[1]], Offset(0));
    let ends = consumer.end_offsets(&both).await.expect("list the offsets");
    assert_eq!(
        ends,
        BTreeMap::from([(letters(0), Offset(10)), (letters(1), Offset(3))])
    );

    consumer.seek_to_end(&both[..1]).await.expect("assigned");
    consumer.resume(&both[1..]).await.expect("assigned");
    assert_eq!(read(&consumer, 3).await, ["1/0", "1/1", "1/2"]);
    assert_eq!(consumer.position(&both[0]).await, Ok(Offset(10)));
    write(&broker, 0, 10..11).await;
    assert_eq!(read(&consumer, 1).await, ["0/10"]);
    let nothing = consumer.poll(Duration::ZERO).await;
    assert_eq!(nothing, Ok(Vec::new()));
    let elsewhere = consumer.seek(&letters(7), Offset(0)).await.unwrap_err();
    assert!(elsewhere.to_string().contains("letters-7"), "{elsewhere}");
    consumer.close().await.expect("close the consumer");
    assert_eq!(consumer.poll(LONG).await, Err(ClientError::Closed));
    let immediate = consumer.poll(Duration::ZERO).await;
    assert_eq!(immediate, Err(ClientError::Closed));
}

#[tokio::test]
async fn a_group_resumes_after_the_last_record_that_was_streamed_and_committed() {
    let broker = broker(1, &[]).await;
    write(&broker, 0, 0..5).await;
    let settings = [
        EARLIEST,
        ("group.id", "readers"),
        ("enable.auto.commit", "false"),
    ];
    let first = consumer(&broker, &settings);
    first.subscribe(["letters"]).await.expect("valid");
    let mut records = first.stream();
    for number in 0..3 {
        let record = records.next().await.expect("open").expect("read");
        assert_eq!(record.offset, Offset(number));
    }
    first.commit().await.expect("commit");
    drop(records);
    let committed = first
        .committed(&[letters(0)])
        .await
        .expect("fetch the committed offsets");
    let committed = committed[&letters(0)].as_ref();
    assert_eq!(committed.map(|next| next.offset), Some(Offset(3)));
    first.close().await.expect("leave the group");

    let second = consumer(&broker, &settings);
    second.subscribe(["letters"]).await.expect("valid");
    assert_eq!(read(&second, 2).await, ["0/3", "0/4"]);
    let back = OffsetAndMetadata::new(Offset(1), "again");
    second
        .commit_offsets([(letters(0), back.clone())])
        .await
        .expect("commit");
    let committed = second
        .committed(&[letters(0)])
        .await
        .expect("fetch the committed offsets");
    assert_eq!(committed[&letters(0)], Some(back));
}

#[tokio::test]
async fn poll_fails_without_a_committed_offset_or_a_reset_policy() {
    let broker = broker(1, &[]).await;
    write(&broker, 0, 0..1).await;
    let consumer = consumer(
        &broker,
        &[("auto.offset.reset", "none"), ("group.id", "new")],
    );
    consumer.assign([letters(0)]).await.expect("assign");
    let error = consumer.poll(LONG).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    consumer
        .seek(&letters(0), Offset(0))
        .await
        .expect("assigned");
    assert_eq!(read(&consumer, 1).await, ["0/0"]);
}

/// Writes a record to the leader of the only partition, once there is one. Returns the leader's id.
async fn write_to_leader(cluster: &EmbeddedCluster, letter: &str) -> i32 {
    let written = async {
        loop {
            for id in 1..=3 {
                let Some(broker) = cluster.broker(id) else {
                    continue;
                };
                match broker.partition("letters", 0).send(letter).await {
                    Ok(_) => return id,
                    Err(AppendError::NotHere(..) | AppendError::TooFewReplicas) => {
                        tokio::task::yield_now().await
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    };
    tokio::time::timeout(LONG, written)
        .await
        .expect("a leader is elected")
}

#[tokio::test]
async fn a_consumer_and_its_group_survive_the_loss_of_the_leader() {
    let mut cluster = EmbeddedCluster::spawn(3, &[], Environment::in_memory)
        .await
        .expect("start the cluster");
    let any = cluster.broker(1).expect("broker 1 is running");
    any.create_topic("letters", 1, &[])
        .await
        .expect("create the topic");
    let settings = [
        EARLIEST,
        ("group.id", "readers"),
        ("bootstrap.servers", cluster.bootstrap_servers()),
    ];
    let consumer = Client::with(&settings)
        .and_then(|client| client.consumer(&[]))
        .expect("valid");
    consumer.subscribe(["letters"]).await.expect("valid");
    let leader = write_to_leader(&cluster, "dear Milena").await;
    assert_eq!(read(&consumer, 1).await, ["dear Milena"]);

    cluster.kill_broker(leader).await;
    write_to_leader(&cluster, "yours, F.").await;
    assert_eq!(read(&consumer, 1).await, ["yours, F."]);
    consumer
        .commit()
        .await
        .expect("the group has a coordinator");
    cluster.stop().await.expect("stop the cluster");
}

#[tokio::test]
async fn closing_the_consumer_ends_a_waiting_stream() {
    let broker = broker(1, &[]).await;
    let consumer = consumer(&broker, &[]);
    consumer.assign([letters(0)]).await.expect("assign");
    let mut records = consumer.stream();
    let (next, closed) = tokio::join!(records.next(), consumer.close());
    assert_eq!((next, closed), (None, Ok(())));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_subscribed_topic_is_read_once_it_is_created() {
    let broker = broker(1, &[]).await;
    let settings = [
        EARLIEST,
        ("group.id", "early"),
        ("allow.auto.create.topics", "false"),
    ];
    let consumer = consumer(&broker, &settings);
    consumer.subscribe(["answers"]).await.expect("valid");
    let nothing = consumer.poll(Duration::from_millis(300)).await;
    assert_eq!(nothing, Ok(Vec::new()));
    broker
        .create_topic("answers", 1, &[])
        .await
        .expect("create the topic");
    let answers = broker.partition("answers", 0);
    answers.send("yours, F.").await.expect("stored");
    assert_eq!(read(&consumer, 1).await, ["yours, F."]);
    broker.stop().await.expect("stop the broker");
}
