//! Kafka's broker keys for tiered storage. The keys of the store itself are in `object_store`.

use super::entry::{boolean, int, long, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

const BUILT_IN_STORE: &str = "Without effect: the object stores are built in.";
const BUILT_IN_METADATA: &str =
    "Without effect: remote segments are tracked by manifests in the object store.";

pub(super) const KEYS: &[ConfigKey] = &[
    boolean("remote.log.storage.system.enable", "false")
        .doc("Whether topics may use tiered storage. It requires an object store, such as `milena.tier.directory` or `rsm.config.storage.s3.bucket.name`."),
    unset("remote.log.storage.manager.class.name", ConfigType::String)
        .doc("In Kafka, the `RemoteStorageManager` implementation.")
        .deviates(BUILT_IN_STORE),
    unset("remote.log.storage.manager.class.path", ConfigType::String)
        .doc("In Kafka, the class path of the `RemoteStorageManager`.")
        .deviates(BUILT_IN_STORE),
    string("remote.log.storage.manager.impl.prefix", "rsm.config.")
        .only("rsm.config.", "The keys of the object store always start with `rsm.config.`.")
        .doc("The prefix of the keys of the object store."),
    string(
        "remote.log.metadata.manager.class.name",
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
    )
    .doc("In Kafka, the `RemoteLogMetadataManager` implementation.")
    .deviates(BUILT_IN_METADATA),
    unset("remote.log.metadata.manager.class.path", ConfigType::String)
        .doc("In Kafka, the class path of the `RemoteLogMetadataManager`.")
        .deviates(BUILT_IN_METADATA),
    string("remote.log.metadata.manager.impl.prefix", "rlmm.config.")
        .doc("In Kafka, the prefix of the keys that are passed to the `RemoteLogMetadataManager`.")
        .deviates(BUILT_IN_METADATA),
    unset(
        "remote.log.metadata.manager.listener.name",
        ConfigType::String,
    )
    .doc("In Kafka, the listener through which the `RemoteLogMetadataManager` connects to the local broker.")
    .deviates(BUILT_IN_METADATA),
    int("remote.log.metadata.custom.metadata.max.bytes", "128")
        .at_least(0)
        .doc("The maximum size of the custom metadata that a remote store may attach to a segment, in bytes.")
        .deviates(BUILT_IN_METADATA),
    long("remote.log.index.file.cache.total.size.bytes", "1073741824")
        .at_least(1)
        .cluster_wide()
        .doc("The disk space for caching indexes fetched from remote storage, in bytes.")
        .deviates("Without effect: indexes are small and are cached in at most 32 MiB of memory."),
    int("remote.log.manager.thread.pool.size", "2")
        .at_least(1)
        .doc("The former name of `remote.log.manager.follower.thread.pool.size`.")
        .deviates("Without effect: each partition runs this work as an asynchronous task."),
    int("remote.log.manager.follower.thread.pool.size", "2")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that look up the highest remote offset of follower partitions.")
        .deviates("Without effect: each partition runs this work as an asynchronous task."),
    int("remote.log.manager.copier.thread.pool.size", "10")
        .at_least(1)
        .at_start_here()
        .doc("The maximum number of segments that are copied to remote storage at the same time."),
    int("remote.log.manager.expiration.thread.pool.size", "10")
        .at_least(1)
        .cluster_wide()
        .doc("The number of threads that delete expired segments from remote storage.")
        .deviates("Without effect: each partition runs this work as an asynchronous task."),
    long("remote.log.manager.task.interval.ms", "30000")
        .at_least(1)
        .doc("How often logs are checked for segments to copy to or delete from remote storage, in milliseconds."),
    long(
        "remote.log.manager.copy.max.bytes.per.second",
        "9223372036854775807",
    )
    .at_least(1)
    .cluster_wide()
    .doc("The maximum rate of copying to remote storage, in bytes per second."),
    int("remote.log.manager.copy.quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which the remote copy rate is measured.")
        .deviates("Without effect: uploads are paced continuously."),
    int("remote.log.manager.copy.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample of the remote copy rate, in seconds.")
        .deviates("Without effect: uploads are paced continuously."),
    long(
        "remote.log.manager.fetch.max.bytes.per.second",
        "9223372036854775807",
    )
    .at_least(1)
    .cluster_wide()
    .doc("The maximum rate at which Fetch requests download from remote storage, in bytes per second. Reads from the cache are not limited."),
    int("remote.log.manager.fetch.quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which the remote fetch rate is measured.")
        .deviates("Without effect: downloads are paced continuously."),
    int("remote.log.manager.fetch.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample of the remote fetch rate, in seconds.")
        .deviates("Without effect: downloads are paced continuously."),
    int("remote.log.reader.threads", "10")
        .at_least(1)
        .cluster_wide()
        .doc("The maximum number of chunks that are downloaded from remote storage at the same time."),
    int("remote.log.reader.max.pending.tasks", "100")
        .at_least(1)
        .doc("The maximum number of queued downloads from remote storage. Further reads wait for room in the queue."),
    int("remote.fetch.max.wait.ms", "500")
        .at_least(1)
        .cluster_wide()
        .doc("How long a Fetch request waits for remote storage, in milliseconds. The download continues afterwards."),
    long("remote.list.offsets.request.timeout.ms", "30000")
        .at_least(1)
        .cluster_wide()
        .doc("How long a ListOffsets request waits for remote storage, in milliseconds."),
    long("milena.tier.cache.bytes", "1073741824")
        .at_least(-1)
        .aliases(&[("rsm.config.fetch.chunk.cache.size", 1)])
        .doc("The disk space for chunks downloaded from remote storage, in bytes. -1 selects the default."),
    unset("rsm.config.fetch.chunk.cache.size", ConfigType::Long)
        .at_least(-1)
        .doc("Aiven's name for `milena.tier.cache.bytes`."),
    unset("milena.tier.cache.dir", ConfigType::String)
        .aliases(&[("rsm.config.fetch.chunk.cache.path", 1)])
        .doc("The directory for chunks downloaded from remote storage. The default is the first log directory."),
    unset("rsm.config.fetch.chunk.cache.path", ConfigType::String)
        .doc("Aiven's name for `milena.tier.cache.dir`."),
    long("milena.tier.read.ahead.bytes", "33554432")
        .at_least(0)
        .aliases(&[("rsm.config.fetch.chunk.cache.prefetch.max.size", 1)])
        .doc("How far a partition is downloaded ahead of a consumer that reads from remote storage, in bytes."),
    unset(
        "rsm.config.fetch.chunk.cache.prefetch.max.size",
        ConfigType::Long,
    )
    .at_least(0)
    .doc("Aiven's name for `milena.tier.read.ahead.bytes`."),
];
