//! The users and certificates of Bitnami's image.
//!
//! Invariant: no listener is more open than with that image. Its default user and password are never
//! assumed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Image, variable};
use crate::java_options;
use milena_config::ServerConfig;
use milena_config::variables::Variable;
use milena_security::sasl::{ITERATIONS_MIN, Jaas, JaasFile, Mechanism, new_salt};
use milena_security::{ScramCredential, ScramMechanism};
use milena_server::broker::{Environment, bootstrap_users};
use milena_settings::properties::providers::read_secret;
use milena_storage::log_dir::META_PROPERTIES;

const SOURCE: &str = "the default of Bitnami's image";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
/// The variables that are read here, as keys. Each can also end with `_FILE`, and name a file.
const KEYS: [&str; 10] = [
    "certificate.password",
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "inter.broker.password",
    "inter.broker.user",
    "tls.client.auth",
    "tls.truststore",
    "tls.type",
];

type User = (String, String);

pub(super) fn reads(key: &str) -> bool {
    KEYS.contains(&key.strip_suffix(".file").unwrap_or(key))
}

/// Returns `KAFKA_NAME`, or the content of the file that `KAFKA_NAME_FILE` names.
fn value(image: &Image, name: &str) -> Result<Option<String>, String> {
    match image.kafka(&format!("{name}_FILE")) {
        Some(path) => read_secret(Path::new(path))
            .map(Some)
            .map_err(|error| format!("cannot read {path}, which KAFKA_{name}_FILE names: {error}")),
        None => Ok(image.kafka(name).map(str::to_owned)),
    }
}

/// Returns a file in the first of the directories in `MILENA_BITNAMI_CONFIG` that has it.
fn mounted(image: &Image, name: &str) -> Option<PathBuf> {
    let directories = std::env::split_paths(image.get("MILENA_BITNAMI_CONFIG")?);
    directories.map(|it| it.join(name)).find(|it| it.exists())
}

fn client_users(image: &Image) -> Result<Vec<User>, String> {
    let list = |name| {
        let text = value(image, name)?.unwrap_or_default();
        let entries = text.split([',', ';', ' ']).filter(|it| !it.is_empty());
        Ok::<Vec<String>, String>(entries.map(str::to_owned).collect())
    };
    let mut names = list("CLIENT_USERS")?;
    let passwords = list("CLIENT_PASSWORDS")?;
    if names.is_empty() && passwords.len() == 1 {
        names.push("user".to_owned());
    }
    if names.len() != passwords.len() && !passwords.is_empty() {
        return Err(
            "KAFKA_CLIENT_PASSWORDS needs one password for each user of KAFKA_CLIENT_USERS"
                .to_owned(),
        );
    }
    Ok(names.into_iter().zip(passwords).collect())
}

/// Returns the login of the nodes for `INTER_BROKER` or `CONTROLLER`, if it has a password.
fn node_user(image: &Image, kind: &str) -> Result<Option<User>, String> {
    let default = if kind == "CONTROLLER" {
        "controller_user"
    } else {
        "user"
    };
    let name = value(image, &format!("{kind}_USER"))?.unwrap_or_else(|| default.to_owned());
    Ok(value(image, &format!("{kind}_PASSWORD"))?.map(|password| (name, password)))
}

/// Returns the users of the broker listeners. A client's password wins if the names are equal.
fn broker_users(image: &Image) -> Result<BTreeMap<String, String>, String> {
    let mut users = BTreeMap::new();
    users.extend(node_user(image, "INTER_BROKER")?);
    users.extend(client_users(image)?);
    Ok(users)
}

fn controller_listener(image: &Image) -> String {
    let names = image
        .kafka("CONTROLLER_LISTENER_NAMES")
        .unwrap_or("controller");
    names
        .split(',')
        .next()
        .unwrap_or(names)
        .trim()
        .to_ascii_lowercase()
}

/// Limits the controller listener to PLAIN, because it does not support SCRAM.
pub(super) fn controller_mechanism(image: &Image, given: &[Variable]) -> Option<Variable> {
    node_user(image, "CONTROLLER").ok()??;
    let key = format!("listener.name.{}.{MECHANISMS}", controller_listener(image));
    let map = image
        .kafka("LISTENER_SECURITY_PROTOCOL_MAP")?
        .to_ascii_lowercase();
    let is_needed = map.contains(&format!("{}:sasl_", controller_listener(image)));
    (is_needed && given.iter().all(|it| it.key != key)).then(|| variable(SOURCE, &key, "PLAIN"))
}

/// Returns the mechanisms, and the settings for the mounted certificates.
pub(super) fn defaults(image: &Image, given: &[Variable]) -> Result<Vec<Variable>, String> {
    let mut defaults = Vec::new();
    let mut set = |key: &str, value: &str| defaults.push(variable(SOURCE, key, value));
    let is_bitnami = given.iter().any(|it| it.name.starts_with("KAFKA_CFG_"));
    let uses_sasl = given
        .iter()
        .any(|it| it.key.starts_with("listener") && it.value.contains("SASL_"));
    if is_bitnami && uses_sasl || !broker_users(image)?.is_empty() {
        set(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    }
    let kind = image
        .kafka("TLS_TYPE")
        .unwrap_or("JKS")
        .to_ascii_lowercase();
    let file = |name: &str| {
        Some(
            mounted(image, &format!("certs/kafka.{name}"))?
                .display()
                .to_string(),
        )
    };
    let is_given = |key: &str| given.iter().any(|it| it.key == key);
    let keystore = file(&format!("keystore.{kind}")).filter(|_| !is_given("ssl.keystore.key"));
    let client_auth = image.kafka("TLS_CLIENT_AUTH");
    if let Some(auth) = client_auth.or(keystore.as_ref().map(|_| "required")) {
        set("ssl.client.auth", auth);
    }
    let truststore = image.kafka("TLS_TRUSTSTORE_FILE").map(str::to_owned);
    let truststore = truststore.or(file(&format!("truststore.{kind}")));
    let password = value(image, "CERTIFICATE_PASSWORD")?;
    for (key, value) in [
        ("ssl.keystore.location", &keystore),
        ("milena.ssl.key.location", &file("keystore.key")),
        (
            "ssl.truststore.location",
            &truststore.filter(|_| !is_given("ssl.truststore.certificates")),
        ),
        ("ssl.key.password", &password),
        ("ssl.keystore.password", &password),
        ("ssl.truststore.password", &password),
    ] {
        value.iter().for_each(|value| set(key, value));
    }
    Ok(defaults)
}

/// Returns the mounted JAAS file, or else one with the users of the variables.
pub(super) fn jaas_file(image: &Image) -> Result<Option<JaasFile>, String> {
    if let Some(path) = mounted(image, "kafka_jaas.conf") {
        let file = java_options::load(&path, &BTreeMap::new());
        return file
            .map(Some)
            .map_err(|error| format!("cannot use {}: {error}", path.display()));
    }
    let module = |mechanism: Mechanism, own: &Option<User>, users: &BTreeMap<String, String>| {
        let mut jaas = Jaas {
            module: mechanism.login_module().to_owned(),
            options: BTreeMap::new(),
        };
        if let Some((name, password)) = own.clone() {
            jaas.options.extend([
                ("username".to_owned(), name),
                ("password".to_owned(), password),
            ]);
        }
        jaas.options.extend(
            users
                .iter()
                .map(|(name, password)| (format!("user_{name}"), password.clone())),
        );
        jaas
    };
    let mut users = broker_users(image)?;
    let mut own = node_user(image, "INTER_BROKER")?;
    if let Some((name, password)) = &mut own {
        password.clone_from(&users[name]);
    }
    let controller = node_user(image, "CONTROLLER")?;
    if users.is_empty() && controller.is_none() {
        return Ok(None);
    }
    let scram = Mechanism::Scram(ScramMechanism::ALL[0]);
    let mut file = JaasFile::default();
    file.add("KafkaServer", module(Mechanism::Plain, &own, &users));
    file.add("KafkaServer", module(scram, &own, &BTreeMap::new()));
    // Without this section, the clients' passwords would also open the controller listener.
    users.clear();
    users.extend(controller.clone());
    let section = format!("{}.KafkaServer", controller_listener(image));
    file.add(&section, module(Mechanism::Plain, &controller, &users));
    Ok(Some(file))
}

/// Gives a new node the SCRAM credentials of the users, if a listener enables SCRAM.
pub(super) fn store_scram_users(
    image: &Image,
    config: &ServerConfig,
    environment: &Environment,
) -> Result<(), String> {
    let metadata = config.log_dirs.absolute_metadata();
    let is_enabled = |mechanism: &ScramMechanism| {
        (config.sasl.listeners.values()).any(|rules| rules.find(mechanism.name()).is_some())
    };
    let mut users = Vec::new();
    for (name, password) in broker_users(image)? {
        for mechanism in ScramMechanism::ALL.into_iter().filter(is_enabled) {
            let salt = new_salt((environment.random)());
            let credential =
                ScramCredential::of_password(mechanism, &password, salt, ITERATIONS_MIN);
            users.push((name.clone(), mechanism, credential));
        }
    }
    if users.is_empty() || metadata.join(META_PROPERTIES).exists() {
        return Ok(());
    }
    let disk = environment.disk.as_ref();
    disk.create_dir_all(&metadata)
        .and_then(|()| bootstrap_users::write(disk, &metadata, users))
        .map_err(|error| error.to_string())
}
