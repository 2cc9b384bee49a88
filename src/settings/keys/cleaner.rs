//! Log cleaner (compaction) keys. Some are defaults for topic keys; `actors::cleaner` reads the
//! rest.
//!
//! As in Kafka, all of them except `log.cleaner.enable` can be changed dynamically.

use super::entry::{boolean, double, int, long};
use crate::config_key::ConfigKey;

pub(super) const KEYS: &[ConfigKey] = &[
    boolean("log.cleaner.enable", "true")
        .doc("Whether the log cleaner runs. If false, topics with `cleanup.policy=compact`, including `__consumer_offsets`, are never compacted and grow without limit."),
    int("log.cleaner.threads", "1")
        .at_least(0)
        .cluster_wide()
        .doc("The number of threads that compact logs. Each thread compacts one log at a time. Increase it if compaction falls behind on many partitions.")
        .deviates("0 is rejected; set `log.cleaner.enable=false` to turn compaction off."),
    double(
        "log.cleaner.io.max.bytes.per.second",
        "1.7976931348623157E308",
    )
    .fraction(1.0, f64::MAX)
    .cluster_wide()
    .doc("The combined read and write rate of all cleaner threads, in bytes per second. Unlimited by default; lower it if compaction competes with clients for the disk."),
    long("log.cleaner.dedupe.buffer.size", "134217728")
        .cluster_wide()
        .doc("The total memory, in bytes, for the offset maps of all cleaner threads; each thread needs more than 1 MiB. It is allocated only during a compaction, and only as far as the log's keys require. A larger map compacts more of a log in one pass."),
    int("log.cleaner.io.buffer.size", "524288")
        .at_least(0)
        .cluster_wide()
        .doc("In Kafka, the total memory, in bytes, for the I/O buffers of all cleaner threads.")
        .deviates("Without effect: a cleaner thread reads and writes 1 MiB at a time, or one whole batch if that is larger."),
    double("log.cleaner.io.buffer.load.factor", "0.9")
        .fraction(0.01, 1.0)
        .cluster_wide()
        .doc("The maximum load factor of the cleaner's offset map. A higher value fits more keys into one pass and causes more hash collisions."),
    long("log.cleaner.backoff.ms", "15000")
        .at_least(0)
        .cluster_wide()
        .doc("How long the cleaner sleeps when no log needs compaction, in milliseconds. Also the initial delay before a failed compaction is retried."),
    double("log.cleaner.min.cleanable.ratio", "0.5")
        .fraction(0.0, 1.0)
        .cluster_wide()
        .doc("The fraction of a log that must be uncompacted (dirty) before the log is compacted. A lower value saves disk space and costs more I/O. Default for the topic key `min.cleanable.dirty.ratio`."),
    long("log.cleaner.delete.retention.ms", "86400000")
        .at_least(0)
        .cluster_wide()
        .doc("How long tombstones are retained in a compacted log, in milliseconds. A consumer that reads from the beginning must finish within this time to see every deletion. Default for the topic key `delete.retention.ms`."),
    long("log.cleaner.min.compaction.lag.ms", "0")
        .at_least(0)
        .cluster_wide()
        .doc("The minimum age of a record before it can be compacted, in milliseconds. Default for the topic key `min.compaction.lag.ms`."),
    long("log.cleaner.max.compaction.lag.ms", "9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .doc("The maximum time that a record stays ineligible for compaction, in milliseconds. Set it to compact logs that rarely reach the dirty ratio. Default for the topic key `max.compaction.lag.ms`."),
];
