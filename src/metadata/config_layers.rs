//! Resolves the effective value of a configuration key and its source.
//!
//! In order of precedence: the topic's value, this broker's dynamic value, the cluster-wide dynamic
//! default, the broker's file, and the key's default (Kafka's `ConfigHelper` and
//! `DynamicBrokerConfig`). Used by [`TopicSettings`](super::TopicSettings), the controller and
//! DescribeConfigs. Invariant: every reader resolves values here, so the described value is the one
//! in effect.

use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use super::image::{ConfigValues, Image};
use super::records::ResourceKind;
use milena_settings::config_key::{ConfigKey, ConfigTable};
use milena_wire::model::BrokerId;

/// The source of a value (`DescribeConfigsResponse.ConfigSource`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ConfigSource {
    /// Set on the topic.
    DynamicTopic,
    /// Set on this broker at run time.
    DynamicBroker,
    /// Set on all brokers at run time.
    DynamicDefaultBroker,
    /// From the broker's file or command line.
    StaticBroker,
    /// The key's default.
    Default,
    /// Set on a client-metrics subscription.
    ClientMetrics,
    /// Set on a group.
    Group,
}

impl ConfigTables {
    /// Returns the broker key with this name, including dynamic-only keys.
    pub fn broker_key(&self, name: &str) -> Option<&'static ConfigKey> {
        let dynamic_only = || self.broker_dynamic_only.get(name);
        self.broker.get(name).or_else(dynamic_only)
    }
}

impl ConfigSource {
    /// Returns the encoding used by DescribeConfigs and CreateTopics.
    pub const fn wire(self) -> i8 {
        match self {
            ConfigSource::DynamicTopic => 1,
            ConfigSource::DynamicBroker => 2,
            ConfigSource::DynamicDefaultBroker => 3,
            ConfigSource::StaticBroker => 4,
            ConfigSource::Default => 5,
            ConfigSource::ClientMetrics => 7,
            ConfigSource::Group => 8,
        }
    }
}

/// The values from the broker's file and command line. Clones share the values, so a reload is
/// visible to all of them.
#[derive(Clone, Default)]
pub struct FileValues(Arc<ArcSwap<ConfigValues>>);

impl FileValues {
    pub fn load(&self) -> Arc<ConfigValues> {
        self.0.load_full()
    }

    pub fn replace(&self, values: ConfigValues) {
        self.0.store(Arc::new(values));
    }
}

/// Prints only the keys, because some values are passwords.
impl std::fmt::Debug for FileValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.load().keys()).finish()
    }
}

impl From<ConfigValues> for FileValues {
    fn from(values: ConfigValues) -> FileValues {
        FileValues(Arc::new(ArcSwap::from_pointee(values)))
    }
}

/// The key definitions for each kind of resource, and the broker's static values.
#[derive(Debug, Clone, Default)]
pub struct ConfigTables {
    pub topic: Arc<ConfigTable>,
    pub broker: Arc<ConfigTable>,
    /// Broker keys that can only be set dynamically, and are described only when set.
    pub broker_dynamic_only: Arc<ConfigTable>,
    pub group: Arc<ConfigTable>,
    pub client_metrics: Arc<ConfigTable>,
    pub static_broker: FileValues,
}

/// The value of a key in one layer, whether or not it is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name under which the value is set: the topic key, the broker key or an alias of that.
    pub name: &'static str,
    /// The value as written, in the unit of `name`.
    pub value: String,
    pub source: ConfigSource,
}

/// The effective value of a key, together with the values that it overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The value in the unit of the requested key; `None` is Kafka's null.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// All values in order of precedence; the first one is in effect.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The configuration layers that apply to one topic on one broker, in order of precedence.
#[derive(Debug, Clone)]
pub struct ConfigLayers<'a> {
    tables: &'a ConfigTables,
    topic: Option<&'a ConfigValues>,
    broker: Option<&'a ConfigValues>,
    all_brokers: Option<&'a ConfigValues>,
    file: Arc<ConfigValues>,
}

impl<'a> ConfigLayers<'a> {
    /// Returns the layers that consist of the broker's file only.
    pub fn of_file(tables: &'a ConfigTables) -> ConfigLayers<'a> {
        ConfigLayers {
            tables,
            topic: None,
            broker: None,
            all_brokers: None,
            file: tables.static_broker.load(),
        }
    }

    /// Returns the broker-level layers of `broker`.
    pub fn of_broker(
        image: &'a Image,
        tables: &'a ConfigTables,
        broker: BrokerId,
    ) -> ConfigLayers<'a> {
        let values = |name: &str| {
            image
                .config(ResourceKind::Broker, name)
                .map(|values| &**values)
        };
        ConfigLayers {
            tables,
            topic: None,
            broker: values(&broker.to_string()),
            all_brokers: values(""),
            file: tables.static_broker.load(),
        }
    }

    /// Returns the layers of `topic` on `broker`.
    pub fn of_topic(
        image: &'a Image,
        tables: &'a ConfigTables,
        broker: BrokerId,
        topic: &str,
    ) -> ConfigLayers<'a> {
        let mut layers = ConfigLayers::of_broker(image, tables, broker);
        layers.topic = image
            .config(ResourceKind::Topic, topic)
            .map(|values| &**values);
        layers
    }

    /// Replaces the topic's values, for example with those of a request that is being validated.
    pub fn with_topic_values(mut self, values: &'a ConfigValues) -> ConfigLayers<'a> {
        self.topic = Some(values);
        self
    }

    /// Replaces this broker's dynamic values.
    pub fn with_broker_values(mut self, values: &'a ConfigValues) -> ConfigLayers<'a> {
        self.broker = Some(values);
        self
    }

    /// Replaces the cluster-wide dynamic defaults.
    pub fn with_values_of_all_brokers(mut self, values: &'a ConfigValues) -> ConfigLayers<'a> {
        self.all_brokers = Some(values);
        self
    }

    /// The effective value of a topic key.
    pub fn topic_value(&self, key: &'static ConfigKey) -> EffectiveValue {
        let mut found = Synonyms::default();
        if let Some(value) = self.topic.and_then(|values| values.get(key.name)) {
            found.add(key.name, value, ConfigSource::DynamicTopic, 1);
        }
        let broker_key = key
            .broker_synonym
            .and_then(|name| self.tables.broker.get(name));
        if let Some(broker_key) = broker_key {
            self.add_broker_values(broker_key, &mut found);
        }
        found.into_effective(key.default)
    }

    /// The topic keys to describe. Internal keys are left out unless the topic sets them, as in
    /// Kafka, and so are Confluent's and Milena's own.
    pub fn described_topic_keys(&self) -> impl Iterator<Item = &'static ConfigKey> {
        self.tables.topic.iter().filter(|key| {
            let is_set = self
                .topic
                .is_some_and(|values| values.contains_key(key.name));
            let prefixes = [
                "internal.",
                "confluent.",
                "milena.deleted.",
                "milena.deletion.",
                "milena.share.",
                "milena.table.",
            ];
            is_set || !prefixes.iter().any(|it| key.name.starts_with(it))
        })
    }

    /// Returns the broker values set under exactly this name, in order of precedence. For names
    /// that are in no key table.
    pub fn values_named(&self, name: &str) -> Vec<(String, ConfigSource)> {
        self.broker_layers()
            .filter_map(|(values, source)| Some((values.get(name)?.clone(), source)))
            .collect()
    }

    /// The effective value of a broker key.
    pub fn broker_value(&self, key: &'static ConfigKey) -> EffectiveValue {
        let mut found = Synonyms::default();
        self.add_broker_values(key, &mut found);
        found.into_effective(key.default)
    }

    /// Adds the values of the key and of its aliases, layer by layer.
    fn add_broker_values(&self, key: &'static ConfigKey, found: &mut Synonyms) {
        for (values, source) in self.broker_layers() {
            for (name, units) in names(key) {
                if let Some(value) = values.get(name) {
                    found.add(name, value, source, units);
                }
            }
        }
        for (name, units) in names(key) {
            let default = self.tables.broker.get(name).and_then(|key| key.default);
            if let Some(default) = default {
                found.add(name, default, ConfigSource::Default, units);
            }
        }
    }

    fn broker_layers(&self) -> impl Iterator<Item = (&ConfigValues, ConfigSource)> {
        [
            (self.broker, ConfigSource::DynamicBroker),
            (self.all_brokers, ConfigSource::DynamicDefaultBroker),
            (Some(&*self.file), ConfigSource::StaticBroker),
        ]
        .into_iter()
        .filter_map(|(values, source)| Some((values?, source)))
    }
}

/// Returns a broker key's name and aliases in order of precedence, each with its unit factor.
fn names(key: &'static ConfigKey) -> impl Iterator<Item = (&'static str, i64)> {
    std::iter::once((key.name, 1)).chain(key.aliases.iter().copied())
}

/// The synonyms collected so far, and the first one's value in the unit of the requested key.
#[derive(Default)]
struct Synonyms {
    synonyms: Vec<ConfigSynonym>,
    value: Option<String>,
}

impl Synonyms {
    fn add(&mut self, name: &'static str, value: &str, source: ConfigSource, units: i64) {
        if self.synonyms.is_empty() {
            self.value = Some(in_units(value, units));
        }
        self.synonyms.push(ConfigSynonym {
            name,
            value: value.to_owned(),
            source,
        });
    }

    fn into_effective(self, default: Option<&str>) -> EffectiveValue {
        EffectiveValue {
            source: self
                .synonyms
                .first()
                .map_or(ConfigSource::Default, |first| first.source),
            value: self.value.or_else(|| default.map(str::to_owned)),
            synonyms: self.synonyms,
        }
    }
}

/// Converts the value of an alias to the unit of its key. A negative value means "no limit" in
/// every unit.
pub fn in_units(value: &str, units: i64) -> String {
    match value.trim().parse::<i64>() {
        Ok(number) if units != 1 && number < 0 => "-1".to_owned(),
        Ok(number) if units != 1 => number.saturating_mul(units).to_string(),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests;
