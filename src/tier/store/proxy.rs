//! Opens connections through an HTTP proxy, with the CONNECT method (RFC 9110).
//!
//! TLS runs inside the tunnel, so the proxy sees neither credentials nor records.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, Transport};

const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// A network whose outgoing connections are tunnels.
pub(super) struct ProxyNetwork {
    network: Arc<dyn Network>,
    proxy: (String, u16),
}

impl ProxyNetwork {
    pub(super) fn new(network: Arc<dyn Network>, proxy: (String, u16)) -> ProxyNetwork {
        ProxyNetwork { network, proxy }
    }
}

impl Network for ProxyNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.network.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.network.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let connecting = self.network.connect(&self.proxy.0, self.proxy.1);
        let target = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        Box::pin(async move {
            let tunnel = async { open_tunnel(connecting.await?, &target).await };
            tunnel.await.map_err(|error| {
                io::Error::new(error.kind(), format!("milena.tier.proxy.url: {error}"))
            })
        })
    }
}

async fn open_tunnel(mut transport: Transport, target: &str) -> io::Result<Transport> {
    let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n");
    transport.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    // A larger read could take bytes that belong to the tunnel.
    while !response.ends_with(b"\r\n\r\n") {
        if response.len() == RESPONSE_BYTES_MAX {
            return Err(io::Error::other("the proxy's response is too long"));
        }
        response.push(transport.read_u8().await?);
    }
    let status = response.split(|byte| *byte == b' ').nth(1);
    match status.and_then(|status| str::from_utf8(status.get(..3)?).ok()?.parse().ok()) {
        Some(200..300_u16) => Ok(transport),
        Some(status) => Err(io::Error::other(format!(
            "the proxy refused the connection with status {status}"
        ))),
        None => Err(io::Error::other("the response is not from an HTTP proxy")),
    }
}
