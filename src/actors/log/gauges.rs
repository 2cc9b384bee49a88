//! The offsets that a partition and its log publish through atomics, for checkpoints, the cleaner
//! and metrics.
//!
//! Invariant: each offset has a single writer.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use prometheus_client::metrics::gauge::Gauge;

use milena_replication::missing_segments::GapStatus;
use milena_telemetry::topic_metrics::TopicCounters;
use milena_wire::model::Offset;

/// The published offsets of one partition, and the counters of its topic.
#[derive(Debug, Default)]
pub struct PartitionGauges {
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    recovery_point: AtomicI64,
    /// The offset after the first record of the last hanging transaction that was found, or 0.
    after_hanging: AtomicI64,
    /// 0 is unknown, 1 is not due, and 2 is due.
    tier_retention: AtomicU8,
    is_being_replaced: AtomicBool,
    is_behind_source_start: AtomicBool,
    /// `None` while the log is checked.
    gaps: ArcSwapOption<GapStatus>,
    topic: Arc<TopicCounters>,
    /// Once the log has failed: the gauge that counts the partition as offline.
    counted_offline: OnceLock<Gauge>,
}

impl Drop for PartitionGauges {
    fn drop(&mut self) {
        if let Some(offline) = self.counted_offline.get() {
            offline.dec();
        }
    }
}

impl PartitionGauges {
    pub fn new(topic: Arc<TopicCounters>) -> PartitionGauges {
        let mut gauges = PartitionGauges::default();
        gauges.topic = topic;
        gauges
    }

    /// Whether the log has failed, and rejects writes until the broker restarts.
    pub fn has_failed(&self) -> bool {
        self.counted_offline.get().is_some()
    }

    /// Whether the replica is damaged, and is being copied again.
    pub fn is_being_replaced(&self) -> bool {
        self.is_being_replaced.load(Ordering::SeqCst)
    }

    pub(crate) fn set_being_replaced(&self, value: bool) {
        self.is_being_replaced.store(value, Ordering::SeqCst);
    }

    /// Whether the log may have lost segments.
    pub(crate) fn gaps(&self) -> GapStatus {
        self.gaps.load().as_deref().copied().unwrap_or_default()
    }

    /// Called only by the partition actor.
    pub(crate) fn set_gaps(&self, status: GapStatus) {
        if status != self.gaps() {
            self.gaps
                .store(status.is_pending().then(|| Arc::new(status)));
        }
    }

    /// Marks the log as failed, and counts it in `offline` for as long as the partition is hosted.
    pub(crate) fn set_failed(&self, offline: &Gauge) {
        if self.counted_offline.set(offline.clone()).is_ok() {
            offline.inc();
        }
    }

    /// Whether only the hold keeps the leader of a tiered partition from deleting records. `None`
    /// until it has checked that.
    pub fn is_tier_retention_due(&self) -> Option<bool> {
        let state = self.tier_retention.load(Ordering::Acquire);
        (state > 0).then_some(state == 2)
    }

    pub(crate) fn set_tier_retention_due(&self, is_due: Option<bool>) {
        let state = is_due.map_or(0, |is_due| 1 + u8::from(is_due));
        self.tier_retention.store(state, Ordering::Release);
    }

    /// Whether only the hold has kept a mirror's leader from deleting what its source has deleted.
    pub fn is_behind_source_start(&self) -> bool {
        self.is_behind_source_start.load(Ordering::Relaxed)
    }

    pub(crate) fn set_behind_source_start(&self, value: bool) {
        self.is_behind_source_start.store(value, Ordering::Relaxed);
    }

    /// The counters that all partitions of the topic share.
    pub fn topic(&self) -> &Arc<TopicCounters> {
        &self.topic
    }

    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// The offset up to which the log is flushed.
    pub fn recovery_point(&self) -> Offset {
        Offset(self.recovery_point.load(Ordering::Acquire))
    }

    /// Called only by the log actor.
    pub fn set_recovery_point(&self, offset: Offset) {
        self.recovery_point.store(offset.0, Ordering::Release);
    }

    pub fn last_stable_offset(&self) -> Offset {
        Offset(self.last_stable_offset.load(Ordering::Acquire))
    }

    /// The first offset of a hanging transaction that is still open.
    pub fn hanging_transaction(&self) -> Option<Offset> {
        let offset = Offset(self.after_hanging.load(Ordering::Relaxed) - 1);
        (offset >= self.last_stable_offset().max(Offset::ZERO)).then_some(offset)
    }

    pub(super) fn set_hanging_transaction(&self, first: Option<Offset>) {
        let after = first.map_or(0, |offset| offset.0.saturating_add(1));
        self.after_hanging.store(after, Ordering::Relaxed);
    }

    /// Called only by the partition actor.
    pub fn set_committed(&self, high_watermark: Offset, last_stable_offset: Offset) {
        self.high_watermark
            .store(high_watermark.0, Ordering::Release);
        self.last_stable_offset
            .store(last_stable_offset.0, Ordering::Release);
    }
}
