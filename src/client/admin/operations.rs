//! The client side of Milena's own Operations request: balancing, decommissioning, replication
//! factor changes and maintenance mode.

use std::time::Duration;

use bytes::Bytes;

use super::Admin;
use super::call::Call;
use crate::ClientError;
use crate::cluster::{Purpose, failure};
use milena_net::connector::{CallError, EncodedRequest};
use milena_wire::model::ErrorCode;
use milena_wire::model::operations::{Operation, OperationResponse, OperationsStatus, VERSIONS};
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
        self.call(async move |call: Call| {
            let mut retry = call.cluster().retry(call.deadline());
            loop {
                let result = send_to_any(&call, &operation).await;
                let should_retry = result.as_ref().is_err_and(|error| {
                    matches!(error, ClientError::Unreachable(_))
                        || error.code() == Some(ErrorCode::RequestTimedOut)
                });
                if !should_retry || !retry.wait().await {
                    return result;
                }
            }
        })
    }
}

/// Tries each broker in turn. A change stops at the first one that may have received it.
async fn send_to_any(call: &Call, operation: &Operation) -> Result<OperationResponse, ClientError> {
    let is_read_only = matches!(operation, Operation::Describe | Operation::Plan(_));
    let body = serde_json::to_vec(operation);
    let body = Bytes::from(body.map_err(|error| ClientError::Invalid(error.to_string()))?);
    let mut failures = Vec::new();
    let mut is_unsupported = false;
    for (host, port) in call.cluster().candidates() {
        let body = body.clone();
        let request = EncodedRequest {
            api_key: api_key::OPERATIONS,
            versions: VERSIONS,
            bytes: body.len(),
            body: Box::new(move |_| Ok(vec![body])),
        };
        let timeout = match operation {
            Operation::Describe => call.timeout().min(DESCRIBE_TIMEOUT),
            _ => call.timeout(),
        };
        let connector = call.cluster().connector_to(Purpose::General, &host, port);
        match connector.send_encoded(request, timeout).await {
            Ok(response) => return decode(&response.body, is_read_only),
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
        let message = "the brokers do not support this operation: it needs Milena with \
                       milena.metadata.version 4";
        return Err(ClientError::Refused {
            code: ErrorCode::UnsupportedVersion,
            message: Some(message.to_owned()),
        });
    }
    call.cluster().check_authentication()?;
    Err(ClientError::Unreachable(format!(
        "timed out connecting to the cluster ({})",
        failures.join("; ")
    )))
}

fn decode(body: &[u8], is_read_only: bool) -> Result<OperationResponse, ClientError> {
    let response: OperationResponse = serde_json::from_slice(body)
        .map_err(|error| ClientError::Undecided(format!("invalid response: {error}")))?;
    let message = response.error_message.as_deref();
    if is_read_only {
        ClientError::check_response(response.error_code, message)?;
    } else {
        ClientError::check_mutation(response.error_code, message)?;
    }
    Ok(response)
}
