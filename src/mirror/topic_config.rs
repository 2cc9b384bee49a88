//! Translates the configuration of a source's topic into one that behaves alike in this cluster.
//!
//! A topic gets the source's effective values, because the brokers' defaults differ. Invariant: each
//! key that a topic sets is copied, concerns only the source's storage, or is reported as omitted.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::node::Node;
use crate::settings::Settings;
use crate::source::SourceTopic;
use crate::{MirrorError, Source};
use milena_client::{ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use milena_metadata::config_check::check_value;
use milena_metadata::min_isr::MIN_ISR;
use milena_metadata::{ConfigLayers, EffectiveConfig, Image, ResourceKind, table_settings};
use milena_settings::config_key::ConfigTable;
use milena_settings::key;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::REGISTRY_URL;
use milena_wire::model::{ErrorCode, shown};

pub(crate) const TOPICS_PER_REQUEST_MAX: usize = 100;

/// The prefixes of the keys that describe how a cluster stores and moves its logs. Clients see no
/// effect of them.
const LOCAL_KEYS: [&str; 8] = [
    "milena.table.",
    "leader.replication.",
    "follower.replication.",
    "remote.",
    "local.retention.",
    "internal.",
    "message.format.version",
    "message.downconversion.enable",
];
/// The keys that decide which records are deleted. They are set even if they equal the local default.
const DELETION_KEYS: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
const NO_LIMIT: &str = "9223372036854775807";
const AFTER_MAX: &str = "message.timestamp.after.max.ms";
const BEFORE_MAX: &str = "message.timestamp.before.max.ms";
const STRATEGY_PACKAGE: &str = "io.confluent.kafka.serializers.subject.";

/// The effective value of a key in the source.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Value {
    text: String,
    /// Whether the topic sets it.
    is_own: bool,
}

type Values = BTreeMap<String, Value>;

/// Why a key of the source is not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Omission {
    /// The mirror's properties exclude or replace it.
    Requested,
    Unknown,
    InvalidValue(String),
    /// It validates schema ids, and the mirror copies no schemas.
    NoSchemas,
    /// It enables a table, which two clusters must not both write after a promotion.
    Table,
}

/// The configuration of a source's topic, as far as this cluster can use it.
#[derive(Debug, Default)]
pub(crate) struct CopiedConfig {
    values: Values,
    pub(crate) omitted: BTreeMap<String, Omission>,
    /// All keys that the source has reported.
    pub(crate) source_keys: Vec<String>,
    pub(crate) is_tiered: bool,
}

/// Expresses the keys of Kafka before 3.6 in today's. Those brokers accept any timestamp by default.
fn translate_timestamp_limits(values: &mut Values) {
    let difference = values.remove("message.timestamp.difference.max.ms");
    let difference = difference.unwrap_or(Value {
        text: NO_LIMIT.to_owned(),
        is_own: false,
    });
    for key in [AFTER_MAX, BEFORE_MAX] {
        let is_replaced = |own: &Value| own.text == NO_LIMIT && difference.text != NO_LIMIT;
        if values.get(key).is_none_or(is_replaced) {
            values.insert(key.to_owned(), difference.clone());
        }
    }
}

/// Expresses Redpanda's keys and values in Kafka's.
fn translate_redpanda(values: &mut Values) {
    let retention = values.get_mut("delete.retention.ms");
    if let Some(unlimited) = retention.filter(|value| value.text == "-1") {
        NO_LIMIT.clone_into(&mut unlimited.text);
    }
    // Without its write caching, it flushes before each acknowledgement, and ignores the intervals.
    let caching = values.remove("write.caching");
    if let Some(off) = caching.filter(|value| value.text != "true") {
        values.retain(|key, _| !key.starts_with("flush."));
        let text = "1".to_owned();
        values.insert("flush.messages".to_owned(), Value { text, ..off });
    }
    for part in ["key", "value"] {
        let validation = values.remove(&format!("redpanda.{part}.schema.id.validation"));
        let strategy = values.remove(&format!("redpanda.{part}.subject.name.strategy"));
        if let Some(enabled) = validation.filter(|value| value.text == "true") {
            values.insert(format!("confluent.{part}.schema.validation"), enabled);
            values.extend(strategy.map(|mut strategy| {
                if !strategy.text.contains('.') {
                    strategy.text.insert_str(0, STRATEGY_PACKAGE);
                }
                (format!("confluent.{part}.subject.name.strategy"), strategy)
            }));
        }
    }
}

/// Whether a default of the source must replace this cluster's. One that would make a topic less
/// durable does not.
fn replaces_default(key: &str, source: &str, local: Option<&str>) -> bool {
    let number = |text: &str| text.parse().unwrap_or(i64::MAX);
    match key {
        "flush.messages" | "flush.ms" => number(source) < local.map_or(i64::MAX, number),
        MIN_ISR => number(source) > local.map_or(1, number),
        "unclean.leader.election.enable" => false,
        _ => local != Some(source),
    }
}

impl CopiedConfig {
    fn of(mut values: Values, keys: &ConfigTable, settings: &Settings, has_schemas: bool) -> Self {
        let tiering = values.get("remote.storage.enable");
        let mut config = CopiedConfig {
            is_tiered: tiering.is_some_and(|value| value.text == "true"),
            source_keys: values.keys().cloned().collect(),
            ..CopiedConfig::default()
        };
        // An exclusion may name a key as the source has it, or as it would be here.
        config.exclude(&mut values, settings);
        translate_timestamp_limits(&mut values);
        translate_redpanda(&mut values);
        config.exclude(&mut values, settings);
        let table = values.get(table_settings::ENABLE);
        if table.is_some_and(|value| table_settings::is_true(&value.text)) {
            let key = table_settings::ENABLE.to_owned();
            config.omitted.insert(key, Omission::Table);
        }
        values.retain(|name, _| !LOCAL_KEYS.iter().any(|local| name.starts_with(local)));
        for (name, value) in values {
            let validates = name.ends_with(".schema.validation") && value.text == "true";
            let omission = match keys.get(&name).map(|key| check_value(key, &value.text)) {
                None if value.is_own => Omission::Unknown,
                None => continue,
                Some(Err(_)) => Omission::InvalidValue(value.text),
                Some(Ok(())) if validates && !has_schemas => Omission::NoSchemas,
                Some(Ok(())) => {
                    config.values.insert(name, value);
                    continue;
                }
            };
            config.omitted.insert(name, omission);
        }
        config.replace(&settings.topic_configs);
        config
    }

    fn exclude(&mut self, values: &mut Values, settings: &Settings) {
        values.retain(|name, _| {
            let is_excluded = settings.excluded_topic_keys.matches(name);
            if is_excluded {
                self.omitted.insert(name.clone(), Omission::Requested);
            }
            !is_excluded
        });
    }

    fn replace(&mut self, replacements: &BTreeMap<String, String>) {
        let policy = self.values.get("cleanup.policy");
        let is_compacted = policy.is_some_and(|policy| policy.text.contains("compact"));
        let is_tiering = |key: &str| key.starts_with("remote.") || key.starts_with("local.");
        for (key, text) in replacements {
            if is_compacted && is_tiering(key) {
                continue;
            }
            let value = Value {
                text: text.clone(),
                is_own: true,
            };
            let replaced = self.values.insert(key.clone(), value);
            if replaced.is_some_and(|old| old.text != *text) || self.omitted.contains_key(key) {
                self.omitted.insert(key.clone(), Omission::Requested);
            }
        }
    }

    /// Returns the copied keys that the source's topic sets.
    pub(crate) fn own_keys(&self) -> impl Iterator<Item = &String> {
        let own = self.values.iter().filter(|(_, value)| value.is_own);
        own.map(|(key, _)| key)
            .filter(|key| !self.omitted.contains_key(*key))
    }

    /// Returns the value of a numeric key, or 0.
    pub(crate) fn number(&self, key: &str) -> usize {
        let value = self.values.get(key);
        value.and_then(|value| value.text.parse().ok()).unwrap_or(0)
    }

    /// Returns the values that a topic must set to have this configuration, and `None` for those
    /// that it must delete.
    pub(crate) fn changes(
        &self,
        node: &Node,
        image: &Image,
        topic: &str,
    ) -> BTreeMap<String, Option<String>> {
        let tables = &node.parts.tables;
        let defaults = ConfigLayers::of_broker(image, tables, node.parts.broker);
        let own = image.config(ResourceKind::Topic, topic);
        let change = |(name, value): (&String, &Value)| {
            let is_needed = value.is_own
                || DELETION_KEYS.contains(&name.as_str())
                || tables.topic.get(name).is_some_and(|key| {
                    replaces_default(
                        name,
                        &value.text,
                        defaults.topic_value(key).value.as_deref(),
                    )
                });
            let wanted = is_needed.then_some(&value.text);
            let current = own.and_then(|own| own.get(name));
            (current != wanted).then(|| (name.clone(), wanted.cloned()))
        };
        self.values.iter().filter_map(change).collect_tree()
    }
}

fn values_of(entries: &[ConfigEntry]) -> Values {
    let values = entries.iter().filter_map(|entry| {
        let value = Value {
            text: entry.value.clone()?,
            is_own: entry.source == ConfigSource::DynamicTopicConfig,
        };
        Some((entry.name.clone(), value))
    });
    values.collect_tree()
}

/// Reads the configurations of some topics. An error is the reason for one topic.
pub(crate) async fn read_configs(
    node: &Node,
    source: &Source,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<CopiedConfig, String>>, MirrorError> {
    let keys = &node.parts.tables.topic;
    let has_schemas = source.properties.get(REGISTRY_URL).is_some();
    let mut configs = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST_MAX) {
        let resource = |name: &str| ConfigResource::new(ConfigResourceType::Topic, name);
        let described = source
            .admin
            .describe_configs(topics.iter().map(|name| resource(name)).collect());
        let described = described.await.map_err(MirrorError::Source)?;
        for topic in topics {
            let config = match described.get(&resource(topic)) {
                Some(Ok(entries)) if !entries.is_empty() => {
                    let values = values_of(entries);
                    Ok(CopiedConfig::of(
                        values,
                        keys,
                        &source.settings,
                        has_schemas,
                    ))
                }
                Some(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    Err("the source does not grant DescribeConfigs".to_owned())
                }
                Some(Err(error)) => Err(format!(
                    "the configuration cannot be read: {}",
                    shown(error).up_to(200)
                )),
                _ => Err("the source reports no configuration".to_owned()),
            };
            configs.insert((*topic).to_owned(), config);
        }
    }
    Ok(configs)
}

/// Returns the replication factor of a new topic: the source's as far as there are brokers, and at
/// least this cluster's default.
pub(crate) fn replication_factor(
    node: &Node,
    image: &Image,
    source: &Source,
    topic: &SourceTopic,
) -> i16 {
    let config = EffectiveConfig::of_broker(image, &node.parts.tables, node.parts.broker);
    let possible = i16::try_from(topic.replication_factor.min(image.brokers.len())).unwrap_or(1);
    let factor = source.settings.replication_factor;
    factor.unwrap_or_else(|| possible.max(config.read(key!("default.replication.factor"))))
}
