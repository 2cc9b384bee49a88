//! What to say of a name in `server.properties` that is no key of it: what it was, where it belongs, or
//! which key was meant.
//!
//! Called by `reading`. Invariant: every sentence says that the line does nothing, and shows letters
//! that nobody sees.

use super::{keys, removed};
use milena_wire::model::config_key::ConfigTable;
use milena_wire::model::is_hidden;
use milena_wire::properties::{HIDDEN_KEY, suggest};

/// Returns the warning about `name`, which `table` does not have. Unless `may_show` is set, the warning contains the
/// name only if it is a known key or close to one.
pub(super) fn explain(name: &str, may_show: bool, table: &ConfigTable) -> String {
    let shown = visible(name);
    if let Some(reason) = removed::reason(name) {
        return format!("{shown} does nothing: {reason}");
    }
    if name.starts_with("listener.name.") {
        return format!(
            "{shown} does nothing: only ssl.*, sasl.*, connections.max.reauth.ms, max.connections and max.connection.creation.rate can be set for one listener; set others without the prefix"
        );
    }
    if let Some(place) = belongs_elsewhere(name) {
        return format!("{shown} does nothing here: {place}");
    }
    match nearest_of(name, table) {
        Some(near) => format!("no key is called {shown}, and it does nothing; was {near} meant?"),
        None if !may_show => format!(
            "{HIDDEN_KEY} is ignored; if it continues the previous line, end that line with a backslash"
        ),
        None => format!(
            "no key is called {shown}, and it does nothing; config/reference.md lists them all"
        ),
    }
}

/// Where a key of topics, of groups or of a running broker is set.
fn belongs_elsewhere(name: &str) -> Option<String> {
    if keys::dynamic_only_table().get(name).is_some() {
        return Some(
            "set it while the broker runs, with kafka-configs --entity-type brokers".to_owned(),
        );
    }
    let tables = [
        ("topic", keys::topic_table()),
        ("group", keys::group_table()),
    ];
    tables.into_iter().find_map(|(kind, table)| {
        Some(match table.get(name)?.broker_synonym {
            Some(key) => format!("it is a key of one {kind}, and {key} is that of all"),
            None => format!(
                "it is a key of one {kind}; set it there, with kafka-configs --entity-type {kind}s"
            ),
        })
    })
}

/// The nearest key, by its present name. What a topic key is with `log.` before it is the key of all
/// topics, whatever that is called.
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

/// Whether nobody sees this letter, or takes it for a blank.
pub(super) fn is_invisible(letter: char) -> bool {
    is_hidden(letter) || (letter.is_whitespace() && letter != ' ')
}

/// The text with such letters written out.
pub(super) fn visible(text: &str) -> String {
    let shown = text.chars().map(|letter| match is_invisible(letter) {
        true => letter.escape_unicode().to_string(),
        false => letter.to_string(),
    });
    shown.collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_name_that_does_nothing_is_told_with_what_does_it() {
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
        let told: String = names
            .map(|name| explain(name, true, &table) + "\n")
            .concat();
        expect![[r#"
            port does nothing: where to listen stands in listeners, for example listeners=PLAINTEXT://127.0.0.1:9092, and what clients are told in advertised.listeners
            host.name does nothing: where to listen stands in listeners, for example listeners=PLAINTEXT://127.0.0.1:9092, and what clients are told in advertised.listeners
            advertised.host.name does nothing: what clients are told stands in advertised.listeners, for example advertised.listeners=PLAINTEXT://broker.example.org:9092
            zookeeper.connect does nothing: Kafka 4 and Milena need no ZooKeeper
            retention.ms does nothing here: it is a key of one topic, and log.retention.ms is that of all
            cleanup.policy does nothing here: it is a key of one topic, and log.cleanup.policy is that of all
            max.message.bytes does nothing here: it is a key of one topic, and message.max.bytes is that of all
            remote.storage.enable does nothing here: it is a key of one topic; set it there, with kafka-configs --entity-type topics
            share.session.timeout.ms does nothing here: it is a key of one group, and group.share.session.timeout.ms is that of all
            no key is called topic.auto.create, and it does nothing; was auto.create.topics.enable meant?
            no key is called auto.create.topics, and it does nothing; was auto.create.topics.enable meant?
            no key is called log.dir.path, and it does nothing; was log.dirs meant?
            data.dir does nothing: the directories for data stand in log.dirs
            no key is called replication.factor, and it does nothing; was default.replication.factor meant?
            no key is called log.retention.days, and it does nothing; was log.retention.ms meant?
            no key is called log.segment.ms, and it does nothing; was log.roll.ms meant?
            bootstrap.servers does nothing: it is a key of clients and belongs in theirs
            unclean.leader.election.interval.ms does nothing: it tunes what only Kafka's own code has
            no key is called num.part\u{200b}itions, and it does nothing; was num.partitions meant?
            no key is called something.else, and it does nothing; config/reference.md lists them all
        "#]].assert_eq(&told);
    }

    #[test]
    fn a_throttle_in_the_file_is_told_where_it_is_set() {
        let told = explain(
            "leader.replication.throttled.rate",
            true,
            &keys::broker_table(),
        );
        assert!(told.contains("set it while the broker runs"), "{told}");
    }
}
