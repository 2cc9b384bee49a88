//! Tests of the Rust producer's transactions under transaction versions 1 and 2, and of two-phase
//! commit with an external store.

use milena::broker::BrokerHandle;
use milena::client::{
    ClientError, ConsumerGroupMetadata, OffsetAndMetadata, PreparedTxnState, Producer,
};
use milena::message;
use milena::model::{Offset, TopicPartition};
use milena::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena::protocol::messages::update_features_request::FeatureUpdateKey;
use milena::protocol::messages::{
    Answer, OffsetFetchRequest, OffsetFetchResponse, Request, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use milena::protocol::{decode_response, encode_request};
use milena::record::{EndTransactionMarker, Scratch, batches, records};
use milena::testing::{TestBroker, TestCluster};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Returns the values and transaction markers of partition 0, in log order.
async fn history(broker: &BrokerHandle, topic: &str) -> Vec<String> {
    let bytes = broker
        .partition(topic, 0)
        .read(Offset::ZERO, 1 << 20)
        .await
        .expect("read the partition")
        .bytes;
    let mut scratch = Scratch::new();
    let mut found = Vec::new();
    for batch in batches(&bytes) {
        let (header, batch) = batch.expect("complete batches");
        let mut all = records(&header, batch, 1 << 20, &mut scratch).expect("readable");
        while let Some(record) = all.next().expect("readable") {
            found.push(if header.is_control() {
                let marker = EndTransactionMarker::parse(&record).expect("a marker");
                let outcome = if marker.committed {
                    "committed"
                } else {
                    "aborted"
                };
                outcome.to_owned()
            } else {
                String::from_utf8_lossy(record.value.expect("a value")).into_owned()
            });
        }
    }
    found
}

/// Asserts the contents of the log, after waiting for the markers, which follow the EndTxn
/// response.
async fn assert_log(broker: &BrokerHandle, topic: &str, expected: &[&str]) {
    let mut found = history(broker, topic).await;
    while found.len() < expected.len() {
        tokio::task::yield_now().await;
        found = history(broker, topic).await;
    }
    assert_eq!(found, expected);
}

async fn call<R: Request, A: Answer>(broker: &BrokerHandle, version: i16, request: R) -> A {
    let mut connection = broker.connect().expect("connect");
    let request = encode_request(1, version, None, &request).expect("encodes");
    connection
        .write_all(&request)
        .await
        .expect("write the request");
    let size = connection.read_u32().await.expect("read the response size");
    let mut response = vec![0; size as usize];
    connection
        .read_exact(&mut response)
        .await
        .expect("read the response");
    decode_response(response.into(), version)
        .expect("readable")
        .1
}

/// Returns a group's stable committed offset for partition 0 of a topic, or -1 if there is none.
async fn committed(broker: &BrokerHandle, group: &str, topic: &str) -> i64 {
    let topic = message!(OffsetFetchRequestTopics {
        name: topic.into(),
        partition_indexes: vec![0],
    });
    let group = message!(OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
    });
    let request = message!(OffsetFetchRequest {
        groups: vec![group],
        require_stable: true,
    });
    loop {
        let response: OffsetFetchResponse = call(broker, 8, request.clone()).await;
        let partition = &response.groups[0].topics[0].partitions[0];
        if partition.error_code == 0 {
            return partition.committed_offset;
        }
    }
}

fn transactional(broker: &TestBroker, id: &str, settings: &[(&str, &str)]) -> Producer {
    let settings = [&[("transactional.id", id)], settings].concat();
    let client = broker.client(&[]).expect("valid");
    client.producer(&settings).expect("valid")
}

/// Starts a broker with `transaction.version=0`, like a cluster created by an earlier release.
async fn start_with_transactions_v1() -> TestBroker {
    downgrade_transaction_version(TestBroker::start()).await
}

async fn downgrade_transaction_version(broker: TestBroker) -> TestBroker {
    let update = message!(FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level: 0,
        upgrade_type: 2,
    });
    let request = message!(UpdateFeaturesRequest {
        timeout_ms: 10_000,
        feature_updates: vec![update],
    });
    let response: UpdateFeaturesResponse = call(&broker, 1, request).await;
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    broker
}

#[tokio::test]
async fn records_and_offsets_are_committed_together_or_not_at_all_by_both_protocols() {
    for broker in [TestBroker::start(), start_with_transactions_v1().await] {
        for topic in ["letters", "answers", "copies"] {
            broker.topic(topic, 1);
        }
        let producer = transactional(&broker, "post-office", &[]);
        producer.init_transactions().await.expect("initialised");
        let group = ConsumerGroupMetadata::new("readers");
        for (round, commits) in [(1, true), (2, false), (3, true)] {
            producer.begin_transaction().expect("begin the transaction");
            let value = format!("answer {round}");
            let sent = ["answers", "copies"].map(|topic| producer.send(topic, value.as_str()));
            let read = (
                TopicPartition::new("letters", 0),
                OffsetAndMetadata::from(Offset(round)),
            );
            producer
                .send_offsets_to_transaction([read], &group)
                .await
                .expect("the group has no members");
            if commits {
                producer.commit_transaction().await.expect("committed");
            } else {
                for delivery in sent {
                    delivery.await.expect("stored, and then aborted");
                }
                producer.abort_transaction().await.expect("aborted");
            }
            let expected = if commits { round } else { round - 1 };
            assert_eq!(committed(&broker, "readers", "letters").await, expected);
        }
        let expected = [
            "answer 1",
            "committed",
            "answer 2",
            "aborted",
            "answer 3",
            "committed",
        ];
        for topic in ["answers", "copies"] {
            assert_log(&broker, topic, &expected).await;
        }
        producer.begin_transaction().expect("begin the transaction");
        producer
            .send_offsets_to_transaction([], &group)
            .await
            .expect("no offsets are fine");
        producer
            .commit_transaction()
            .await
            .expect("commit an empty transaction");
    }
}

#[tokio::test]
async fn a_zombie_producer_is_fenced() {
    for broker in [TestBroker::start(), start_with_transactions_v1().await] {
        broker.topic("t", 1);
        let zombie = transactional(&broker, "id", &[]);
        zombie.init_transactions().await.expect("initialised");
        zombie.begin_transaction().expect("begin the transaction");
        zombie.send("t", "left open").await.expect("stored");
        let next = transactional(&broker, "id", &[]);
        next.init_transactions().await.expect("initialised");
        assert_log(&broker, "t", &["left open", "aborted"]).await;
        let error = zombie.commit_transaction().await.expect_err("fenced");
        assert!(matches!(error, ClientError::Fenced(_)), "{error}");
        let error = zombie
            .abort_transaction()
            .await
            .expect_err("fencing is permanent");
        assert!(matches!(error, ClientError::Fenced(_)), "{error}");
        next.begin_transaction().expect("begin the transaction");
        next.send("t", "next").await.expect("stored");
        next.commit_transaction().await.expect("committed");
        assert_log(&broker, "t", &["left open", "aborted", "next", "committed"]).await;
    }
}

#[tokio::test]
async fn a_transaction_with_a_record_that_failed_can_only_be_aborted() {
    for broker in [TestBroker::start(), start_with_transactions_v1().await] {
        broker
            .create_topic("t", 1, &[("max.message.bytes", "1000")])
            .await
            .expect("create the topic");
        let producer = transactional(&broker, "id", &[]);
        let error = producer.send("t", "early").await.expect_err("not yet");
        assert!(error.to_string().contains("init_transactions"), "{error}");
        producer.init_transactions().await.expect("initialised");
        for _ in 0..2 {
            producer.begin_transaction().expect("begin the transaction");
            producer.send("t", "small").await.expect("stored");
            producer
                .send("t", vec![b'x'; 2_000])
                .await
                .expect_err("the record is too large");
            let error = producer.commit_transaction().await.expect_err("incomplete");
            assert!(matches!(error, ClientError::MustAbort(_)), "{error}");
            producer.abort_transaction().await.expect("aborted");
        }
        producer.begin_transaction().expect("begin the transaction");
        drop(producer.send("t", "whole"));
        producer.commit_transaction().await.expect("committed");
        let expected = ["small", "aborted", "small", "aborted", "whole", "committed"];
        assert_log(&broker, "t", &expected).await;
    }
}

#[tokio::test]
async fn a_record_rejected_before_batching_also_fails_the_commit() {
    for broker in [TestBroker::start(), start_with_transactions_v1().await] {
        broker.topic("t", 1);
        let producer = transactional(&broker, "id", &[("max.request.size", "2000")]);
        producer.init_transactions().await.expect("initialised");
        for (topic, bytes) in [("t", 3_000), ("not a topic", 1)] {
            producer.begin_transaction().expect("begin the transaction");
            producer.send("t", "small").await.expect("stored");
            drop(producer.send(topic, vec![b'x'; bytes]));
            // Reporting the failure here does not clear it for the commit.
            producer.flush().await.expect_err("one has failed");
            let error = producer.commit_transaction().await.expect_err("incomplete");
            assert!(matches!(error, ClientError::MustAbort(_)), "{error}");
            producer.abort_transaction().await.expect("aborted");
        }
        producer
            .send("t", "early")
            .await
            .expect_err("no transaction is open");
        producer.begin_transaction().expect("begin the transaction");
        drop(producer.send("t", "whole"));
        producer.commit_transaction().await.expect("committed");
        let expected = ["small", "aborted", "small", "aborted", "whole", "committed"];
        assert_log(&broker, "t", &expected).await;
    }
}

#[tokio::test]
async fn a_transaction_unknown_to_its_coordinator_can_be_aborted() {
    let broker = TestBroker::with(&[("auto.create.topics.enable", "false")]);
    let broker = downgrade_transaction_version(broker).await;
    broker.topic("t", 1);
    broker.topic("other", 1);
    let producer = transactional(&broker, "id", &[("max.block.ms", "2000")]);
    producer.init_transactions().await.expect("initialised");
    producer.begin_transaction().expect("begin the transaction");
    drop(producer.send("t", "first"));
    producer.commit_transaction().await.expect("committed");
    assert_log(&broker, "t", &["first", "committed"]).await;
    broker.delete_topic("t").await.expect("delete the topic");
    producer.begin_transaction().expect("begin the transaction");
    producer
        .send("t", "second")
        .await
        .expect_err("the coordinator refuses the partition");
    producer.abort_transaction().await.expect("aborted");
    producer.begin_transaction().expect("begin the transaction");
    drop(producer.send("other", "third"));
    producer.commit_transaction().await.expect("committed");
    assert_log(&broker, "other", &["third", "committed"]).await;
}

const TWO_PHASE_COMMIT: (&str, &str) = ("transaction.two.phase.commit.enable", "true");

/// Prepares a transaction with one record and drops the producer, as a crash would.
async fn crash_when_prepared(broker: &TestBroker, value: &str) -> PreparedTxnState {
    let producer = transactional(broker, "id", &[TWO_PHASE_COMMIT]);
    producer.init_transactions().await.expect("initialised");
    producer.begin_transaction().expect("begin the transaction");
    drop(producer.send("t", value));
    let prepared = producer.prepare_transaction().await.expect("stored");
    let error = producer
        .send("t", "late")
        .await
        .expect_err("the transaction is prepared");
    assert!(matches!(error, ClientError::Invalid(_)), "{error}");
    prepared
}

#[tokio::test]
async fn the_external_store_decides_a_prepared_transaction_after_a_crash() {
    let broker = TestBroker::with(&[TWO_PHASE_COMMIT]);
    broker.topic("t", 1);
    let stored = crash_when_prepared(&broker, "kept").await;
    let recover = async |stored| {
        let producer = transactional(&broker, "id", &[TWO_PHASE_COMMIT]);
        producer
            .init_transactions_keeping_prepared()
            .await
            .expect("initialised");
        producer
            .complete_transaction(stored)
            .await
            .expect("complete the transaction");
        producer
    };
    // The first producer that recovers also crashes.
    let first = transactional(&broker, "id", &[TWO_PHASE_COMMIT]);
    first
        .init_transactions_keeping_prepared()
        .await
        .expect("initialised");
    recover(Some(stored)).await;
    assert_log(&broker, "t", &["kept", "committed"]).await;
    let error = first.complete_transaction(None).await.expect_err("fenced");
    assert!(matches!(error, ClientError::Fenced(_)), "{error}");

    // The store still names the previous transaction, because this one never reached it.
    crash_when_prepared(&broker, "given up").await;
    let producer = recover(Some(stored)).await;
    assert_log(&broker, "t", &["kept", "committed", "given up", "aborted"]).await;

    producer.begin_transaction().expect("begin the transaction");
    drop(producer.send("t", "next"));
    let prepared = producer.prepare_transaction().await.expect("stored");
    let text = prepared.to_string();
    assert_eq!(text.parse(), Ok(prepared));
    producer.commit_transaction().await.expect("committed");
    recover(Some(prepared)).await;
}

#[tokio::test]
async fn every_prepared_transaction_has_a_distinct_state() {
    let broker = TestBroker::with(&[TWO_PHASE_COMMIT]);
    broker.topic("t", 1);
    let producer = transactional(&broker, "id", &[TWO_PHASE_COMMIT]);
    producer.init_transactions().await.expect("initialised");
    let mut names = Vec::new();
    for _ in 0..2 {
        producer.begin_transaction().expect("begin the transaction");
        let empty = producer
            .prepare_transaction()
            .await
            .expect("prepare an empty transaction");
        names.push(empty.to_string());
        producer.commit_transaction().await.expect("committed");
    }
    producer.begin_transaction().expect("begin the transaction");
    drop(producer.send("t", "a"));
    let prepared = producer.prepare_transaction().await.expect("stored");
    assert!(!names.contains(&prepared.to_string()), "{names:?}");
    assert_ne!(names[0], names[1]);
    producer.commit_transaction().await.expect("committed");
    assert_log(&broker, "t", &["a", "committed"]).await;
}

#[tokio::test]
async fn two_phase_commit_is_rejected_unless_it_is_enabled() {
    let broker = TestBroker::start();
    let producer = transactional(&broker, "id", &[TWO_PHASE_COMMIT]);
    let error = producer.init_transactions().await.expect_err("not enabled");
    assert!(error.to_string().contains("UNSUPPORTED_VERSION"), "{error}");
    let plain = transactional(&broker, "id", &[]);
    plain.init_transactions().await.expect("initialised");
    plain.begin_transaction().expect("begin the transaction");
    plain
        .prepare_transaction()
        .await
        .expect_err("the producer has not enabled two-phase commit");
}

#[tokio::test]
async fn transactions_survive_the_loss_of_their_leader_and_coordinator() {
    let mut cluster = TestCluster::start();
    cluster.topic("t", 1);
    let client = milena::client::Client::new(cluster.bootstrap_servers()).expect("valid");
    let settings = [("transactional.id", "id"), ("linger.ms", "0")];
    let producer = client.producer(&settings).expect("valid");
    producer.init_transactions().await.expect("initialised");
    let mut expected = Vec::new();
    let mut killed = 0;
    for round in 0..30 {
        producer.begin_transaction().expect("begin the transaction");
        drop(producer.send("t", format!("a {round}")));
        drop(producer.send("t", format!("b {round}")));
        match round {
            10 => {
                killed = cluster.leader("t", 0);
                cluster.kill(killed);
            }
            20 => {
                cluster.start_again(killed);
                killed = cluster.leader("__transaction_state", 0);
                cluster.kill(killed);
            }
            _ => {}
        }
        match producer.commit_transaction().await {
            Ok(()) => {
                let records = [format!("a {round}"), format!("b {round}")];
                expected.extend(records.into_iter().chain(["committed".to_owned()]));
            }
            Err(ClientError::MustAbort(_)) => {
                producer.abort_transaction().await.expect("aborted");
            }
            Err(error) => panic!("{error}"),
        }
    }
    let leader = cluster.broker(cluster.leader("t", 0));
    let mut found = kept(history(leader, "t").await);
    while found.len() < expected.len() {
        tokio::task::yield_now().await;
        found = kept(history(leader, "t").await);
    }
    assert_eq!(found, expected);
}

/// Removes aborted transactions, and duplicate markers written by a new coordinator.
fn kept(history: Vec<String>) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for entry in history {
        match entry.as_str() {
            "aborted" => {
                let last_commit = kept.iter().rposition(|it| it == "committed");
                kept.truncate(last_commit.map_or(0, |at| at + 1));
            }
            "committed" if kept.last().is_none_or(|last| last == "committed") => {}
            _ => kept.push(entry),
        }
    }
    kept
}
