//! Binds the port of an HTTP server. Invariant: a port that cannot be bound never stops the broker.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_config::Address;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{BindAddresses, Network, Shutdown, http};

/// The delay before retrying to bind the port.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The configured address of an HTTP server.
pub(crate) struct HttpPort {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) address: Address,
    /// Receives the bound address.
    pub(crate) bound: Arc<OnceLock<SocketAddr>>,
    /// What the server serves, and the key of its address, for the log.
    pub(crate) purpose: &'static str,
    pub(crate) key: &'static str,
}

impl HttpPort {
    /// Makes the first attempt to bind the port, and logs a failure.
    pub(crate) fn bind(&self) -> Option<Listener> {
        let log_failure = |reason: &String| {
            log::warn!(
                "cannot serve {}: {reason}; retrying every {} s. Free the port or change {}",
                self.purpose,
                RETRY_INTERVAL.as_secs(),
                self.key
            );
        };
        self.try_bind().inspect_err(log_failure).ok()
    }

    /// Returns the listener of the first attempt, or else retries until shutdown.
    pub(crate) async fn or_retry(
        &self,
        mut listener: Option<Listener>,
        shutdown: &Shutdown,
    ) -> Option<Listener> {
        while listener.is_none() {
            tokio::select! {
                () = shutdown.begun() => return None,
                () = tokio::time::sleep(RETRY_INTERVAL) => listener = self.try_bind().ok(),
            }
        }
        listener
    }

    fn try_bind(&self) -> Result<Listener, String> {
        let network = &*self.network;
        let options = ListenOptions {
            backlog: http::BACKLOG,
            ..ListenOptions::default()
        };
        let listener = BindAddresses::resolve(network, &self.address.host, self.address.port)
            .map_err(|error| format!("{}: {error}", self.address))?
            .listen(network, &options)
            .map_err(|error| error.to_string())?;
        let _ = self.bound.set(listener.address());
        Ok(listener)
    }
}
