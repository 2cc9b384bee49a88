//! The client side of the protocol: encodes requests and decodes responses. Used by the clients, by
//! connections between brokers, and by tests.
//!
//! [`encode_request`] and [`decode_response`] handle whole frames. Callers that assign correlation
//! ids separately, or must not copy the body, use the functions for headers and bodies.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_wire::{KafkaMessage, KafkaRequest, KafkaResponse, OutboundFrameLimits};
use kafka_wire_core::ApiVersion;

use super::api_key;
use super::error::ProtocolError;
use super::frame::{decode_body, decode_within, flexibility};
use super::messages::StrBytes;
use super::reader::{Reader, STRING_BYTES_MAX};
use super::request_size::count_elements;

/// The maximum size of a response body, equal to the connector's frame limit.
const RESPONSE_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Encodes a request with its length prefix and header.
///
/// # Errors
/// [`ProtocolError::Unencodable`] if the request sets a field that the version lacks.
pub fn encode_request<R: KafkaRequest>(
    correlation_id: i32,
    api_version: i16,
    client_id: Option<&str>,
    request: &R,
) -> Result<Bytes, ProtocolError> {
    let mut buffer = BytesMut::new();
    kafka_wire::encode_request(
        &mut buffer,
        correlation_id,
        client_id.map(StrBytes::from),
        request,
        ApiVersion::new(api_version),
        OutboundFrameLimits::new(i32::MAX as usize),
    )
    .map_err(|error| ProtocolError::Unencodable(format!("{}: {error}", R::NAME)))?;
    Ok(buffer.freeze())
}

/// Decodes a response frame without its length prefix. Returns the correlation id and the body.
///
/// # Errors
/// [`ProtocolError::Malformed`] as [`decode_body`].
pub fn decode_response<A: KafkaResponse>(
    frame: Bytes,
    api_version: i16,
) -> Result<(i32, A), ProtocolError> {
    let (correlation_id, body) = split_response(frame, A::API_KEY.value(), api_version)?;
    Ok((correlation_id, decode_body(body, api_version)?))
}

/// Decodes a response body, with a higher size limit than [`decode_body`]: the listings of a large
/// cluster are longer than any request.
///
/// # Errors
/// [`ProtocolError::Malformed`] as [`decode_body`].
pub fn decode_answer<A: KafkaResponse>(body: Bytes, api_version: i16) -> Result<A, ProtocolError> {
    decode_within(body, api_version, RESPONSE_BYTES_MAX)
}

/// Encodes the length prefix and header for a request body of `body_bytes`. For a request that the
/// codec does not know, the header has only the API key, version and correlation id, as
/// [`parse_request`](super::parse_request) expects.
///
/// # Errors
/// [`ProtocolError::Unencodable`] if the request exceeds the maximum frame size, or the client id
/// is longer than 32 KiB.
pub fn encode_request_head(
    api_key: i16,
    api_version: i16,
    correlation_id: i32,
    client_id: &str,
    body_bytes: usize,
) -> Result<Bytes, ProtocolError> {
    let too_long = |what: &str| ProtocolError::Unencodable(format!("{what} is too long"));
    let mut head = BytesMut::with_capacity(16 + client_id.len());
    head.put_i32(0);
    head.put_i16(api_key);
    head.put_i16(api_version);
    head.put_i32(correlation_id);
    if let Some(flexible) = flexibility(api_key, api_version) {
        let length = i16::try_from(client_id.len()).map_err(|_| too_long("the client id"))?;
        head.put_i16(length);
        head.put_slice(client_id.as_bytes());
        if flexible {
            head.put_u8(0);
        }
    }
    let size = (head.len() - 4)
        .checked_add(body_bytes)
        .and_then(|size| i32::try_from(size).ok())
        .ok_or_else(|| too_long("a request"))?;
    head[..4].copy_from_slice(&size.to_be_bytes());
    Ok(head.freeze())
}

/// Encodes a message body without a length prefix or header.
///
/// # Errors
/// [`ProtocolError::Unencodable`] if the message sets a field that the version lacks.
pub fn encode_body<M: KafkaMessage>(message: &M, api_version: i16) -> Result<Bytes, ProtocolError> {
    let mut buffer = BytesMut::new();
    message
        .encode_into(&mut buffer, ApiVersion::new(api_version))
        .map_err(|error| ProtocolError::Unencodable(format!("{}: {error}", M::NAME)))?;
    Ok(buffer.freeze())
}

/// Like [`encode_body`], but rejects a request for which a broker would close the connection.
///
/// # Errors
/// [`ProtocolError::Unencodable`] as [`encode_body`], or if a string is too long.
pub fn encode_request_body<R: KafkaRequest>(
    request: &R,
    api_version: i16,
) -> Result<Bytes, ProtocolError> {
    let body = encode_body(request, api_version)?;
    if body.len() > STRING_BYTES_MAX
        && let Err(ProtocolError::Malformed(problem)) =
            count_elements(R::API_KEY.value(), api_version, &body)
    {
        return Err(ProtocolError::Unencodable(format!(
            "{}: {problem}",
            R::NAME
        )));
    }
    Ok(body)
}

/// Splits a response frame without its length prefix into the correlation id and the undecoded
/// body. ApiVersions always uses header version 0.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the header is truncated.
pub fn split_response(
    frame: Bytes,
    api_key: i16,
    api_version: i16,
) -> Result<(i32, Bytes), ProtocolError> {
    let mut reader = Reader::for_frame(&frame);
    let correlation_id = reader.i32()?;
    if api_key != api_key::API_VERSIONS && flexibility(api_key, api_version) == Some(true) {
        reader.skip_tagged_fields()?;
    }
    Ok((correlation_id, reader.into_rest()))
}

#[cfg(test)]
mod tests {
    use super::super::messages::{ApiVersionsRequest, FetchRequest, ListOffsetsRequest};
    use super::*;

    fn same_in_parts<R: KafkaRequest + Default>(versions: [i16; 2]) {
        for version in versions {
            let whole = encode_request(9, version, Some("me"), &R::default()).expect("encodes");
            let body = encode_body(&R::default(), version).expect("encodes");
            let head = encode_request_head(R::API_KEY.value(), version, 9, "me", body.len());
            assert_eq!(whole, [head.expect("encodes"), body].concat());
        }
    }

    #[test]
    fn separately_encoded_header_and_body_equal_the_whole_request() {
        same_in_parts::<ApiVersionsRequest>([0, 4]);
        same_in_parts::<FetchRequest>([4, 17]);
        same_in_parts::<ListOffsetsRequest>([1, 10]);
    }
}
