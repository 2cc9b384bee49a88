//! DescribeShareGroupOffsets: the start offsets of share groups and, from version 1, their lag
//! (KIP-1226).
//!
//! The offsets come from the share coordinators, and the end offsets from the partitions' leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{check_access, send, with_message};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::groups::common::{bounded_once, owned};
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_coordination::group::share::messages::{ShareReply, ShareRequest};
use milena_coordination::lag::share_lag;
use milena_metadata::{Image, TopicImage};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::share::{SharePartitionKey, StateSummary};
use milena_wire::model::{ErrorCode, Offset, TopicId, TopicPartition};
use milena_wire::protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestGroup;
use milena_wire::protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use milena_wire::protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, StrBytes, wire_uuid,
};

/// The first version that reports the lag.
const FIRST_WITH_LAG: i16 = 1;
/// The start offset and the lag of a partition for which they are unknown.
const UNKNOWN: i64 = -1;
/// The maximum number of concurrent requests to the share coordinators.
const ROUND_PARTITIONS_MAX: usize = 2_000;

/// A topic of the response.
struct Topic<'a> {
    name: StrBytes,
    /// `Ok(None)` if the topic does not exist.
    image: Result<Option<&'a TopicImage>, ErrorCode>,
    partitions: Vec<i32>,
}

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeShareGroupOffsetsRequest,
    version: i16,
    context: &RequestContext,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    // After one timeout, the remaining groups fail at once, so that the request has a deadline.
    let mut is_available = true;
    for group in bounded_once(gateway, request.groups, |group| &group.group_id) {
        let group_id = group.group_id.clone();
        let described = if is_available {
            describe(gateway, group, version, context).await
        } else {
            Err(ErrorCode::CoordinatorNotAvailable.into())
        };
        let (topics, error) = match described {
            Ok(topics) => (topics, ApiError::NONE),
            Err(error) => (Vec::new(), error),
        };
        is_available = error.code != ErrorCode::CoordinatorNotAvailable;
        groups.push(message!(ResponseGroup {
            group_id: group_id,
            topics: topics,
            error_code: error.code.code(),
            error_message: error.message,
        }));
    }
    message!(DescribeShareGroupOffsetsResponse { groups: groups })
}

async fn describe(
    gateway: &Gateway,
    group: RequestGroup,
    version: i16,
    context: &RequestContext,
) -> Result<Vec<ResponseTopic>, ApiError> {
    check_access(gateway, context, Operation::Describe, &group.group_id)?;
    let image = gateway.image.load_full();
    let topics = match group.topics {
        Some(requested) => requested
            .into_iter()
            .map(|topic| Topic {
                image: if authorize(
                    context,
                    Operation::Describe,
                    Resource::Topic(&topic.topic_name),
                ) {
                    Ok(image.topic(&topic.topic_name).map(|topic| &**topic))
                } else {
                    Err(ErrorCode::TopicAuthorizationFailed)
                },
                name: topic.topic_name,
                partitions: topic.partitions,
            })
            .collect(),
        None => all_topics(gateway, &group.group_id, &image, context).await?,
    };
    let summaries = read_summaries(gateway, &owned(&group.group_id), &topics).await?;
    let ends = match &gateway.end_offsets {
        Some(source) if version >= FIRST_WITH_LAG => {
            let started = summaries
                .iter()
                .filter(|(_, summary)| summary.start_offset.is_some());
            source
                .find(
                    started
                        .map(|(partition, _)| partition.clone())
                        .collect_tree(),
                )
                .await
        }
        _ => BTreeMap::new(),
    };
    Ok(topics
        .into_iter()
        .map(|topic| response_topic(topic, &summaries, &ends))
        .collect())
}

/// Returns the partitions for which the group has state, without the topics that the client may not
/// describe.
async fn all_topics<'a>(
    gateway: &Gateway,
    group: &str,
    image: &'a Image,
    context: &RequestContext,
) -> Result<Vec<Topic<'a>>, ApiError> {
    let partitions = send(
        gateway,
        group,
        ShareRequest::ListPartitions,
        |reply| match reply {
            ShareReply::ListPartitions(partitions) => Some(partitions),
            _ => None,
        },
    )
    .await?;
    let topics = partitions.into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(&id)?;
        authorize_quietly(context, Operation::Describe, Resource::Topic(&topic.name)).then(|| {
            Topic {
                name: (&*topic.name).into(),
                image: Ok(Some(topic)),
                partitions,
            }
        })
    });
    Ok(topics.collect())
}

/// Reads the state of the partitions that exist. Kafka reports a failed read as a missing offset;
/// here it fails the group with a retriable error.
async fn read_summaries(
    gateway: &Gateway,
    group: &Arc<str>,
    topics: &[Topic<'_>],
) -> Result<BTreeMap<TopicPartition, StateSummary>, ApiError> {
    let mut wanted: BTreeSet<(TopicPartition, TopicId)> = BTreeSet::new();
    for topic in topics {
        if let Ok(Some(image)) = topic.image {
            let existing = topic
                .partitions
                .iter()
                .filter(|index| image.partition(**index).is_some());
            wanted.extend(existing.map(|index| {
                (
                    TopicPartition::new(Arc::clone(&image.name), *index),
                    image.id,
                )
            }));
        }
    }
    let mut summaries = BTreeMap::new();
    let mut reads = wanted.into_iter().map(|(name, topic_id)| {
        let key = SharePartitionKey {
            group: Arc::clone(group),
            topic_id,
            partition: name.partition,
        };
        (name, gateway.share_state.client.read_summary(key))
    });
    while reads.len() > 0 {
        let round: Vec<_> = reads.by_ref().take(ROUND_PARTITIONS_MAX).collect();
        for (name, reply) in round {
            match reply.await {
                Ok(summary) => {
                    summaries.insert(name, summary);
                }
                // The topic has just been deleted.
                Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => {}
                Err(error) => {
                    return Err(ApiError::new(
                        ErrorCode::CoordinatorNotAvailable,
                        error.to_string(),
                    ));
                }
            }
        }
    }
    Ok(summaries)
}

fn response_topic(
    topic: Topic<'_>,
    summaries: &BTreeMap<TopicPartition, StateSummary>,
    ends: &BTreeMap<TopicPartition, Offset>,
) -> ResponseTopic {
    let image = topic.image.ok().flatten();
    let error = topic.image.map_or_else(with_message, |_| ApiError::NONE);
    let partitions = topic.partitions.iter().map(|index| {
        let name = image.map(|image| TopicPartition::new(Arc::clone(&image.name), *index));
        let summary = name.as_ref().and_then(|name| summaries.get(name));
        let end = name.as_ref().and_then(|name| ends.get(name));
        let lag = summary
            .zip(end)
            .and_then(|(summary, end)| share_lag(summary, *end));
        message!(ResponsePartition {
            partition_index: *index,
            start_offset: summary
                .and_then(|summary| summary.start_offset)
                .map_or(UNKNOWN, |offset| offset.0),
            leader_epoch: summary.map_or(0, |summary| summary.leader_epoch.0.max(0)),
            lag: lag.unwrap_or(UNKNOWN),
            error_code: error.code.code(),
            error_message: error.message.clone(),
        })
    });
    message!(ResponseTopic {
        topic_name: topic.name,
        topic_id: wire_uuid(image.map_or(TopicId::ZERO, |image| image.id)),
        partitions: partitions.collect(),
    })
}
