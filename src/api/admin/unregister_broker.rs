//! UnregisterBroker: removes a decommissioned broker from the cluster (KIP-500).
//!
//! A broker refuses to unregister itself. Kafka allows that, after which the broker serves no
//! clients until it is restarted.

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::REQUEST_TIMEOUT;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{Reply, Request};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: UnregisterBrokerRequest,
    _version: i16,
    context: &RequestContext,
) -> UnregisterBrokerResponse {
    let broker = BrokerId(request.broker_id);
    let error = if !authorize(context, Operation::Alter, Resource::Cluster) {
        ErrorCode::ClusterAuthorizationFailed.into()
    } else if broker == gateway.config.broker_id {
        ApiError::invalid_request(format!(
            "Broker {broker} is running and cannot unregister itself; stop it first."
        ))
    } else {
        submit(gateway, broker).await
    };
    message!(UnregisterBrokerResponse {
        error_code: error.code.code(),
        error_message: error.message,
    })
}

async fn submit(gateway: &Gateway, broker: BrokerId) -> ApiError {
    let request = Request::UnregisterBroker { broker };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::UnregisterBroker(result)) => ApiError::from(result),
        Ok(_) => ErrorCode::UnknownServerError.into(),
        Err(unavailable) => unavailable.into(),
    }
}
