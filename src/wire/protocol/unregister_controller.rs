//! The UnregisterController request and response, which the codec crate lacks.
//!
//! [`messages`](super::messages) re-exports both, and they implement the same traits as the
//! generated messages. They have one version, which is flexible.

use kafka_wire::{
    ApiDescriptor, KafkaMessage, KafkaRequest, KafkaResponse, MessageDescriptor, MessageDirection,
    RequestResponsePair, RetainedFootprint, RetainedSize,
};
use kafka_wire_core::{
    ApiKey, ApiVersion, DecodeError, Decoder, EncodeError, EncodeTarget, Encoder, KafkaDecode,
    KafkaEncode, StrBytes, TaggedFields, VersionRange,
};

const KEY: i16 = super::api_key::UNREGISTER_CONTROLLER;
const VERSIONS: VersionRange = VersionRange::new(0, 0);

const fn describe(name: &'static str, direction: MessageDirection) -> MessageDescriptor {
    MessageDescriptor::new(KEY, name, direction, VERSIONS, Some(VERSIONS))
}

const REQUEST: MessageDescriptor =
    describe(UnregisterControllerRequest::NAME, MessageDirection::Request);
const RESPONSE: MessageDescriptor = describe(
    UnregisterControllerResponse::NAME,
    MessageDirection::Response,
);
pub(super) const DESCRIPTOR: ApiDescriptor =
    ApiDescriptor::new(KEY, &REQUEST, &RESPONSE, VERSIONS, Some(VERSIONS), false);

/// Removes a controller that has left the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnregisterControllerRequest {
    /// The `node.id` of the controller.
    pub controller_id: i32,
}

/// The response to an [`UnregisterControllerRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnregisterControllerResponse {
    /// How long the client is throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0.
    pub error_code: i16,
    /// The error message, if any.
    pub error_message: Option<StrBytes>,
}

impl KafkaMessage for UnregisterControllerRequest {
    const NAME: &'static str = "UnregisterControllerRequest";
    const SUPPORTED_VERSIONS: VersionRange = VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Some(VERSIONS);
}

impl KafkaRequest for UnregisterControllerRequest {
    const API_KEY: ApiKey = ApiKey::new(KEY);
    const API_DESCRIPTOR: &'static ApiDescriptor = &DESCRIPTOR;
}

impl RequestResponsePair for UnregisterControllerRequest {
    type Response = UnregisterControllerResponse;
}

impl RetainedSize for UnregisterControllerRequest {
    fn retained_size(&self) -> RetainedFootprint {
        RetainedFootprint::EMPTY
    }
}

impl KafkaDecode for UnregisterControllerRequest {
    fn decode(decoder: &mut Decoder, _: ApiVersion) -> Result<Self, DecodeError> {
        let controller_id = decoder.read_i32()?;
        decoder.read_tagged_fields()?;
        Ok(UnregisterControllerRequest { controller_id })
    }
}

impl KafkaEncode for UnregisterControllerRequest {
    fn encode<T: EncodeTarget>(
        &self,
        encoder: &mut Encoder<T>,
        _: ApiVersion,
    ) -> Result<(), EncodeError> {
        encoder.write_i32(self.controller_id)?;
        encoder.write_tagged_fields(&TaggedFields::default())
    }
}

impl KafkaMessage for UnregisterControllerResponse {
    const NAME: &'static str = "UnregisterControllerResponse";
    const SUPPORTED_VERSIONS: VersionRange = VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Some(VERSIONS);
}

impl KafkaResponse for UnregisterControllerResponse {
    const API_KEY: ApiKey = ApiKey::new(KEY);
}

impl RetainedSize for UnregisterControllerResponse {
    fn retained_size(&self) -> RetainedFootprint {
        self.error_message.retained_size()
    }
}

impl KafkaDecode for UnregisterControllerResponse {
    fn decode(decoder: &mut Decoder, _: ApiVersion) -> Result<Self, DecodeError> {
        let response = UnregisterControllerResponse {
            throttle_time_ms: decoder.read_i32()?,
            error_code: decoder.read_i16()?,
            error_message: decoder.read_compact_nullable_string()?,
        };
        decoder.read_tagged_fields()?;
        Ok(response)
    }
}

impl KafkaEncode for UnregisterControllerResponse {
    fn encode<T: EncodeTarget>(
        &self,
        encoder: &mut Encoder<T>,
        _: ApiVersion,
    ) -> Result<(), EncodeError> {
        encoder.write_i32(self.throttle_time_ms)?;
        encoder.write_i16(self.error_code)?;
        encoder.write_compact_nullable_string(self.error_message.as_ref())?;
        encoder.write_tagged_fields(&TaggedFields::default())
    }
}
