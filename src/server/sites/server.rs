//! The port, the certificate and the thread of a site.
//!
//! Each therefore uses neither the connections of health probes nor the threads of the data path.
//! Invariant: the broker runs even if the port cannot be bound or the thread cannot be started.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::monitoring::{CertificateWatch, HttpPort};
use crate::threads::LocalThread;
use milena_actors::runtime::clock::Clock;
use milena_config::console::Https;
use milena_config::{Address, ServerConfig};
use milena_net::http::{self, ServerOptions, Site};
use milena_net::listener::Listener;
use milena_net::tls::{TlsAcceptor, TlsError, TlsSettings};
use milena_net::{NetError, Network, Shutdown};
use milena_telemetry::metrics::Metrics;

/// How often the TLS files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The names of a server.
#[derive(Clone, Copy)]
pub(super) struct Names {
    /// As in `listener.name.NAME.ssl.*`.
    pub(super) short: &'static str,
    /// For the log.
    pub(super) purpose: &'static str,
    pub(super) listener_key: &'static str,
    pub(super) https_key: &'static str,
}

/// What the servers need before the broker has started.
pub(crate) struct Ports<'a> {
    pub network: &'a Arc<dyn Network>,
    pub is_simulated: bool,
    pub metrics: &'a Metrics,
    pub clock: Clock,
}

/// Why a site prevents the start of its broker.
pub(crate) struct SiteError {
    /// The site, and the setting that is at fault.
    pub listener: String,
    pub source: NetError,
}

impl SiteError {
    /// Reports a site that `key` enables in a program without its Cargo feature.
    pub(super) fn not_built(names: Names, key: &str, feature: &str, port: u16) -> SiteError {
        SiteError {
            listener: format!("{} ({key}=true)", names.short),
            source: NetError::Bind {
                address: ([0, 0, 0, 0], port).into(),
                source: std::io::Error::other(format!(
                    "the program was built without Milena's Cargo feature `{feature}`"
                )),
            },
        }
    }
}

/// The default is a disabled server.
#[derive(Default)]
pub(crate) struct HttpServer {
    /// The bound address, once the port is open.
    pub address: Arc<OnceLock<SocketAddr>>,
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
        ports: &Ports<'_>,
    ) -> Result<HttpServer, SiteError> {
        let name = names.short;
        let tls = (https == Https::On)
            .then(|| {
                let settings = config.https_settings(name)?;
                Ok((Arc::new(TlsAcceptor::new(settings.clone())?), settings))
            })
            .transpose()
            .map_err(|error: TlsError| SiteError {
                listener: format!("{name} ({}=on)", names.https_key),
                source: error.into(),
            })?;
        let port = HttpPort {
            network: Arc::clone(ports.network),
            address,
            bound: Arc::default(),
            purpose: names.purpose,
            key: names.listener_key,
        };
        let watch = || CertificateWatch::new(name, false, ports.metrics, ports.clock);
        Ok(HttpServer {
            address: Arc::clone(&port.bound),
            endpoint: Some(Endpoint {
                names,
                port,
                watch: tls.is_some().then(watch),
                tls,
                is_simulated: ports.is_simulated,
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

    pub(super) async fn join(&mut self) {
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
