//! Typed access to effective configuration values.
//!
//! Topic and group settings, the cleaner and broker startup all read their keys here. Invariants: a
//! key's only default is the one in its table. Reading never fails: values are validated when they
//! are set (`config_check`), and an unparsable one falls back to the default, so that a setting
//! cannot keep a log offline.

use std::str::FromStr;
use std::time::Duration;

use super::config_layers::{ConfigLayers, ConfigTables};
use super::image::Image;
use super::records::ResourceKind;
use milena_settings::config_key::{ConfigKey, ConfigType};
use milena_settings::keys::KeyName;
use milena_wire::model::BrokerId;

/// The effective configuration of a topic, group or broker, read by key name.
///
/// A name must be in the key table of that kind of resource.
pub struct EffectiveConfig<'a> {
    kind: ResourceKind,
    layers: ConfigLayers<'a>,
    tables: &'a ConfigTables,
}

impl<'a> EffectiveConfig<'a> {
    /// Returns the broker's static configuration, for keys that cannot change at run time.
    pub fn of_file(tables: &'a ConfigTables) -> EffectiveConfig<'a> {
        EffectiveConfig {
            kind: ResourceKind::Broker,
            layers: ConfigLayers::of_file(tables),
            tables,
        }
    }

    /// Returns the configuration of `broker`, including the dynamic values in `image`.
    pub fn of_broker(
        image: &'a Image,
        tables: &'a ConfigTables,
        broker: BrokerId,
    ) -> EffectiveConfig<'a> {
        EffectiveConfig {
            kind: ResourceKind::Broker,
            layers: ConfigLayers::of_broker(image, tables, broker),
            tables,
        }
    }

    /// Returns the configuration of a group on `broker`.
    pub fn of_group(
        image: &'a Image,
        tables: &'a ConfigTables,
        broker: BrokerId,
        group: &str,
    ) -> EffectiveConfig<'a> {
        let below = ConfigLayers::of_broker(image, tables, broker);
        let layers = match image.config(ResourceKind::Group, group) {
            Some(values) => below.with_topic_values(values),
            None => below,
        };
        EffectiveConfig {
            kind: ResourceKind::Group,
            layers,
            tables,
        }
    }

    /// Returns the configuration of the topic with these layers.
    pub fn of_topic(layers: &ConfigLayers<'a>, tables: &'a ConfigTables) -> EffectiveConfig<'a> {
        EffectiveConfig {
            kind: ResourceKind::Topic,
            layers: layers.clone(),
            tables,
        }
    }

    /// The value of a key that is never null.
    pub fn read<T: FromStr>(&self, name: KeyName) -> T {
        self.get(name)
            .expect("the keys that are read are in the tables, with defaults of their types")
    }

    /// The value of a nullable key.
    pub fn get<T: FromStr>(&self, name: KeyName) -> Option<T> {
        let (key, value) = self.value(name)?;
        let parse = |text: &str| match key.config_type {
            ConfigType::Boolean => text.trim().to_ascii_lowercase().parse().ok(),
            _ => text.trim().parse().ok(),
        };
        let value = value.as_deref().and_then(parse);
        value.or_else(|| key.default.and_then(parse))
    }

    /// A number whose negative values mean "no limit".
    pub fn limit(&self, name: KeyName) -> Option<i64> {
        Some(self.read(name)).filter(|limit| *limit >= 0)
    }

    /// A duration in milliseconds; negative values become zero.
    pub fn millis(&self, name: KeyName) -> Duration {
        Duration::from_millis(self.read::<i64>(name).try_into().unwrap_or(0))
    }

    /// The entries of a list.
    pub fn list(&self, name: KeyName) -> Vec<String> {
        let text: String = self.read(name);
        entries(&text).map(str::to_owned).collect()
    }

    fn value(&self, name: KeyName) -> Option<(&'static ConfigKey, Option<String>)> {
        let table = match self.kind {
            ResourceKind::Broker => {
                let key = self.tables.broker_key(&name)?;
                return Some((key, self.layers.broker_value(key).value));
            }
            ResourceKind::Topic => &self.tables.topic,
            ResourceKind::Group => &self.tables.group,
            ResourceKind::ClientMetrics => &self.tables.client_metrics,
        };
        let key = table.get(&name)?;
        Some((key, self.layers.topic_value(key).value))
    }
}

/// Splits a comma-separated list, trimming whitespace and skipping empty entries.
pub(super) fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigResource, MetadataRecord, TopicSettings};
    use milena_settings::config_key::ConfigTable;
    use milena_settings::key;
    use milena_settings::keys::{broker_table, group_table, topic_table};

    /// Returns a copy of the table in which every integer key has the default 7.
    fn with_sevens(table: &ConfigTable) -> ConfigTable {
        let seven = |key: &ConfigKey| match key.config_type {
            ConfigType::Int | ConfigType::Long => ConfigKey {
                default: Some("7"),
                ..*key
            },
            _ => *key,
        };
        let keys: Vec<ConfigKey> = table.iter().map(seven).collect();
        ConfigTable::new(&[keys.leak()])
    }

    fn image_with(kind: ResourceKind, values: &[(&str, &str)]) -> Image {
        let mut image = Image::default();
        for (key, value) in values {
            image.replay(&MetadataRecord::Config {
                resource: ConfigResource {
                    kind,
                    name: "a".to_owned(),
                },
                key: (*key).to_owned(),
                value: Some((*value).to_owned()),
            });
        }
        image
    }

    #[test]
    fn defaults_come_only_from_the_key_table() {
        let tables = ConfigTables {
            topic: with_sevens(&topic_table()).into(),
            broker: with_sevens(&broker_table()).into(),
            group: with_sevens(&group_table()).into(),
            ..ConfigTables::default()
        };
        // Validation would reject this value.
        let image = image_with(ResourceKind::Topic, &[("segment.bytes", "many")]);
        let topic = TopicSettings::resolve(&image, &tables, BrokerId(1), "a");
        assert_eq!((topic.segment_bytes, topic.max_message_bytes), (7, 7));
        assert_eq!(
            (topic.retention_ms, topic.retention_bytes),
            (Some(7), Some(7))
        );
        let timeout = "consumer.session.timeout.ms";
        let image = image_with(ResourceKind::Group, &[(timeout, "long")]);
        let group = EffectiveConfig::of_group(&image, &tables, BrokerId(1), "a");
        assert_eq!(
            group.millis(key!("consumer.session.timeout.ms")),
            Duration::from_millis(7)
        );
        let file = EffectiveConfig::of_file(&tables);
        assert_eq!(file.read::<u64>(key!("log.dir.failure.timeout.ms")), 7);
        assert_eq!(file.read::<usize>(key!("milena.groups.max")), 7);
    }

    #[test]
    fn group_values_override_the_brokers_file() {
        let own = ("consumer.session.timeout.ms", "50000");
        let image = image_with(ResourceKind::Group, &[own]);
        let set = ["session.timeout.ms", "heartbeat.interval.ms"]
            .map(|name| (format!("group.consumer.{name}"), "9000".to_owned()));
        let tables = ConfigTables {
            broker: broker_table().into(),
            group: group_table().into(),
            static_broker: crate::ConfigValues::from(set).into(),
            ..ConfigTables::default()
        };
        let group = EffectiveConfig::of_group(&image, &tables, BrokerId(1), "a");
        assert_eq!(
            group.read::<i32>(key!("consumer.session.timeout.ms")),
            50_000
        );
        assert_eq!(
            group.read::<i32>(key!("consumer.heartbeat.interval.ms")),
            9_000
        );
    }
}
