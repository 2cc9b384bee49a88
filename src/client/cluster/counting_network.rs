//! Counts the connections that a client has made.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network};

pub(super) struct CountingNetwork {
    pub inner: Arc<dyn Network>,
    pub connections: Arc<AtomicU64>,
}

impl Network for CountingNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.inner.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let connecting = self.inner.connect(host, port);
        let connections = Arc::clone(&self.connections);
        Box::pin(async move {
            let transport = connecting.await?;
            connections.fetch_add(1, Ordering::Relaxed);
            Ok(transport)
        })
    }

    fn lifetime(&self, host: &str, port: u16) -> Option<Duration> {
        self.inner.lifetime(host, port)
    }
}
