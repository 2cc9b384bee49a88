//! Lets a node run a connection to another broker under the principal of one of its in-process
//! clients.
//!
//! `BrokerHandle::client_as` sends this request first on every connection to another broker. It
//! needs ClusterAction on the cluster, like Kafka's Envelope request. The request is a version of
//! [`NODE_REQUEST`], so a broker that does not know it returns UNSUPPORTED_VERSION. Its body is the
//! principal's type and name, the host that ACLs match, and any groups. A broker that does not know
//! groups rejects them.
//!
//! Invariant: impersonation never adds a permission. Each later request must be authorized for both
//! the impersonated principal and the node, and the connection cannot switch principals again.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::connection::Connection;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_net::{Transport, round_trip};
use milena_quorum::node_request::{NODE_REQUEST, Refused, read_node_response};
use milena_security::Principal;
use milena_security::identity::Identity;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::encode_request_head;

/// The version of [`NODE_REQUEST`] that means impersonation. Far above those of the controller
/// listener.
const VERSION: i16 = 1000;
/// The limit on the strings of a request, which is above that on the groups of a token.
const TEXTS_MAX: usize = 1000;

/// Why a broker did not switch the connection to the principal.
#[derive(Debug, thiserror::Error)]
pub enum ImpersonationError {
    /// The broker does not know the request. The connection is still open, under the node's
    /// principal.
    #[error("the broker cannot apply another principal's permissions; upgrade it")]
    Unsupported,
    /// The broker rejected the request, or the connection failed.
    #[error("{0}")]
    Failed(String),
}

/// Requests that the broker treat all further requests on this connection as those of `identity`.
/// The caller sets the deadline.
pub async fn impersonate(
    transport: &mut Transport,
    identity: &Identity,
) -> Result<(), ImpersonationError> {
    let response = round_trip(transport, encode(identity)?).await;
    let mut response = response.map_err(ImpersonationError::Failed)?;
    // Skips the correlation id.
    response.advance(response.len().min(4));
    match read_node_response(response) {
        Ok(_) => Ok(()),
        Err(refused) if refused.code == ErrorCode::UnsupportedVersion => {
            Err(ImpersonationError::Unsupported)
        }
        Err(refused) => Err(ImpersonationError::Failed(refused.reason)),
    }
}

fn encode(identity: &Identity) -> Result<Bytes, ImpersonationError> {
    let Identity {
        principal,
        groups,
        host,
    } = identity;
    let too_long = || ImpersonationError::Failed("the principal is too long".to_owned());
    let mut body = BytesMut::new();
    for text in [&principal.kind, &principal.name, host]
        .into_iter()
        .chain(groups.names())
    {
        body.put_u16(u16::try_from(text.len()).map_err(|_| too_long())?);
        body.put_slice(text.as_bytes());
    }
    let head = encode_request_head(NODE_REQUEST, VERSION, 0, "", body.len());
    Ok([head.map_err(|_| too_long())?, body.freeze()]
        .concat()
        .into())
}

fn decode(mut body: &[u8]) -> Option<Identity> {
    let mut texts = Vec::new();
    while !body.is_empty() && texts.len() < TEXTS_MAX {
        let (length, rest) = body.split_first_chunk()?;
        let (text, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        body = rest;
        texts.push(str::from_utf8(text).ok()?);
    }
    let (&[kind, name, host], groups) = texts.split_first_chunk()?;
    body.is_empty().then(|| Identity {
        principal: Principal {
            kind: kind.into(),
            name: name.into(),
        },
        groups: groups.iter().copied().collect(),
        host: host.into(),
    })
}

/// Whether this frame, without its size, is an impersonation request.
pub(crate) fn is_request(frame: &[u8]) -> bool {
    let rest = frame.strip_prefix(&NODE_REQUEST.to_be_bytes());
    rest.is_some_and(|rest| rest.starts_with(&VERSION.to_be_bytes()))
}

/// Checks a request, and returns the connection state for all requests after it.
pub(crate) fn accept(context: &RequestContext, body: &[u8]) -> Result<Connection, Refused> {
    let invalid = |reason: &str| Refused {
        code: ErrorCode::InvalidRequest,
        reason: reason.to_owned(),
    };
    let node = &context.connection;
    if node.impersonator().is_some() {
        return Err(invalid("the connection already has another principal"));
    }
    if !authorize(context, Operation::ClusterAction, Resource::Cluster) {
        return Err(Refused {
            code: ErrorCode::ClusterAuthorizationFailed,
            reason: format!(
                "{} lacks ClusterAction on the cluster; add it to super.users on every node",
                node.principal()
            ),
        });
    }
    let identity = decode(body).ok_or_else(|| invalid("the principal is malformed"))?;
    Ok(Connection::impersonated(identity, node))
}

#[cfg(test)]
mod tests;
