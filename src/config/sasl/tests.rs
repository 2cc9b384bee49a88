//! Tests valid SASL settings and the error messages for invalid ones.

use expect_test::expect;

use super::*;
use crate::ServerConfig;
use milena_security::{Principal, ScramMechanism};

const LISTENERS: (&str, &str) = (
    "listeners",
    "SASL_PLAINTEXT://127.0.0.1:9092,PLAINTEXT://127.0.0.1:9094",
);
const PLAIN: (&str, &str) = (
    "listener.name.sasl_plaintext.plain.sasl.jaas.config",
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret" user_node="secret";"#,
);

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

fn config(pairs: &[(&str, &str)]) -> Result<SaslConfig, String> {
    let config = ServerConfig::of(&[&[LISTENERS], pairs].concat());
    config
        .map(|config| config.sasl)
        .map_err(|error| error.to_string())
}

#[test]
fn listener_overrides_mechanisms_and_session_lifetimes() {
    let config = config(&[
        PLAIN,
        ("sasl.enabled.mechanisms", "GSSAPI"),
        (
            "listener.name.sasl_plaintext.sasl.enabled.mechanisms",
            "PLAIN, SCRAM-SHA-512",
        ),
        ("connections.max.reauth.ms", "5000"),
        (
            "listener.name.sasl_plaintext.plain.connections.max.reauth.ms",
            "9000",
        ),
    ]);
    let config = config.unwrap();
    let rules = &config.listeners["SASL_PLAINTEXT"];
    let scram = Mechanism::Scram(ScramMechanism::Sha512);
    let mechanisms = [(Mechanism::Plain, Some(9000)), (scram, Some(5000))];
    assert_eq!(rules.mechanisms, mechanisms);
    assert_eq!(
        (rules.receive_bytes_max, rules.failure_delay_ms),
        (524_288, 100)
    );
    assert_eq!((config.listeners.len(), &config.inter_broker), (1, &None));
    assert!(!format!("{config:?}").contains("secret"));
    assert_eq!(Principal::anonymous().to_string(), "User:ANONYMOUS");
}

#[test]
fn invalid_settings_are_rejected_with_a_remedy() {
    let scram = ("sasl.enabled.mechanisms", "SCRAM-SHA-256");
    let cluster = [
        (
            "controller.quorum.voters",
            "1@127.0.0.1:9093,2@127.0.0.1:9193",
        ),
        (
            "listeners",
            "SASL_PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
        ),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
    ];
    let protocols = (
        "listener.security.protocol.map",
        "CONTROLLER:SASL_PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
    );
    let by_scram = ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256");
    let broken = (PLAIN.0, "PlainLoginModule required user_a=secret");
    let other = (PLAIN.0, "ScramLoginModule required user_a=secret;");
    let plain = ("sasl.enabled.mechanisms", "PLAIN");
    let bearer = ("sasl.enabled.mechanisms", "OAUTHBEARER");
    let cases: Vec<Vec<(&str, &str)>> = vec![
        vec![],
        vec![("sasl.enabled.mechanisms", "plain")],
        vec![("sasl.enabled.mechanisms", "")],
        vec![plain],
        vec![plain, broken],
        vec![plain, other],
        [&cluster[..], &[scram]].concat(),
        [&cluster[..], &[scram, by_scram]].concat(),
        [&cluster[..], &[plain, PLAIN, by_scram]].concat(),
        [&cluster[..], &[scram, protocols]].concat(),
        vec![bearer],
        vec![bearer, (URL, "keys.json")],
        vec![bearer, (URL, "file:///keys.json")],
        vec![
            bearer,
            (URL, "file:///keys.json"),
            ("sasl.oauthbearer.expected.issuer", "me"),
        ],
    ];
    let messages: Vec<String> = cases
        .iter()
        .map(|pairs| config(pairs).unwrap_err())
        .collect();
    assert!(!messages.iter().any(|message| message.contains("secret")));
    expect![[r#"
        listener SASL_PLAINTEXT uses GSSAPI (Kerberos), the default of sasl.enabled.mechanisms, but has no keytab; set sasl.enabled.mechanisms to another mechanism, or listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="PATH" principal="kafka/HOST@REALM";
        listener SASL_PLAINTEXT uses SASL, but sasl.enabled.mechanisms has plain, which is not a supported mechanism; choose from PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI
        listener SASL_PLAINTEXT uses SASL, but sasl.enabled.mechanisms is empty; set it to SCRAM-SHA-256, for example
        listener SASL_PLAINTEXT enables PLAIN but has no users; set listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="PASSWORD";
        listener.name.sasl_plaintext.plain.sasl.jaas.config cannot be used: the semicolon at its end is missing (in a properties file, end each continued line with a backslash); write it as org.apache.kafka.common.security.plain.PlainLoginModule required username="NAME" password="PASSWORD";
        listener.name.sasl_plaintext.plain.sasl.jaas.config cannot be used: sasl.jaas.config names ScramLoginModule, but PLAIN requires PlainLoginModule
        sasl.mechanism.inter.broker.protocol=GSSAPI is not among sasl.enabled.mechanisms=SCRAM-SHA-256 of listener SASL_PLAINTEXT; set it to one of those, or add it there
        this node needs credentials for listener SASL_PLAINTEXT of other nodes; set username and password in listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config
        sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256 is not among sasl.enabled.mechanisms=PLAIN of listener SASL_PLAINTEXT; set it to one of those, or add it there
        controller listener CONTROLLER has SCRAM-SHA-256 in sasl.enabled.mechanisms, but controller listeners do not support SCRAM; set listener.name.controller.sasl.enabled.mechanisms=PLAIN
        listener SASL_PLAINTEXT enables OAUTHBEARER but has no keys to verify tokens; set sasl.oauthbearer.jwks.endpoint.url to the issuer's JWKS URL
        sasl.oauthbearer.jwks.endpoint.url=keys.json is not a supported URL; it must start with https://, http:// or file://
        listener SASL_PLAINTEXT would accept tokens with any issuer; set sasl.oauthbearer.expected.issuer, or sasl.oauthbearer.allow.unverified.issuer=true
        listener SASL_PLAINTEXT would accept tokens with any audience; set sasl.oauthbearer.expected.audience, or sasl.oauthbearer.allow.unverified.audience=true"#]]
    .assert_eq(&messages.join("\n"));
}

#[test]
fn cluster_nodes_get_broker_and_controller_credentials() {
    let config = config(&[
        PLAIN,
        ("listener.name.controller.plain.sasl.jaas.config", PLAIN.1),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        (
            "controller.quorum.voters",
            "1@127.0.0.1:9093,2@127.0.0.1:9193",
        ),
        (
            "listeners",
            "SASL_PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
        ),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        (
            "listener.security.protocol.map",
            "CONTROLLER:SASL_PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        ),
    ]);
    let config = config.unwrap();
    let login = ClientLogin::new(Mechanism::Plain, "node", "secret", false);
    assert_eq!(config.inter_broker, Some(login.clone()));
    assert_eq!(config.controller, Some(login));
    let names: Vec<&str> = config.listeners.keys().map(String::as_str).collect();
    assert_eq!(names, ["CONTROLLER", "SASL_PLAINTEXT"]);
}

#[test]
fn secrets_in_urls_and_locations_are_not_shown() {
    let bearer = ("sasl.enabled.mechanisms", "OAUTHBEARER");
    let pasted = "-----BEGIN PRIVATE KEY----- hush";
    for pairs in [
        &[bearer, (URL, "htps://me:hush@issuer.test/keys")][..],
        &[("ssl.keystore.location", pasted)],
        &[("listener.name.other.ssl.truststore.location", pasted)],
    ] {
        let error = config(pairs).unwrap_err();
        let names_the_key = error.contains(URL) || error.contains("store.location");
        assert!(names_the_key && !error.contains("hush"), "{error}");
    }
    let config = ServerConfig::of(&[(URL, "https://me:hush@issuer.test/keys")]).unwrap();
    assert!(!config.values.listing().any(|line| line.contains("hush")));
}
