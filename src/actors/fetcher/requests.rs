//! What a follower asks its leader, as requests of Kafka's.

use bytes::Bytes;

use crate::partition::messages::{FetchingReplica, PartitionKey};
use milena_net::connector::{CallError, Connector, EncodedAnswer, EncodedRequest};
use milena_replication::fetcher::{Fetch, FetchAnswer, FetchEnd, FetchLimits};
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::fetch::{FetchResponse, FetchedPartition};
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{FetchRequest, ListOffsetsRequest, wire_uuid};
use milena_wire::protocol::{ProtocolError, api_key, encode_body};

/// The first version in which a follower tells who it is as it does here (KIP-903), and the last one
/// that is known.
const FETCH_VERSIONS: (i16, i16) = (15, 18);
/// About how many bytes of a request a partition has.
const PARTITION_BYTES: usize = 64;
/// The epoch of a fetch outside any session (KIP-227).
const NO_SESSION: i32 = -1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The request for a fetch.
pub(super) fn fetch(
    fetch: &Fetch,
    limits: &FetchLimits,
    replica: FetchingReplica,
) -> EncodedRequest {
    let partitions = &fetch.partitions;
    let bytes = PARTITION_BYTES * partitions.len();
    let of_one_topic = partitions.chunk_by(|(a, ..), (b, ..)| a.0 == b.0);
    let topics = of_one_topic.filter_map(|partitions| {
        let ((topic, _), ..) = partitions.first()?;
        let partitions = partitions.iter().map(|((_, index), epoch, position)| {
            let last_epoch = position.last_epoch.unwrap_or(LeaderEpoch::NONE);
            message!(FetchPartition {
                partition: *index,
                current_leader_epoch: epoch.0,
                fetch_offset: position.log_end.0,
                last_fetched_epoch: last_epoch.0,
                log_start_offset: position.log_start.0,
                partition_max_bytes: limits.partition_bytes_max,
            })
        });
        Some(message!(FetchTopic {
            topic_id: wire_uuid(*topic),
            partitions: partitions.collect(),
        }))
    });
    let forgotten = fetch.forgotten.chunk_by(|(a, _), (b, _)| a == b);
    let forgotten = forgotten.filter_map(|partitions| {
        let (topic, _) = partitions.first()?;
        Some(message!(ForgottenTopic {
            topic_id: wire_uuid(*topic),
            partitions: partitions.iter().map(|(_, index)| *index).collect(),
        }))
    });
    let mut request = message!(FetchRequest {
        max_wait_ms: i32::try_from(limits.wait_max.as_millis()).unwrap_or(i32::MAX),
        min_bytes: limits.bytes_min,
        max_bytes: limits.bytes_max,
        session_id: fetch.session.id,
        session_epoch: fetch.session.epoch,
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
    });
    request.replica_state.replica_id = replica.id.0;
    request.replica_state.replica_epoch = replica.broker_epoch;
    encoded(request, bytes)
}

/// The request of a consumer for so many bytes of one partition, from an offset on.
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

/// A request that asks for nothing. A leader that finds one behind a fetch answers that fetch at once.
pub(super) fn hurry() -> EncodedRequest {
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

/// What became of a fetch.
pub(super) struct Answers {
    /// How it ended.
    pub(super) end: FetchEnd,
    /// What was said of partitions.
    pub(super) partitions: Vec<(PartitionKey, FetchAnswer, Bytes)>,
}

/// What a leader answered.
///
/// # Errors
/// A sentence, when the answer makes no sense or refuses the whole request.
pub(super) fn answers(answer: Result<EncodedAnswer, CallError>) -> Result<Answers, String> {
    let answer = answer.map_err(|error| error.to_string())?;
    let response = FetchResponse::decode(answer.body, answer.version);
    let response = response.map_err(|error: ProtocolError| error.to_string())?;
    let end = match response.error_code {
        ErrorCode::None => FetchEnd::Answered(response.session_id),
        ErrorCode::FetchSessionIdNotFound
        | ErrorCode::InvalidFetchSessionEpoch
        | ErrorCode::FetchSessionTopicIdError => FetchEnd::SessionLost,
        other => return Err(other.to_string()),
    };
    let partitions = response.partitions.into_iter().map(answer_of).collect();
    Ok(Answers { end, partitions })
}

fn answer_of(partition: FetchedPartition) -> (PartitionKey, FetchAnswer, Bytes) {
    let diverging = partition.diverging_epoch;
    let answer = FetchAnswer {
        error: partition.error_code,
        high_watermark: partition.high_watermark,
        log_start: partition.log_start_offset,
        diverging: diverging.map(|diverging| (diverging.epoch, diverging.end_offset)),
        has_records: !partition.records.is_empty(),
    };
    let key = (partition.topic_id, partition.index);
    (key, answer, partition.records)
}

/// The batches of the one partition that was asked for.
///
/// # Errors
/// A sentence.
pub(super) fn batches(answer: Result<EncodedAnswer, CallError>) -> Result<Bytes, String> {
    let found = answers(answer)?.partitions.pop();
    match found {
        Some((_, answer, batches)) if answer.error == ErrorCode::None => Ok(batches),
        Some((_, answer, _)) => Err(answer.error.to_string()),
        None => Err("its answer to Fetch is empty".to_owned()),
    }
}

/// Where the log of a leader begins and ends.
///
/// # Errors
/// A sentence.
pub(super) async fn bounds(
    leader: &Connector,
    replica: FetchingReplica,
    topic: &str,
    index: i32,
    epoch: LeaderEpoch,
) -> Result<(Offset, Offset), String> {
    let ask = async |timestamp| {
        let partition = message!(ListOffsetsPartition {
            partition_index: index,
            current_leader_epoch: epoch.0,
            timestamp: timestamp,
        });
        let request = message!(ListOffsetsRequest {
            replica_id: replica.id.0,
            topics: vec![message!(ListOffsetsTopic {
                name: topic.into(),
                partitions: vec![partition],
            })],
        });
        let answer = leader.send(request).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let topics = answer.topics.first();
        let partition = topics.and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or("its answer to ListOffsets is empty")?;
        match ErrorCode::from_code(partition.error_code) {
            Some(ErrorCode::None) => Ok(Offset(partition.offset)),
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError).to_string()),
        }
    };
    // The same request may not name a partition twice.
    Ok((ask(EARLIEST).await?, ask(LATEST).await?))
}
