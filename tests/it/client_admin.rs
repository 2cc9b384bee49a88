//! Tests of the admin client against a broker, in process and over TCP.

use std::time::Duration;

use milena::broker::{Broker, Environment};
use milena::client::{AutoOffsetReset, Client, ClientError, Codec, CreateTopicsOptions, NewTopic};
use milena::config::ServerConfig;
use milena::model::ErrorCode;

#[tokio::test]
async fn topics_are_listed_with_and_without_a_socket() {
    let config = ServerConfig::embedded(&[]).expect("valid");
    let broker = Broker::spawn(config, Environment::in_memory())
        .await
        .expect("start the broker");
    for name in ["letters", "answers"] {
        broker
            .create_topic(name, 1, &[])
            .await
            .expect("create the topic");
    }
    let address = broker
        .add_listener("127.0.0.1:0")
        .await
        .expect("a free port");
    let inside = broker.client(&[]).expect("valid");
    let outside = Client::new(&address.to_string()).expect("valid");
    for client in [inside, outside] {
        let admin = client.admin().expect("valid");
        let topics = admin.list_topics().await.expect("a response");
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!(names, ["answers", "letters"]);
    }
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn an_operation_that_is_never_awaited_changes_nothing() {
    let broker = Broker::builder().in_memory().spawn().await.unwrap();
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let create = || admin.create_topics(vec![NewTopic::new("letters")], false);
    let unused: Box<dyn Send + Sync> = Box::new(create());
    let created = create().await.unwrap();
    assert!(created["letters"].is_ok(), "{created:?}");
    drop(unused);
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn an_unreachable_broker_is_reported_within_the_api_timeout() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = free.local_addr().expect("bound").to_string();
    drop(free);
    let settings = [
        ("bootstrap.servers", &*address),
        ("default.api.timeout.ms", "300"),
    ];
    let admin = Client::with(&settings)
        .and_then(|client| client.admin())
        .expect("valid");
    let error = admin
        .list_topics()
        .await
        .expect_err("no broker is listening");
    assert!(matches!(error, ClientError::Unreachable(_)), "{error}");
    assert!(error.to_string().contains(&address), "{error}");
}

#[tokio::test]
async fn typed_builders_create_a_topic_and_exchange_a_record() {
    let config = ServerConfig::embedded(&[]).unwrap();
    let broker = Broker::spawn(config, Environment::in_memory())
        .await
        .unwrap();
    let client = broker.client(&[]).unwrap();
    let admin = client.admin().unwrap();
    let topic = NewTopic::new("orders").partitions(3);

    let dry_run = CreateTopicsOptions::new().validate_only();
    let results = admin
        .create_topics_with([topic.clone()], dry_run)
        .await
        .unwrap();
    assert!(results["orders"].is_ok(), "{results:?}");
    assert!(admin.list_topics().await.unwrap().is_empty());
    assert_eq!(
        admin.create_topic(topic.clone()).await.unwrap().partitions,
        3
    );
    let error = admin.create_topic(topic).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists));

    let producer = client
        .producer_builder()
        .linger(Duration::ZERO)
        .compression(Codec::Zstd)
        .build()
        .unwrap();
    producer.send("orders", "one coffee").await.unwrap();
    let consumer = client
        .consumer_builder()
        .group_id("billing")
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .set("group.protocol", "consumer")
        .build()
        .unwrap();
    consumer.subscribe(["orders"]).await.unwrap();
    let records = consumer.poll(crate::binary::TIMEOUT).await.unwrap();
    let values: Vec<_> = records
        .iter()
        .map(|record| record.value.as_deref())
        .collect();
    assert_eq!(values, [Some(&b"one coffee"[..])]);
    assert_eq!(consumer.group_metadata().await.unwrap().group_id, "billing");
    consumer.close().await.unwrap();
    broker.stop().await.unwrap();
}
