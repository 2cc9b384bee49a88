//! StreamsGroupDescribe with a hand-written outer layer of the response.
//!
//! The generated codec lacks `AssignorName` (KIP-1357), the last field of each group in version 1,
//! so a Kafka 4.4 client would misread its response. `messages` exports these types in place of the
//! generated ones. The nested structs are still the generated ones.

use kafka_wire::streams_group_describe_response::{Member, Topology, TopologyDescription};
use kafka_wire::{
    ApiDescriptor, KafkaMessage, KafkaRequest, KafkaResponse, RequestResponsePair,
    RetainedFootprint, RetainedSize,
};
use kafka_wire_core::{
    ApiKey, ApiVersion, DecodeError, Decoder, EncodeError, EncodeTarget, Encoder, KafkaDecode,
    KafkaEncode, StrBytes, TaggedFields, VersionRange,
};

type Generated = kafka_wire::StreamsGroupDescribeRequest;

/// The first version with a topology description and the assignor's name.
const FIRST_WITH_ASSIGNOR: i16 = 1;

/// The generated request, paired with [`StreamsGroupDescribeResponse`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StreamsGroupDescribeRequest(Generated);

impl std::ops::Deref for StreamsGroupDescribeRequest {
    type Target = Generated;

    fn deref(&self) -> &Generated {
        &self.0
    }
}

impl std::ops::DerefMut for StreamsGroupDescribeRequest {
    fn deref_mut(&mut self) -> &mut Generated {
        &mut self.0
    }
}

/// The response to [`StreamsGroupDescribeRequest`].
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct StreamsGroupDescribeResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// One entry per requested group.
    pub groups: Vec<DescribedStreamsGroup>,
}

/// A group in a [`StreamsGroupDescribeResponse`]. Version 0 omits the last three fields.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct DescribedStreamsGroup {
    /// The error code, or 0.
    pub error_code: i16,
    /// The error message.
    pub error_message: Option<StrBytes>,
    /// The group id.
    pub group_id: StrBytes,
    /// The group's state, such as `Stable`.
    pub group_state: StrBytes,
    /// The group epoch.
    pub group_epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The topology. `None` after an error.
    pub topology: Option<Topology>,
    /// The members.
    pub members: Vec<Member>,
    /// The operations that the client may perform on the group, or `i32::MIN` if not requested.
    pub authorized_operations: i32,
    /// The processor graph from Kafka's topology description plugin.
    pub topology_description: Option<TopologyDescription>,
    /// 0 if the description was not requested, 1 if none is stored, 2 after an error, otherwise 3.
    pub topology_description_status: i8,
    /// The task assignor. `None` after an error.
    pub assignor_name: Option<StrBytes>,
}

impl KafkaMessage for StreamsGroupDescribeRequest {
    const NAME: &'static str = Generated::NAME;
    const SUPPORTED_VERSIONS: VersionRange = Generated::SUPPORTED_VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Generated::FLEXIBLE_VERSIONS;
}

impl KafkaRequest for StreamsGroupDescribeRequest {
    const API_KEY: ApiKey = Generated::API_KEY;
    const API_DESCRIPTOR: &'static ApiDescriptor = Generated::API_DESCRIPTOR;
}

impl RequestResponsePair for StreamsGroupDescribeRequest {
    type Response = StreamsGroupDescribeResponse;
}

impl RetainedSize for StreamsGroupDescribeRequest {
    fn retained_size(&self) -> RetainedFootprint {
        self.0.retained_size()
    }
}

impl KafkaDecode for StreamsGroupDescribeRequest {
    fn decode(decoder: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        Generated::decode(decoder, version).map(StreamsGroupDescribeRequest)
    }
}

impl KafkaEncode for StreamsGroupDescribeRequest {
    fn encode<T: EncodeTarget>(
        &self,
        encoder: &mut Encoder<T>,
        version: ApiVersion,
    ) -> Result<(), EncodeError> {
        self.0.encode(encoder, version)
    }
}

impl KafkaMessage for StreamsGroupDescribeResponse {
    const NAME: &'static str = "StreamsGroupDescribeResponse";
    const SUPPORTED_VERSIONS: VersionRange = Generated::SUPPORTED_VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Generated::FLEXIBLE_VERSIONS;
}

impl KafkaResponse for StreamsGroupDescribeResponse {
    const API_KEY: ApiKey = Generated::API_KEY;
}

impl RetainedSize for StreamsGroupDescribeResponse {
    fn retained_size(&self) -> RetainedFootprint {
        self.groups.retained_size()
    }
}

impl RetainedSize for DescribedStreamsGroup {
    fn retained_size(&self) -> RetainedFootprint {
        self.error_message
            .retained_size()
            .saturating_add(self.group_id.retained_size())
            .saturating_add(self.group_state.retained_size())
            .saturating_add(self.topology.retained_size())
            .saturating_add(self.members.retained_size())
            .saturating_add(self.topology_description.retained_size())
            .saturating_add(self.assignor_name.retained_size())
    }
}

impl KafkaDecode for StreamsGroupDescribeResponse {
    fn decode(decoder: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        let response = StreamsGroupDescribeResponse {
            throttle_time_ms: decoder.read_i32()?,
            groups: decode_array(decoder, version)?,
        };
        decoder.read_tagged_fields()?;
        Ok(response)
    }
}

impl KafkaEncode for StreamsGroupDescribeResponse {
    fn encode<T: EncodeTarget>(
        &self,
        encoder: &mut Encoder<T>,
        version: ApiVersion,
    ) -> Result<(), EncodeError> {
        encoder.write_i32(self.throttle_time_ms)?;
        encode_array(encoder, version, &self.groups)?;
        encoder.write_tagged_fields(&TaggedFields::default())
    }
}

impl KafkaDecode for DescribedStreamsGroup {
    fn decode(decoder: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        let mut group = DescribedStreamsGroup {
            error_code: decoder.read_i16()?,
            error_message: decoder.read_compact_nullable_string()?,
            group_id: decoder.read_compact_string()?,
            group_state: decoder.read_compact_string()?,
            group_epoch: decoder.read_i32()?,
            assignment_epoch: decoder.read_i32()?,
            topology: decode_nullable(decoder, version)?,
            members: decode_array(decoder, version)?,
            authorized_operations: decoder.read_i32()?,
            ..DescribedStreamsGroup::default()
        };
        if version.value() >= FIRST_WITH_ASSIGNOR {
            group.topology_description = decode_nullable(decoder, version)?;
            group.topology_description_status = decoder.read_i8()?;
            group.assignor_name = decoder.read_compact_nullable_string()?;
        }
        decoder.read_tagged_fields()?;
        Ok(group)
    }
}

impl KafkaEncode for DescribedStreamsGroup {
    fn encode<T: EncodeTarget>(
        &self,
        encoder: &mut Encoder<T>,
        version: ApiVersion,
    ) -> Result<(), EncodeError> {
        encoder.write_i16(self.error_code)?;
        encoder.write_compact_nullable_string(self.error_message.as_ref())?;
        encoder.write_compact_string(&self.group_id)?;
        encoder.write_compact_string(&self.group_state)?;
        encoder.write_i32(self.group_epoch)?;
        encoder.write_i32(self.assignment_epoch)?;
        encode_nullable(encoder, version, self.topology.as_ref())?;
        encode_array(encoder, version, &self.members)?;
        encoder.write_i32(self.authorized_operations)?;
        if version.value() >= FIRST_WITH_ASSIGNOR {
            encode_nullable(encoder, version, self.topology_description.as_ref())?;
            encoder.write_i8(self.topology_description_status)?;
            encoder.write_compact_nullable_string(self.assignor_name.as_ref())?;
        }
        encoder.write_tagged_fields(&TaggedFields::default())
    }
}

fn decode_array<S: KafkaDecode>(
    decoder: &mut Decoder,
    version: ApiVersion,
) -> Result<Vec<S>, DecodeError> {
    let count = decoder.read_compact_array_len()?;
    decoder.read_vec(count, |decoder| S::decode(decoder, version))
}

fn decode_nullable<S: KafkaDecode>(
    decoder: &mut Decoder,
    version: ApiVersion,
) -> Result<Option<S>, DecodeError> {
    decoder
        .read_struct_presence()?
        .then(|| S::decode(decoder, version))
        .transpose()
}

fn encode_array<T: EncodeTarget>(
    encoder: &mut Encoder<T>,
    version: ApiVersion,
    items: &[impl KafkaEncode],
) -> Result<(), EncodeError> {
    encoder.write_compact_array_len(items.len())?;
    items
        .iter()
        .try_for_each(|item| item.encode(encoder, version))
}

fn encode_nullable<T: EncodeTarget>(
    encoder: &mut Encoder<T>,
    version: ApiVersion,
    item: Option<&impl KafkaEncode>,
) -> Result<(), EncodeError> {
    encoder.write_struct_presence(item.is_some())?;
    item.map_or(Ok(()), |item| item.encode(encoder, version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{decode_body, encode_body};

    #[test]
    fn version_1_adds_the_assignor_to_what_the_generated_codec_writes() {
        let group = DescribedStreamsGroup {
            group_id: "app".into(),
            group_epoch: 7,
            topology: Some(Topology::default()),
            members: vec![Member::default()],
            assignor_name: Some("sticky".into()),
            ..DescribedStreamsGroup::default()
        };
        let response = StreamsGroupDescribeResponse {
            throttle_time_ms: 3,
            groups: vec![group],
        };
        let old = encode_body(&response, 0).unwrap();
        let generated: kafka_wire::StreamsGroupDescribeResponse =
            decode_body(old.clone(), 0).unwrap();
        assert_eq!(encode_body(&generated, 0).unwrap(), old);

        let new = encode_body(&response, 1).unwrap();
        let incomplete = encode_body(&generated, 1).unwrap();
        let (fields, tags) = incomplete.split_at(incomplete.len() - 2);
        assert_eq!(new, [fields, b"\x07sticky", tags].concat());
        assert_eq!(decode_body(new, 1), Ok(response));
    }
}
