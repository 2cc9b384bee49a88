//! Per-log configuration, which the broker derives from topic and broker properties.

/// The settings of one log, with the same meanings as in Kafka. `None` means no limit.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// The maximum size of a segment (`segment.bytes`).
    pub segment_bytes: u64,
    /// A batch this much newer than the segment's first batch rolls the segment (`segment.ms`).
    pub segment_ms: i64,
    /// The maximum random jitter subtracted from `segment_ms` (`segment.jitter.ms`).
    pub segment_jitter_ms: i64,
    /// The number of log bytes between two index entries (`index.interval.bytes`).
    pub index_interval_bytes: u64,
    /// The maximum size of an index file (`segment.index.bytes`).
    pub index_bytes_max: u32,
    /// The number of unflushed records that triggers a flush (`flush.messages`).
    pub flush_messages: u64,
    /// The age of an unflushed record that triggers a flush (`flush.ms`).
    pub flush_ms: i64,
    /// Whether time and size retention apply (`cleanup.policy` contains `delete`).
    pub deletes: bool,
    /// Whether the log is compacted (`cleanup.policy` contains `compact`).
    pub compacts: bool,
    /// The minimum age of a record before it is compacted (`min.compaction.lag.ms`).
    pub min_compaction_lag_ms: i64,
    /// The age at which a record is compacted regardless of the dirty ratio, rolling its segment if
    /// necessary (`max.compaction.lag.ms`).
    pub max_compaction_lag_ms: i64,
    /// The fraction of the log that must be dirty before it is compacted
    /// (`min.cleanable.dirty.ratio`).
    pub min_cleanable_dirty_ratio: f64,
    /// How long a tombstone, or the marker of an empty transaction, is retained after the cleaning
    /// that first found it removable (`delete.retention.ms`).
    pub delete_retention_ms: i64,
    /// A segment is deleted once its largest timestamp is this old (`retention.ms`).
    pub retention_ms: Option<i64>,
    /// The log size above which the oldest segments are deleted (`retention.bytes`).
    pub retention_bytes: Option<u64>,
    /// The delay between renaming a deleted file and unlinking it (`file.delete.delay.ms`).
    pub file_delete_delay_ms: i64,
    /// Whether disk space is allocated for a whole segment at once (`preallocate`).
    pub preallocate: bool,
    /// The idle time after which a producer's state expires (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: i64,
    /// The idle time after which an open transaction is considered hanging
    /// (`transaction.max.timeout.ms` plus a grace period for the coordinator).
    pub hanging_transaction_ms: i64,
}

impl Default for LogConfig {
    /// Returns Kafka's defaults.
    fn default() -> LogConfig {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            index_bytes_max: 10 << 20,
            flush_messages: i64::MAX.unsigned_abs(),
            flush_ms: i64::MAX,
            deletes: true,
            compacts: false,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_dirty_ratio: 0.5,
            delete_retention_ms: DAY_MS,
            retention_ms: Some(7 * DAY_MS),
            retention_bytes: None,
            file_delete_delay_ms: 60_000,
            preallocate: false,
            producer_id_expiration_ms: DAY_MS,
            hanging_transaction_ms: 20 * 60 * 1000,
        }
    }
}
