use super::*;

type Change<'a> = (&'a str, Operation, Option<&'a str>);
type Case<'a> = (&'a str, &'a [Change<'a>], fn(String) -> Refusal, &'a str);

pub(super) fn alter(
    cluster: &mut Cluster,
    on: &ConfigResource,
    replace: bool,
    changes: &[Change<'_>],
) -> Result<(), Refusal> {
    let operations = changes
        .iter()
        .map(|(key, operation, value)| ConfigOperation {
            key: (*key).to_owned(),
            operation: *operation,
            value: value.map(str::to_owned),
        });
    let reply = cluster.submit(Request::AlterConfigs {
        resources: vec![(on.clone(), operations.collect())],
        replace,
        validate_only: false,
    });
    match reply {
        Reply::AlterConfigs(mut results) => results.pop().expect("one result"),
        other => panic!("not a reply to AlterConfigs: {other:?}"),
    }
}

fn values(cluster: &Cluster, on: &ConfigResource) -> String {
    let values = cluster.image().configs.get(on);
    let values = values.map(|values| (**values).clone()).unwrap_or_default();
    let pairs: Vec<String> = values.iter().map(|(k, v)| format!("{k}={v}")).collect();
    pairs.join(" ")
}

use Operation::{Append, Delete, Set, Subtract};

#[test]
fn topic_values_support_set_append_subtract_and_delete() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("conf", 1, 1));
    let conf = resource(ResourceKind::Topic, "conf");
    let mut step = |changes: &[Change<'_>]| {
        assert_eq!(alter(&mut cluster, &conf, false, changes), Ok(()));
        values(&cluster, &conf)
    };
    assert_eq!(
        step(&[
            ("retention.ms", Set, Some("2000")),
            ("cleanup.policy", Append, Some("compact"))
        ]),
        "cleanup.policy=delete,compact retention.ms=2000"
    );
    assert_eq!(
        step(&[("cleanup.policy", Subtract, Some("delete"))]),
        "cleanup.policy=compact retention.ms=2000"
    );
    assert_eq!(
        step(&[("retention.ms", Delete, None)]),
        "cleanup.policy=compact"
    );
    assert_eq!(step(&[("no.such", Delete, None)]), "cleanup.policy=compact");
    assert_eq!(
        step(&[("cleanup.policy", Subtract, Some("compact"))]),
        "cleanup.policy="
    );
    assert_eq!(step(&[("cleanup.policy", Delete, None)]), "");
}

#[test]
fn invalid_topic_changes_get_kafkas_error_messages() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("conf", 1, 1));
    use Refusal::*;
    let cases: Vec<Case<'_>> = vec![
        (
            "conf",
            &[("retention.ms", Set, Some("abc"))],
            InvalidConfig,
            "Invalid value abc for configuration retention.ms: Not a number of type LONG",
        ),
        (
            "conf",
            &[("retention.ms", Set, None)],
            InvalidRequest,
            "Null value not supported for : retention.ms",
        ),
        (
            "conf",
            &[("no.such", Set, Some("1"))],
            InvalidConfig,
            "Unknown topic config name: no.such",
        ),
        (
            "conf",
            &[("retention.ms", Append, Some("1"))],
            InvalidConfig,
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            "conf",
            &[
                ("retention.ms", Set, Some("1")),
                ("retention.ms", Set, Some("2")),
            ],
            InvalidRequest,
            "Error due to duplicate config keys",
        ),
        (
            "nosuch",
            &[("retention.ms", Set, Some("1"))],
            UnknownTopicOrPartition,
            "The topic 'nosuch' does not exist.",
        ),
        (
            "nosuch",
            &[],
            UnknownTopicOrPartition,
            "The topic 'nosuch' does not exist.",
        ),
        (
            "bad/name",
            &[("retention.ms", Set, Some("1"))],
            InvalidTopic,
            "Topic name is invalid: 'bad/name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'",
        ),
        (
            "",
            &[("retention.ms", Set, Some("1"))],
            InvalidRequest,
            "Default topic resources are not allowed.",
        ),
    ];
    for (name, changes, variant, message) in cases {
        let on = resource(ResourceKind::Topic, name);
        let refusal = alter(&mut cluster, &on, false, changes);
        assert_eq!(refusal, Err(variant(message.to_owned())));
    }
    assert_eq!(values(&cluster, &resource(ResourceKind::Topic, "conf")), "");
}

#[test]
fn the_legacy_request_replaces_every_value() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("conf", 1, 1));
    let conf = resource(ResourceKind::Topic, "conf");
    let both = [
        ("retention.ms", Set, Some("5")),
        ("flush.ms", Set, Some("7")),
    ];
    assert_eq!(alter(&mut cluster, &conf, true, &both), Ok(()));
    assert_eq!(
        alter(
            &mut cluster,
            &conf,
            true,
            &[("segment.ms", Set, Some("1000"))]
        ),
        Ok(())
    );
    assert_eq!(values(&cluster, &conf), "segment.ms=1000");
    let refusal = alter(
        &mut cluster,
        &conf,
        true,
        &[("segment.ms", Set, Some("-5"))],
    );
    let message = "Invalid value -5 for configuration segment.ms: Value must be at least 1";
    assert_eq!(refusal, Err(Refusal::InvalidConfig(message.to_owned())));
    assert_eq!(alter(&mut cluster, &conf, true, &[]), Ok(()));
    assert_eq!(values(&cluster, &conf), "");
}

#[test]
fn dynamic_broker_keys_can_be_set_per_broker_or_cluster_wide() {
    let mut cluster = Cluster::of(1);
    let one = resource(ResourceKind::Broker, "1");
    let all = resource(ResourceKind::Broker, "");
    let retention = |value| [("log.retention.ms", Set, Some(value))];
    assert_eq!(
        alter(&mut cluster, &one, false, &retention("100000")),
        Ok(())
    );
    assert_eq!(
        alter(&mut cluster, &all, false, &retention("200000")),
        Ok(())
    );
    assert_eq!(values(&cluster, &one), "log.retention.ms=100000");
    assert_eq!(values(&cluster, &all), "log.retention.ms=200000");
    let set = |key, value| [(key, Set, Some(value))];
    for (on, changes, message) in [
        (
            &one,
            set("log.dirs", "/tmp/x"),
            "Cannot update these configs dynamically: [log.dirs]",
        ),
        (
            &one,
            set("node.id", "3"),
            "Cannot update these configs dynamically: [node.id]",
        ),
        (
            &one,
            set("log.retention.ms", "abc"),
            "Invalid value abc for configuration log.retention.ms: Not a number of type LONG",
        ),
        (
            &resource(ResourceKind::Broker, "abc"),
            set("log.retention.ms", "5"),
            "Node id must be an integer, but it is: abc",
        ),
    ] {
        let refusal = alter(&mut cluster, on, false, &changes);
        assert_eq!(refusal, Err(Refusal::InvalidRequest(message.to_owned())));
    }
}

#[test]
fn group_and_subscription_values_are_validated() {
    let mut cluster = Cluster::of(1);
    let group = resource(ResourceKind::Group, "g");
    let refusal = alter(&mut cluster, &group, false, &[("no.such", Set, Some("1"))]);
    let message = "Unknown group config name: no.such".to_owned();
    assert_eq!(refusal, Err(Refusal::InvalidConfig(message)));
    let subscription = resource(ResourceKind::ClientMetrics, "m");
    let interval = |value| [("interval.ms", Set, Some(value))];
    let refusal = alter(&mut cluster, &subscription, false, &interval("1"));
    let message = "Invalid value 1 for interval.ms, interval must be between 100 and 3600000 \
                    (1 hour)";
    assert_eq!(refusal, Err(Refusal::InvalidRequest(message.to_owned())));
    let refusal = alter(&mut cluster, &subscription, false, &interval("bbb"));
    assert!(
        matches!(refusal, Err(Refusal::InvalidConfig(_))),
        "{refusal:?}"
    );
    assert_eq!(
        alter(&mut cluster, &subscription, false, &interval("10000")),
        Ok(())
    );
    assert_eq!(values(&cluster, &subscription), "interval.ms=10000");
}

#[test]
fn an_unchanged_value_writes_no_record() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("conf", 1, 1));
    let conf = resource(ResourceKind::Topic, "conf");
    let changes = [("retention.ms", Set, Some("5"))];
    assert_eq!(alter(&mut cluster, &conf, false, &changes), Ok(()));
    let length = cluster.log.len();
    assert_eq!(alter(&mut cluster, &conf, false, &changes), Ok(()));
    assert_eq!(cluster.log.len(), length);
}

#[test]
fn invalid_dynamic_broker_values_are_rejected() {
    let mut cluster = Cluster::of(1);
    let all = resource(ResourceKind::Broker, "");
    for (key, value, word) in [
        ("log.retention.ms", "0", "keep nothing"),
        ("log.cleaner.threads", "0", "at least 1"),
        ("log.cleaner.threads", "3", "halved or doubled"),
        (
            "log.cleaner.dedupe.buffer.size",
            "1000",
            "must be more than",
        ),
        ("log.cleaner.io.max.bytes.per.second", "0", "at least 1"),
        ("log.local.retention.ms", "-5", "at least -2"),
        ("cordoned.log.dirs", "*", "broker id must be specified"),
        ("remote.log.reader.threads", "0", "at least 1"),
        ("num.recovery.threads.per.data.dir", "3", "Cannot update"),
    ] {
        let refusal = alter(&mut cluster, &all, false, &[(key, Set, Some(value))]);
        let Err(Refusal::InvalidRequest(message)) = refusal else {
            panic!("{key}={value}: {refusal:?}");
        };
        assert!(message.contains(word), "{key}={value}: {message}");
    }
    for (key, value) in [
        ("log.cleaner.threads", "2"),
        ("log.cleaner.backoff.ms", "100"),
        ("log.retention.ms", "-1"),
    ] {
        let set = alter(&mut cluster, &all, false, &[(key, Set, Some(value))]);
        assert_eq!(set, Ok(()), "{key}={value}");
    }
}

#[test]
fn an_oversized_list_operation_is_refused_before_it_is_applied() {
    let mut cluster = Cluster::of(1);
    cluster.topic(topic("conf", 1, 1));
    let conf = resource(ResourceKind::Topic, "conf");
    let list = "0:1,".repeat(10_000);
    for operation in [Append, Subtract] {
        let changes = (
            "leader.replication.throttled.replicas",
            operation,
            Some(&*list),
        );
        let refused = alter(&mut cluster, &conf, false, &[changes]);
        assert!(
            matches!(refused, Err(Refusal::InvalidConfig(_))),
            "{refused:?}"
        );
    }
}

#[test]
fn the_hold_on_deletion_is_cluster_wide_and_survives_a_replacement_of_the_defaults() {
    use crate::deletion_hold::{HOLD, stored};

    let mut cluster = Cluster::of(1);
    let set = [(HOLD, Operation::Set, Some("true"))];
    assert!(
        alter(
            &mut cluster,
            &resource(ResourceKind::Broker, "1"),
            false,
            &set
        )
        .is_err()
    );
    alter(&mut cluster, &ConfigResource::ALL_BROKERS, false, &set).unwrap();
    alter(&mut cluster, &ConfigResource::ALL_BROKERS, true, &[]).unwrap();
    assert_eq!(stored(cluster.image()), Some(true));
}
