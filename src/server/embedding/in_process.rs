//! The network of in-process clients: a pipe to their own broker, and the node's inter-broker
//! connection settings for the other brokers.
//!
//! Created by `BrokerHandle`. Invariants: it keeps no part of a stopped broker alive, and if the
//! broker has an authorizer, a client never gets a connection that runs under the node's principal.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::{Message, Recipient};
use arc_swap::ArcSwap;
use tokio::io::DuplexStream;

use super::errors::ConnectError;
use milena_api::connection::IN_PROCESS;
use milena_api::impersonation::{ImpersonationError, impersonate};
use milena_client::{Client, ClientError};
use milena_metadata::{Endpoint, Image};
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{
    Connecting, ConnectionQuota, ConnectionSlot, NetError, Network, Shutdown, Transport,
};
use milena_security::Principal;
use milena_security::identity::{Groups, Identity};
use milena_wire::model::BrokerId;

/// The bootstrap address of in-process clients.
pub(crate) const BOOTSTRAP_SERVER: &str = "in-process:9092";
/// The buffer size of an in-process connection, per direction.
const PIPE_BYTES: usize = 256 << 10;

/// Returns the identity of a client of the host program.
pub(crate) fn local_identity(principal: Principal) -> Identity {
    Identity {
        principal,
        groups: Groups::default(),
        host: IN_PROCESS.into(),
    }
}

/// Opens in-process connections to one broker.
pub(crate) struct InProcess {
    pub(crate) broker: BrokerId,
    /// The network to the other brokers. They are reached at `listener` if they have it.
    pub(crate) network: Arc<dyn Network>,
    pub(crate) listener: String,
    /// Whether this broker has an authorizer.
    pub(crate) has_authorizer: bool,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) shutdown: Shutdown,
    pub(crate) quota: ConnectionQuota,
    pub(crate) acceptors: Vec<Recipient<InProcessConnection>>,
    /// The acceptor of the next connection.
    pub(crate) turn: AtomicUsize,
}

impl InProcess {
    /// Creates a client that has `identity` on every broker.
    pub(crate) fn client(
        self: &Arc<Self>,
        identity: Identity,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        let settings = [&[("bootstrap.servers", BOOTSTRAP_SERVER)], settings].concat();
        let network = InProcessNetwork {
            in_process: Arc::clone(self),
            identity,
        };
        Client::over(Arc::new(network), &settings)
    }

    /// Opens a connection to this broker that is authenticated as `identity`.
    pub(crate) fn pipe(&self, identity: Identity) -> Result<DuplexStream, ConnectError> {
        if self.shutdown.is_begun() {
            return Err(ConnectError::Stopped);
        }
        let slot = self.quota.enter_in_process().ok_or(ConnectError::TooMany)?;
        let (ours, pipe) = tokio::io::duplex(PIPE_BYTES);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.acceptors.len().max(1);
        let acceptor = self.acceptors.get(turn).ok_or(ConnectError::Stopped)?;
        // If the acceptor is stopping, the message is dropped, which closes the connection.
        acceptor.do_send(InProcessConnection {
            pipe,
            slot,
            identity,
        });
        Ok(ours)
    }

    /// Returns the endpoint of another broker, given its in-process host name.
    fn remote_endpoint(&self, host: &str) -> Option<Endpoint> {
        let image = self.image.load();
        let named = |endpoint: &&Endpoint| endpoint.listener == IN_PROCESS && endpoint.host == host;
        let found = image
            .brokers
            .values()
            .filter(|found| found.id != self.broker)
            .find(|found| found.endpoints.iter().any(|one| named(&one)))?;
        let mut endpoints = found.endpoints.iter();
        let usual = endpoints.clone().find(|one| one.listener == self.listener);
        let other = || endpoints.find(|one| one.listener != IN_PROCESS);
        usual.or_else(other).cloned()
    }
}

/// The [`Network`] of one in-process client.
pub(crate) struct InProcessNetwork {
    pub(crate) in_process: Arc<InProcess>,
    /// The identity of the client on every broker.
    pub(crate) identity: Identity,
}

impl Network for InProcessNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.in_process.network.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.in_process.network.listen(address, options)
    }

    fn connect(&self, host: &str, _: u16) -> Connecting {
        let inside = &self.in_process;
        if let Some(endpoint) = inside.remote_endpoint(host) {
            let connecting = inside.network.connect(&endpoint.host, endpoint.port);
            let identity = self.identity.clone();
            return Box::pin(switch_principal(
                connecting,
                identity,
                inside.has_authorizer,
            ));
        }
        if host != IN_PROCESS && host != in_process_host(inside.broker) {
            let unknown = "an in-process client can connect only to brokers of its own cluster";
            return Box::pin(std::future::ready(Err(io::Error::other(unknown))));
        }
        let pipe = inside
            .pipe(self.identity.clone())
            .map(Transport::Pipe)
            .map_err(io::Error::other);
        Box::pin(std::future::ready(pipe))
    }

    fn lifetime(&self, host: &str, _: u16) -> Option<Duration> {
        let endpoint = self.in_process.remote_endpoint(host)?;
        let network = &self.in_process.network;
        network.lifetime(&endpoint.host, endpoint.port)
    }
}

/// Switches a new connection to another broker from the node's principal to the client's.
async fn switch_principal(
    connecting: Connecting,
    identity: Identity,
    has_authorizer: bool,
) -> io::Result<Transport> {
    let mut transport = connecting.await?;
    match impersonate(&mut transport, &identity).await {
        Ok(()) => Ok(transport),
        // Without an authorizer the node has no more permissions than any other principal.
        Err(ImpersonationError::Unsupported) if !has_authorizer => Ok(transport),
        Err(error) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("cannot act as {}: {error}", identity.principal),
        )),
    }
}

/// A new in-process connection.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct InProcessConnection {
    pub(crate) pipe: DuplexStream,
    pub(crate) slot: ConnectionSlot,
    pub(crate) identity: Identity,
}

/// Returns the host name under which in-process clients see a broker.
pub(crate) fn in_process_host(node: BrokerId) -> String {
    format!("node-{node}.{IN_PROCESS}.invalid")
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use milena_wire::model::ErrorCode;

    /// Whether a client gets the connection to a broker that responds with this code.
    async fn connects(code: ErrorCode, has_authorizer: bool) -> bool {
        let (ours, mut theirs) = tokio::io::duplex(4096);
        let response = [&[0, 0, 0, 6, 0, 0, 0, 0][..], &code.code().to_be_bytes()].concat();
        theirs.write_all(&response).await.unwrap();
        let connecting = Box::pin(std::future::ready(Ok(Transport::Pipe(ours))));
        let switched = switch_principal(
            connecting,
            local_identity(Principal::user("alice")),
            has_authorizer,
        );
        switched.await.is_ok()
    }

    #[tokio::test]
    async fn with_an_authorizer_a_client_never_falls_back_to_the_principal_of_the_node() {
        assert!(connects(ErrorCode::None, true).await);
        assert!(!connects(ErrorCode::UnsupportedVersion, true).await);
        assert!(connects(ErrorCode::UnsupportedVersion, false).await);
        assert!(!connects(ErrorCode::ClusterAuthorizationFailed, false).await);
    }
}
