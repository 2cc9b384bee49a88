//! Looks up the earliest offset, the latest offset or the offset for a timestamp with ListOffsets.
//!
//! Used by the consumer to reset positions and for its offset queries. Each partition is requested
//! from its leader, and retried after a leader change until the deadline.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{Cluster, Topics};
use crate::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};
use milena_wire::protocol::messages::ListOffsetsRequest;
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};

/// Selects the offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last readable record.
    Latest,
    /// The first offset whose timestamp is at or after the given one.
    At(Timestamp),
}

impl OffsetSpec {
    /// Returns the value of the request's timestamp field.
    pub(crate) fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Earliest => -2,
            OffsetSpec::Latest => -1,
            OffsetSpec::At(Timestamp(at)) => at.max(0),
        }
    }
}

/// The result of a successful lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FoundOffset {
    pub(crate) offset: Offset,
    /// The record's timestamp, or [`Timestamp::NONE`] for the earliest and latest offsets.
    pub(crate) timestamp: Timestamp,
    /// The record's leader epoch, or [`LeaderEpoch::NONE`] if unknown.
    pub(crate) leader_epoch: LeaderEpoch,
}

/// Lookup results by partition. `None` means that no record is at or after the timestamp.
pub(crate) type FoundOffsets = BTreeMap<TopicPartition, Option<FoundOffset>>;

/// The lookups for one leader, each with the partition's current leader epoch.
type Lookups = Vec<(TopicPartition, LeaderEpoch, OffsetSpec)>;
/// One leader's result for each partition.
type LookupResults = Vec<(TopicPartition, Result<Option<FoundOffset>, ClientError>)>;

/// Looks up an offset in each partition. With `committed_only`, the latest offset is the last
/// stable offset.
///
/// # Errors
/// Fails if a partition returns a non-retriable error or its leader does not respond before the
/// deadline.
pub(crate) async fn list_offsets(
    cluster: &Cluster,
    lookups: Vec<(TopicPartition, OffsetSpec)>,
    committed_only: bool,
    deadline: Instant,
) -> Result<FoundOffsets, ClientError> {
    let mut found = BTreeMap::new();
    let mut missing: BTreeMap<_, _> = lookups.into_iter().collect_tree();
    let mut retry = cluster.retry(deadline);
    while !missing.is_empty() {
        refresh_leaders(cluster, missing.keys(), deadline).await?;
        let mut leaders: BTreeMap<BrokerId, Lookups> = BTreeMap::new();
        for (partition, spec) in &missing {
            let (leader, epoch) = cluster
                .leader(&partition.topic, partition.partition, deadline)
                .await?;
            let lookups = leaders.entry(leader).or_default();
            lookups.push((partition.clone(), epoch, *spec));
        }
        let timeout = retry.remaining().min(cluster.settings().request_timeout);
        let results: Vec<_> = leaders
            .into_iter()
            .map(|(leader, lookups)| {
                let cluster = cluster.clone();
                milena_net::spawn(async move {
                    let request = request(&lookups, committed_only);
                    let response = cluster.send(leader, timeout, |_| request).await;
                    results(lookups, response.map_err(ClientError::from))
                })
            })
            .collect();
        let mut last_error = None;
        for response in results {
            for (partition, offset) in response.await.map_err(|_| ClientError::Closed)? {
                match offset {
                    Ok(offset) => {
                        missing.remove(&partition);
                        found.insert(partition, offset);
                    }
                    // ListOffsets is read-only, so an unknown outcome can be retried too.
                    Err(error) if error.is_retriable() || is_undecided(&error) => {
                        let TopicPartition { topic, partition } = &partition;
                        cluster.update_view(|view| view.forget_leader(topic, *partition));
                        last_error = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if let Some(error) = last_error
            && !retry.wait().await
        {
            return Err(error);
        }
    }
    Ok(found)
}

/// Refreshes, in one request, the metadata of all topics that have a partition with an unknown
/// leader.
async fn refresh_leaders(
    cluster: &Cluster,
    partitions: impl Iterator<Item = &TopicPartition>,
    deadline: Instant,
) -> Result<(), ClientError> {
    let mut names: Vec<String> = {
        let view = cluster.view();
        partitions
            .filter(|key| view.leader(&key.topic, key.partition).is_none())
            .map(|key| key.topic.to_string())
            .collect()
    };
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }
    cluster
        .update_metadata(
            Topics::Named {
                names,
                create: false,
            },
            deadline,
        )
        .await
}

fn is_undecided(error: &ClientError) -> bool {
    matches!(error, ClientError::Undecided(_))
}

fn request(lookups: &Lookups, committed_only: bool) -> ListOffsetsRequest {
    let topics = lookups
        .chunk_by(|(a, ..), (b, ..)| a.topic == b.topic)
        .filter_map(|partitions| {
            let (TopicPartition { topic, .. }, ..) = partitions.first()?;
            let partitions = partitions.iter().map(|(partition, epoch, spec)| {
                message!(ListOffsetsPartition {
                    partition_index: partition.partition,
                    current_leader_epoch: epoch.0,
                    timestamp: spec.timestamp(),
                })
            });
            Some(message!(ListOffsetsTopic {
                name: (&**topic).into(),
                partitions: partitions.collect(),
            }))
        });
    message!(ListOffsetsRequest {
        replica_id: BrokerId::NONE.0,
        isolation_level: i8::from(committed_only),
        topics: topics.collect(),
    })
}

fn results(
    lookups: Lookups,
    response: Result<<ListOffsetsRequest as super::RequestResponsePair>::Response, ClientError>,
) -> LookupResults {
    let response = match response {
        Ok(response) => response,
        Err(error) => {
            let partitions = lookups.into_iter().map(|(partition, ..)| partition);
            return partitions
                .map(|partition| (partition, Err(error.clone())))
                .collect();
        }
    };
    let by_partition: BTreeMap<_, _> = response
        .topics
        .iter()
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|found| ((&*topic.name, found.partition_index), found))
        })
        .collect_tree();
    let offset = |partition: &TopicPartition| {
        let found = by_partition.get(&(&*partition.topic, partition.partition));
        let found = found.ok_or_else(|| ClientError::Refused {
            code: ErrorCode::UnknownServerError,
            message: Some(format!("the ListOffsets response omits {partition}")),
        })?;
        ClientError::check_response(found.error_code, None)?;
        Ok((found.offset >= 0).then_some(FoundOffset {
            offset: Offset(found.offset),
            timestamp: Timestamp(found.timestamp),
            leader_epoch: LeaderEpoch(found.leader_epoch),
        }))
    };
    lookups
        .into_iter()
        .map(|(partition, ..)| partition)
        .map(|partition| {
            let offset = offset(&partition);
            (partition, offset)
        })
        .collect()
}
