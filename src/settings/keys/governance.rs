//! Keys of the audit log and of the topic policy.

use super::entry::{MILENA_SPECIFIC, int, list, long, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const AUDIT: &[ConfigKey] = &[
    list("milena.audit.events", "change,login,denial")
        .list_of(&["change", "login", "denial", "read", "write"])
        .doc("The types of events that the audit log records. An empty list disables it.")
        .deviates(MILENA_SPECIFIC),
    unset("milena.audit.file", ConfigType::String)
        .doc("The file of the audit log, in an existing directory. Without one, its lines go to the logger `milena::audit`.")
        .deviates(MILENA_SPECIFIC),
    long("milena.audit.file.bytes", "104857600")
        .at_least(1024)
        .doc("The size at which the audit log's file is rotated, in bytes.")
        .deviates(MILENA_SPECIFIC),
    int("milena.audit.file.backups", "9")
        .between(1, 1000)
        .doc("The number of rotated files of the audit log that are kept.")
        .deviates(MILENA_SPECIFIC),
];

const fn policy(name: &'static str, config_type: ConfigType) -> ConfigKey {
    unset(name, config_type)
        .cluster_wide()
        .deviates(MILENA_SPECIFIC)
}

pub(super) const TOPIC_POLICY: &[ConfigKey] = &[
    policy("milena.topic.policy.name.pattern", ConfigType::String)
        .doc("A regular expression in RE2 syntax that the whole name of a new topic must match."),
    policy("milena.topic.policy.partitions.min", ConfigType::Int)
        .at_least(1)
        .doc("The fewest partitions of a new topic."),
    policy("milena.topic.policy.partitions.max", ConfigType::Int)
        .at_least(1)
        .doc("The most partitions of a new or extended topic."),
    policy(
        "milena.topic.policy.replication.factor.min",
        ConfigType::Int,
    )
    .at_least(1)
    .doc("The lowest replication factor of a new or reassigned topic."),
    policy(
        "milena.topic.policy.replication.factor.max",
        ConfigType::Int,
    )
    .at_least(1)
    .doc("The highest replication factor of a new or reassigned topic."),
    policy(
        "milena.topic.policy.min.insync.replicas.min",
        ConfigType::Int,
    )
    .at_least(1)
    .doc("The lowest `min.insync.replicas` of a new or altered topic."),
    policy(
        "milena.topic.policy.min.insync.replicas.max",
        ConfigType::Int,
    )
    .at_least(1)
    .doc("The highest `min.insync.replicas` of a new or altered topic."),
    policy("milena.topic.policy.retention.ms.min", ConfigType::Long)
        .at_least(0)
        .doc("The lowest `retention.ms` of a new or altered topic."),
    policy("milena.topic.policy.retention.ms.max", ConfigType::Long)
        .at_least(0)
        .doc("The highest `retention.ms` of a new or altered topic. It also forbids -1."),
    policy("milena.topic.policy.retention.bytes.min", ConfigType::Long)
        .at_least(0)
        .doc("The lowest `retention.bytes` of a new or altered topic."),
    policy("milena.topic.policy.retention.bytes.max", ConfigType::Long)
        .at_least(0)
        .doc("The highest `retention.bytes` of a new or altered topic. It also forbids -1."),
];
