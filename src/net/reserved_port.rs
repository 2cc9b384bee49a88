//! Reserves a port for a listener that starts, or restarts, later.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A bound port that is not listening. The operating system does not assign it to other sockets,
/// but a listener can bind it explicitly. Dropping the value releases the port.
///
/// Outside Linux the socket would block the listener, so the port is only chosen and not held.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    _socket: Option<TcpSocket>,
}

impl ReservedPort {
    /// Reserves a free loopback port.
    ///
    /// # Errors
    /// If no port is free.
    pub fn on_loopback() -> io::Result<ReservedPort> {
        let socket = TcpSocket::new_v4()?;
        // Listeners also set SO_REUSEADDR, which lets several sockets bind while one listens.
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(ReservedPort {
            address: socket.local_addr()?,
            _socket: milena_platform::socket::can_listen_on_bound_port().then_some(socket),
        })
    }

    /// The reserved address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;
    use crate::listener::{ListenOptions, Listener};

    #[tokio::test]
    async fn a_reserved_port_can_be_listened_on_repeatedly() {
        let port = ReservedPort::on_loopback().unwrap();
        let address = port.address();
        for _ in 0..2 {
            assert!(TcpStream::connect(address).is_err());
            let listener = Listener::bind(address, &ListenOptions::default()).unwrap();
            assert!(TcpStream::connect(address).is_ok());
            drop(listener);
        }
    }
}
