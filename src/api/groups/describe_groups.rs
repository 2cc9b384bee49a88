//! DescribeGroups: classic groups with their members (`GroupMetadataManager.describeGroups`).
//!
//! Version 3 adds authorized operations and version 4 static members. Version 6 returns
//! GROUP_ID_NOT_FOUND for a missing group (KIP-1043), which earlier versions report as dead.

use super::common::{bounded_once, failure, owned};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::stored_text;
use crate::request_context::{
    Operation, RequestContext, Resource, authorize, authorized_operations,
};
use milena_coordination::messages::{
    ClassicDescription, ClassicMemberDescription, GroupError, Reply, Request,
};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_groups_response::{
    DescribedGroup, DescribedGroupMember,
};
use milena_wire::protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, StrBytes};

/// The first version with authorized operations.
const FIRST_WITH_OPERATIONS: i16 = 3;
/// The first version that returns GROUP_ID_NOT_FOUND.
const FIRST_WITH_NOT_FOUND: i16 = 6;
/// The state that Kafka reports for a missing group.
const DEAD: &str = "Dead";

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeGroupsRequest,
    version: i16,
    context: &RequestContext,
) -> DescribeGroupsResponse {
    let named = bounded_once(gateway, request.groups, |group| group);
    // Authorize only once, because ACLs may change before the replies arrive.
    let may = |group: &StrBytes| authorize(context, Operation::Describe, Resource::Group(group));
    let checked: Vec<(bool, StrBytes)> = named
        .into_iter()
        .map(|group| (may(&group), group))
        .collect();
    let requests = checked
        .iter()
        .filter(|(may, _)| *may)
        .map(|(_, group)| (owned(group), Request::DescribeClassic));
    let mut replies = gateway
        .groups
        .send_many(requests.collect())
        .await
        .into_iter();
    let operations = version >= FIRST_WITH_OPERATIONS && request.include_authorized_operations;
    let groups = checked.into_iter().map(|(may, group)| {
        if !may {
            return refused(
                group,
                ErrorCode::GroupAuthorizationFailed.into(),
                "",
                version,
            );
        }
        let description = match replies.next() {
            Some(Reply::DescribeClassic(description)) => description,
            Some(other) => Err(failure(other)),
            None => Err(GroupError::CoordinatorNotAvailable),
        };
        let mut described = describe(group, description, version);
        if operations && described.error_code == ErrorCode::None.code() {
            let group = Resource::Group(&described.group_id);
            described.authorized_operations = authorized_operations(context, group);
        }
        described
    });
    message!(DescribeGroupsResponse {
        groups: groups.collect()
    })
}

fn describe(
    group: StrBytes,
    description: Result<ClassicDescription, GroupError>,
    version: i16,
) -> DescribedGroup {
    let description = match description {
        Ok(description) => description,
        Err(GroupError::GroupIdNotFound(_)) if version < FIRST_WITH_NOT_FOUND => {
            return message!(DescribedGroup {
                group_id: group,
                group_state: DEAD.into(),
                error_message: None,
            });
        }
        Err(error @ GroupError::GroupIdNotFound(_)) => {
            return refused(group, (&error).into(), DEAD, version);
        }
        Err(error) => return refused(group, (&error).into(), "", version),
    };
    message!(DescribedGroup {
        group_id: group,
        group_state: description.state.into(),
        protocol_type: (&*description.protocol_type).into(),
        protocol_data: (&*description.protocol).into(),
        members: description.members.into_iter().map(member).collect(),
        error_message: None,
    })
}

fn member(member: ClassicMemberDescription) -> DescribedGroupMember {
    message!(DescribedGroupMember {
        member_id: (&*member.member_id).into(),
        group_instance_id: member.instance_id.as_deref().map(stored_text),
        client_id: (&*member.client.id).into(),
        client_host: (&*member.client.host).into(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    })
}

fn refused(group: StrBytes, error: ApiError, state: &str, version: i16) -> DescribedGroup {
    message!(DescribedGroup {
        error_code: error.code.code(),
        error_message: error.message.filter(|_| version >= FIRST_WITH_NOT_FOUND),
        group_id: group,
        group_state: state.into(),
    })
}
