//! The network of a node that can be isolated.
//!
//! Every connection between nodes is opened through the network of one of them, so stalling the
//! outgoing connections of all nodes cuts a link in both directions.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Faults, State};
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, Stream, SystemNetwork, Transport};

/// The faults of one node. It is also the node's network: the system's sockets, which stall while
/// either end is isolated.
#[derive(Debug, Clone)]
pub struct NodeFaults {
    pub(super) faults: Faults,
    pub(super) node: i32,
}

impl NodeFaults {
    /// Returns the node's network.
    pub fn network(&self) -> Arc<dyn Network> {
        Arc::new(self.clone())
    }

    fn is_reachable(&self, state: &State, port: Option<u16>) -> bool {
        let other = port.and_then(|port| state.ports.get(&port));
        !state.isolated.contains(&self.node) && other.is_none_or(|id| !state.isolated.contains(id))
    }

    /// Waits until neither this node nor the one that listens on `port` is isolated.
    pub(super) async fn reachable(&self, port: Option<u16>) {
        let is_reachable = |state: &State| self.is_reachable(state, port);
        self.faults.wait_for(is_reachable).await;
    }

    /// Waits for the node's response delay, or until the delay is removed.
    pub(super) async fn delay(&self) {
        let delay = self.faults.0.borrow().delay(self.node);
        let removed = self
            .faults
            .wait_for(|state| state.delay(self.node).is_zero());
        let _ = tokio::time::timeout(delay, removed).await;
    }
}

impl Network for NodeFaults {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        SystemNetwork.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        let listener = SystemNetwork.listen(address, options)?;
        self.faults.update(|state| {
            state.ports.insert(listener.address().port(), self.node);
        });
        Ok(listener)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let node = self.clone();
        let connecting = SystemNetwork.connect(host, port);
        Box::pin(async move {
            node.reachable(Some(port)).await;
            let transport = connecting.await?;
            let addresses = transport.local_address().zip(transport.peer_address());
            let addresses = addresses.ok_or(io::ErrorKind::NotConnected)?;
            node.faults.update(|state| {
                state.node_connections.insert(addresses);
            });
            Ok(Transport::Stream(Box::new(Link {
                transport,
                node,
                addresses,
                stalls: [None, None],
            })))
        })
    }
}

/// An outgoing connection of a node.
struct Link {
    transport: Transport,
    node: NodeFaults,
    /// The source and the destination address.
    addresses: (SocketAddr, SocketAddr),
    /// The waits of the reader and of the writer, which may be different tasks.
    stalls: [Option<Pin<Box<dyn Future<Output = ()> + Send>>>; 2],
}

const READER: usize = 0;
const WRITER: usize = 1;

impl Link {
    /// Returns the transport once neither end is isolated.
    fn poll_open(&mut self, cx: &mut Context<'_>, side: usize) -> Poll<Pin<&mut Transport>> {
        let port = Some(self.addresses.1.port());
        if !self.node.is_reachable(&self.node.faults.0.borrow(), port) {
            let node = self.node.clone();
            self.stalls[side]
                .get_or_insert_with(|| Box::pin(async move { node.reachable(port).await }));
        }
        if let Some(stall) = &mut self.stalls[side] {
            ready!(stall.as_mut().poll(cx));
            self.stalls[side] = None;
        }
        Poll::Ready(Pin::new(&mut self.transport))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.node.faults.update(|state| {
            state.node_connections.remove(&self.addresses);
        });
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.transport.fmt(f)
    }
}

impl Stream for Link {
    fn peer_address(&self) -> SocketAddr {
        self.addresses.1
    }

    fn local_address(&self) -> SocketAddr {
        self.addresses.0
    }
}

impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx, READER)).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx, WRITER)).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_shutdown(cx)
    }
}
