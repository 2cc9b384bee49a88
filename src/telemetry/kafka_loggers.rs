//! Maps Kafka's logger names to the Milena modules that write the corresponding lines.
//!
//! Scripts change levels by these names (`kafka-configs --entity-type broker-loggers`), through the
//! `BROKER_LOGGER` config resource. The level of a name is that of its module, so names that share
//! a module change together. An unlisted name is not a logger.

/// Commonly configured Kafka loggers, each with the equivalent module.
pub const KAFKA_LOGGERS: &[(&str, &str)] = &[
    ("kafka", "milena"),
    ("kafka.authorizer.logger", "milena::api::authorization"),
    ("kafka.cluster.Partition", "milena::actors::partition"),
    ("kafka.controller", "milena::actors::quorum::controller"),
    ("kafka.coordinator.group", "milena::actors::groups"),
    ("kafka.log", "milena::storage"),
    ("kafka.log.LogCleaner", "milena::actors::cleaner"),
    ("kafka.log.LogManager", "milena::actors::log_dir"),
    ("kafka.network", "milena::net"),
    ("kafka.network.Processor", "milena::net"),
    ("kafka.network.RequestChannel$", "milena::api"),
    ("kafka.network.SocketServer", "milena::net"),
    ("kafka.request.logger", "milena::api"),
    ("kafka.server", "milena"),
    ("kafka.server.BrokerServer", "milena::broker"),
    (
        "kafka.server.ControllerServer",
        "milena::actors::quorum::controller",
    ),
    ("kafka.server.KafkaApis", "milena::api"),
    (
        "kafka.server.ReplicaManager",
        "milena::actors::partition::host",
    ),
    ("org.apache.kafka", "milena"),
    ("org.apache.kafka.common.network", "milena::net"),
    ("org.apache.kafka.common.network.Selector", "milena::net"),
    (
        "org.apache.kafka.controller",
        "milena::actors::quorum::controller",
    ),
    (
        "org.apache.kafka.controller.QuorumController",
        "milena::actors::quorum::controller",
    ),
    (
        "org.apache.kafka.coordinator.group",
        "milena::actors::groups",
    ),
    (
        "org.apache.kafka.coordinator.group.GroupCoordinatorService",
        "milena::actors::groups",
    ),
    (
        "org.apache.kafka.coordinator.group.GroupMetadataManager",
        "milena::actors::groups",
    ),
    (
        "org.apache.kafka.image.loader.MetadataLoader",
        "milena::actors::quorum::metadata",
    ),
    ("org.apache.kafka.raft", "openraft"),
    ("org.apache.kafka.raft.KafkaRaftClient", "openraft"),
    ("org.apache.kafka.server", "milena"),
    ("org.apache.kafka.storage", "milena::storage"),
    (
        "org.apache.kafka.storage.internals.log.Cleaner",
        "milena::actors::cleaner",
    ),
    (
        "org.apache.kafka.storage.internals.log.LogCleaner",
        "milena::actors::cleaner",
    ),
    (
        "org.apache.kafka.storage.internals.log.LogCleaner$CleanerThread",
        "milena::actors::cleaner",
    ),
    (
        "org.apache.kafka.storage.internals.log.LogManager",
        "milena::actors::log_dir",
    ),
    (
        "org.apache.kafka.storage.internals.log.UnifiedLog",
        "milena::storage::log",
    ),
    ("state.change.logger", "milena::actors::quorum::controller"),
];

/// Returns the module for a Kafka logger name, or for a Milena module path written with dots.
pub fn module_of(logger: &str) -> String {
    let known = KAFKA_LOGGERS.iter().find(|(name, _)| *name == logger);
    known.map_or_else(
        || logger.replace('.', "::"),
        |(_, module)| (*module).to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_module_that_is_named_exists() {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for (name, module) in KAFKA_LOGGERS {
            if *module == "openraft" {
                continue;
            }
            let exists = crate::log_levels::RENAMED
                .iter()
                .filter_map(|(path, logger)| {
                    Some(format!("{path}{}", module.strip_prefix(logger)?))
                })
                .map(|path| source.join(path.replace("milena_", "").replace("::", "/")))
                .any(|path| path.is_dir() || path.with_extension("rs").is_file());
            assert!(exists, "{name}: {module}");
        }
    }

    #[test]
    fn a_logger_is_found_by_either_name() {
        assert_eq!(module_of("kafka.server.KafkaApis"), "milena::api");
        assert_eq!(module_of("milena.net"), "milena::net");
        assert_eq!(module_of("root"), "root");
    }
}
