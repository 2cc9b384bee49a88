//! Reads the properties of a mirror, and makes them independent of this machine.
//!
//! Brokers read no files and resolve no references for a mirror, so the command does both.

use std::collections::BTreeMap;
use std::path::Path;

use crate::client_properties::{last_value, properties_of, warn_about_ignored};
use crate::foreign_settings::add_default_ports;
use crate::profiles::in_kafka_terms;
use milena_net::tls::TlsSettings;
use milena_settings::properties::providers::Providers;
use milena_wire::model::mirror::Properties;

const REGISTRY: &str = "schema.registry.";
/// The prefixes of the keys that are not those of a Kafka client.
const OWN_PREFIXES: [&str; 5] = ["mirror.", "aws.", "basic.auth.", "bearer.auth.", REGISTRY];

pub(super) fn read(file: Option<&Path>, given: &[String]) -> Result<Properties, String> {
    let mut pairs = properties_of(file, given)?;
    let providers = Providers::new(|key| last_value(&pairs, key));
    pairs.retain(|(key, _)| !key.starts_with("config.providers"));
    for (key, value) in &mut pairs {
        let resolved = providers.resolve(value);
        *value = resolved.map_err(|error| format!("{key}: {error}"))?;
    }
    let mut pairs = in_kafka_terms(pairs)?;
    add_default_ports(&mut pairs);
    let mut client = pairs.clone();
    client.retain(|(key, value)| {
        !OWN_PREFIXES.iter().any(|it| key.starts_with(it))
            && !value.starts_with("software.amazon.msk.")
    });
    warn_about_ignored(&client);
    let mut all: BTreeMap<String, String> = pairs.into_iter().collect();
    for prefix in ["", REGISTRY] {
        let tls = TlsSettings::read(|key| all.get(&format!("{prefix}{key}")).cloned());
        let changes = tls.and_then(|tls| tls.inlined());
        for (key, value) in changes.map_err(|error| format!("{prefix}{error}"))? {
            let key = format!("{prefix}{key}");
            match value {
                Some(value) => all.insert(key, value),
                None => all.remove(&key),
            };
        }
    }
    Ok(Properties(all))
}
