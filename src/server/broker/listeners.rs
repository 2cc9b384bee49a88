//! Binds, advertises and closes the broker's client listeners.
//!
//! Used on the thread of the broker's actix `System`. Invariants: an address is advertised only
//! after its port is bound. Connections are accepted only after it is advertised; until then they
//! wait in the kernel's backlog.

use std::sync::Arc;

use actix::prelude::*;
use tokio::task::JoinHandle;

use super::StartError;
use super::connection_acceptor::{self, ConnectionAcceptor};
use super::tls::Tls;
use crate::embedding::{AddListenerError, ListenerAddresses, in_process_host};
use milena_api::connection::IN_PROCESS;
use milena_config::{Listener as ListenerConfig, ServerConfig};
use milena_metadata::Endpoint;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{BindAddresses, ConnectionQuota, Network, Shutdown};
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::BrokerId;

/// The port advertised to in-process connections. Their host name never resolves (RFC 2606), so a
/// client that tries to connect to it fails clearly.
const IN_PROCESS_PORT: u16 = 9092;

/// The accept loops of a broker's client listeners.
pub(super) struct Listeners {
    network: Arc<dyn Network>,
    tls: Arc<Tls>,
    options: ListenOptions,
    listening: ListenerAddresses,
    acceptors: Arc<[Addr<ConnectionAcceptor>]>,
    quota: ConnectionQuota,
    shutdown: Shutdown,
    warnings: Arc<RateLimitedWarnings>,
    accepting: Vec<JoinHandle<()>>,
}

impl Listeners {
    /// Creates an empty set, whose connections will go to `acceptors`.
    pub(super) fn new(
        config: &ServerConfig,
        network: Arc<dyn Network>,
        tls: Arc<Tls>,
        acceptors: Arc<[Addr<ConnectionAcceptor>]>,
        quota: ConnectionQuota,
        shutdown: Shutdown,
    ) -> Listeners {
        Listeners {
            network,
            tls,
            options: options(config),
            listening: ListenerAddresses::default(),
            acceptors,
            quota,
            shutdown,
            warnings: Arc::new(RateLimitedWarnings::new(
                "milena::net",
                std::time::Duration::from_secs(1),
            )),
            accepting: Vec::new(),
        }
    }

    pub(super) fn listening(&self) -> ListenerAddresses {
        self.listening.clone()
    }

    /// Starts accepting connections on a bound listener.
    pub(super) fn open(&mut self, name: &str, listener: Listener) {
        self.listening.add(name, listener.address());
        self.accepting
            .push(milena_net::spawn(connection_acceptor::accept(
                listener,
                Arc::from(name),
                self.tls.acceptor(name),
                Arc::clone(&self.acceptors),
                self.quota.for_listener(name),
                self.shutdown.clone(),
                Arc::clone(&self.warnings),
            )));
    }

    /// Binds a port, and returns it with the endpoint to advertise.
    pub(super) fn prepare(&self, address: &str) -> Result<(Endpoint, Listener), AddListenerError> {
        let refused = |reason: &str| AddListenerError::Address {
            address: address.to_owned(),
            reason: reason.to_owned(),
        };
        let (host, port) = host_and_port(address).ok_or_else(|| refused("expected host:port"))?;
        let addresses = BindAddresses::resolve(&*self.network, host, port)
            .map_err(|error| refused(&error.to_string()))?;
        if addresses.is_wildcard() {
            return Err(refused(
                "a wildcard address cannot be advertised to clients; use an address of this machine",
            ));
        }
        let listener = addresses.listen(&*self.network, &self.options)?;
        let endpoint = Endpoint {
            listener: self.listening.new_name(),
            host: host.to_owned(),
            port: listener.address().port(),
        };
        Ok((endpoint, listener))
    }

    /// Waits until all sockets are closed. The shutdown must have been signalled.
    pub(super) async fn closed(&mut self) {
        for accepting in self.accepting.drain(..) {
            // A task that panicked has closed its socket too.
            let _ = accepting.await;
        }
    }
}

/// Splits `host:port`. An IPv6 host is in brackets.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

fn options(config: &ServerConfig) -> ListenOptions {
    let bytes = |bytes: Option<usize>| bytes.and_then(|bytes| u32::try_from(bytes).ok());
    ListenOptions {
        backlog: config.sockets.backlog,
        send_buffer_bytes: bytes(config.sockets.send_buffer_bytes),
        receive_buffer_bytes: bytes(config.sockets.receive_buffer_bytes),
    }
}

/// Binds the ports of these listeners.
pub(super) fn bind(
    listeners: &[ListenerConfig],
    config: &ServerConfig,
    network: &dyn Network,
) -> Result<Vec<Listener>, StartError> {
    let options = options(config);
    let bind = |listener: &ListenerConfig| {
        let unknown_host = |error: std::io::Error| StartError::Host {
            listener: listener.to_string(),
            reason: error.to_string(),
        };
        let not_opened = |source| StartError::Listener {
            listener: listener.to_string(),
            source,
        };
        BindAddresses::resolve(network, &listener.bind.host, listener.bind.port)
            .map_err(unknown_host)?
            .listen(network, &options)
            .map_err(not_opened)
    };
    listeners.iter().map(bind).collect()
}

/// Returns the endpoints to advertise: each listener with its bound port, plus the in-process
/// endpoint.
pub(super) fn endpoints(
    configured: &[ListenerConfig],
    bound: &[Listener],
    node: BrokerId,
) -> Vec<Endpoint> {
    let in_process = Endpoint {
        listener: IN_PROCESS.to_owned(),
        host: in_process_host(node),
        port: IN_PROCESS_PORT,
    };
    configured
        .iter()
        .zip(bound)
        .filter(|(listener, _)| listener.is_advertised())
        .map(|(listener, bound)| Endpoint {
            listener: listener.name.clone(),
            host: listener.advertised.host.clone(),
            port: match listener.advertised.port {
                0 => bound.address().port(),
                port => port,
            },
        })
        .chain([in_process])
        .collect()
}
