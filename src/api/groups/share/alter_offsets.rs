//! AlterShareGroupOffsets: sets the start offsets of an empty share group, and discards the state of
//! the records in flight. It creates the group if that does not exist.

use std::collections::BTreeMap;

use super::{check_group, send, with_message};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::group::share::messages::{ShareReply, ShareRequest, StartOffset};
use milena_metadata::TopicImage;
use milena_wire::message;
use milena_wire::model::{ErrorCode, Offset, TopicId};
use milena_wire::protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition as RequestPartition;
use milena_wire::protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as ResponsePartition,
    AlterShareGroupOffsetsResponseTopic as ResponseTopic,
};
use milena_wire::protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, wire_uuid,
};

/// The start offset that lets the partition's leader apply `share.auto.offset.reset` again.
const UNINITIALIZED: i64 = -1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AlterShareGroupOffsetsRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterShareGroupOffsetsResponse {
    match alter(gateway, request, context).await {
        Ok(responses) => message!(AlterShareGroupOffsetsResponse {
            error_message: None,
            responses: responses,
        }),
        Err(error) => message!(AlterShareGroupOffsetsResponse {
            error_code: error.code.code(),
            error_message: error.message,
        }),
    }
}

async fn alter(
    gateway: &Gateway,
    request: AlterShareGroupOffsetsRequest,
    context: &RequestContext,
) -> Result<Vec<ResponseTopic>, ApiError> {
    check_group(gateway, context, Operation::Read, &request.group_id)?;
    let image = gateway.image.load_full();
    // If a partition is repeated, its last offset wins.
    let mut offsets = BTreeMap::new();
    let mut responses = Vec::with_capacity(request.topics.len());
    for requested in request.topics {
        let name = requested.topic_name;
        let topic = if authorize(context, Operation::Read, Resource::Topic(&name)) {
            image.topic(&name).ok_or(ErrorCode::UnknownTopicOrPartition)
        } else {
            Err(ErrorCode::TopicAuthorizationFailed)
        };
        let partitions = requested.partitions.iter().map(|partition| {
            let checked = topic
                .map_err(with_message)
                .and_then(|topic| validate(topic, partition));
            let error = match checked {
                Ok(start) => {
                    offsets.insert((start.topic, start.partition), start);
                    ApiError::NONE
                }
                Err(error) => error,
            };
            message!(ResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.code.code(),
                error_message: error.message,
            })
        });
        let partitions = partitions.collect();
        responses.push(message!(ResponseTopic {
            topic_id: wire_uuid(topic.map_or(TopicId::ZERO, |topic| topic.id)),
            topic_name: name,
            partitions: partitions,
        }));
    }
    let alter = ShareRequest::AlterOffsets(offsets.into_values().collect());
    let expected = |reply| (reply == ShareReply::AlterOffsets).then_some(responses);
    send(gateway, &request.group_id, alter, expected).await
}

fn validate(topic: &TopicImage, requested: &RequestPartition) -> Result<StartOffset, ApiError> {
    if topic.partition(requested.partition_index).is_none() {
        return Err(with_message(ErrorCode::UnknownTopicOrPartition));
    }
    let offset = match requested.start_offset {
        ..UNINITIALIZED => return Err(ApiError::invalid_request("The start offset is negative.")),
        UNINITIALIZED => None,
        offset => Some(Offset(offset)),
    };
    Ok(StartOffset {
        topic: topic.id,
        partition: requested.partition_index,
        offset,
    })
}
