//! The network abstraction: name resolution, listening and connecting.
//!
//! The network is injected, like the disk. [`SystemNetwork`] uses the operating system; the
//! simulation provides a deterministic one. Nothing else in the library opens a socket.

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};

use super::connect_race::connect_to_any;
use super::error::NetError;
use super::listener::{ListenOptions, Listener};
use super::transport::Transport;

/// A connection attempt in progress.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Transport>> + Send>>;

/// Resolves names, opens listeners and makes outgoing connections.
pub trait Network: Send + Sync {
    /// Returns all addresses of a host name. It blocks, so it is meant for startup and
    /// administrative operations.
    ///
    /// # Errors
    /// If the name cannot be resolved.
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>>;

    /// Opens a listener; port 0 lets the network choose. Requires a tokio runtime.
    ///
    /// # Errors
    /// [`NetError::AddressInUse`] if the address already has a listener.
    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError>;

    /// Connects to `host:port`. The caller applies the timeout. Requires a tokio runtime.
    fn connect(&self, host: &str, port: u16) -> Connecting;

    /// The SASL session lifetime of the last connection to this address (KIP-368), or `None` if
    /// unlimited.
    fn lifetime(&self, _host: &str, _port: u16) -> Option<Duration> {
        None
    }
}

/// The operating system's sockets and resolver.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemNetwork;

impl Network for SystemNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        or_loopback((host, port).to_socket_addrs(), host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        Listener::bind(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let host = host.to_owned();
        Box::pin(async move {
            let addresses = or_loopback(lookup_host((host.clone(), port)).await, &host, port)?;
            let stream = connect_to_any(addresses, TcpStream::connect).await?;
            stream.set_nodelay(true)?;
            Ok(Transport::Tcp(stream))
        })
    }
}

/// Returns the addresses of a lookup, or 127.0.0.1 if the lookup of `localhost` failed. That name is
/// a default, and a chroot or a minimal container may have no `/etc/hosts`.
fn or_loopback(
    lookup: io::Result<impl Iterator<Item = SocketAddr>>,
    host: &str,
    port: u16,
) -> io::Result<Vec<SocketAddr>> {
    match lookup {
        Ok(addresses) => Ok(addresses.collect()),
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            Ok(vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))])
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn only_localhost_has_an_address_after_a_failed_lookup() {
        let failed = || Err::<std::iter::Empty<SocketAddr>, _>(io::Error::other("unknown name"));
        assert_eq!(
            or_loopback(failed(), "localhost", 7).unwrap(),
            [SocketAddr::from((Ipv4Addr::LOCALHOST, 7))]
        );
        assert!(or_loopback(failed(), "localhost.example", 7).is_err());
    }

    #[tokio::test]
    async fn the_system_network_resolves_and_connects_by_name() {
        let network = SystemNetwork;
        let addresses = network
            .resolve("localhost", 0)
            .expect("every machine has it");
        let listener = std::net::TcpListener::bind(&*addresses).expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let connected = network.connect("localhost", port).await;
        let (accepted, _) = listener.accept().expect("a connection");
        let (Ok(Transport::Tcp(mut ours)), Ok(Transport::Tcp(mut theirs))) =
            (connected, Transport::from_accepted(accepted))
        else {
            panic!("both ends are sockets");
        };
        ours.write_all(b"hello").await.expect("open");
        drop(ours);
        let mut received = String::new();
        theirs.read_to_string(&mut received).await.expect("text");
        assert_eq!(received, "hello");
    }
}
