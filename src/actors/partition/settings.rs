//! Turns a topic's settings into its log's [`LogConfig`] and its [`TierSettings`].

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::{Image, TopicSettings};
use milena_replication::tiering::{Limits, TierSettings};
use milena_storage::LogConfig;

/// Resolves a topic's settings under an image. The broker builds it from the key tables and its
/// configuration file.
pub type SettingsSource = Arc<dyn Fn(&Image, &str) -> TopicSettings + Send + Sync>;

/// Returns the broker-level settings of partitions under an image.
pub type BrokerRulesSource = Arc<dyn Fn(&Image) -> BrokerRules + Send + Sync>;

/// The time that a coordinator is allowed for aborting a timed-out transaction, as in Kafka.
const TRANSACTION_END_MS: i64 = 5 * 60 * 1000;

/// The partition settings that exist only at the broker level.
#[derive(Debug, Clone, Copy)]
pub struct BrokerRules {
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `transaction.max.timeout.ms`.
    pub transaction_timeout_max_ms: i64,
    /// `replica.lag.time.max.ms`: how long an ISR member may lag.
    pub replica_lag_time_max: Duration,
}

/// Builds a log's configuration from the topic and broker settings.
pub fn log_config(settings: &TopicSettings, of_broker: &BrokerRules) -> LogConfig {
    let bytes = |bytes: i32| u64::try_from(bytes).unwrap_or(0);
    LogConfig {
        segment_bytes: bytes(settings.segment_bytes),
        // Roll early enough for `max.compaction.lag.ms`, because the active segment is never
        // compacted (Kafka's `LogConfig.maxSegmentMs`).
        segment_ms: match settings.max_compaction_lag_ms {
            lag @ 1.. if settings.compacts => settings.segment_ms.min(lag),
            _ => settings.segment_ms,
        },
        segment_jitter_ms: settings.segment_jitter_ms,
        index_interval_bytes: bytes(settings.index_interval_bytes),
        index_bytes_max: u32::try_from(settings.segment_index_bytes).unwrap_or(0),
        flush_messages: u64::try_from(settings.flush_messages).unwrap_or(1),
        flush_ms: settings.flush_ms,
        deletes: settings.deletes,
        compacts: settings.is_compacted(),
        min_compaction_lag_ms: settings.min_compaction_lag_ms,
        max_compaction_lag_ms: settings.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: settings.min_cleanable_dirty_ratio,
        delete_retention_ms: settings.delete_retention_ms,
        retention_ms: settings.retention_ms,
        retention_bytes: settings
            .retention_bytes
            .and_then(|bytes| u64::try_from(bytes).ok()),
        file_delete_delay_ms: settings.file_delete_delay_ms,
        preallocate: settings.preallocate,
        producer_id_expiration_ms: of_broker.producer_id_expiration_ms,
        hanging_transaction_ms: of_broker
            .transaction_timeout_max_ms
            .saturating_add(TRANSACTION_END_MS),
    }
}

/// Returns the settings of a tiered topic, or `None` if the topic is not tiered.
pub fn tier_settings(settings: &TopicSettings) -> Option<TierSettings> {
    if !settings.remote_storage_enable {
        return None;
    }
    // A broker default can exceed the topic's limit, so each limit is capped by the one above it.
    let capped = |value: i64, upper: Option<i64>| match value {
        0.. => Some(upper.map_or(value, |upper| upper.min(value))),
        _ => upper,
    };
    let limits = |ms, bytes: Option<i64>| Limits {
        ms,
        bytes: bytes.map(i64::unsigned_abs),
    };
    let local_ms = capped(settings.local_retention_ms, settings.retention_ms);
    let local_bytes = capped(settings.local_retention_bytes, settings.retention_bytes);
    // A tiered topic is never compacted, so an inherited policy `compact` counts as `delete`.
    let deletes = settings.deletes || settings.compacts;
    Some(TierSettings {
        retention: limits(
            settings.retention_ms.filter(|_| deletes),
            settings.retention_bytes.filter(|_| deletes),
        ),
        local_retention: limits(local_ms, local_bytes),
        copy_lag: limits(
            capped(settings.remote_copy_lag_ms, local_ms),
            capped(settings.remote_copy_lag_bytes, local_bytes),
        ),
        is_copy_disabled: settings.remote_log_copy_disable,
    })
}
