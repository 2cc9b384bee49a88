//! Parses client metrics subscriptions (KIP-714), and matches clients against them.
//!
//! The controller validates `match` with the parser that brokers use. Invariant: a pattern is
//! matched in linear time, and its compiled size is limited.

use std::collections::BTreeMap;

use regex::{Regex, RegexBuilder};

use crate::image::ConfigValues;
use milena_patterns::java_regex;
use milena_settings::properties::list_entries;
use milena_wire::model::shown;

/// The push interval of a subscription without `interval.ms`, and of a client that matches none.
pub const INTERVAL_MS_DEFAULT: u32 = 300_000;
/// The limit on the compiled size of one pattern, and on its cache.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// A property of a client by which a subscription can select it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientProperty {
    ClientId,
    InstanceId,
    SoftwareName,
    SoftwareVersion,
    SourceAddress,
    SourcePort,
}

const PROPERTIES: [(&str, ClientProperty); 6] = [
    ("client_id", ClientProperty::ClientId),
    ("client_instance_id", ClientProperty::InstanceId),
    ("client_software_name", ClientProperty::SoftwareName),
    ("client_software_version", ClientProperty::SoftwareVersion),
    ("client_source_address", ClientProperty::SourceAddress),
    ("client_source_port", ClientProperty::SourcePort),
];

/// An entry of `match` that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Illegal client matching pattern: {}: {reason}", shown(.entry))]
pub struct InvalidSelector {
    entry: String,
    reason: String,
}

/// A parsed subscription.
#[derive(Debug)]
pub struct Subscription {
    /// The name prefixes of the requested metrics. `*` requests all.
    pub metrics: Vec<String>,
    pub interval_ms: u32,
    selectors: BTreeMap<ClientProperty, Regex>,
}

impl Subscription {
    /// Parses the configuration of a subscription.
    ///
    /// # Errors
    /// Fails if an entry of `match` is not a known property with a supported pattern.
    pub fn parse(values: &ConfigValues) -> Result<Subscription, InvalidSelector> {
        let value = |key: &str| values.get(key).map_or("", String::as_str);
        let interval_ms = value("interval.ms").trim().parse();
        Ok(Subscription {
            metrics: list_entries(value("metrics")).map(str::to_owned).collect(),
            interval_ms: interval_ms.unwrap_or(INTERVAL_MS_DEFAULT),
            selectors: list_entries(value("match"))
                .map(parse_selector)
                .collect::<Result<_, _>>()?,
        })
    }

    /// Whether every selector matches the whole value of its property. A missing value matches no
    /// selector.
    pub fn matches(&self, value_of: impl Fn(ClientProperty) -> Option<String>) -> bool {
        self.selectors.iter().all(|(property, pattern)| {
            value_of(*property).is_some_and(|value| pattern.is_match(&value))
        })
    }
}

fn parse_selector(entry: &str) -> Result<(ClientProperty, Regex), InvalidSelector> {
    let invalid = |reason: String| InvalidSelector {
        entry: entry.to_owned(),
        reason,
    };
    let (name, pattern) = entry
        .split_once('=')
        .filter(|(_, pattern)| !pattern.is_empty() && !pattern.contains('='))
        .ok_or_else(|| invalid("expected PROPERTY=PATTERN".to_owned()))?;
    let (_, property) = PROPERTIES
        .into_iter()
        .find(|(known, _)| *known == name.trim())
        .ok_or_else(|| {
            let names = PROPERTIES.map(|(name, _)| name).join(", ");
            invalid(format!("the properties are {names}"))
        })?;
    let translated =
        java_regex::translate(pattern.trim()).map_err(|error| invalid(error.to_string()))?;
    let pattern = RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|_| invalid("the pattern is invalid or too large".to_owned()))?;
    Ok((property, pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(selectors: &str) -> Result<Subscription, InvalidSelector> {
        Subscription::parse(&ConfigValues::from([(
            "match".to_owned(),
            selectors.to_owned(),
        )]))
    }

    #[test]
    fn all_selectors_must_match_whole_values() {
        let client = |property| match property {
            ClientProperty::ClientId => Some("billing-7".to_owned()),
            ClientProperty::SoftwareName => Some("librdkafka".to_owned()),
            _ => None,
        };
        for (selectors, expected) in [
            ("", true),
            (r"client_id = billing-\d+, client_software_name=lib.*", true),
            ("client_id=billing", false),
            ("client_id=billing.*,client_software_name=java", false),
            ("client_source_port=.*", false),
        ] {
            let subscription = parse(selectors).unwrap();
            assert_eq!(subscription.matches(client), expected, "{selectors}");
        }
    }

    #[test]
    fn invalid_selectors_are_rejected() {
        for selectors in [
            "client_id",
            "client_id=",
            "client_id=a=b",
            "user=alice",
            "client_id=(",
            "client_id=(a{1000}){1000}",
        ] {
            assert!(parse(selectors).is_err(), "{selectors}");
        }
    }
}
