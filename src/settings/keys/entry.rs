//! A small builder for the entries of the key tables, and deviation texts that several keys share.
//!
//! Everything is `const`, so the tables are static data. A deviation that starts with "Without
//! effect" moves its key to the last table of `config/reference.md`.

use crate::config_key::{Allowed, ConfigKey, ConfigType, UpdateMode};

/// For keys that Kafka does not have.
pub(super) const MILENA_SPECIFIC: &str = "Specific to Milena.";
/// For keys that name a plug-in class.
pub(super) const NO_CLASSES: &str = "Java classes cannot be loaded; leave this key unset.";
/// For unsupported OAUTHBEARER login keys.
pub(super) const NO_OAUTH: &str = "Without effect: nodes request tokens with a client secret only, with fixed timeouts, and refresh them after 80% of their lifetime.";
/// For the limit on the decompressed size of a record.
pub(super) const PRODUCED_ONLY: &str = "Applies only to produce requests. Stored records above a \
    lowered limit can still be read and compacted; in Kafka both fail.";
/// For replication keys.
pub(super) const SEVERAL_NODES: &str = "Applies only to multi-node clusters.";
/// For keys that size Kafka's thread pools.
pub(super) const NO_POOL: &str = "Without effect: work runs on `milena.data.threads` event loops and \
    `milena.disk.threads.per.log.dir` disk threads.";
/// For keys of request purgatories.
pub(super) const NO_PURGATORY: &str =
    "Without effect: a delayed request is released as soon as it completes.";

const fn key(
    name: &'static str,
    config_type: ConfigType,
    default: Option<&'static str>,
) -> ConfigKey {
    ConfigKey {
        name,
        config_type,
        default,
        allowed: Allowed::Any,
        update_mode: UpdateMode::ReadOnly,
        broker_synonym: None,
        aliases: &[],
        documentation: "",
        deviation: None,
    }
}

/// A key of any type whose default is null.
pub(super) const fn unset(name: &'static str, config_type: ConfigType) -> ConfigKey {
    key(name, config_type, None)
}
pub(super) const fn boolean(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::Boolean, Some(default))
}
pub(super) const fn string(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::String, Some(default))
}
pub(super) const fn int(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::Int, Some(default))
}
pub(super) const fn short(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::Short, Some(default))
}
pub(super) const fn long(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::Long, Some(default))
}
pub(super) const fn double(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::Double, Some(default))
}
pub(super) const fn list(name: &'static str, default: &'static str) -> ConfigKey {
    key(name, ConfigType::List, Some(default))
}
/// A key that names a plug-in class. It must stay unset.
pub(super) const fn class(name: &'static str) -> ConfigKey {
    key(name, ConfigType::Class, None).only("", NO_CLASSES)
}
/// A sensitive key whose default is null.
pub(super) const fn password(name: &'static str) -> ConfigKey {
    key(name, ConfigType::Password, None)
}

impl ConfigKey {
    /// Allows integers from `least` to the maximum of the key's type.
    pub(super) const fn at_least(self, least: i64) -> ConfigKey {
        let most = match self.config_type {
            ConfigType::Short => i16::MAX as i64,
            ConfigType::Int => i32::MAX as i64,
            _ => i64::MAX,
        };
        self.between(least, most)
    }
    /// Allows integers in an inclusive range.
    pub(super) const fn between(mut self, least: i64, most: i64) -> ConfigKey {
        self.allowed = Allowed::Between(least, most);
        self
    }
    /// Allows floating-point values in an inclusive range.
    pub(super) const fn fraction(mut self, least: f64, most: f64) -> ConfigKey {
        self.allowed = Allowed::Fraction(least, most);
        self
    }
    /// Allows one of these strings.
    pub(super) const fn one_of(mut self, texts: &'static [&'static str]) -> ConfigKey {
        self.allowed = Allowed::OneOf(texts);
        self
    }
    /// Allows a list of these strings.
    pub(super) const fn list_of(mut self, texts: &'static [&'static str]) -> ConfigKey {
        self.allowed = Allowed::ListOf(texts);
        self
    }
    /// Requires a list with at least one entry.
    pub(super) const fn not_empty(mut self) -> ConfigKey {
        self.allowed = Allowed::NotEmpty;
        self
    }
    /// Allows only `value`. `why` is both the error message and the deviation.
    pub(super) const fn only(mut self, value: &'static str, why: &'static str) -> ConfigKey {
        self.allowed = Allowed::Only(value, why);
        self.deviation = Some(why);
        self
    }
    /// Makes the key dynamic for a single broker.
    pub(super) const fn per_broker(mut self) -> ConfigKey {
        self.update_mode = UpdateMode::PerBroker;
        self
    }
    /// Makes the key dynamic for a single broker or as a cluster-wide default.
    pub(super) const fn cluster_wide(mut self) -> ConfigKey {
        self.update_mode = UpdateMode::ClusterWide;
        self
    }
    /// Marks a key that is dynamic in Kafka but static in Milena.
    pub(super) const fn at_start_here(mut self) -> ConfigKey {
        self.update_mode = UpdateMode::AtStartHere;
        self
    }
    /// Makes the key dynamic for a single listener.
    pub(super) const fn per_listener(mut self) -> ConfigKey {
        self.update_mode = UpdateMode::PerListener;
        self
    }
    /// Sets the broker key that provides the default of a topic or group key.
    pub(super) const fn synonym(mut self, broker_key: &'static str) -> ConfigKey {
        self.broker_synonym = Some(broker_key);
        self
    }
    /// Sets alternative names in order of precedence, each with its factor to this key's unit.
    pub(super) const fn aliases(mut self, names: &'static [(&'static str, i64)]) -> ConfigKey {
        self.aliases = names;
        self
    }
    /// Sets the description for DescribeConfigs and `config/reference.md`.
    pub(super) const fn doc(mut self, text: &'static str) -> ConfigKey {
        self.documentation = text;
        self
    }
    /// Records how the key differs from Kafka 4.4.
    pub(super) const fn deviates(mut self, text: &'static str) -> ConfigKey {
        self.deviation = Some(text);
        self
    }
}
