//! Operations: Milena's own request behind `milena balance`, `milena replicate`, decommissioning
//! and maintenance mode.
//!
//! Both bodies are JSON. Like Explain, the request is omitted from ApiVersions, and the connector
//! infers support from a feature level. Invariant: the status needs Describe on the cluster, and
//! everything else, including a plan, needs Alter.

use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use serde_json::json;

use crate::audit;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{REQUEST_TIMEOUT, Row};
use crate::request_context::{Operation as AclOperation, RequestContext, Resource, authorize};
use milena_metadata::controller::{self, LoadSummary, Request, require_operations};
use milena_metadata::operations_status;
use milena_metadata::waiting_moves::SlowCopies;
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::ErrorCode;
use milena_wire::model::operations::{
    ClusterRebalancePlan, Operation, OperationResponse, VERSIONS,
};
use milena_wire::protocol::{RequestHead, Response, Segment, api_key};

const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The status is returned without sizes if the controller takes longer than this.
const SIZES_TIMEOUT: Duration = Duration::from_secs(1);

/// The table row of this request. It is not part of the table of Kafka's requests.
pub(crate) static ROW: Row = Row {
    key: api_key::OPERATIONS,
    name: "OperationsRequest",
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
        let response = result.unwrap_or_else(|error| OperationResponse {
            error_code: error.code.code(),
            error_message: error.message.map(|message| message.to_string()),
            ..OperationResponse::default()
        });
        encode(head.correlation_id, &response)
            .unwrap_or_else(|| Reply::Close("cannot encode the Operations response".to_owned()))
    })
}

/// Encodes the response to one of Milena's own requests whose bodies are JSON.
pub(super) fn encode(correlation_id: i32, response: &impl serde::Serialize) -> Option<Reply> {
    let body = serde_json::to_vec(response).ok()?;
    let mut head = BytesMut::with_capacity(8);
    head.put_i32(i32::try_from(body.len() + 4).ok()?);
    head.put_i32(correlation_id);
    let body = vec![Segment::Bytes(body.into())];
    Some(Reply::Respond(Response::from_parts(head.freeze(), body)))
}

async fn handle(
    gateway: &Gateway,
    context: &RequestContext,
    body: &[u8],
) -> Result<OperationResponse, ApiError> {
    if body.len() > REQUEST_BYTES_MAX {
        let message = format!("The request exceeds {REQUEST_BYTES_MAX} bytes.");
        return Err(ApiError::invalid_request(message));
    }
    let operation: Operation = serde_json::from_slice(body)
        .map_err(|error| ApiError::invalid_request(format!("Invalid operation: {error}")))?;
    let is_describe = operation == Operation::Describe;
    let needed = if is_describe {
        AclOperation::Describe
    } else {
        AclOperation::Alter
    };
    if !authorize(context, needed, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let mut response = OperationResponse::default();
    if !is_describe {
        let mut pending = audit::begin(context, json!(operation));
        let result = submit(gateway, operation).await;
        let error = result.as_ref().err().unwrap_or(&ApiError::NONE).clone();
        pending.event.conclude(error.code, error.message.as_deref());
        response.plan = result?;
    }
    let (sizes, slow) = tokio::join!(sizes(gateway), slow_copies(gateway));
    let sizes = sizes.unwrap_or_default();
    let slow = slow.unwrap_or_default();
    response.status = operations_status::describe(&gateway.image.load(), &sizes, &slow);
    Ok(response)
}

async fn submit(gateway: &Gateway, operation: Operation) -> Result<ClusterRebalancePlan, ApiError> {
    // Below that level, the controller may run a release that cannot decode the request.
    require_operations(&gateway.image.load()).map_err(|refusal| ApiError::from(&refusal))?;
    let quorum = gateway.quorum.status().await;
    let voters = quorum.voters.iter().map(|voter| voter.id).collect();
    let request = Request::Operate { operation, voters };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await? {
        controller::Reply::Operate(result) => result.map_err(|refusal| (&refusal).into()),
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

async fn sizes(gateway: &Gateway) -> Option<LoadSummary> {
    require_operations(&gateway.image.load()).ok()?;
    match gateway
        .controller
        .send(Request::DescribeLoad, SIZES_TIMEOUT)
        .await
    {
        Ok(controller::Reply::DescribeLoad(sizes)) => Some(sizes),
        _ => None,
    }
}

async fn slow_copies(gateway: &Gateway) -> Option<SlowCopies> {
    gateway.image.load().operations.running()?;
    let request = Request::DescribeSlowCopies;
    match gateway.controller.send(request, SIZES_TIMEOUT).await {
        Ok(controller::Reply::DescribeSlowCopies(copies)) => Some(copies),
        _ => None,
    }
}
