//! Decodes Fetch responses for followers and consumers. Records are slices of the frame.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{AbortedTransaction, EpochEndOffset, TOPIC_IDS_FROM, VERSIONS};
use crate::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, ProducerId, TopicId};
use crate::protocol::error::ProtocolError;
use crate::protocol::reader::Reader;
use crate::protocol::{CurrentLeader, NodeEndpoint, api_key};

/// A decoded Fetch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchResponse {
    /// The top-level error code.
    pub error_code: ErrorCode,
    /// The fetch session id, or 0 if there is no session.
    pub session_id: i32,
    /// The partitions, in response order.
    pub partitions: Vec<FetchedPartition>,
    /// The addresses of the leaders named in `current_leader` fields (KIP-951).
    pub endpoints: Vec<NodeEndpoint>,
}

/// One partition of a Fetch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedPartition {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition index.
    pub index: i32,
    /// [`ErrorCode::None`] if the read succeeded.
    pub error_code: ErrorCode,
    /// The partition's high watermark.
    pub high_watermark: Offset,
    /// The partition's log start offset.
    pub log_start_offset: Offset,
    /// Set if the fetcher's log has diverged from the leader's and must be truncated (KIP-595).
    pub diverging_epoch: Option<EpochEndOffset>,
    /// The current leader, set with a leadership error (KIP-951).
    pub current_leader: Option<CurrentLeader>,
    /// The aborted transactions that overlap these records; empty with `read_uncommitted`.
    pub aborted_transactions: Vec<AbortedTransaction>,
    /// The replica that the consumer should fetch from instead (KIP-392), or [`BrokerId::NONE`].
    pub preferred_read_replica: BrokerId,
    /// The record batches, as a slice of the frame. The last batch may be incomplete.
    pub records: Bytes,
}

/// The first version with compact strings and tagged fields.
const FLEXIBLE_FROM: i16 = 12;
/// The first version with a preferred read replica.
const READ_REPLICA_FROM: i16 = 11;

/// The shortest encodings of a topic, of a partition, of an aborted transaction and of an endpoint.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 37;
const ABORTED_BYTES_MIN: usize = 16;
const ENDPOINT_BYTES_MIN: usize = 11;

impl FetchResponse {
    /// Decodes the body of a response.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] below 13, whose topics have names, and above 18;
    /// [`ProtocolError::Malformed`] if the body is not well-formed.
    pub fn decode(body: Bytes, api_version: i16) -> Result<FetchResponse, ProtocolError> {
        let versions = TOPIC_IDS_FROM..=*VERSIONS.end();
        let (response, _) = FetchResponse::decode_in(body, api_version, versions, &|_| None)?;
        Ok(response)
    }

    /// Decodes a response of version 10 or later, and also returns its throttle time in
    /// milliseconds. Before version 13, `id_of` translates the topics' names; others get the id zero.
    ///
    /// # Errors
    /// As [`FetchResponse::decode`].
    #[doc(hidden)]
    pub fn decode_any(
        body: Bytes,
        api_version: i16,
        id_of: &dyn Fn(&str) -> Option<TopicId>,
    ) -> Result<(FetchResponse, i32), ProtocolError> {
        FetchResponse::decode_in(body, api_version, 10..=*VERSIONS.end(), id_of)
    }

    fn decode_in(
        body: Bytes,
        api_version: i16,
        versions: RangeInclusive<i16>,
        id_of: &dyn Fn(&str) -> Option<TopicId>,
    ) -> Result<(FetchResponse, i32), ProtocolError> {
        if !versions.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::FETCH,
                api_version,
            });
        }
        let is_flexible = api_version >= FLEXIBLE_FROM;
        let mut reader = Reader::for_frame(&body);
        let throttle_time_ms = reader.i32()?;
        let mut response = FetchResponse {
            error_code: error_code(&mut reader)?,
            session_id: reader.i32()?,
            partitions: Vec::new(),
            endpoints: Vec::new(),
        };
        for _ in 0..reader.count(is_flexible, TOPIC_BYTES_MIN)? {
            let topic_id = if api_version >= TOPIC_IDS_FROM {
                reader.uuid()?
            } else {
                id_of(reader.str(is_flexible)?).unwrap_or_default()
            };
            let count = reader.count(is_flexible, PARTITION_BYTES_MIN)?;
            response.partitions.reserve(count);
            for _ in 0..count {
                let partition = decode_partition(&mut reader, topic_id, api_version)?;
                response.partitions.push(partition);
            }
            if is_flexible {
                reader.skip_tagged_fields()?;
            }
        }
        if is_flexible {
            reader.tagged_fields(|tag, field| {
                if tag == 0 {
                    response.endpoints = decode_endpoints(field)?;
                }
                Ok(())
            })?;
        }
        reader.finish()?;
        Ok((response, throttle_time_ms))
    }
}

fn decode_partition(
    reader: &mut Reader<'_>,
    topic_id: TopicId,
    api_version: i16,
) -> Result<FetchedPartition, ProtocolError> {
    let is_flexible = api_version >= FLEXIBLE_FROM;
    let index = reader.i32()?;
    let error_code = error_code(reader)?;
    let high_watermark = Offset(reader.i64()?);
    let _last_stable_offset = reader.i64()?;
    let log_start_offset = Offset(reader.i64()?);
    let aborted_transactions = decode_aborted(reader, is_flexible)?;
    let preferred_read_replica = match api_version {
        READ_REPLICA_FROM.. => BrokerId(reader.i32()?),
        _ => BrokerId::NONE,
    };
    let records = reader.nullable_bytes(is_flexible)?.unwrap_or_default();
    let mut diverging_epoch = None;
    let mut current_leader = None;
    let read_field = |tag, field: &mut Reader<'_>| {
        match tag {
            0 => {
                diverging_epoch = Some(EpochEndOffset {
                    epoch: LeaderEpoch(field.i32()?),
                    end_offset: Offset(field.i64()?),
                });
            }
            1 => {
                current_leader = Some(CurrentLeader {
                    leader_id: BrokerId(field.i32()?),
                    leader_epoch: LeaderEpoch(field.i32()?),
                });
            }
            _ => return Ok(()),
        }
        field.skip_tagged_fields()
    };
    if is_flexible {
        reader.tagged_fields(read_field)?;
    }
    Ok(FetchedPartition {
        topic_id,
        index,
        error_code,
        high_watermark,
        log_start_offset,
        // The default values of these fields mean "absent".
        diverging_epoch: diverging_epoch.filter(|end| end.end_offset >= Offset::ZERO),
        current_leader: current_leader.filter(|leader| leader.leader_id != BrokerId::NONE),
        aborted_transactions,
        preferred_read_replica,
        records,
    })
}

/// Reads an error code. An unknown code becomes `UnknownServerError`.
fn error_code(reader: &mut Reader<'_>) -> Result<ErrorCode, ProtocolError> {
    let code = ErrorCode::from_code(reader.i16()?);
    Ok(code.unwrap_or(ErrorCode::UnknownServerError))
}

fn decode_aborted(
    reader: &mut Reader<'_>,
    is_flexible: bool,
) -> Result<Vec<AbortedTransaction>, ProtocolError> {
    let count = reader
        .nullable_count(is_flexible, ABORTED_BYTES_MIN)?
        .unwrap_or(0);
    let mut aborted = Vec::with_capacity(count);
    for _ in 0..count {
        aborted.push(AbortedTransaction {
            producer_id: ProducerId(reader.i64()?),
            first_offset: Offset(reader.i64()?),
        });
        if is_flexible {
            reader.skip_tagged_fields()?;
        }
    }
    Ok(aborted)
}

fn decode_endpoints(field: &mut Reader<'_>) -> Result<Vec<NodeEndpoint>, ProtocolError> {
    let count = field.count(true, ENDPOINT_BYTES_MIN)?;
    let mut endpoints = Vec::with_capacity(count);
    for _ in 0..count {
        endpoints.push(NodeEndpoint {
            node_id: BrokerId(field.i32()?),
            host: field.str(true)?.to_owned(),
            port: field.i32()?,
            rack: field.nullable_str(true)?.map(str::to_owned),
        });
        field.skip_tagged_fields()?;
    }
    Ok(endpoints)
}
