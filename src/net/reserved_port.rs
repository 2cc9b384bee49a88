//! Ports that are kept for somebody who will listen there later, or again.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A port of this machine that the system gives to nobody else, and to which nobody connects, until
/// somebody asks for it by its number. It is free when this is dropped.
#[derive(Debug)]
pub struct ReservedPort(TcpSocket);

impl ReservedPort {
    /// Any free port for connections from this machine.
    ///
    /// # Errors
    /// When there is none.
    pub fn on_loopback() -> io::Result<ReservedPort> {
        let socket = TcpSocket::new_v4()?;
        // As those who will listen there have it: several may be bound, and one may listen.
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        Ok(ReservedPort(socket))
    }

    /// Its address.
    ///
    /// # Errors
    /// What the system says.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;
    use crate::listener::{ListenOptions, Listener};

    #[tokio::test]
    async fn who_asks_for_a_reserved_port_listens_there_as_often_as_it_likes() {
        let port = ReservedPort::on_loopback().unwrap();
        let address = port.address().unwrap();
        for _ in 0..2 {
            assert!(TcpStream::connect(address).is_err());
            let listener = Listener::bind(address, &ListenOptions::default()).unwrap();
            assert!(TcpStream::connect(address).is_ok());
            drop(listener);
        }
    }
}
