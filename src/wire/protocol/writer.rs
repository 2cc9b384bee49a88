//! Writes the protocol's primitive types, for the hand-written encoders.

use bytes::{BufMut, BytesMut};

use super::error::ProtocolError;
use super::{CurrentLeader, NodeEndpoint, TopicKey};

/// Clears `buffer` and writes a placeholder for the length prefix, followed by the response header.
pub(crate) fn begin_response(
    buffer: &mut BytesMut,
    expected: usize,
    correlation_id: i32,
    flexible: bool,
) {
    buffer.clear();
    buffer.reserve(expected);
    buffer.put_i32(0);
    buffer.put_i32(correlation_id);
    if flexible {
        buffer.put_u8(0);
    }
}

/// Fills in a response's length prefix. `file_bytes` of the response are not in the buffer.
pub(crate) fn put_size(buffer: &mut BytesMut, file_bytes: usize) -> Result<(), ProtocolError> {
    let size = i32::try_from(buffer.len() - 4 + file_bytes)
        .map_err(|_| ProtocolError::Unencodable("a response larger than 2 GiB".to_owned()))?;
    buffer[..4].copy_from_slice(&size.to_be_bytes());
    Ok(())
}

pub(crate) fn put_varint(buffer: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        buffer.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    buffer.put_u8(value as u8);
}

/// Checks that a length fits into the protocol's signed 32 bits.
/// Writes a tagged field section with the numbers that are present. The tags must ascend, and be
/// below 128.
pub(crate) fn put_tagged_numbers(buffer: &mut BytesMut, fields: &[(u8, Option<i32>)]) {
    let present = || {
        fields
            .iter()
            .filter_map(|(tag, number)| Some((*tag, (*number)?)))
    };
    put_varint(buffer, present().count() as u32);
    for (tag, number) in present() {
        buffer.put_slice(&[tag, 4]);
        buffer.put_i32(number);
    }
}

fn length(value: usize) -> Result<u32, ProtocolError> {
    i32::try_from(value)
        .ok()
        .and_then(|value| u32::try_from(value).ok())
        .ok_or_else(|| ProtocolError::Unencodable(format!("a length of {value}")))
}

/// Writes the length of an array or byte field, in compact form if `flexible`.
pub(crate) fn put_count(
    buffer: &mut BytesMut,
    flexible: bool,
    count: usize,
) -> Result<(), ProtocolError> {
    let count = length(count)?;
    if flexible {
        put_varint(buffer, count + 1);
    } else {
        buffer.put_u32(count);
    }
    Ok(())
}

pub(crate) fn put_string(
    buffer: &mut BytesMut,
    flexible: bool,
    text: &str,
) -> Result<(), ProtocolError> {
    if flexible {
        put_varint(buffer, length(text.len())? + 1);
    } else {
        let length = i16::try_from(text.len())
            .map_err(|_| ProtocolError::Unencodable(format!("text of {} bytes", text.len())))?;
        buffer.put_i16(length);
    }
    buffer.put_slice(text.as_bytes());
    Ok(())
}

pub(crate) fn put_nullable_string(
    buffer: &mut BytesMut,
    flexible: bool,
    text: Option<&str>,
) -> Result<(), ProtocolError> {
    match text {
        Some(text) => put_string(buffer, flexible, text)?,
        None if flexible => buffer.put_u8(0),
        None => buffer.put_i16(-1),
    }
    Ok(())
}

/// Writes a topic's name or id. Fails if the version requires the other one.
pub(crate) fn put_topic(
    buffer: &mut BytesMut,
    flexible: bool,
    by_id: bool,
    topic: &TopicKey,
) -> Result<(), ProtocolError> {
    match topic {
        TopicKey::Name(name) if !by_id => put_string(buffer, flexible, name),
        TopicKey::Id(id) if by_id => {
            buffer.put_slice(&id.0);
            Ok(())
        }
        _ => Err(ProtocolError::Unencodable(
            "a topic name where the version requires an id, or the reverse".to_owned(),
        )),
    }
}

/// Writes the `CurrentLeader` tagged field: tag, length, leader id, leader epoch and empty tagged
/// fields.
pub(crate) fn put_leader_field(buffer: &mut BytesMut, tag: u32, leader: CurrentLeader) {
    put_varint(buffer, tag);
    put_varint(buffer, 9);
    buffer.put_i32(leader.leader_id.0);
    buffer.put_i32(leader.leader_epoch.0);
    buffer.put_u8(0);
}

/// Writes the top-level tagged fields of a response: the endpoints under tag 0, if there are any.
pub(crate) fn put_endpoints_field(
    buffer: &mut BytesMut,
    endpoints: &[NodeEndpoint],
) -> Result<(), ProtocolError> {
    if endpoints.is_empty() {
        buffer.put_u8(0);
        return Ok(());
    }
    let mut field = BytesMut::with_capacity(64 * endpoints.len());
    put_endpoints(&mut field, endpoints)?;
    buffer.put_u8(1);
    buffer.put_u8(0);
    put_varint(buffer, length(field.len())?);
    buffer.put_slice(&field);
    Ok(())
}

/// Writes an array of endpoints in the flexible encoding.
pub(crate) fn put_endpoints(
    buffer: &mut BytesMut,
    endpoints: &[NodeEndpoint],
) -> Result<(), ProtocolError> {
    put_count(buffer, true, endpoints.len())?;
    for endpoint in endpoints {
        buffer.put_i32(endpoint.node_id.0);
        put_string(buffer, true, &endpoint.host)?;
        buffer.put_i32(endpoint.port);
        put_nullable_string(buffer, true, endpoint.rack.as_deref())?;
        buffer.put_u8(0);
    }
    Ok(())
}
