//! What a partition and its log show without being asked: read by checkpoints, the cleaner and
//! metrics.
//!
//! Invariant: each number has one writer, but for those of the topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use milena_telemetry::topic_metrics::TopicCounters;
use milena_wire::model::Offset;

/// See the module.
#[derive(Debug, Default)]
pub struct PartitionGauges {
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    recovery_point: AtomicI64,
    topic: Arc<TopicCounters>,
}

impl PartitionGauges {
    /// Those of a partition whose topic is counted here.
    pub fn new(topic: Arc<TopicCounters>) -> PartitionGauges {
        PartitionGauges {
            topic,
            ..PartitionGauges::default()
        }
    }

    /// What is counted of the topic, by all its partitions together.
    pub fn topic(&self) -> &Arc<TopicCounters> {
        &self.topic
    }

    /// Up to where records are committed.
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// Up to where the log is on the disk.
    pub fn recovery_point(&self) -> Offset {
        Offset(self.recovery_point.load(Ordering::Acquire))
    }

    /// Written by the log's actor alone.
    pub fn set_recovery_point(&self, offset: Offset) {
        self.recovery_point.store(offset.0, Ordering::Release);
    }

    /// Up to where no transaction is open.
    pub fn last_stable_offset(&self) -> Offset {
        Offset(self.last_stable_offset.load(Ordering::Acquire))
    }

    /// Written by the partition's own actor alone.
    pub fn set_committed(&self, high_watermark: Offset, last_stable_offset: Offset) {
        self.high_watermark
            .store(high_watermark.0, Ordering::Release);
        self.last_stable_offset
            .store(last_stable_offset.0, Ordering::Release);
    }
}
