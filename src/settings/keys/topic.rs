//! Topic keys. The controller validates and resolves them.
//!
//! Invariant: a key with a broker default names that broker key as its synonym and has the same
//! bounds.

use super::entry::{PRODUCED_ONLY, boolean, double, int, list, long, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

const CONFLUENT_SPECIFIC: &str =
    "Apache Kafka does not have this key, so DescribeConfigs returns it only if it is set.";
const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
];

pub(super) const KEYS: &[ConfigKey] = &[
    list("cleanup.policy", "delete")
        .list_of(&["compact", "delete"])
        .synonym("log.cleanup.policy")
        .doc("How old records are removed: `delete` drops segments by age and size, `compact` keeps the latest record of each key, and both can be combined."),
    string("compression.type", "producer")
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .synonym("compression.type")
        .doc("The codec of stored batches. `producer` keeps the producer's codec; with any other value the broker recompresses batches that use a different codec, which costs CPU."),
    int("compression.gzip.level", "-1")
        .between(-1, 9)
        .synonym("compression.gzip.level")
        .doc("The level, from 1 (fastest) to 9 (smallest), at which the broker compresses if `compression.type=gzip`; -1 uses the codec's default."),
    int("compression.lz4.level", "9")
        .between(1, 17)
        .synonym("compression.lz4.level")
        .doc("In Kafka, the level at which the broker compresses if `compression.type=lz4`.")
        .deviates("Without effect: the lz4 encoder has only one level."),
    int("compression.zstd.level", "3")
        .between(-131_072, 22)
        .synonym("compression.zstd.level")
        .doc("The level at which the broker compresses if `compression.type=zstd`. Higher levels give smaller batches and cost more CPU."),
    boolean("confluent.key.schema.validation", "false")
        .doc("Whether a produced batch is rejected unless each key is null or has the id of a schema in Milena's registry. The data after the id is not checked.")
        .deviates(CONFLUENT_SPECIFIC),
    string("confluent.key.subject.name.strategy", STRATEGIES[0])
        .one_of(STRATEGIES)
        .doc("The subjects whose ids `confluent.key.schema.validation` accepts: `TOPIC-key` with `TopicNameStrategy`, those that start with `TOPIC-` with `TopicRecordNameStrategy`, and all with `RecordNameStrategy`.")
        .deviates(CONFLUENT_SPECIFIC),
    boolean("confluent.value.schema.validation", "false")
        .doc("Whether a produced batch is rejected unless each value is null or has the id of a schema in Milena's registry. The data after the id is not checked.")
        .deviates(CONFLUENT_SPECIFIC),
    string("confluent.value.subject.name.strategy", STRATEGIES[0])
        .one_of(STRATEGIES)
        .doc("The subjects whose ids `confluent.value.schema.validation` accepts: `TOPIC-value` with `TopicNameStrategy`, those that start with `TOPIC-` with `TopicRecordNameStrategy`, and all with `RecordNameStrategy`.")
        .deviates(CONFLUENT_SPECIFIC),
    long("delete.retention.ms", "86400000")
        .at_least(0)
        .synonym("log.cleaner.delete.retention.ms")
        .doc("How long tombstones are retained in a compacted topic, in milliseconds. A consumer that reads from the beginning must finish within this time to see every deletion."),
    boolean("errors.deadletterqueue.group.enable", "false")
        .doc("Whether share groups may use this topic as their dead-letter topic."),
    long("file.delete.delay.ms", "60000")
        .at_least(0)
        .synonym("log.segment.delete.delay.ms")
        .doc("How long the files of a deleted segment stay on disk so that in-flight reads can finish, in milliseconds."),
    long("flush.messages", "9223372036854775807")
        .at_least(1)
        .synonym("log.flush.interval.messages")
        .doc("The number of records appended to a partition after which it is flushed to disk (fsync). 1 flushes every append before it is acknowledged, at a cost in latency. By default, durability relies on replication."),
    long("flush.ms", "9223372036854775807")
        .at_least(0)
        .synonym("log.flush.interval.ms")
        .doc("The maximum time that a record stays in the page cache before it is flushed to disk (fsync), in milliseconds."),
    list("follower.replication.throttled.replicas", "")
        .doc("The replicas to which `follower.replication.throttled.rate` applies: `partition:broker`, comma-separated, or `*` for all."),
    int("index.interval.bytes", "4096")
        .at_least(0)
        .synonym("log.index.interval.bytes")
        .doc("The number of log bytes between two entries of the offset index. A smaller value makes offset lookups scan less and the index larger."),
    unset("internal.pending.replication.factor", ConfigType::Int)
        .between(1, 32_767)
        .doc("The replication factor to which the controller raises the topic once enough brokers run. `milena storage restore` sets it, and the controller then removes it. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("internal.schema.registry", ConfigType::Boolean)
        .doc("On the topic `_schemas`: whether Milena's schema registry owns it. The registry writes only while this is `true`, and clients can then neither write to the topic nor delete it. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("internal.segment.bytes", ConfigType::Int)
        .at_least(1)
        .doc("For tests: overrides `segment.bytes`, and may be below its minimum. DescribeConfigs returns this key only if it is set.")
        .deviates("Must be at least 1; Kafka accepts any number."),
    unset("milena.deleted.retention.ms", ConfigType::Long)
        .at_least(0)
        .doc("Overrides the broker key of this name: how long the topic can be restored after its deletion, in milliseconds. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.deletion.protection", ConfigType::Boolean)
        .doc("Whether DeleteTopics and DeleteRecords are refused for this topic. Retention and compaction continue. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.share.scheduled", ConfigType::Boolean)
        .doc("Whether share groups receive no record before its timestamp. `message.timestamp.after.max.ms` limits the delay. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.table.columns", ConfigType::String)
        .doc("The columns of the table for JSON without a schema, such as `id:long,customer.name:string`. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.table.enable", ConfigType::Boolean)
        .doc("Whether the cluster copies the topic to an Iceberg table in `milena.tables.warehouse`. Changing a key of the table requires Read on the topic. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.table.raw", ConfigType::Boolean)
        .doc("Whether the table ignores schema ids, and stores keys and values as they are. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.table.skip.gaps", ConfigType::Boolean)
        .doc("Whether the table continues although the topic lacks the records after those in it. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    list("leader.replication.throttled.replicas", "")
        .doc("The replicas to which `leader.replication.throttled.rate` applies: `partition:broker`, comma-separated, or `*` for all."),
    long("local.retention.bytes", "-2")
        .at_least(-2)
        .synonym("log.local.retention.bytes")
        .doc("The local log size, in bytes, above which segments that are in remote storage are deleted locally; -2 uses `retention.bytes`."),
    long("local.retention.ms", "-2")
        .at_least(-2)
        .synonym("log.local.retention.ms")
        .doc("How long segments that are in remote storage are also retained locally, in milliseconds; -2 uses `retention.ms`."),
    long("max.compaction.lag.ms", "9223372036854775807")
        .at_least(1)
        .synonym("log.cleaner.max.compaction.lag.ms")
        .doc("The maximum time that a record stays ineligible for compaction, in milliseconds. Set it to compact logs that rarely reach `min.cleanable.dirty.ratio`."),
    int("max.decompressed.message.bytes", "2147483639")
        .between(1, 2_147_483_639)
        .synonym("max.decompressed.message.bytes")
        .doc("The maximum decompressed size of a single record in a compressed batch, in bytes. A produced batch with a larger record is rejected.")
        .deviates(PRODUCED_ONLY),
    int("max.message.bytes", "1048588")
        .at_least(0)
        .synonym("message.max.bytes")
        .doc("The maximum size of a record batch after compression, in bytes. To allow larger records, increase it together with the producers' `max.request.size`."),
    long("message.timestamp.after.max.ms", "3600000")
        .at_least(0)
        .synonym("log.message.timestamp.after.max.ms")
        .doc("How far a record's `CreateTime` timestamp may be ahead of the broker's clock, in milliseconds; later records are rejected."),
    long("message.timestamp.before.max.ms", "9223372036854775807")
        .at_least(0)
        .synonym("log.message.timestamp.before.max.ms")
        .doc("How far a record's `CreateTime` timestamp may be behind the broker's clock, in milliseconds; older records are rejected."),
    string("message.timestamp.type", "CreateTime")
        .one_of(&["CreateTime", "LogAppendTime"])
        .synonym("log.message.timestamp.type")
        .doc("Whether records keep the producer's timestamp (`CreateTime`) or get the broker's time of the append (`LogAppendTime`)."),
    double("min.cleanable.dirty.ratio", "0.5")
        .fraction(0.0, 1.0)
        .synonym("log.cleaner.min.cleanable.ratio")
        .doc("The fraction of a log that must be uncompacted (dirty) before the log is compacted. A lower value saves disk space and costs more I/O."),
    long("min.compaction.lag.ms", "0")
        .at_least(0)
        .synonym("log.cleaner.min.compaction.lag.ms")
        .doc("The minimum age of a record before it can be compacted, in milliseconds. Set it to give consumers time to see every update of a key."),
    int("min.insync.replicas", "1")
        .at_least(1)
        .synonym("min.insync.replicas")
        .doc("The minimum ISR size at which produce requests with `acks=all` are accepted. With a replication factor of 3, set it to 2 so that acknowledged records survive the loss of a broker."),
    boolean("preallocate", "false")
        .synonym("log.preallocate")
        .doc("Whether disk space for a whole segment is allocated when the segment is created."),
    long("remote.copy.lag.bytes", "-1")
        .at_least(-1)
        .synonym("log.remote.copy.lag.bytes")
        .doc("The number of bytes that must follow a closed segment before it is copied to remote storage; -1 uses `local.retention.bytes`."),
    long("remote.copy.lag.ms", "0")
        .at_least(-1)
        .synonym("log.remote.copy.lag.ms")
        .doc("The minimum age of a closed segment before it is copied to remote storage, in milliseconds; -1 uses `local.retention.ms`."),
    boolean("remote.log.copy.disable", "false")
        .doc("Whether copying to remote storage is suspended."),
    boolean("remote.log.delete.on.disable", "false")
        .doc("Whether disabling tiered storage for the topic deletes its remote segments."),
    boolean("remote.storage.enable", "false")
        .doc("Whether tiered storage is enabled for the topic."),
    long("retention.bytes", "-1")
        .synonym("log.retention.bytes")
        .doc("The size of a partition's log above which its oldest segments are deleted, in bytes; -1 means no size limit. The limit applies to each partition, not to the whole topic."),
    long("retention.ms", "604800000")
        .at_least(-1)
        .synonym("log.retention.ms")
        .doc("How long records are retained before their segment can be deleted, in milliseconds; -1 means no time limit."),
    int("segment.bytes", "1073741824")
        .at_least(1_048_576)
        .synonym("log.segment.bytes")
        .doc("The size at which a log rolls a new segment, in bytes. Retention and compaction work on whole segments, so smaller segments free space sooner and need more files."),
    int("segment.index.bytes", "10485760")
        .at_least(4)
        .synonym("log.index.size.max.bytes")
        .doc("The maximum size of a segment's index, in bytes. The log rolls a new segment when the index is full."),
    long("segment.jitter.ms", "0")
        .at_least(0)
        .synonym("log.roll.jitter.ms")
        .doc("The maximum random time subtracted from `segment.ms`, in milliseconds, so that logs do not all roll at once."),
    long("segment.ms", "604800000")
        .at_least(1)
        .synonym("log.roll.ms")
        .doc("The age at which a log rolls a new segment even if the active one is not full, in milliseconds. Lower it so that low-volume topics are deleted or compacted sooner."),
    boolean("unclean.leader.election.enable", "false")
        .synonym("unclean.leader.election.enable")
        .doc("Whether a replica outside the ISR may be elected leader when no other replica is available. The controller chooses the most complete one. This restores availability and loses the records that the replica lacks.")
        .deviates("Applies only to multi-node clusters."),
];
