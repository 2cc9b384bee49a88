//! Kafka's three config providers: `FileConfigProvider`, `DirectoryConfigProvider` and `EnvVarConfigProvider`.
//!
//! Providers resolve the configuration that a broker or a client is started with, never a value from the network.
//! Invariant: a reference that cannot be resolved is an error. Kafka keeps it as literal text, which turns
//! `${env:PW}` into a password.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

use regex::bytes::{Regex, RegexBuilder};

use super::{encoding, list_entries, parser};
use crate::ProviderReference;

/// The key that lists the providers. `config.providers.NAME.class` and `config.providers.NAME.param.*` configure one.
pub const CONFIG_PROVIDERS: &str = "config.providers";

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_PATHS: &str = "param.allowed.paths";
const ALLOWLIST_PATTERN: &str = "param.allowlist.pattern";
/// The size limit of a file with secrets.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Why a provider cannot be used or a reference cannot be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// The text is not quoted, because it may be a password that only looks like a reference.
    #[error(
        "the value contains ${{PROVIDER:…}}, but config.providers does not list that provider; for example, ${{env:NAME}} needs config.providers=env and config.providers.env.class={PACKAGE}EnvVarConfigProvider"
    )]
    Undeclared,
    #[error(
        "set config.providers.{0}.class to {PACKAGE}FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider; other Java classes cannot be loaded"
    )]
    UnsupportedClass(String),
    #[error("config.providers.{provider}.{parameter} {problem}")]
    InvalidParameter {
        provider: String,
        parameter: &'static str,
        problem: &'static str,
    },
    #[error("cannot resolve {reference}: {reason}")]
    Unresolved { reference: String, reason: String },
}

enum Provider {
    File(AllowedPaths),
    Directory(AllowedPaths),
    Environment(Option<Regex>),
}

/// The providers that a configuration declares, by name.
#[derive(Default)]
pub struct Providers(BTreeMap<String, Result<Provider, ProviderError>>);

impl Providers {
    /// Creates the providers of a configuration. `setting` returns the value of a key.
    pub fn new<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Providers {
        let names = list_entries(setting(CONFIG_PROVIDERS).unwrap_or_default());
        Providers(
            names
                .map(|name| {
                    let own = |key: &str| setting(&format!("{CONFIG_PROVIDERS}.{name}.{key}"));
                    (name.to_owned(), Provider::new(name, own))
                })
                .collect(),
        )
    }

    /// Fails if a provider is misconfigured, even if no value refers to it.
    pub fn validate(&self) -> Result<(), ProviderError> {
        let error = self.0.values().find_map(|provider| provider.as_ref().err());
        error.cloned().map_or(Ok(()), Err)
    }

    /// Returns whether `key` is a setting that one of these providers reads.
    pub fn reads(&self, key: &str) -> bool {
        self.0.iter().any(|(name, provider)| {
            let parameter = match provider {
                Ok(Provider::Environment(_)) => ALLOWLIST_PATTERN,
                _ => ALLOWED_PATHS,
            };
            key.strip_prefix(&format!("{CONFIG_PROVIDERS}.{name}."))
                .is_some_and(|rest| rest == "class" || rest == parameter)
        })
    }

    /// Replaces every reference in `value`. The replacement text is not searched for further references.
    pub fn resolve(&self, value: &str) -> Result<String, ProviderError> {
        let mut resolved = String::new();
        let mut rest = value;
        while let Some(reference) = ProviderReference::find(rest) {
            let text = self
                .0
                .get(reference.provider)
                .ok_or(ProviderError::Undeclared)?
                .as_ref()
                .map_err(Clone::clone)?
                .get(&reference)
                .map_err(|reason| ProviderError::Unresolved {
                    reference: rest[reference.start..reference.end].to_owned(),
                    reason,
                })?;
            resolved.push_str(&rest[..reference.start]);
            resolved.push_str(&text);
            rest = &rest[reference.end..];
        }
        Ok(resolved + rest)
    }
}

impl Provider {
    fn new<'a>(
        name: &str,
        setting: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Provider, ProviderError> {
        let invalid = |parameter, problem| ProviderError::InvalidParameter {
            provider: name.to_owned(),
            parameter,
            problem,
        };
        let paths = || {
            AllowedPaths::parse(setting(ALLOWED_PATHS).unwrap_or_default())
                .ok_or_else(|| invalid(ALLOWED_PATHS, "must list absolute paths that exist"))
        };
        match setting("class").and_then(|class| class.strip_prefix(PACKAGE)) {
            Some("FileConfigProvider") => Ok(Provider::File(paths()?)),
            Some("DirectoryConfigProvider") => Ok(Provider::Directory(paths()?)),
            Some("EnvVarConfigProvider") => setting(ALLOWLIST_PATTERN)
                .map(|pattern| {
                    RegexBuilder::new(&format!("^(?:{pattern})$"))
                        .unicode(false)
                        .build()
                })
                .transpose()
                .map(Provider::Environment)
                .map_err(|_| invalid(ALLOWLIST_PATTERN, "is not a supported regular expression")),
            _ => Err(ProviderError::UnsupportedClass(name.to_owned())),
        }
    }

    /// Returns the value of a reference, or the reason for [`ProviderError::Unresolved`].
    fn get(&self, reference: &ProviderReference<'_>) -> Result<String, String> {
        let ProviderReference { path, key, .. } = *reference;
        match self {
            Provider::File(allowed) => {
                let bytes = read_file(&allowed.check(path)?).map_err(|error| error.to_string())?;
                let properties = parser::parse(&bytes).map_err(|error| error.to_string())?;
                properties
                    .into_iter()
                    .rfind(|property| property.name == key)
                    .map(|property| property.value)
                    .ok_or_else(|| "the file has no such key".to_owned())
            }
            Provider::Directory(_) if key.contains('/') => {
                Err("the last part must be the name of a file in the directory".to_owned())
            }
            Provider::Directory(allowed) => {
                read_secret(&allowed.check(path)?.join(key)).map_err(|error| error.to_string())
            }
            Provider::Environment(_) if !path.is_empty() => {
                Err("this provider takes no path and no default value".to_owned())
            }
            Provider::Environment(Some(allowed)) if !allowed.is_match(key.as_bytes()) => {
                Err("the variable does not match allowlist.pattern".to_owned())
            }
            // The error of `var` would contain the value.
            Provider::Environment(_) => std::env::var(key)
                .map_err(|_| "the environment variable is not set, or is not UTF-8".to_owned()),
        }
    }
}

/// The `allowed.paths` of a provider. An empty list allows every path.
struct AllowedPaths(Vec<PathBuf>);

impl AllowedPaths {
    fn parse(list: &str) -> Option<AllowedPaths> {
        let paths: Vec<PathBuf> = list_entries(list).map(normalize).collect();
        let is_valid = paths.iter().all(|path| path.is_absolute() && path.exists());
        is_valid.then_some(AllowedPaths(paths))
    }

    /// Returns the path to open.
    fn check(&self, path: &str) -> Result<PathBuf, &'static str> {
        if path.is_empty() {
            return Err("this provider needs a path, as in ${PROVIDER:PATH:KEY}");
        }
        if self.0.is_empty() {
            return Ok(PathBuf::from(path));
        }
        let path = normalize(path);
        if self.0.iter().any(|allowed| path.starts_with(allowed)) {
            Ok(path)
        } else {
            Err("the path is outside allowed.paths")
        }
    }
}

/// Removes `..` without following links, as Kafka does: the files of a Kubernetes secret are links.
fn normalize(path: &str) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in Path::new(path).components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    normalized
}

/// Reads a configuration file, up to a size that no real one reaches.
pub fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path)?;
    let length = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if length as u64 > FILE_BYTES_MAX {
        let message = format!("the file is larger than {FILE_BYTES_MAX} bytes");
        return Err(std::io::Error::other(message));
    }
    Ok(bytes)
}

/// Reads a file that holds one secret, without the line ending that `echo` and editors add.
pub fn read_secret(path: &Path) -> std::io::Result<String> {
    let bytes = read_file(path)?;
    let text = encoding::decode(&bytes).map_err(|(_, problem)| std::io::Error::other(problem))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests;
