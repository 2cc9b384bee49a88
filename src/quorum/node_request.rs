//! The framing of Milena's node-to-node request.
//!
//! The request has an API key far above Kafka's. Its response starts with an error code, followed
//! by an opaque body or an error message.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::client::QuorumClient;
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::{ClusterId, ErrorCode};
use milena_wire::protocol::{Response, Segment};

/// The API key of the node-to-node request.
pub const NODE_REQUEST: i16 = 20_000;
/// The lowest and highest version of [`NODE_REQUEST`].
pub const NODE_REQUEST_VERSIONS: (i16, i16) = (0, 0);

/// The rejection of a node request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    pub code: ErrorCode,
    /// An explanation for the operator of the requesting node.
    pub reason: String,
}

/// The local node's handler for node requests.
pub trait NodeRequestHandler: QuorumClient {
    /// The cluster id, once the node has one.
    fn cluster_id(&self) -> Option<ClusterId>;

    /// Handles the body of a node request and returns the body of the response.
    fn handle(&self, request: Bytes) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>>;
}

/// Whether a frame, without its size, has this API key and version.
pub fn is_frame_of((key, version): (i16, i16), frame: &[u8]) -> bool {
    let rest = frame.strip_prefix(&key.to_be_bytes());
    rest.is_some_and(|rest| rest.starts_with(&version.to_be_bytes()))
}

/// Encodes a response to [`NODE_REQUEST`]: an error code, followed by the body or the error
/// message.
pub fn respond(correlation_id: i32, response: Result<Vec<u8>, Refused>) -> Reply {
    respond_with_bytes(correlation_id, response.map(Bytes::from))
}

/// Like [`respond`], for a body that holds its memory until it has been written.
pub fn respond_with_bytes(correlation_id: i32, response: Result<Bytes, Refused>) -> Reply {
    let (code, body) = match response {
        Ok(body) => (ErrorCode::None, body),
        Err(refused) => (refused.code, refused.reason.into()),
    };
    let Ok(size) = i32::try_from(body.len().saturating_add(6)) else {
        return Reply::Close("the response to a node request is too large".to_owned());
    };
    let mut head = BytesMut::with_capacity(10);
    head.put_i32(size);
    head.put_i32(correlation_id);
    head.put_i16(code.code());
    let body = vec![Segment::Bytes(body)];
    Reply::Respond(Response::from_parts(head.freeze(), body))
}

/// The response to [`NODE_REQUEST`] on a broker listener.
pub fn unsupported(correlation_id: i32) -> Reply {
    let refused = Refused {
        code: ErrorCode::UnsupportedVersion,
        reason: "only a controller listener serves this request".to_owned(),
    };
    respond(correlation_id, Err(refused))
}

/// Decodes a response to [`NODE_REQUEST`].
///
/// # Errors
/// If the peer rejected the request, or the response is truncated.
pub fn read_node_response(mut body: Bytes) -> Result<Bytes, Refused> {
    if body.len() < 2 {
        return Err(Refused {
            code: ErrorCode::UnknownServerError,
            reason: "the response is truncated".to_owned(),
        });
    }
    match ErrorCode::from_code(body.get_i16()) {
        Some(ErrorCode::None) => Ok(body),
        code => Err(Refused {
            code: code.unwrap_or(ErrorCode::UnknownServerError),
            reason: String::from_utf8_lossy(&body).into_owned(),
        }),
    }
}
