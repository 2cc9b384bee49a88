//! Keys of one listener, `listener.name.NAME.KEY`, and of one SASL mechanism of it,
//! `listener.name.NAME.MECHANISM.KEY`, as Kafka resolves them.
//!
//! Names of listeners and mechanisms are small letters there, and taken in any. Invariant: what one listener
//! has for itself outranks what is set for all.

use super::notice::Notice;
use super::values::{Place, StaticValue, StaticValues};
use milena_security::sasl::Mechanism;
use milena_wire::model::config_key::ConfigKey;

const PREFIX: &str = "listener.name.";
/// The connection limits that a listener can have.
const LIMITS: &[&str] = &["max.connections", "max.connection.creation.rate"];
/// What a listener can have for itself.
const KINDS: &[&str] = &[
    "ssl.",
    "sasl.",
    "connections.max.reauth.ms",
    "milena.ssl.crl.location",
];

/// The part of a name that is the key: from the first dot behind which one begins.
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
    let mut all = Mechanism::ALL.into_iter();
    all.any(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
}

impl StaticValues {
    /// The key behind a name with the prefix of a listener.
    pub(super) fn key_of_listener(&self, name: &str) -> Option<&'static ConfigKey> {
        self.table().get(key_in(name)?)
    }

    pub(super) fn set_of_listener(&mut self, name: &str, text: String, place: Place) {
        let name = name.to_ascii_lowercase();
        self.of_listeners.insert(name, StaticValue { text, place });
    }

    /// Keys that are set for a listener, or a mechanism, that is not there: they do nothing. `listeners` are
    /// the names there are.
    pub(super) fn astray(&self, listeners: &[&str]) -> Vec<Notice> {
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
        let astray = self
            .of_listeners
            .iter()
            .filter(|(name, value)| !is_read(name) && !matches!(value.place, Place::Derived(_)));
        let told = astray.map(|(name, value)| {
            Notice::Warned(format!(
                "{}: {name} does nothing: it names no listener of {}, or none of its mechanisms",
                value.place,
                listeners.join(", ")
            ))
        });
        told.collect()
    }

    /// What counts for a listener: its own value, or that of all.
    pub(crate) fn text_for(&self, listener: &str, key: &str) -> Option<String> {
        let own = self.own_text(listener, key);
        own.or_else(|| self.text(key))
    }

    /// What a listener has for itself.
    pub(crate) fn own_text(&self, listener: &str, key: &str) -> Option<String> {
        let name = format!("{PREFIX}{}.{key}", listener.to_ascii_lowercase());
        let own = self.of_listeners.get(&name);
        own.map(|own| own.text.clone())
    }

    /// What is set for one mechanism of a listener, and nowhere else.
    pub(crate) fn text_for_mechanism(
        &self,
        listener: &str,
        mechanism: &str,
        key: &str,
    ) -> Option<String> {
        let name = format!("{PREFIX}{listener}.{mechanism}").to_ascii_lowercase();
        let own = self.of_listeners.get(&format!("{name}.{key}"));
        own.map(|own| own.text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServerConfig;

    #[test]
    fn keys_of_a_listener_that_is_not_there_are_pointed_out() {
        let config = ServerConfig::of(&[
            ("listener.name.plaintext.ssl.client.auth", "none"),
            ("listener.name.plaintext.plain.sasl.jaas.config", "x"),
            ("listener.name.plaintext.sasl.jaas.config", "x"),
            ("listener.name.plaintxt.sasl.enabled.mechanisms", "PLAIN"),
        ]);
        let told = config
            .unwrap()
            .notices
            .into_iter()
            .filter_map(|notice| match notice {
                Notice::Warned(text) => Some(text),
                Notice::Told(_) => None,
            });
        let told: Vec<String> = told.collect();
        let [one, other] = &told[..] else {
            panic!("{told:?}");
        };
        assert!(
            one.contains("listener.name.plaintext.sasl.jaas.config does nothing"),
            "{one}"
        );
        assert!(other.contains("listener.name.plaintxt.sasl"), "{other}");
    }

    #[test]
    fn the_key_begins_behind_listener_and_mechanism() {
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
