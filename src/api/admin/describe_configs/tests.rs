//! Tests of DescribeConfigs and ListConfigResources. The expected responses were recorded from
//! Kafka 4.3.1.

use expect_test::{Expect, expect};

use std::rc::Rc;

use log::Level;

use super::*;
use crate::connection::Connection;
use crate::tests::fixture::Fixture;
use milena_metadata::controller::{ConfigOperation, Operation, Request};
use milena_metadata::{ConfigResource, ResourceKind};
use milena_wire::protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

fn set(fixture: &Fixture, kind: ResourceKind, name: &str, key: &str, value: &str) {
    let resource = ConfigResource {
        kind,
        name: name.to_owned(),
    };
    let operation = ConfigOperation {
        key: key.to_owned(),
        operation: Operation::Set,
        value: Some(value.to_owned()),
    };
    let reply = fixture.controller.plan(Request::AlterConfigs {
        resources: vec![(resource, vec![operation])],
        replace: false,
        validate_only: false,
    });
    assert!(!format!("{reply:?}").contains("Err"), "{reply:?}");
}

fn describe_one(
    fixture: &Fixture,
    version: i16,
    kind: i8,
    name: &str,
    keys: &[&str],
) -> DescribeConfigsResult {
    let response: DescribeConfigsResponse = fixture.request(
        version,
        message!(DescribeConfigsRequest {
            resources: vec![message!(DescribeConfigsResource {
                resource_type: kind,
                resource_name: name.into(),
                configuration_keys: Some(keys.iter().map(|key| (*key).into()).collect()),
            })],
            include_synonyms: true,
        }),
    );
    response.results.into_iter().next().unwrap()
}

fn show(result: &DescribeConfigsResult) -> String {
    let mut lines = Vec::new();
    if result.error_code != 0 {
        let message = result.error_message.as_deref().unwrap_or("(null)");
        lines.push(format!("error {} {message}", result.error_code));
    }
    for config in &result.configs {
        let synonyms: Vec<String> = config
            .synonyms
            .iter()
            .map(|s| {
                format!(
                    "{}={}:{}",
                    s.name,
                    s.value.as_deref().unwrap_or("(null)"),
                    s.source
                )
            })
            .collect();
        lines.push(format!(
            "{}={} source {} type {}{}{} {}",
            config.name,
            config.value.as_deref().unwrap_or("(null)"),
            config.config_source,
            config.config_type,
            if config.read_only { " read-only" } else { "" },
            if config.is_sensitive {
                " sensitive"
            } else {
                ""
            },
            synonyms.join(" ")
        ));
    }
    lines
        .iter()
        .map(|line| line.trim_end().to_owned() + "\n")
        .collect()
}

fn check(fixture: &Fixture, kind: i8, name: &str, keys: &[&str], expected: Expect) {
    expected.assert_eq(&show(&describe_one(fixture, 4, kind, name, keys)));
}

#[test]
fn a_topic_value_overrides_the_broker_value_which_overrides_the_default() {
    let fixture = Fixture::with_file(&[("log.retention.hours", "168")]);
    fixture.create("conf", 1, &[("retention.ms", "1000")]);
    let keys = ["retention.ms", "cleanup.policy", "no.such"];
    check(
        &fixture,
        2,
        "conf",
        &keys,
        expect![[r#"
        cleanup.policy=delete source 5 type 7 log.cleanup.policy=delete:5
        retention.ms=1000 source 1 type 5 retention.ms=1000:1
    "#]],
    );
    fixture.create("other", 1, &[]);
    check(
        &fixture,
        2,
        "other",
        &keys,
        expect![[r#"
        cleanup.policy=delete source 5 type 7 log.cleanup.policy=delete:5
        retention.ms=604800000 source 5 type 5
    "#]],
    );
    set(
        &fixture,
        ResourceKind::Broker,
        "1",
        "log.retention.ms",
        "100000",
    );
    set(
        &fixture,
        ResourceKind::Broker,
        "",
        "log.retention.ms",
        "200000",
    );
    check(
        &fixture,
        2,
        "other",
        &["retention.ms"],
        expect![[r#"
        retention.ms=100000 source 2 type 5 log.retention.ms=100000:2 log.retention.ms=200000:3 log.retention.hours=168:4 log.retention.hours=168:5
    "#]],
    );
    check(
        &fixture,
        4,
        "1",
        &["log.retention.ms"],
        expect![[r#"
        log.retention.ms=100000 source 2 type 5 log.retention.ms=100000:2 log.retention.ms=200000:3 log.retention.hours=168:4 log.retention.hours=168:5
    "#]],
    );
    check(
        &fixture,
        4,
        "",
        &[],
        expect![[r#"
        log.retention.ms=200000 source 3 type 5 log.retention.ms=200000:3
    "#]],
    );
}

#[test]
fn every_key_is_described_when_none_is_named() {
    let fixture = Fixture::new();
    fixture.create("conf", 1, &[]);
    assert_eq!(describe_one(&fixture, 4, 2, "conf", &[]).configs.len(), 37);
    let all: DescribeConfigsResponse = fixture.request(
        1,
        message!(DescribeConfigsRequest {
            resources: vec![message!(DescribeConfigsResource {
                resource_type: 2,
                resource_name: "conf".into(),
                configuration_keys: None,
            })],
        }),
    );
    assert_eq!(all.results[0].configs.len(), 37);
    assert!(all.results[0].configs.iter().all(|c| c.synonyms.is_empty()));
    assert!(describe_one(&fixture, 4, 4, "1", &[]).configs.len() > 300);
}

#[test]
fn config_types_are_returned_from_version_3() {
    let fixture = Fixture::new();
    fixture.create("conf", 1, &[]);
    for version in 1..=4 {
        let outcome = describe_one(&fixture, version, 2, "conf", &["segment.ms"]);
        let config_type = if version < 3 { 0 } else { 5 };
        assert_eq!(outcome.configs[0].config_type, config_type, "{version}");
        assert_eq!(outcome.configs[0].value.as_deref(), Some("604800000"));
    }
}

#[test]
fn documentation_is_returned_on_request() {
    let fixture = Fixture::new();
    fixture.create("conf", 1, &[]);
    for wanted in [false, true] {
        let response: DescribeConfigsResponse = fixture.request(
            4,
            message!(DescribeConfigsRequest {
                resources: vec![message!(DescribeConfigsResource {
                    resource_type: 2,
                    resource_name: "conf".into(),
                    configuration_keys: None,
                })],
                include_documentation: wanted,
            }),
        );
        for config in &response.results[0].configs {
            let outcome = config
                .documentation
                .as_deref()
                .is_some_and(|d| d.len() > 10);
            assert_eq!(outcome, wanted, "{}", config.name);
        }
    }
}

#[test]
fn secrets_are_hidden_and_static_keys_are_read_only() {
    let fixture = Fixture::with_file(&[("ssl.key.password", "hush"), ("node.id", "1")]);
    check(
        &fixture,
        4,
        "1",
        &[
            "ssl.key.password",
            "node.id",
            "log.retention.hours",
            "log.retention.ms",
        ],
        expect![[r#"
            log.retention.hours=168 source 5 type 3 read-only log.retention.hours=168:5
            log.retention.ms=(null) source 5 type 5
            node.id=1 source 4 type 3 read-only node.id=1:4 node.id=1:5 broker.id=-1:5
            ssl.key.password=(null) source 4 type 9 sensitive ssl.key.password=(null):4
        "#]],
    );
}

#[test]
fn a_dynamic_only_key_is_described_once_it_is_set() {
    let fixture = Fixture::new();
    let rate = "leader.replication.throttled.rate";
    check(&fixture, 4, "1", &[rate], expect![[""]]);
    set(&fixture, ResourceKind::Broker, "1", rate, "1000");
    check(
        &fixture,
        4,
        "1",
        &[rate],
        expect![[r#"
        leader.replication.throttled.rate=1000 source 2 type 5 leader.replication.throttled.rate=1000:2
    "#]],
    );
}

#[test]
fn invalid_resources_are_rejected_with_kafkas_messages() {
    let fixture = Fixture::new();
    for (kind, name, outcome) in [
        (2, "nosuch", "error 3 \n"),
        (
            2,
            "bad/name",
            "error 17 Topic name is invalid: 'bad/name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'\n",
        ),
        (
            2,
            "",
            "error 17 Topic name is invalid: the empty string is not allowed\n",
        ),
        (
            4,
            "7",
            "error 42 Unexpected broker id, expected 1 or empty string, but received 7\n",
        ),
        (
            4,
            "abc",
            "error 42 Broker id must be an integer, but it is: abc\n",
        ),
        (8, "", "error 42 Broker id must not be empty\n"),
        (
            8,
            "7",
            "error 42 Unexpected broker id, expected 1 but received 7\n",
        ),
    ] {
        let outcome = outcome.replace(" \n", "\n");
        assert_eq!(
            show(&describe_one(&fixture, 4, kind, name, &["retention.ms"])),
            outcome
        );
    }
    for kind in [0, 1, 3, -1, 127] {
        assert_eq!(describe_one(&fixture, 4, kind, "x", &[]).error_code, 42);
    }
}

#[test]
fn loggers_groups_and_subscriptions_are_described_too() {
    let fixture = Fixture::new();
    fixture
        .node
        .levels
        .borrow_mut()
        .insert("root".into(), Some(Level::Info));
    fixture
        .node
        .levels
        .borrow_mut()
        .insert("milena::net".into(), Some(Level::Debug));
    check(
        &fixture,
        8,
        "1",
        &[],
        expect![[r#"
        milena::net=DEBUG source 6 type 0
        root=INFO source 6 type 0
    "#]],
    );
    check(
        &fixture,
        16,
        "m",
        &[],
        expect![[r#"
        interval.ms=300000 source 5 type 3
        match= source 5 type 7
        metrics= source 5 type 7
    "#]],
    );
    check(
        &fixture,
        32,
        "g",
        &["consumer.session.timeout.ms"],
        expect![[r#"
            consumer.session.timeout.ms=45000 source 5 type 3 group.consumer.session.timeout.ms=45000:5
        "#]],
    );
    set(
        &fixture,
        ResourceKind::Group,
        "g",
        "consumer.session.timeout.ms",
        "50000",
    );
    check(
        &fixture,
        32,
        "g",
        &["consumer.session.timeout.ms"],
        expect![[r#"
            consumer.session.timeout.ms=50000 source 8 type 3 consumer.session.timeout.ms=50000:8 group.consumer.session.timeout.ms=45000:5
        "#]],
    );
}

fn list(fixture: &Fixture, version: i16, types: &[i8]) -> String {
    let response: ListConfigResourcesResponse = fixture.request(
        version,
        message!(ListConfigResourcesRequest {
            resource_types: types.to_vec()
        }),
    );
    let names: Vec<String> = response
        .config_resources
        .iter()
        .map(|resource| format!("{}:{}", resource.resource_type, resource.resource_name))
        .collect();
    format!("error {} {}", response.error_code, names.join(" "))
}

#[test]
fn resources_are_listed_by_kind() {
    let fixture = Fixture::new();
    fixture.create("conf", 1, &[]);
    set(
        &fixture,
        ResourceKind::ClientMetrics,
        "m",
        "interval.ms",
        "10000",
    );
    set(
        &fixture,
        ResourceKind::Group,
        "g",
        "consumer.session.timeout.ms",
        "50000",
    );
    assert_eq!(list(&fixture, 1, &[]), "error 0 32:g 16:m 8:1 4:1 2:conf");
    assert_eq!(list(&fixture, 1, &[2]), "error 0 2:conf");
    assert_eq!(list(&fixture, 1, &[8, 16, 32]), "error 0 32:g 16:m 8:1");
    assert_eq!(list(&fixture, 1, &[3]), "error 35 ");
    assert_eq!(list(&fixture, 0, &[]), "error 0 16:m");
}

#[test]
fn the_response_size_is_limited_when_a_resource_is_repeated() {
    let fixture = Fixture::new();
    let resource = message!(DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
    });
    let request = message!(DescribeConfigsRequest {
        resources: vec![resource; 3000],
        include_synonyms: true,
        include_documentation: true,
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    // Call the handler directly, because the response exceeds the limit of our own decoder.
    let context = RequestContext {
        connection: Rc::new(Connection::anonymous("PLAINTEXT", "127.0.0.1")),
        client_id: None,
        request: "",
        authorization: None,
        quotas: None,
    };
    let response = runtime.block_on(handle(&fixture.gateway, request, 4, &context));
    let codes: Vec<i16> = response.results.iter().map(|one| one.error_code).collect();
    let outcome = codes.iter().take_while(|code| **code == 0).count();
    assert!(0 < outcome && outcome < 3000, "{outcome}");
    let refused = ErrorCode::PolicyViolation.code();
    assert!(codes[outcome..].iter().all(|code| *code == refused));
    assert_eq!(codes.len(), 3000);
}

#[test]
fn listener_keys_are_described_with_their_values_unless_they_are_secrets() {
    let location = "listener.name.ssl.ssl.keystore.location";
    let password = "listener.name.ssl.ssl.keystore.password";
    let jaas = "listener.name.ssl.plain.sasl.jaas.config";
    let unknown = "listener.name.ssl.plugin.token";
    let fixture = Fixture::with_file(&[
        (location, "old.pem"),
        ("ssl.keystore.location", "all.pem"),
        (jaas, "hunter2"),
    ]);
    set(&fixture, ResourceKind::Broker, "1", location, "new.pem");
    set(&fixture, ResourceKind::Broker, "1", password, "hunter2");
    set(&fixture, ResourceKind::Broker, "1", unknown, "hunter2");

    let described = describe_one(&fixture, 4, 4, "1", &[location])
        .configs
        .remove(0);
    assert_eq!(described.value.as_deref(), Some("new.pem"));
    assert_eq!(
        (described.is_sensitive, described.config_source),
        (false, 2)
    );
    let synonyms: Vec<_> = described
        .synonyms
        .iter()
        .map(|one| (&*one.name, one.value.as_deref().unwrap(), one.source))
        .collect();
    let expected = [
        (location, "new.pem", 2),
        (location, "old.pem", 4),
        ("ssl.keystore.location", "all.pem", 4),
    ];
    assert_eq!(synonyms, expected);

    let secrets = describe_one(&fixture, 4, 4, "1", &[password, jaas, unknown]);
    assert_eq!(secrets.configs.len(), 3);
    assert!(secrets.configs.iter().all(|config| config.is_sensitive));
    assert!(!show(&secrets).contains("hunter2"));
}

#[test]
fn urls_are_described_without_their_credentials() {
    let general = "sasl.oauthbearer.jwks.endpoint.url";
    let own = "listener.name.ssl.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
    let url = "https://broker:hunter2@issuer/keys";
    let fixture = Fixture::with_file(&[(general, url), (own, url)]);
    let described = describe_one(&fixture, 4, 4, "1", &[general, own]);
    let values: Vec<_> = described
        .configs
        .iter()
        .map(|it| it.value.as_deref())
        .collect();
    assert_eq!(values, [Some("https://[hidden]@issuer/keys"); 2]);
    assert!(!show(&described).contains("hunter2"));
}

#[test]
fn internal_segment_bytes_overrides_segment_bytes_and_is_described_only_when_set() {
    let key = "internal.segment.bytes";
    let fixture = Fixture::new();
    fixture.create("plain", 1, &[]);
    fixture.create("small", 1, &[(key, "1024")]);
    assert!(
        describe_one(&fixture, 4, 2, "plain", &[key])
            .configs
            .is_empty()
    );
    let described = describe_one(&fixture, 4, 2, "small", &[key])
        .configs
        .remove(0);
    assert_eq!(described.value.as_deref(), Some("1024"));
    let image = fixture.gateway.image.load();
    let static_config = &fixture.gateway.config;
    let settings = milena_metadata::TopicSettings::resolve(
        &image,
        &static_config.tables,
        static_config.broker_id,
        "small",
    );
    assert_eq!(settings.segment_bytes, 1024);
}
