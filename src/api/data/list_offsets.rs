//! ListOffsets: returns the earliest or latest offset, or the offset for a timestamp.
//!
//! Follows Kafka's `KafkaApis.handleListOffsetRequest` and `UnifiedLog.fetchOffsetByTimestamp`.
//! Version 2 adds the isolation level, 4 leader epochs, 7 max timestamp (-3), 8 earliest local
//! (-4), 9 latest tiered (-5), and 11 earliest pending upload (-6). Lookups that read files run on
//! the disk threads. Lookups in tiered partitions run concurrently, because they wait for the store.

use std::collections::HashSet;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::partition_queries::{find_named, partition_views, target};
use super::tiered_lookups::ColdRange;
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext};
use milena_actors::partition::messages::{PartitionKey, View};
use milena_storage::{LogReader, StorageError, TimestampedOffset};
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, RemoteLog, Timestamp};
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

/// The number of lookups in tiered partitions that one request runs at a time. Each also searches
/// the local log, on the threads that flush it.
const TIERED_LOOKUPS_MAX: usize = 32;

/// The request parameters that apply to all partitions.
#[derive(Clone, Copy)]
struct Options {
    version: i16,
    replica: bool,
    committed_only: bool,
    started: Instant,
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
        started: Instant::now(),
    };
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let views = partition_views(
        gateway,
        &queries,
        request.replica_id == DEBUGGING_REPLICA_ID,
    )
    .await;
    let lookups = queries.iter().zip(views).zip(partitions);
    let lookups = lookups.map(|(((target, _), view), partition)| {
        Ok(Lookup {
            gateway,
            key: (*target)?,
            view: view?,
            timestamp: partition.timestamp,
            options,
        })
    });
    let mut places = find_all(lookups).await.into_iter();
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

/// Runs the lookups and returns their results in order.
async fn find_all(
    lookups: impl Iterator<Item = Result<Lookup<'_>, ErrorCode>>,
) -> Vec<Result<Option<Place>, ErrorCode>> {
    let mut places = Vec::new();
    let mut tiered = Vec::new();
    for (at, lookup) in lookups.enumerate() {
        places.push(match lookup {
            Ok(lookup) if lookup.view.remote.is_some() => {
                tiered.push(async move { (at, lookup.find().await) });
                Ok(None)
            }
            Ok(lookup) => lookup.find().await,
            Err(error) => Err(error),
        });
    }
    let mut results = stream::iter(tiered).buffer_unordered(TIERED_LOOKUPS_MAX);
    while let Some((at, place)) = results.next().await {
        places[at] = place;
    }
    places
}

/// The lookup in one partition.
struct Lookup<'a> {
    gateway: &'a Gateway,
    key: PartitionKey,
    view: View,
    timestamp: i64,
    options: Options,
}

impl Lookup<'_> {
    /// Looks up the offset for the timestamp. Returns `None` if no record matches.
    async fn find(&self) -> Result<Option<Place>, ErrorCode> {
        let Lookup { view, options, .. } = self;
        let at = |offset: Offset| {
            let epoch = view
                .log
                .epoch_for(offset)
                .unwrap_or_else(|| view.epoch_of_next(offset));
            (Timestamp::NONE, offset, epoch)
        };
        let bound = match (options.replica, options.committed_only) {
            (true, _) => view.log.log_end_offset(),
            (false, true) => view.last_stable_offset,
            (false, false) => view.high_watermark,
        };
        let has_stale_high_watermark = view.has_stale_high_watermark && !options.replica;
        let visible = |found: Option<TimestampedOffset>| match found {
            Some(it) if it.offset < bound => Ok(Some((it.timestamp, it.offset, it.leader_epoch))),
            // A matching record may exist above a new leader's stale high watermark.
            _ if has_stale_high_watermark => Err(not_settled(options.version)),
            _ => Ok(None),
        };
        let local_start = view.local_start_offset.max(view.log_start_offset);
        match (self.timestamp, options.version) {
            (LATEST, _) if has_stale_high_watermark => Err(not_settled(options.version)),
            (LATEST, _) => Ok(Some((Timestamp::NONE, bound, view.epoch_of_next(bound)))),
            (EARLIEST, _) if view.log_start_offset < local_start => {
                let epoch = self.cold_epoch(view.log_start_offset).await;
                let epoch = epoch.unwrap_or(LeaderEpoch::NONE);
                Ok(Some((Timestamp::NONE, view.log_start_offset, epoch)))
            }
            (EARLIEST, _) | (EARLIEST_LOCAL, 8..) => Ok(Some(at(local_start))),
            (LATEST_TIERED, 9..) => Ok(view.remote.filter(RemoteLog::has_records).map(|remote| {
                let epoch = remote.last_epoch.unwrap_or(LeaderEpoch::NONE);
                (Timestamp::NONE, Offset(remote.end.0 - 1), epoch)
            })),
            (EARLIEST_PENDING_UPLOAD, 11..) => Ok(view
                .remote
                .map(|remote| at(remote.resume_offset().max(local_start)))),
            (MAX_TIMESTAMP, 7..) | (0.., _) if view.may_lack_segments() => {
                Err(not_settled(options.version))
            }
            (MAX_TIMESTAMP, 7..) => visible(self.max_timestamp().await?),
            (..0, _) => Err(ErrorCode::UnsupportedVersion),
            (0.., _) => visible(self.first_at(Timestamp(self.timestamp)).await?),
        }
    }

    fn cold_range(&self) -> Option<ColdRange<'_>> {
        ColdRange::of(self.gateway, self.key, &self.view, self.options.started)
    }

    /// Returns the leader epoch of an offset in the tier. The epoch is optional in the response, so
    /// an unavailable store does not fail the lookup.
    async fn cold_epoch(&self, offset: Offset) -> Option<LeaderEpoch> {
        let manifest = self.cold_range()?.manifest_if_available().await?;
        manifest.leader_epochs().epoch_for(offset)
    }

    /// Returns the first record with a timestamp of at least `target`.
    async fn first_at(&self, target: Timestamp) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let local = search_locally(&self.view, move |log| log.offset_for_timestamp(target)).await?;
        match self.cold_range().filter(|cold| cold.may_reach(target)) {
            Some(cold) => Ok(cold.search(target).await?.or(local)),
            None => Ok(local),
        }
    }

    /// Returns the first record with the largest timestamp. Unlike in Kafka, that includes the tier.
    async fn max_timestamp(&self) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let local = search_locally(&self.view, LogReader::max_timestamp).await?;
        let to_match = local.map_or(Timestamp(0), |local| local.timestamp);
        let Some(cold) = self.cold_range().filter(|cold| cold.may_reach(to_match)) else {
            return Ok(local);
        };
        let largest = cold.manifest().await?.max_timestamp();
        if largest < to_match {
            return Ok(local);
        }
        Ok(cold.search(largest).await?.or(local))
    }
}

/// The error while a new leader has not established its high watermark (KIP-207), or checked its log.
fn not_settled(version: i16) -> ErrorCode {
    match version {
        ..5 => ErrorCode::LeaderNotAvailable,
        _ => ErrorCode::OffsetNotAvailable,
    }
}

/// Runs a search of the local log on a disk thread.
async fn search_locally(
    view: &View,
    search: impl FnOnce(&LogReader) -> Result<Option<TimestampedOffset>, StorageError> + Send + 'static,
) -> Result<Option<TimestampedOffset>, ErrorCode> {
    let log = view.log.clone();
    match view
        .threads
        .for_client_reads()
        .run(move || search(&log))
        .await
    {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => {
            log::error!("ListOffsets cannot search the log: {error}");
            Err(errors::read_storage_code(&error))
        }
        Err(_) => Err(ErrorCode::KafkaStorageError),
    }
}
