//! Encodes and decodes `__transaction_state` records.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::{ClientVersion, Partitions, Record, TransactionState, TransactionValue};
use crate::model::{ProducerEpoch, ProducerId, Timestamp};
use crate::protocol::reader::Reader;
use crate::protocol::writer::{put_count, put_string, put_varint};
use crate::protocol::{EncodedRecord, ProtocolError};

const KEY_VERSION: i16 = 0;
const VALUE_VERSION_MAX: i16 = 1;
const PREVIOUS_PRODUCER_ID: u32 = 0;
const NEXT_PRODUCER_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;
const NEXT_PRODUCER_EPOCH: u32 = 3;
/// A Milena-specific tag, which Kafka ignores.
const LAST_PRODUCER_EPOCH: u32 = 10_000;

/// Encodes a record as Kafka 4.4 does.
///
/// # Errors
/// If the transactional id is longer than 32,767 bytes.
pub fn encode(record: &Record) -> Result<EncodedRecord, ProtocolError> {
    let mut buffer = BytesMut::with_capacity(128);
    buffer.put_i16(KEY_VERSION);
    put_string(&mut buffer, false, &record.id)?;
    let key = buffer.split().freeze();
    let value = match &record.value {
        Some(value) => Some(encode_value(buffer, value)?),
        None => None,
    };
    Ok(EncodedRecord { key, value })
}

fn encode_value(mut buffer: BytesMut, value: &TransactionValue) -> Result<Bytes, ProtocolError> {
    buffer.put_i16(VALUE_VERSION_MAX);
    buffer.put_i64(value.producer_id.0);
    buffer.put_i16(value.producer_epoch.0);
    buffer.put_i32(value.timeout_ms);
    buffer.put_i8(value.state as i8);
    if value.state == TransactionState::Empty {
        // A null partition list.
        buffer.put_u8(0);
    } else {
        put_partitions(&mut buffer, &value.partitions)?;
    }
    buffer.put_i64(value.updated.0);
    buffer.put_i64(value.started.0);
    put_tagged_fields(&mut buffer, value);
    Ok(buffer.freeze())
}

fn put_partitions(buffer: &mut BytesMut, partitions: &Partitions) -> Result<(), ProtocolError> {
    put_count(buffer, true, partitions.len())?;
    for (topic, indexes) in partitions {
        put_string(buffer, true, topic)?;
        put_count(buffer, true, indexes.len())?;
        indexes.iter().for_each(|index| buffer.put_i32(*index));
        buffer.put_u8(0);
    }
    Ok(())
}

/// Writes the tagged fields that differ from their defaults.
fn put_tagged_fields(buffer: &mut BytesMut, value: &TransactionValue) {
    let id = |id: ProducerId| (id != ProducerId::NONE).then(|| id.0.to_be_bytes().to_vec());
    let level = value.client_version.level();
    let epoch = |epoch: ProducerEpoch| {
        (epoch != ProducerEpoch::NONE).then(|| epoch.0.to_be_bytes().to_vec())
    };
    let fields = [
        (PREVIOUS_PRODUCER_ID, id(value.previous_producer_id)),
        (NEXT_PRODUCER_ID, id(value.next_producer_id)),
        (
            CLIENT_VERSION,
            (level != 0).then(|| level.to_be_bytes().to_vec()),
        ),
        (NEXT_PRODUCER_EPOCH, epoch(value.next_producer_epoch)),
        (LAST_PRODUCER_EPOCH, epoch(value.last_producer_epoch)),
    ];
    let fields: Vec<_> = fields
        .into_iter()
        .filter_map(|(tag, field)| Some((tag, field?)))
        .collect();
    // The casts cannot overflow: at most five fields of at most eight bytes.
    put_varint(buffer, fields.len() as u32);
    for (tag, field) in fields {
        put_varint(buffer, tag);
        put_varint(buffer, field.len() as u32);
        buffer.put_slice(&field);
    }
}

/// Decodes a record of any version. Returns `None` for an unknown key type, which the caller should
/// skip.
///
/// # Errors
/// If the bytes violate their schema.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, ProtocolError> {
    let mut reader = Reader::for_record(key);
    if reader.i16()? != KEY_VERSION {
        return Ok(None);
    }
    Ok(Some(Record {
        id: Arc::from(reader.str(false)?),
        value: value.map(decode_value).transpose()?,
    }))
}

fn decode_value(bytes: &[u8]) -> Result<TransactionValue, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    let version = reader.i16()?;
    if !(0..=VALUE_VERSION_MAX).contains(&version) {
        return Err(reader.malformed(&format!("value version {version}")));
    }
    let flexible = version >= 1;
    let mut value = TransactionValue {
        producer_id: ProducerId(reader.i64()?),
        previous_producer_id: ProducerId::NONE,
        next_producer_id: ProducerId::NONE,
        next_producer_epoch: ProducerEpoch::NONE,
        producer_epoch: ProducerEpoch(reader.i16()?),
        last_producer_epoch: ProducerEpoch::NONE,
        timeout_ms: reader.i32()?,
        state: state(&mut reader)?,
        partitions: partitions(&mut reader, flexible)?,
        updated: Timestamp(reader.i64()?),
        started: Timestamp(reader.i64()?),
        client_version: ClientVersion::V1,
    };
    if flexible {
        reader.tagged_fields(|tag, field| {
            match tag {
                PREVIOUS_PRODUCER_ID => value.previous_producer_id = ProducerId(field.i64()?),
                NEXT_PRODUCER_ID => value.next_producer_id = ProducerId(field.i64()?),
                NEXT_PRODUCER_EPOCH => value.next_producer_epoch = ProducerEpoch(field.i16()?),
                CLIENT_VERSION if field.i16()? >= 2 => value.client_version = ClientVersion::V2,
                LAST_PRODUCER_EPOCH => value.last_producer_epoch = ProducerEpoch(field.i16()?),
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(value)
}

fn state(reader: &mut Reader<'_>) -> Result<TransactionState, ProtocolError> {
    let number = reader.i8()?;
    usize::try_from(number)
        .ok()
        .and_then(|number| TransactionState::ALL.get(number))
        .copied()
        .ok_or_else(|| reader.malformed(&format!("transaction state {number}")))
}

fn partitions(reader: &mut Reader<'_>, flexible: bool) -> Result<Partitions, ProtocolError> {
    // An empty name and an empty array.
    let topic_bytes_min = if flexible { 3 } else { 6 };
    let topics = reader.nullable_count(flexible, topic_bytes_min)?;
    let mut partitions = Partitions::new();
    for _ in 0..topics.unwrap_or(0) {
        let topic = Arc::from(reader.str(flexible)?);
        let indexes = reader.i32_array(flexible)?;
        partitions.entry(topic).or_default().extend(indexes);
        if flexible {
            reader.skip_tagged_fields()?;
        }
    }
    Ok(partitions)
}
