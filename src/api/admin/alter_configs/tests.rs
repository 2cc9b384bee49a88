//! Tests of AlterConfigs and IncrementalAlterConfigs. The expected responses were recorded from
//! Kafka 4.3.1.

use log::Level;

use super::*;
use crate::tests::fixture::Fixture;
use milena_metadata::ResourceKind;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, alter_configs_request,
};

/// Key, operation, value.
type Change<'a> = (&'a str, i8, Option<&'a str>);

fn resource(kind: i8, name: &str, changes: &[Change<'_>]) -> AlterConfigsResource {
    message!(AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: changes
            .iter()
            .map(|(key, operation, value)| message!(AlterableConfig {
                name: (*key).into(),
                config_operation: *operation,
                value: value.map(Into::into),
            }))
            .collect(),
    })
}

fn alter_all(
    fixture: &Fixture,
    resources: Vec<AlterConfigsResource>,
    validate_only: bool,
) -> Vec<String> {
    let request = message!(IncrementalAlterConfigsRequest {
        resources: resources,
        validate_only: validate_only,
    });
    let mut outcome = Vec::new();
    for version in if validate_only { 0..=1 } else { 1..=1 } {
        let response: IncrementalAlterConfigsResponse = fixture.request(version, request.clone());
        outcome = response
            .responses
            .iter()
            .map(|response| match response.error_message.as_deref() {
                Some(message) => format!("{} {message}", response.error_code),
                None => response.error_code.to_string(),
            })
            .collect();
    }
    outcome
}

fn alter(fixture: &Fixture, kind: i8, name: &str, changes: &[Change<'_>]) -> String {
    alter_all(fixture, vec![resource(kind, name, changes)], false).concat()
}

fn value(fixture: &Fixture, kind: ResourceKind, name: &str, key: &str) -> Option<String> {
    let image = fixture.gateway.image.load();
    image.config(kind, name)?.get(key).cloned()
}

fn fixture() -> Fixture {
    let fixture = Fixture::new();
    fixture.create("conf", 1, &[]);
    let levels = &fixture.node.levels;
    levels.borrow_mut().insert("root".into(), Some(Level::Info));
    levels.borrow_mut().insert("milena::net".into(), None);
    fixture
}

#[test]
fn keys_are_set_appended_subtracted_and_deleted() {
    let fixture = fixture();
    let outcome = alter(
        &fixture,
        2,
        "conf",
        &[
            ("retention.ms", 0, Some("2000")),
            ("cleanup.policy", 2, Some("compact")),
        ],
    );
    assert_eq!(outcome, "0");
    let topic = |key| value(&fixture, ResourceKind::Topic, "conf", key);
    assert_eq!(topic("retention.ms").as_deref(), Some("2000"));
    assert_eq!(topic("cleanup.policy").as_deref(), Some("delete,compact"));
    assert_eq!(
        alter(
            &fixture,
            2,
            "conf",
            &[("cleanup.policy", 3, Some("delete"))]
        ),
        "0"
    );
    assert_eq!(
        alter(&fixture, 2, "conf", &[("retention.ms", 1, None)]),
        "0"
    );
    assert_eq!(topic("cleanup.policy").as_deref(), Some("compact"));
    assert_eq!(topic("retention.ms"), None);
}

/// Resource type, name, changes, expected result.
type Case<'a> = (i8, &'a str, &'a [Change<'a>], &'a str);

const CASES: &[Case<'_>] = &[
    (
        2,
        "conf",
        &[("retention.ms", 0, Some("abc"))],
        "40 Invalid value abc for configuration retention.ms: Not a number of type LONG",
    ),
    (
        2,
        "conf",
        &[("retention.ms", 0, None)],
        "42 Null value not supported for : retention.ms",
    ),
    (
        2,
        "conf",
        &[("no.such", 0, Some("1"))],
        "40 Unknown topic config name: no.such",
    ),
    (2, "conf", &[("no.such", 1, None)], "0"),
    (
        2,
        "conf",
        &[("retention.ms", 2, Some("1"))],
        "40 Can't APPEND to key retention.ms because its type is not LIST.",
    ),
    (
        2,
        "conf",
        &[
            ("retention.ms", 0, Some("1")),
            ("retention.ms", 0, Some("2")),
        ],
        "42 Error due to duplicate config keys",
    ),
    (2, "conf", &[], "0"),
    (
        2,
        "nosuch",
        &[("retention.ms", 0, Some("1"))],
        "3 The topic 'nosuch' does not exist.",
    ),
    (
        2,
        "bad/name",
        &[("retention.ms", 0, Some("1"))],
        "17 Topic name is invalid: 'bad/name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'",
    ),
    (
        2,
        "",
        &[("retention.ms", 0, Some("1"))],
        "42 Default topic resources are not allowed.",
    ),
    (3, "x", &[("a", 0, Some("1"))], "42 Unknown resource type 3"),
    (
        4,
        "1",
        &[("log.dirs", 0, Some("/tmp/x"))],
        "42 Cannot update these configs dynamically: [log.dirs]",
    ),
    (
        4,
        "1",
        &[("log.retention.ms", 0, Some("abc"))],
        "42 Invalid value abc for configuration log.retention.ms: Not a number of type LONG",
    ),
    // These are dynamic in Kafka, but Milena cannot apply them at run time.
    (
        4,
        "1",
        &[
            ("listeners", 0, Some("PLAINTEXT://:1")),
            ("sasl.enabled.mechanisms", 0, Some("PLAIN")),
        ],
        "42 Cannot update these configs dynamically: [listeners, sasl.enabled.mechanisms]",
    ),
    (
        4,
        "1",
        &[("listeners", 0, Some("PLAINTEXT://127.0.0.1:1"))],
        "42 Cannot update these configs dynamically: [listeners]",
    ),
    (
        32,
        "g",
        &[("consumer.session.timeout.ms", 0, Some("1"))],
        "40 consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms",
    ),
    (
        32,
        "g",
        &[("consumer.session.timeout.ms", 0, Some("50000"))],
        "0",
    ),
    (4, "1", &[("log.retention.ms", 0, Some("100000"))], "0"),
    (4, "", &[("log.retention.ms", 0, Some("200000"))], "0"),
    (
        4,
        "7",
        &[("log.retention.ms", 0, Some("5"))],
        "42 Unexpected broker id, expected 1, but received 7",
    ),
    (
        4,
        "abc",
        &[("log.retention.ms", 0, Some("5"))],
        "42 Node id must be an integer, but it is: abc",
    ),
];

#[test]
fn invalid_changes_are_rejected_with_kafkas_messages() {
    let fixture = fixture();
    for (kind, name, changes, outcome) in CASES {
        assert_eq!(alter(&fixture, *kind, name, changes), *outcome);
    }
    assert!(alter(&fixture, 2, "conf", &[("retention.ms", 9, Some("1"))]).starts_with("42 "));
}

#[test]
fn a_duplicate_resource_is_rejected_and_the_others_are_altered() {
    let fixture = fixture();
    fixture.create("other", 1, &[]);
    let outcome = alter_all(
        &fixture,
        vec![
            resource(2, "conf", &[("retention.ms", 0, Some("1"))]),
            resource(2, "other", &[("flush.ms", 0, Some("5"))]),
            resource(2, "conf", &[("flush.ms", 0, Some("1"))]),
        ],
        false,
    );
    let twice = "42 Each resource must appear at most once.";
    assert_eq!(outcome, [twice, "0", twice]);
    assert!(value(&fixture, ResourceKind::Topic, "conf", "retention.ms").is_none());
    let other = value(&fixture, ResourceKind::Topic, "other", "flush.ms");
    assert_eq!(other.as_deref(), Some("5"));
}

#[test]
fn validate_only_changes_nothing() {
    let fixture = fixture();
    let outcome = alter_all(
        &fixture,
        vec![
            resource(2, "conf", &[("retention.ms", 0, Some("77"))]),
            resource(8, "1", &[("milena::net", 0, Some("DEBUG"))]),
        ],
        true,
    );
    assert_eq!(outcome, ["0", "0"]);
    assert!(value(&fixture, ResourceKind::Topic, "conf", "retention.ms").is_none());
    assert_eq!(fixture.gateway.loggers.levels()["milena::net"], Level::Info);
}

#[test]
fn log_levels_change_locally_and_atomically() {
    let fixture = fixture();
    let net = |fixture: &Fixture| fixture.gateway.loggers.levels()["milena::net"];
    assert_eq!(
        alter(&fixture, 8, "1", &[("milena::net", 0, Some("DEBUG"))]),
        "0"
    );
    assert_eq!(net(&fixture), Level::Debug);
    for (name, changes, outcome) in [
        (
            "1",
            &[("milena::net", 0, Some("LOUD"))][..],
            "40 Cannot set the log level of milena::net to LOUD as it is not a supported log level. Valid log levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN",
        ),
        (
            "1",
            &[("no.such.logger", 0, Some("DEBUG"))],
            "40 Logger no.such.logger does not exist!",
        ),
        (
            "1",
            &[("milena::net", 0, Some("TRACE")), ("root", 1, None)],
            "42 Removing the log level of the root logger is not allowed",
        ),
        (
            "1",
            &[("milena::net", 2, Some("INFO"))],
            "42 APPEND operation is not allowed for the BROKER_LOGGER resource",
        ),
        (
            "",
            &[("root", 0, Some("INFO"))],
            "42 Node id must be an integer, but it is: ",
        ),
        (
            "7",
            &[("root", 0, Some("INFO"))],
            "42 Unexpected node id. Expected 1, but received 7",
        ),
    ] {
        assert_eq!(alter(&fixture, 8, name, changes), outcome);
        assert_eq!(net(&fixture), Level::Debug);
    }
    assert_eq!(alter(&fixture, 8, "1", &[("milena::net", 1, None)]), "0");
    assert_eq!(net(&fixture), Level::Info);
    assert_eq!(
        fixture.controller.request_count.get(),
        1,
        "only for the topic"
    );
}

fn replace(
    fixture: &Fixture,
    version: i16,
    kind: i8,
    name: &str,
    values: &[(&str, Option<&str>)],
) -> String {
    let response: AlterConfigsResponse = fixture.request(
        version,
        message!(AlterConfigsRequest {
            resources: vec![message!(alter_configs_request::AlterConfigsResource {
                resource_type: kind,
                resource_name: name.into(),
                configs: values
                    .iter()
                    .map(
                        |(key, value)| message!(alter_configs_request::AlterableConfig {
                            name: (*key).into(),
                            value: value.map(Into::into),
                        })
                    )
                    .collect(),
            })],
        }),
    );
    let response = &response.responses[0];
    match response.error_message.as_deref() {
        Some(message) => format!("{} {message}", response.error_code),
        None => response.error_code.to_string(),
    }
}

#[test]
fn the_legacy_request_resets_omitted_keys_to_their_defaults() {
    let fixture = fixture();
    alter(&fixture, 2, "conf", &[("retention.ms", 0, Some("2000"))]);
    for version in 0..=2 {
        assert_eq!(
            replace(
                &fixture,
                version,
                2,
                "conf",
                &[("segment.ms", Some("1000"))]
            ),
            "0"
        );
    }
    assert_eq!(
        value(&fixture, ResourceKind::Topic, "conf", "retention.ms"),
        None
    );
    for (kind, values, outcome) in [
        (
            2,
            &[("segment.ms", Some("-5"))][..],
            "40 Invalid value -5 for configuration segment.ms: Value must be at least 1",
        ),
        (
            2,
            &[("segment.ms", None)],
            "42 Null value not supported for : segment.ms",
        ),
        (
            2,
            &[("segment.ms", Some("1")), ("segment.ms", Some("2"))],
            "42 Error due to duplicate config keys",
        ),
        (8, &[("root", Some("INFO"))], "42 Unknown resource type 8"),
    ] {
        let name = if kind == 2 { "conf" } else { "1" };
        assert_eq!(replace(&fixture, 2, kind, name, values), outcome);
    }
    assert_eq!(replace(&fixture, 2, 2, "conf", &[]), "0");
    assert!(
        fixture
            .gateway
            .image
            .load()
            .config(ResourceKind::Topic, "conf")
            .is_none()
    );
}

#[test]
fn dynamic_limits_and_keys_without_effect_are_validated_and_stored() {
    for (key, value, accepted) in [
        ("max.connections", "10", true),
        ("max.connections", "0", false),
        ("max.connections.per.ip", "5", true),
        ("max.connections.per.ip", "0", false),
        ("max.connections.per.ip.overrides", "::1:5,10.0.0.1:0", true),
        ("max.connections.per.ip.overrides", "10.0.0.1", false),
        ("max.connection.creation.rate", "10", true),
        ("listener.name.inside.max.connections", "10", true),
        ("listener.name.inside.max.connections", "many", false),
        ("listener.name.inside.max.connections", "0", false),
        ("num.replica.fetchers", "2", true),
        ("num.replica.fetchers", "3", false),
        ("producer.id.expiration.ms", "1000", true),
        ("producer.id.expiration.ms", "0", false),
        ("transaction.partition.verification.enable", "false", true),
        ("group.consumer.assignment.interval.ms", "0", true),
        ("group.consumer.assignment.interval.ms", "999999", false),
        ("num.io.threads", "16", true),
        ("num.io.threads", "3", false),
        ("remote.log.reader.threads", "12", true),
        ("listener.name.inside.sasl.kerberos.kinit.cmd", "k", true),
        ("sasl.kerberos.kinit.cmd", "k", false),
        ("listener.name.inside.plain.sasl.jaas.config", "x", false),
    ] {
        let fixture = fixture();
        let result = alter(&fixture, 4, "1", &[(key, 0, Some(value))]);
        let expected = if accepted { "0" } else { "42" };
        assert_eq!(result.split(' ').next(), Some(expected), "{key}: {result}");
        let stored = self::value(&fixture, ResourceKind::Broker, "1", key);
        assert_eq!(stored.as_deref(), accepted.then_some(value), "{key}");
    }
}
