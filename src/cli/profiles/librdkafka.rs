//! Translates the connection settings of librdkafka, as in a file for kcat, to those of Kafka's Java
//! clients.

use std::path::Path;

use super::Settings;
use crate::client_properties::read_file;

/// librdkafka's keys, with the keys that replace them.
const KEYS: &[(&str, &str)] = &[
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.location", "ssl.keystore.key"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// Returns the key that replaces `key`, or else `key` itself.
pub(super) fn kafka_key(key: &str) -> &str {
    let found = KEYS.iter().find(|(theirs, _)| *theirs == key);
    found.map_or(key, |(_, ours)| ours)
}

/// Replaces the keys, but reads no file.
pub(super) fn rename_all(settings: Settings) -> Settings {
    let rename = |(key, value): (String, String)| (kafka_key(&key).to_owned(), value);
    settings.into_iter().map(rename).collect()
}

/// Translates one setting. Fails if it names a key or a certificate that cannot be read.
pub(crate) fn translate((key, value): (String, String)) -> Result<(String, String), String> {
    let value = match (key.as_str(), value.trim()) {
        // An empty value selects the system's certificates, or turns the verification off.
        ("ssl.ca.location", "probe") | ("ssl.endpoint.identification.algorithm", "none") => {
            String::new()
        }
        ("ssl.certificate.location" | "ssl.key.location", path) if !path.is_empty() => {
            let bytes = read_file(Path::new(path)).map_err(|error| format!("{key}: {error}"))?;
            String::from_utf8_lossy(&bytes).into_owned()
        }
        _ => value,
    };
    Ok((kafka_key(&key).to_owned(), value))
}
