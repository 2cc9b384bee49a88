//! Loads a broker configuration from a file, environment variables and `--override` options.
//!
//! Used by `serve`, `config check` and the `storage` commands. The error for an unreadable source
//! names it.

use std::path::{Path, PathBuf};

use clap::Args;

use super::container::{Image, is_generated_file};
use super::{expected_peers, host, java_options};
use milena_config::properties::parse;
use milena_config::variables::{unread, variables};
use milena_config::{ProcessSettings, ServerConfig, Sources, StaticValues};

/// The options that select a broker's configuration.
#[derive(Debug, Args)]
pub(super) struct SourceArguments {
    /// Broker configuration in Kafka's server.properties format [default: built-in defaults]
    #[arg(value_name = "FILE", conflicts_with = "config")]
    pub(super) file: Option<PathBuf>,
    /// Broker configuration file, as an alternative to FILE
    // These abbreviations would be ambiguous because of --console.
    #[arg(short, long, aliases = ["c", "co", "con"], value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Also read KAFKA_* environment variables, as container images do. For example, KAFKA_LOG_DIRS
    /// sets log.dirs. They override FILE
    #[arg(long)]
    pub(super) env: bool,
    /// Set a configuration key, overriding the file and the environment (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    pub(super) overrides: Vec<String>,
}

impl SourceArguments {
    /// Returns the keys and values that the command line sets.
    pub(super) fn overrides(&self) -> Result<Vec<(String, String)>, String> {
        self.overrides
            .iter()
            .map(|text| split_override(text))
            .collect()
    }

    /// Loads and validates the configuration.
    pub(super) fn read(&self) -> Result<ServerConfig, String> {
        let overrides = self.overrides()?;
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
        let image = self.image();
        let settings = image.settings()?;
        let is_generated = image.expects_generated_jaas_file() && settings.jaas_file.is_some();
        let process = ProcessSettings {
            variables: &settings.variables,
            defaults: &settings.defaults,
            jaas_file: java_options::jaas_file()
                .filter(|_| !is_generated)
                .or(settings.jaas_file),
        };
        let mut config =
            ServerConfig::load_for_process(sources, &process).map_err(|error| error.to_string())?;
        if let Some((name, bytes)) = sources.file
            && is_something_else(name, bytes, &config.values)
        {
            return Err(format!(
                "{name} contains no broker configuration keys; pass a server.properties file, or no file for the defaults"
            ));
        }
        let sign = image.sign_of_peers()?;
        let names = image.zookeeper_variables();
        if names.is_some()
            || self
                .written_value(&["zookeeper.connect"], Path::new(""))
                .is_some()
        {
            let notice = expected_peers::check(&config, sign, names)?;
            config.notices.extend(notice);
        }
        if !self.reads_variables() {
            config
                .notices
                .extend(unread(&variables(host::environment())));
        }
        config.notices.extend(image.notices(&config));
        Ok(config)
    }

    fn named_file(&self) -> Option<&Path> {
        self.file.as_deref().or(self.config.as_deref())
    }

    fn reads_variables(&self) -> bool {
        self.env || self.named_file().is_some_and(is_generated_file)
    }

    /// Returns the container's environment, which is empty unless its variables apply.
    pub(super) fn image(&self) -> Image {
        Image::new(host::environment().filter(|_| self.reads_variables()))
    }

    fn path(&self) -> Option<PathBuf> {
        let named = self
            .named_file()
            .filter(|it| !is_generated_file(it) || it.exists());
        named
            .map(Path::to_owned)
            .or_else(|| self.image().mounted_file())
    }

    /// Returns the last value that the file or an override gives one of `keys`, without validating
    /// anything.
    pub(super) fn written_value(&self, keys: &[&str], working_directory: &Path) -> Option<String> {
        let file = self.path().map(|path| working_directory.join(path));
        let settings =
            super::client_properties::properties_of(file.as_deref(), &self.overrides).ok()?;
        let last = settings
            .into_iter()
            .rfind(|(key, _)| keys.contains(&&**key));
        last.map(|(_, value)| value)
    }
}

/// Returns whether a file has properties but no broker keys, which suggests that it is the wrong
/// file.
fn is_something_else(name: &str, bytes: &[u8], values: &StaticValues) -> bool {
    let names = parse(name, bytes).unwrap_or_default();
    let is_of_broker =
        |name: &str| values.get_set(name).is_some() || name.starts_with("listener.name.");
    !names.is_empty() && !names.iter().any(|item| is_of_broker(&item.name))
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| {
        let name = path.display();
        // A word without a dot or a slash may have been meant as a command.
        if path.extension().is_none() && path.components().count() == 1 {
            return format!(
                "{name} is neither a command nor a readable file: {error}; milena --help lists the commands"
            );
        }
        format!(
            "cannot read {name}: {error}; pass an existing server.properties file, or no file for the defaults"
        )
    })
}

pub(super) fn split_override(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| {
        "an --override is not key=value; expected for example --override node.id=1".to_owned()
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
            "an --override is not key=value; expected for example --override node.id=1"
        );
    }

    #[test]
    fn error_for_a_missing_file_names_it() {
        let error = |name| read_file(Path::new(name)).unwrap_err();
        let message = error("/nowhere/a.properties");
        assert!(message.starts_with("cannot read /nowhere/a.properties: "));
        assert!(!message.contains("command"), "{message}");
        assert!(error("sevre").contains("milena --help"));
    }
}
