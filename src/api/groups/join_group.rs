//! JoinGroup: adds a member to a classic group and waits for the rebalance
//! (`GroupCoordinatorService.joinGroup`).
//!
//! Version 1 adds the rebalance timeout, 4 requires a known member id (KIP-394), 5 adds static
//! members (KIP-345), and 9 can skip the assignment (KIP-814). The response waits up to the
//! rebalance timeout. As in Kafka, later requests on the connection wait behind it.

use super::common::{client, failure, owned, owned_option};
use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{GroupError, Join, JoinError, Joined, Reply, Request};
use milena_wire::message;
use milena_wire::model::{ErrorCode, shown};
use milena_wire::protocol::messages::join_group_response::JoinGroupResponseMember;
use milena_wire::protocol::messages::{JoinGroupRequest, JoinGroupResponse, StrBytes};

/// The first version with a rebalance timeout. Earlier ones use the session timeout.
const FIRST_WITH_REBALANCE_TIMEOUT: i16 = 1;
/// The first version in which a new member gets MEMBER_ID_REQUIRED and must rejoin with its id.
const FIRST_WITH_KNOWN_MEMBER_ID: i16 = 4;
/// The first version whose response has the protocol type and a nullable protocol name.
const FIRST_WITH_PROTOCOL_TYPE: i16 = 7;
/// The first version whose members can skip the assignment.
const FIRST_WITH_SKIPPING: i16 = 9;
const NO_GENERATION: i32 = -1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: JoinGroupRequest,
    version: i16,
    context: &RequestContext,
) -> JoinGroupResponse {
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return refused(
            ErrorCode::GroupAuthorizationFailed,
            StrBytes::default(),
            version,
        );
    }
    if request.group_id.is_empty() {
        return refused(ErrorCode::InvalidGroupId, request.member_id, version);
    }
    let join = Request::Join(join(gateway, &request, version, context));
    match gateway.groups.send(&request.group_id, join).await {
        Reply::Join(Ok(joined)) => build_response(joined, version),
        Reply::Join(Err(JoinError { error, member_id })) => {
            if let GroupError::InvalidRequest(why) = &error {
                // The response has no error message field.
                gateway.warnings.warn(format_args!(
                    "group {} rejected JoinGroup from client {}: {why}",
                    shown(&request.group_id),
                    shown(context.client_id.as_deref().unwrap_or_default())
                ));
            }
            refused(group_code(&error), (&*member_id).into(), version)
        }
        other => refused(group_code(&failure(other)), request.member_id, version),
    }
}

fn join(
    gateway: &Gateway,
    request: &JoinGroupRequest,
    version: i16,
    context: &RequestContext,
) -> Join {
    let protocols = request.protocols.iter().map(|protocol| {
        // Copy it, so that the group does not keep the request frame alive.
        let metadata = bytes::Bytes::copy_from_slice(&protocol.metadata);
        (owned(&protocol.name), metadata)
    });
    Join {
        client: client(context),
        member_id: owned(&request.member_id),
        instance_id: owned_option(request.group_instance_id.as_ref()),
        protocol_type: owned(&request.protocol_type),
        protocols: protocols.collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version >= FIRST_WITH_REBALANCE_TIMEOUT {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        reason: owned_option(request.reason.as_ref()),
        requires_known_member_id: version >= FIRST_WITH_KNOWN_MEMBER_ID,
        supports_skipping_assignment: version >= FIRST_WITH_SKIPPING,
        fresh: gateway.groups.fresh_id(),
    }
}

fn build_response(joined: Joined, version: i16) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| {
        message!(JoinGroupResponseMember {
            member_id: (&*member.member_id).into(),
            group_instance_id: member.instance_id.as_deref().map(StrBytes::from),
            metadata: member.metadata,
        })
    });
    message!(JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: protocol_type(&joined.protocol_type, version),
        protocol_name: Some((&*joined.protocol).into()),
        leader: (&*joined.leader).into(),
        skip_assignment: joined.skip_assignment && version >= FIRST_WITH_SKIPPING,
        member_id: (&*joined.member_id).into(),
        members: members.collect(),
    })
}

fn protocol_type(text: &str, version: i16) -> Option<StrBytes> {
    (version >= FIRST_WITH_PROTOCOL_TYPE).then(|| text.into())
}

fn refused(code: ErrorCode, member_id: StrBytes, version: i16) -> JoinGroupResponse {
    message!(JoinGroupResponse {
        error_code: code.code(),
        generation_id: NO_GENERATION,
        protocol_type: None,
        // The field is not nullable before version 7.
        protocol_name: (version < FIRST_WITH_PROTOCOL_TYPE).then(StrBytes::default),
        member_id: member_id,
    })
}
