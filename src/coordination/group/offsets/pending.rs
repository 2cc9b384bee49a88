//! Offsets committed in transactions that are still open.
//!
//! Part of [`super::CommittedOffsets`]. If a partition has several offsets, the one latest in the
//! log wins regardless of when its transaction ends, because compaction keeps only that one.
//! Invariant: producers and topics without offsets have no entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_wire::model::{Offset, ProducerId};
use milena_wire::protocol::consumer_offsets::OffsetValue;

/// Offsets by producer, topic and partition.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct PendingOffsets {
    by_producer: BTreeMap<ProducerId, BTreeMap<Arc<str>, BTreeMap<i32, Pending>>>,
    /// The approximate memory of all of them.
    bytes: usize,
}

/// Returns the approximate memory of a pending offset.
pub(super) fn pending_bytes(value: &OffsetValue) -> usize {
    256 + value.metadata.len()
}

#[derive(Debug, Clone, PartialEq)]
struct Pending {
    value: OffsetValue,
    /// The log offset of the record.
    at: Offset,
    /// Whether the partition has a newer committed offset.
    is_overtaken: bool,
}

/// An offset whose transaction has ended.
pub(super) struct Ended {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) value: OffsetValue,
    pub(super) at: Offset,
    pub(super) is_overtaken: bool,
}

impl PendingOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.by_producer
            .values()
            .any(|topics| topics.contains_key(topic))
    }

    pub(super) fn has(&self, topic: &str, partition: i32) -> bool {
        self.by_producer
            .values()
            .filter_map(|topics| topics.get(topic))
            .any(|partitions| partitions.contains_key(&partition))
    }

    pub(super) fn producers(&self) -> impl Iterator<Item = ProducerId> {
        self.by_producer.keys().copied()
    }

    /// Iterates over all pending offsets. A partition appears once per transaction.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, i32, &OffsetValue)> {
        self.by_producer
            .values()
            .flatten()
            .flat_map(|(topic, partitions)| {
                partitions
                    .iter()
                    .map(move |(partition, pending)| (topic, *partition, &pending.value))
            })
    }

    pub(super) fn put(
        &mut self,
        producer: ProducerId,
        at: Offset,
        (topic, partition): (&Arc<str>, i32),
        value: &OffsetValue,
    ) {
        let topics = self.by_producer.entry(producer).or_default();
        let partitions = topics.entry(Arc::clone(topic)).or_default();
        let pending = Pending {
            value: value.clone(),
            at,
            is_overtaken: false,
        };
        self.bytes += pending_bytes(value);
        if let Some(replaced) = partitions.insert(partition, pending) {
            self.bytes -= pending_bytes(&replaced.value);
        }
    }

    /// Marks the partition's pending offsets before log offset `at` as superseded, or all of them
    /// if `at` is `None`.
    pub(super) fn overtake(&mut self, topic: &str, partition: i32, at: Option<Offset>) {
        for topics in self.by_producer.values_mut() {
            let pending = topics.get_mut(topic).and_then(|it| it.get_mut(&partition));
            if let Some(pending) = pending {
                pending.is_overtaken |= at.is_none_or(|at| pending.at < at);
            }
        }
    }

    /// Removes a partition from all transactions.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) {
        self.retain(|of, index, _| of != topic || index != partition);
    }

    /// Removes and returns the producer's offsets that precede its marker.
    pub(super) fn end(&mut self, producer: ProducerId, marker: Offset) -> Vec<Ended> {
        let mut ended = Vec::new();
        let Some(topics) = self.by_producer.get_mut(&producer) else {
            return ended;
        };
        for (topic, partitions) in &mut *topics {
            for (partition, pending) in std::mem::take(partitions) {
                if pending.at >= marker {
                    partitions.insert(partition, pending);
                    continue;
                }
                ended.push(Ended {
                    topic: Arc::clone(topic),
                    partition,
                    value: pending.value,
                    at: pending.at,
                    is_overtaken: pending.is_overtaken,
                });
            }
        }
        self.retain(|_, _, _| true);
        ended
    }

    fn retain(&mut self, stays: impl Fn(&str, i32, &Pending) -> bool) {
        self.by_producer.retain(|_, topics| {
            topics.retain(|topic, partitions| {
                partitions.retain(|partition, pending| stays(topic, *partition, pending));
                !partitions.is_empty()
            });
            !topics.is_empty()
        });
        self.bytes = self.iter().map(|(_, _, value)| pending_bytes(value)).sum();
    }
}
