//! The keys of the objects in a store.
//!
//! | key | content |
//! |---|---|
//! | `owner/GENERATION-NONCE` | the id of the cluster that may write |
//! | `writers/NODE.INCARNATION.INTERVAL` | a sign of life of one broker process |
//! | `backups/cluster/GENERATION-NONCE` | topics, configurations, ACLs and quotas |
//! | `backups/groups/PARTITION/GENERATION-NONCE` | the group offsets of one shard |
//! | `snapshots/TOPIC_ID/PARTITION/indexes/GENERATION-NONCE` | a snapshot of a compacted partition |
//! | `snapshots/TOPIC_ID/PARTITION/parts/GENERATION-NONCE` | a part of its batches |
//! | `topics/TOPIC_ID/PARTITION/manifests/ID` | a manifest |
//! | `topics/TOPIC_ID/PARTITION/pages/OFFSET-ID` | a page of older segments |
//! | `topics/TOPIC_ID/PARTITION/segments/OFFSET-ID.NNNNN` | a part of a segment's batches |
//! | `topics/TOPIC_ID/PARTITION/segments/OFFSET-ID.meta` | its chunk index and aborted transactions |
//! | `topics/TOPIC_ID/PARTITION/segments/OFFSET-ID.producers` | its producer snapshot |
//!
//! Numbers are padded with zeroes, so that a listing returns them in numeric order.

use std::fmt;

use milena_wire::model::{LeaderEpoch, Offset, TopicId};

pub(crate) const OWNER: &str = "owner/";
pub(crate) const WRITERS: &str = "writers/";
pub(crate) const BACKUPS: &str = "backups/";
pub(crate) const SNAPSHOTS: &str = "snapshots/";
pub(crate) const TOPICS: &str = "topics/";

/// Identifies one attempt to write a manifest, page or segment. Ids are ordered by age, except for
/// attempts with the same leader epoch and sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// The epoch of the leader that wrote the object.
    pub leader_epoch: LeaderEpoch,
    /// The sequence of the manifest on which the write was based, plus one.
    pub sequence: u64,
    /// A random number that makes the key unique.
    pub nonce: u64,
}

impl ObjectId {
    /// Parses the text form, which is `LEADER_EPOCH-SEQUENCE-NONCE`.
    pub(crate) fn parse(text: &str) -> Option<ObjectId> {
        let (leader_epoch, rest) = text.split_once('-')?;
        let (sequence, nonce) = rest.split_once('-')?;
        Some(ObjectId {
            leader_epoch: LeaderEpoch(leader_epoch.parse().ok()?),
            sequence: sequence.parse().ok()?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        })
    }

    /// Returns whether this object was written by a later leader than `other`, or by the same one
    /// on the basis of a later manifest.
    pub fn is_after(self, other: ObjectId) -> bool {
        (self.leader_epoch, self.sequence) > (other.leader_epoch, other.sequence)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let epoch = self.leader_epoch.0;
        write!(f, "{epoch:010}-{:012}-{:016x}", self.sequence, self.nonce)
    }
}

/// Returns the last component of a key without its suffix.
pub(crate) fn stem(key: &str) -> &str {
    let name = key.rsplit('/').next().unwrap_or(key);
    name.split('.').next().unwrap_or(name)
}

/// Parses the key of a page or of a segment's object.
pub(crate) fn parse_offset_and_id(key: &str) -> Option<(Offset, ObjectId)> {
    let (offset, id) = stem(key).split_once('-')?;
    Some((Offset(offset.parse().ok()?), ObjectId::parse(id)?))
}

/// Returns the key of an owner marker, a backup or an object of a snapshot.
pub(crate) fn generation_key(prefix: &str, generation: u64, nonce: u64) -> String {
    format!("{prefix}{generation:012}-{nonce:016x}")
}

/// Returns the generation in a [`generation_key`], or `None` for any other key.
pub(crate) fn parse_generation(prefix: &str, key: &str) -> Option<u64> {
    let (generation, nonce) = key.strip_prefix(prefix)?.split_once('-')?;
    u64::from_str_radix(nonce, 16).ok()?;
    generation.parse().ok()
}

pub(crate) fn topic_prefix(topic_id: TopicId) -> String {
    format!("{TOPICS}{topic_id}/")
}

pub(crate) fn snapshot_prefix(topic_id: TopicId) -> String {
    format!("{SNAPSHOTS}{topic_id}/")
}

/// Builds the keys of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionKeys {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
}

impl PartitionKeys {
    pub(crate) fn prefix(self) -> String {
        format!("{}{}/", topic_prefix(self.topic_id), self.partition)
    }

    pub(crate) fn snapshots(self) -> String {
        format!("{}{}/", snapshot_prefix(self.topic_id), self.partition)
    }

    pub(crate) fn snapshot_indexes(self) -> String {
        self.snapshots() + "indexes/"
    }

    pub(crate) fn snapshot_parts(self) -> String {
        self.snapshots() + "parts/"
    }

    pub(crate) fn manifests(self) -> String {
        self.prefix() + "manifests/"
    }

    pub(crate) fn pages(self) -> String {
        self.prefix() + "pages/"
    }

    pub(crate) fn segments(self) -> String {
        self.prefix() + "segments/"
    }

    /// Returns a key that sorts just before those of the segments from `offset` on.
    pub(crate) fn before_segments(self, offset: Offset) -> String {
        format!("{}{:020}", self.segments(), offset.0)
    }

    pub(crate) fn manifest(self, id: ObjectId) -> String {
        format!("{}{id}", self.manifests())
    }

    pub(crate) fn page(self, base_offset: Offset, id: ObjectId) -> String {
        format!("{}{:020}-{id}", self.pages(), base_offset.0)
    }

    pub(crate) fn part(self, base_offset: Offset, id: ObjectId, part: u32) -> String {
        format!("{}.{part:05}", self.segment(base_offset, id))
    }

    pub(crate) fn segment_metadata(self, base_offset: Offset, id: ObjectId) -> String {
        self.segment(base_offset, id) + ".meta"
    }

    pub(crate) fn producers(self, base_offset: Offset, id: ObjectId) -> String {
        self.segment(base_offset, id) + ".producers"
    }

    fn segment(self, base_offset: Offset, id: ObjectId) -> String {
        format!("{}{:020}-{id}", self.segments(), base_offset.0)
    }
}
