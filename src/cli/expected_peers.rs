//! Refuses to create a cluster of one from the configuration of a broker that expects peers.
//!
//! Brokers with `zookeeper.connect` find each other only through ZooKeeper, so each would form a
//! cluster of its own, and all would seem healthy. A node that already has data always starts.

use milena_config::{Place, ServerConfig};
use milena_storage::log_dir::META_PROPERTIES;

const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const REPLICA_KEYS: [&str; 5] = [
    OFFSETS_REPLICAS,
    "default.replication.factor",
    "min.insync.replicas",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// Checks a configuration that has `zookeeper.connect`. `topic_replicas` is the largest replication
/// factor of the topics that it creates.
pub(super) fn check(
    config: &ServerConfig,
    topic_replicas: i16,
    uses_variables: bool,
) -> Result<(), String> {
    let is_alone = config.quorum_nodes().is_ok_and(|it| it.names_only_itself());
    let has_voters = config.values.get_set("controller.quorum.voters").is_some();
    let is_new = !config
        .log_dirs
        .absolute_metadata()
        .join(META_PROPERTIES)
        .exists();
    let of_topics = (topic_replicas > 1).then(|| format!("a topic with {topic_replicas} replicas"));
    match evidence(config).or(of_topics) {
        Some(evidence) if is_alone && !has_voters && is_new => {
            Err(advice(config, &evidence, uses_variables))
        }
        _ => Ok(()),
    }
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
    ((2..=9).contains(&id) && !is_example).then(|| format!("the broker id {id}"))
}

/// Whether a host is named like the second or a later one of several, as in `kafka-2`.
fn is_numbered(host: &str) -> bool {
    let label = host.split('.').next().unwrap_or(host);
    label
        .strip_suffix(|it| matches!(it, '2'..='9'))
        .is_some_and(|stem| {
            let stem = stem
                .strip_suffix('0')
                .unwrap_or(stem)
                .trim_end_matches(['-', '_']);
            stem.ends_with("kafka") || stem.ends_with("broker")
        })
}

fn advice(config: &ServerConfig, evidence: &str, uses_variables: bool) -> String {
    let name = |key: &str| {
        if uses_variables {
            format!("KAFKA_{}", key.replace('.', "_").to_uppercase())
        } else {
            key.to_owned()
        }
    };
    let open = &config.listeners.open;
    let listeners: String = open.iter().map(|it| format!("{it},")).collect();
    let protocols: String = open
        .iter()
        .map(|it| format!("{}:{},", it.name, it.protocol.name()))
        .collect();
    let zookeeper = name("zookeeper.connect");
    let settings = [
        ("node.id", config.node.id.to_string()),
        (
            "controller.quorum.voters",
            "1@HOST-1:9099,2@HOST-2:9099,3@HOST-3:9099".to_owned(),
        ),
        ("listeners", format!("{listeners}CONTROLLER://:9099")),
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
        "{zookeeper} and {evidence} suggest that this broker has peers, but Milena does not use ZooKeeper, so each would form its own cluster. If it is the only broker, remove {zookeeper}. Otherwise set these on every broker, with the ids and host names of your brokers:{settings}"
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
