//! The durable offsets of the replicas in a log directory.
//!
//! They are stored in Kafka's four checkpoints, which identify a partition only by name, and in
//! `milena-checkpoint-topics` and `milena-log-starts`. `import` joins those files at startup, and
//! [`ReplicaStore`] is their only writer afterwards. Invariant: an offset is never returned for a
//! topic other than the one whose log had it.

mod checkpoint_topics;
mod import;
mod log_starts;
mod store;
mod unverified_starts;

use std::collections::BTreeMap;

use milena_wire::model::{Offset, TopicId, TopicPartition};

pub use checkpoint_topics::{CheckpointTopics, read as read_topic_ids};
pub use store::{ReplicaState, ReplicaStore};

/// The durable offsets of one replica. Zero stands for an offset that was never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaOffsets {
    /// The offset below which the log is flushed.
    pub recovery_point: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The offset below which the log has been compacted.
    pub cleaned: Offset,
}

impl ReplicaOffsets {
    /// The offsets of a replica about which nothing is stored.
    pub const ZERO: ReplicaOffsets = ReplicaOffsets {
        recovery_point: Offset::ZERO,
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        cleaned: Offset::ZERO,
    };

    /// Returns the offsets without those that lie beyond the `end` of the log. They would cover the
    /// next records, which are neither flushed nor compacted.
    pub fn within(self, end: Offset) -> ReplicaOffsets {
        let within = |offset| if offset <= end { offset } else { Offset::ZERO };
        ReplicaOffsets {
            recovery_point: within(self.recovery_point),
            cleaned: within(self.cleaned),
            ..self
        }
    }
}

/// What a log directory has stored about a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stored {
    /// There is no entry under the replica's name.
    Nothing,
    /// The entry has the replica's topic id.
    Own(ReplicaOffsets),
    /// The entry has no topic id, because it is from Kafka or an earlier release, or its write was
    /// interrupted. It belongs to the log that is in the directory.
    Unidentified {
        /// The offsets of the entry.
        offsets: ReplicaOffsets,
        /// Whether a broker has used the log. An import or a restore stores no high watermark.
        was_used: bool,
    },
    /// The entry belongs to another topic of that name.
    OtherTopic,
}

impl Stored {
    /// Returns the offsets that apply to the replica's log.
    pub fn offsets(self) -> ReplicaOffsets {
        match self {
            Stored::Own(offsets) | Stored::Unidentified { offsets, .. } => offsets,
            Stored::Nothing | Stored::OtherTopic => ReplicaOffsets::ZERO,
        }
    }

    /// Whether the directory is known to have had the replica's log.
    pub fn is_own(self) -> bool {
        matches!(self, Stored::Own(_))
    }

    /// Whether the directory has had a log in use that is not known to be another topic's.
    pub fn may_be_own(self) -> bool {
        matches!(
            self,
            Stored::Own(_) | Stored::Unidentified { was_used: true, .. }
        )
    }
}

/// The entries of a log directory. A name has at most one, like it has at most one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredReplicas(BTreeMap<TopicPartition, Entry>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    topic_id: Option<TopicId>,
    offsets: ReplicaOffsets,
    /// Whether the checkpoint of high watermarks has the entry.
    was_used: bool,
}

impl StoredReplicas {
    /// Adds the offsets of a log that has brought them along, in place of any entry of that name.
    pub fn insert(&mut self, name: TopicPartition, topic_id: TopicId, offsets: ReplicaOffsets) {
        let entry = Entry {
            topic_id: Some(topic_id),
            offsets,
            was_used: true,
        };
        self.0.insert(name, entry);
    }

    /// Returns what is stored about the replica of a topic.
    pub fn find(&self, name: &TopicPartition, topic_id: TopicId) -> Stored {
        let Some(entry) = self.0.get(name) else {
            return Stored::Nothing;
        };
        match entry.topic_id {
            Some(stored) if stored == topic_id => Stored::Own(entry.offsets),
            Some(_) => Stored::OtherTopic,
            None => Stored::Unidentified {
                offsets: entry.offsets,
                was_used: entry.was_used,
            },
        }
    }
}

#[cfg(test)]
mod tests;
