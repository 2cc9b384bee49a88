//! Encodes and decodes whole `__consumer_offsets` records.
//!
//! The group coordinator uses [`encode`] for appends. [`Decoder`] is used for coordinator loads and
//! log dumps.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::BytesMut;

use super::key::{self, Key};
use super::share::ShareRecord;
use super::streams::StreamsRecord;
use super::{
    GroupRecord, Record, assignment_value, classic_value, consumer_value, offset_value, put_some,
};
use crate::protocol::{EncodedRecord, ProtocolError};

/// The capacity of the decoder's name cache, which is cleared when it is full.
const NAMES_MAX: usize = 65_536;

/// Encodes a record in the versions that Kafka 4.3 writes. Fails if a string exceeds the format's
/// limit (32,767 bytes in keys and in the values of classic groups).
pub fn encode(record: &Record) -> Result<EncodedRecord, ProtocolError> {
    encode_with(Key::of(record), record.is_tombstone(), |buffer| {
        put_value(buffer, record)
    })
}

impl GroupRecord {
    /// Encodes the record; see [`encode`].
    pub fn encode(&self) -> Result<EncodedRecord, ProtocolError> {
        encode_with(self.key(), self.is_tombstone(), |buffer| match self {
            GroupRecord::Base(record) => put_value(buffer, record),
            GroupRecord::Share(record) => record.put_value(buffer),
            GroupRecord::Streams(record) => record.put_value(buffer),
        })
    }
}

fn encode_with(
    key: Key<'_>,
    is_tombstone: bool,
    put_value: impl FnOnce(&mut BytesMut) -> Result<(), ProtocolError>,
) -> Result<EncodedRecord, ProtocolError> {
    let mut buffer = BytesMut::with_capacity(128);
    key.put(&mut buffer)?;
    let key = buffer.split().freeze();
    if is_tombstone {
        return Ok(EncodedRecord { key, value: None });
    }
    put_value(&mut buffer)?;
    Ok(EncodedRecord {
        key,
        value: Some(buffer.freeze()),
    })
}

fn put_value(buffer: &mut BytesMut, record: &Record) -> Result<(), ProtocolError> {
    match record {
        Record::Offset { value, .. } => put_some(buffer, value, offset_value::put),
        Record::ClassicGroup { value, .. } => put_some(buffer, value, classic_value::put),
        Record::ConsumerGroup { value, .. } => put_some(buffer, value, consumer_value::put_group),
        Record::Member { value, .. } => put_some(buffer, value, consumer_value::put_member),
        Record::TargetEpoch { value, .. } => {
            put_some(buffer, value, consumer_value::put_target_epoch)
        }
        Record::TargetMember { value, .. } => put_some(buffer, value, assignment_value::put_target),
        Record::CurrentMember { value, .. } => {
            put_some(buffer, value, assignment_value::put_current)
        }
        Record::RegularExpression { value, .. } => {
            put_some(buffer, value, consumer_value::put_regular_expression)
        }
    }
}

/// Decodes a single record; see [`Decoder::decode`].
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, ProtocolError> {
    Decoder::default().decode(key, value)
}

/// Decodes the records of a log and interns group and topic names, which repeat in many offset
/// commits.
#[derive(Debug, Default)]
pub struct Decoder {
    names: HashSet<Arc<str>>,
}

impl Decoder {
    /// Decodes a record of any version. Returns `None` for a record type that the caller should
    /// skip, such as those of share and streams groups. Fails if the bytes violate their schema.
    pub fn decode(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Record>, ProtocolError> {
        Ok(match self.decode_any(key, value)? {
            Some(GroupRecord::Base(record)) => Some(record),
            _ => None,
        })
    }

    /// Like [`Decoder::decode`], for the records of every group type.
    #[doc(hidden)]
    pub fn decode_any(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<GroupRecord>, ProtocolError> {
        let (id, group, second) = match Key::parse(key)? {
            Some(Key::Offset {
                group,
                topic,
                partition,
            }) => {
                return Ok(Some(GroupRecord::Base(Record::Offset {
                    group: self.name(group),
                    topic: self.name(topic),
                    partition,
                    value: value.map(offset_value::parse).transpose()?,
                })));
            }
            Some(Key::Group { id, group }) => (id, self.name(group), None),
            Some(Key::Part { id, group, second }) => {
                (id, self.name(group), Some(Arc::from(second)))
            }
            None => return Ok(None),
        };
        Ok(Some(match (id, second) {
            (key::SHARE_MEMBER..=key::SHARE_STATE_PARTITIONS, member) => {
                ShareRecord::decode(id, group, member.unwrap_or_default(), value)?.into()
            }
            (key::STREAMS_GROUP..=key::STREAMS_TOPOLOGY, member) => {
                StreamsRecord::decode(id, group, member.unwrap_or_default(), value)?.into()
            }
            (_, None) => decode_group(id, group, value)?.into(),
            (_, Some(second)) => decode_part(id, group, second, value)?.into(),
        }))
    }

    fn name(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.names.get(name) {
            return Arc::clone(known);
        }
        if self.names.len() >= NAMES_MAX {
            self.names.clear();
        }
        let name: Arc<str> = Arc::from(name);
        self.names.insert(Arc::clone(&name));
        name
    }
}

fn decode_group(id: i16, group: Arc<str>, value: Option<&[u8]>) -> Result<Record, ProtocolError> {
    Ok(match id {
        key::CLASSIC_GROUP => Record::ClassicGroup {
            group,
            value: value.map(classic_value::parse).transpose()?,
        },
        key::CONSUMER_GROUP => Record::ConsumerGroup {
            group,
            value: value.map(consumer_value::parse_group).transpose()?,
        },
        _ => Record::TargetEpoch {
            group,
            value: value.map(consumer_value::parse_target_epoch).transpose()?,
        },
    })
}

fn decode_part(
    id: i16,
    group: Arc<str>,
    second: Arc<str>,
    value: Option<&[u8]>,
) -> Result<Record, ProtocolError> {
    Ok(match id {
        key::MEMBER => Record::Member {
            group,
            member: second,
            value: value.map(consumer_value::parse_member).transpose()?,
        },
        key::TARGET_MEMBER => Record::TargetMember {
            group,
            member: second,
            value: value.map(assignment_value::parse_target).transpose()?,
        },
        key::CURRENT_MEMBER => Record::CurrentMember {
            group,
            member: second,
            value: value.map(assignment_value::parse_current).transpose()?,
        },
        _ => Record::RegularExpression {
            group,
            expression: second,
            value: value
                .map(consumer_value::parse_regular_expression)
                .transpose()?,
        },
    })
}
