//! Lets a broker prove to another that a connection is its own and not a client's.
//!
//! The proof is the incarnation id with which the broker has registered: a random value that is in
//! the metadata log and in no response to a client. It is a tagged field of an ApiVersions request
//! that precedes everything else on the connection, including the login. A broker of an earlier
//! release ignores the field. The proof grants priority under overload, and no permission.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::error::NetError;
use super::listener::{ListenOptions, Listener};
use super::network::{Connecting, Network};
use super::round_trip::round_trip;
use milena_wire::model::{BrokerId, Uuid};

/// The request up to the value of the tagged field.
const GREETING: &[u8] = concat!(
    // ApiVersions, version 3, with correlation id 0.
    "\x00\x12\x00\x03\x00\x00\x00\x00",
    // The client id, and no tagged field in the header.
    "\x00\x06milena\x00",
    // The name and the version of the software.
    "\x07milena\x05node",
    // One tagged field, with tag 100 and 20 bytes.
    "\x01\x64\x14",
)
.as_bytes();

/// One start of a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct NodeIdentity {
    /// `node.id`.
    pub id: BrokerId,
    /// The id with which the broker registers. It must not be shown to clients.
    pub incarnation: Uuid,
}

impl NodeIdentity {
    /// Returns the identity that a frame claims, if it is the greeting of a node.
    pub fn claimed_by(frame: &[u8]) -> Option<NodeIdentity> {
        let (id, incarnation) = frame.strip_prefix(GREETING)?.split_first_chunk()?;
        Some(NodeIdentity {
            id: BrokerId(i32::from_be_bytes(*id)),
            incarnation: Uuid(incarnation.try_into().ok()?),
        })
    }

    /// Encodes the greeting with its size prefix.
    pub fn greeting(&self) -> Bytes {
        let frame = [GREETING, &self.id.0.to_be_bytes(), &self.incarnation.0].concat();
        let size = (frame.len() as u32).to_be_bytes();
        [&size, frame.as_slice()].concat().into()
    }
}

/// A [`Network`] whose outgoing connections begin with the greeting of a node.
pub struct NodeNetwork {
    network: Arc<dyn Network>,
    identity: NodeIdentity,
}

impl NodeNetwork {
    /// Wraps `network`, which must not log in.
    pub fn over(network: Arc<dyn Network>, identity: NodeIdentity) -> NodeNetwork {
        NodeNetwork { network, identity }
    }
}

impl Network for NodeNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.network.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.network.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let connecting = self.network.connect(host, port);
        let greeting = self.identity.greeting();
        Box::pin(async move {
            let mut transport = connecting.await?;
            let response = round_trip(&mut transport, greeting).await;
            response.map_err(io::Error::other)?;
            Ok(transport)
        })
    }

    fn lifetime(&self, host: &str, port: u16) -> Option<Duration> {
        self.network.lifetime(host, port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::protocol::messages::ApiVersionsRequest;
    use milena_wire::protocol::{api_key, decode_body, parse_request};

    #[test]
    fn the_greeting_is_a_valid_request_that_carries_the_identity() {
        let identity = NodeIdentity {
            id: BrokerId(7),
            incarnation: Uuid([9; 16]),
        };
        let frame = identity.greeting().slice(4..);
        assert!(NodeIdentity::claimed_by(&frame) == Some(identity));
        assert!(NodeIdentity::claimed_by(&frame[..frame.len() - 1]).is_none());
        let head = parse_request(frame).unwrap();
        assert_eq!(head.api_key, api_key::API_VERSIONS);
        let request: ApiVersionsRequest = decode_body(head.body, head.api_version).unwrap();
        assert_eq!(request.client_software_name.as_str(), "milena");
        assert_eq!(request.unknown_tagged_fields.len(), 1);
    }
}
