//! The port, the certificate and the thread of the web console or of the schema registry.
//!
//! Each therefore uses neither the connections of health probes nor the threads of the data path.
//! Invariant: the broker runs even if the port cannot be bound or the thread cannot be started.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::StartError;
use super::certificate_watch::CertificateWatch;
use super::local_thread::LocalThread;
use super::world::World;
use crate::monitoring::HttpPort;
use milena_actors::runtime::clock::Clock;
use milena_api::registry_link::RegistryLink;
use milena_config::console::Https;
use milena_config::{Address, ServerConfig};
use milena_net::Shutdown;
use milena_net::http::{self, ServerOptions, Site};
use milena_net::listener::Listener;
use milena_net::tls::{TlsAcceptor, TlsError, TlsSettings};
use milena_telemetry::metrics::Metrics;

/// How often the TLS files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The names of a server.
#[derive(Clone, Copy)]
pub(super) struct Names {
    /// As in `milena.NAME.https` and `listener.name.NAME.ssl.*`.
    pub(super) short: &'static str,
    /// For the log.
    pub(super) purpose: &'static str,
    pub(super) listener_key: &'static str,
}

/// The services of one broker that have a thread from its start.
pub(super) struct Sites {
    pub(super) console: HttpServer,
    pub(super) registry: HttpServer,
    pub(super) registry_link: Option<Arc<RegistryLink>>,
    pub(super) tables: Option<LocalThread>,
}

impl Sites {
    /// Makes the servers report the expiry of their certificates.
    pub(super) fn watch_certificates(&mut self, metrics: &Metrics, clock: Clock) {
        for endpoint in self
            .console
            .endpoint
            .iter_mut()
            .chain(&mut self.registry.endpoint)
        {
            let watch = || CertificateWatch::new(endpoint.names.short, false, metrics, clock);
            endpoint.watch = endpoint.tls.is_some().then(watch);
        }
    }

    /// Waits for the threads to end. The broker's shutdown must have begun.
    pub(super) async fn join(&mut self) {
        self.console.join().await;
        self.registry.join().await;
        if let Some(thread) = self.tables.take() {
            thread.join().await;
        }
    }
}

/// The default is a disabled server.
#[derive(Default)]
pub(super) struct HttpServer {
    /// The bound address, once the port is open.
    pub(super) address: Arc<OnceLock<SocketAddr>>,
    /// `None` if the server is disabled or has been started.
    endpoint: Option<Endpoint>,
    /// The thread, and a channel that closes when it ends.
    thread: Option<LocalThread>,
}

struct Endpoint {
    names: Names,
    port: HttpPort,
    tls: Option<(Arc<TlsAcceptor>, TlsSettings)>,
    watch: Option<CertificateWatch>,
    is_simulated: bool,
}

impl HttpServer {
    /// Loads the certificate, if the server has one.
    pub(super) fn load(
        names: Names,
        address: Address,
        https: Https,
        config: &ServerConfig,
        world: &World,
    ) -> Result<HttpServer, StartError> {
        let name = names.short;
        let tls = (https == Https::On)
            .then(|| {
                let settings = config.https_settings(name)?;
                Ok((Arc::new(TlsAcceptor::new(settings.clone())?), settings))
            })
            .transpose()
            .map_err(|error: TlsError| StartError::Listener {
                listener: format!("{name} (milena.{name}.https=on)"),
                source: error.into(),
            })?;
        let port = HttpPort {
            network: Arc::clone(&world.outside),
            address,
            bound: Arc::default(),
            purpose: names.purpose,
            key: names.listener_key,
        };
        Ok(HttpServer {
            address: Arc::clone(&port.bound),
            endpoint: Some(Endpoint {
                names,
                port,
                tls,
                watch: None,
                is_simulated: world.one_thread,
            }),
            thread: None,
        })
    }

    /// Binds the port and starts the thread, which runs until `shutdown` begins. `prepare` is called
    /// on that thread at once, and its result with the address once the port is open.
    pub(super) fn start<S: FnOnce(SocketAddr) -> Rc<dyn Site> + 'static>(
        &mut self,
        options: ServerOptions,
        shutdown: Shutdown,
        prepare: impl FnOnce() -> S + Send + 'static,
    ) {
        let Some(endpoint) = self.endpoint.take() else {
            return;
        };
        let listener = endpoint.port.bind();
        let name = endpoint.names.short;
        let is_simulated = endpoint.is_simulated;
        let serve = move || Box::pin(endpoint.serve(listener, options, shutdown, prepare)) as _;
        self.thread = LocalThread::spawn(name, is_simulated, Box::new(serve));
    }

    async fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            thread.join().await;
        }
    }
}

impl Endpoint {
    async fn serve<S: FnOnce(SocketAddr) -> Rc<dyn Site>>(
        self,
        listener: Option<Listener>,
        mut options: ServerOptions,
        shutdown: Shutdown,
        prepare: impl FnOnce() -> S,
    ) {
        let site = prepare();
        let Some(listener) = self.port.or_retry(listener, &shutdown).await else {
            return;
        };
        if let Some((acceptor, settings)) = self.tls {
            options.tls = Some(Arc::clone(&acceptor));
            milena_net::spawn(reload_tls(
                self.names.purpose,
                acceptor,
                settings,
                self.watch,
            ));
        }
        let site = site(listener.address());
        http::serve(listener, site, options, shutdown).await;
    }
}

/// Applies renewed certificates to new connections.
async fn reload_tls(
    purpose: &str,
    acceptor: Arc<TlsAcceptor>,
    settings: TlsSettings,
    mut watch: Option<CertificateWatch>,
) {
    loop {
        if let Some(watch) = &mut watch {
            watch.update(&acceptor.lifetimes(), &settings);
        }
        tokio::time::sleep(RELOAD_INTERVAL).await;
        match acceptor.renew(settings.clone()) {
            Ok(false) => {}
            Ok(true) => log::info!("{purpose} reloaded its TLS certificates"),
            Err(error) => log::warn!("{purpose} keeps its previous TLS certificates: {error}"),
        }
    }
}
