//! Keys of the `GROUP` and `CLIENT_METRICS` config resources.
//!
//! Invariant: a group key with a broker default names that broker key as its synonym.

use super::entry::{boolean, int, list, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

/// Per-group keys.
pub(super) const KEYS: &[ConfigKey] = &[
    int("consumer.assignment.interval.ms", "1000")
        .at_least(0)
        .synonym("group.consumer.assignment.interval.ms")
        .doc("The minimum time between two computations of the group's target assignment, in milliseconds."),
    int("consumer.heartbeat.interval.ms", "5000")
        .at_least(1)
        .synonym("group.consumer.heartbeat.interval.ms")
        .doc("The heartbeat interval that the coordinator gives to the group's members, in milliseconds."),
    int("consumer.session.timeout.ms", "45000")
        .at_least(1)
        .synonym("group.consumer.session.timeout.ms")
        .doc("How long a member may go without a heartbeat before it is removed from the group, in milliseconds."),
    boolean("errors.deadletterqueue.copy.record.enable", "false")
        .doc("Whether the dead-letter topic receives a copy of the record, or only the details of the failure."),
    string("errors.deadletterqueue.topic.name", "")
        .doc("The dead-letter topic for records that a share group could not deliver; empty means none."),
    unset("milena.share.retry.backoff.max.ms", ConfigType::Int)
        .at_least(1)
        .doc("The longest delay before a redelivery, in milliseconds. If it is not set, it is 300000, or `milena.share.retry.backoff.ms` if that is longer. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    unset("milena.share.retry.backoff.ms", ConfigType::Int)
        .at_least(0)
        .doc("The delay before a share group receives a released or timed-out record again, in milliseconds. It doubles with each further delivery. DescribeConfigs returns this key only if it is set.")
        .deviates("Kafka does not have this key."),
    int("share.assignment.interval.ms", "1000")
        .at_least(0)
        .synonym("group.share.assignment.interval.ms")
        .doc("The minimum time between two computations of the group's target assignment, in milliseconds."),
    string("share.auto.offset.reset", "latest")
        .doc("The start offset of a new share group: `earliest`, `latest`, or `by_duration:` followed by an ISO 8601 duration."),
    int("share.delivery.count.limit", "5")
        .at_least(2)
        .synonym("group.share.delivery.count.limit")
        .doc("The maximum number of delivery attempts for a record."),
    int("share.heartbeat.interval.ms", "5000")
        .at_least(1)
        .synonym("group.share.heartbeat.interval.ms")
        .doc("The heartbeat interval that the coordinator gives to the group's members, in milliseconds."),
    string("share.isolation.level", "read_uncommitted")
        .one_of(&["read_committed", "read_uncommitted"])
        .doc("Whether records of open and aborted transactions are delivered."),
    int("share.partition.max.record.locks", "2000")
        .at_least(100)
        .synonym("group.share.partition.max.record.locks")
        .doc("The maximum number of delivered but unfinished records per share-partition.")
        .deviates("Finished records behind an unfinished one do not count, so one slow record does not stop its partition."),
    int("share.record.lock.duration.ms", "30000")
        .at_least(1000)
        .synonym("group.share.record.lock.duration.ms")
        .doc("How long a delivered record stays locked for its consumer, in milliseconds."),
    boolean("share.renew.acknowledge.enable", "true")
        .doc("Whether a consumer may renew the lock on a record."),
    int("share.session.timeout.ms", "45000")
        .at_least(1)
        .synonym("group.share.session.timeout.ms")
        .doc("How long a member may go without a heartbeat before it is removed from the group, in milliseconds."),
    int("streams.assignment.interval.ms", "1000")
        .at_least(0)
        .synonym("group.streams.assignment.interval.ms")
        .doc("The minimum time between two computations of the group's target assignment, in milliseconds."),
    string("streams.assignor.name", "sticky")
        .one_of(&["sticky"])
        .synonym("group.streams.assignors")
        .doc("The group's assignor, one of `group.streams.assignors`. Defaults to the first of them."),
    int("streams.heartbeat.interval.ms", "5000")
        .at_least(1)
        .synonym("group.streams.heartbeat.interval.ms")
        .doc("The heartbeat interval that the coordinator gives to the group's members, in milliseconds."),
    int("streams.initial.rebalance.delay.ms", "3000")
        .at_least(0)
        .synonym("group.streams.initial.rebalance.delay.ms")
        .doc("How long a new group waits for more members before its first rebalance, in milliseconds."),
    int("streams.num.standby.replicas", "0")
        .at_least(0)
        .synonym("group.streams.num.standby.replicas")
        .doc("The number of standby replicas for each task."),
    list("streams.rack.aware.assignment.tags", "")
        .synonym("group.streams.rack.aware.assignment.tags")
        .doc("The client tags across which standby replicas are spread."),
    int("streams.session.timeout.ms", "45000")
        .at_least(1)
        .synonym("group.streams.session.timeout.ms")
        .doc("How long a member may go without a heartbeat before it is removed from the group, in milliseconds."),
];

/// Keys of a client metrics subscription (KIP-714).
pub(super) const CLIENT_METRICS: &[ConfigKey] = &[
    int("interval.ms", "300000")
        .between(100, 3_600_000)
        .doc("How often clients push their metrics, in milliseconds."),
    list("match", "")
        .doc("Selects the clients of the subscription: `property=pattern`, comma-separated. A client must match all entries.")
        .deviates("Patterns with backreferences, look-around or Unicode classes are rejected."),
    list("metrics", "")
        .doc("The name prefixes of the metrics that clients are to push, or `*` for all metrics."),
];
