//! DeleteGroups: deletes empty groups and their offsets (KIP-229).

use super::common::{bounded_once, failure, owned};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::delete_groups_response::DeletableGroupResult;
use milena_wire::protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, StrBytes};

/// Returns one result per distinct group.
pub(crate) async fn handle(
    gateway: &Gateway,
    request: DeleteGroupsRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteGroupsResponse {
    let named = bounded_once(gateway, request.groups_names, |group| group);
    // Authorize only once, because ACLs may change before the replies arrive.
    let may = |group: &StrBytes| authorize(context, Operation::Delete, Resource::Group(group));
    let checked: Vec<(bool, StrBytes)> = named
        .into_iter()
        .map(|group| (may(&group), group))
        .collect();
    let requests = checked
        .iter()
        .filter(|(may, _)| *may)
        .map(|(_, group)| (owned(group), Request::Delete));
    let mut replies = gateway
        .groups
        .send_many(requests.collect())
        .await
        .into_iter();
    let results = checked.into_iter().map(|(may, group)| {
        let ApiError { code, message } = if !may {
            ErrorCode::GroupAuthorizationFailed.into()
        } else {
            match replies.next() {
                Some(Reply::Delete(Ok(()))) => ApiError::NONE,
                Some(Reply::Delete(Err(error))) => (&error).into(),
                Some(other) => (&failure(other)).into(),
                None => (&GroupError::CoordinatorNotAvailable).into(),
            }
        };
        message!(DeletableGroupResult {
            group_id: group,
            error_code: code.code(),
            error_message: message,
        })
    });
    message!(DeleteGroupsResponse {
        results: results.collect()
    })
}
