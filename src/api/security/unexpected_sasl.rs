//! Rejects SASL requests that arrive outside an exchange. All others are handled by `sasl` and
//! never reach the dispatcher.

use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

/// Handles a SaslHandshake that reaches the dispatcher: the listener has no SASL, or
/// re-authentication is not allowed now.
pub(crate) async fn handshake(
    _gateway: &Gateway,
    _request: SaslHandshakeRequest,
    _version: i16,
    _context: &RequestContext,
) -> SaslHandshakeResponse {
    message!(SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
    })
}

/// Handles a SaslAuthenticate outside a SASL exchange.
pub(crate) async fn authenticate(
    _gateway: &Gateway,
    _request: SaslAuthenticateRequest,
    _version: i16,
    _context: &RequestContext,
) -> SaslAuthenticateResponse {
    message!(SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("no SASL exchange is in progress on this connection".into()),
    })
}
