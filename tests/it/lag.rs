//! Compares the lag that the metrics and the commands report with the records that a group has not
//! read. The client suite `lag` does the same with librdkafka, the console and three brokers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use expect_test::expect;
use milena::broker::BrokerHandle;
use milena::client::{Admin, Client, OffsetAndMetadata};
use milena::model::{Offset, TopicPartition};

use crate::binary::wait_until;
use crate::commands::Cluster;
use crate::monitoring::{get, start_with_http};

const OFTEN: [(&str, &str); 2] = [
    ("milena.lag.interval.ms", "10"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// Waits until a scrape has these lines, and returns it.
fn wait_for_metrics(address: SocketAddr, lines: &[&str]) -> String {
    wait_until(&lines.join(", "), || {
        let (_, text) = get(address, "/metrics", "");
        let has = |wanted: &&str| text.lines().any(|line| line == *wanted);
        lines.iter().all(has).then_some(text)
    })
}

fn letters(offset: i64) -> BTreeMap<TopicPartition, Offset> {
    BTreeMap::from([(TopicPartition::new("letters", 0), Offset(offset))])
}

async fn commit(admin: &Admin, offset: i64) {
    let offsets = letters(offset).into_iter();
    let offsets =
        offsets.map(|(partition, offset)| (partition, OffsetAndMetadata::new(offset, "")));
    let results = admin.alter_consumer_group_offsets("g", offsets.collect());
    let results = results.await.expect("a response");
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

/// Starts a broker whose topic `letters` has three records.
async fn start() -> (BrokerHandle, SocketAddr) {
    let (broker, address) = start_with_http(&OFTEN).await;
    let created = broker.create_topic("letters", 1, &[]).await;
    created.expect("create the topic");
    let partition = broker.partition("letters", 0);
    let stored = partition.send_all(["dear", "Milena", "yours"]).await;
    stored.expect("stored");
    (broker, address)
}

#[tokio::test]
async fn a_member_that_never_commits_has_all_records_as_lag() {
    let (broker, address) = start().await;
    let client = broker.client(&[]).expect("a client");
    for protocol in ["classic", "consumer"] {
        let settings = [
            ("group.id", protocol),
            ("group.protocol", protocol),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "earliest"),
        ];
        let consumer = client.consumer(&settings).expect("valid settings");
        consumer.subscribe(["letters"]).await.expect("subscribed");
        let timeout = crate::binary::TIMEOUT;
        while consumer.poll(timeout).await.expect("polled").is_empty() {}
        let lag = format!(
            r#"kafka_consumergroup_lag{{consumergroup="{protocol}",topic="letters",partition="0"}} 3"#
        );
        let verdict = format!(
            r#"milena_group_partitions{{consumer_group="{protocol}",verdict="uncommitted"}} 1"#
        );
        wait_for_metrics(address, &[&lag, &verdict]);
        consumer.close().await.expect("closed");
    }
    drop(client);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_share_group_beyond_the_end_of_the_log_has_no_lag_and_is_not_ok() {
    let (broker, address) = start().await;
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let altered = admin.alter_share_group_offsets("g", letters(99)).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    let verdict = r#"milena_group_partitions{consumer_group="g",verdict="beyond-end"} 1"#;
    let text = wait_for_metrics(address, &[verdict]);
    assert!(!text.contains("kafka_consumergroup_lag{"), "{text}");
    let listed = admin.list_share_group_offsets(vec!["g".to_owned()]).await;
    let offsets = listed.unwrap().remove("g").unwrap().unwrap();
    assert_eq!(offsets.values().next().unwrap().lag, None);
    drop(admin);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn deleted_unread_records_are_counted() {
    let (broker, address) = start().await;
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    commit(&admin, 1).await;
    admin.delete_records(letters(3)).await.unwrap();
    let deleted =
        r#"milena_group_deleted_unread_records_total{consumer_group="g",topic="letters"} 2"#;
    wait_for_metrics(address, &[deleted]);
    commit(&admin, 3).await;
    let verdict = r#"milena_group_partitions{consumer_group="g",verdict="ok"} 1"#;
    wait_for_metrics(address, &[deleted, verdict]);
    drop(admin);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn the_commands_name_the_transaction_that_blocks_a_group() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters --partitions 1");
    let client = Client::new(&cluster.address()).expect("an address");
    let producer = client.producer(&[("transactional.id", "writer")]).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send("letters", "dear Milena").await.unwrap();
    commit(&client.admin().unwrap(), 0).await;
    let blocked = "read_committed consumers are blocked by open transaction writer at offset 0 of letters-0; see milena why transaction writer";
    let why = cluster.output("why group g");
    assert!(why.contains("lag: 1 record"), "{why}");
    assert!(why.contains(blocked), "{why}");
    let (_, table, warnings) = cluster.run("groups --group g --lag-seconds");
    assert!(warnings.contains(blocked), "{warnings}");
    let columns = table.trim().lines().next().unwrap().split_whitespace();
    expect!["GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG LAG-SECONDS CONSUMER-ID HOST CLIENT-ID"]
        .assert_eq(&columns.collect::<Vec<_>>().join(" "));
}
