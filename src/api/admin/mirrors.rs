//! Mirrors: Milena's own request behind `milena mirrors`. Like Operations, its bodies are JSON.
//!
//! Invariants: the status needs Describe on the cluster, and everything else needs Alter, because it
//! makes brokers connect to an address. Neither the audit log nor an error quotes a credential.

use std::rc::Rc;

use serde_json::json;

use super::operations::encode;
use crate::audit;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::Row;
use crate::request_context::{Operation as AclOperation, RequestContext, Resource, authorize};
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::ErrorCode;
use milena_wire::model::mirror::{MirrorResponse, Operation, VERSIONS};
use milena_wire::protocol::{RequestHead, api_key};

const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The table row of this request. It is not part of the table of Kafka's requests.
pub(crate) static ROW: Row = Row {
    key: api_key::MIRRORS,
    name: "MirrorsRequest",
    min: VERSIONS.0,
    max: VERSIONS.1,
    serve,
};

fn serve(
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    Box::pin(async move {
        let result = handle(&gateway, &context, &head.body).await;
        let response = result.unwrap_or_else(|error| MirrorResponse {
            error_code: error.code.code(),
            error_message: error.message.map(|message| message.to_string()),
            ..MirrorResponse::default()
        });
        encode(head.correlation_id, &response)
            .unwrap_or_else(|| Reply::Close("cannot encode the Mirrors response".to_owned()))
    })
}

async fn handle(
    gateway: &Gateway,
    context: &RequestContext,
    body: &[u8],
) -> Result<MirrorResponse, ApiError> {
    let operation = (body.len() <= REQUEST_BYTES_MAX).then(|| serde_json::from_slice(body).ok());
    let operation: Operation = operation.flatten().ok_or_else(|| {
        ApiError::invalid_request(format!(
            "The operation is invalid, or exceeds {REQUEST_BYTES_MAX} bytes."
        ))
    })?;
    let is_status = operation.is_status();
    let needed = if is_status {
        AclOperation::Describe
    } else {
        AclOperation::Alter
    };
    if !authorize(context, needed, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let node = gateway
        .reports
        .as_ref()
        .ok_or(ErrorCode::UnsupportedVersion)?;
    if is_status {
        return node.mirrors(operation).await;
    }
    let mut pending = audit::begin(context, json!(operation.clone().public()));
    let result = node.mirrors(operation).await;
    let error = result.as_ref().err().unwrap_or(&ApiError::NONE).clone();
    pending.event.conclude(error.code, error.message.as_deref());
    result
}
