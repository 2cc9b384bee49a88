//! The requests that the group coordinator serves for share groups (KIP-932).

pub(crate) mod alter_offsets;
pub(crate) mod delete_offsets;
pub(crate) mod describe;
pub(crate) mod describe_offsets;
pub(crate) mod heartbeat;

use super::common::failure;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::group::share::messages::{ShareReply, ShareRequest};
use milena_coordination::messages::{Reply, Request};
use milena_metadata::controller::share_level;
use milena_wire::model::ErrorCode;

/// Checks that share groups are enabled, and that the client may perform `operation` on the group.
fn check_access(
    gateway: &Gateway,
    context: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ApiError> {
    if share_level(&gateway.image.load()) < 1 {
        return Err(ApiError::new(
            ErrorCode::UnsupportedVersion,
            "Share groups are disabled. Upgrade all nodes, then run: milena features upgrade --feature share.version=2",
        ));
    }
    if !authorize(context, operation, Resource::Group(group)) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    Ok(())
}

/// Like [`check_access`], and also rejects an empty group id.
fn check_group(
    gateway: &Gateway,
    context: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ApiError> {
    check_access(gateway, context, operation, group)?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    Ok(())
}

/// Sends a request to a group. `expected` extracts the reply that belongs to the request.
async fn send<T>(
    gateway: &Gateway,
    group: &str,
    request: ShareRequest,
    expected: impl FnOnce(ShareReply) -> Option<T>,
) -> Result<T, ApiError> {
    result(
        gateway.groups.send(group, Request::Share(request)).await,
        expected,
    )
}

fn result<T>(reply: Reply, expected: impl FnOnce(ShareReply) -> Option<T>) -> Result<T, ApiError> {
    match reply {
        Reply::Share(reply) => {
            expected(reply).ok_or_else(|| ErrorCode::CoordinatorNotAvailable.into())
        }
        other => Err((&failure(other)).into()),
    }
}

/// Returns an error with the code's default message, which Kafka's tools print.
fn with_message(code: ErrorCode) -> ApiError {
    ApiError::new(code, code.message())
}
