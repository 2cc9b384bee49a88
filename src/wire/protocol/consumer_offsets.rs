//! The records of `__consumer_offsets`, in Kafka's schemas (`group-coordinator/…/message/*.json`).
//!
//! A key is a record type id and non-flexible fields; a value is a version and fields.
//! `coordination` generates and replays [`Record`]s, and the shard actor converts them to and from
//! batches. Invariant: everything that Kafka 4.3 writes can be read, and Kafka's
//! `OffsetsMessageFormatter` and `GroupMetadataMessageFormatter` can read everything that is
//! written here.

mod assignment_value;
mod classic_value;
mod codec;
mod consumer_value;
mod group_record;
mod key;
mod offset_value;
#[doc(hidden)]
pub mod share;
#[doc(hidden)]
pub mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

pub use codec::{Decoder, decode, encode};
#[doc(hidden)]
pub use group_record::GroupRecord;

pub use super::EncodedRecord;

use super::ProtocolError;
use super::reader::Reader;
use super::writer::{put_count, put_varint};
use crate::model::{LeaderEpoch, Offset, Timestamp, TopicId};

/// A committed offset, or a record of a classic or consumer group. `value: None` is a tombstone, which deletes the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A committed offset (keys 0 and 1).
    Offset {
        /// The group id.
        group: Arc<str>,
        /// The topic's name.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// The offset and its metadata.
        value: Option<OffsetValue>,
    },
    /// A classic group as of its last completed rebalance (key 2).
    ClassicGroup {
        /// The group id.
        group: Arc<str>,
        /// The group's generation and members.
        value: Option<ClassicGroupValue>,
    },
    /// The epoch of a consumer group (key 3).
    ConsumerGroup {
        /// The group id.
        group: Arc<str>,
        /// The group epoch and metadata hash.
        value: Option<ConsumerGroupValue>,
    },
    /// The subscription and client details of a consumer group member (key 5).
    Member {
        /// The group id.
        group: Arc<str>,
        /// The member's id.
        member: Arc<str>,
        /// The member's metadata.
        value: Option<MemberValue>,
    },
    /// The epoch of the target assignment (key 6).
    TargetEpoch {
        /// The group id.
        group: Arc<str>,
        /// The epoch, and when the assignment was computed.
        value: Option<TargetEpochValue>,
    },
    /// A member's target assignment (key 7).
    TargetMember {
        /// The group id.
        group: Arc<str>,
        /// The member's id.
        member: Arc<str>,
        /// The partitions that the member should own.
        value: Option<Assignment>,
    },
    /// A member's current assignment (key 8).
    CurrentMember {
        /// The group id.
        group: Arc<str>,
        /// The member's id.
        member: Arc<str>,
        /// The member's epoch, reconciliation state and partitions.
        value: Option<CurrentMemberValue>,
    },
    /// The topics a regular expression was resolved to (key 16).
    RegularExpression {
        /// The group id.
        group: Arc<str>,
        /// The expression.
        expression: Arc<str>,
        /// The matching topics.
        value: Option<RegularExpressionValue>,
    },
}

impl Record {
    /// Whether the record deletes its key.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Record::Offset { value, .. } => value.is_none(),
            Record::ClassicGroup { value, .. } => value.is_none(),
            Record::ConsumerGroup { value, .. } => value.is_none(),
            Record::Member { value, .. } => value.is_none(),
            Record::TargetEpoch { value, .. } => value.is_none(),
            Record::TargetMember { value, .. } => value.is_none(),
            Record::CurrentMember { value, .. } => value.is_none(),
            Record::RegularExpression { value, .. } => value.is_none(),
        }
    }

    /// Returns the group id in the record's key.
    pub fn group(&self) -> &Arc<str> {
        match self {
            Record::Offset { group, .. }
            | Record::ClassicGroup { group, .. }
            | Record::ConsumerGroup { group, .. }
            | Record::Member { group, .. }
            | Record::TargetEpoch { group, .. }
            | Record::TargetMember { group, .. }
            | Record::CurrentMember { group, .. }
            | Record::RegularExpression { group, .. } => group,
        }
    }

    /// Returns a close upper bound for the size of the encoded key, in bytes.
    pub fn key_bytes_max(&self) -> usize {
        key::Key::of(self).bytes_max()
    }
}

/// Partition indexes by topic id, in ascending order.
pub type Assignment = BTreeMap<TopicId, Vec<i32>>;

/// The value of a [`Record::Offset`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetValue {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last record read, [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
    /// The metadata string from the commit request.
    pub metadata: Arc<str>,
    /// When it was committed.
    pub committed: Timestamp,
    /// The expiry time of a commit with its own retention time (OffsetCommit before version 5).
    pub expires: Option<Timestamp>,
    /// The topic's id, [`TopicId::ZERO`] if unknown (value version 4).
    pub topic_id: TopicId,
}

/// The value of a [`Record::ClassicGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicGroupValue {
    /// `consumer`, `connect` and so on; empty for a group that never had members.
    pub protocol_type: Arc<str>,
    /// The generation.
    pub generation: i32,
    /// The protocol (assignor) that was chosen.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id.
    pub leader: Option<Arc<str>>,
    /// The time of the group's last state change.
    pub state_since: Timestamp,
    /// The members.
    pub members: Vec<ClassicMemberValue>,
}

/// A member in a [`ClassicGroupValue`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMemberValue {
    /// The member id.
    pub member_id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The member's address, with a leading slash as in Kafka.
    pub client_host: Arc<str>,
    /// How long the coordinator waits for the member to rejoin, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The member's `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// The member's metadata for the selected protocol.
    pub subscription: Bytes,
    /// The assignment from the group leader.
    pub assignment: Bytes,
}

/// The value of a [`Record::ConsumerGroup`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerGroupValue {
    /// The group epoch.
    pub epoch: i32,
    /// A hash of the subscribed topics' metadata at that epoch; 0 if unknown (KIP-1101).
    pub metadata_hash: i64,
}

/// The value of a [`Record::Member`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberValue {
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// `client.id`.
    pub client_id: Arc<str>,
    /// The member's address, with a leading slash as in Kafka.
    pub client_host: Arc<str>,
    /// The subscribed topic names, sorted.
    pub subscribed_topics: Vec<Arc<str>>,
    /// The subscribed regular expression.
    pub subscribed_regex: Option<Arc<str>>,
    /// `max.poll.interval.ms`, milliseconds; -1 if unknown.
    pub rebalance_timeout_ms: i32,
    /// The member's preferred server-side assignor.
    pub server_assignor: Option<Arc<str>>,
    /// Set for a member that uses the classic protocol during a migration (KIP-848).
    pub classic: Option<ClassicMemberMetadata>,
}

/// The JoinGroup details of a classic member in a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMemberMetadata {
    /// The member's `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// The supported protocols with their metadata, in the member's order of preference.
    pub supported_protocols: Vec<(Arc<str>, Bytes)>,
}

/// The value of a [`Record::TargetEpoch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetEpochValue {
    /// The group epoch for which the assignment was computed.
    pub epoch: i32,
    /// When the assignment was computed; `Timestamp(0)` if unknown (added in Kafka 4.3).
    pub computed: Timestamp,
}

/// The value of a [`Record::CurrentMember`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentMemberValue {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// The previous epoch, which is still accepted from a member that missed a response.
    pub previous_member_epoch: i32,
    /// The reconciliation state.
    pub state: MemberState,
    /// The partitions that the member owns.
    pub assigned: Assignment,
    /// The partitions that the member must revoke.
    pub pending_revocation: Assignment,
    /// For each partition in `assigned`, in the same order, the epoch at which it was assigned.
    /// Offset commits with an older member epoch are checked against it. Topics in records from
    /// before Kafka 4.3 have no entry, and `member_epoch` applies to all their partitions.
    pub assigned_epochs: Assignment,
    /// The same for `pending_revocation`.
    pub pending_revocation_epochs: Assignment,
}

/// The reconciliation state of a member (Kafka's `MemberState`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// The member owns its target assignment.
    Stable,
    /// The member must revoke partitions.
    UnrevokedPartitions,
    /// The member waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// A state id that this version does not know.
    Unknown(i8),
}

/// The value of a [`Record::RegularExpression`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegularExpressionValue {
    /// The matching topics, sorted.
    pub topics: Vec<Arc<str>>,
    /// The version of the metadata image that the expression was resolved against.
    pub version: i64,
    /// When the expression was resolved.
    pub resolved: Timestamp,
}

/// Reads a value's version and rejects unknown ones. Kafka adds only tagged fields to these schemas
/// (KIP-915), so newer versions are not expected.
fn version(reader: &mut Reader<'_>, version_max: i16) -> Result<i16, ProtocolError> {
    let version = reader.i16()?;
    if !(0..=version_max).contains(&version) {
        return Err(reader.malformed(&format!("value version {version}")));
    }
    Ok(version)
}

/// Copies a string, without allocating if it is empty.
fn text(text: &str) -> Arc<str> {
    if text.is_empty() {
        Arc::default()
    } else {
        Arc::from(text)
    }
}

fn put_bytes(buffer: &mut BytesMut, flexible: bool, bytes: &[u8]) -> Result<(), ProtocolError> {
    put_count(buffer, flexible, bytes.len())?;
    buffer.put_slice(bytes);
    Ok(())
}

fn put_no_tags(buffer: &mut BytesMut) {
    buffer.put_u8(0);
}

/// Writes a value, or nothing for a tombstone.
fn put_some<Value>(
    buffer: &mut BytesMut,
    value: &Option<Value>,
    put: impl FnOnce(&mut BytesMut, &Value) -> Result<(), ProtocolError>,
) -> Result<(), ProtocolError> {
    match value {
        Some(value) => put(buffer, value),
        None => Ok(()),
    }
}

/// Writes a tagged fields section with exactly one field.
fn put_tag(buffer: &mut BytesMut, tag: u32, field: &[u8]) -> Result<(), ProtocolError> {
    let length = i32::try_from(field.len())
        .map_err(|_| ProtocolError::Unencodable(format!("a field of {} bytes", field.len())))?;
    put_varint(buffer, 1);
    put_varint(buffer, tag);
    put_varint(buffer, length.unsigned_abs());
    buffer.put_slice(field);
    Ok(())
}
