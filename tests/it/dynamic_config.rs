//! Broker configuration keys that take effect without a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, ConnectError, EmbeddedCluster, Environment};
use milena::client::{Admin, AlterConfigOp, ConfigResource, ConfigResourceType};
use milena::config::ServerConfig;
use milena::model::TopicPartition;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

async fn start(pairs: &[(&str, &str)]) -> BrokerHandle {
    let config = ServerConfig::embedded(pairs).expect("a configuration");
    Broker::spawn(config, Environment::in_memory())
        .await
        .expect("start the broker")
}

fn admin(broker: &BrokerHandle) -> Admin {
    let client = broker.client(&[]).expect("settings");
    client.admin().expect("settings")
}

/// Sets or deletes a cluster-wide default.
async fn alter(admin: &Admin, key: &str, value: Option<&str>) {
    let resource = ConfigResource::new(ConfigResourceType::Broker, "");
    let operation = value.map_or(AlterConfigOp::Delete, |value| {
        AlterConfigOp::Set(value.to_owned())
    });
    let operations = BTreeMap::from([(key.to_owned(), operation)]);
    let changes = BTreeMap::from([(resource.clone(), operations)]);
    let altered = admin.incremental_alter_configs(changes, false).await;
    assert_eq!(altered.expect("a response")[&resource], Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn max_connections_changes_without_a_restart() {
    let broker = start(&[]).await;
    let admin = admin(&broker);
    let _open = broker.connect().expect("there is room");
    alter(&admin, "max.connections", Some("1")).await;
    assert_eq!(broker.connect().err(), Some(ConnectError::TooMany));
    alter(&admin, "max.connections", None).await;
    assert!(broker.connect().is_ok());
    broker.stop().await.expect("stop the broker");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_of_an_address_changes_without_a_restart() {
    let broker = start(&[("listeners", "PLAINTEXT://127.0.0.1:0")]).await;
    let key = "max.connections.per.ip.overrides";
    alter(&admin(&broker), key, Some("127.0.0.1:0")).await;
    let mut connection = TcpStream::connect(broker.listening()[0].1)
        .await
        .expect("the kernel accepts the connection");
    let read = tokio::time::timeout(Duration::from_secs(60), connection.read_u8()).await;
    assert!(read.expect("the broker closes it").is_err());
    broker.stop().await.expect("stop the broker");
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_continues_when_num_replica_fetchers_changes() {
    let cluster = EmbeddedCluster::spawn(2, &[], Environment::in_memory)
        .await
        .expect("start the cluster");
    let broker = cluster.broker(1).expect("broker 1 is running");
    let settings = [("min.insync.replicas", "2")];
    broker
        .create_topic("letters", 64, &settings)
        .await
        .expect("create the topic");
    let client = broker.client(&[]).expect("settings");
    let producer = client.producer(&[]).expect("settings");
    let admin = admin(broker);
    for fetchers in ["2", "4", "2"] {
        alter(&admin, "num.replica.fetchers", Some(fetchers)).await;
        let sent: Vec<_> = (0..64)
            .map(|partition| producer.send(("letters", partition), "dear"))
            .collect();
        for delivery in sent {
            delivery.await.expect("both replicas have it");
        }
    }
    cluster.stop().await.expect("stop the cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_producers_expire_after_producer_id_expiration_ms_is_lowered() {
    let settings = [
        ("producer.id.expiration.check.interval.ms", "10"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let broker = start(&settings).await;
    let client = broker.client(&[]).expect("settings");
    let producer = client.producer(&[]).expect("settings");
    producer.send("letters", "dear").await.expect("stored");
    let admin = admin(&broker);
    let partition = TopicPartition::new("letters", 0);
    let producers = async || {
        let described = admin
            .describe_producers(BTreeSet::from([partition.clone()]), None)
            .await
            .expect("a response");
        described[&partition]
            .as_ref()
            .expect("the broker is the leader")
            .len()
    };
    assert_eq!(producers().await, 1);
    alter(&admin, "producer.id.expiration.ms", Some("1")).await;
    let expired = async {
        while producers().await > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), expired)
        .await
        .expect("the producer expires");
    broker.stop().await.expect("stop the broker");
}
