//! The conventions of Kafka's container images, beyond variables that map directly to keys.
//!
//! `sources` and `serve` apply them with `--env`. Invariant: what a convention implies has the lowest
//! precedence, so an explicit key always wins.

mod bitnami;
pub(super) mod health_file;
mod secrets;
mod topics;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) use self::topics::InitialTopics;
use self::volumes::Volumes;
use crate::expected_peers::{VariableNames, is_later_id};
use milena_config::variables::{self, Variable};
use milena_config::{Notice, Place, ServerConfig};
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
        variables.extend(self.named_listeners());
        variables.extend(given);
        let mut defaults = variables::defaults(self.0.clone());
        if self.has_peers_at_its_port() {
            defaults.retain(|it| it.key != ADVERTISED);
        }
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

    /// Advertises the given listeners with the host name of Kafka 2's key.
    fn named_listeners(&self) -> Option<Variable> {
        let host = self
            .kafka("ADVERTISED_HOST_NAME")
            .filter(|_| self.kafka("ADVERTISED_LISTENERS").is_none())?;
        let controllers = self
            .kafka("CONTROLLER_LISTENER_NAMES")
            .unwrap_or("CONTROLLER");
        let addresses = self.kafka("LISTENERS")?.split(',').filter_map(|listener| {
            let (name, address) = listener.trim().split_once("://")?;
            let port = self
                .kafka("ADVERTISED_PORT")
                .filter(|_| name == "PLAINTEXT");
            let port = port.or(address.rsplit(':').next())?;
            controllers
                .split(',')
                .all(|it| it.trim() != name)
                .then(|| format!("{name}://{host}:{port}"))
        });
        Some(variable(
            "KAFKA_ADVERTISED_HOST_NAME",
            ADVERTISED,
            Vec::from_iter(addresses).join(","),
        ))
    }

    /// Whether several voters are brokers too, which cannot all be at `localhost:9092`.
    fn has_peers_at_its_port(&self) -> bool {
        self.kafka("CONTROLLER_QUORUM_VOTERS")
            .is_some_and(|it| it.contains(','))
            && self
                .kafka("PROCESS_ROLES")
                .is_none_or(|it| it.contains("controller"))
    }

    /// Returns how the variables are named, if one names ZooKeeper. Debezium's have no prefix.
    pub(super) fn zookeeper_variables(&self) -> Option<VariableNames> {
        let names = [
            "KAFKA_CFG_ZOOKEEPER_CONNECT",
            "KAFKA_ZOOKEEPER_CONNECT",
            "ZOOKEEPER_CONNECT",
        ];
        Some(VariableNames {
            zookeeper: names.into_iter().find(|it| self.get(it).is_some())?,
            prefix: if self.is_bitnami() {
                "KAFKA_CFG_"
            } else {
                "KAFKA_"
            },
        })
    }

    fn is_bitnami(&self) -> bool {
        self.0.keys().any(|it| it.starts_with("KAFKA_CFG_"))
    }

    /// Returns a sign of peers in the variables that are no keys.
    pub(super) fn sign_of_peers(&self) -> Result<Option<String>, String> {
        let replicas = self.topics()?.replicas_max();
        let id = self
            .get("BROKER_ID")
            .filter(|it| it.parse().is_ok_and(is_later_id));
        let of_topics = (replicas > 1).then(|| format!("a topic with {replicas} replicas"));
        Ok(of_topics.or(id.map(|it| format!("BROKER_ID={it}"))))
    }

    /// Returns whether `KAFKA_OPTS` names the JAAS file that Bitnami's image would have generated.
    pub(super) fn expects_generated_jaas_file(&self) -> bool {
        const PATH: &str = "/opt/bitnami/kafka/config/kafka_jaas.conf";
        self.get("KAFKA_OPTS").is_some_and(|it| it.contains(PATH)) && !Path::new(PATH).exists()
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

    /// Returns warnings about unused volumes, and about a default that the replaced image lacks.
    pub(super) fn notices(&self, config: &ServerConfig) -> Vec<Notice> {
        let mut notices = Volumes::of(self).map_or(Vec::new(), |it| it.warnings(&config.log_dirs));
        let is_default = config.values.get_set(ADVERTISED).is_some_and(
            |it| matches!(&it.place, Place::File(name, 0) if name.starts_with("MILENA_DEFAULT_")),
        );
        let is_other_image = self.is_bitnami() || self.get("ZOOKEEPER_CONNECT").is_some();
        if is_default && is_other_image {
            let message = "clients in other containers cannot use this broker, because it advertises localhost; for them, set KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://SERVICE:9092";
            notices.push(Notice::Warned(message.to_owned()));
        }
        notices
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
