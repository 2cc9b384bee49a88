//! The typed, effective settings of one topic.
//!
//! They are built when a log is opened and whenever a value that they depend on changes. `actors`
//! derives `storage::LogConfig` and the produce validation rules from them. Invariant: like
//! [`EffectiveConfig`], `resolve` never fails, and this module defines no defaults.

use std::convert::Infallible;
use std::str::FromStr;

use super::config_layers::{ConfigLayers, ConfigTables};
use super::effective_config::{EffectiveConfig, entries};
use super::image::Image;
use super::records::ResourceKind;
use milena_settings::key;
use milena_wire::model::BrokerId;

/// The subjects whose schemas the keys or the values of a topic may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectStrategy {
    TopicName,
    TopicRecordName,
    RecordName,
}

impl FromStr for SubjectStrategy {
    type Err = Infallible;

    fn from_str(class: &str) -> Result<SubjectStrategy, Infallible> {
        Ok(match class.rsplit('.').next() {
            Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecordName,
            Some("RecordNameStrategy") => SubjectStrategy::RecordName,
            _ => SubjectStrategy::TopicName,
        })
    }
}

/// Whether the keys, or the values, of a topic need a registered schema id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchemaValidation {
    pub is_enabled: bool,
    pub strategy: SubjectStrategy,
}

/// The codec in which a topic stores batches (`compression.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionType {
    /// Keeps the producer's codec.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The replicas whose replication traffic is throttled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// All replicas of the topic.
    All,
    /// The listed pairs of partition index and broker.
    Listed(Vec<(i32, BrokerId)>),
}

/// The settings of a topic. Each field holds the topic key of the same name, unless noted
/// otherwise.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicSettings {
    /// Whether `cleanup.policy` contains `delete`.
    pub deletes: bool,
    /// Whether `cleanup.policy` contains `compact`.
    pub compacts: bool,
    pub compression_type: CompressionType,
    /// `compression.gzip.level`; -1 is the codec's own default.
    pub compression_gzip_level: i32,
    pub compression_lz4_level: i32,
    pub compression_zstd_level: i32,
    pub key_schema: SchemaValidation,
    pub value_schema: SchemaValidation,
    pub delete_retention_ms: i64,
    pub errors_deadletterqueue_group_enable: bool,
    pub file_delete_delay_ms: i64,
    pub flush_messages: i64,
    pub flush_ms: i64,
    pub follower_throttled_replicas: ThrottledReplicas,
    pub leader_throttled_replicas: ThrottledReplicas,
    pub index_interval_bytes: i32,
    /// `local.retention.bytes`; -2 follows `retention.bytes`.
    pub local_retention_bytes: i64,
    /// `local.retention.ms`; -2 follows `retention.ms`.
    pub local_retention_ms: i64,
    pub max_compaction_lag_ms: i64,
    /// The limit for one record.
    pub max_decompressed_message_bytes: i32,
    /// The limit for a whole batch.
    pub max_message_bytes: i32,
    pub message_timestamp_after_max_ms: i64,
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    /// The configured value, which can exceed the replication factor.
    pub min_insync_replicas: i32,
    pub preallocate: bool,
    /// `remote.copy.lag.bytes`; -1 follows `local.retention.bytes`.
    pub remote_copy_lag_bytes: i64,
    /// `remote.copy.lag.ms`; -1 follows `local.retention.ms`.
    pub remote_copy_lag_ms: i64,
    pub remote_log_copy_disable: bool,
    pub remote_log_delete_on_disable: bool,
    pub remote_storage_enable: bool,
    /// `retention.bytes`; `None` is no limit (-1).
    pub retention_bytes: Option<i64>,
    /// `retention.ms`; `None` is no limit (-1).
    pub retention_ms: Option<i64>,
    /// `internal.segment.bytes` if it is set, otherwise `segment.bytes`.
    pub segment_bytes: i32,
    pub segment_index_bytes: i32,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    pub unclean_leader_election_enable: bool,
}

impl TopicSettings {
    /// Resolves the settings of `topic` on `broker`.
    pub fn resolve(
        image: &Image,
        tables: &ConfigTables,
        broker: BrokerId,
        topic: &str,
    ) -> TopicSettings {
        let layers = ConfigLayers::of_topic(image, tables, broker, topic);
        TopicSettings::from_layers(&layers, tables)
    }

    /// Whether the topic is compacted. A tiered topic that inherits that policy is not.
    pub fn is_compacted(&self) -> bool {
        self.compacts && !self.remote_storage_enable
    }

    pub fn validates_schemas(&self) -> bool {
        self.key_schema.is_enabled || self.value_schema.is_enabled
    }

    /// Returns `max.decompressed.message.bytes` as the `usize` that batch validation takes.
    pub fn record_bytes_max(&self) -> usize {
        usize::try_from(self.max_decompressed_message_bytes).unwrap_or(0)
    }

    /// Resolves the settings from a topic's layers.
    pub fn from_layers(layers: &ConfigLayers<'_>, tables: &ConfigTables) -> TopicSettings {
        let config = EffectiveConfig::of_topic(layers, tables);
        let policies = config.list(key!("cleanup.policy"));
        // A scheduled topic does not inherit compaction or `LogAppendTime` from the broker.
        let is_scheduled = config.get(key!("milena.share.scheduled")) == Some(true);
        TopicSettings {
            deletes: policies
                .iter()
                .any(|policy| policy == "delete" || is_scheduled),
            compacts: !is_scheduled && policies.iter().any(|policy| policy == "compact"),
            compression_type: config.read(key!("compression.type")),
            compression_gzip_level: config.read(key!("compression.gzip.level")),
            compression_lz4_level: config.read(key!("compression.lz4.level")),
            compression_zstd_level: config.read(key!("compression.zstd.level")),
            key_schema: SchemaValidation {
                is_enabled: config.read(key!("confluent.key.schema.validation")),
                strategy: config.read(key!("confluent.key.subject.name.strategy")),
            },
            value_schema: SchemaValidation {
                is_enabled: config.read(key!("confluent.value.schema.validation")),
                strategy: config.read(key!("confluent.value.subject.name.strategy")),
            },
            delete_retention_ms: config.read(key!("delete.retention.ms")),
            errors_deadletterqueue_group_enable: config
                .read(key!("errors.deadletterqueue.group.enable")),
            file_delete_delay_ms: config.read(key!("file.delete.delay.ms")),
            flush_messages: config.read(key!("flush.messages")),
            flush_ms: config.read(key!("flush.ms")),
            follower_throttled_replicas: config
                .read(key!("follower.replication.throttled.replicas")),
            leader_throttled_replicas: config.read(key!("leader.replication.throttled.replicas")),
            index_interval_bytes: config.read(key!("index.interval.bytes")),
            local_retention_bytes: config.read(key!("local.retention.bytes")),
            local_retention_ms: config.read(key!("local.retention.ms")),
            max_compaction_lag_ms: config.read(key!("max.compaction.lag.ms")),
            max_decompressed_message_bytes: config.read(key!("max.decompressed.message.bytes")),
            max_message_bytes: config.read(key!("max.message.bytes")),
            message_timestamp_after_max_ms: config.read(key!("message.timestamp.after.max.ms")),
            message_timestamp_before_max_ms: config.read(key!("message.timestamp.before.max.ms")),
            log_append_time: !is_scheduled
                && config.read::<String>(key!("message.timestamp.type")) == "LogAppendTime",
            min_cleanable_dirty_ratio: config.read(key!("min.cleanable.dirty.ratio")),
            min_compaction_lag_ms: config.read(key!("min.compaction.lag.ms")),
            min_insync_replicas: config.read(key!("min.insync.replicas")),
            preallocate: config.read(key!("preallocate")),
            remote_copy_lag_bytes: config.read(key!("remote.copy.lag.bytes")),
            remote_copy_lag_ms: config.read(key!("remote.copy.lag.ms")),
            remote_log_copy_disable: config.read(key!("remote.log.copy.disable")),
            remote_log_delete_on_disable: config.read(key!("remote.log.delete.on.disable")),
            remote_storage_enable: config.read(key!("remote.storage.enable")),
            retention_bytes: config.limit(key!("retention.bytes")),
            retention_ms: config.limit(key!("retention.ms")),
            segment_bytes: config
                .get(key!("internal.segment.bytes"))
                .unwrap_or_else(|| config.read(key!("segment.bytes"))),
            segment_index_bytes: config.read(key!("segment.index.bytes")),
            segment_jitter_ms: config.read(key!("segment.jitter.ms")),
            segment_ms: config.read(key!("segment.ms")),
            unclean_leader_election_enable: config.read(key!("unclean.leader.election.enable")),
        }
    }
}

/// Whether a topic has `remote.storage.enable=true`. The key has no broker default, so every node
/// gets the same result.
pub fn is_tiered(image: &Image, topic: &str) -> bool {
    image
        .config(ResourceKind::Topic, topic)
        .and_then(|values| values.get(&*key!("remote.storage.enable")))
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl FromStr for ThrottledReplicas {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<ThrottledReplicas, Infallible> {
        if text == "*" {
            return Ok(ThrottledReplicas::All);
        }
        let pairs = entries(text).filter_map(|entry| {
            let (partition, broker) = entry.split_once(':')?;
            Some((
                partition.trim().parse().ok()?,
                BrokerId(broker.trim().parse().ok()?),
            ))
        });
        Ok(ThrottledReplicas::Listed(pairs.collect()))
    }
}

impl FromStr for CompressionType {
    type Err = ();

    fn from_str(text: &str) -> Result<CompressionType, ()> {
        match text {
            "producer" => Ok(CompressionType::Producer),
            "uncompressed" => Ok(CompressionType::Uncompressed),
            "gzip" => Ok(CompressionType::Gzip),
            "snappy" => Ok(CompressionType::Snappy),
            "lz4" => Ok(CompressionType::Lz4),
            "zstd" => Ok(CompressionType::Zstd),
            _ => Err(()),
        }
    }
}
