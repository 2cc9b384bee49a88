//! The committed offsets of one group.
//!
//! [`CommittedOffsets`] is the part of [`super::Group`] that every group has, of whichever protocol,
//! or of none ("simple" consumers, which only commit). Planning does not change it; `replay` does,
//! in the order of the log. Invariant: what it holds is a function of the records replayed, and
//! a topic without offsets is not in it. Kafka's counterpart is `OffsetMetadataManager`.

mod commit;
mod fetch;
mod pending;
mod removal;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::messages::GroupError;
use milena_wire::model::{Offset, ProducerId, Timestamp};
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record};

use pending::PendingOffsets;
pub use removal::{BatchSpace, Expiry, RECORD_OVERHEAD, Removal};
#[cfg(test)]
pub(super) use table::PACKED_BYTES;
use table::TopicOffsets;

/// Records to append, and one result per partition asked, in order.
pub type Planned = (Vec<Record>, Vec<Result<(), GroupError>>);

/// Offsets by topic and partition. Shaped for a million of them: names are held once, and what
/// most commits do not have takes no space.
#[derive(Debug, Default)]
pub struct CommittedOffsets {
    topics: BTreeMap<Arc<str>, TopicOffsets>,
    count: usize,
    /// What transactions that are open would commit.
    pending: PendingOffsets,
}

impl CommittedOffsets {
    /// How many offsets there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is neither an offset nor a transaction that may bring one.
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.pending.is_empty()
    }

    /// What was committed and when, by topic and partition.
    pub fn commits(&self) -> impl Iterator<Item = (&Arc<str>, i32, Offset, Timestamp)> {
        self.topics.iter().flat_map(|(topic, offsets)| {
            let commits = offsets.commits();
            commits.map(move |(partition, offset, at)| (topic, partition, offset, at))
        })
    }

    /// The offset of a partition.
    pub fn get(&self, topic: &str, partition: i32) -> Option<OffsetValue> {
        self.topics.get(topic)?.get(partition)
    }

    /// Whether there is an offset for a topic.
    pub fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic) || self.pending.has_topic(topic)
    }

    /// Changes what a record says: the only way in and out, but for transactions.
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

    /// The same of the record at `at` in the log, in a transaction: the offset waits for its end.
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

    /// A producer's transaction ended with the marker at `marker` in the log: what it holds from before
    /// is committed, but for partitions that have a newer offset, or it is dropped.
    pub fn end_transaction(&mut self, producer: ProducerId, marker: Offset, committed: bool) {
        for ended in self.pending.end(producer, marker) {
            if committed && !ended.is_overtaken {
                self.put(&ended.topic, ended.partition, &ended.value);
                let (topic, partition) = (&ended.topic, ended.partition);
                self.pending.overtake(topic, partition, Some(ended.at));
            }
        }
    }

    /// The producers whose transactions hold offsets.
    pub fn open_transactions(&self) -> impl Iterator<Item = ProducerId> {
        self.pending.producers()
    }

    fn put(&mut self, topic: &Arc<str>, partition: i32, value: &OffsetValue) {
        // Two look-ups, so that a name that is known is not counted up for nothing.
        let known = match self.topics.get_mut(topic) {
            Some(offsets) => offsets,
            None => self.topics.entry(Arc::clone(topic)).or_default(),
        };
        if known.put(partition, value) {
            self.count += 1;
        }
    }

    fn remove(&mut self, topic: &Arc<str>, partition: i32) {
        if let Some(offsets) = self.topics.get_mut(topic) {
            if offsets.remove(partition) {
                self.count -= 1;
            }
            if offsets.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    fn is_pending(&self, topic: &str, partition: i32) -> bool {
        self.pending.has(topic, partition)
    }

    /// What waits for the end of transactions, to be compared.
    #[cfg(test)]
    pub(super) fn pending(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.pending.clone()
    }

    /// Everything, as the records that would make it again; sorted by topic and partition.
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
