//! Binds a port, accepts connections and applies the connection quotas.
//!
//! The broker runs one [`Listener`] per configured listener, on a real or a simulated network. The
//! accept loop never spins: it pauses when the process is out of file descriptors, and waits for a
//! connection to close when `max.connections` is reached.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;

use super::error::NetError;
use super::quota::{ConnectionQuota, ConnectionSlot};
use super::shutdown::Shutdown;
use super::transport::{Stream, Transport};
use milena_platform::socket::limit_unsent_bytes;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The pause after `accept` fails for lack of file descriptors or memory.
const PAUSE: Duration = Duration::from_millis(100);
/// The most unsent data in a send buffer that the kernel sizes. A full buffer of several MiB would
/// report room so rarely that a slow reader seemed stalled.
const UNSENT_BYTES_MAX: usize = 256 << 10;

/// The socket options of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenOptions {
    /// The length of the kernel's accept queue: `socket.listen.backlog.size`.
    pub backlog: u32,
    /// `socket.send.buffer.bytes`; `None` leaves it to the operating system.
    pub send_buffer_bytes: Option<u32>,
    /// `socket.receive.buffer.bytes`; `None` leaves it to the operating system.
    pub receive_buffer_bytes: Option<u32>,
}

impl Default for ListenOptions {
    fn default() -> ListenOptions {
        ListenOptions {
            backlog: 50,
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
        }
    }
}

/// A listening port, on one or more addresses.
#[derive(Debug)]
pub struct Listener {
    /// One for each address. The port that accepted last is at the end.
    ports: Vec<Port>,
    address: SocketAddr,
}

/// The source of incoming connections.
#[derive(Debug)]
enum Port {
    Socket(TcpListener),
    /// Connections delivered by a simulated network.
    Arriving(mpsc::Receiver<Box<dyn Stream>>),
}

/// A new connection and its peer's address.
type Incoming = io::Result<(AcceptedStream, SocketAddr)>;

/// An accepted stream that is not yet registered with the runtime of the thread that will serve it.
#[derive(Debug)]
pub enum AcceptedStream {
    /// A non-blocking TCP socket.
    Tcp(std::net::TcpStream),
    /// A stream of a custom [`Network`](crate::Network).
    Other(Box<dyn Stream>),
}

impl AcceptedStream {
    /// Registers the stream with the current runtime. Call it on the thread that serves the
    /// connection.
    ///
    /// # Errors
    /// If the socket cannot be configured or registered.
    pub fn into_transport(self) -> io::Result<Transport> {
        match self {
            AcceptedStream::Tcp(stream) => Transport::from_accepted(stream),
            AcceptedStream::Other(stream) => Ok(Transport::Stream(stream)),
        }
    }
}

/// A connection that was accepted and counted. May be sent to another thread.
#[derive(Debug)]
pub struct Accepted {
    /// The server's end of the connection.
    pub stream: AcceptedStream,
    /// The client's address.
    pub peer: SocketAddr,
    /// The connection's slot in the quota. Drop it when the connection closes.
    pub slot: ConnectionSlot,
}

impl Listener {
    /// Binds `address`; port 0 lets the operating system choose. Requires a tokio runtime.
    ///
    /// # Errors
    /// [`NetError::AddressInUse`] if another socket is listening there.
    pub fn bind(address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        let open = || -> io::Result<(TcpListener, SocketAddr)> {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            socket.set_reuseaddr(true)?;
            match options.send_buffer_bytes {
                Some(bytes) => socket.set_send_buffer_size(bytes)?,
                // Some sandboxes lack the option, and only very slow readers need it.
                None => drop(limit_unsent_bytes(socket.as_fd(), UNSENT_BYTES_MAX)),
            }
            if let Some(bytes) = options.receive_buffer_bytes {
                socket.set_recv_buffer_size(bytes)?;
            }
            socket.bind(address)?;
            let socket = socket.listen(options.backlog.max(1))?;
            let bound = socket.local_addr()?;
            Ok((socket, bound))
        };
        match open() {
            Ok((socket, address)) => Ok(Listener {
                ports: vec![Port::Socket(socket)],
                address,
            }),
            Err(source) if source.kind() == io::ErrorKind::AddrInUse => {
                Err(NetError::AddressInUse { address })
            }
            Err(source) if source.kind() == io::ErrorKind::AddrNotAvailable => {
                Err(NetError::NotOurs { address })
            }
            Err(source) => Err(NetError::Bind { address, source }),
        }
    }

    /// Creates a listener for a simulated network, which delivers connections through the channel.
    /// Dropping the listener closes the channel and thereby the port.
    pub fn arriving(address: SocketAddr, connections: mpsc::Receiver<Box<dyn Stream>>) -> Listener {
        Listener {
            ports: vec![Port::Arriving(connections)],
            address,
        }
    }

    /// Also accepts the connections of `other`.
    pub(crate) fn merge(mut self, other: Listener) -> Listener {
        self.ports.extend(other.ports);
        self
    }

    /// The first bound address, including the port that was chosen for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections until shutdown and passes each to `hand_over`, which must not block.
    /// Connections above the per-address limit are closed. Connections above the total limit stay
    /// in the kernel's accept queue. On the listener for other brokers, both may get a standby
    /// slot instead.
    pub async fn run(
        mut self,
        quota: ConnectionQuota,
        shutdown: Shutdown,
        warnings: Arc<RateLimitedWarnings>,
        mut hand_over: impl FnMut(Accepted),
    ) {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                accepted = self.accept(&quota, &warnings) => {
                    if let Some(accepted) = accepted {
                        hand_over(accepted);
                    }
                }
            }
        }
    }

    async fn accept(
        &mut self,
        quota: &ConnectionQuota,
        warnings: &RateLimitedWarnings,
    ) -> Option<Accepted> {
        if quota.is_full() {
            warnings.warn(format_args!(
                "max.connections is reached with {} open connections; new connections wait until one closes",
                quota.open()
            ));
        }
        quota.room().await;
        let (stream, peer) = self.next_stream(warnings).await?;
        // A limit may have been lowered, or reached by another listener, while this one waited.
        quota.room().await;
        let Some(slot) = quota.enter(peer.ip()) else {
            warnings.warn(format_args!(
                "closed a connection from {}: the address exceeds max.connections.per.ip or its connection_creation_rate quota",
                peer.ip()
            ));
            return None;
        };
        quota.throttle().await;
        Some(Accepted { stream, peer, slot })
    }

    /// Accepts a connection without any quota. Returns `None` if that has failed.
    pub(crate) async fn next_stream(
        &mut self,
        warnings: &RateLimitedWarnings,
    ) -> Option<(AcceptedStream, SocketAddr)> {
        let (stream, mut peer) = match poll_fn(|context| self.poll_accept(context)).await {
            Ok(accepted) => accepted,
            Err(error) => {
                if !concerns_one_client(&error) {
                    warnings.warn(format_args!("cannot accept on {}: {error}", self.address));
                    tokio::time::sleep(PAUSE).await;
                }
                return None;
            }
        };
        // A dual-stack listener reports IPv4 clients as IPv4-mapped IPv6 addresses.
        peer.set_ip(peer.ip().to_canonical());
        Some((stream, peer))
    }

    /// Polls the ports in rotation, so that a busy address cannot starve another.
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<Incoming> {
        for _ in 0..self.ports.len() {
            let incoming = self.ports[0].poll_accept(context);
            self.ports.rotate_left(1);
            if incoming.is_ready() {
                return incoming;
            }
        }
        Poll::Pending
    }
}

impl Port {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<Incoming> {
        match self {
            Port::Socket(socket) => {
                let (stream, peer) = ready!(socket.poll_accept(context))?;
                Poll::Ready(Ok((AcceptedStream::Tcp(stream.into_std()?), peer)))
            }
            Port::Arriving(connections) => match ready!(connections.poll_recv(context)) {
                Some(stream) => {
                    let peer = stream.peer_address();
                    Poll::Ready(Ok((AcceptedStream::Other(stream), peer)))
                }
                // The network was dropped, so no further connection can arrive.
                None => Poll::Pending,
            },
        }
    }
}

/// Whether an `accept` error affects only one connection, so that the next call may succeed.
fn concerns_one_client(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::io::Read;
    use std::net::{Ipv4Addr, TcpStream};

    use super::super::quota::QuotaLimits;
    use super::*;
    use milena_telemetry::connection_metrics::ConnectionMetrics;

    fn loopback() -> SocketAddr {
        (Ipv4Addr::LOCALHOST, 0).into()
    }

    #[tokio::test]
    async fn binding_a_used_port_returns_address_in_use() {
        let first = Listener::bind(loopback(), &ListenOptions::default()).expect("a free port");
        assert_ne!(first.address().port(), 0);
        let second = Listener::bind(first.address(), &ListenOptions::default());
        assert!(matches!(second, Err(NetError::AddressInUse { .. })));
    }

    #[tokio::test]
    async fn merged_ports_take_turns() {
        let ports =
            [(); 2].map(|()| Listener::bind(loopback(), &ListenOptions::default()).unwrap());
        let [first, second] = ports.each_ref().map(Listener::address);
        let _clients = [first, first, second, second].map(|to| TcpStream::connect(to).unwrap());
        let mut listener = ports.into_iter().reduce(Listener::merge).unwrap();
        let mut order = Vec::new();
        for _ in 0..4 {
            let (stream, _) = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
            order.extend(stream.into_transport().unwrap().local_address());
        }
        assert_eq!(order, [first, second, first, second]);
    }

    #[tokio::test]
    async fn little_is_queued_for_a_client_that_does_not_read() {
        let listener = Listener::bind(loopback(), &ListenOptions::default()).expect("a free port");
        let client = TcpSocket::new_v4().expect("a socket");
        client.set_recv_buffer_size(16 << 10).expect("a size");
        let _client = client.connect(listener.address()).await.expect("accepted");
        let Port::Socket(socket) = &listener.ports[0] else {
            unreachable!("the port is real");
        };
        let (server, _) = socket.accept().await.expect("accepted");
        server.writable().await.expect("an empty buffer");
        let queued: usize = std::iter::from_fn(|| server.try_write(&[0; 4096]).ok()).sum();
        assert!(
            queued <= 2 * UNSENT_BYTES_MAX || !milena_platform::is_linux(),
            "{queued}"
        );
    }

    #[tokio::test]
    async fn connections_beyond_the_address_quota_are_closed_and_others_handed_over() {
        let listener = Listener::bind(loopback(), &ListenOptions::default()).expect("a free port");
        let address = listener.address();
        let metrics = ConnectionMetrics::default();
        let limits = QuotaLimits {
            total: 10,
            per_address: 1,
            overrides: HashMap::new(),
        };
        let quota = ConnectionQuota::new(limits, metrics.clone());
        let shutdown = Shutdown::new();
        let (sender, mut accepted) = tokio::sync::mpsc::unbounded_channel();
        let run = tokio::spawn(listener.run(
            quota.clone(),
            shutdown.clone(),
            Arc::new(RateLimitedWarnings::new("milena::net", PAUSE)),
            move |connection| sender.send(connection).expect("the test listens"),
        ));
        let _first = TcpStream::connect(address).expect("accepted");
        let held = accepted.recv().await.expect("handed over");
        let refused = TcpStream::connect(address).expect("the kernel accepts");
        let end = tokio::task::spawn_blocking(move || (&refused).read(&mut [0; 1]));
        assert_eq!(end.await.expect("no panic").expect("closed, not reset"), 0);
        drop(held);
        assert_eq!(quota.open(), 0);
        assert_eq!((metrics.opened.get(), metrics.open.get()), (1, 0));
        let _third = TcpStream::connect(address).expect("accepted");
        accepted.recv().await.expect("the slot is free again");
        shutdown.begin();
        run.await.expect("the listener returns");
    }
}
