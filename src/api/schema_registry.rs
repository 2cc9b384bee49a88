//! Passes the REST requests of the commands and of the console to this broker's schema registry, with
//! the login of their Kafka connection.
//!
//! The registry authorizes them. Its errors travel as the message of POLICY_VIOLATION.

use std::rc::Rc;
use std::time::Duration;

use crate::gateway::Gateway;
use crate::registry_link::Call;
use crate::request_context::RequestContext;
use milena_net::{LocalBoxFuture, Reply};
use milena_quorum::node_request::{Refused, respond_with_bytes};
use milena_wire::model::ErrorCode;
use milena_wire::protocol::RequestHead;

/// Longer than the registry waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn serve(
    gateway: &Rc<Gateway>,
    context: &RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let registry = gateway.registry.clone();
    let connection = &context.connection;
    let caller = connection.identity();
    let impersonator = connection.impersonator().cloned();
    let refused = |code, reason: &str| Refused {
        code,
        reason: reason.to_owned(),
    };
    let response = async move {
        registry
            .ok_or_else(|| {
                refused(
                    ErrorCode::UnsupportedVersion,
                    "the broker has no schema registry",
                )
            })?
            .call(TIMEOUT, |reply| Call::Rest {
                request: head.body,
                caller,
                impersonator,
                reply,
            })
            .await
            .ok_or_else(|| {
                refused(
                    ErrorCode::RequestTimedOut,
                    "the schema registry did not respond",
                )
            })?
            .map_err(|json| refused(ErrorCode::PolicyViolation, &json))
    };
    Box::pin(async move { respond_with_bytes(head.correlation_id, response.await) })
}
