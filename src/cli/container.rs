//! The conventions of Kafka's container images that involve files: a mounted configuration file,
//! the secrets directory, and the data volume. Used by `sources` with `--env`.

use std::path::{Path, PathBuf};

use milena_config::variables::Variable;
use milena_config::{LogDirsConfig, Notice};
use milena_settings::properties::providers::read_secret;
use milena_storage::log_dir::META_PROPERTIES;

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

/// Returns the first existing file of the colon-separated `MILENA_CONFIG_FILES`.
pub(super) fn mounted_file() -> Option<PathBuf> {
    let paths = std::env::var_os("MILENA_CONFIG_FILES")?;
    // A file that may exist but is inaccessible must stop the start, not leave the broker with open
    // defaults.
    std::env::split_paths(&paths).find(|path| path.try_exists().unwrap_or(true))
}

/// Returns the keys that `…_FILENAME` and `…_CREDENTIALS` set, except those that one of `explicit`
/// sets.
pub(super) fn secret_variables(explicit: &[Variable]) -> Result<Vec<Variable>, String> {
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

/// Returns a warning if the image's default log directory contains data that the configuration does
/// not use.
pub(super) fn unused_volume(defaults: &[Variable], log_dirs: &LogDirsConfig) -> Option<Notice> {
    let default = defaults.iter().find(|item| item.key == "log.dirs")?;
    let volume = Path::new(&default.value).canonicalize().ok()?;
    let is_used = log_dirs
        .directories
        .iter()
        .chain([&log_dirs.metadata])
        .any(|directory| directory.canonicalize().is_ok_and(|path| path == volume));
    (!is_used && volume.join(META_PROPERTIES).exists()).then(|| {
        Notice::Warned(format!(
            "{0} contains the data of a node, but is not a configured log directory; to use that data, set KAFKA_LOG_DIRS={0}",
            default.value
        ))
    })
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
