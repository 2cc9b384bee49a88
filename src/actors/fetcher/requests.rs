//! Encodes a follower's Fetch and ListOffsets requests, and decodes their responses.

use bytes::Bytes;

use super::error::FollowError;
use crate::partition::messages::{FetchingReplica, PartitionKey};
use milena_net::connector::{CallError, Connector, EncodedRequest, EncodedResponse};
use milena_replication::catch_up::CatchUp;
use milena_replication::fetcher::{Fetch, FetchLimits, FetchOutcome, PartitionResponse};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::fetch::{FetchResponse, FetchedPartition};
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{FetchRequest, ListOffsetsRequest, wire_uuid};
use milena_wire::protocol::{api_key, encode_body};
use milena_wire::record;

/// The supported Fetch versions. Version 15 is the first with the replica's broker epoch (KIP-903).
const FETCH_VERSIONS: (i16, i16) = (15, 18);
/// The approximate size of one partition in a request.
const PARTITION_BYTES: usize = 64;
/// The epoch of a fetch outside any session (KIP-227).
const NO_SESSION: i32 = -1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
/// Kafka's `DEBUGGING_REPLICA_ID`, with which followers respond to ListOffsets too.
const ANY_REPLICA: BrokerId = BrokerId(-2);

/// Encodes a follower's fetch request. `catch_up` limits the bytes of each partition.
pub(super) fn fetch(
    fetch: &Fetch,
    limits: &FetchLimits,
    catch_up: &CatchUp,
    replica: FetchingReplica,
) -> EncodedRequest {
    let mut request = fetch_request(fetch, limits, &|key| catch_up.fetch_bytes(key));
    request.replica_state.replica_id = replica.id.0;
    request.replica_state.replica_epoch = replica.broker_epoch;
    encoded(request, PARTITION_BYTES * fetch.partitions.len())
}

/// Builds a fetch request without a replica id. `bytes_of` limits the bytes of each partition.
pub fn fetch_request(
    fetch: &Fetch,
    limits: &FetchLimits,
    bytes_of: &dyn Fn(&PartitionKey) -> i32,
) -> FetchRequest {
    let topics = fetch
        .partitions
        .chunk_by(|(a, ..), (b, ..)| a.0 == b.0)
        .filter_map(|partitions| {
            let ((topic, _), ..) = partitions.first()?;
            let partitions = partitions.iter().map(|(key, epoch, position)| {
                let last_epoch = position.last_epoch.unwrap_or(LeaderEpoch::NONE);
                message!(FetchPartition {
                    partition: key.1,
                    current_leader_epoch: epoch.0,
                    fetch_offset: position.log_end.0,
                    last_fetched_epoch: last_epoch.0,
                    log_start_offset: position.log_start.0,
                    partition_max_bytes: bytes_of(key),
                })
            });
            Some(message!(FetchTopic {
                topic_id: wire_uuid(*topic),
                partitions: partitions.collect(),
            }))
        });
    let forgotten = fetch
        .forgotten
        .chunk_by(|(a, _), (b, _)| a == b)
        .filter_map(|partitions| {
            let (topic, _) = partitions.first()?;
            Some(message!(ForgottenTopic {
                topic_id: wire_uuid(*topic),
                partitions: partitions.iter().map(|(_, index)| *index).collect(),
            }))
        });
    message!(FetchRequest {
        max_wait_ms: i32::try_from(limits.wait_max.as_millis()).unwrap_or(i32::MAX),
        min_bytes: limits.bytes_min,
        max_bytes: limits.bytes_max,
        session_id: fetch.session.id,
        session_epoch: fetch.session.epoch,
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
    })
}

/// Encodes a consumer's fetch request for up to `bytes` of one partition.
pub(super) fn read((topic, index): PartitionKey, offset: Offset, bytes: u64) -> EncodedRequest {
    let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
    let partition = message!(FetchPartition {
        partition: index,
        fetch_offset: offset.0,
        partition_max_bytes: bytes,
    });
    let topic = message!(FetchTopic {
        topic_id: wire_uuid(topic),
        partitions: vec![partition],
    });
    let request = message!(FetchRequest {
        max_bytes: bytes,
        session_epoch: NO_SESSION,
        topics: vec![topic],
    });
    encoded(request, PARTITION_BYTES)
}

/// Encodes an empty fetch request. A leader that finds it queued behind a delayed fetch completes
/// that fetch immediately.
pub(super) fn wake_fetch() -> EncodedRequest {
    let request = message!(FetchRequest {
        session_epoch: NO_SESSION
    });
    encoded(request, PARTITION_BYTES)
}

fn encoded(request: FetchRequest, bytes: usize) -> EncodedRequest {
    EncodedRequest {
        api_key: api_key::FETCH,
        versions: FETCH_VERSIONS,
        bytes,
        body: Box::new(move |version| Ok(vec![encode_body(&request, version)?])),
    }
}

/// A decoded fetch response.
pub struct DecodedFetch {
    pub end: FetchOutcome,
    pub partitions: Vec<(PartitionKey, PartitionResponse, Bytes)>,
}

impl DecodedFetch {
    /// The outcome of a fetch without a valid response.
    pub const FAILED: DecodedFetch = DecodedFetch {
        end: FetchOutcome::Failed,
        partitions: Vec::new(),
    };

    /// Converts a response.
    ///
    /// # Errors
    /// If it rejects the whole request.
    pub fn of(response: FetchResponse) -> Result<DecodedFetch, FollowError> {
        let end = match response.error_code {
            ErrorCode::None => FetchOutcome::Response(response.session_id),
            ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::FetchSessionTopicIdError => FetchOutcome::SessionLost,
            other => return Err(FollowError::Rejected(other)),
        };
        let partitions = response.partitions.into_iter();
        let partitions = partitions.map(decode_partition).collect();
        Ok(DecodedFetch { end, partitions })
    }
}

/// Decodes a fetch response. Fails if it is malformed or rejects the whole request.
pub(super) fn decode_fetch(
    response: Result<EncodedResponse, CallError>,
) -> Result<DecodedFetch, FollowError> {
    let response = response?;
    DecodedFetch::of(FetchResponse::decode(response.body, response.version)?)
}

fn decode_partition(partition: FetchedPartition) -> (PartitionKey, PartitionResponse, Bytes) {
    let diverging = partition.diverging_epoch;
    let response = PartitionResponse {
        error: partition.error_code,
        high_watermark: partition.high_watermark,
        log_start: partition.log_start_offset,
        diverging: diverging.map(|diverging| (diverging.epoch, diverging.end_offset)),
        has_records: !partition.records.is_empty(),
    };
    let key = (partition.topic_id, partition.index);
    (key, response, partition.records)
}

/// Returns the batches of a single-partition fetch response.
pub(super) fn batches(response: Result<EncodedResponse, CallError>) -> Result<Bytes, FollowError> {
    Ok(batches_and_high_watermark(response)?.0)
}

/// Returns the batches and the high watermark of a single-partition fetch response.
pub(super) fn batches_and_high_watermark(
    response: Result<EncodedResponse, CallError>,
) -> Result<(Bytes, Offset), FollowError> {
    let found = decode_fetch(response)?.partitions.pop();
    match found {
        Some((_, response, batches)) if response.error == ErrorCode::None => {
            Ok((batches, response.high_watermark))
        }
        Some((_, response, _)) => Err(FollowError::Rejected(response.error)),
        None => Err(FollowError::NoPartition("Fetch")),
    }
}

/// Returns the base offset of the first batch and the offset after the last.
pub(super) fn offsets(bytes: &Bytes) -> Option<(Offset, Offset)> {
    let (first, _) = record::batches(bytes).next()?.ok()?;
    let (last, _) = record::batches(bytes).last()?.ok()?;
    Some((first.base_offset, last.next_offset()))
}

/// Requests the leader's log start and end offsets. A consumer has no `replica` id.
///
/// # Errors
/// If a request fails or is rejected.
pub async fn bounds(
    leader: &Connector,
    replica: BrokerId,
    topic: &str,
    index: i32,
    epoch: LeaderEpoch,
) -> Result<(Offset, Offset), FollowError> {
    let list = |timestamp| list_offset(leader, replica, (topic, index), epoch, timestamp);
    // Two requests, because one may not list a partition twice.
    Ok((list(EARLIEST).await?, list(LATEST).await?))
}

/// Requests the first offset of any replica's local log.
pub(super) async fn local_start(
    replica: &Connector,
    partition: (&str, i32),
) -> Result<Offset, FollowError> {
    list_offset(
        replica,
        ANY_REPLICA,
        partition,
        LeaderEpoch::NONE,
        EARLIEST_LOCAL,
    )
    .await
}

async fn list_offset(
    source: &Connector,
    replica: BrokerId,
    (topic, index): (&str, i32),
    epoch: LeaderEpoch,
    timestamp: i64,
) -> Result<Offset, FollowError> {
    let partition = message!(ListOffsetsPartition {
        partition_index: index,
        current_leader_epoch: epoch.0,
        timestamp: timestamp,
    });
    let request = message!(ListOffsetsRequest {
        replica_id: replica.0,
        topics: vec![message!(ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![partition],
        })],
    });
    let response = source.send(request).await?;
    let partition = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first())
        .ok_or(FollowError::NoPartition("ListOffsets"))?;
    match ErrorCode::from_code(partition.error_code) {
        Some(ErrorCode::None) => Ok(Offset(partition.offset)),
        error => Err(FollowError::Rejected(
            error.unwrap_or(ErrorCode::UnknownServerError),
        )),
    }
}
