//! Reads a client's properties from a file and from the command line, for sessions and profiles.

use std::path::Path;

use crate::warn;
use milena_client::keys;
use milena_config::properties;

pub(super) const SERVERS: &str = "bootstrap.servers";
pub(super) const CONTROLLERS: &str = "bootstrap.controllers";

/// Reads a file named on the command line.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("cannot read {}: {error}", path.display());
    std::fs::read(path).map_err(unreadable)
}

/// Returns the properties from `file`, followed by the `key=value` pairs from the command line.
pub(super) fn properties_of(
    file: Option<&Path>,
    given: &[String],
) -> Result<Vec<(String, String)>, String> {
    let mut all = Vec::new();
    if let Some(path) = file {
        let name = path.display().to_string();
        let found = properties::parse(&name, &read_file(path)?);
        let found = found.map_err(|error| error.to_string())?;
        all.extend(found.into_iter().map(|item| (item.name, item.value)));
    }
    for text in given {
        // The error does not quote the text, which may be part of a password.
        let pair = text.split_once('=');
        let (key, value) = pair.ok_or("a property on the command line is not key=value")?;
        all.push((key.trim().to_owned(), value.to_owned()));
    }
    Ok(all)
}

/// Prints a warning for each client setting that is misspelt or names a Java class.
pub(super) fn warn_about_ignored(settings: &[(String, String)]) {
    for (key, value) in settings {
        if let Some(warning) = keys::warning(key, value) {
            warn(&warning);
        }
    }
}

pub(super) fn last_value<'a>(settings: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let last = settings.iter().rfind(|(name, _)| name == key);
    last.map(|(_, value)| value.trim())
        .filter(|value| !value.is_empty())
}

/// Returns the addresses of the brokers, or else those of the controllers.
pub(super) fn address(settings: &[(String, String)]) -> Option<&str> {
    last_value(settings, SERVERS).or(last_value(settings, CONTROLLERS))
}
