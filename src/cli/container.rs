//! The conventions of Kafka's container images, beyond variables that map directly to keys.
//!
//! `sources` and `serve` apply them with `--env`. Invariant: what a convention implies has the lowest
//! precedence, so an explicit key always wins.

mod bitnami;
mod secrets;
mod topics;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) use self::topics::InitialTopics;
use self::volumes::Volumes;
use milena_config::variables::{self, Variable};
use milena_config::{Notice, ServerConfig};
use milena_security::sasl::JaasFile;
use milena_server::broker::Environment;

const ADVERTISED: &str = "advertised.listeners";
/// The variables that are read here, as keys. They cause no warning about unknown keys.
const OWN_KEYS: [&str; 5] = [
    "advertised.host.name",
    "advertised.port",
    "create.topics",
    "create.topics.separator",
    "port",
];

/// The environment of a container. It is empty without `--env`.
#[derive(Default)]
pub(super) struct Image(BTreeMap<String, String>);

/// What an [`Image`] adds to a configuration.
pub(super) struct ImageSettings {
    pub(super) variables: Vec<Variable>,
    pub(super) defaults: Vec<Variable>,
    pub(super) jaas_file: Option<Result<JaasFile, String>>,
}

fn variable(name: &str, key: &str, value: impl Into<String>) -> Variable {
    Variable {
        name: name.to_owned(),
        key: key.to_owned(),
        value: value.into(),
    }
}

/// Returns whether `path` is the file that Confluent's scripts generate from the variables. Naming
/// it implies `--env`.
pub(super) fn is_generated_file(path: &Path) -> bool {
    std::env::var_os("MILENA_ENV_FILE").is_some_and(|it| path == it)
}

impl Image {
    pub(super) fn new(environment: impl IntoIterator<Item = (String, String)>) -> Image {
        let mut image = Image::default();
        image.0.extend(environment);
        image
    }

    /// Returns a variable that is not blank.
    fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(|it| it.trim())
            .filter(|it| !it.is_empty())
    }

    /// Returns `KAFKA_CFG_NAME`, or else `KAFKA_NAME`.
    pub(super) fn kafka(&self, name: &str) -> Option<&str> {
        self.get(&format!("KAFKA_CFG_{name}"))
            .or(self.get(&format!("KAFKA_{name}")))
    }

    /// Returns the first existing file of the colon-separated `MILENA_CONFIG_FILES`.
    pub(super) fn mounted_file(&self) -> Option<PathBuf> {
        // A file that may exist but is inaccessible must stop the start, not leave the broker with
        // open defaults.
        std::env::split_paths(self.get("MILENA_CONFIG_FILES")?)
            .find(|path| path.try_exists().unwrap_or(true))
    }

    pub(super) fn settings(&self) -> Result<ImageSettings, String> {
        self.reject_commands()?;
        let mut given = variables::variables(self.0.clone());
        given.retain(|it| !OWN_KEYS.contains(&&*it.key) && !bitnami::reads(&it.key));
        let mut variables = if self.0.is_empty() {
            Vec::new()
        } else {
            secrets::variables(&given)?
        };
        variables.extend(bitnami::controller_mechanism(self, &given));
        variables.extend(given);
        let mut defaults = variables::defaults(self.0.clone());
        let volume = Volumes::of(self).and_then(|it| it.choose());
        let implied = self.addresses().into_iter().chain(volume);
        for default in implied.chain(bitnami::defaults(self, &variables)?) {
            defaults.retain(|it| it.key != default.key);
            defaults.push(default);
        }
        Ok(ImageSettings {
            variables,
            defaults,
            jaas_file: bitnami::jaas_file(self).transpose(),
        })
    }

    /// Returns the listeners that the keys of Kafka 2 describe.
    fn addresses(&self) -> Vec<Variable> {
        // Kubernetes sets KAFKA_PORT to a URL if a Service is named kafka.
        let port = self.kafka("PORT").filter(|it| it.parse::<u16>().is_ok());
        let listeners =
            port.map(|it| variable("KAFKA_PORT", "listeners", format!("PLAINTEXT://:{it}")));
        let host = self.kafka("ADVERTISED_HOST_NAME");
        let port = self.kafka("ADVERTISED_PORT").or(port);
        let advertised =
            (host.or(port).is_some() && self.kafka("LISTENERS").is_none()).then(|| {
                let address = format!(
                    "PLAINTEXT://{}:{}",
                    host.unwrap_or("localhost"),
                    port.unwrap_or("9092")
                );
                variable("KAFKA_ADVERTISED_HOST_NAME", ADVERTISED, address)
            });
        listeners.into_iter().chain(advertised).collect()
    }

    /// Rejects the variables with which other images run a command to find a setting.
    fn reject_commands(&self) -> Result<(), String> {
        for (command, instead) in [
            ("HOSTNAME_COMMAND", "ADVERTISED_LISTENERS"),
            ("PORT_COMMAND", "ADVERTISED_LISTENERS"),
            ("BROKER_ID_COMMAND", "BROKER_ID"),
            ("RACK_COMMAND", "BROKER_RACK"),
        ] {
            let is_replaced = self
                .kafka(instead)
                .is_some_and(|it| !it.contains("_COMMAND}"));
            if self.get(command).is_some() && !is_replaced {
                return Err(format!(
                    "{command} is not run; put its result in KAFKA_{instead}"
                ));
            }
        }
        Ok(())
    }

    /// Returns warnings about volumes that the configuration does not use.
    pub(super) fn notices(&self, config: &ServerConfig) -> Vec<Notice> {
        Volumes::of(self).map_or(Vec::new(), |it| it.warnings(&config.log_dirs))
    }

    /// Returns the topics of `KAFKA_CREATE_TOPICS`.
    pub(super) fn topics(&self) -> Result<InitialTopics, String> {
        let separator = self.0.get("KAFKA_CREATE_TOPICS_SEPARATOR");
        InitialTopics::parse(
            self.get("KAFKA_CREATE_TOPICS").unwrap_or_default(),
            separator.map_or(",", String::as_str),
        )
    }

    /// Stores the first users of a new node, and returns the topics to create once it runs.
    pub(super) fn prepare(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Result<InitialTopics, String> {
        bitnami::store_scram_users(self, config, environment)?;
        self.topics()
    }
}
