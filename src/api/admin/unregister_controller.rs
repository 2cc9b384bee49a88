//! UnregisterController: removes a stopped controller that is not a voter from the metadata quorum.
//!
//! Milena has no separate controller registration: a controller is registered while it is a member
//! of the quorum.

use super::raft_voters::member_error;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{RECORDS_VERSION, records_level};
use milena_quorum::raft::{ChangeMember, MemberError};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

/// The level of [`RECORDS_VERSION`] from which every node knows [`ChangeMember::Unregister`].
const LEVEL_MIN: i16 = 4;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: UnregisterControllerRequest,
    _version: i16,
    context: &RequestContext,
) -> UnregisterControllerResponse {
    let error = if !authorize(context, Operation::Alter, Resource::Cluster) {
        ErrorCode::ClusterAuthorizationFailed.into()
    } else if records_level(&gateway.image.load()) < LEVEL_MIN {
        let message = format!(
            "Unregistering a controller requires {RECORDS_VERSION}={LEVEL_MIN}; upgrade that feature first."
        );
        ApiError::new(ErrorCode::UnsupportedVersion, message)
    } else {
        submit(gateway, BrokerId(request.controller_id)).await
    };
    message!(UnregisterControllerResponse {
        error_code: error.code.code(),
        error_message: error.message,
    })
}

async fn submit(gateway: &Gateway, node: BrokerId) -> ApiError {
    let change = ChangeMember::Unregister { node };
    match gateway.quorum.change(change).await {
        Ok(()) => ApiError::NONE,
        Err(MemberError::Alone) if node == gateway.config.broker_id => {
            ApiError::invalid_request("Controller cannot unregister itself while it is active.")
        }
        Err(MemberError::Alone) => member_error(&MemberError::NotRegistered(node)),
        Err(error) => member_error(&error),
    }
}
