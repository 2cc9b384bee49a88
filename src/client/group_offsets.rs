//! What a group has read: the offsets it commits, and who commits them.
//!
//! Committed by consumers, by producers within a transaction and by the admin client.

use milena_wire::model::{LeaderEpoch, Offset};

/// Where a group goes on with a partition (Kafka's `OffsetAndMetadata`).
///
/// ```
/// use milena::client::OffsetAndMetadata;
/// use milena::model::Offset;
///
/// let next = OffsetAndMetadata::from(Offset(42));
/// assert_eq!(next.metadata, "");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetAndMetadata {
    /// The next offset to read: one more than that of the last record that is done.
    pub offset: Offset,
    /// The leader epoch of the last record that is done, by which a log that lost it is recognized
    /// (KIP-320); [`LeaderEpoch::NONE`] if it is not known.
    pub leader_epoch: LeaderEpoch,
    /// Any text.
    pub metadata: String,
}

impl OffsetAndMetadata {
    /// An offset with a text.
    pub fn new(offset: Offset, metadata: impl Into<String>) -> OffsetAndMetadata {
        OffsetAndMetadata {
            offset,
            leader_epoch: LeaderEpoch::NONE,
            metadata: metadata.into(),
        }
    }
}

impl From<Offset> for OffsetAndMetadata {
    fn from(offset: Offset) -> OffsetAndMetadata {
        OffsetAndMetadata::new(offset, "")
    }
}

/// Who commits for a group, so that a member that was replaced cannot (KIP-447, Kafka's class of that
/// name).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupMetadata {
    /// `group.id`.
    pub group_id: String,
    /// The generation of the group, or the epoch of the member; -1 for who is no member.
    pub generation: i32,
    /// The member; empty for who is none.
    pub member_id: String,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<String>,
}

impl ConsumerGroupMetadata {
    /// Somebody who is no member of the group.
    pub fn new(group_id: impl Into<String>) -> ConsumerGroupMetadata {
        ConsumerGroupMetadata {
            group_id: group_id.into(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
        }
    }
}
