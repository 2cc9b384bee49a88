//! Keys of tiered storage, which is not implemented yet.
//!
//! Enabling it is rejected. The other keys are accepted and ignored, as Kafka does while tiered
//! storage is disabled, so that a file written for Kafka still loads.

use super::entry::{NO_CLASSES, NO_TIERING, TIERING_REFUSED, boolean, int, long, string, unset};
use crate::model::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    boolean("remote.log.storage.system.enable", "false")
        .only("false", TIERING_REFUSED)
        .doc("Whether tiered storage is enabled."),
    unset("remote.log.storage.manager.class.name", ConfigType::String)
        .only("", NO_CLASSES)
        .doc("In Kafka, the `RemoteStorageManager` implementation."),
    unset("remote.log.storage.manager.class.path", ConfigType::String)
        .doc("In Kafka, the class path of the `RemoteStorageManager`.")
        .deviates(NO_TIERING),
    string("remote.log.storage.manager.impl.prefix", "rsm.config.")
        .doc("In Kafka, the prefix of the keys that are passed to the `RemoteStorageManager`.")
        .deviates(NO_TIERING),
    string(
        "remote.log.metadata.manager.class.name",
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
    )
    .doc("In Kafka, the `RemoteLogMetadataManager` implementation.")
    .deviates(NO_TIERING),
    unset("remote.log.metadata.manager.class.path", ConfigType::String)
        .doc("In Kafka, the class path of the `RemoteLogMetadataManager`.")
        .deviates(NO_TIERING),
    string("remote.log.metadata.manager.impl.prefix", "rlmm.config.")
        .doc("In Kafka, the prefix of the keys that are passed to the `RemoteLogMetadataManager`.")
        .deviates(NO_TIERING),
    unset(
        "remote.log.metadata.manager.listener.name",
        ConfigType::String,
    )
    .doc("In Kafka, the listener through which the `RemoteLogMetadataManager` connects to the local broker.")
    .deviates(NO_TIERING),
    int("remote.log.metadata.custom.metadata.max.bytes", "128")
        .at_least(0)
        .doc("The maximum size of the custom metadata that a remote store may attach to a segment, in bytes.")
        .deviates(NO_TIERING),
    long("remote.log.index.file.cache.total.size.bytes", "1073741824")
        .at_least(1)
        .cluster_wide()
        .doc("The disk space for caching indexes fetched from remote storage, in bytes.")
        .deviates(NO_TIERING),
    int("remote.log.manager.thread.pool.size", "2")
        .at_least(1)
        .doc("The former name of `remote.log.manager.follower.thread.pool.size`.")
        .deviates(NO_TIERING),
    int("remote.log.manager.follower.thread.pool.size", "2")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that look up the highest remote offset of follower partitions.")
        .deviates(NO_TIERING),
    int("remote.log.manager.copier.thread.pool.size", "10")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that copy segments to remote storage.")
        .deviates(NO_TIERING),
    int("remote.log.manager.expiration.thread.pool.size", "10")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that delete expired segments from remote storage.")
        .deviates(NO_TIERING),
    long("remote.log.manager.task.interval.ms", "30000")
        .at_least(1)
        .doc("How often logs are checked for segments to copy to or delete from remote storage, in milliseconds.")
        .deviates(NO_TIERING),
    long(
        "remote.log.manager.copy.max.bytes.per.second",
        "9223372036854775807",
    )
    .at_least(1)
    .cluster_wide()
    .doc("The maximum rate of copying to remote storage, in bytes per second.")
    .deviates(NO_TIERING),
    int("remote.log.manager.copy.quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which the remote copy rate is measured.")
        .deviates(NO_TIERING),
    int("remote.log.manager.copy.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample of the remote copy rate, in seconds.")
        .deviates(NO_TIERING),
    long(
        "remote.log.manager.fetch.max.bytes.per.second",
        "9223372036854775807",
    )
    .at_least(1)
    .cluster_wide()
    .doc("The maximum rate of fetching from remote storage, in bytes per second.")
    .deviates(NO_TIERING),
    int("remote.log.manager.fetch.quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which the remote fetch rate is measured.")
        .deviates(NO_TIERING),
    int("remote.log.manager.fetch.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample of the remote fetch rate, in seconds.")
        .deviates(NO_TIERING),
    int("remote.log.reader.threads", "10")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that read from remote storage.")
        .deviates(NO_TIERING),
    int("remote.log.reader.max.pending.tasks", "100")
        .at_least(1)
        .doc("The maximum number of queued reads from remote storage.")
        .deviates(NO_TIERING),
    int("remote.fetch.max.wait.ms", "500")
        .at_least(1)
        .cluster_wide()
        .doc("How long a Fetch request waits for remote storage, in milliseconds.")
        .deviates(NO_TIERING),
    long("remote.list.offsets.request.timeout.ms", "30000")
        .at_least(1)
        .cluster_wide()
        .doc("How long a ListOffsets request waits for remote storage, in milliseconds.")
        .deviates(NO_TIERING),
];
