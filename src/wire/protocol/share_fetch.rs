//! The hand-written encoder of ShareFetch responses, versions 1 and 2.
//!
//! The generated codec would copy the records into the response. Here they become segments of the
//! [`Response`], which the connection sends from memory or from their files.

use bytes::{BufMut, BytesMut};

use super::error::ProtocolError;
use super::messages::StrBytes;
use super::response::{Response, Segment};
use super::writer::{begin_response, put_count, put_endpoints, put_nullable_string, put_size};
use super::{CurrentLeader, NodeEndpoint};
use crate::model::{ErrorCode, Offset, TopicId};

/// Consecutive records that a member has acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The offset of the first record.
    pub first_offset: Offset,
    /// The offset after the last record.
    pub end_offset: Offset,
    /// The number of deliveries, including this one.
    pub delivery_count: i16,
}

impl AcquiredRange {
    /// Returns the number of offsets in the range.
    pub fn count(&self) -> i64 {
        self.end_offset - self.first_offset
    }
}

/// The result of one partition.
#[derive(Debug, Clone, Default)]
pub struct SharePartitionResponse {
    /// The error of the fetch, with an optional message.
    pub error: (ErrorCode, Option<StrBytes>),
    /// The error of the acknowledgements, with an optional message.
    pub acknowledge_error: (ErrorCode, Option<StrBytes>),
    /// The current leader, set with a leadership error.
    pub current_leader: Option<CurrentLeader>,
    /// Whole batches that contain the acquired records, in offset order.
    pub records: Vec<Segment>,
    /// The acquired records, in offset order.
    pub acquired: Vec<AcquiredRange>,
}

/// A ShareFetch response.
#[derive(Debug, Clone, Default)]
pub struct ShareFetchOutput {
    /// How long the connection is throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error of the whole request.
    pub error_code: ErrorCode,
    /// How long the acquired records stay locked, in milliseconds.
    pub lock_timeout_ms: i32,
    /// The results by topic id and partition index. Those of one topic must be adjacent.
    pub partitions: Vec<((TopicId, i32), SharePartitionResponse)>,
    /// The addresses of the leaders that the partitions name.
    pub endpoints: Vec<NodeEndpoint>,
}

impl ShareFetchOutput {
    /// Encodes the response with its length prefix and header. `buffer` is cleared; it can reclaim
    /// its memory once the response has been sent.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if the response exceeds the maximum frame size.
    pub fn encode(
        &self,
        buffer: &mut BytesMut,
        correlation_id: i32,
    ) -> Result<Response, ProtocolError> {
        begin_response(buffer, 128, correlation_id, true);
        buffer.put_i32(self.throttle_time_ms);
        put_error(buffer, &(self.error_code, None))?;
        buffer.put_i32(self.lock_timeout_ms);
        let topics = || self.partitions.chunk_by(|(a, _), (b, _)| a.0 == b.0);
        put_count(buffer, true, topics().count())?;
        // The records of each partition, with the position in the buffer at which they belong.
        let mut records = Vec::new();
        for partitions in topics() {
            let ((topic_id, _), _) = &partitions[0];
            buffer.put_slice(&topic_id.0);
            put_count(buffer, true, partitions.len())?;
            for ((_, index), partition) in partitions {
                let position = put_partition(buffer, *index, partition)?;
                if !partition.records.is_empty() {
                    records.push((position, partition.records.as_slice()));
                }
            }
            buffer.put_u8(0);
        }
        put_endpoints(buffer, &self.endpoints)?;
        buffer.put_u8(0);
        put_size(buffer, records.iter().map(|(_, it)| length(it)).sum())?;
        Ok(insert_records(buffer, &records))
    }
}

fn length(segments: &[Segment]) -> usize {
    segments.iter().map(Segment::len).sum()
}

fn put_error(
    buffer: &mut BytesMut,
    (code, message): &(ErrorCode, Option<StrBytes>),
) -> Result<(), ProtocolError> {
    buffer.put_i16(code.code());
    put_nullable_string(buffer, true, message.as_deref())
}

/// Writes a partition without its records, and returns the position at which they belong.
fn put_partition(
    buffer: &mut BytesMut,
    index: i32,
    partition: &SharePartitionResponse,
) -> Result<usize, ProtocolError> {
    buffer.put_i32(index);
    put_error(buffer, &partition.error)?;
    put_error(buffer, &partition.acknowledge_error)?;
    // Kafka sends the defaults of the schema, which are zeros, if there is no leader hint.
    let leader = partition.current_leader;
    buffer.put_i32(leader.map_or(0, |leader| leader.leader_id.0));
    buffer.put_i32(leader.map_or(0, |leader| leader.leader_epoch.0));
    buffer.put_u8(0);
    put_count(buffer, true, length(&partition.records))?;
    let position = buffer.len();
    put_count(buffer, true, partition.acquired.len())?;
    for range in &partition.acquired {
        buffer.put_i64(range.first_offset.0);
        buffer.put_i64(range.end_offset.0 - 1);
        buffer.put_i16(range.delivery_count);
        buffer.put_u8(0);
    }
    buffer.put_u8(0);
    Ok(position)
}

/// Splits the buffer at the positions of the records, and inserts them.
fn insert_records(buffer: &mut BytesMut, records: &[(usize, &[Segment])]) -> Response {
    let fields = buffer.split().freeze();
    let end_before = |index: usize| records.get(index).map_or(fields.len(), |(at, _)| *at);
    let mut rest = Vec::new();
    for (index, (position, segments)) in records.iter().enumerate() {
        rest.extend_from_slice(segments);
        rest.push(Segment::Bytes(
            fields.slice(*position..end_before(index + 1)),
        ));
    }
    Response::from_parts(fields.slice(..end_before(0)), rest)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::message;
    use crate::model::{BrokerId, LeaderEpoch, Uuid};
    use crate::protocol::encode_response;
    use crate::protocol::messages::share_fetch_response as generated;
    use crate::protocol::messages::{ShareFetchResponse, wire_uuid};

    fn output() -> ShareFetchOutput {
        let segment = |text: &'static str| Segment::Bytes(Bytes::from(text));
        let with_records = SharePartitionResponse {
            acknowledge_error: (ErrorCode::InvalidRecordState, Some("expired".into())),
            records: vec![segment("first"), segment("second")],
            acquired: vec![AcquiredRange {
                first_offset: Offset(3),
                end_offset: Offset(9),
                delivery_count: 2,
            }],
            ..SharePartitionResponse::default()
        };
        let moved = SharePartitionResponse {
            error: (ErrorCode::NotLeaderOrFollower, None),
            current_leader: Some(CurrentLeader {
                leader_id: BrokerId(2),
                leader_epoch: LeaderEpoch(7),
            }),
            ..SharePartitionResponse::default()
        };
        ShareFetchOutput {
            throttle_time_ms: 5,
            error_code: ErrorCode::None,
            lock_timeout_ms: 30_000,
            partitions: vec![
                ((Uuid([1; 16]), 0), with_records.clone()),
                ((Uuid([1; 16]), 4), moved),
                ((Uuid([2; 16]), 0), with_records),
            ],
            endpoints: vec![NodeEndpoint {
                node_id: BrokerId(2),
                host: "two".to_owned(),
                port: 9092,
                rack: None,
            }],
        }
    }

    #[test]
    fn a_response_equals_that_of_the_generated_codec() {
        let with_records = message!(generated::PartitionData {
            acknowledge_error_code: 121,
            acknowledge_error_message: Some("expired".into()),
            records: Bytes::from("firstsecond"),
            acquired_records: vec![message!(generated::AcquiredRecords {
                first_offset: 3,
                last_offset: 8,
                delivery_count: 2,
            })],
        });
        let moved = message!(generated::PartitionData {
            partition_index: 4,
            error_code: 6,
            current_leader: message!(generated::LeaderIdAndEpoch {
                leader_id: 2,
                leader_epoch: 7,
            }),
        });
        let topic = |id: u8, partitions| {
            message!(generated::ShareFetchableTopicResponse {
                topic_id: wire_uuid(Uuid([id; 16])),
                partitions: partitions,
            })
        };
        let expected = message!(ShareFetchResponse {
            throttle_time_ms: 5,
            acquisition_lock_timeout_ms: 30_000,
            responses: vec![
                topic(1, vec![with_records.clone(), moved]),
                topic(2, vec![with_records]),
            ],
            node_endpoints: vec![message!(generated::NodeEndpoint {
                node_id: 2,
                host: "two".into(),
                port: 9092,
            })],
        });
        let actual = output().encode(&mut BytesMut::new(), 9).unwrap();
        let actual = actual.read_to_bytes().unwrap();
        for version in 1..=2 {
            let expected = encode_response(9, version, &expected).unwrap();
            assert_eq!(actual, expected.read_to_bytes().unwrap());
        }
    }
}
