//! Explanations for names that are not broker keys: removed keys, common mistakes, and Kafka's
//! internal keys.
//!
//! A file with such a name still starts the broker, with a warning that names the replacement if
//! there is one. Called by `unknown_keys`.

/// Returns why this name is ignored, if it is a known one.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    const NO_ZOOKEEPER: &str = "Kafka 4 and Milena do not use ZooKeeper";
    const OLD_FORMATS: &str = "record formats before v2 were removed in Kafka 4.0";
    const GONE: &str = "it was removed from Kafka";
    Some(match name {
        name if name.starts_with("zookeeper.") => NO_ZOOKEEPER,
        "control.plane.listener.name"
        | "broker.id.generation.enable"
        | "reserved.broker.max.id"
        | "zookeeper" => NO_ZOOKEEPER,
        "port" | "host.name" | "host" => {
            "set the bind address in listeners, for example listeners=PLAINTEXT://127.0.0.1:9092, and the address for clients in advertised.listeners"
        }
        "advertised.host.name" | "advertised.host" | "advertised.port" => {
            "set the address for clients in advertised.listeners, for example advertised.listeners=PLAINTEXT://broker.example.org:9092"
        }
        "data.dir" | "data.dirs" | "datadir" => "set the data directories in log.dirs",
        "partitions" => "the number of partitions of a new topic is num.partitions",
        "replicas" | "num.replicas" => {
            "the number of replicas of a new topic is default.replication.factor"
        }
        "bootstrap.servers" | "group.id" | "client.id" | "acks" | "auto.offset.reset" => {
            "it is a client key; set it in the client's configuration"
        }
        "log.message.format.version"
        | "log.message.downconversion.enable"
        | "inter.broker.protocol.version"
        | "log.message.timestamp.difference.max.ms" => OLD_FORMATS,
        "client.users"
        | "client.passwords"
        | "client.listener.name"
        | "inter.broker.user"
        | "inter.broker.password"
        | "controller.user"
        | "controller.password" => {
            "it is read only as a variable of Bitnami's image; set users in a JAAS file or in listener.name.NAME.MECHANISM.sasl.jaas.config"
        }
        "certificate.password" | "tls.type" | "tls.client.auth" | "tls.truststore.file" => {
            "it is read only as a variable of Bitnami's image; set ssl.keystore.*, ssl.truststore.* and ssl.client.auth"
        }
        name if name.starts_with("config.providers.") => {
            "a provider must be listed in config.providers, and has only the keys class, param.allowed.paths and param.allowlist.pattern"
        }
        "delegation.token.master.key" => "it was renamed to delegation.token.secret.key",
        "leader.imbalance.per.broker.percentage"
        | "offsets.commit.required.acks"
        | "metadata.max.snapshot.interval.ms"
        | "controlled.shutdown.max.retries"
        | "controlled.shutdown.retry.backoff.ms"
        | "num.network.processors"
        | "quota.producer.default"
        | "quota.consumer.default"
        | "auto.include.jmx.reporter"
        | "group.coordinator.new.enable" => GONE,
        "unstable.api.versions.enable" | "unstable.feature.versions.enable" => {
            "Milena has no unstable versions of requests or features"
        }
        name if INTERNAL.contains(&name) => {
            "it is an internal Kafka key without an equivalent in Milena"
        }
        _ => return None,
    })
}

/// Kafka 4.4's internal, undocumented keys. Those that have an effect in Milena are in the key
/// tables instead.
const INTERNAL: &[&str] = &[
    "controller.performance.always.log.threshold.ms",
    "controller.performance.sample.period.ms",
    "group.consumer.assignor.offload.enable",
    "group.consumer.regex.refresh.interval.ms",
    "group.share.assignor.offload.enable",
    "group.share.dlq.manager.class.name",
    "group.share.initialize.retry.interval.ms",
    "group.share.persister.class.name",
    "group.streams.acceptable.recovery.lag",
    "group.streams.assignor.offload.enable",
    "group.streams.max.warmup.replicas",
    "group.streams.min.task.offset.interval.ms",
    "group.streams.num.warmup.replicas",
    "group.streams.task.offset.interval.ms",
    "internal.metadata.delete.delay.millis",
    "internal.metadata.log.segment.bytes",
    "internal.metadata.max.batch.size.in.bytes",
    "remote.log.index.file.cache.ttl.ms",
    "remote.log.manager.task.retry.backoff.max.ms",
    "remote.log.manager.task.retry.backoff.ms",
    "remote.log.manager.task.retry.jitter",
    "server.max.startup.time.ms",
    "share.coordinator.cold.partition.snapshot.interval.ms",
    "share.coordinator.state.topic.prune.interval.ms",
    "unclean.leader.election.interval.ms",
];
