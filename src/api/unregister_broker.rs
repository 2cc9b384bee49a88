//! UnregisterBroker: a broker that will not come back leaves the cluster (KIP-500).
//!
//! This broker refuses to leave while it runs. Kafka lets it, and the broker serves nobody until it
//! is started anew.

use super::REQUEST_TIMEOUT;
use super::errors::ApiError;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{Reply, Request};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

/// Takes the broker out of the cluster.
pub(super) async fn handle(
    gateway: &Gateway,
    request: UnregisterBrokerRequest,
    _version: i16,
    context: &RequestContext,
) -> UnregisterBrokerResponse {
    let broker = BrokerId(request.broker_id);
    let error = if !authorize(context, Operation::Alter, Resource::Cluster) {
        ErrorCode::ClusterAuthorizationFailed.into()
    } else if broker == gateway.facts.broker_id {
        ApiError::invalid_request(format!(
            "Broker {broker} is running and would serve nobody; stop it instead."
        ))
    } else {
        ask(gateway, broker).await
    };
    message!(UnregisterBrokerResponse {
        error_code: error.code.code(),
        error_message: error.message,
    })
}

async fn ask(gateway: &Gateway, broker: BrokerId) -> ApiError {
    let question = Request::UnregisterBroker { broker };
    match gateway.controller.ask(question, REQUEST_TIMEOUT).await {
        Ok(Reply::UnregisterBroker(result)) => ApiError::from(result),
        Ok(_) => ErrorCode::UnknownServerError.into(),
        Err(unavailable) => unavailable.into(),
    }
}
