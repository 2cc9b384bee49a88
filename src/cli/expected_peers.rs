//! Refuses to create a cluster of one from the configuration of a broker that expects peers.
//!
//! Brokers with `zookeeper.connect` find each other only through ZooKeeper, so each would form a
//! cluster of its own, and all would seem healthy. A node that already has data always starts.

use milena_config::{Notice, Place, ServerConfig};
use milena_storage::log_dir::META_PROPERTIES;

const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const REPLICA_KEYS: [&str; 5] = [
    OFFSETS_REPLICAS,
    "default.replication.factor",
    "min.insync.replicas",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// A port that no listener of the usual set-ups has.
const CONTROLLER_PORT: u16 = 9199;

/// The names of a configuration that is in variables.
#[derive(Clone, Copy)]
pub(super) struct VariableNames {
    pub(super) zookeeper: &'static str,
    /// The prefix that takes precedence over the others in use.
    pub(super) prefix: &'static str,
}

/// Checks a configuration that has `zookeeper.connect`, and warns if the broker runs alone.
/// `other_evidence` is from outside the configuration.
pub(super) fn check(
    config: &ServerConfig,
    other_evidence: Option<String>,
    names: Option<VariableNames>,
) -> Result<Option<Notice>, String> {
    let is_alone = config.quorum_nodes().is_ok_and(|it| it.names_only_itself());
    if !is_alone || config.values.get_set("controller.quorum.voters").is_some() {
        return Ok(None);
    }
    let is_new = !config
        .log_dirs
        .absolute_metadata()
        .join(META_PROPERTIES)
        .exists();
    match evidence(config).or(other_evidence) {
        Some(evidence) if is_new => Err(advice(config, &evidence, names)),
        _ => Ok(Some(Notice::Warned(
            "this broker is a cluster of its own; if other brokers use the same ZooKeeper, give all of them controller.quorum.voters".to_owned(),
        ))),
    }
}

/// Whether an id is like that of the second or a later one of several brokers, as 2 and 1003 are.
pub(super) fn is_later_id(id: i32) -> bool {
    (2..=9).contains(&(id % 100))
}

/// Returns a setting that a broker without peers would not have.
fn evidence(config: &ServerConfig) -> Option<String> {
    let count = |key: &str| {
        let set = config.values.get_set(key)?;
        set.text
            .parse::<i32>()
            .ok()
            .filter(|_| !matches!(set.place, Place::Derived(_)))
    };
    if let Some(key) = REPLICA_KEYS.iter().find(|key| count(key) > Some(1)) {
        return Some(format!("{key}={}", count(key)?));
    }
    let mut addresses = config.listeners.open.iter().map(|it| &it.advertised);
    if let Some(address) = addresses.clone().find(|it| is_numbered(&it.host)) {
        return Some(format!("the host name {}", address.host));
    }
    // A widely copied example gives its only broker the id 2.
    let id = config.node.id.0;
    let is_example = id == 2
        && count(OFFSETS_REPLICAS) == Some(1)
        && addresses.all(|it| it.port % 10_000 == 9092);
    (is_later_id(id) && !is_example).then(|| format!("the broker id {id}"))
}

/// Whether a host is named like the second or a later one of several, as `kafka-2` and `broker-b` are.
fn is_numbered(host: &str) -> bool {
    let label = host.split('.').next().unwrap_or(host);
    let split = label.rsplit_once("kafka").or(label.rsplit_once("broker"));
    split.is_some_and(|(_, suffix)| {
        matches!(suffix.as_bytes(), [b'-' | b'_', b'b'..=b'f'])
            || suffix
                .trim_start_matches(['-', '_'])
                .parse()
                .is_ok_and(is_later_id)
    })
}

fn advice(config: &ServerConfig, evidence: &str, names: Option<VariableNames>) -> String {
    let name = |key: &str| {
        names.map_or(key.to_owned(), |it| {
            format!("{}{}", it.prefix, key.replace('.', "_").to_uppercase())
        })
    };
    let open = &config.listeners.open;
    let listeners: String = open.iter().map(|it| format!("{it},")).collect();
    let protocols: String = open
        .iter()
        .map(|it| format!("{}:{},", it.name, it.protocol.name()))
        .collect();
    let zookeeper = names.map_or("zookeeper.connect", |it| it.zookeeper);
    let roles = name("process.roles");
    let settings = [
        ("node.id", config.node.id.to_string()),
        (
            "controller.quorum.voters",
            [1, 2, 3]
                .map(|it| format!("{it}@HOST-{it}:{CONTROLLER_PORT}"))
                .join(","),
        ),
        (
            "listeners",
            format!("{listeners}CONTROLLER://:{CONTROLLER_PORT}"),
        ),
        (
            "listener.security.protocol.map",
            format!("{protocols}CONTROLLER:PLAINTEXT"),
        ),
    ];
    let settings: String = settings
        .iter()
        .map(|(key, value)| format!("\n  {}={value}", name(key)))
        .collect();
    format!(
        "{zookeeper} and {evidence} suggest that this broker has peers, but Milena does not use ZooKeeper, so each would form its own cluster. If it is the only broker, remove {zookeeper}. Otherwise set these on every broker, with the ids and host names of up to three brokers as the voters, and {roles}=broker on the others:{settings}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evidence_in(settings: &str) -> Option<String> {
        let pairs = Vec::from_iter(settings.split(' ').filter_map(|it| it.split_once('=')));
        evidence(&ServerConfig::of(&pairs).unwrap())
    }

    #[test]
    fn replicas_numbered_hosts_and_small_ids_suggest_peers() {
        let example =
            "broker.id=2 offsets.topic.replication.factor=1 advertised.listeners=PLAINTEXT://";
        for (settings, expected) in [
            ("broker.id=1", None),
            ("broker.id=1001", None),
            ("advertised.listeners=PLAINTEXT://kafka1:9092", None),
            ("advertised.listeners=PLAINTEXT://3fa85f645712:9092", None),
            ("advertised.listeners=PLAINTEXT://10.0.0.2:9092", None),
            (&format!("{example}localhost:29092"), None),
            (&format!("{example}localhost:9094"), Some("the broker id 2")),
            (
                &format!("{example}kafka-2:9092"),
                Some("the host name kafka-2"),
            ),
            ("broker.id=1002", Some("the broker id 1002")),
            ("advertised.listeners=PLAINTEXT://kafka-a:9092", None),
            (
                "advertised.listeners=PLAINTEXT://kafka-b:9092",
                Some("the host name kafka-b"),
            ),
            ("broker.id=3", Some("the broker id 3")),
            (
                "default.replication.factor=2",
                Some("default.replication.factor=2"),
            ),
        ] {
            assert_eq!(evidence_in(settings).as_deref(), expected, "{settings}");
        }
    }
}
