//! Decodes request headers and bodies, and encodes response frames.
//!
//! The fixed part of the header is parsed even for unknown requests: an ApiVersions request of an
//! unknown version must get a response (KIP-511), while any other unknown request closes the
//! connection.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_wire::{API_DESCRIPTORS, ApiDescriptor, KafkaMessage, KafkaResponse};
use kafka_wire_core::{ApiKey, ApiVersion, DecodeLimits, Decoder};

use super::api_key;
use super::error::ProtocolError;
use super::messages::StrBytes;
use super::reader::{ARRAY_ELEMENTS_MAX, Reader, TAGGED_FIELDS_MAX};
use super::response::Response;

/// The maximum size of a body for the generated decoder. Decoded structs are up to forty times as
/// large as their encoding, so the frame limit (100 MiB) would not bound memory. Produce, the only
/// large request, has its own zero-copy decoder. Any other request for 100,000 partitions fits into
/// half of this.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The size of a frame's length prefix.
const SIZE_BYTES: usize = 4;

/// A request's header and its undecoded body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHead {
    /// The API key (see [`api_key`]).
    pub api_key: i16,
    /// The API version.
    pub api_version: i16,
    /// Chosen by the client and echoed in the response.
    pub correlation_id: i32,
    /// The client's `client.id`.
    pub client_id: Option<StrBytes>,
    /// Whether the codec knows this version of this request. If not, only the first three fields
    /// were read and `body` is whatever followed them.
    pub known: bool,
    /// The body, a slice of the frame.
    pub body: Bytes,
}

/// Parses the request header of a frame without its length prefix: header version 1, or 2 for
/// flexible API versions.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the frame is too short or the header is not well-formed.
pub fn parse_request(frame: Bytes) -> Result<RequestHead, ProtocolError> {
    let mut reader = Reader::for_frame(&frame);
    let api_key = reader.i16()?;
    let api_version = reader.i16()?;
    let correlation_id = reader.i32()?;
    let flexible = flexibility(api_key, api_version);
    let client_id = match flexible {
        Some(flexible) => {
            // The client id is never compact, even in a flexible header.
            let client_id = reader.nullable_string(false)?;
            if flexible {
                reader.skip_tagged_fields()?;
            }
            client_id
        }
        None => None,
    };
    Ok(RequestHead {
        api_key,
        api_version,
        correlation_id,
        client_id,
        known: flexible.is_some(),
        body: reader.into_rest(),
    })
}

/// Whether the version of the request is a flexible one (KIP-482); `None` if it is not known.
pub(super) fn flexibility(api_key: i16, api_version: i16) -> Option<bool> {
    match api_key {
        api_key::PRODUCE => (3..=13).contains(&api_version).then_some(api_version >= 9),
        api_key::FETCH => (4..=18).contains(&api_version).then_some(api_version >= 12),
        _ => {
            let version = ApiVersion::new(api_version);
            let api = descriptor(api_key)?;
            api.supported_versions
                .contains(version)
                .then(|| api.flexible_versions.is_some_and(|v| v.contains(version)))
        }
    }
}

fn descriptor(api_key: i16) -> Option<&'static ApiDescriptor> {
    if api_key == api_key::UNREGISTER_CONTROLLER {
        return Some(&super::unregister_controller::DESCRIPTOR);
    }
    let place = API_DESCRIPTORS
        .binary_search_by_key(&ApiKey::new(api_key), |api| api.api_key)
        .ok()?;
    API_DESCRIPTORS.get(place)
}

/// Kafka's name of a request, such as `CreateTopics`, if the codec knows it.
pub fn api_name(api_key: i16) -> Option<&'static str> {
    let name = descriptor(api_key)?.request.name;
    Some(name.strip_suffix("Request").unwrap_or(name))
}

/// Returns the lowest and highest version that the codec supports for a request. The versions that
/// the broker advertises, from the table in `api`, must be within this range.
pub fn supported_versions(api_key: i16) -> Option<(i16, i16)> {
    let versions = descriptor(api_key)?.supported_versions;
    Some((versions.min().value(), versions.max().value()))
}

/// Returns the decoder limits for a body of this length, which also bounds strings and byte fields.
fn limits(length: usize) -> DecodeLimits {
    let mut limits = DecodeLimits::default();
    limits.max_frame_bytes = length;
    limits.max_string_bytes = length;
    limits.max_bytes_bytes = length;
    limits.max_tag_bytes = length;
    limits.max_total_tag_bytes = length;
    limits.max_array_elements = ARRAY_ELEMENTS_MAX;
    limits.max_tagged_fields = TAGGED_FIELDS_MAX;
    limits
}

/// Decodes the body of a request or response.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the message has no such version, is not well-formed, or exceeds
/// a limit. As in Kafka, trailing bytes are ignored: librdkafka appends three to some Metadata
/// requests.
pub fn decode_body<M: KafkaMessage>(body: Bytes, api_version: i16) -> Result<M, ProtocolError> {
    decode_within(body, api_version, BODY_BYTES_MAX)
}

/// Like [`decode_body`], with a different size limit.
pub(super) fn decode_within<M: KafkaMessage>(
    body: Bytes,
    api_version: i16,
    bytes_max: usize,
) -> Result<M, ProtocolError> {
    let version = ApiVersion::new(api_version);
    if !M::supports(version) {
        return Err(ProtocolError::Malformed(format!(
            "{} has no version {api_version}",
            M::NAME
        )));
    }
    if body.len() > bytes_max {
        return Err(ProtocolError::Malformed(format!(
            "{} of {} bytes is larger than {bytes_max}",
            M::NAME,
            body.len()
        )));
    }
    let malformed = |error: kafka_wire_core::DecodeError| {
        ProtocolError::Malformed(format!("{}: {error}", M::NAME))
    };
    let limits = limits(body.len());
    let mut decoder = Decoder::new(body, limits).map_err(malformed)?;
    M::decode(&mut decoder, version).map_err(malformed)
}

/// Encodes a response with its length prefix and header. ApiVersions always uses header version 0,
/// because the client reads it before it knows the broker's versions.
///
/// # Errors
/// [`ProtocolError::Unencodable`] if the response sets a field that its version lacks, or exceeds
/// the maximum frame size.
pub fn encode_response<A: KafkaResponse>(
    correlation_id: i32,
    api_version: i16,
    response: &A,
) -> Result<Response, ProtocolError> {
    let version = ApiVersion::new(api_version);
    let unencodable = |error: kafka_wire_core::EncodeError| {
        ProtocolError::Unencodable(format!("{}: {error}", A::NAME))
    };
    let tagged = A::API_KEY.value() != api_key::API_VERSIONS && A::is_flexible(version);
    let body_length = response.encoded_len(version).map_err(unencodable)?;
    let length = body_length + 4 + usize::from(tagged);
    let size = i32::try_from(length)
        .map_err(|_| ProtocolError::Unencodable(format!("{} of {length} bytes", A::NAME)))?;
    let mut buffer = BytesMut::with_capacity(SIZE_BYTES + length);
    buffer.put_i32(size);
    buffer.put_i32(correlation_id);
    if tagged {
        buffer.put_u8(0);
    }
    let mut encoder = kafka_wire_core::Encoder::new(&mut buffer);
    response
        .encode(&mut encoder, version)
        .map_err(unencodable)?;
    if buffer.len() != SIZE_BYTES + length {
        return Err(ProtocolError::Unencodable(format!(
            "the encoded size of {} differs from its computed size",
            A::NAME
        )));
    }
    Ok(Response::from_bytes(buffer.freeze()))
}
