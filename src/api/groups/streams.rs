//! The handlers of streams groups (KIP-1071).

pub(crate) mod describe;
pub(crate) mod heartbeat;
mod internal_topics;
mod request;
#[cfg(test)]
mod tests;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::streams_level;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

/// Checks that streams groups are enabled, and that the client may perform `operation` on a group.
fn check_access(
    gateway: &Gateway,
    context: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ApiError> {
    let disabled =
        |message: &'static str| Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    if streams_level(&gateway.image.load()) < 1 {
        return disabled("Streams groups are disabled. Upgrade the feature streams.version to 1.");
    }
    let protocols = &gateway.config.rebalance_protocols;
    if !protocols.iter().any(|protocol| protocol == "streams") {
        return disabled(
            "Streams groups are disabled. Add streams to group.coordinator.rebalance.protocols.",
        );
    }
    if !authorize(context, operation, Resource::Group(group)) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    Ok(())
}

/// Rejects StreamsGroupTopologyDescriptionUpdate (KIP-1331), as Kafka does without a plugin. Clients
/// send it only if a heartbeat response asks for it, which never happens.
pub(crate) async fn update_topology_description(
    gateway: &Gateway,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
    _version: i16,
    context: &RequestContext,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    let no_plugin = || {
        let message = "The broker has no streams group topology description plugin configured.";
        ApiError::new(ErrorCode::UnsupportedVersion, message)
    };
    let error = check_access(gateway, context, Operation::Read, &request.group_id)
        .err()
        .unwrap_or_else(no_plugin);
    message!(StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: error.code.code(),
        error_message: error.message,
    })
}
