//! The committed offsets of one group.
//!
//! Every [`super::Group`] has [`CommittedOffsets`], including groups of standalone consumers that
//! only commit. Planning methods do not change it; only replaying records in log order does.
//! Invariant: the contents are a function of the replayed records, and topics without offsets have
//! no entry. Kafka's counterpart is `OffsetMetadataManager`.

mod commit;
mod deleted_topics;
mod fetch;
mod pending;
mod removal;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::messages::GroupError;
use milena_wire::model::deleted_topics::parse_alias;
use milena_wire::model::{Offset, ProducerId, Timestamp};
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record};

use pending::{PendingOffsets, pending_bytes};
pub use removal::{BatchSpace, Expiry, RECORD_OVERHEAD, Removal};
#[cfg(test)]
pub(super) use table::PACKED_BYTES;
use table::{TOPIC_BYTES, TopicOffsets, offset_bytes};

/// The records to append, and one result per requested partition, in request order.
pub type Planned = (Vec<Record>, Vec<Result<(), GroupError>>);

/// Offsets by topic and partition. The layout is designed for a million offsets: topic names are
/// stored once, and rarely used fields take no space.
#[derive(Debug, Default)]
pub struct CommittedOffsets {
    topics: BTreeMap<Arc<str>, TopicOffsets>,
    count: usize,
    /// The approximate memory of `topics`.
    bytes: usize,
    /// Offsets of open transactions.
    pending: PendingOffsets,
}

impl CommittedOffsets {
    /// Returns the number of committed offsets.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns the approximate memory of the committed and the pending offsets.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.pending.bytes()
    }

    /// Returns how much storing an offset adds to [`CommittedOffsets::bytes`]. Only the offset that
    /// `starts_topic` in a request pays for a new topic.
    pub(super) fn growth(
        &self,
        (topic, partition): (&str, i32),
        value: &OffsetValue,
        starts_topic: bool,
        is_pending: bool,
    ) -> usize {
        let bytes = offset_bytes(&value.metadata);
        let growth = match self.topics.get(topic) {
            Some(offsets) => bytes.saturating_sub(offsets.bytes_of(partition)),
            None if starts_topic => bytes + TOPIC_BYTES + topic.len(),
            None => bytes,
        };
        growth + usize::from(is_pending) * pending_bytes(value)
    }

    /// Whether there are neither committed nor pending offsets.
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.pending.is_empty()
    }

    /// Iterates over topic, partition, committed offset and commit time.
    pub fn commits(&self) -> impl Iterator<Item = (&Arc<str>, i32, Offset, Timestamp)> {
        self.visible().flat_map(|(topic, offsets)| {
            offsets
                .commits()
                .map(move |(partition, offset, at)| (topic, partition, offset, at))
        })
    }

    /// Returns the topics that have committed offsets.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.visible().map(|(topic, _)| topic)
    }

    /// Returns the offsets without those that are kept for deleted topics.
    fn visible(&self) -> impl Iterator<Item = (&Arc<str>, &TopicOffsets)> {
        self.topics
            .iter()
            .filter(|(topic, _)| parse_alias(topic).is_none())
    }

    /// Returns all names and aliases that have committed or pending offsets, possibly repeated.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics
            .keys()
            .chain(self.pending.iter().map(|(topic, ..)| topic))
    }

    /// Returns the partitions of a topic that have a committed offset.
    pub fn partitions(&self, topic: &str) -> impl Iterator<Item = i32> {
        let commits = self
            .topics
            .get(topic)
            .into_iter()
            .flat_map(TopicOffsets::commits);
        commits.map(|(partition, ..)| partition)
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<OffsetValue> {
        self.topics.get(topic)?.get(partition)
    }

    /// Whether the topic has committed or pending offsets.
    pub fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic) || self.pending.has_topic(topic)
    }

    /// Applies a non-transactional offset record. `None` is a tombstone.
    pub fn replay(&mut self, topic: &Arc<str>, partition: i32, value: Option<&OffsetValue>) {
        match value {
            Some(value) => {
                self.put(topic, partition, value);
                self.pending.overtake(topic, partition, None);
            }
            None => {
                self.remove(topic, partition);
                self.pending.remove(topic, partition);
            }
        }
    }

    /// Applies a transactional offset record at log offset `at`. The offset is pending until the
    /// transaction ends.
    pub fn replay_pending(
        &mut self,
        producer: ProducerId,
        at: Offset,
        (topic, partition): (&Arc<str>, i32),
        value: Option<&OffsetValue>,
    ) {
        match value {
            Some(value) => self.pending.put(producer, at, (topic, partition), value),
            None => self.replay(topic, partition, None),
        }
    }

    /// Applies the transaction marker at log offset `marker` to the producer's earlier pending
    /// offsets. A commit applies them unless a partition has a newer offset; an abort drops them.
    pub fn end_transaction(&mut self, producer: ProducerId, marker: Offset, committed: bool) {
        for ended in self.pending.end(producer, marker) {
            if committed && !ended.is_overtaken {
                self.put(&ended.topic, ended.partition, &ended.value);
                self.pending
                    .overtake(&ended.topic, ended.partition, Some(ended.at));
            }
        }
    }

    /// Returns the producers that have pending offsets.
    pub fn open_transactions(&self) -> impl Iterator<Item = ProducerId> {
        self.pending.producers()
    }

    fn put(&mut self, topic: &Arc<str>, partition: i32, value: &OffsetValue) {
        // Two lookups avoid cloning the `Arc` when the topic already has an entry.
        let known = match self.topics.get_mut(topic) {
            Some(offsets) => offsets,
            None => {
                self.bytes += TOPIC_BYTES + topic.len();
                self.topics.entry(Arc::clone(topic)).or_default()
            }
        };
        self.bytes += offset_bytes(&value.metadata);
        match known.put(partition, value) {
            Some(replaced) => self.bytes -= replaced,
            None => self.count += 1,
        }
    }

    fn remove(&mut self, topic: &Arc<str>, partition: i32) {
        if let Some(offsets) = self.topics.get_mut(topic) {
            if let Some(bytes) = offsets.remove(partition) {
                self.bytes -= bytes;
                self.count -= 1;
            }
            if offsets.is_empty() {
                self.bytes -= TOPIC_BYTES + topic.len();
                self.topics.remove(topic);
            }
        }
    }

    fn is_pending(&self, topic: &str, partition: i32) -> bool {
        self.pending.has(topic, partition)
    }

    /// Returns a snapshot of the pending offsets for comparison.
    #[cfg(test)]
    pub(super) fn pending(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.pending.clone()
    }

    /// Returns the records that would rebuild the committed offsets, sorted by topic and partition.
    #[cfg(test)]
    pub(super) fn to_records(&self, group: &Arc<str>) -> Vec<Record> {
        let mut records = Vec::with_capacity(self.count);
        for (topic, offsets) in &self.topics {
            for (partition, value) in offsets.iter() {
                records.push(Record::Offset {
                    group: Arc::clone(group),
                    topic: Arc::clone(topic),
                    partition,
                    value: Some(value),
                });
            }
        }
        records
    }
}
