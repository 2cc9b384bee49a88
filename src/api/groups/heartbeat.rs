//! Heartbeat: renews the session of a classic group member (`GroupCoordinatorService.heartbeat`).

use super::common::{failure, owned, owned_option};
use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{GroupError, Identity, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: HeartbeatRequest,
    _version: i16,
    context: &RequestContext,
) -> HeartbeatResponse {
    let code = if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        ErrorCode::GroupAuthorizationFailed
    } else if request.group_id.is_empty() {
        ErrorCode::InvalidGroupId
    } else {
        send_heartbeat(gateway, &request).await
    };
    message!(HeartbeatResponse {
        error_code: code.code()
    })
}

async fn send_heartbeat(gateway: &Gateway, request: &HeartbeatRequest) -> ErrorCode {
    let identity = Identity {
        member_id: owned(&request.member_id),
        instance_id: owned_option(request.group_instance_id.as_ref()),
        generation: request.generation_id,
    };
    let heartbeat = Request::Heartbeat(identity);
    match gateway.groups.send(&request.group_id, heartbeat).await {
        Reply::Heartbeat(Ok(())) => ErrorCode::None,
        Reply::Heartbeat(Err(error)) => group_code(&error),
        other => match failure(other) {
            // Sessions do not expire while the coordinator is loading.
            GroupError::LoadInProgress => ErrorCode::None,
            error => group_code(&error),
        },
    }
}
