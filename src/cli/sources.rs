//! Where a configuration comes from: a file, variables of the environment, and overrides.
//!
//! Used by `serve` and `config check`. Invariant: files named on the command line are read here alone, and
//! whatever cannot be read is one sentence that names it.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{container, host, java_options};
use crate::config::properties::parse;
use crate::config::variables::{defaults, unread, variables};
use crate::config::{ProcessSettings, ServerConfig, Sources, StaticValues};

/// What is said of the configuration on the command line.
#[derive(Debug, Args)]
pub(super) struct SourceArguments {
    /// A server.properties file, as Kafka's; without one every key has its default
    #[arg(value_name = "FILE", conflicts_with = "config")]
    pub(super) file: Option<PathBuf>,
    /// The same as FILE
    #[arg(short, long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Read KAFKA_* variables as container images do: KAFKA_LOG_DIRS is log.dirs, above FILE
    #[arg(long)]
    pub(super) env: bool,
    /// A key that outranks file and variables; may be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(super) overrides: Vec<String>,
}

impl SourceArguments {
    /// Reads and judges the configuration. The error is a sentence.
    pub(super) fn read(&self) -> Result<ServerConfig, String> {
        let overrides: Vec<(String, String)> = self
            .overrides
            .iter()
            .map(|text| split_override(text))
            .collect::<Result<_, _>>()?;
        let file = match self.path() {
            None => None,
            Some(path) => Some((path.display().to_string(), read_file(&path)?)),
        };
        let sources = Sources {
            file: file
                .as_ref()
                .map(|(name, bytes)| (name.as_str(), bytes.as_slice())),
            overrides: &overrides,
            host_name: &host::name(),
        };
        let given = variables(host::environment());
        let (read, defaults, left) = if self.env {
            let read = [container::secret_variables(&given)?, given].concat();
            (read, defaults(host::environment()), Vec::new())
        } else {
            (Vec::new(), Vec::new(), given)
        };
        let process = ProcessSettings {
            variables: &read,
            defaults: &defaults,
            jaas_file: java_options::jaas_file(),
        };
        let mut config =
            ServerConfig::load_for_process(sources, &process).map_err(|error| error.to_string())?;
        if let Some((name, bytes)) = sources.file
            && is_something_else(name, bytes, &config.values)
        {
            return Err(format!(
                "{name} sets none of the keys of a broker; name a server.properties file, or none for the defaults"
            ));
        }
        config.notices.extend(unread(&left));
        let unused = container::unused_volume(&defaults, &config.log_dirs);
        config.notices.extend(unused);
        Ok(config)
    }

    fn path(&self) -> Option<PathBuf> {
        let named = self.file.clone().or_else(|| self.config.clone());
        named.or_else(|| self.env.then(container::mounted_file).flatten())
    }

    /// Returns the last value that the file or an override gives one of `keys`, without validating anything.
    pub(super) fn written_value(&self, keys: &[&str], working_directory: &Path) -> Option<String> {
        let file = self.path().map(|path| working_directory.join(path));
        let settings = super::session::properties_of(file.as_deref(), &self.overrides).ok()?;
        let last = settings
            .into_iter()
            .rfind(|(key, _)| keys.contains(&&**key));
        last.map(|(_, value)| value)
    }
}

/// Whether a file that was read without a mistake says things, and none to a broker.
fn is_something_else(name: &str, bytes: &[u8], values: &StaticValues) -> bool {
    let names = parse(name, bytes).unwrap_or_default();
    let is_of_broker =
        |name: &str| values.get_set(name).is_some() || name.starts_with("listener.name.");
    !names.is_empty() && !names.iter().any(|one| is_of_broker(&one.name))
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| {
        let name = path.display();
        // A word without a dot or a slash may have been meant as a command.
        if path.extension().is_none() && path.components().count() == 1 {
            return format!(
                "{name} is no command, and no file that can be read: {error}; milena --help lists the commands"
            );
        }
        format!(
            "{name} cannot be read: {error}; name a server.properties file that exists, or none for the defaults"
        )
    })
}

fn split_override(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| {
        "an --override is not key=value; write for example --override node.id=1".to_owned()
    })?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_is_split_at_its_first_equals_sign() {
        assert_eq!(
            split_override(" a = b=c "),
            Ok(("a".to_owned(), "b=c".to_owned()))
        );
        assert_eq!(
            split_override("a").unwrap_err(),
            "an --override is not key=value; write for example --override node.id=1"
        );
    }

    #[test]
    fn a_file_that_is_not_there_is_a_sentence() {
        let told = |name| read_file(Path::new(name)).unwrap_err();
        let sentence = told("/nowhere/a.properties");
        assert!(sentence.starts_with("/nowhere/a.properties cannot be read: "));
        assert!(!sentence.contains("command"), "{sentence}");
        assert!(told("sevre").contains("milena --help"));
    }
}
