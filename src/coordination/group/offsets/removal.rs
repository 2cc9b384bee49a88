//! Plans offset tombstones for OffsetDelete, expiration and group deletion.
//!
//! The tombstones of a large group may exceed one batch. A plan stops when its [`BatchSpace`] is
//! exhausted and sets `has_more`. The caller plans again after those tombstones are replayed.

use std::sync::Arc;
use std::time::Duration;

use crate::messages::GroupError;
use milena_wire::model::Timestamp;
use milena_wire::model::deleted_topics::parse_alias;
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record};

use super::{CommittedOffsets, Planned};

/// The size of a record batch header (message format 2).
const BATCH_HEADER_BYTES: usize = 61;
/// An upper bound on a record's size apart from its key and value: three lengths, attributes,
/// timestamp and offset deltas, and the header count. The shard uses the same bound when it builds
/// batches, so it never rejects a step that fits here.
pub const RECORD_OVERHEAD: usize = 32;

/// A conservative count of the bytes remaining in a batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchSpace {
    left: usize,
}

impl BatchSpace {
    /// Returns the space of an empty batch.
    pub fn new(batch_bytes_max: usize) -> BatchSpace {
        BatchSpace {
            left: batch_bytes_max.saturating_sub(BATCH_HEADER_BYTES),
        }
    }

    fn take(&mut self, bytes: usize) -> bool {
        match self.left.checked_sub(bytes) {
            Some(left) => {
                self.left = left;
                true
            }
            None => false,
        }
    }

    /// Reserves space for an offset tombstone. Returns `false` if it does not fit.
    fn take_tombstone(&mut self, group: &str, topic: &str) -> bool {
        self.take(key_bytes(group, topic) + RECORD_OVERHEAD)
    }

    /// Reserves space for a record. Returns `false` if it does not fit.
    pub fn take_record(&mut self, key_and_value_bytes: usize) -> bool {
        self.take(key_and_value_bytes.saturating_add(RECORD_OVERHEAD))
    }
}

pub(super) fn key_bytes(group: &str, topic: &str) -> usize {
    2 + 2 + group.len() + 2 + topic.len() + 4
}

/// The start of an offset's retention period (Kafka's `OffsetExpirationCondition`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// Offsets do not expire: the classic group is rebalancing, or its subscription is unknown.
    Never,
    /// The commit time. Applies if the group has members, or never had any.
    SinceCommit,
    /// The time at which the group became empty.
    Since(Timestamp),
}

impl Expiry {
    /// Whether an offset has expired. An explicit expiry in the commit overrides `retention`.
    fn is_expired(self, value: &OffsetValue, retention: Duration, now: Timestamp) -> bool {
        let base = match self {
            Expiry::Never => return false,
            Expiry::SinceCommit => value.committed,
            Expiry::Since(since) => since,
        };
        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        match value.expires {
            Some(expires) => now >= expires,
            None => now.0.saturating_sub(base.0) >= retention_ms,
        }
    }
}

/// One batch of planned tombstones.
#[derive(Debug, Default)]
pub struct Removal {
    pub records: Vec<Record>,
    /// More tombstones remain that did not fit in the batch.
    pub has_more: bool,
    /// Some committed or pending offsets are not removed.
    pub keeps_some: bool,
}

impl CommittedOffsets {
    /// Plans OffsetDelete, with one result per partition in request order. Deleting a missing
    /// offset succeeds.
    pub fn plan_delete(
        &self,
        group: &Arc<str>,
        requested: &[(Arc<str>, Vec<i32>)],
        is_subscribed: &dyn Fn(&str) -> bool,
    ) -> Planned {
        let mut records = Vec::new();
        let mut results = Vec::new();
        for (topic, partitions) in requested {
            let subscribed = is_subscribed(topic);
            for partition in partitions {
                if subscribed {
                    results.push(Err(GroupError::GroupSubscribedToTopic));
                    continue;
                }
                results.push(Ok(()));
                if self.has(topic, *partition) {
                    records.push(tombstone(group, topic, *partition));
                }
            }
        }
        (records, results)
    }

    fn has(&self, topic: &str, partition: i32) -> bool {
        self.get(topic, partition).is_some() || self.is_pending(topic, partition)
    }

    /// Plans the removal of expired offsets, except those of subscribed and of retained topics.
    pub fn plan_expiry(
        &self,
        group: &Arc<str>,
        expiry: Expiry,
        retention: Duration,
        now: Timestamp,
        is_subscribed: &dyn Fn(&str) -> bool,
        space: &mut BatchSpace,
    ) -> Removal {
        let mut removal = self.plan_removal(group, space, &mut |topic| {
            let is_kept = is_subscribed(topic) || parse_alias(topic).is_some();
            move |partition: i32, value: &OffsetValue| {
                !is_kept
                    && !self.is_pending(topic, partition)
                    && expiry.is_expired(value, retention, now)
            }
        });
        removal.keeps_some |= !self.pending.is_empty();
        removal
    }

    /// Plans the removal of all offsets.
    pub fn plan_all(&self, group: &Arc<str>, space: &mut BatchSpace) -> Removal {
        let mut everything = |_: &str| |_: i32, _: &OffsetValue| true;
        let mut removal = self.plan_removal(group, space, &mut everything);
        self.add_pending(group, space, &mut removal, &mut everything);
        removal
    }

    /// Adds tombstones for partitions that have only pending offsets.
    pub(super) fn add_pending<'a, Predicate>(
        &'a self,
        group: &Arc<str>,
        space: &mut BatchSpace,
        removal: &mut Removal,
        for_topic: &mut dyn FnMut(&'a str) -> Predicate,
    ) where
        Predicate: Fn(i32, &OffsetValue) -> bool,
    {
        for (topic, partition, value) in self.pending.iter() {
            if !for_topic(topic)(partition, value) {
                removal.keeps_some = true;
            } else if self.get(topic, partition).is_some() {
                // The tombstone of the committed offset also removes the pending one.
            } else if space.take_tombstone(group, topic) {
                removal.records.push(tombstone(group, topic, partition));
            } else {
                removal.has_more = true;
                return;
            }
        }
    }

    fn plan_removal<'a, Predicate>(
        &'a self,
        group: &Arc<str>,
        space: &mut BatchSpace,
        for_topic: &mut dyn FnMut(&'a str) -> Predicate,
    ) -> Removal
    where
        Predicate: Fn(i32, &OffsetValue) -> bool,
    {
        let mut removal = Removal::default();
        for (topic, offsets) in &self.topics {
            let should_remove = for_topic(topic);
            for (partition, value) in offsets.iter() {
                if !should_remove(partition, &value) {
                    removal.keeps_some = true;
                } else if space.take_tombstone(group, topic) {
                    removal.records.push(tombstone(group, topic, partition));
                } else {
                    removal.has_more = true;
                    return removal;
                }
            }
        }
        removal
    }
}

pub(super) fn tombstone(group: &Arc<str>, topic: &Arc<str>, partition: i32) -> Record {
    Record::Offset {
        group: Arc::clone(group),
        topic: Arc::clone(topic),
        partition,
        value: None,
    }
}
