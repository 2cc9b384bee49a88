//! Tests of this library's clients against a broker with a TLS listener.

use std::collections::BTreeMap;
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::client::{AlterConfigOp, Client, ClientError, ConfigResource, ConfigResourceType};
use milena::config::ServerConfig;
use milena::model::TopicPartition;
use rcgen::{CertificateParams, KeyPair};

use crate::embedded_host::start;

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn clients_with_a_certificate_are_served_and_others_get_a_tls_error() {
    let key = KeyPair::generate().expect("a key");
    let names = vec!["localhost".to_owned()];
    let params = CertificateParams::new(names).expect("a name");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    let key = key.serialize_pem();
    let own = [
        ("ssl.keystore.key", key.as_str()),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.truststore.certificates", &chain),
    ];
    let listener = [
        ("listeners", "SSL://localhost:0"),
        ("security.inter.broker.protocol", "SSL"),
        ("ssl.client.auth", "required"),
    ];
    let broker = start(&[&listener[..], &own].concat()).await;
    let server = format!("localhost:{}", broker.listening()[0].1.port());
    let to = |more: &[(&'static str, &str)]| {
        let all: Vec<(&str, &str)> = [("bootstrap.servers", server.as_str())]
            .into_iter()
            .chain(more.iter().copied())
            .collect();
        Client::with(&all).expect("settings")
    };
    let client = to(&[&[("security.protocol", "SSL")], &own[..]].concat());
    let producer = client
        .producer(&[("max.request.size", "3000000")])
        .expect("valid");
    // Larger than one TLS write and one file read.
    let value = "dear Milena ".repeat(60_000);
    for _ in 0..3 {
        producer
            .send(("letters", 0), value.clone())
            .await
            .expect("stored");
    }
    let earliest = ("auto.offset.reset", "earliest");
    let consumer = client.consumer(&[earliest]).expect("valid");
    consumer
        .assign([TopicPartition::new("letters", 0)])
        .await
        .expect("assign");
    let mut found = 0;
    while found < 3 {
        for record in consumer.poll(LONG).await.expect("poll") {
            assert_eq!(record.value.as_deref(), Some(value.as_bytes()));
            found += 1;
        }
    }
    for wrong in [&[][..], &[("security.protocol", "SSL"), own[2]]] {
        let admin = to(wrong).admin().expect("valid");
        let error = admin.connect(Duration::from_secs(1)).await.unwrap_err();
        let ClientError::Unreachable(why) = error else {
            panic!("{error}");
        };
        assert!(why.contains("TLS") || why.contains("certificate"), "{why}");
    }
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_sasl_login_over_tls_takes_precedence_over_the_certificate() {
    let key = KeyPair::generate().expect("a key");
    let names = vec!["localhost".to_owned()];
    let params = CertificateParams::new(names).expect("a name");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    let key = key.serialize_pem();
    let users =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"secret\";";
    let acls = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = start(&[
        ("listeners", "SASL_SSL://localhost:0"),
        ("security.inter.broker.protocol", "SASL_SSL"),
        ("ssl.client.auth", "requested"),
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.truststore.certificates", &chain),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", users),
        ("authorizer.class.name", acls),
        ("super.users", "User:alice"),
    ])
    .await;
    let server = format!("localhost:{}", broker.listening()[0].1.port());
    let login = |password: &str| {
        let login = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let login = format!("{login} username=\"alice\" password=\"{password}\";");
        let client = Client::with(&[
            ("bootstrap.servers", &server),
            ("security.protocol", "SASL_SSL"),
            ("ssl.keystore.key", &key),
            ("ssl.keystore.certificate.chain", &chain),
            ("ssl.truststore.certificates", &chain),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", &login),
        ]);
        client.expect("settings")
    };
    // Only alice is authorized, and no certificate has her name.
    let producer = login("secret").producer(&[]).expect("valid");
    producer
        .send(("letters", 0), "dear Milena")
        .await
        .expect("stored");
    let admin = login("guess").admin().expect("valid");
    assert!(admin.connect(Duration::from_secs(1)).await.is_err());
    broker.stop().await.expect("stop the broker");
}

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/certificates");

/// Starts broker 1 with a TLS listener that does not request client certificates.
async fn start_with_fixtures(environment: Environment) -> BrokerHandle {
    let config = ServerConfig::embedded(&[
        ("listeners", "SSL://localhost:0"),
        ("security.inter.broker.protocol", "SSL"),
        ("ssl.keystore.location", &format!("{FIXTURES}/v3.pem")),
        ("ssl.truststore.location", &format!("{FIXTURES}/ca.crt")),
    ]);
    Broker::spawn(config.expect("a configuration"), environment)
        .await
        .expect("start the broker")
}

/// Sets a key of that listener dynamically.
async fn set_for_listener(broker: &BrokerHandle, key: &str, value: &str) -> Result<(), String> {
    let resource = ConfigResource::new(ConfigResourceType::Broker, "1");
    let operation = AlterConfigOp::Set(value.to_owned());
    let operations = BTreeMap::from([(format!("listener.name.ssl.{key}"), operation)]);
    let changes = BTreeMap::from([(resource.clone(), operations)]);
    let admin = broker
        .client(&[])
        .expect("settings")
        .admin()
        .expect("settings");
    admin
        .incremental_alter_configs(changes, false)
        .await
        .expect("a response")[&resource]
        .clone()
        .map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_settings_apply_to_the_first_connection_after_a_restart() {
    let environment = Environment::in_memory();
    let broker = start_with_fixtures(environment.clone()).await;
    set_for_listener(&broker, "ssl.client.auth", "required")
        .await
        .expect("set the key");
    broker.stop().await.expect("stop the broker");

    let broker = start_with_fixtures(environment).await;
    let server = format!("localhost:{}", broker.listening()[0].1.port());
    let admin = Client::with(&[
        ("bootstrap.servers", server.as_str()),
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &format!("{FIXTURES}/ca.crt")),
    ])
    .expect("settings")
    .admin();
    let connected = admin
        .expect("settings")
        .connect(Duration::from_secs(1))
        .await;
    assert!(connected.is_err(), "the client has no certificate");
    broker.stop().await.expect("stop the broker");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_file_is_refused_even_if_only_connections_to_other_nodes_read_it() {
    let broker = start_with_fixtures(Environment::in_memory()).await;
    let missing = format!("{FIXTURES}/missing");
    for (key, file) in [
        ("milena.ssl.crl.location", "revoked.crl"),
        ("ssl.truststore.location", "ca.crt"),
    ] {
        let error = set_for_listener(&broker, key, &missing).await.unwrap_err();
        assert!(error.contains(key), "{error}");
        let existing = set_for_listener(&broker, key, &format!("{FIXTURES}/{file}")).await;
        assert_eq!(existing, Ok(()));
    }
    broker.stop().await.expect("stop the broker");
}
