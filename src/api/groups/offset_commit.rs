//! OffsetCommit: stores a group's offsets (`KafkaApis.handleOffsetCommitRequest`).
//!
//! Version 5 drops the retention time, 6 adds leader epochs, 7 static members, 9 the consumer
//! protocol and 10 topic ids. Unknown partitions are rejected here and do not reach the
//! coordinator.

use std::sync::Arc;

use super::common::{failure, owned, owned_option};
use crate::errors::{group_code, group_result_code};
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{
    CommitOffset, CommitOffsets, GroupError, Identity, Reply, Request,
};
use milena_metadata::{Image, TopicImage};
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, TopicId};
use milena_wire::protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use milena_wire::protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use milena_wire::protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, model_uuid};

/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 10;
/// The versions with a retention time of their own.
const WITH_RETENTION: std::ops::RangeInclusive<i16> = 2..=4;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: OffsetCommitRequest,
    version: i16,
    context: &RequestContext,
) -> OffsetCommitResponse {
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return build_response(&request, |_| ErrorCode::GroupAuthorizationFailed);
    }
    let image = gateway.image.load_full();
    // The validation error of each partition, in request order.
    let mut refused: Vec<Option<ErrorCode>> = Vec::new();
    let mut offsets = Vec::new();
    for topic in &request.topics {
        let id = (version >= FIRST_WITH_TOPIC_IDS).then(|| model_uuid(topic.topic_id));
        let found = find_topic(&image, &topic.name, id, context);
        for partition in &topic.partitions {
            let known = found.and_then(|topic| {
                let exists = topic.partition(partition.partition_index).is_some();
                exists
                    .then_some(topic)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            if let Ok(topic) = known {
                offsets.push(commit_offset(topic, partition));
            }
            refused.push(known.err());
        }
    }
    let results = if offsets.is_empty() {
        Vec::new()
    } else {
        commit_to_group(gateway, &request, version, offsets).await
    };
    let mut results = results.into_iter();
    let mut codes = refused
        .into_iter()
        .map(|refused| refused.or_else(|| results.next()).unwrap_or_default());
    build_response(&request, |_| codes.next().unwrap_or_default())
}

/// Looks up a topic by `id` if given, otherwise by name, and checks Read permission.
pub(crate) fn find_topic<'a>(
    image: &'a Image,
    name: &str,
    id: Option<TopicId>,
    context: &RequestContext,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    let found = match id {
        Some(id) => Some(image.topic_by_id(&id).ok_or(ErrorCode::UnknownTopicId)?),
        None => image.topic(name),
    };
    let name = found.map_or(name, |topic| &*topic.name);
    if !authorize(context, Operation::Read, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    found.ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn commit_offset(topic: &TopicImage, partition: &OffsetCommitRequestPartition) -> CommitOffset {
    CommitOffset {
        topic: Arc::clone(&topic.name),
        topic_id: topic.id,
        partition: partition.partition_index,
        offset: Offset(partition.committed_offset),
        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
        metadata: owned_option(partition.committed_metadata.as_ref()).unwrap_or_default(),
    }
}

/// Sends the commit to the group. Returns one error code per offset.
async fn commit_to_group(
    gateway: &Gateway,
    request: &OffsetCommitRequest,
    version: i16,
    offsets: Vec<CommitOffset>,
) -> Vec<ErrorCode> {
    let count = offsets.len();
    let own_retention = WITH_RETENTION.contains(&version) && request.retention_time_ms >= 0;
    let commit = Request::CommitOffsets(CommitOffsets {
        identity: Identity {
            member_id: owned(&request.member_id),
            instance_id: owned_option(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
        },
        retention_ms: own_retention.then_some(request.retention_time_ms),
        version,
        transaction: None,
        transactional_id: None,
        offsets,
    });
    let results = match gateway.groups.send(&request.group_id, commit).await {
        Reply::CommitOffsets(results) => results,
        other => Err(failure(other)),
    };
    match results {
        Ok(results) => results.iter().map(group_result_code).collect(),
        // The general mapping, UNKNOWN_SERVER_ERROR, would be useless to the client.
        Err(GroupError::TooLarge) => vec![ErrorCode::InvalidCommitOffsetSize; count],
        Err(error) => vec![group_code(&error); count],
    }
}

/// Builds the response. `code` is called once per partition, in request order.
fn build_response(
    request: &OffsetCommitRequest,
    mut code: impl FnMut(&OffsetCommitRequestPartition) -> ErrorCode,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            message!(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code(partition).code(),
            })
        });
        message!(OffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name.clone(),
            topic_id: topic.topic_id,
        })
    });
    message!(OffsetCommitResponse {
        topics: topics.collect()
    })
}
