//! Tests of topic administration through a `BrokerHandle`, of sharing the handle between tasks, and
//! of `TestBroker`.

use std::sync::Arc;

use milena::broker::{
    AppendError, Broker, ConnectError, CreateTopicError, Environment, TopicError,
};
use milena::config::ServerConfig;
use milena::metadata::ConfigSource;
use milena::model::Offset;
use milena::storage::disk::{Disk, MemoryDisk};
use milena::testing::TestBroker;

use crate::binary::{Client, text};
use crate::embedded_host::start;

const FIND_COORDINATOR: i16 = 10;

#[tokio::test]
async fn a_topic_is_described_altered_and_deleted() {
    let broker = start(&[("log.retention.ms", "7000")]).await;
    let configs = [("segment.ms", "5000")];
    for name in ["letters", "diaries"] {
        broker
            .create_topic(name, 2, &configs)
            .await
            .expect("create the topic");
    }
    assert_eq!(broker.list_topics(), ["diaries", "letters"]);
    let partition = broker.partition("letters", 1);
    partition.send("a").await.expect("stored");

    let letters = broker
        .describe_topic("letters")
        .await
        .expect("the topic exists");
    assert_eq!(
        letters.id,
        broker
            .image()
            .topic("letters")
            .expect("the topic exists")
            .id
    );
    let offsets: Vec<_> = letters
        .partitions
        .iter()
        .map(|p| p.offsets.clone())
        .collect();
    let none = Some(Offset(0)..Offset(0));
    assert_eq!(offsets, [none, Some(Offset(0)..Offset(1))]);
    let sizes: Vec<_> = letters.partitions.iter().map(|p| p.size_bytes).collect();
    assert!(matches!(sizes[..], [Some(0), Some(1..)]), "{sizes:?}");
    for (key, value, source) in [
        ("segment.ms", "5000", ConfigSource::DynamicTopic),
        ("retention.ms", "7000", ConfigSource::StaticBroker),
        ("cleanup.policy", "delete", ConfigSource::Default),
    ] {
        assert_eq!(letters.config(key), Some(value));
        let entry = letters.configs.iter().find(|entry| entry.name == key);
        assert_eq!(entry.expect("described").source, source);
    }
    assert_eq!(letters.config("segment.years"), None);

    let configs = [("segment.ms", None), ("retention.ms", Some("9000"))];
    broker
        .alter_topic("letters", &configs)
        .await
        .expect("the change is accepted");
    broker
        .create_partitions("letters", 3)
        .await
        .expect("the change is accepted");
    let letters = broker
        .describe_topic("letters")
        .await
        .expect("the topic exists");
    assert_eq!(letters.config("segment.ms"), Some("604800000"));
    assert_eq!(letters.config("retention.ms"), Some("9000"));
    assert_eq!(letters.partitions.len(), 3);
    let partition = broker.partition("letters", 2);
    partition.send("b").await.expect("stored");

    broker
        .delete_topic("letters")
        .await
        .expect("the change is accepted");
    assert_eq!(broker.list_topics(), ["diaries"]);
    broker
        .create_topic("letters", 1, &[])
        .await
        .expect("recreate the topic");
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn invalid_topic_operations_return_typed_errors_and_change_nothing() {
    let broker = start(&[("delete.topic.enable", "false")]).await;
    broker
        .create_topic("t", 2, &[])
        .await
        .expect("create the topic");
    let before = broker.describe_topic("t").await;
    let missing = || Err(TopicError::NotFound("u".to_owned()));
    assert_eq!(broker.describe_topic("u").await.map(|_| ()), missing());
    let both = [("retention.ms", Some("1")), ("segment.ms", Some("soon"))];
    assert_eq!(broker.alter_topic("u", &both[..1]).await, missing());
    assert_eq!(broker.create_partitions("u", 3).await, missing());
    for refused in [
        broker.alter_topic("t", &both).await,
        broker
            .alter_topic("t", &[("segment.years", Some("1"))])
            .await,
        broker.create_partitions("t", 1).await,
        broker.delete_topic("t").await,
    ] {
        let refused = refused.expect_err("the operation is invalid");
        assert!(matches!(refused, TopicError::Refused { .. }), "{refused}");
    }
    assert_eq!(broker.describe_topic("t").await, before);
    broker.stop().await.expect("stop the broker");
}

/// A compile-time check.
fn assert_send(_: impl Future + Send) {}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_broker_is_stopped_by_any_task_and_more_than_once() {
    let disk = Arc::new(MemoryDisk::volatile());
    let environment = Environment {
        disk: Arc::clone(&disk) as Arc<dyn Disk>,
        ..Environment::system()
    };
    let config = ServerConfig::embedded(&[]).expect("a configuration");
    let broker = Broker::spawn(config, environment)
        .await
        .expect("start the broker");
    let broker = Arc::new(broker);
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    assert_send(broker.describe_topic("t"));
    assert_send(broker.alter_topic("t", &[]));
    let partition = broker.partition("t", 0);
    let mut stream = partition.stream(Offset(0));
    tokio::select! {
        biased;
        record = stream.next() => panic!("{record:?}"),
        () = tokio::task::yield_now() => {}
    }
    let stoppers = (0..4).map(|_| {
        let broker = Arc::clone(&broker);
        tokio::spawn(async move { broker.shutdown().await })
    });
    for stopper in stoppers.collect::<Vec<_>>() {
        stopper.await.expect("no panic").expect("stop the broker");
    }
    assert_eq!(
        Arc::strong_count(&disk),
        1,
        "neither the handle nor a waiting reader keeps the disk alive"
    );
    broker.shutdown().await.expect("a second shutdown succeeds");

    let stopped = partition.send("a").await;
    assert!(matches!(stopped, Err(AppendError::Stopped)), "{stopped:?}");
    assert_eq!(broker.connect().err(), Some(ConnectError::Stopped));
    let create = broker.create_topic("u", 1, &[]).await;
    assert_eq!(create, Err(CreateTopicError::Stopped));
    assert_eq!(broker.delete_topic("t").await, Err(TopicError::Stopped));
    let described = broker.describe_topic("t").await;
    assert_eq!(described, Err(TopicError::Stopped));
    assert!(stream.next().await.is_none());
}

#[test]
fn every_setting_of_a_topic_has_a_value() {
    let broker = TestBroker::start();
    broker.topic("t", 1);
    let described = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime")
        .block_on(broker.describe_topic("t"));
    for entry in described.expect("the topic exists").configs {
        let may_be_empty = entry.name.ends_with("throttled.replicas");
        assert!(may_be_empty || !entry.value.is_empty(), "{entry:?}");
    }
}

#[test]
fn a_test_broker_needs_no_runtime_and_releases_its_port() {
    let broker = TestBroker::with(&[("num.partitions", "7")]);
    broker.topic("letters", 3);
    assert_eq!(broker.list_topics(), ["letters"]);
    let address = broker.bootstrap_servers().parse().expect("an address");
    let mut client = Client::connect(address);
    let coordinator = client.call(FIND_COORDINATOR, 0, &text("readers"));
    assert_eq!(
        coordinator[..2],
        [0, 0],
        "the coordinator is available immediately"
    );
    // Drop the broker while the client is still connected.
    drop(broker);
    assert!(std::net::TcpStream::connect(address).is_err());
}

#[tokio::test]
async fn a_test_broker_works_inside_a_runtime() {
    let brokers: Vec<_> = (0..3).map(|_| TestBroker::start()).collect();
    for broker in &brokers {
        // Enough operations to exhaust tokio's cooperative budget.
        for number in 0..200 {
            broker.topic(&format!("t{number}"), 1);
        }
        let sent = broker.partition("t199", 0).send("a").await;
        assert_eq!(sent.expect("stored"), Offset(0));
    }
}

#[test]
#[should_panic(expected = "topic t is refused")]
fn a_test_broker_panics_with_the_reason_for_an_invalid_topic() {
    TestBroker::start().topic("t", 0);
}
