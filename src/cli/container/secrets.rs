//! The variables of Apache Kafka's and Confluent's images that name files in the secrets directory.

use std::path::{Path, PathBuf};

use milena_config::variables::Variable;
use milena_settings::properties::providers::read_secret;

/// Variables that name a store in the secrets directory, and their keys.
const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// Variables that name a file with a password in the secrets directory, and their keys.
const PASSWORDS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "ssl.truststore.password",
    ),
];

/// Returns the keys that `…_FILENAME` and `…_CREDENTIALS` set, except those that one of `explicit`
/// sets.
pub(super) fn variables(explicit: &[Variable]) -> Result<Vec<Variable>, String> {
    let directory = std::env::var_os("MILENA_SECRETS_DIR");
    let directory = directory.map_or_else(|| PathBuf::from("/etc/kafka/secrets"), PathBuf::from);
    let mut variables = Vec::new();
    for (name, key) in STORES.into_iter().chain(PASSWORDS) {
        let file = std::env::var(name).unwrap_or_default();
        if file.trim().is_empty() || explicit.iter().any(|variable| variable.key == key) {
            continue;
        }
        let path = directory.join(file.trim());
        let value = if STORES.contains(&(name, key)) {
            path.display().to_string()
        } else {
            read_password(name, &path, &directory)?
        };
        variables.push(Variable {
            name: name.to_owned(),
            key: key.to_owned(),
            value,
        });
    }
    Ok(variables)
}

/// The error omits the file's name, because the variable is often set to the password itself by
/// mistake.
fn read_password(variable: &str, path: &Path, directory: &Path) -> Result<String, String> {
    read_secret(path).map_err(|error| {
        format!(
            "{variable} must be the name of a file in {} that contains the password: {error}",
            directory.display()
        )
    })
}
