//! Group coordinator configuration.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The `group.*` and `offsets.*` settings of one group, including its overrides
/// (`kafka-configs --entity-type groups`). The group actor updates them with `Group::set_config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max: Duration,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`.
    pub members_max: usize,
    /// `group.consumer.session.timeout.ms`, or the group's `consumer.session.timeout.ms`.
    pub consumer_session_timeout: Duration,
    /// `group.consumer.heartbeat.interval.ms`, or the group's `consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval: Duration,
    /// `group.consumer.max.size`.
    pub consumer_members_max: usize,
    /// `group.consumer.assignors`: `uniform`, `range` or both. The first is the default.
    pub consumer_assignors: Arc<[Arc<str>]>,
    /// `group.consumer.assignment.interval.ms`, or the group's override: the minimum time between
    /// two target assignment computations.
    pub consumer_assignment_interval: Duration,
    /// `group.consumer.regex.refresh.interval.ms`: the maximum age of a resolved subscription
    /// regex.
    pub consumer_regex_refresh_interval: Duration,
    /// `group.consumer.migration.policy`.
    pub consumer_migration_policy: MigrationPolicy,
    pub share: ShareConfig,
    /// The settings of streams groups.
    pub streams: StreamsConfig,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `max.message.bytes` of `__consumer_offsets`, which limits a step that can be divided.
    pub batch_bytes_max: usize,
    /// The limit for any other step, if it is higher than `batch_bytes_max`.
    pub large_batch_bytes_max: usize,
}

/// `group.consumer.migration.policy`: the online protocol migrations that are allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both directions.
    Bidirectional,
    /// Classic to consumer only.
    Upgrade,
    /// Consumer to classic only.
    Downgrade,
    /// No online migration.
    Disabled,
}

impl FromStr for MigrationPolicy {
    type Err = ();

    fn from_str(text: &str) -> Result<MigrationPolicy, ()> {
        match text.to_ascii_lowercase().as_str() {
            "bidirectional" => Ok(MigrationPolicy::Bidirectional),
            "upgrade" => Ok(MigrationPolicy::Upgrade),
            "downgrade" => Ok(MigrationPolicy::Downgrade),
            "disabled" => Ok(MigrationPolicy::Disabled),
            _ => Err(()),
        }
    }
}

impl MigrationPolicy {
    /// Whether a classic group may become a consumer group while it has members.
    pub fn may_upgrade(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade
        )
    }

    /// Whether a consumer group may become a classic group while it has members.
    pub fn may_downgrade(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade
        )
    }
}

impl Default for GroupConfig {
    /// Kafka's defaults.
    fn default() -> GroupConfig {
        GroupConfig {
            session_timeout_min: Duration::from_millis(6_000),
            session_timeout_max: Duration::from_millis(1_800_000),
            initial_rebalance_delay: Duration::from_millis(3_000),
            members_max: usize::MAX,
            consumer_session_timeout: Duration::from_millis(45_000),
            consumer_heartbeat_interval: Duration::from_millis(5_000),
            consumer_members_max: usize::MAX,
            consumer_assignors: Arc::from([Arc::from("uniform"), Arc::from("range")]),
            consumer_assignment_interval: Duration::from_millis(1_000),
            consumer_regex_refresh_interval: Duration::from_millis(600_000),
            consumer_migration_policy: MigrationPolicy::Bidirectional,
            share: ShareConfig::default(),
            streams: StreamsConfig::default(),
            offset_metadata_bytes_max: 4_096,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            batch_bytes_max: 1_048_588,
            large_batch_bytes_max: 0,
        }
    }
}

/// The `group.streams.*` settings, or the group's `streams.*` overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsConfig {
    /// `session.timeout.ms`.
    pub session_timeout: Duration,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `max.size`.
    pub members_max: usize,
    /// `assignment.interval.ms`: the minimum time between two target assignment computations.
    pub assignment_interval: Duration,
    /// `initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `num.standby.replicas`.
    pub standby_replicas: usize,
    /// `rack.aware.assignment.tags`.
    pub rack_aware_tags: Vec<Arc<str>>,
}

impl Default for StreamsConfig {
    /// Kafka's defaults.
    fn default() -> StreamsConfig {
        StreamsConfig {
            session_timeout: Duration::from_millis(45_000),
            heartbeat_interval: Duration::from_millis(5_000),
            members_max: i32::MAX.unsigned_abs() as usize,
            assignment_interval: Duration::from_millis(1_000),
            initial_rebalance_delay: Duration::from_millis(3_000),
            standby_replicas: 0,
            rack_aware_tags: Vec::new(),
        }
    }
}

/// The settings of share groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    /// `group.share.session.timeout.ms`, or the group's `share.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `group.share.heartbeat.interval.ms`, or the group's `share.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `group.share.assignment.interval.ms`, or the group's `share.assignment.interval.ms`.
    pub assignment_interval: Duration,
    /// `group.share.max.size`.
    pub members_max: usize,
}

impl Default for ShareConfig {
    /// Kafka's defaults.
    fn default() -> ShareConfig {
        ShareConfig {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::from_secs(1),
            members_max: 200,
        }
    }
}
