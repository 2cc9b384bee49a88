//! Broker keys for the group coordinator and for classic, consumer and streams groups. Read by
//! `actors::groups::settings`.
//!
//! The bounds equal Kafka's, so that both accept the same files.

use super::entry::{NO_POOL, class, int, list, long, short, string};
use crate::config_key::ConfigKey;

/// The keys of the coordinator and of classic groups.
pub(super) const COORDINATOR: &[ConfigKey] = &[
    int("offsets.topic.num.partitions", "50")
        .at_least(1)
        .doc("The number of partitions of `__consumer_offsets`. A group is mapped to a partition by the hash of its id, so do not change this after the topic has been created."),
    short("offsets.topic.replication.factor", "1")
        .at_least(1)
        .doc("The replication factor of `__consumer_offsets`, used when the topic is created.")
        .deviates("Defaults to 3, as in Kafka, if the configuration names other nodes; otherwise to 1, as in Kafka's quick-start file."),
    int("offsets.topic.segment.bytes", "104857600")
        .at_least(1)
        .doc("The segment size of `__consumer_offsets`, in bytes. Smaller segments are compacted sooner, so coordinators load faster."),
    int("offsets.topic.compression.codec", "0")
        .between(0, 4)
        .doc("The compression codec for writes to `__consumer_offsets`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."),
    int("offset.metadata.max.bytes", "4096")
        .doc("The maximum size of the metadata string in an offset commit, in bytes."),
    int("offsets.commit.timeout.ms", "5000")
        .at_least(1)
        .doc("How long an offset commit waits for the in-sync replicas of `__consumer_offsets`, in milliseconds."),
    int("offsets.load.buffer.size", "5242880")
        .at_least(1)
        .doc("The size of each read, in bytes, when a group coordinator loads a partition of `__consumer_offsets`."),
    int("offsets.retention.minutes", "10080")
        .at_least(1)
        .doc("How long the committed offsets of an empty group are retained, in minutes. Increase it if consumers can be offline for longer and must resume where they stopped."),
    long("offsets.retention.check.interval.ms", "600000")
        .at_least(1)
        .doc("How often the coordinator checks for expired offsets, in milliseconds."),
    int("group.coordinator.threads", "4")
        .at_least(1)
        .doc("In Kafka, the number of group coordinator threads.")
        .deviates(NO_POOL),
    int("group.coordinator.background.threads", "2")
        .at_least(1)
        .doc("In Kafka, the number of threads for the group coordinator's background tasks.")
        .deviates(NO_POOL),
    int("group.coordinator.append.linger.ms", "-1")
        .at_least(-1)
        .doc("In Kafka, how long the coordinator accumulates writes into one batch, in milliseconds; -1 adapts to the load.")
        .deviates("Without effect: writes that arrive during another write are batched together, as with -1."),
    int("group.coordinator.cached.buffer.max.bytes", "1048588")
        .at_least(524_288)
        .cluster_wide()
        .doc("In Kafka, the maximum size of a write buffer that the coordinator keeps for reuse, in bytes.")
        .deviates("Without effect: write buffers are not cached."),
    list("group.coordinator.rebalance.protocols", "classic,consumer,streams")
        .list_of(&["classic", "consumer", "share", "streams"])
        .doc("The enabled group protocols. Deprecated in Kafka in favour of feature versions.")
        .deviates("`share` has no effect; the `share.version` feature enables share groups."),
    int("group.initial.rebalance.delay.ms", "3000")
        .doc("How long a new classic group waits for more members before its first rebalance, in milliseconds. A longer delay avoids repeated rebalances while an application starts; 0 makes tests start faster."),
    int("group.min.session.timeout.ms", "6000")
        .doc("The minimum `session.timeout.ms` that a member of a classic group may request, in milliseconds."),
    int("group.max.session.timeout.ms", "1800000")
        .doc("The maximum `session.timeout.ms` that a member of a classic group may request, in milliseconds."),
    int("group.max.size", "2147483647")
        .at_least(1)
        .doc("The maximum number of members of a classic group."),
];

/// The keys of consumer groups (KIP-848).
pub(super) const CONSUMER: &[ConfigKey] = &[
    int("group.consumer.session.timeout.ms", "45000")
        .at_least(1)
        .doc("How long a member of a consumer group (`group.protocol=consumer`) may go without a heartbeat before it is removed, in milliseconds. A shorter timeout detects failed consumers sooner."),
    int("group.consumer.min.session.timeout.ms", "45000")
        .at_least(1)
        .doc("The minimum `consumer.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.consumer.max.session.timeout.ms", "60000")
        .at_least(1)
        .doc("The maximum `consumer.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.consumer.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The heartbeat interval that the coordinator gives to members of consumer groups, in milliseconds. Members receive new assignments in heartbeat responses, so a shorter interval speeds up rebalances."),
    int("group.consumer.min.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The minimum `consumer.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.consumer.max.heartbeat.interval.ms", "15000")
        .at_least(1)
        .doc("The maximum `consumer.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.consumer.assignment.interval.ms", "1000")
        .at_least(0)
        .cluster_wide()
        .doc("The minimum time between two computations of a consumer group's target assignment, in milliseconds."),
    int("group.consumer.min.assignment.interval.ms", "0")
        .at_least(0)
        .doc("The minimum `consumer.assignment.interval.ms` that a group may set, in milliseconds."),
    int("group.consumer.max.assignment.interval.ms", "15000")
        .at_least(0)
        .doc("The maximum `consumer.assignment.interval.ms` that a group may set, in milliseconds."),
    int("group.consumer.max.size", "2147483647")
        .at_least(1)
        .doc("The maximum number of members of a consumer group."),
    list("group.consumer.assignors", "uniform,range")
        .doc("The server-side assignors that consumer groups may use. The first is the default for groups whose members do not select one.")
    .deviates("Assignors other than `uniform` and `range` are ignored with a warning, because Java classes cannot be loaded."),
    string("group.consumer.migration.policy", "bidirectional")
        .one_of(&[
            "bidirectional",
            "upgrade",
            "downgrade",
            "disabled",
            "BIDIRECTIONAL",
            "UPGRADE",
            "DOWNGRADE",
            "DISABLED",
        ])
        .doc("Whether a non-empty group may be converted from the classic protocol to the consumer protocol (`upgrade`), back (`downgrade`), both ways, or not at all."),
];

/// The keys of streams groups (KIP-1071).
pub(super) const STREAMS: &[ConfigKey] = &[
    int("group.streams.session.timeout.ms", "45000")
        .at_least(1)
        .doc("How long a member of a streams group may go without a heartbeat before it is removed, in milliseconds."),
    int("group.streams.min.session.timeout.ms", "45000")
        .at_least(1)
        .doc("The minimum `streams.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.streams.max.session.timeout.ms", "60000")
        .at_least(1)
        .doc("The maximum `streams.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.streams.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The heartbeat interval that the coordinator gives to members of streams groups, in milliseconds."),
    int("group.streams.min.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The minimum `streams.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.streams.max.heartbeat.interval.ms", "15000")
        .at_least(1)
        .doc("The maximum `streams.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.streams.assignment.interval.ms", "1000")
        .at_least(0)
        .cluster_wide()
        .doc("The minimum time between two computations of a streams group's target assignment, in milliseconds."),
    int("group.streams.min.assignment.interval.ms", "0")
        .at_least(0)
        .doc("The minimum `streams.assignment.interval.ms` that a group may set, in milliseconds."),
    int("group.streams.max.assignment.interval.ms", "15000")
        .at_least(0)
        .doc("The maximum `streams.assignment.interval.ms` that a group may set, in milliseconds."),
    int("group.streams.initial.rebalance.delay.ms", "3000")
        .at_least(0)
        .doc("How long a new streams group waits for more members before its first rebalance, in milliseconds."),
    int("group.streams.num.standby.replicas", "0")
        .at_least(0)
        .doc("The number of standby replicas for each task."),
    int("group.streams.max.standby.replicas", "2")
        .at_least(0)
        .doc("The maximum `streams.num.standby.replicas` that a group may set."),
    int("group.streams.max.size", "2147483647")
        .at_least(1)
        .doc("The maximum number of members of a streams group."),
    list("group.streams.assignors", "sticky")
        .list_of(&["sticky"])
        .doc("The assignors that streams groups may use. The first is the default."),
    list("group.streams.rack.aware.assignment.tags", "")
        .doc("The client tags across which standby replicas are spread."),
    class("group.streams.topology.description.plugin.class")
        .doc("In Kafka, a class that stores topology descriptions."),
];
