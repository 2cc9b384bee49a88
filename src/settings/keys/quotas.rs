//! Keys of quota windows, and the dynamic-only replication throttles.

use super::entry::{class, int, long};
use crate::config_key::ConfigKey;

const NO_WINDOW: &str =
    "Without effect: throttled replication may burst up to one second's worth of its rate.";

pub(super) const KEYS: &[ConfigKey] = &[
    int("quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which client quotas are measured. A client may use the quota of all samples but one in a single burst, so fewer samples allow smaller bursts."),
    int("quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample for client quotas, in seconds."),
    int("controller.quota.window.num", "11")
        .at_least(1)
        .doc("The number of samples over which the controller mutation quota (creating and deleting partitions) is measured. The quota of all samples may be used in a single burst."),
    int("controller.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("The duration of one sample for the controller mutation quota, in seconds."),
    int("replication.quota.window.num", "11")
        .at_least(1)
        .doc("In Kafka, the number of samples over which the replication throttle is measured.")
        .deviates(NO_WINDOW),
    int("replication.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("In Kafka, the duration of one sample for the replication throttle, in seconds.")
        .deviates(NO_WINDOW),
    int("alter.log.dirs.replication.quota.window.num", "11")
        .at_least(1)
        .doc("In Kafka, the number of samples over which the throttle for moves between log directories is measured.")
        .deviates("Without effect: a move is throttled after each chunk that it copies."),
    int("alter.log.dirs.replication.quota.window.size.seconds", "1")
        .at_least(1)
        .doc("In Kafka, the duration of one sample for the throttle on moves between log directories, in seconds.")
        .deviates("Without effect: a move is throttled after each chunk that it copies."),
    class("client.quota.callback.class")
        .doc("In Kafka, a class that determines the quotas of clients."),
];

/// Throttles that can only be set dynamically (Kafka's `QuotaConfig`). Kafka describes these only
/// if they are set.
pub(super) const DYNAMIC_ONLY: &[ConfigKey] = &[
    long("leader.replication.throttled.rate", "9223372036854775807")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum rate, in bytes per second, at which this broker sends to followers for the replicas in `leader.replication.throttled.replicas`. In-sync replicas are never throttled. Set it during a reassignment to protect client traffic."),
    long("follower.replication.throttled.rate", "9223372036854775807")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum rate, in bytes per second, at which this broker fetches the replicas in `follower.replication.throttled.replicas`. In-sync replicas are never throttled. Set it during a reassignment to protect client traffic."),
    long(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "9223372036854775807",
    )
    .at_least(0)
    .cluster_wide()
    .doc("The maximum combined rate of all replica moves between this broker's log directories, in bytes per second. 0 pauses the moves."),
];
