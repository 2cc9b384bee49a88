//! Keys of share groups (KIP-932) and of the share coordinator.

use super::entry::{NO_POOL, boolean, int, list, short, string};
use crate::config_key::ConfigKey;

pub(super) const KEYS: &[ConfigKey] = &[
    int("group.share.session.timeout.ms", "45000")
        .at_least(1)
        .doc("How long a member of a share group may go without a heartbeat before it is removed, in milliseconds."),
    int("group.share.min.session.timeout.ms", "45000")
        .at_least(1)
        .doc("The minimum `share.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.share.max.session.timeout.ms", "60000")
        .at_least(1)
        .doc("The maximum `share.session.timeout.ms` that a group may set, in milliseconds."),
    int("group.share.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The heartbeat interval that the coordinator gives to members of share groups, in milliseconds."),
    int("group.share.min.heartbeat.interval.ms", "5000")
        .at_least(1)
        .doc("The minimum `share.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.share.max.heartbeat.interval.ms", "15000")
        .at_least(1)
        .doc("The maximum `share.heartbeat.interval.ms` that a group may set, in milliseconds."),
    int("group.share.assignment.interval.ms", "1000")
        .at_least(0)
        .cluster_wide()
        .doc("The minimum time between two computations of a share group's target assignment, in milliseconds."),
    int("group.share.min.assignment.interval.ms", "0")
        .at_least(0)
        .doc("The minimum `share.assignment.interval.ms` that a group may set, in milliseconds."),
    int("group.share.max.assignment.interval.ms", "15000")
        .at_least(0)
        .doc("The maximum `share.assignment.interval.ms` that a group may set, in milliseconds."),
    list("group.share.assignors", "simple")
        .doc("The assignor of share groups; the list must have exactly one entry.")
        .deviates("Only `simple` exists; Java classes cannot be loaded."),
    int("group.share.max.size", "200")
        .between(1, 1000)
        .doc("The maximum number of members of a share group."),
    int("group.share.max.share.sessions", "2000")
        .at_least(1)
        .doc("The maximum number of share sessions per broker."),
    int("group.share.delivery.count.limit", "5")
        .between(2, 10)
        .doc("The maximum number of delivery attempts for a record."),
    int("group.share.min.delivery.count.limit", "2")
        .between(2, 5)
        .doc("The minimum `share.delivery.count.limit` that a group may set."),
    int("group.share.max.delivery.count.limit", "10")
        .between(5, 25)
        .doc("The maximum `share.delivery.count.limit` that a group may set."),
    int("group.share.record.lock.duration.ms", "30000")
        .between(1000, 3_600_000)
        .doc("How long a delivered record stays locked for its consumer, in milliseconds."),
    int("group.share.min.record.lock.duration.ms", "15000")
        .between(1000, 30_000)
        .doc("The minimum `share.record.lock.duration.ms` that a group may set, in milliseconds."),
    int("group.share.max.record.lock.duration.ms", "60000")
        .between(30_000, 3_600_000)
        .doc("The maximum `share.record.lock.duration.ms` that a group may set, in milliseconds."),
    int("group.share.partition.max.record.locks", "2000")
        .between(100, 10_000)
        .doc("The maximum number of delivered but unfinished records per share-partition.")
        .deviates("Finished records behind an unfinished one do not count, so one slow record does not stop its partition."),
    int("group.share.min.partition.max.record.locks", "100")
        .between(100, 2000)
        .doc("The minimum `share.partition.max.record.locks` that a group may set."),
    int("group.share.max.partition.max.record.locks", "4000")
        .between(2000, 10_000)
        .doc("The maximum `share.partition.max.record.locks` that a group may set."),
    string("errors.deadletterqueue.topic.name.prefix", "dlq.")
        .cluster_wide()
        .doc("The required prefix of dead-letter topic names; empty allows any name."),
    boolean("errors.deadletterqueue.auto.create.topics.enable", "false")
        .cluster_wide()
        .doc("Whether a dead-letter topic is created if it does not exist."),
    int("share.coordinator.state.topic.num.partitions", "50")
        .at_least(1)
        .doc("The number of partitions of `__share_group_state`. Do not change it after the topic has been created."),
    short("share.coordinator.state.topic.replication.factor", "1")
        .at_least(1)
        .doc("The replication factor of `__share_group_state`.")
        .deviates("Defaults to 3, as in Kafka, if the configuration names other nodes; otherwise to 1, as in Kafka's quick-start file."),
    short("share.coordinator.state.topic.min.isr", "1")
        .at_least(1)
        .doc("The `min.insync.replicas` of `__share_group_state`.")
        .deviates("Defaults to 2, as in Kafka, if the configuration names other nodes; otherwise to 1, as in Kafka's quick-start file."),
    int("share.coordinator.state.topic.segment.bytes", "104857600")
        .at_least(1)
        .doc("The segment size of `__share_group_state`, in bytes."),
    int("share.coordinator.state.topic.compression.codec", "0")
        .between(0, 4)
        .doc("The id of the compression codec for writes to `__share_group_state`."),
    int("share.coordinator.threads", "1")
        .at_least(1)
        .doc("In Kafka, the number of share coordinator threads.")
        .deviates(NO_POOL),
    int("share.coordinator.append.linger.ms", "-1")
        .at_least(-1)
        .doc("How long the share coordinator accumulates writes into one batch, in milliseconds; -1 adapts to the load.")
        .deviates("Without effect: writes that arrive during another write are batched together, as with -1."),
    int("share.coordinator.cached.buffer.max.bytes", "1048588")
        .at_least(524_288)
        .cluster_wide()
        .doc("The maximum size of a write buffer that the share coordinator keeps for reuse, in bytes.")
        .deviates("Without effect: write buffers are not cached."),
    int("share.coordinator.load.buffer.size", "5242880")
        .at_least(1)
        .doc("The size of each read, in bytes, when a share coordinator loads its state."),
    int(
        "share.coordinator.snapshot.update.records.per.snapshot",
        "500",
    )
    .between(0, 500)
    .doc("The number of update records that the share coordinator writes between two snapshots."),
    int("share.coordinator.write.timeout.ms", "5000")
        .at_least(1)
        .doc("How long a write of the share coordinator waits for the in-sync replicas, in milliseconds."),
];
