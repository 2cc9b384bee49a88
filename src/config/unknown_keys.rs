//! Builds the warning for an unknown key in `server.properties`: why it was removed, where it
//! belongs, or which key was probably intended.
//!
//! Called by `sources`. Every warning states that the key is ignored, and escapes invisible
//! characters in its name.

use super::{keys, removed_keys};
use milena_settings::config_key::ConfigTable;
use milena_settings::properties::{HIDDEN_KEY, suggest};
use milena_wire::model::is_hidden;

/// Returns the warning about `name`, which `table` does not have. Unless `may_show` is set, the warning contains the
/// name only if it is a known key or close to one.
pub(super) fn explain(name: &str, may_show: bool, table: &ConfigTable) -> String {
    let shown = visible(name);
    if let Some(reason) = removed_keys::reason(name) {
        return format!("{shown} is ignored: {reason}");
    }
    if name.starts_with("listener.name.") {
        return format!(
            "{shown} is ignored: only ssl.*, sasl.*, milena.oauth.*, connections.max.reauth.ms, max.connections and max.connection.creation.rate can be set for one listener; set others without the prefix"
        );
    }
    if milena_metadata::access_rules::group_of_key(name).is_some() {
        return format!(
            "{shown} is ignored: set the members of a group with `milena configs --alter --broker-defaults`"
        );
    }
    if let Some(place) = belongs_elsewhere(name) {
        return format!("{shown} is ignored: {place}");
    }
    match nearest_of(name, table) {
        Some(near) => format!("unknown key {shown} is ignored; did you mean {near}?"),
        None if !may_show => format!(
            "{HIDDEN_KEY} is ignored; if it continues the previous line, end that line with a backslash"
        ),
        None => format!("unknown key {shown} is ignored; config/reference.md lists all keys"),
    }
}

/// Returns where to set `name` if it is a topic key, a group key or a dynamic-only key.
fn belongs_elsewhere(name: &str) -> Option<String> {
    if keys::dynamic_only_table().get(name).is_some() {
        return Some(
            "it is a dynamic-only key; set it with kafka-configs --entity-type brokers".to_owned(),
        );
    }
    let tables = [
        ("topic", keys::topic_table()),
        ("group", keys::group_table()),
    ];
    tables.into_iter().find_map(|(kind, table)| {
        Some(match table.get(name)?.broker_synonym {
            Some(key) => format!("it is a {kind} key; the broker-wide default is {key}"),
            None => format!("it is a {kind} key; set it with kafka-configs --entity-type {kind}s"),
        })
    })
}

/// Returns the closest broker key, excluding aliases. A topic key prefixed with `log.` maps to its
/// broker default.
fn nearest_of(name: &str, table: &ConfigTable) -> Option<&'static str> {
    let of_topics = name
        .strip_prefix("log.")
        .and_then(|name| keys::topic_table().get(name));
    if let Some(synonym) = of_topics.and_then(|key| key.broker_synonym) {
        return Some(synonym);
    }
    let is_older = |name| table.iter().any(|key| key.aliases.contains(&(name, 1)));
    let names = table.iter().map(|key| key.name);
    suggest::nearest(name, names.filter(|name| !is_older(name)))
}

/// Whether a character is invisible or looks like a space.
pub(super) fn is_invisible(letter: char) -> bool {
    is_hidden(letter) || (letter.is_whitespace() && letter != ' ')
}

/// Escapes the invisible characters in `text`.
pub(super) fn visible(text: &str) -> String {
    text.chars()
        .map(|character| {
            if is_invisible(character) {
                character.escape_unicode().to_string()
            } else {
                character.to_string()
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn unknown_keys_are_explained() {
        let names = [
            "port",
            "host.name",
            "advertised.host.name",
            "zookeeper.connect",
            "retention.ms",
            "cleanup.policy",
            "max.message.bytes",
            "remote.storage.enable",
            "share.session.timeout.ms",
            "topic.auto.create",
            "auto.create.topics",
            "log.dir.path",
            "data.dir",
            "replication.factor",
            "log.retention.days",
            "log.segment.ms",
            "bootstrap.servers",
            "unclean.leader.election.interval.ms",
            "num.part\u{200b}itions",
            "something.else",
        ];
        let table = keys::broker_table();
        let messages: String = names
            .map(|name| explain(name, true, &table) + "\n")
            .concat();
        expect![[r#"
            port is ignored: set the bind address in listeners, for example listeners=PLAINTEXT://127.0.0.1:9092, and the address for clients in advertised.listeners
            host.name is ignored: set the bind address in listeners, for example listeners=PLAINTEXT://127.0.0.1:9092, and the address for clients in advertised.listeners
            advertised.host.name is ignored: set the address for clients in advertised.listeners, for example advertised.listeners=PLAINTEXT://broker.example.org:9092
            zookeeper.connect is ignored: Kafka 4 and Milena do not use ZooKeeper
            retention.ms is ignored: it is a topic key; the broker-wide default is log.retention.ms
            cleanup.policy is ignored: it is a topic key; the broker-wide default is log.cleanup.policy
            max.message.bytes is ignored: it is a topic key; the broker-wide default is message.max.bytes
            remote.storage.enable is ignored: it is a topic key; set it with kafka-configs --entity-type topics
            share.session.timeout.ms is ignored: it is a group key; the broker-wide default is group.share.session.timeout.ms
            unknown key topic.auto.create is ignored; did you mean auto.create.topics.enable?
            unknown key auto.create.topics is ignored; did you mean auto.create.topics.enable?
            unknown key log.dir.path is ignored; did you mean log.dirs?
            data.dir is ignored: set the data directories in log.dirs
            unknown key replication.factor is ignored; did you mean default.replication.factor?
            unknown key log.retention.days is ignored; did you mean log.retention.ms?
            unknown key log.segment.ms is ignored; did you mean log.roll.ms?
            bootstrap.servers is ignored: it is a client key; set it in the client's configuration
            unclean.leader.election.interval.ms is ignored: it is an internal Kafka key without an equivalent in Milena
            unknown key num.part\u{200b}itions is ignored; did you mean num.partitions?
            unknown key something.else is ignored; config/reference.md lists all keys
        "#]].assert_eq(&messages);
    }

    #[test]
    fn dynamic_only_key_points_to_kafka_configs() {
        let messages = explain(
            "leader.replication.throttled.rate",
            true,
            &keys::broker_table(),
        );
        assert!(
            messages.contains("dynamic-only key; set it with kafka-configs"),
            "{messages}"
        );
    }
}
