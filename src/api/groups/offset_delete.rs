//! OffsetDelete: deletes committed offsets (KIP-496, `KafkaApis.handleOffsetDeleteRequest`).

use std::sync::Arc;

use super::common::failure;
use crate::errors::{group_code, group_result_code};
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_metadata::{Image, TopicImage};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use milena_wire::protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use milena_wire::protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: OffsetDeleteRequest,
    _version: i16,
    context: &RequestContext,
) -> OffsetDeleteResponse {
    if !authorize(
        context,
        Operation::Delete,
        Resource::Group(&request.group_id),
    ) {
        return refused(ErrorCode::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return refused(ErrorCode::InvalidGroupId);
    }
    let image = gateway.image.load_full();
    let mut errors: Vec<Option<ErrorCode>> = Vec::new();
    let mut wanted: Vec<(Arc<str>, Vec<i32>)> = Vec::new();
    for topic in &request.topics {
        let found = find(&image, topic, context);
        let mut known = Vec::new();
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let exists = found.and_then(|topic| {
                topic
                    .partition(index)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            if exists.is_ok() {
                known.push(index);
            }
            errors.push(exists.err());
        }
        if let (Ok(topic), false) = (found, known.is_empty()) {
            wanted.push((Arc::clone(&topic.name), known));
        }
    }
    match delete_from_group(gateway, &request, wanted).await {
        Ok(results) => build_response(&request, errors, &results),
        Err(error) => refused(group_code(&error)),
    }
}

fn find<'a>(
    image: &'a Image,
    topic: &OffsetDeleteRequestTopic,
    context: &RequestContext,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if !authorize(context, Operation::Read, Resource::Topic(&topic.name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    image
        .topic(&topic.name)
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Sends the deletion to the group, even if it is empty, to detect a missing group.
async fn delete_from_group(
    gateway: &Gateway,
    request: &OffsetDeleteRequest,
    wanted: Vec<(Arc<str>, Vec<i32>)>,
) -> Result<Vec<Result<(), GroupError>>, GroupError> {
    let delete = Request::DeleteOffsets(wanted);
    match gateway.groups.send(&request.group_id, delete).await {
        Reply::DeleteOffsets(results) => results,
        other => Err(failure(other)),
    }
}

fn build_response(
    request: &OffsetDeleteRequest,
    errors: Vec<Option<ErrorCode>>,
    results: &[Result<(), GroupError>],
) -> OffsetDeleteResponse {
    let mut errors = errors.into_iter();
    let mut results = results.iter().map(group_result_code);
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let code = errors
                .next()
                .flatten()
                .or_else(|| results.next())
                .unwrap_or_default();
            message!(OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.code(),
            })
        });
        message!(OffsetDeleteResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        })
    });
    message!(OffsetDeleteResponse {
        topics: topics.collect()
    })
}

fn refused(code: ErrorCode) -> OffsetDeleteResponse {
    message!(OffsetDeleteResponse {
        error_code: code.code()
    })
}
