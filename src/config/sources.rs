//! Merges the file, environment variables and overrides, and validates each value against its key.
//!
//! Called by `server_config`. Invariant: no setting is ignored silently, and an invalid value is an
//! error that names its source.

use std::sync::Arc;

use super::addresses::{Address, named_addresses};
use super::error::ConfigError;
use super::notice::Notice;
use super::unknown_keys::{explain, is_invisible, visible};
use super::values::{Place, StaticValues};
use super::variables::Variable;
use super::{keys, properties};
use milena_metadata::config_check::check_value;
use milena_security::sasl::JaasFile;
use milena_settings::ProviderReference;
use milena_settings::config_key::{Allowed, ConfigKey, ConfigType};
use milena_settings::key;
use milena_settings::properties::is_safe_to_show;
use milena_settings::properties::providers::{CONFIG_PROVIDERS, Providers};

/// The unparsed inputs of a configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sources<'a> {
    /// The name and the bytes of a `.properties` file.
    pub file: Option<(&'a str, &'a [u8])>,
    /// Keys and values that take precedence over the file. Later pairs override earlier ones.
    pub overrides: &'a [(String, String)],
    /// The host name to advertise for listeners that bind all interfaces.
    pub host_name: &'a str,
}

/// The settings that a broker takes from the environment of its process.
#[derive(Default)]
#[doc(hidden)]
pub struct ProcessSettings<'a> {
    /// Variables that take precedence over the file.
    #[doc(hidden)]
    pub variables: &'a [Variable],
    /// The defaults of a container image, which have the lowest precedence.
    #[doc(hidden)]
    pub defaults: &'a [Variable],
    /// The JAAS file that `KAFKA_OPTS` names, or the reason why it cannot be loaded.
    #[doc(hidden)]
    pub jaas_file: Option<Result<JaasFile, String>>,
}

/// One key and value of a source, before validation.
struct Entry<'a> {
    name: &'a str,
    value: &'a str,
    place: Place,
}

impl Entry<'_> {
    fn of_variable(variable: &Variable) -> Entry<'_> {
        Entry {
            name: &variable.key,
            value: variable.value.trim(),
            place: Place::File(variable.name.clone(), 0),
        }
    }
}

/// Returns the merged values, with later sources overriding earlier ones, and any notices.
pub(super) fn read(
    sources: Sources<'_>,
    process: &ProcessSettings<'_>,
) -> Result<(StaticValues, Vec<Notice>), ConfigError> {
    let mut notices = Vec::new();
    let (file, bytes) = sources.file.unwrap_or_default();
    let properties = properties::parse(file, bytes)?;
    if sources.file.is_some() && properties.is_empty() {
        let message = format!("{file} sets no key, so all defaults apply");
        notices.push(Notice::Warned(message));
    }
    let of_file = properties.iter().map(|property| Entry {
        name: &property.name,
        value: &property.value,
        place: Place::File(file.to_owned(), property.line),
    });
    let mut variables: Vec<&Variable> = process.variables.iter().collect();
    // Bitnami's `KAFKA_CFG_` form takes precedence over the plain one.
    variables.sort_by_key(|variable| variable.name.starts_with("KAFKA_CFG_"));
    let overrides = sources.overrides.iter().map(|(name, value)| Entry {
        name,
        value: value.trim(),
        place: Place::Override,
    });
    let entries: Vec<Entry<'_>> = of_file
        .chain(variables.into_iter().map(Entry::of_variable))
        .chain(overrides)
        .collect();
    let last = |name: &str| entries.iter().rfind(|entry| entry.name == name);
    let providers = Providers::new(|name| Some(last(name)?.value));
    providers
        .validate()
        .map_err(|error| ConfigError::combination(format!("{CONFIG_PROVIDERS}: {error}")))?;
    let mut reader = Reader {
        values: StaticValues::new(Arc::new(keys::broker_table())),
        notices,
        providers,
    };
    for entry in &entries {
        // As in Kafka, a reference need not resolve if a later source replaces its value.
        let is_replaced = last(entry.name).is_some_and(|last| !std::ptr::eq(last, entry));
        if !is_replaced || ProviderReference::find(entry.value).is_none() {
            reader.take(entry)?;
        }
    }
    let default_listener = process.defaults.iter().find(|one| one.key == LISTENERS);
    let default_name = default_listener.and_then(|one| Some(one.value.split_once("://")?.0));
    // The default listener keeps its port, so that `-p 19092:9092` works with an advertised port of 19092.
    let needs_listeners = named_addresses(&reader.values, key!(ADVERTISED))
        .unwrap_or_default()
        .iter()
        .any(|(name, _)| Some(name.as_str()) != default_name);
    let is_container =
        default_listener.is_some() || process.variables.iter().any(|one| one.key == ADVERTISED);
    if is_container && needs_listeners {
        reader.bind_advertised_ports();
    }
    reader.take_defaults(process.defaults)?;
    Ok((reader.values, reader.notices))
}

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// Keys that decide whether clients must authenticate. A variable that changes the file's value causes a warning.
const ACCESS_KEYS: [&str; 2] = [LISTENERS, "listener.security.protocol.map"];

struct Reader {
    values: StaticValues,
    notices: Vec<Notice>,
    providers: Providers,
}

impl Reader {
    /// Applies the defaults of the keys that are not set under any of their names.
    fn take_defaults(&mut self, defaults: &[Variable]) -> Result<(), ConfigError> {
        let is_set = |name: &str| self.values.get_set(name).is_some();
        let applies = |default: &Variable| match default.key.as_str() {
            ADVERTISED => {
                !is_set(ADVERTISED) && (!is_set(LISTENERS) || self.needs_address(&default.value))
            }
            name => {
                let key = self.values.table().get(name);
                let aliases = key.map_or(&[][..], |key| key.aliases);
                !is_set(name) && !aliases.iter().any(|(alias, _)| is_set(alias))
            }
        };
        let applicable: Vec<_> = defaults.iter().filter(|one| applies(one)).collect();
        applicable
            .into_iter()
            .try_for_each(|default| self.take(&Entry::of_variable(default)))
    }

    /// Returns whether `listeners` has the name and port of `advertised` on every address. Any other listener advertises its
    /// own host, as in Kafka.
    fn needs_address(&self, advertised: &str) -> bool {
        let Some((name, address)) = advertised.split_once("://") else {
            return false;
        };
        let port = Address::read(address).map(|address| address.port);
        let listeners = named_addresses(&self.values, key!(LISTENERS)).unwrap_or_default();
        listeners.iter().any(|(listener, bound)| {
            bound.is_wildcard() && listener == name && Some(bound.port) == port
        })
    }

    /// Applies one entry. An unknown key is a warning, and an invalid value is an error.
    fn take(&mut self, entry: &Entry<'_>) -> Result<(), ConfigError> {
        let place = entry.place.clone();
        let written = entry.name.trim_ascii();
        let name = written.trim_matches(is_invisible);
        let of_listener = self.values.key_of_listener(name);
        let known = of_listener.or_else(|| self.values.table().get(name));
        let Some(key) = known else {
            if !self.providers.reads(name) {
                let is_variable = matches!(place, Place::File(_, 0));
                let may_show = is_variable || is_safe_to_show(name, entry.value);
                self.warn(&place, &explain(written, may_show, self.values.table()));
            }
            return Ok(());
        };
        if name != written {
            let written = visible(written);
            self.warn(
                &place,
                &format!("{written} is read as {name}; remove the invisible character"),
            );
        }
        let value = self.resolve(key, entry)?;
        if let Some(advice) = accidental_content(key, entry.value) {
            self.warn(
                &place,
                &format!("{name} is used exactly as written; {advice}"),
            );
        }
        if let Some(earlier) = self.values.get_set(name) {
            let is_reported = match (&earlier.place, &place) {
                (_, Place::File(_, 1..)) => true,
                (Place::File(_, 1..), Place::File(_, 0)) => {
                    ACCESS_KEYS.contains(&name) && earlier.text != value
                }
                _ => false,
            };
            if is_reported {
                let earlier = earlier.place.to_string();
                self.warn(
                    &place,
                    &format!("{name} is set again; this value overrides the one from {earlier}"),
                );
            }
        }
        // Other modules compare with lower-case `true` and `false`, as Kafka displays them.
        let text = match key.config_type {
            ConfigType::Boolean => value.to_ascii_lowercase(),
            _ => value,
        };
        match of_listener {
            Some(_) => self.values.set_of_listener(name, text, place),
            None => self.values.set(key, text, place),
        }
        Ok(())
    }

    /// Returns the value of an entry with its provider references replaced, if the key allows that value.
    fn resolve(&self, key: &ConfigKey, entry: &Entry<'_>) -> Result<String, ConfigError> {
        let error = |problem| ConfigError::Value {
            place: entry.place.to_string(),
            problem,
        };
        let name = key.name;
        let value = self
            .providers
            .resolve(entry.value)
            .map_err(|problem| error(format!("{name}: {problem}")))?;
        // The values of other keys appear in the log and in DescribeConfigs.
        if key.config_type != ConfigType::Password && value.contains("PRIVATE KEY-----") {
            return Err(error(format!(
                "the value of {name} ([hidden]) contains a private key; put the key in ssl.keystore.key, or the path of its file in ssl.keystore.location"
            )));
        }
        match check_value(key, &value) {
            Ok(()) => Ok(value.trim().to_owned()),
            Err(_) if value != entry.value => Err(error(format!(
                "the config provider returned an invalid value for {name}; config/reference.md lists the valid ones"
            ))),
            Err(problem) => {
                let remedy = accidental_content(key, &value)
                    .map_or_else(String::new, |advice| format!("; {advice}"));
                Err(error(without_secret(key, &problem.to_string()) + &remedy))
            }
        }
    }

    fn warn(&mut self, place: &Place, message: &str) {
        self.notices
            .push(Notice::Warned(format!("{place}: {message}")));
    }

    /// If `listeners` is not set, binds the advertised ports on all interfaces, as Kafka's
    /// container images do. The container's port mapping then controls access.
    fn bind_advertised_ports(&mut self) {
        let table = Arc::clone(self.values.table());
        let (Some(key), None) = (
            table.get("listeners"),
            self.values.get_set(&key!("listeners")),
        ) else {
            return;
        };
        // An invalid address is reported when the listeners are validated.
        let Ok(advertised) = named_addresses(&self.values, key!(ADVERTISED)) else {
            return;
        };
        let everywhere =
            |(name, address): &(String, Address)| format!("{name}://0.0.0.0:{}", address.port);
        let listeners: Vec<String> = advertised.iter().map(everywhere).collect();
        let place = Place::Derived(ADVERTISED);
        self.values.set(key, listeners.join(","), place);
    }
}

/// Detects content that is probably in a value by accident, and returns advice about it.
fn accidental_content(key: &ConfigKey, value: &str) -> Option<&'static str> {
    let is_secret = key.config_type == ConfigType::Password;
    if is_secret && value.contains("${") && ProviderReference::find(value).is_none() {
        return Some("${NAME} is not expanded; use a config provider, as in ${env:NAME}");
    }
    // PEM blocks and JAAS entries span lines.
    let is_layout = |character| is_secret && matches!(character, '\n' | '\r' | '\t');
    if value
        .chars()
        .any(|character| is_invisible(character) && !is_layout(character))
    {
        return Some(
            "the value contains an invisible character, so retype it and save the file as UTF-8",
        );
    }
    let quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    if quoted('"') || quoted('\'') {
        return Some("the quotes are part of the value, so remove them");
    }
    let commented = value.contains(" #") || value.contains("\t#");
    commented.then_some("a trailing comment is part of the value, so move it to its own line")
}

/// Returns the error message for a value, hiding the value if it is a secret.
fn without_secret(key: &ConfigKey, problem: &str) -> String {
    match key.allowed {
        Allowed::Only(_, why) if key.config_type == ConfigType::Password => {
            format!(
                "Invalid value [hidden] for configuration {}: {why}",
                key.name
            )
        }
        _ => problem.to_owned(),
    }
}
