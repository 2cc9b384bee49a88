//! Compact storage for the offsets of one topic.
//!
//! Most commits have no metadata, no explicit expiry and the same topic id as the other partitions.
//! Such an offset takes 32 bytes; the remaining fields are boxed when needed. Invariant: packing is
//! lossless.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::protocol::consumer_offsets::OffsetValue;

/// Offsets by partition.
#[derive(Debug, Default)]
pub(super) struct TopicOffsets {
    /// The topic id of every offset that has no [`Rare`] part.
    id: TopicId,
    partitions: BTreeMap<i32, Packed>,
}

#[derive(Debug)]
struct Packed {
    offset: Offset,
    committed: Timestamp,
    leader_epoch: LeaderEpoch,
    rare: Option<Box<Rare>>,
}

#[derive(Debug)]
struct Rare {
    metadata: Arc<str>,
    expires: Option<Timestamp>,
    topic_id: TopicId,
}

/// The size of an offset without a [`Rare`] part.
#[cfg(test)]
pub(in super::super) const PACKED_BYTES: usize = size_of::<Packed>();

/// The memory of a topic's first offset, without the topic's name.
pub(super) const TOPIC_BYTES: usize = 512;

/// Returns the approximate memory of an offset with this metadata.
pub(super) fn offset_bytes(metadata: &str) -> usize {
    match metadata.len() {
        0 => 64,
        length => 160 + length,
    }
}

impl Packed {
    fn bytes(&self) -> usize {
        offset_bytes(self.rare.as_ref().map_or("", |rare| &rare.metadata))
    }
}

impl TopicOffsets {
    /// Returns the memory of a partition's offset, or 0 if it has none.
    pub(super) fn bytes_of(&self, partition: i32) -> usize {
        self.partitions.get(&partition).map_or(0, Packed::bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Stores an offset. Returns the memory of the one that it replaces.
    pub(super) fn put(&mut self, partition: i32, value: &OffsetValue) -> Option<usize> {
        // A recreated topic has a new id. Adopt it if no other offset refers to the old one.
        let alone = match self.partitions.len() {
            0 => true,
            1 => self.partitions.contains_key(&partition),
            _ => false,
        };
        if alone {
            self.id = value.topic_id;
        }
        let packed = self.pack(value);
        self.partitions
            .insert(partition, packed)
            .map(|it| it.bytes())
    }

    /// Removes an offset. Returns its memory if there was one.
    pub(super) fn remove(&mut self, partition: i32) -> Option<usize> {
        self.partitions.remove(&partition).map(|it| it.bytes())
    }

    pub(super) fn get(&self, partition: i32) -> Option<OffsetValue> {
        self.partitions.get(&partition).map(|it| self.unpack(it))
    }

    /// Iterates over partition, offset and commit time without unpacking the values.
    pub(super) fn commits(&self) -> impl Iterator<Item = (i32, Offset, Timestamp)> {
        self.partitions
            .iter()
            .map(|(partition, packed)| (*partition, packed.offset, packed.committed))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i32, OffsetValue)> {
        self.partitions
            .iter()
            .map(|(partition, packed)| (*partition, self.unpack(packed)))
    }

    fn pack(&self, value: &OffsetValue) -> Packed {
        let common =
            value.metadata.is_empty() && value.expires.is_none() && value.topic_id == self.id;
        let rare = (!common).then(|| {
            Box::new(Rare {
                metadata: Arc::clone(&value.metadata),
                expires: value.expires,
                topic_id: value.topic_id,
            })
        });
        Packed {
            offset: value.offset,
            committed: value.committed,
            leader_epoch: value.leader_epoch,
            rare,
        }
    }

    fn unpack(&self, packed: &Packed) -> OffsetValue {
        let (metadata, expires, topic_id) = match &packed.rare {
            Some(rare) => (Arc::clone(&rare.metadata), rare.expires, rare.topic_id),
            None => (Arc::default(), None, self.id),
        };
        OffsetValue {
            offset: packed.offset,
            leader_epoch: packed.leader_epoch,
            metadata,
            committed: packed.committed,
            expires,
            topic_id,
        }
    }
}
