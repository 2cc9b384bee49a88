//! The records of share groups (keys 10 to 15, `ShareGroup*.json`). All values have version 0 and
//! are flexible.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::assignment_value::{self, parse_topics, put_topics};
use super::consumer_value::{self, VERSION, parse_names, put_names};
use super::key::{self, Key};
use super::{
    Assignment, ConsumerGroupValue, TargetEpochValue, put_no_tags, put_some, text, version,
};
use crate::model::TopicId;
use crate::protocol::ProtocolError;
use crate::protocol::reader::Reader;
use crate::protocol::writer::{put_count, put_nullable_string, put_string, put_tagged_numbers};

/// The tag of Milena's additions to Kafka's schema: the state epoch of a [`StatePartitionsValue`],
/// and the initial partition count of a [`StateTopic`].
const EXTENSION_TAG: u8 = 100;

/// The minimum size of a topic: its id, the length of its name and a tagged field count.
const TOPIC_BYTES_MIN: usize = 18;

/// A record of a share group. `value: None` is a tombstone, which deletes the key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum ShareRecord {
    /// A member's subscription and client details (key 10).
    Member {
        group: Arc<str>,
        member: Arc<str>,
        value: Option<ShareMemberValue>,
    },
    /// The group epoch and the hash of the subscribed topics (key 11).
    Group {
        group: Arc<str>,
        value: Option<ConsumerGroupValue>,
    },
    /// The epoch of the target assignment (key 12).
    TargetEpoch {
        group: Arc<str>,
        value: Option<TargetEpochValue>,
    },
    /// A member's target assignment (key 13).
    TargetMember {
        group: Arc<str>,
        member: Arc<str>,
        value: Option<Assignment>,
    },
    /// A member's current assignment (key 14).
    CurrentMember {
        group: Arc<str>,
        member: Arc<str>,
        value: Option<ShareCurrentValue>,
    },
    /// The partitions that have state at the share coordinator (key 15).
    StatePartitions {
        group: Arc<str>,
        value: Option<StatePartitionsValue>,
    },
}

/// The value of a [`ShareRecord::Member`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ShareMemberValue {
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// The member's address, with a leading slash as in Kafka.
    pub client_host: Arc<str>,
    pub subscribed_topics: Vec<Arc<str>>,
}

/// The value of a [`ShareRecord::CurrentMember`]. A share group member never has to revoke
/// partitions, so the state in Kafka's schema is always 0 (stable).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ShareCurrentValue {
    pub member_epoch: i32,
    /// The previous epoch, which is still accepted from a member that missed a response.
    pub previous_member_epoch: i32,
    pub assigned: Assignment,
}

/// The value of a [`ShareRecord::StatePartitions`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct StatePartitionsValue {
    /// The partitions whose state may or may not exist yet.
    pub initializing: StateTopics,
    /// The partitions whose state exists, and which can therefore be assigned.
    pub initialized: StateTopics,
    /// The names of the topics whose state is being deleted.
    pub deleting: BTreeMap<TopicId, Arc<str>>,
    /// The state epoch of the group's latest initialization or deletion. `None` if Kafka or an earlier
    /// release wrote the record; they use the group epoch.
    pub state_epoch: Option<i32>,
}

/// Partitions by topic id.
#[doc(hidden)]
pub type StateTopics = BTreeMap<TopicId, StateTopic>;

/// A topic in a [`StatePartitionsValue`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct StateTopic {
    pub name: Arc<str>,
    pub partitions: BTreeSet<i32>,
    /// The topic's partition count when the group first used it. `None` if Kafka or an earlier
    /// release wrote the record.
    pub initial_partitions: Option<i32>,
}

impl ShareRecord {
    /// Whether the record deletes its key.
    pub fn is_tombstone(&self) -> bool {
        match self {
            ShareRecord::Member { value, .. } => value.is_none(),
            ShareRecord::Group { value, .. } => value.is_none(),
            ShareRecord::TargetEpoch { value, .. } => value.is_none(),
            ShareRecord::TargetMember { value, .. } => value.is_none(),
            ShareRecord::CurrentMember { value, .. } => value.is_none(),
            ShareRecord::StatePartitions { value, .. } => value.is_none(),
        }
    }

    /// Returns the group id in the record's key.
    pub fn group(&self) -> &Arc<str> {
        match self {
            ShareRecord::Member { group, .. }
            | ShareRecord::Group { group, .. }
            | ShareRecord::TargetEpoch { group, .. }
            | ShareRecord::TargetMember { group, .. }
            | ShareRecord::CurrentMember { group, .. }
            | ShareRecord::StatePartitions { group, .. } => group,
        }
    }

    pub(super) fn key(&self) -> Key<'_> {
        let group = &**self.group();
        let whole = |id| Key::Group { id, group };
        let part = |id, second| Key::Part { id, group, second };
        match self {
            ShareRecord::Group { .. } => whole(key::SHARE_GROUP),
            ShareRecord::TargetEpoch { .. } => whole(key::SHARE_TARGET_EPOCH),
            ShareRecord::StatePartitions { .. } => whole(key::SHARE_STATE_PARTITIONS),
            ShareRecord::Member { member, .. } => part(key::SHARE_MEMBER, member),
            ShareRecord::TargetMember { member, .. } => part(key::SHARE_TARGET_MEMBER, member),
            ShareRecord::CurrentMember { member, .. } => part(key::SHARE_CURRENT_MEMBER, member),
        }
    }

    pub(super) fn put_value(&self, buffer: &mut BytesMut) -> Result<(), ProtocolError> {
        match self {
            ShareRecord::Member { value, .. } => put_some(buffer, value, put_member),
            ShareRecord::Group { value, .. } => put_some(buffer, value, put_group),
            ShareRecord::TargetEpoch { value, .. } => {
                put_some(buffer, value, consumer_value::put_target_epoch)
            }
            ShareRecord::TargetMember { value, .. } => {
                put_some(buffer, value, assignment_value::put_target)
            }
            ShareRecord::CurrentMember { value, .. } => put_some(buffer, value, put_current),
            ShareRecord::StatePartitions { value, .. } => put_some(buffer, value, put_state),
        }
    }

    /// Decodes the record with key type `id`. `member` is empty for a key without a member id.
    pub(super) fn decode(
        id: i16,
        group: Arc<str>,
        member: Arc<str>,
        value: Option<&[u8]>,
    ) -> Result<ShareRecord, ProtocolError> {
        Ok(match id {
            key::SHARE_MEMBER => ShareRecord::Member {
                group,
                member,
                value: value.map(parse_member).transpose()?,
            },
            key::SHARE_GROUP => ShareRecord::Group {
                group,
                value: value.map(parse_group).transpose()?,
            },
            key::SHARE_TARGET_EPOCH => ShareRecord::TargetEpoch {
                group,
                value: value.map(consumer_value::parse_target_epoch).transpose()?,
            },
            key::SHARE_TARGET_MEMBER => ShareRecord::TargetMember {
                group,
                member,
                value: value.map(assignment_value::parse_target).transpose()?,
            },
            key::SHARE_CURRENT_MEMBER => ShareRecord::CurrentMember {
                group,
                member,
                value: value.map(parse_current).transpose()?,
            },
            _ => ShareRecord::StatePartitions {
                group,
                value: value.map(parse_state).transpose()?,
            },
        })
    }
}

fn parse_member(bytes: &[u8]) -> Result<ShareMemberValue, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let value = ShareMemberValue {
        rack_id: reader.nullable_str(true)?.map(text),
        client_id: text(reader.str(true)?),
        client_host: text(reader.str(true)?),
        subscribed_topics: parse_names(&mut reader)?,
    };
    reader.skip_tagged_fields()?;
    Ok(value)
}

fn put_member(buffer: &mut BytesMut, value: &ShareMemberValue) -> Result<(), ProtocolError> {
    buffer.put_i16(VERSION);
    put_nullable_string(buffer, true, value.rack_id.as_deref())?;
    put_string(buffer, true, &value.client_id)?;
    put_string(buffer, true, &value.client_host)?;
    put_names(buffer, &value.subscribed_topics)?;
    put_no_tags(buffer);
    Ok(())
}

fn parse_group(bytes: &[u8]) -> Result<ConsumerGroupValue, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let value = ConsumerGroupValue {
        epoch: reader.i32()?,
        metadata_hash: reader.i64()?,
    };
    reader.skip_tagged_fields()?;
    Ok(value)
}

fn put_group(buffer: &mut BytesMut, value: &ConsumerGroupValue) -> Result<(), ProtocolError> {
    buffer.put_i16(VERSION);
    buffer.put_i32(value.epoch);
    buffer.put_i64(value.metadata_hash);
    put_no_tags(buffer);
    Ok(())
}

fn parse_current(bytes: &[u8]) -> Result<ShareCurrentValue, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let member_epoch = reader.i32()?;
    let previous_member_epoch = reader.i32()?;
    let _state = reader.i8()?;
    let (assigned, _) = parse_topics(&mut reader)?;
    reader.skip_tagged_fields()?;
    Ok(ShareCurrentValue {
        member_epoch,
        previous_member_epoch,
        assigned,
    })
}

fn put_current(buffer: &mut BytesMut, value: &ShareCurrentValue) -> Result<(), ProtocolError> {
    buffer.put_i16(VERSION);
    buffer.put_i32(value.member_epoch);
    buffer.put_i32(value.previous_member_epoch);
    buffer.put_i8(0);
    put_topics(buffer, &value.assigned, &Assignment::new())?;
    put_no_tags(buffer);
    Ok(())
}

fn parse_state(bytes: &[u8]) -> Result<StatePartitionsValue, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let initializing = parse_state_topics(&mut reader)?;
    let initialized = parse_state_topics(&mut reader)?;
    let mut deleting = BTreeMap::new();
    for _ in 0..reader.count(true, TOPIC_BYTES_MIN)? {
        deleting.insert(reader.uuid()?, text(reader.str(true)?));
        reader.skip_tagged_fields()?;
    }
    Ok(StatePartitionsValue {
        initializing,
        initialized,
        deleting,
        state_epoch: parse_extension(&mut reader)?,
    })
}

/// Reads a tagged field section, and returns the number with [`EXTENSION_TAG`].
fn parse_extension(reader: &mut Reader<'_>) -> Result<Option<i32>, ProtocolError> {
    let mut number = None;
    reader.tagged_fields(|tag, field| {
        if tag == u32::from(EXTENSION_TAG) {
            number = Some(field.i32()?);
        }
        Ok(())
    })?;
    Ok(number)
}

fn parse_state_topics(reader: &mut Reader<'_>) -> Result<StateTopics, ProtocolError> {
    let mut topics = StateTopics::new();
    for _ in 0..reader.count(true, TOPIC_BYTES_MIN)? {
        let topic = topics.entry(reader.uuid()?).or_default();
        topic.name = text(reader.str(true)?);
        topic.partitions.extend(reader.i32_array(true)?);
        topic.initial_partitions = parse_extension(reader)?;
    }
    Ok(topics)
}

fn put_state(buffer: &mut BytesMut, value: &StatePartitionsValue) -> Result<(), ProtocolError> {
    buffer.put_i16(VERSION);
    put_state_topics(buffer, &value.initializing)?;
    put_state_topics(buffer, &value.initialized)?;
    put_count(buffer, true, value.deleting.len())?;
    for (id, name) in &value.deleting {
        buffer.put_slice(&id.0);
        put_string(buffer, true, name)?;
        put_no_tags(buffer);
    }
    put_tagged_numbers(buffer, &[(EXTENSION_TAG, value.state_epoch)]);
    Ok(())
}

fn put_state_topics(buffer: &mut BytesMut, topics: &StateTopics) -> Result<(), ProtocolError> {
    put_count(buffer, true, topics.len())?;
    for (id, topic) in topics {
        buffer.put_slice(&id.0);
        put_string(buffer, true, &topic.name)?;
        put_count(buffer, true, topic.partitions.len())?;
        for partition in &topic.partitions {
            buffer.put_i32(*partition);
        }
        put_tagged_numbers(buffer, &[(EXTENSION_TAG, topic.initial_partitions)]);
    }
    Ok(())
}
