//! LeaveGroup: removes members at their own or an administrator's request
//! (`GroupCoordinatorService.leaveGroup`).
//!
//! Up to version 2 a request has one member, whose error is the top-level error. From version 3 on
//! it has a batch of members, static ones identified by instance id, each with its own error.

use super::common::{failure, owned, owned_option};
use crate::errors::{group_code, group_result_code};
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{GroupError, LeavingMember, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::leave_group_request::MemberIdentity;
use milena_wire::protocol::messages::leave_group_response::MemberResponse;
use milena_wire::protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

/// The first version with a batch of members.
const FIRST_WITH_MEMBERS: i16 = 3;

pub(crate) async fn handle(
    gateway: &Gateway,
    mut request: LeaveGroupRequest,
    version: i16,
    context: &RequestContext,
) -> LeaveGroupResponse {
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return refused(ErrorCode::GroupAuthorizationFailed);
    }
    if request.group_id.is_empty() {
        return refused(ErrorCode::InvalidGroupId);
    }
    if version < FIRST_WITH_MEMBERS {
        request.members = vec![message!(MemberIdentity {
            member_id: request.member_id.clone(),
            group_instance_id: None,
        })];
    }
    let leaving = request.members.iter().map(|member| LeavingMember {
        member_id: owned(&member.member_id),
        instance_id: owned_option(member.group_instance_id.as_ref()),
        reason: owned_option(member.reason.as_ref()),
    });
    let leave = Request::Leave(leaving.collect());
    let results = match gateway.groups.send(&request.group_id, leave).await {
        Reply::Leave(results) => results,
        other => Err(failure(other)),
    };
    let codes = match results {
        Ok(results) => results.iter().map(group_result_code).collect(),
        // The group does not exist, so all members are unknown.
        Err(GroupError::UnknownMemberId) => {
            vec![ErrorCode::UnknownMemberId; request.members.len()]
        }
        Err(error) => return refused(group_code(&error)),
    };
    build_response(request, &codes, version)
}

fn build_response(
    request: LeaveGroupRequest,
    codes: &[ErrorCode],
    version: i16,
) -> LeaveGroupResponse {
    if version < FIRST_WITH_MEMBERS {
        return refused(codes.first().copied().unwrap_or_default());
    }
    let members = request
        .members
        .into_iter()
        .zip(codes)
        .map(|(member, code)| {
            message!(MemberResponse {
                member_id: member.member_id,
                group_instance_id: member.group_instance_id,
                error_code: code.code(),
            })
        });
    message!(LeaveGroupResponse {
        members: members.collect()
    })
}

fn refused(code: ErrorCode) -> LeaveGroupResponse {
    message!(LeaveGroupResponse {
        error_code: code.code()
    })
}
