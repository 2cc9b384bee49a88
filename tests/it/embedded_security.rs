//! Brokers whose host program says who somebody is, or what he may do.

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
    let started = Broker::spawn(config, environment).await;
    started.expect("it starts")
}

fn admin(broker: &BrokerHandle, user: &str) -> Admin {
    let client = broker.client_as(Principal::user(user), &[]);
    client.expect("settings").admin().expect("settings")
}

async fn create(admin: &Admin, topic: &str) -> Result<(), ErrorCode> {
    let created = admin.create_topics(vec![NewTopic::new(topic)], false).await;
    let mut created = created.expect("it is reached");
    let created = created.remove(topic).expect("an answer");
    let code = |error: ClientError| error.code().expect("a refusal");
    created.map(|_| ()).map_err(code)
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_count_for_whoever_the_program_lets_a_client_speak_for() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let pairs = [
        ("authorizer.class.name", class),
        ("super.users", "User:root"),
    ];
    let broker = start(&pairs, Environment::in_memory()).await;
    let (root, alice) = (admin(&broker, "root"), admin(&broker, "alice"));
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
    // What the program does itself nobody is asked about.
    broker.create_topic("own", 1, &[]).await.expect("it may");
    broker.stop().await.expect("it stops");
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

#[test]
fn the_authorizer_in_the_docs_is_the_tested_one() {
    let source = include_str!("embedded_security.rs");
    let start = source.find("/// User `alice` owns").expect("its start");
    let length = source[start..].find("#[test]").expect("its end");
    let docs = include_str!("../../docs/embedding.md");
    assert!(docs.contains(source[start..start + length].trim_end()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_may_decide_itself_who_may_do_what() {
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
    let described = alice.describe_acls(AclFilter::ANY).await;
    let code = described.expect_err("a cluster operation").code();
    assert_eq!(code, Some(ErrorCode::ClusterAuthorizationFailed));
    broker.stop().await.expect("it stops");
}

/// The nodes of an `EmbeddedCluster` connect as `User:ANONYMOUS` over loopback. Only `writer` may write.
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
    let cluster = EmbeddedCluster::spawn(3, &settings, environment).await;
    let cluster = cluster.expect("it starts");
    let broker = cluster.broker(1).expect("it runs");
    // Each broker leads one partition.
    let created = broker.create_topic("letters", 3, &[]).await;
    created.expect("it is created");
    let denied = Err(Some(ErrorCode::TopicAuthorizationFailed));
    for (user, expected) in [
        ("reader", denied),
        ("ANONYMOUS", denied),
        ("writer", Ok(())),
    ] {
        let client = broker.client_as(Principal::user(user), &[]);
        let producer = client.expect("settings").producer(&[]).expect("settings");
        for partition in 0..3 {
            let sent = producer.send(("letters", partition), "dear").await;
            let sent = sent.map(|_| ()).map_err(|error| error.code());
            assert_eq!(sent, expected, "{user}, partition {partition}");
        }
    }

    // The three groups have three different coordinators.
    let client = broker.client_as(Principal::user("writer"), &[]);
    let client = client.expect("settings");
    for group in ["a", "b", "c"] {
        let settings = [
            ("group.id", group),
            ("group.protocol", "consumer"),
            ("auto.offset.reset", "earliest"),
        ];
        let consumer = client.consumer(&settings).expect("settings");
        consumer.subscribe(["letters"]).await.expect("a name");
        let mut received = 0;
        while received < 3 {
            let records = consumer.poll(Duration::from_secs(60)).await;
            let records = records.expect("it may read");
            assert!(!records.is_empty());
            received += records.len();
        }
        consumer.close().await.expect("it leaves");
    }
    cluster.stop().await.expect("it stops");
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
    let cluster = EmbeddedCluster::spawn(2, &settings, Environment::in_memory).await;
    let cluster = cluster.expect("it starts");
    let broker = cluster.broker(1).expect("it runs");
    let describe_other_broker = async |user| {
        let resource = ConfigResource::new(ConfigResourceType::Broker, "2");
        let admin = admin(broker, user);
        let described = admin.describe_configs([resource.clone()].into()).await;
        let described = described.expect("a response").remove(&resource);
        let described = described.expect("a result");
        described.map(|_| ()).map_err(|error| error.code())
    };
    assert_eq!(describe_other_broker("root").await, Ok(()));
    let denied = Err(Some(ErrorCode::ClusterAuthorizationFailed));
    assert_eq!(describe_other_broker("alice").await, denied);
    cluster.stop().await.expect("it stops");
}
