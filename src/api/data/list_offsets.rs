//! ListOffsets: returns the earliest or latest offset, or the offset for a timestamp.
//!
//! Follows Kafka's `KafkaApis.handleListOffsetRequest` and `UnifiedLog.fetchOffsetByTimestamp`.
//! Version 2 adds the isolation level, 4 leader epochs, 7 max timestamp (-3), 8 earliest local
//! (-4), 9 latest tiered (-5), and 11 earliest pending upload (-6). Lookups that read files run on
//! the disk threads.

use std::collections::HashSet;

use super::partition_queries::{find_named, partition_views, target};
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext};
use milena_actors::partition::messages::View;
use milena_storage::{StorageError, TimestampedOffset};
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, Timestamp};
use milena_wire::protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use milena_wire::protocol::messages::{ListOffsetsRequest, ListOffsetsResponse, StrBytes};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica id of consumers. Every other id reads up to the log end offset.
const CONSUMER_REPLICA_ID: i32 = -1;
/// The replica id of tools that compare replicas. Followers respond to it too.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// The request parameters that apply to all partitions.
#[derive(Clone, Copy)]
struct Options {
    version: i16,
    replica: bool,
    committed_only: bool,
}

/// An offset with its timestamp and leader epoch.
type Place = (Timestamp, Offset, LeaderEpoch);

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ListOffsetsRequest,
    version: i16,
    context: &RequestContext,
) -> ListOffsetsResponse {
    let image = gateway.image.load_full();
    let repeated = repeated_partitions(&request);
    let mut queries = Vec::new();
    for topic in &request.topics {
        let found = find_named(&image, context, Operation::Describe, &topic.name);
        for partition in &topic.partitions {
            let place = (topic.name.clone(), partition.partition_index);
            let target = if repeated.contains(&place) {
                Err(ErrorCode::InvalidRequest)
            } else {
                target(found, partition.partition_index)
            };
            queries.push((target, LeaderEpoch(partition.current_leader_epoch)));
        }
    }
    let options = Options {
        version,
        replica: request.replica_id != CONSUMER_REPLICA_ID,
        committed_only: request.isolation_level == 1,
    };
    let mut places = Vec::with_capacity(queries.len());
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let views = partition_views(
        gateway,
        &queries,
        request.replica_id == DEBUGGING_REPLICA_ID,
    )
    .await;
    for (view, partition) in views.into_iter().zip(partitions) {
        places.push(match view {
            Ok(view) => find(view, partition.timestamp, options).await,
            Err(error) => Err(error),
        });
    }
    let mut places = places.into_iter();
    let mut reported = HashSet::new();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(places.by_ref())
            // As in Kafka, a duplicate partition gets a single error.
            .filter(|(partition, _)| {
                let place = (topic.name.clone(), partition.partition_index);
                !repeated.contains(&place) || reported.insert(place)
            })
            .map(|(partition, place)| {
                partition_response(partition.partition_index, place, version)
            });
        message!(ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        })
    });
    message!(ListOffsetsResponse {
        topics: topics.collect()
    })
}

/// Partitions that the request names more than once.
fn repeated_partitions(request: &ListOffsetsRequest) -> HashSet<(StrBytes, i32)> {
    let named: Vec<_> = request
        .topics
        .iter()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| (topic.name.clone(), partition.partition_index))
        })
        .collect();
    crate::handler::repeated(named.iter())
}

fn partition_response(
    index: i32,
    place: Result<Option<Place>, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let nowhere = (Timestamp::NONE, Offset::NONE, LeaderEpoch::NONE);
    let (error, (timestamp, offset, epoch)) = match place {
        Ok(place) => (ErrorCode::None, place.unwrap_or(nowhere)),
        Err(error) => (error, nowhere),
    };
    let mut response = message!(ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: error.code(),
        timestamp: timestamp.0,
        offset: offset.0,
    });
    if version >= 4 {
        response.leader_epoch = epoch.0;
    }
    response
}

/// Looks up the offset for a timestamp. Returns `None` if no record matches.
async fn find(view: View, timestamp: i64, options: Options) -> Result<Option<Place>, ErrorCode> {
    let log = &view.log;
    let at = |offset: Offset| {
        let epoch = log.epoch_for(offset).unwrap_or(view.leader_epoch);
        Ok(Some((Timestamp::NONE, offset, epoch)))
    };
    let bound = match (options.replica, options.committed_only) {
        (true, _) => log.log_end_offset(),
        (false, true) => view.last_stable_offset,
        (false, false) => view.high_watermark,
    };
    let has_stale_high_watermark = view.has_stale_high_watermark && !options.replica;
    // A matching record may exist above a new leader's stale high watermark.
    let found_or_settling = |found: Option<Place>| match found {
        None if has_stale_high_watermark => Err(not_settled(options.version)),
        found => Ok(found),
    };
    match (timestamp, options.version) {
        (LATEST, _) if has_stale_high_watermark => Err(not_settled(options.version)),
        (LATEST, _) => Ok(Some((Timestamp::NONE, bound, view.leader_epoch))),
        (EARLIEST, _) | (EARLIEST_LOCAL, 8..) => at(log.log_start_offset()),
        // Without tiered storage, no segment is uploaded or pending upload.
        (LATEST_TIERED, 9..) | (EARLIEST_PENDING_UPLOAD, 11..) => Ok(None),
        (MAX_TIMESTAMP, 7..) => {
            let found = by_reading(view, bound, |view| view.log.max_timestamp()).await?;
            found_or_settling(found)
        }
        (..0, _) => Err(ErrorCode::UnsupportedVersion),
        (0.., _) => {
            let timestamp = Timestamp(timestamp);
            let search = move |view: &View| view.log.offset_for_timestamp(timestamp);
            found_or_settling(by_reading(view, bound, search).await?)
        }
    }
}

/// The error while a new leader has not established its high watermark (KIP-207).
fn not_settled(version: i16) -> ErrorCode {
    match version {
        ..5 => ErrorCode::LeaderNotAvailable,
        _ => ErrorCode::OffsetNotAvailable,
    }
}

/// Runs a search on a disk thread. A result at or above `bound` is not visible and is discarded.
async fn by_reading(
    view: View,
    bound: Offset,
    search: impl FnOnce(&View) -> Result<Option<TimestampedOffset>, StorageError> + Send + 'static,
) -> Result<Option<Place>, ErrorCode> {
    let threads = view.threads.clone();
    let found = threads.run(move || search(&view)).await;
    match found {
        Ok(Ok(found)) => Ok(found
            .filter(|found| found.offset < bound)
            .map(|found| (found.timestamp, found.offset, found.leader_epoch))),
        Ok(Err(error)) => {
            log::error!("ListOffsets cannot search the log: {error}");
            Err(errors::read_storage_code(&error))
        }
        Err(_) => Err(ErrorCode::KafkaStorageError),
    }
}
