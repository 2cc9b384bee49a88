//! The record keys: a record type id and one or two names (`*Key.json`, version 0, not flexible).

use bytes::{BufMut, BytesMut};

use super::Record;
use crate::protocol::ProtocolError;
use crate::protocol::reader::Reader;
use crate::protocol::writer::put_string;

pub(super) const LEGACY_OFFSET: i16 = 0;
pub(super) const OFFSET: i16 = 1;
pub(super) const CLASSIC_GROUP: i16 = 2;
pub(super) const CONSUMER_GROUP: i16 = 3;
pub(super) const MEMBER: i16 = 5;
pub(super) const TARGET_EPOCH: i16 = 6;
pub(super) const TARGET_MEMBER: i16 = 7;
pub(super) const CURRENT_MEMBER: i16 = 8;
pub(super) const REGULAR_EXPRESSION: i16 = 16;
pub(super) const SHARE_MEMBER: i16 = 10;
pub(super) const SHARE_GROUP: i16 = 11;
pub(super) const SHARE_TARGET_EPOCH: i16 = 12;
pub(super) const SHARE_TARGET_MEMBER: i16 = 13;
pub(super) const SHARE_CURRENT_MEMBER: i16 = 14;
pub(super) const SHARE_STATE_PARTITIONS: i16 = 15;
pub(super) const STREAMS_GROUP: i16 = 17;
pub(super) const STREAMS_MEMBER: i16 = 19;
pub(super) const STREAMS_TARGET_EPOCH: i16 = 20;
pub(super) const STREAMS_TARGET_MEMBER: i16 = 21;
pub(super) const STREAMS_CURRENT_MEMBER: i16 = 22;
pub(super) const STREAMS_TOPOLOGY: i16 = 23;

/// The key of a supported record type. `second` is the member id or the regular expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key<'a> {
    Offset {
        group: &'a str,
        topic: &'a str,
        partition: i32,
    },
    Group {
        id: i16,
        group: &'a str,
    },
    Part {
        id: i16,
        group: &'a str,
        second: &'a str,
    },
}

impl<'a> Key<'a> {
    /// Parses a key. Returns `None` for unsupported types: the subscription metadata of Kafka
    /// before 4.1 (4) and unknown ids.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Option<Key<'a>>, ProtocolError> {
        let mut reader = Reader::for_record(bytes);
        let id = reader.i16()?;
        Ok(Some(match id {
            LEGACY_OFFSET | OFFSET => Key::Offset {
                group: reader.str(false)?,
                topic: reader.str(false)?,
                partition: reader.i32()?,
            },
            CLASSIC_GROUP
            | CONSUMER_GROUP
            | TARGET_EPOCH
            | SHARE_GROUP
            | SHARE_TARGET_EPOCH
            | SHARE_STATE_PARTITIONS
            | STREAMS_GROUP
            | STREAMS_TARGET_EPOCH
            | STREAMS_TOPOLOGY => Key::Group {
                id,
                group: reader.str(false)?,
            },
            MEMBER
            | TARGET_MEMBER
            | CURRENT_MEMBER
            | REGULAR_EXPRESSION
            | SHARE_MEMBER
            | SHARE_TARGET_MEMBER
            | SHARE_CURRENT_MEMBER
            | STREAMS_MEMBER
            | STREAMS_TARGET_MEMBER
            | STREAMS_CURRENT_MEMBER => Key::Part {
                id,
                group: reader.str(false)?,
                second: reader.str(false)?,
            },
            _ => return Ok(None),
        }))
    }

    pub(super) fn of(record: &'a Record) -> Key<'a> {
        let part = |id, group, second| Key::Part { id, group, second };
        match record {
            Record::Offset {
                group,
                topic,
                partition,
                ..
            } => Key::Offset {
                group,
                topic,
                partition: *partition,
            },
            Record::ClassicGroup { group, .. } => Key::Group {
                id: CLASSIC_GROUP,
                group,
            },
            Record::ConsumerGroup { group, .. } => Key::Group {
                id: CONSUMER_GROUP,
                group,
            },
            Record::TargetEpoch { group, .. } => Key::Group {
                id: TARGET_EPOCH,
                group,
            },
            Record::Member { group, member, .. } => part(MEMBER, group, member),
            Record::TargetMember { group, member, .. } => part(TARGET_MEMBER, group, member),
            Record::CurrentMember { group, member, .. } => part(CURRENT_MEMBER, group, member),
            Record::RegularExpression {
                group, expression, ..
            } => part(REGULAR_EXPRESSION, group, expression),
        }
    }

    /// Returns a close upper bound for the size of the encoded key, in bytes.
    pub(super) fn bytes_max(&self) -> usize {
        let (group, second) = match self {
            Key::Offset { group, topic, .. } => (group, topic.len() + 4),
            Key::Group { group, .. } => (group, 0),
            Key::Part { group, second, .. } => (group, second.len()),
        };
        2 + 2 + group.len() + 2 + second
    }

    /// Writes the key. Fails when a name has more than 32,767 bytes.
    pub(super) fn put(&self, buffer: &mut BytesMut) -> Result<(), ProtocolError> {
        match self {
            Key::Offset {
                group,
                topic,
                partition,
            } => {
                buffer.put_i16(OFFSET);
                put_string(buffer, false, group)?;
                put_string(buffer, false, topic)?;
                buffer.put_i32(*partition);
            }
            Key::Group { id, group } => {
                buffer.put_i16(*id);
                put_string(buffer, false, group)?;
            }
            Key::Part { id, group, second } => {
                buffer.put_i16(*id);
                put_string(buffer, false, group)?;
                put_string(buffer, false, second)?;
            }
        }
        Ok(())
    }
}
