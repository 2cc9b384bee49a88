//! Tests of the share consumer against a broker and a cluster.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena::broker::{BrokerHandle, EmbeddedCluster, Environment};
use milena::client::{
    AcknowledgeType, AcknowledgementMode, AcquireMode, AlterConfigOp, Client, ClientError,
    ConfigResource, ConfigResourceType, ShareConsumer, ShareConsumerBuilder, ShareRecord,
};
use milena::model::{ErrorCode, TopicPartition};

use crate::embedded_host::start;

const LONG: Duration = Duration::from_secs(60);
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "2"),
    ("group.share.min.heartbeat.interval.ms", "50"),
    ("group.share.heartbeat.interval.ms", "50"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];

async fn configure(client: &Client, key: &str, value: &str) {
    let group = ConfigResource::new(ConfigResourceType::Group, "workers");
    let change = BTreeMap::from([(key.to_owned(), AlterConfigOp::Set(value.to_owned()))]);
    let admin = client.admin().expect("valid");
    let results = admin.incremental_alter_configs(BTreeMap::from([(group, change)]), false);
    for result in results.await.expect("sent").into_values() {
        result.expect("configured");
    }
}

/// Starts a broker with `count` records in the only partition of `jobs`.
async fn broker(count: i64) -> (BrokerHandle, Client) {
    let broker = start(SETTINGS).await;
    broker.create_topic("jobs", 1, &[]).await.expect("created");
    let jobs = (0..count).map(|number| number.to_string());
    broker
        .partition("jobs", 0)
        .send_all(jobs)
        .await
        .expect("stored");
    let client = broker
        .client(&[("fetch.max.wait.ms", "50")])
        .expect("valid");
    configure(&client, "share.auto.offset.reset", "earliest").await;
    (broker, client)
}

fn implicit(client: &Client) -> ShareConsumerBuilder {
    client.share_consumer_builder().group_id("workers")
}

fn explicit(client: &Client) -> ShareConsumerBuilder {
    implicit(client).acknowledgement_mode(AcknowledgementMode::Explicit)
}

async fn join(builder: ShareConsumerBuilder) -> ShareConsumer {
    let consumer = builder.build().expect("valid");
    consumer.subscribe(["jobs"]).await.expect("open");
    consumer
}

async fn poll(consumer: &ShareConsumer) -> Vec<ShareRecord> {
    consumer.poll(LONG).await.expect("poll")
}

/// Returns the offsets and delivery counts.
fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records
        .iter()
        .map(|record| (record.offset.0, record.delivery_count))
        .collect()
}

fn delivered(offsets: Range<i64>, count: i16) -> Vec<(i64, i16)> {
    offsets.map(|offset| (offset, count)).collect()
}

/// Commits, and returns the result for the only partition.
async fn commit(consumer: &ShareConsumer) -> Result<(), ClientError> {
    let mut results = consumer.commit().await.expect("open");
    results
        .remove(&TopicPartition::new("jobs", 0))
        .expect("a result")
}

#[tokio::test]
async fn the_next_poll_accepts_implicitly_and_closing_releases() {
    let (_broker, client) = broker(6).await;
    let limited = implicit(&client).acquire_mode(AcquireMode::RecordLimit);
    let first = join(limited.max_poll_records(3)).await;
    let records = poll(&first).await;
    assert_eq!(deliveries(&records), delivered(0..3, 1));
    assert_eq!(records[2].value.as_deref(), Some(&b"2"[..]));
    assert_eq!(
        first.acquisition_lock_timeout(),
        Some(Duration::from_secs(30))
    );
    let refused = first.acknowledge(&records[0], AcknowledgeType::Reject);
    assert!(matches!(refused, Err(ClientError::Invalid(_))));
    assert_eq!(deliveries(&poll(&first).await), delivered(3..6, 1));
    first.close().await.expect("closed");
    assert_eq!(first.poll(LONG).await, Err(ClientError::Closed));

    let second = join(implicit(&client)).await;
    assert_eq!(deliveries(&poll(&second).await), delivered(3..6, 2));
    assert_eq!(commit(&second).await, Ok(()));
}

#[tokio::test]
async fn only_released_records_are_delivered_again_and_renewed_ones_stay() {
    let (_broker, client) = broker(4).await;
    let consumer = join(explicit(&client)).await;
    let records = poll(&consumer).await;
    let early = consumer
        .poll(LONG)
        .await
        .expect_err("nothing is acknowledged");
    assert!(early.to_string().starts_with("4 records"), "{early}");
    let results = [
        AcknowledgeType::Accept,
        AcknowledgeType::Release,
        AcknowledgeType::Reject,
        AcknowledgeType::Renew,
    ];
    for (record, result) in records.iter().zip(results) {
        consumer.acknowledge(record, result).expect("in flight");
    }
    let renewed = poll(&consumer).await;
    assert_eq!(deliveries(&renewed), [(3, 1)]);
    assert!(
        consumer
            .acknowledge(&records[0], AcknowledgeType::Release)
            .is_err()
    );
    consumer
        .acknowledge(&renewed[0], AcknowledgeType::Accept)
        .expect("in flight");
    assert_eq!(commit(&consumer).await, Ok(()));
    assert_eq!(deliveries(&poll(&consumer).await), [(1, 2)]);
}

#[tokio::test]
async fn a_commit_reports_records_whose_lock_has_passed_to_another_member() {
    let (_broker, client) = broker(2).await;
    configure(&client, "share.record.lock.duration.ms", "1000").await;
    let slow = join(implicit(&client)).await;
    assert_eq!(deliveries(&poll(&slow).await), delivered(0..2, 1));
    let other = join(implicit(&client)).await;
    assert_eq!(deliveries(&poll(&other).await), delivered(0..2, 2));
    let late = commit(&slow).await.expect_err("the lock has expired");
    assert_eq!(late.code(), Some(ErrorCode::InvalidRecordState));
}

#[tokio::test]
async fn invalid_settings_and_a_group_of_another_type_are_reported() {
    let (_broker, client) = broker(1).await;
    for (builder, key) in [
        (client.share_consumer_builder(), "group.id"),
        (
            implicit(&client).set("auto.offset.reset", "earliest"),
            "share.auto.offset.reset",
        ),
        (
            implicit(&client).set("share.acquire.mode", "all"),
            "share.acquire.mode",
        ),
    ] {
        let error = builder.build().expect_err(key).to_string();
        assert!(error.contains(key), "{error}");
    }
    let settings = [
        ("group.id", "workers"),
        ("group.protocol", "consumer"),
        ("auto.offset.reset", "earliest"),
    ];
    let reader = client.consumer(&settings).expect("valid");
    reader.subscribe(["jobs"]).await.expect("valid");
    assert_eq!(reader.poll(LONG).await.expect("poll").len(), 1);
    let error = join(implicit(&client))
        .await
        .poll(LONG)
        .await
        .expect_err("a consumer group");
    assert_eq!(error.code(), Some(ErrorCode::GroupIdNotFound));
}

#[tokio::test]
async fn accepted_records_stay_accepted_when_each_broker_is_killed_in_turn() {
    let mut cluster = EmbeddedCluster::spawn(3, SETTINGS, Environment::in_memory)
        .await
        .expect("start the cluster");
    let client = Client::new(cluster.bootstrap_servers()).expect("valid");
    configure(&client, "share.auto.offset.reset", "earliest").await;
    let any = cluster.broker(1).expect("running");
    any.create_topic("jobs", 1, &[]).await.expect("created");
    let producer = client.producer(&[]).expect("valid");
    let consumer = join(implicit(&client)).await;
    for round in 0..4 {
        producer.send("jobs", "job").await.expect("stored");
        loop {
            let offsets: Vec<i64> = poll(&consumer).await.iter().map(|it| it.offset.0).collect();
            assert_eq!(offsets, [i64::from(round)]);
            // The preferred replica may have taken the leadership back.
            match commit(&consumer).await {
                Ok(()) => break,
                Err(error) => assert!(error.code().is_some(), "{error}"),
            }
        }
        if round > 0 {
            cluster.start_broker(round).await.expect("restarted");
        }
        if round < 3 {
            cluster.kill_broker(round + 1).await;
        }
    }
}

#[tokio::test]
async fn a_consumer_that_stops_polling_leaves_the_group_until_its_next_poll() {
    let (broker, client) = broker(1).await;
    let consumer = join(implicit(&client).set("max.poll.interval.ms", "200")).await;
    assert_eq!(deliveries(&poll(&consumer).await), [(0, 1)]);
    let admin = client.admin().expect("valid");
    let left = async {
        loop {
            let groups = admin
                .describe_share_groups(vec!["workers".to_owned()])
                .await;
            let group = groups.expect("sent").remove("workers").expect("a result");
            if group.expect("described").members.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, left)
        .await
        .expect("the member leaves");
    broker
        .partition("jobs", 0)
        .send_all(["next"])
        .await
        .expect("stored");
    assert_eq!(deliveries(&poll(&consumer).await), [(1, 1)]);
}
