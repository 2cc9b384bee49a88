//! The definition of a configuration key: name, type, default, bounds, update mode and
//! documentation. Modelled on Kafka's `ConfigDef`.
//!
//! The key tables are in `keys`. The controller and the request handlers receive them as
//! [`ConfigTable`]s.

use std::collections::BTreeMap;

/// The type of a value, as DescribeConfigs reports it (`DescribeConfigsResponse.ConfigType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// A string.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list of strings.
    List,
    /// A Java class name. Only a few, which have built-in equivalents, are accepted.
    Class,
    /// A sensitive value, which is never logged or returned by DescribeConfigs.
    Password,
}

impl ConfigType {
    /// Returns the type's id in DescribeConfigs v3 and later.
    pub const fn wire(self) -> i8 {
        match self {
            ConfigType::Boolean => 1,
            ConfigType::String => 2,
            ConfigType::Int => 3,
            ConfigType::Short => 4,
            ConfigType::Long => 5,
            ConfigType::Double => 6,
            ConfigType::List => 7,
            ConfigType::Class => 8,
            ConfigType::Password => 9,
        }
    }
}

/// The constraint on a key's values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Allowed {
    /// Every value of the type.
    Any,
    /// Integers in an inclusive range.
    Between(i64, i64),
    /// Floating-point values in an inclusive range.
    Fraction(f64, f64),
    /// Exactly one of these strings.
    OneOf(&'static [&'static str]),
    /// A list whose every entry is one of these.
    ListOf(&'static [&'static str]),
    /// A list that must not be empty.
    NotEmpty,
    /// The only supported value, and the reason why any other is rejected.
    Only(&'static str, &'static str),
}

/// Whether a broker key changes without a restart (Kafka's `DynamicBrokerConfig`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Static: read from the file at startup.
    ReadOnly,
    /// Dynamic in Kafka but static in Milena. A dynamic change is rejected rather than ignored.
    AtStartHere,
    /// Dynamic as `listener.name.NAME.KEY`. Without the prefix, the key is static.
    PerListener,
    /// Dynamic for one broker.
    PerBroker,
    /// Dynamic for one broker or as a cluster-wide default.
    ClusterWide,
}

impl UpdateMode {
    /// Whether the key is static when it has no listener prefix.
    pub const fn is_fixed(self) -> bool {
        matches!(
            self,
            UpdateMode::ReadOnly | UpdateMode::AtStartHere | UpdateMode::PerListener
        )
    }
}

/// The definition of one configuration key.
#[derive(Debug, Clone, Copy)]
pub struct ConfigKey {
    /// The key's name, such as `log.retention.ms`.
    pub name: &'static str,
    /// The type of its values.
    pub config_type: ConfigType,
    /// The default; `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// Which values are allowed.
    pub allowed: Allowed,
    /// Whether and at which scope the key is dynamic.
    pub update_mode: UpdateMode,
    /// For a topic or group key: the broker key that provides its default.
    pub broker_synonym: Option<&'static str>,
    /// For a broker key: alternative names in order of precedence (`log.retention.minutes` before
    /// `log.retention.hours`), each with the factor that converts its unit to this key's.
    pub aliases: &'static [(&'static str, i64)],
    /// The description for DescribeConfigs and the configuration reference.
    pub documentation: &'static str,
    /// How the key differs from Kafka 4.4, if it does.
    pub deviation: Option<&'static str>,
}

/// An invalid value for a key. The message names the key, the value and the valid values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfigValue(pub String);

/// A set of key definitions, indexed and ordered by name.
#[derive(Debug, Clone, Default)]
pub struct ConfigTable {
    keys: BTreeMap<&'static str, &'static ConfigKey>,
}

impl ConfigTable {
    /// Joins slices of keys into one table.
    pub fn new(parts: &[&'static [ConfigKey]]) -> ConfigTable {
        let keys = parts
            .iter()
            .flat_map(|part| part.iter())
            .map(|key| (key.name, key))
            .collect();
        ConfigTable { keys }
    }

    /// Looks up a key by name.
    pub fn get(&self, name: &str) -> Option<&'static ConfigKey> {
        self.keys.get(name).copied()
    }

    /// Iterates over the keys in order of name.
    pub fn iter(&self) -> impl Iterator<Item = &'static ConfigKey> + '_ {
        self.keys.values().copied()
    }
}
