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
    commit_as(admin, "g", offset).await;
}

async fn commit_as(admin: &Admin, group: &str, offset: i64) {
    let offsets = letters(offset).into_iter();
    let offsets =
        offsets.map(|(partition, offset)| (partition, OffsetAndMetadata::new(offset, "")));
    let results = admin.alter_consumer_group_offsets(group, offsets.collect());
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

/// Starts a broker whose topic `letters` has three records in each of two partitions.
async fn start_with_two_partitions(settings: &[(&str, &str)]) -> (BrokerHandle, SocketAddr) {
    let (broker, address) = start_with_http(&[&OFTEN, settings].concat()).await;
    let created = broker.create_topic("letters", 2, &[]).await;
    created.expect("create the topic");
    for index in 0..2 {
        let partition = broker.partition("letters", index);
        let stored = partition.send_all(["dear", "Milena", "yours"]).await;
        stored.expect("stored");
    }
    (broker, address)
}

#[tokio::test]
async fn partitions_without_an_offset_count_for_a_group_without_members() {
    let (broker, address) = start_with_two_partitions(&[]).await;
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    commit(&admin, 3).await;
    let altered = admin.alter_share_group_offsets("s", letters(3)).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    // Burrow sees only the commits of a consumer group.
    for (group, burrows_status, burrows_lag) in [("g", "OK", 0), ("s", "WARN", 3)] {
        let verdicts = ["ok", "uncommitted"].map(|verdict| {
            format!(r#"milena_group_partitions{{consumer_group="{group}",verdict="{verdict}"}} 1"#)
        });
        wait_for_metrics(address, &[&verdicts[0], &verdicts[1]]);
        let (_, status) = get(address, &format!("/v3/kafka/c/consumer/{group}/status"), "");
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        assert_eq!(status["status"]["status"], burrows_status);
        assert_eq!(status["status"]["totallag"], burrows_lag);
    }
    let lag = r#"kafka_consumergroup_lag{consumergroup="s",topic="letters",partition="1"} 3"#;
    wait_for_metrics(address, &[lag]);
    drop(admin);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn burrows_route_has_the_total_of_a_group_without_series() {
    let no_room = [("milena.metrics.partitions.max", "0")];
    let (broker, address) = start_with_two_partitions(&no_room).await;
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let offsets = [0, 1].map(|index| {
        (
            TopicPartition::new("letters", index),
            OffsetAndMetadata::new(Offset(1), ""),
        )
    });
    let altered = admin
        .alter_consumer_group_offsets("g", offsets.into())
        .await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    let (status, body) = wait_until("the group is measured", || {
        let response = get(address, "/v3/kafka/c/consumer/g/status", "");
        response.1.contains(r#""totallag":4"#).then_some(response)
    });
    assert_eq!(status, 200);
    assert!(body.contains(r#""partition_count":2"#), "{body}");
    drop(admin);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_group_id_in_a_label_is_escaped_only_as_the_format_requires() {
    let (broker, address) = start().await;
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    commit_as(&admin, "a\"\\\n\u{1b}ý", 1).await;
    let labels = "consumergroup=\"a\\\"\\\\\\n\u{1b}ý\",topic=\"letters\",partition=\"0\"";
    wait_for_metrics(
        address,
        &[&format!("kafka_consumergroup_lag{{{labels}}} 2")],
    );
    drop(admin);
    broker.stop().await.expect("stop the broker");
}

/// Writes three records to partition 0 of the new topic `letters`, and returns an admin client.
fn write_letters(cluster: &Cluster) -> Admin {
    cluster.output("topics --create --topic letters --partitions 1");
    cluster.feed("produce --topic letters", "dear\nMilena\nyours\n");
    let client = Client::new(&cluster.address()).expect("an address");
    client.admin().expect("an admin client")
}

#[tokio::test]
async fn the_commands_count_partitions_that_were_added_to_an_idle_group() {
    let cluster = Cluster::start();
    let admin = write_letters(&cluster);
    commit(&admin, 3).await;
    let altered = admin.alter_share_group_offsets("s", letters(3)).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    cluster.output("topics --alter --topic letters --partitions 2");
    let records: String = (0..20).map(|key| format!("{key}\tx\n")).collect();
    cluster.feed(
        "produce --topic letters --reader-property parse.key=true",
        &records,
    );
    for (command, group) in [("groups", "g"), ("share-groups", "s")] {
        let why = cluster.output(&format!("why group {group}"));
        assert!(why.contains("lag: at most 20 records"), "{why}");
        let (_, table, warnings) = cluster.run(&format!("{command} --group {group}"));
        assert!(warnings.contains("no offset for letters-1"), "{warnings}");
        assert_eq!(table.trim().lines().count(), 2, "Kafka's rows: {table}");
        let json = cluster.output(&format!("{command} --group {group} --output json"));
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json[0]["lag"]["records"], 20);
        assert_eq!(json[0]["lag"]["isExact"], false);
    }
}

#[tokio::test]
async fn only_a_consumer_group_beyond_the_end_is_advised_to_reset_its_offsets() {
    let cluster = Cluster::start();
    let admin = write_letters(&cluster);
    commit(&admin, 99).await;
    let altered = admin.alter_share_group_offsets("s", letters(99)).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    for (group, is_advised) in [("g", true), ("s", false)] {
        let why = cluster.output(&format!("why group {group}"));
        assert!(why.contains("beyond the end of letters-0"), "{why}");
        assert_eq!(why.contains("reset the offsets"), is_advised, "{why}");
    }
}

#[tokio::test]
async fn the_commands_have_no_exact_lag_if_the_user_may_not_describe_a_topic() {
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let cluster = Cluster::start_with_all(&settings);
    let admin = write_letters(&cluster);
    commit(&admin, 1).await;
    let altered = admin.alter_share_group_offsets("s", letters(1)).await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    cluster.feed("produce --topic open", "F.\n");
    cluster.output("groups --reset-offsets --group g --topic open --to-earliest --execute");
    assert!(cluster.output("why group g").contains("lag: 3 records"));
    cluster.output("acls --add --allow-principal User:ada --operation Read --topic letters");
    wait_until("the ACL applies", || {
        (!cluster.output("topics --list").contains("letters")).then_some(())
    });
    for (group, lag) in [("g", "lag: at least 1 record"), ("s", "lag: unknown")] {
        let why = cluster.output(&format!("why group {group}"));
        assert!(why.contains(lag) && !why.contains("letters"), "{why}");
    }
    for command in ["groups --group g", "share-groups --group s"] {
        let json = cluster.output(&format!("{command} --output json"));
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json[0]["lag"]["isExact"], false, "{json}");
        let (_, _, warnings) = cluster.run(command);
        assert!(warnings.contains("the lag omits topics"), "{warnings}");
    }
}

#[tokio::test]
async fn the_commands_print_no_control_characters_of_a_group_id() {
    let cluster = Cluster::start();
    let admin = write_letters(&cluster);
    commit_as(&admin, "g\u{1b}[2J\nforged", 1).await;
    let altered = admin
        .alter_share_group_offsets("s\u{1b}[2J\nforged", letters(1))
        .await;
    assert!(altered.unwrap().values().all(Result::is_ok));
    for command in ["groups", "share-groups"] {
        let (_, _, notes) = cluster.run(&format!("{command} --describe --all-groups --members"));
        let escaped = r"\u{1b}[2J\nforged' has no active members";
        assert!(notes.contains(escaped), "{notes:?}");
    }
}

#[tokio::test]
async fn suggested_commands_quote_the_transactional_id() {
    let cluster = Cluster::start();
    commit(&write_letters(&cluster), 3).await;
    let client = Client::new(&cluster.address()).expect("an address");
    let producer = client.producer(&[("transactional.id", "a;$(b)")]).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send("letters", "F.").await.unwrap();
    let (_, _, warnings) = cluster.run("groups --group g");
    assert!(
        warnings.contains("milena why transaction 'a;$(b)'\n"),
        "{warnings}"
    );
    let why = cluster.output("why transaction a;$(b)");
    assert!(why.contains("--transactional-id 'a;$(b)'\n"), "{why}");
}
