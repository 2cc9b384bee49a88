//! DeleteShareGroupOffsets: deletes the delivery state that an empty share group has for topics.

use super::{check_group, send, with_message};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::group::share::messages::{ShareReply, ShareRequest};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{ErrorCode, TopicId};
use milena_wire::protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as ResponseTopic;
use milena_wire::protocol::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, StrBytes, wire_uuid,
};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DeleteShareGroupOffsetsRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteShareGroupOffsetsResponse {
    match delete(gateway, request, context).await {
        Ok(responses) => message!(DeleteShareGroupOffsetsResponse {
            error_message: None,
            responses: responses,
        }),
        Err(error) => message!(DeleteShareGroupOffsetsResponse {
            error_code: error.code.code(),
            error_message: error.message,
        }),
    }
}

async fn delete(
    gateway: &Gateway,
    request: DeleteShareGroupOffsetsRequest,
    context: &RequestContext,
) -> Result<Vec<ResponseTopic>, ApiError> {
    check_group(gateway, context, Operation::Delete, &request.group_id)?;
    let image = gateway.image.load_full();
    let resolve = |name: &StrBytes| {
        if !authorize(context, Operation::Read, Resource::Topic(name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        image
            .topic(name)
            .map(|topic| topic.id)
            .ok_or(ErrorCode::UnknownTopicOrPartition)
    };
    let topics: Vec<(Result<TopicId, ErrorCode>, StrBytes)> = request
        .topics
        .into_iter()
        .map(|topic| (resolve(&topic.topic_name), topic.topic_name))
        .collect();
    let ids = topics.iter().filter_map(|(id, _)| id.ok()).collect_tree();
    let deleted = send(
        gateway,
        &request.group_id,
        ShareRequest::DeleteOffsets(ids),
        |reply| match reply {
            ShareReply::DeleteOffsets(deleted) => Some(deleted),
            _ => None,
        },
    )
    .await?;
    let responses = topics.into_iter().map(|(id, name)| {
        let (id, error) = match id {
            Ok(id) if deleted.contains(&id) => (id, ApiError::NONE),
            Ok(_) => {
                let message = "There is no offset information to delete.";
                (
                    TopicId::ZERO,
                    ApiError::new(ErrorCode::UnknownTopicOrPartition, message),
                )
            }
            Err(code) => (TopicId::ZERO, with_message(code)),
        };
        message!(ResponseTopic {
            topic_name: name,
            topic_id: wire_uuid(id),
            error_code: error.code.code(),
            error_message: error.message,
        })
    });
    Ok(responses.collect())
}
