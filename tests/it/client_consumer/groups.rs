//! Tests of consumer groups with the classic and the consumer protocol.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena::broker::BrokerHandle;
use milena::client::{Consumer, ConsumerRebalanceListener};
use milena::model::{Offset, TopicPartition};

use super::{EARLIEST, LONG, broker, consumer, letters, read, value, write};

const PROTOCOLS: [&str; 2] = ["classic", "consumer"];
const PARTITIONS: i32 = 4;
/// How long a poll waits while a group settles.
const SHORT_POLL: Duration = Duration::from_millis(20);

/// Creates a member of the group `readers` with a short heartbeat interval.
fn member(broker: &BrokerHandle, protocol: &str, settings: &[(&str, &str)]) -> Consumer {
    let usual = [
        EARLIEST,
        ("group.id", "readers"),
        ("group.protocol", protocol),
        ("heartbeat.interval.ms", "20"),
    ];
    consumer(broker, &[&usual, settings].concat())
}

/// Polls the members until each owns its expected number of partitions. Returns the values read.
async fn settle(members: &[(&Consumer, usize)]) -> Vec<String> {
    let mut values = Vec::new();
    let settled = async {
        loop {
            let mut is_settled = true;
            for (member, partitions) in members {
                let records = member.poll(SHORT_POLL).await.expect("poll");
                values.extend(records.iter().map(value));
                let assigned = member.assignment().await.expect("open");
                is_settled &= assigned.len() == *partitions;
            }
            if is_settled {
                return;
            }
        }
    };
    tokio::time::timeout(LONG, settled)
        .await
        .expect("the group rebalances in time");
    values
}

/// Writes one record to each partition.
async fn write_all(broker: &BrokerHandle, number: i64) {
    for partition in 0..PARTITIONS {
        write(broker, partition, number..number + 1).await;
    }
}

/// Returns the values that `write_all` writes for `number`.
fn round(number: i64) -> Vec<String> {
    let partitions = 0..PARTITIONS;
    partitions.map(|one| format!("{one}/{number}")).collect()
}

fn sorted(mut values: Vec<String>) -> Vec<String> {
    values.sort_unstable();
    values
}

#[tokio::test]
async fn members_share_partitions_and_take_over_from_a_leaving_member_without_duplicates() {
    for protocol in PROTOCOLS {
        let broker = broker(PARTITIONS, &[]).await;
        write_all(&broker, 0).await;
        let first = member(&broker, protocol, &[]);
        first.subscribe(["letters"]).await.expect("valid");
        assert_eq!(sorted(read(&first, 4).await), round(0), "{protocol}");

        let second = member(&broker, protocol, &[]);
        second.subscribe_pattern("let.*").await.expect("valid");
        let again = settle(&[(&first, 2), (&second, 2)]).await;
        assert_eq!(again, [""; 0], "{protocol}: offsets were committed");
        write_all(&broker, 1).await;
        let (mut values, more) = tokio::join!(read(&first, 2), read(&second, 2));
        values.extend(more);
        assert_eq!(sorted(values), round(1), "{protocol}");

        second.close().await.expect("leave the group");
        let again = settle(&[(&first, 4)]).await;
        assert_eq!(again, [""; 0], "{protocol}: close commits the offsets");
        write_all(&broker, 2).await;
        assert_eq!(sorted(read(&first, 4).await), round(2), "{protocol}");
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn a_consumer_can_assign_partitions_and_commit_after_unsubscribing() {
    for protocol in PROTOCOLS {
        let broker = broker(PARTITIONS, &[]).await;
        write_all(&broker, 0).await;
        let reader = member(&broker, protocol, &[]);
        reader.subscribe(["letters"]).await.expect("valid");
        assert_eq!(sorted(read(&reader, 4).await), round(0), "{protocol}");
        reader.unsubscribe().await.expect("leave the group");

        reader.assign([letters(0)]).await.expect("assign");
        write(&broker, 0, 1..2).await;
        assert_eq!(read(&reader, 1).await, ["0/1"], "{protocol}");
        assert_eq!(reader.commit().await, Ok(()), "{protocol}");
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn a_static_member_keeps_its_partitions_until_its_session_expires() {
    for protocol in PROTOCOLS {
        let short = [("group.consumer.session.timeout.ms", "1000")];
        let broker = broker(PARTITIONS, &short).await;
        let settings = [("group.instance.id", "one"), ("session.timeout.ms", "1000")];
        let static_member = member(&broker, protocol, &settings);
        let other = member(&broker, protocol, &[]);
        for member in [&static_member, &other] {
            member.subscribe(["letters"]).await.expect("valid");
        }
        settle(&[(&static_member, 2), (&other, 2)]).await;
        let before = static_member.assignment().await.expect("open");
        static_member.close().await.expect("close the consumer");

        let restarted = member(&broker, protocol, &settings);
        restarted.subscribe(["letters"]).await.expect("valid");
        settle(&[(&restarted, 2), (&other, 2)]).await;
        assert_eq!(restarted.assignment().await, Ok(before), "{protocol}");
        restarted.close().await.expect("close the consumer");
        settle(&[(&other, 4)]).await;
        broker.stop().await.expect("stop the broker");
    }
}

/// A rebalance listener that commits on revocation and records its callbacks.
struct Committing(Arc<Mutex<Vec<String>>>);

impl Committing {
    fn note(&self, event: &str, partitions: &[TopicPartition]) {
        let note = format!("{event} {}", partitions.len());
        self.0.lock().expect("lock is not poisoned").push(note);
    }
}

impl ConsumerRebalanceListener for Committing {
    async fn revoked(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) {
        self.note("revoked", partitions);
        consumer
            .commit()
            .await
            .expect("commit before the rebalance");
    }

    async fn assigned(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) {
        self.note("assigned", partitions);
        let position = consumer.position(&partitions[0]).await;
        assert!(position.is_ok(), "{position:?}");
    }
}

#[tokio::test]
async fn a_listener_commits_before_the_partitions_are_reassigned() {
    let cooperative = ("partition.assignment.strategy", "cooperative-sticky");
    for (protocol, strategy, expected) in [
        (
            "classic",
            ("", ""),
            ["assigned 4", "revoked 4", "assigned 2"].as_slice(),
        ),
        ("classic", cooperative, &["assigned 4", "revoked 2"]),
        ("consumer", ("", ""), &["assigned 4", "revoked 2"]),
    ] {
        let broker = broker(PARTITIONS, &[]).await;
        write_all(&broker, 0).await;
        let settings = [("enable.auto.commit", "false"), strategy];
        let first = member(&broker, protocol, &settings);
        let notes = Arc::default();
        let listener = Committing(Arc::clone(&notes));
        first
            .subscribe_with(["letters"], listener)
            .await
            .expect("valid");
        assert_eq!(sorted(read(&first, 4).await), round(0), "{protocol}");

        let second = member(&broker, protocol, &settings);
        second.subscribe(["letters"]).await.expect("valid");
        let members = [(&first, 2), (&second, 2)];
        let mut again = settle(&members).await;
        // The assignment can arrive between two polls, and the listener then runs in the next one.
        again.extend(settle(&members).await);
        assert_eq!(again, [""; 0], "{protocol} {strategy:?}: it was committed");
        assert_eq!(
            *notes.lock().expect("lock is not poisoned"),
            expected,
            "{protocol}"
        );
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn exceeding_max_poll_interval_loses_the_partitions_until_the_next_poll() {
    for protocol in PROTOCOLS {
        let broker = broker(PARTITIONS, &[]).await;
        let slow = member(&broker, protocol, &[("max.poll.interval.ms", "300")]);
        slow.subscribe(["letters"]).await.expect("valid");
        settle(&[(&slow, 4)]).await;
        let other = member(&broker, protocol, &[]);
        other.subscribe(["letters"]).await.expect("valid");
        settle(&[(&other, 4)]).await;
        settle(&[(&slow, 2), (&other, 2)]).await;
        let committed = other
            .committed(&[letters(0)])
            .await
            .expect("fetch the committed offsets");
        let committed = committed[&letters(0)].as_ref().map(|next| next.offset);
        assert!(committed.is_none_or(|offset| offset == Offset(0)));
        broker.stop().await.expect("stop the broker");
    }
}
