use super::*;
use crate::image::Image;
use milena_settings::keys::{broker_table, group_table, topic_table};
use milena_wire::model::BrokerId;

fn validate(name: &str, value: &str) -> String {
    let key = topic_table().get(name).expect("a topic key");
    match check_value(key, value) {
        Ok(()) => "fits".to_owned(),
        Err(error) => error.0,
    }
}

#[test]
fn invalid_values_get_kafkas_error_messages() {
    for (name, value, why) in [
        ("retention.ms", "abc", "Not a number of type LONG"),
        ("retention.ms", "", "Not a number of type LONG"),
        ("retention.ms", "-2", "Value must be at least -1"),
        ("segment.bytes", "100", "Value must be at least 1048576"),
        ("segment.bytes", "4294967296", "Not a number of type INT"),
        (
            "compression.gzip.level",
            "10",
            "Value must be between 1 and 9 or equal to -1",
        ),
        (
            "compression.gzip.level",
            "0",
            "Value must be between 1 and 9 or equal to -1",
        ),
        (
            "compression.lz4.level",
            "18",
            "Value must be no more than 17",
        ),
        (
            "min.cleanable.dirty.ratio",
            "1.5",
            "Value must be no more than 1",
        ),
        (
            "min.cleanable.dirty.ratio",
            "NaN",
            "Not a number of type DOUBLE",
        ),
        (
            "preallocate",
            "yes",
            "Expected value to be either true or false",
        ),
        (
            "message.timestamp.type",
            "Now",
            "String must be one of: CreateTime, LogAppendTime",
        ),
        (
            "cleanup.policy",
            "erase",
            "String must be one of: compact, delete",
        ),
    ] {
        let message = format!("Invalid value {value} for configuration {name}: {why}");
        assert_eq!(validate(name, value), message);
    }
}

#[test]
fn valid_values_pass() {
    for (name, value) in [
        ("retention.ms", "-1"),
        ("retention.ms", " 5 "),
        ("compression.gzip.level", "-1"),
        ("cleanup.policy", ""),
        ("cleanup.policy", "compact, delete"),
        ("cleanup.policy", "delete,delete"),
        ("preallocate", "TRUE"),
        ("remote.storage.enable", "false"),
        ("leader.replication.throttled.replicas", "*"),
        ("leader.replication.throttled.replicas", "0:1,1:2"),
    ] {
        assert_eq!(validate(name, value), "fits", "{name}={value}");
    }
}

#[test]
fn throttled_replicas_must_be_pairs_or_a_wildcard() {
    let name = "leader.replication.throttled.replicas";
    for value in ["0-1", "*,0:1", "0:", ":1", "0:1:2", "-1:0"] {
        assert!(
            validate(name, value).contains("must be the literal '*'"),
            "{value}"
        );
    }
}

#[test]
fn unsupported_values_are_rejected_with_a_reason() {
    let brokers = broker_table();
    let (key, reason) = brokers
        .iter()
        .find_map(|key| match key.allowed {
            Allowed::Only("", reason) if key.config_type == ConfigType::Class => {
                Some((key, reason))
            }
            _ => None,
        })
        .expect("a key that names a Java class");
    let expected = format!("Invalid value x for configuration {}: {reason}", key.name);
    assert_eq!(check_value(key, "x").unwrap_err().0, expected);
}

#[test]
fn the_topic_keys_of_tiered_storage_are_accepted() {
    assert_eq!(validate("remote.storage.enable", "true"), "fits");
    assert_eq!(validate("remote.log.copy.disable", "true"), "fits");
    for name in ["local.retention.ms", "local.retention.bytes"] {
        assert_eq!(validate(name, "1000"), "fits", "{name}");
        assert!(validate(name, "-3").ends_with("at least -2"), "{name}");
    }
}

fn validate_broker(before: &[(&str, &str)], after: &[(&str, &str)]) -> Result<(), String> {
    let owned = |pairs: &[(&str, &str)]| -> ConfigValues {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    };
    let tables = ConfigTables {
        broker: broker_table().into(),
        ..ConfigTables::default()
    };
    let image = Image::default();
    let before = owned(before);
    let after = owned(after);
    let layers = ConfigLayers::of_broker(&image, &tables, BrokerId(1));
    let before = layers.clone().with_broker_values(&before);
    let after = layers.with_values_of_all_brokers(&after);
    check_broker(&tables, &before, &after).map_err(|error| error.0)
}

#[test]
fn the_keys_of_a_broker_must_not_contradict_each_other() {
    let threads = "log.cleaner.threads";
    let buffer = "log.cleaner.dedupe.buffer.size";
    assert_eq!(validate_broker(&[], &[]), Ok(()));
    for (set, word) in [
        (&[("log.retention.ms", "0")][..], "keep nothing"),
        (
            &[
                ("log.cleaner.min.compaction.lag.ms", "10"),
                ("log.cleaner.max.compaction.lag.ms", "5"),
            ],
            "is above",
        ),
        (&[(threads, "0")], "at least 1"),
        (&[(buffer, "1048576")], "more than 1048576 bytes"),
        (
            &[(threads, "2"), (buffer, "2097152")],
            "more than 1048576 bytes",
        ),
        (&[(threads, "3")], "halved or doubled"),
    ] {
        let message = validate_broker(&[], set).unwrap_err();
        assert!(message.contains(word), "{message}");
    }
    assert_eq!(validate_broker(&[], &[(threads, "2")]), Ok(()));
    assert_eq!(
        validate_broker(&[(threads, "9")], &[(threads, "4")]),
        Ok(())
    );
    assert!(validate_broker(&[(threads, "9")], &[(threads, "3")]).is_err());
}

fn validate_topic(set: &[(&str, &str)], static_broker: &[(&str, &str)]) -> Result<(), String> {
    let owned = |pairs: &[(&str, &str)]| -> ConfigValues {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    };
    let tables = ConfigTables {
        topic: topic_table().into(),
        broker: broker_table().into(),
        static_broker: owned(static_broker).into(),
        ..ConfigTables::default()
    };
    let image = Image::default();
    let layers = ConfigLayers::of_broker(&image, &tables, BrokerId(1));
    check_topic(&tables, &layers, &owned(set)).map_err(|error| error.0)
}

#[test]
fn the_lags_of_compaction_must_not_contradict_each_other() {
    let min = "min.compaction.lag.ms";
    let max = "max.compaction.lag.ms";
    let conflict = "conflict topic config setting min.compaction.lag.ms (10) > \
                    max.compaction.lag.ms (5)";
    assert_eq!(
        validate_topic(&[(min, "10"), (max, "5")], &[]),
        Err(conflict.to_owned())
    );
    assert_eq!(validate_topic(&[(min, "5"), (max, "5")], &[]), Ok(()));
    // The broker's defaults take part in the check.
    let broker = [("log.cleaner.max.compaction.lag.ms", "5")];
    assert_eq!(
        validate_topic(&[(min, "10")], &broker),
        Err(conflict.to_owned())
    );
}

#[test]
fn the_error_names_an_unknown_key() {
    let unknown = "Unknown topic config name: no.such.key".to_owned();
    let set = [("no.such.key", "1"), ("retention.ms", "abc")];
    assert_eq!(validate_topic(&set, &[]), Err(unknown));
}

#[test]
fn key_count_and_value_length_are_limited() {
    let value = |length: usize| ConfigValues::from([("a".to_owned(), "x".repeat(length))]);
    assert_eq!(check_amount(&value(VALUE_BYTES_MAX)), Ok(()));
    assert_eq!(
        check_amount(&value(VALUE_BYTES_MAX + 1)).unwrap_err().0,
        "A key of 1 bytes with a value of 32768 bytes exceeds the maximum of 32767 bytes"
    );
    let keys = |count: usize| -> ConfigValues {
        (0..count)
            .map(|number| (number.to_string(), String::new()))
            .collect()
    };
    assert_eq!(check_amount(&keys(VALUES_PER_RESOURCE_MAX)), Ok(()));
    assert!(check_amount(&keys(VALUES_PER_RESOURCE_MAX + 1)).is_err());
}

fn validate_group(set: &[(&str, &str)], static_broker: &[(&str, &str)]) -> Result<(), String> {
    let owned = |pairs: &[(&str, &str)]| -> ConfigValues {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    };
    let tables = ConfigTables {
        group: group_table().into(),
        broker: broker_table().into(),
        static_broker: owned(static_broker).into(),
        ..ConfigTables::default()
    };
    let image = Image::default();
    let layers = ConfigLayers::of_broker(&image, &tables, BrokerId(1));
    check_group(&tables, &layers, &owned(set)).map_err(|error| error.0)
}

#[test]
fn group_values_must_be_within_the_brokers_bounds() {
    let session = "consumer.session.timeout.ms";
    let validate = |value| validate_group(&[(session, value)], &[]);
    assert_eq!(validate("45000"), Ok(()));
    assert_eq!(validate("60000"), Ok(()));
    assert!(
        validate("44999")
            .unwrap_err()
            .contains("group.consumer.min.")
    );
    assert!(
        validate("60001")
            .unwrap_err()
            .contains("group.consumer.max.")
    );
    let wider = [("group.consumer.min.session.timeout.ms", "1")];
    assert_eq!(validate_group(&[(session, "5001")], &wider), Ok(()));
    // The session would expire between two heartbeats.
    let dead = "consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms";
    let result = validate_group(&[(session, "5000")], &wider);
    assert_eq!(result, Err(dead.to_owned()));
    let result = validate_group(&[("streams.num.standby.replicas", "3")], &[]);
    assert!(
        result
            .unwrap_err()
            .contains("group.streams.max.standby.replicas")
    );
    assert_eq!(
        validate_group(&[("share.auto.offset.reset", "earliest")], &[]),
        Ok(())
    );
}

#[test]
fn share_offset_reset_is_earliest_latest_or_a_duration() {
    let key = group_table().get("share.auto.offset.reset").unwrap();
    for (value, fits) in [
        ("earliest", true),
        ("latest", true),
        ("by_duration:P1DT2H", true),
        ("by_duration:PT0.5S", true),
        ("by_duration:1h", false),
        ("by_duration:P", false),
        ("none", false),
        ("", false),
    ] {
        assert_eq!(check_value(key, value).is_ok(), fits, "{value}");
    }
}
