//! ListGroups: the groups this broker coordinates (`GroupMetadataManager.listGroups`).
//!
//! Version 4 adds the state and a state filter (KIP-518), version 5 the type and a type filter
//! (KIP-848). Filters ignore case, and an unknown value matches nothing.

use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize_quietly};
use milena_coordination::messages::Summary;
use milena_wire::message;
use milena_wire::protocol::messages::list_groups_response::ListedGroup;
use milena_wire::protocol::messages::{ListGroupsRequest, ListGroupsResponse, StrBytes};

/// Returns the groups ordered by id.
pub(crate) async fn handle(
    gateway: &Gateway,
    request: ListGroupsRequest,
    _version: i16,
    context: &RequestContext,
) -> ListGroupsResponse {
    let mut groups = match gateway.groups.list().await {
        Ok(groups) => groups,
        Err(error) => {
            return message!(ListGroupsResponse {
                error_code: group_code(&error).code()
            });
        }
    };
    let all = authorize_quietly(context, Operation::Describe, Resource::Cluster);
    groups.retain(|group| {
        matches_filter(&request.states_filter, group.state)
            && matches_filter(&request.types_filter, group.group_type)
            && (all
                || authorize_quietly(
                    context,
                    Operation::Describe,
                    Resource::Group(&group.group_id),
                ))
    });
    groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
    message!(ListGroupsResponse {
        groups: groups.iter().map(listed).collect()
    })
}

fn matches_filter(filter: &[StrBytes], word: &str) -> bool {
    let mut words = filter.iter().map(|wanted| wanted.trim());
    filter.is_empty() || words.any(|wanted| wanted.eq_ignore_ascii_case(word))
}

fn listed(group: &Summary) -> ListedGroup {
    message!(ListedGroup {
        group_id: (&*group.group_id).into(),
        protocol_type: (&*group.protocol_type).into(),
        group_state: group.state.into(),
        group_type: group.group_type.into(),
    })
}
