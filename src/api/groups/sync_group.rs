//! SyncGroup: the group leader submits the assignment, and each member receives its part
//! (`GroupCoordinatorService.syncGroup`).
//!
//! Version 3 adds static members, and version 5 requires the protocol type and name (KIP-559). The
//! response waits for the leader's request, within the group's timeouts.

use super::common::{failure, owned, owned_option};
use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{Identity, Reply, Request, Sync, Synced};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{StrBytes, SyncGroupRequest, SyncGroupResponse};

/// The first version with protocol type and name.
const FIRST_WITH_PROTOCOL: i16 = 5;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: SyncGroupRequest,
    version: i16,
    context: &RequestContext,
) -> SyncGroupResponse {
    let named = request.protocol_type.is_some() && request.protocol_name.is_some();
    if version >= FIRST_WITH_PROTOCOL && !named {
        return refused(ErrorCode::InconsistentGroupProtocol);
    }
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return refused(ErrorCode::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return refused(ErrorCode::InvalidGroupId);
    }
    let sync = Request::Sync(sync(&request));
    match gateway.groups.send(&request.group_id, sync).await {
        Reply::Sync(Ok(synced)) => assigned(synced, version),
        Reply::Sync(Err(error)) => refused(group_code(&error)),
        other => refused(group_code(&failure(other))),
    }
}

fn sync(request: &SyncGroupRequest) -> Sync {
    let assignments = request.assignments.iter().map(|assignment| {
        let bytes = bytes::Bytes::copy_from_slice(&assignment.assignment);
        (owned(&assignment.member_id), bytes)
    });
    Sync {
        identity: Identity {
            member_id: owned(&request.member_id),
            instance_id: owned_option(request.group_instance_id.as_ref()),
            generation: request.generation_id,
        },
        protocol_type: owned_option(request.protocol_type.as_ref()),
        protocol_name: owned_option(request.protocol_name.as_ref()),
        assignments: assignments.collect(),
    }
}

fn assigned(synced: Synced, version: i16) -> SyncGroupResponse {
    let shown = |text: Option<std::sync::Arc<str>>| {
        text.filter(|_| version >= FIRST_WITH_PROTOCOL)
            .as_deref()
            .map(StrBytes::from)
    };
    message!(SyncGroupResponse {
        protocol_type: shown(synced.protocol_type),
        protocol_name: shown(synced.protocol),
        assignment: synced.assignment,
    })
}

fn refused(code: ErrorCode) -> SyncGroupResponse {
    message!(SyncGroupResponse {
        error_code: code.code(),
        protocol_type: None,
        protocol_name: None,
    })
}
