//! Resolves per-listener keys (`listener.name.NAME.KEY`) and per-mechanism keys
//! (`listener.name.NAME.MECHANISM.KEY`) as Kafka does.
//!
//! Listener and mechanism names are matched without regard to case and stored in lower case. A
//! prefixed value takes precedence over the unprefixed one.

use super::notice::Notice;
use super::values::{Place, StaticValue, StaticValues};
use milena_security::sasl::login_modules;
use milena_settings::config_key::ConfigKey;

const PREFIX: &str = "listener.name.";
/// The connection limits that a listener can have.
const LIMITS: &[&str] = &["max.connections", "max.connection.creation.rate"];
/// The prefixes of the other keys that can be set per listener.
const KINDS: &[&str] = &[
    "ssl.",
    "sasl.",
    "connections.max.reauth.ms",
    "milena.oauth.",
    "milena.ssl.",
];

/// Returns the key in a prefixed name: the suffix after the first dot at which a per-listener key
/// starts.
fn key_in(name: &str) -> Option<&str> {
    let rest = name.strip_prefix(PREFIX)?;
    let mut dots = rest.match_indices('.').map(|(at, _)| at + 1);
    let begins = |at: &usize| {
        let key = &rest[*at..];
        LIMITS.contains(&key) || KINDS.iter().any(|kind| key.starts_with(kind))
    };
    dots.find(begins).map(|at| &rest[at..])
}

fn is_mechanism(name: &str) -> bool {
    login_modules().any(|(mechanism, _)| mechanism.eq_ignore_ascii_case(name))
}

impl StaticValues {
    /// Returns the definition of the key in a name with a listener prefix.
    pub(super) fn key_of_listener(&self, name: &str) -> Option<&'static ConfigKey> {
        self.table().get(key_in(name)?)
    }

    pub(super) fn set_of_listener(&mut self, name: &str, text: String, place: Place) {
        let name = name.to_ascii_lowercase();
        self.of_listeners.insert(name, StaticValue { text, place });
    }

    /// Returns a warning for each prefixed key whose listener is not in `listeners` or whose
    /// mechanism is unknown.
    pub(super) fn unmatched_listener_keys(&self, listeners: &[&str]) -> Vec<Notice> {
        let listeners: Vec<String> = listeners
            .iter()
            .map(|name| name.to_ascii_lowercase())
            .collect();
        let is_read = |name: &str| {
            let Some(key) = key_in(name) else { return true };
            let whose = name[PREFIX.len()..name.len() - key.len()].trim_end_matches('.');
            let of = |listener: &String| match whose.strip_prefix(&**listener) {
                Some("") => key != "sasl.jaas.config",
                Some(rest) => rest.strip_prefix('.').is_some_and(is_mechanism),
                None => false,
            };
            listeners.iter().any(of)
        };
        self.of_listeners
            .iter()
            .filter(|(name, value)| !is_read(name) && !matches!(value.place, Place::Derived(_)))
            .map(|(name, value)| {
                Notice::Warned(format!(
                    "{}: {name} is ignored: it matches none of the listeners {} or their mechanisms",
                    value.place,
                    listeners.join(", ")
                ))
            })
            .collect()
    }

    /// Returns a listener's effective value: the prefixed one, or else the unprefixed one.
    #[doc(hidden)]
    pub fn text_for(&self, listener: &str, key: &str) -> Option<String> {
        self.own_text(listener, key).or_else(|| self.text(key))
    }

    /// Returns the value set with this listener's prefix, without a fallback.
    #[doc(hidden)]
    pub fn own_text(&self, listener: &str, key: &str) -> Option<String> {
        let name = format!("{PREFIX}{}.{key}", listener.to_ascii_lowercase());
        self.of_listeners.get(&name).map(|own| own.text.clone())
    }

    /// Returns the value set with the prefix of this listener and mechanism, without a fallback.
    #[doc(hidden)]
    pub fn text_for_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> Option<String> {
        let name = format!("{PREFIX}{listener}.{mechanism}").to_ascii_lowercase();
        self.of_listeners
            .get(&format!("{name}.{key}"))
            .map(|own| own.text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerConfig;

    #[test]
    fn keys_of_unknown_listeners_cause_warnings() {
        let config = ServerConfig::of(&[
            ("listener.name.plaintext.ssl.client.auth", "none"),
            ("listener.name.plaintext.plain.sasl.jaas.config", "x"),
            ("listener.name.plaintext.sasl.jaas.config", "x"),
            ("listener.name.plaintxt.sasl.enabled.mechanisms", "PLAIN"),
        ]);
        let warnings: Vec<String> = config
            .unwrap()
            .notices
            .into_iter()
            .filter_map(|notice| match notice {
                Notice::Warned(text) => Some(text),
                Notice::Told(_) => None,
            })
            .collect();
        let [one, other] = &warnings[..] else {
            panic!("{warnings:?}");
        };
        assert!(
            one.contains("listener.name.plaintext.sasl.jaas.config is ignored"),
            "{one}"
        );
        assert!(other.contains("listener.name.plaintxt.sasl"), "{other}");
    }

    #[test]
    fn key_is_found_after_the_listener_and_mechanism() {
        let names = [
            (
                "listener.name.internal.ssl.keystore.location",
                Some("ssl.keystore.location"),
            ),
            (
                "listener.name.a.b.sasl.enabled.mechanisms",
                Some("sasl.enabled.mechanisms"),
            ),
            (
                "listener.name.x.scram-sha-256.sasl.jaas.config",
                Some("sasl.jaas.config"),
            ),
            ("listener.name.x.log.dirs", None),
            ("ssl.keystore.location", None),
        ];
        for (name, key) in names {
            assert_eq!(key_in(name), key, "{name}");
        }
    }
}
