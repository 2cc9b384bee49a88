//! The static configuration values, with their sources and the defaults of their keys.
//!
//! Built by `config::server_config`. DescribeConfigs and `metadata` use [`StaticValues::explicit`].
//! Invariant: every value has been validated against its key.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::error::ConfigError;
use super::memory_budget::MemoryBudget;
use milena_metadata::FileValues;
use milena_metadata::config_layers::in_units;
use milena_security::redaction::redact_url;
use milena_settings::config_key::{ConfigKey, ConfigTable, ConfigType};
use milena_settings::keys::KeyName;
use milena_wire::CollectTree as _;

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// A file name and line number. With line 0, the name is that of an environment variable.
    File(String, usize),
    /// The command line or the embedding program.
    Override,
    /// Derived from the named key or variable.
    Derived(&'static str),
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Place::File(variable, 0) => f.write_str(variable),
            Place::File(file, line) => write!(f, "{file}, line {line}"),
            Place::Override => f.write_str("override"),
            Place::Derived(key) => write!(f, "from {key}"),
        }
    }
}

/// An explicitly set value. `Debug` hides it, because it may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct StaticValue {
    /// The value, trimmed.
    pub text: String,
    /// The source of the value.
    pub place: Place,
}

impl std::fmt::Debug for StaticValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "[hidden] ({})", self.place)
    }
}

/// The static broker configuration: explicit values on top of the key table's defaults.
#[derive(Debug, Clone)]
pub struct StaticValues {
    table: Arc<ConfigTable>,
    /// Whether the HTTP servers listen without an explicit address, as in a standalone process.
    pub(super) has_default_http_ports: bool,
    /// The memory budget, once the configuration has been validated.
    pub(super) memory: MemoryBudget,
    set: BTreeMap<&'static str, StaticValue>,
    /// The lazily created result of [`StaticValues::shared`].
    shared: OnceLock<FileValues>,
    /// Per-listener values, by their full names in lower case.
    pub(super) of_listeners: BTreeMap<String, StaticValue>,
}

impl StaticValues {
    pub(super) fn new(table: Arc<ConfigTable>) -> StaticValues {
        StaticValues {
            table,
            has_default_http_ports: false,
            memory: MemoryBudget::UNKNOWN,
            set: BTreeMap::new(),
            shared: OnceLock::new(),
            of_listeners: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, key: &'static ConfigKey, text: String, place: Place) {
        self.set.insert(key.name, StaticValue { text, place });
    }

    /// The table these values belong to.
    pub fn table(&self) -> &Arc<ConfigTable> {
        &self.table
    }

    /// Returns all explicitly set values by key: Kafka's static broker configuration.
    pub fn explicit(&self) -> BTreeMap<String, String> {
        let general = self
            .set
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.text.clone()));
        let of_listeners = self
            .of_listeners
            .iter()
            .map(|(name, value)| (name.clone(), value.text.clone()));
        general.chain(of_listeners).collect_tree()
    }

    /// Returns a shared handle to the explicit values, which a running broker can reload.
    pub(super) fn shared(&self) -> FileValues {
        self.shared.get_or_init(|| self.explicit().into()).clone()
    }

    /// Returns the explicitly set value of a key, ignoring aliases and defaults.
    pub fn get_set(&self, name: &str) -> Option<&StaticValue> {
        self.set.get(name)
    }

    /// Returns the effective value in the key's unit: the first explicit value of the key and its
    /// aliases, or else their first default. `None` is Kafka's null.
    pub fn text(&self, name: &str) -> Option<String> {
        let key = self.table.get(name)?;
        let names = || std::iter::once((key.name, 1)).chain(key.aliases.iter().copied());
        let set = names().find_map(|(name, units)| {
            let value = self.set.get(name)?;
            Some(in_units(&value.text, units))
        });
        let default = || {
            names().find_map(|(name, units)| {
                let text = self.table.get(name)?.default?;
                Some(in_units(text, units))
            })
        };
        set.or_else(default)
    }

    /// Returns the value for display: secrets are hidden, and null is `null`.
    pub fn shown(&self, key: &ConfigKey) -> String {
        match self.text(key.name) {
            None => "null".to_owned(),
            Some(_) if key.config_type == ConfigType::Password => "[hidden]".to_owned(),
            Some(text) if key.name.ends_with(".url") => redact_url(&text),
            Some(text) => text,
        }
    }

    /// Returns `key = value` for every key, in order of name.
    pub fn listing(&self) -> impl Iterator<Item = String> + '_ {
        self.table
            .iter()
            .map(|key| format!("{} = {}", key.name, self.shown(key)))
    }

    /// Returns the entries of a list, trimmed and without empty ones.
    pub(super) fn list(&self, name: KeyName) -> Vec<String> {
        let text = self.text(&name).unwrap_or_default();
        text.split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// Parses an integer value.
    pub(super) fn number<T: TryFrom<i64>>(&self, name: KeyName) -> Result<T, ConfigError> {
        let text = self.text(&name).unwrap_or_default();
        text.trim()
            .parse::<i64>()
            .ok()
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| self.invalid(&name, &text, "an integer in the valid range"))
    }

    /// Parses an integer limit, where a negative value means no limit.
    pub(super) fn limit<T: TryFrom<i64>>(&self, name: KeyName) -> Result<Option<T>, ConfigError> {
        match self.number::<i64>(name)? {
            number if number < 0 => Ok(None),
            _ => self.number(name).map(Some),
        }
    }

    /// Parses a boolean value.
    pub(super) fn boolean(&self, name: KeyName) -> Result<bool, ConfigError> {
        let text = self.text(&name).unwrap_or_default();
        match text.trim().to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(self.invalid(&name, &text, "true or false")),
        }
    }

    /// Returns `key=value` for an error message.
    pub(super) fn named(&self, name: &str) -> String {
        format!("{name}={}", self.text(name).unwrap_or_default())
    }

    fn invalid(&self, name: &str, text: &str, wanted: &str) -> ConfigError {
        let place = self.set.get(name).map(|value| value.place.to_string());
        ConfigError::Value {
            place: place.unwrap_or_else(|| "default".to_owned()),
            problem: format!("{name}={text} is not {wanted}; correct or remove it"),
        }
    }
}
