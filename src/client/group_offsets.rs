//! The offset commit types shared by the consumer, the transactional producer and the admin client.

use milena_wire::model::{LeaderEpoch, Offset};

/// A group's committed position in a partition, equivalent to Kafka's `OffsetAndMetadata`.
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
    /// The offset of the next record to read: the last processed offset plus one.
    pub offset: Offset,
    /// The leader epoch of the last processed record, used to detect log truncation (KIP-320).
    /// [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
    /// An application-defined string stored with the offset.
    pub metadata: String,
}

impl OffsetAndMetadata {
    /// Creates an offset with a metadata string and an unknown leader epoch.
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

/// The identity of a group member, which lets the coordinator fence commits from a replaced member
/// (KIP-447). Equivalent to Kafka's `ConsumerGroupMetadata`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupMetadata {
    /// The `group.id`.
    pub group_id: String,
    /// The group generation or the member epoch, or -1 for a non-member.
    pub generation: i32,
    /// The member id, or empty for a non-member.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
}

impl ConsumerGroupMetadata {
    /// Creates the metadata for committing offsets without being a member of the group.
    pub fn new(group_id: impl Into<String>) -> ConsumerGroupMetadata {
        ConsumerGroupMetadata {
            group_id: group_id.into(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
        }
    }
}
