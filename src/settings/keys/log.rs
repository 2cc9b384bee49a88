//! Keys of the log: directories, segments, retention, flushing, timestamps. Many are the defaults
//! of a topic key. Read by `config::server_config` and, through the topic table, by `metadata`.
//!
//! Invariant: a topic key and its broker synonym have the same bounds.

use super::entry::{PRODUCED_ONLY, boolean, int, list, long, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    list("log.dirs", "./milena-data")
        .not_empty()
        .aliases(&[("log.dir", 1)])
        .doc("The directories that store partition logs, comma-separated. List one directory per disk; partitions are spread across them.")
        .deviates("Defaults to ./milena-data; Kafka's default is /tmp/kafka-logs."),
    unset("log.dir", ConfigType::List)
        .doc("An alias of `log.dirs`, used if that key is not set.")
        .deviates("Has no default of its own."),
    list("cordoned.log.dirs", "")
        .per_broker()
        .doc("The entries of `log.dirs` that receive no new partitions and cannot be the destination of a replica move; `*` means all. Set it before you drain a disk or a broker."),
    long("log.dir.failure.timeout.ms", "30000")
        .at_least(1)
        .doc("How long the broker tries to report a failed log directory to the controller before it shuts down, in milliseconds."),
    int("num.recovery.threads.per.data.dir", "2")
        .at_least(1)
        .at_start_here()
        .doc("The number of threads per log directory that load and recover logs at startup. Increase it to shorten recovery after an unclean shutdown.")
        .deviates("The flush at shutdown uses `milena.disk.threads.per.log.dir` instead."),
    int("log.segment.bytes", "1073741824")
        .at_least(1_048_576)
        .cluster_wide()
        .doc("The size at which a log rolls a new segment, in bytes. Retention and compaction work on whole segments, so smaller segments free space sooner and need more files. Default for the topic key `segment.bytes`."),
    unset("log.roll.ms", ConfigType::Long)
        .at_least(1)
        .cluster_wide()
        .aliases(&[("log.roll.hours", 3_600_000)])
        .doc("The age at which a log rolls a new segment even if the active one is not full, in milliseconds. Takes precedence over `log.roll.hours`. Default for the topic key `segment.ms`."),
    int("log.roll.hours", "168")
        .at_least(1)
        .doc("The age at which a log rolls a new segment, in hours. Used if `log.roll.ms` is not set."),
    unset("log.roll.jitter.ms", ConfigType::Long)
        .at_least(0)
        .cluster_wide()
        .aliases(&[("log.roll.jitter.hours", 3_600_000)])
        .doc("The maximum random time subtracted from the roll age, in milliseconds, so that logs do not all roll at once. Takes precedence over `log.roll.jitter.hours`. Default for the topic key `segment.jitter.ms`."),
    int("log.roll.jitter.hours", "0")
        .at_least(0)
        .doc("The maximum random time subtracted from the roll age, in hours. Used if `log.roll.jitter.ms` is not set."),
    unset("log.retention.ms", ConfigType::Long)
        .at_least(-1)
        .cluster_wide()
        .aliases(&[("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)])
        .doc("How long records are retained before their segment can be deleted, in milliseconds; -1 means no time limit. Takes precedence over `log.retention.minutes` and `log.retention.hours`. Default for the topic key `retention.ms`."),
    unset("log.retention.minutes", ConfigType::Int)
        .doc("How long records are retained, in minutes. Used if `log.retention.ms` is not set."),
    int("log.retention.hours", "168")
        .doc("How long records are retained, in hours. Used if neither `log.retention.ms` nor `log.retention.minutes` is set."),
    long("log.retention.bytes", "-1")
        .cluster_wide()
        .doc("The size of a partition's log above which its oldest segments are deleted, in bytes; -1 means no size limit. Set it to bound disk usage. Default for the topic key `retention.bytes`."),
    long("log.retention.check.interval.ms", "300000")
        .at_least(1)
        .doc("How often logs are checked for segments to delete, in milliseconds."),
    long("log.initial.task.delay.ms", "30000")
        .at_least(0)
        .doc("The delay between startup and the first retention check, in milliseconds. The first check runs after `log.retention.check.interval.ms` if that is shorter.")
        .deviates("An internal key in Kafka, which waits for the full delay even if the interval is shorter."),
    list("log.cleanup.policy", "delete")
        .list_of(&["compact", "delete"])
        .cluster_wide()
        .doc("How old records are removed: `delete` drops segments by age and size, `compact` keeps the latest record of each key, and both can be combined. Default for the topic key `cleanup.policy`."),
    int("log.index.interval.bytes", "4096")
        .at_least(0)
        .cluster_wide()
        .doc("The number of log bytes between two entries of the offset index. A smaller value makes offset lookups scan less and the index larger. Default for the topic key `index.interval.bytes`."),
    int("log.index.size.max.bytes", "10485760")
        .at_least(4)
        .cluster_wide()
        .doc("The maximum size of a segment's index, in bytes. The log rolls a new segment when the index is full. Default for the topic key `segment.index.bytes`."),
    long("log.segment.delete.delay.ms", "60000")
        .at_least(0)
        .cluster_wide()
        .doc("How long the files of a deleted segment stay on disk so that in-flight reads can finish, in milliseconds. Default for the topic key `file.delete.delay.ms`."),
    boolean("log.preallocate", "false")
        .cluster_wide()
        .doc("Whether disk space for a whole segment is allocated when the segment is created. Default for the topic key `preallocate`."),
    long("log.flush.interval.messages", "9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .doc("The number of records appended to a partition after which it is flushed to disk (fsync). 1 flushes every append before it is acknowledged, at a cost in latency. By default, durability relies on replication. Default for the topic key `flush.messages`."),
    unset("log.flush.interval.ms", ConfigType::Long)
        .at_least(0)
        .cluster_wide()
        .aliases(&[("log.flush.scheduler.interval.ms", 1)])
        .doc("The maximum time that a record stays in the page cache before it is flushed to disk (fsync), in milliseconds. Default for the topic key `flush.ms`."),
    long("log.flush.scheduler.interval.ms", "9223372036854775807")
        .doc("The value of `log.flush.interval.ms` if that key is not set, in milliseconds.")
        .deviates("Each log has its own flush timer; in Kafka this is also the interval at which all logs are checked."),
    int("log.flush.offset.checkpoint.interval.ms", "60000")
        .at_least(0)
        .doc("How often the recovery point of each log (the offset up to which it is flushed) is checkpointed, in milliseconds."),
    int("log.flush.start.offset.checkpoint.interval.ms", "60000")
        .at_least(0)
        .doc("How often the log start offset of each log is checkpointed, in milliseconds."),
    string("log.message.timestamp.type", "CreateTime")
        .one_of(&["CreateTime", "LogAppendTime"])
        .cluster_wide()
        .doc("Whether records keep the producer's timestamp (`CreateTime`) or get the broker's time of the append (`LogAppendTime`). Default for the topic key `message.timestamp.type`."),
    long("log.message.timestamp.before.max.ms", "9223372036854775807")
        .at_least(0)
        .cluster_wide()
        .doc("How far a record's `CreateTime` timestamp may be behind the broker's clock, in milliseconds; older records are rejected. Default for the topic key `message.timestamp.before.max.ms`."),
    long("log.message.timestamp.after.max.ms", "3600000")
        .at_least(0)
        .cluster_wide()
        .doc("How far a record's `CreateTime` timestamp may be ahead of the broker's clock, in milliseconds; later records are rejected. Default for the topic key `message.timestamp.after.max.ms`."),
    int("message.max.bytes", "1048588")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum size of a record batch after compression, in bytes. To allow larger records, increase it together with the producers' `max.request.size`. Default for the topic key `max.message.bytes`."),
    int("max.decompressed.message.bytes", "2147483639")
        .between(1, 2_147_483_639)
        .cluster_wide()
        .doc("The maximum decompressed size of a single record in a compressed batch, in bytes. A produced batch with a larger record is rejected. Default for the topic key of the same name.")
        .deviates(PRODUCED_ONLY),
    string("compression.type", "producer")
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .cluster_wide()
        .doc("The codec of stored batches. `producer` keeps the producer's codec; with any other value the broker recompresses batches that use a different codec, which costs CPU. Default for the topic key of the same name."),
    int("compression.gzip.level", "-1")
        .between(-1, 9)
        .cluster_wide()
        .doc("The level, from 1 (fastest) to 9 (smallest), at which the broker compresses if `compression.type=gzip`; -1 uses the codec's default."),
    int("compression.lz4.level", "9")
        .between(1, 17)
        .cluster_wide()
        .doc("In Kafka, the level at which the broker compresses if `compression.type=lz4`.")
        .deviates("Without effect: the lz4 encoder has only one level."),
    int("compression.zstd.level", "3")
        .between(-131_072, 22)
        .cluster_wide()
        .doc("The level at which the broker compresses if `compression.type=zstd`. Higher levels give smaller batches and cost more CPU."),
    long("log.remote.copy.lag.ms", "0")
        .at_least(-1)
        .cluster_wide()
        .doc("The minimum age of a closed segment before it is copied to remote storage, in milliseconds; -1 uses `log.local.retention.ms`."),
    long("log.remote.copy.lag.bytes", "-1")
        .at_least(-1)
        .cluster_wide()
        .doc("The number of bytes that must follow a closed segment before it is copied to remote storage; -1 uses `log.local.retention.bytes`."),
    long("log.local.retention.ms", "-2")
        .at_least(-2)
        .cluster_wide()
        .doc("How long segments that are in remote storage are also retained locally, in milliseconds; -2 uses `log.retention.ms`."),
    long("log.local.retention.bytes", "-2")
        .at_least(-2)
        .cluster_wide()
        .doc("The local log size, in bytes, above which segments that are in remote storage are deleted locally; -2 uses `log.retention.bytes`."),
];
