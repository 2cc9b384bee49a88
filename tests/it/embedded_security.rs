//! Tests of embedded brokers whose host program chooses the principal or supplies the authorizer.

use std::sync::Arc;
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, EmbeddedCluster, Environment};
use milena::client::{Admin, ClientError, ConfigResource, ConfigResourceType, NewTopic};
use milena::config::ServerConfig;
use milena::model::ErrorCode;
use milena::security::{
    Acl, AclFilter, AclOperation, AclPattern, Action, Authorizer, Permission, Principal,
    ResourceType,
};

async fn start(pairs: &[(&str, &str)], environment: Environment) -> BrokerHandle {
    let config = ServerConfig::embedded(pairs).expect("a configuration");
    Broker::spawn(config, environment)
        .await
        .expect("start the broker")
}

fn admin(broker: &BrokerHandle, user: &str) -> Admin {
    broker
        .client_as(Principal::user(user), &[])
        .expect("settings")
        .admin()
        .expect("settings")
}

async fn create(admin: &Admin, topic: &str) -> Result<(), ErrorCode> {
    let mut created = admin
        .create_topics(vec![NewTopic::new(topic)], false)
        .await
        .expect("a response");
    let created = created.remove(topic).expect("a response");
    let code = |error: ClientError| error.code().expect("an error code");
    created.map(|_| ()).map_err(code)
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_apply_to_the_principal_of_client_as() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let pairs = [
        ("authorizer.class.name", class),
        ("super.users", "User:root"),
    ];
    let broker = start(&pairs, Environment::in_memory()).await;
    let root = admin(&broker, "root");
    let alice = admin(&broker, "alice");
    let refused = Err(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(create(&alice, "letters").await, refused);
    assert_eq!(create(&root, "letters").await, Ok(()));
    let names = async |admin: &Admin| admin.list_topics().await.expect("a list").len();
    assert_eq!((names(&root).await, names(&alice).await), (1, 0));

    let acl = Acl {
        resource: ResourceType::Topic,
        pattern: AclPattern::Prefixed("let".to_owned()),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Create,
        permission: Permission::Allow,
    };
    let created = root.create_acls(vec![acl.clone()]).await;
    assert_eq!(created, Ok(vec![Ok(())]));
    assert_eq!(create(&alice, "letters-2").await, Ok(()));
    let shown = alice.describe_acls(AclFilter::ANY).await;
    assert!(shown.is_err(), "{shown:?}");
    let deleted = root.delete_acls(vec![AclFilter::ANY]).await;
    assert_eq!(deleted, Ok(vec![Ok(vec![acl])]));
    assert_eq!(create(&alice, "letters-3").await, refused);
    // Calls on the broker handle bypass authorization.
    broker
        .create_topic("own", 1, &[])
        .await
        .expect("create the topic");
    broker.stop().await.expect("stop the broker");
}

/// User `alice` owns the topics, groups and transactional ids named `alice.*`. Everything else is denied.
struct OwnResources;

impl Authorizer for OwnResources {
    fn authorize(&self, action: &Action<'_>) -> bool {
        let owner = action.name.split_once('.').map(|(owner, _)| owner);
        match action.resource {
            ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId => {
                owner == Some(&*action.principal.name)
            }
            _ => false,
        }
    }

    fn authorize_by_resource_type(&self, action: &Action<'_>) -> bool {
        // An idempotent producer needs Write on at least one topic.
        action.resource == ResourceType::Topic
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_authorizer_decides_access() {
    let environment = Environment {
        authorizer: Some(Arc::new(OwnResources)),
        ..Environment::in_memory()
    };
    let broker = start(&[], environment).await;
    let alice = admin(&broker, "alice");
    assert_eq!(create(&alice, "alice.1").await, Ok(()));
    let refused = Err(ErrorCode::TopicAuthorizationFailed);
    assert_eq!(create(&alice, "bob.1").await, refused);
    assert_eq!(create(&admin(&broker, "al"), "alice.2").await, refused);
    let code = alice
        .describe_acls(AclFilter::ANY)
        .await
        .expect_err("a cluster operation")
        .code();
    assert_eq!(code, Some(ErrorCode::ClusterAuthorizationFailed));
    broker.stop().await.expect("stop the broker");
}

/// The nodes of an `EmbeddedCluster` connect as `User:ANONYMOUS` over loopback. Only `writer` may
/// write.
struct OneWriter;

impl Authorizer for OneWriter {
    fn authorize(&self, action: &Action<'_>) -> bool {
        let is_node = *action.principal == Principal::anonymous() && action.host == "127.0.0.1";
        let is_writer = &*action.principal.name == "writer" && action.host == "in-process";
        is_node || is_writer || action.operation == AclOperation::Describe
    }

    fn authorize_by_resource_type(&self, _: &Action<'_>) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_has_the_permissions_of_its_principal_on_every_broker() {
    let environment = || Environment {
        authorizer: Some(Arc::new(OneWriter)),
        ..Environment::in_memory()
    };
    let settings = [("offsets.topic.num.partitions", "3")];
    let cluster = EmbeddedCluster::spawn(3, &settings, environment)
        .await
        .expect("start the cluster");
    let broker = cluster.broker(1).expect("broker 1 is running");
    // Each broker leads one partition.
    broker
        .create_topic("letters", 3, &[])
        .await
        .expect("create the topic");
    let denied = Err(Some(ErrorCode::TopicAuthorizationFailed));
    for (user, expected) in [
        ("reader", denied),
        ("ANONYMOUS", denied),
        ("writer", Ok(())),
    ] {
        let producer = broker
            .client_as(Principal::user(user), &[])
            .expect("settings")
            .producer(&[])
            .expect("settings");
        for partition in 0..3 {
            let sent = producer
                .send(("letters", partition), "dear")
                .await
                .map(|_| ())
                .map_err(|error| error.code());
            assert_eq!(sent, expected, "{user}, partition {partition}");
        }
    }

    // The three groups have three different coordinators.
    let client = broker
        .client_as(Principal::user("writer"), &[])
        .expect("settings");
    for group in ["a", "b", "c"] {
        let settings = [
            ("group.id", group),
            ("group.protocol", "consumer"),
            ("auto.offset.reset", "earliest"),
        ];
        let consumer = client.consumer(&settings).expect("settings");
        consumer.subscribe(["letters"]).await.expect("subscribe");
        let mut received = 0;
        while received < 3 {
            let records = consumer.poll(Duration::from_secs(60)).await.expect("poll");
            assert!(!records.is_empty());
            received += records.len();
        }
        consumer.close().await.expect("leave the group");
    }
    cluster.stop().await.expect("stop the cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_inherit_the_sasl_login_of_its_node() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret" user_node="secret";"#;
    let protocols = "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
    let settings = [
        ("authorizer.class.name", class),
        ("super.users", "User:node;User:root"),
        ("listener.security.protocol.map", protocols),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", jaas),
        ("listener.name.controller.plain.sasl.jaas.config", jaas),
    ];
    let cluster = EmbeddedCluster::spawn(2, &settings, Environment::in_memory)
        .await
        .expect("start the cluster");
    let broker = cluster.broker(1).expect("broker 1 is running");
    let describe_other_broker = async |user| {
        let resource = ConfigResource::new(ConfigResourceType::Broker, "2");
        let admin = admin(broker, user);
        admin
            .describe_configs([resource.clone()].into())
            .await
            .expect("a response")
            .remove(&resource)
            .expect("a result")
            .map(|_| ())
            .map_err(|error| error.code())
    };
    assert_eq!(describe_other_broker("root").await, Ok(()));
    let denied = Err(Some(ErrorCode::ClusterAuthorizationFailed));
    assert_eq!(describe_other_broker("alice").await, denied);
    cluster.stop().await.expect("stop the cluster");
}
