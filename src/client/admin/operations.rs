//! The client side of Milena's own Operations request: balancing, decommissioning, replication
//! factor changes and maintenance mode.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;

use super::Admin;
use super::call::Call;
use crate::ClientError;
use crate::cluster::{Purpose, failure};
use milena_net::connector::{CallError, EncodedRequest};
use milena_wire::model::ErrorCode;
use milena_wire::model::operations::{
    LEVEL, Operation, OperationResponse, OperationsStatus, VERSIONS,
};
use milena_wire::protocol::api_key;

/// How long one broker may take to return the status before the next one is tried.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Admin {
    /// Returns the brokers' modes and loads, and the latest rebalance.
    ///
    /// # Errors
    /// Fails if no broker responds, the request is rejected, or the cluster is not Milena.
    #[doc(hidden)]
    pub async fn describe_operations(&self) -> Result<OperationsStatus, ClientError> {
        Ok(self.operate(Operation::Describe).await?.status)
    }

    /// Applies an operation, and returns its plan and the status after it.
    ///
    /// # Errors
    /// Fails if no broker is reachable, the operation is rejected, or the cluster is not Milena.
    #[doc(hidden)]
    pub fn operate(
        &self,
        operation: Operation,
    ) -> impl Future<Output = Result<OperationResponse, ClientError>> {
        let request = JsonRequest {
            api: (api_key::OPERATIONS, VERSIONS),
            level: LEVEL,
            is_read_only: matches!(operation, Operation::Describe | Operation::Plan(_)),
            is_quick: operation == Operation::Describe,
        };
        self.call(async move |call: Call| {
            let body = request.send(&call, serde_json::to_vec(&operation)).await?;
            serde_json::from_slice(&body).map_err(invalid_response)
        })
    }
}

/// One of Milena's own requests whose bodies are JSON.
#[derive(Clone, Copy)]
pub(super) struct JsonRequest {
    /// The API key and the versions.
    pub(super) api: (i16, (i16, i16)),
    /// The level of `milena.metadata.version` that it needs.
    pub(super) level: i16,
    pub(super) is_read_only: bool,
    /// Whether a broker that is slow to respond should be skipped.
    pub(super) is_quick: bool,
}

/// The fields that all their responses have.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    error_code: i16,
    error_message: Option<String>,
}

pub(super) fn invalid_response(error: serde_json::Error) -> ClientError {
    ClientError::Undecided(format!("invalid response: {error}"))
}

impl JsonRequest {
    /// Returns the body of a successful response. It retries while that is safe.
    pub(super) async fn send(
        self,
        call: &Call,
        body: serde_json::Result<Vec<u8>>,
    ) -> Result<Bytes, ClientError> {
        let body = Bytes::from(body.map_err(|error| ClientError::Invalid(error.to_string()))?);
        let mut retry = call.cluster().retry(call.deadline());
        loop {
            let result = send_to_any(call, self, &body).await;
            let should_retry = result.as_ref().is_err_and(|error| {
                matches!(error, ClientError::Unreachable(_))
                    || error.code() == Some(ErrorCode::RequestTimedOut)
            });
            if !should_retry || !retry.wait().await {
                return result;
            }
        }
    }
}

/// Tries each broker in turn. A change stops at the first one that may have received it.
async fn send_to_any(call: &Call, kind: JsonRequest, body: &Bytes) -> Result<Bytes, ClientError> {
    let is_read_only = kind.is_read_only;
    let mut failures = Vec::new();
    let mut is_unsupported = false;
    for (host, port) in call.cluster().candidates() {
        let body = body.clone();
        let request = EncodedRequest {
            api_key: kind.api.0,
            versions: kind.api.1,
            bytes: body.len(),
            body: Box::new(move |_| Ok(vec![body])),
        };
        let timeout = if kind.is_quick {
            call.timeout().min(DESCRIBE_TIMEOUT)
        } else {
            call.timeout()
        };
        let connector = call.cluster().connector_to(Purpose::General, &host, port);
        match connector.send_encoded(request, timeout).await {
            Ok(response) => return check(&response.body, is_read_only).map(|()| response.body),
            // Another broker may already run a newer release.
            Err(CallError::UnsupportedVersion { .. }) => is_unsupported = true,
            Err(CallError::NotSent(why)) => failures.push(failure(&host, port, why)),
            Err(CallError::OutcomeUnknown(why)) if is_read_only => {
                failures.push(failure(&host, port, why));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if is_unsupported {
        let message = format!(
            "the brokers do not support this operation: it needs Milena with milena.metadata.version {}",
            kind.level
        );
        return Err(ClientError::Refused {
            code: ErrorCode::UnsupportedVersion,
            message: Some(message),
        });
    }
    call.cluster().check_authentication()?;
    Err(ClientError::Unreachable(format!(
        "timed out connecting to the cluster ({})",
        failures.join("; ")
    )))
}

fn check(body: &[u8], is_read_only: bool) -> Result<(), ClientError> {
    let outcome: Outcome = serde_json::from_slice(body).map_err(invalid_response)?;
    let message = outcome.error_message.as_deref();
    if is_read_only {
        ClientError::check_response(outcome.error_code, message)
    } else {
        ClientError::check_mutation(outcome.error_code, message)
    }
}
