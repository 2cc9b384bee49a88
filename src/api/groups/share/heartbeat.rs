//! ShareGroupHeartbeat: the membership request of share groups.
//!
//! Validation that needs no group state happens here
//! (`GroupCoordinatorService.throwIfShareGroupHeartbeatRequestIsInvalid`).

use super::{check_access, send};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::groups::common::{client, owned, owned_option};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::group::share::messages::{ShareHeartbeat, ShareReply, ShareRequest};
use milena_coordination::messages::ConsumerHeartbeatReply;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::share_group_heartbeat_response::{
    Assignment, TopicPartitions,
};
use milena_wire::protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, StrBytes, wire_uuid,
};

/// The length of the longest text form of a UUID.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// The member epochs with which a member joins and leaves.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ShareGroupHeartbeatRequest,
    _version: i16,
    context: &RequestContext,
) -> ShareGroupHeartbeatResponse {
    match heartbeat(gateway, &request, context).await {
        Ok(reply) => build_response(reply),
        Err(error) => message!(ShareGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message,
            member_id: None,
            assignment: None,
        }),
    }
}

async fn heartbeat(
    gateway: &Gateway,
    request: &ShareGroupHeartbeatRequest,
    context: &RequestContext,
) -> Result<ConsumerHeartbeatReply, ApiError> {
    check_access(gateway, context, Operation::Read, &request.group_id)?;
    validate(request)?;
    let topics = request.subscribed_topic_names.as_ref();
    let may = |topic: &StrBytes| authorize(context, Operation::Describe, Resource::Topic(topic));
    if !topics.into_iter().flatten().all(may) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    let heartbeat = ShareRequest::Heartbeat(ShareHeartbeat {
        client: client(context),
        member_id: owned(&request.member_id),
        member_epoch: request.member_epoch,
        rack_id: owned_option(request.rack_id.as_ref()),
        subscribed_topics: topics.map(|topics| topics.iter().map(owned).collect()),
    });
    send(gateway, &request.group_id, heartbeat, |reply| match reply {
        ShareReply::Heartbeat(reply) => Some(reply),
        _ => None,
    })
    .await
}

fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::invalid_request(message));
    // Kafka treats a string of only whitespace as empty.
    let is_empty = |text: &StrBytes| text.trim().is_empty();
    if is_empty(&request.member_id) || request.member_id.chars().count() > MEMBER_ID_CHARS_MAX {
        return invalid("Invalid member id in the request.");
    }
    if is_empty(&request.group_id) {
        return invalid("GroupId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(is_empty) {
        return invalid("RackId can't be empty.");
    }
    let topics = request.subscribed_topic_names.as_ref();
    match request.member_epoch {
        JOIN if topics.is_none_or(Vec::is_empty) => {
            invalid("SubscribedTopicNames must be set in first request.")
        }
        LEAVE.. => Ok(()),
        _ => invalid("MemberEpoch is invalid."),
    }
}

fn build_response(reply: ConsumerHeartbeatReply) -> ShareGroupHeartbeatResponse {
    let assignment = reply.assignment.map(|assignment| {
        let topics = assignment.into_iter().map(|(topic, partitions)| {
            message!(TopicPartitions {
                topic_id: wire_uuid(topic),
                partitions: partitions,
            })
        });
        message!(Assignment {
            topic_partitions: topics.collect()
        })
    });
    message!(ShareGroupHeartbeatResponse {
        error_message: None,
        member_id: Some((&*reply.member_id).into()),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        assignment: assignment,
    })
}
