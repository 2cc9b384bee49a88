//! Runs the web console (`milena.console.listener`) on its own port and low-priority thread.
//!
//! Pages therefore use neither the connections of health probes nor the threads of the data path.
//! Invariant: the broker runs even if the port cannot be bound or the thread cannot be started.

mod host;
mod logins;
mod openid;

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::LocalSet;

use self::host::BrokerHost;
use self::openid::OpenIdProvider;
use super::StartError;
use super::connection_acceptor::AcceptorParts;
use super::world::World;
use crate::embedding::InProcess;
use crate::monitoring::{HttpPort, spawn_low_priority};
use milena_config::ServerConfig;
use milena_config::console::{ConsoleConfig, Https};
use milena_console::{Console, REQUEST_BYTES_MAX, Settings};
use milena_net::LocalBoxFuture;
use milena_net::http::{self, Body, Request, Response, ServerOptions, Site};
use milena_net::listener::Listener;
use milena_net::tls::{TlsAcceptor, TlsSettings};

/// How often the TLS files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The console of one node.
#[derive(Default)]
pub(super) struct ConsoleServer {
    /// The bound address, once the port is open.
    pub(super) address: Arc<OnceLock<SocketAddr>>,
    /// `None` if the console is disabled or has been started.
    endpoint: Option<Endpoint>,
    /// The thread, and a channel that closes when it ends.
    thread: Option<(JoinHandle<()>, oneshot::Receiver<()>)>,
}

struct Endpoint {
    config: ConsoleConfig,
    port: HttpPort,
    tls: Option<(Arc<TlsAcceptor>, TlsSettings)>,
}

impl ConsoleServer {
    /// Loads the console's certificate, if it has one. A simulated broker has no console.
    pub(super) fn load(config: &ServerConfig, world: &World) -> Result<ConsoleServer, StartError> {
        let mut server = ConsoleServer::default();
        let Some(console) = config.console().filter(|_| !world.one_thread) else {
            return Ok(server);
        };
        let tls = (console.https == Https::On)
            .then(|| {
                let settings = config.console_tls_settings()?;
                Ok((Arc::new(TlsAcceptor::new(settings.clone())?), settings))
            })
            .transpose()
            .map_err(|error: milena_net::tls::TlsError| StartError::Listener {
                listener: "console (milena.console.https=on)".to_owned(),
                source: error.into(),
            })?;
        let port = HttpPort {
            network: Arc::clone(&world.outside),
            address: console.address.clone(),
            bound: Arc::clone(&server.address),
            purpose: "the web console",
            key: "milena.console.listener",
        };
        server.endpoint = Some(Endpoint {
            config: console,
            port,
            tls,
        });
        Ok(server)
    }

    /// Binds the port and starts the thread, which runs until the broker begins to shut down.
    pub(super) fn start(&mut self, parts: AcceptorParts, in_process: &Arc<InProcess>) {
        let Some(endpoint) = self.endpoint.take() else {
            return;
        };
        let listener = endpoint.port.bind();
        let in_process = Arc::clone(in_process);
        let (alive, ended) = oneshot::channel();
        let run = move || {
            let _alive: oneshot::Sender<()> = alive;
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            match runtime {
                Ok(runtime) => {
                    let tasks = LocalSet::new();
                    tasks.block_on(&runtime, endpoint.serve(listener, parts, in_process));
                    // The tasks may use the runtime while they are dropped.
                    let _context = runtime.enter();
                    drop(tasks);
                }
                Err(error) => log::warn!("cannot start the web console: {error}"),
            }
        };
        match spawn_low_priority("milena-console", run) {
            Ok(thread) => self.thread = Some((thread, ended)),
            Err(error) => log::warn!("cannot start the web console: {error}"),
        }
    }

    /// Waits for the thread to end. The broker's shutdown must have begun.
    pub(super) async fn join(&mut self) {
        if let Some((thread, ended)) = self.thread.take() {
            let _ = ended.await;
            // A thread that panicked has ended too.
            let _ = thread.join();
        }
    }
}

impl Endpoint {
    async fn serve(
        self,
        listener: Option<Listener>,
        parts: AcceptorParts,
        in_process: Arc<InProcess>,
    ) {
        let shutdown = in_process.shutdown.clone();
        let Some(listener) = self.port.or_retry(listener, &shutdown).await else {
            return;
        };
        let url = self.config.url(listener.address());
        log::info!("the web console is served at {url}");
        let public_url = self
            .config
            .public_url
            .map(|url| (url.origin, url.base_path));
        let (public_origin, base_path) = public_url.unzip();
        let settings = Settings {
            node_id: in_process.broker.0,
            cluster_id: parts.facts.cluster_id.clone(),
            public_origin,
            base_path: base_path.unwrap_or_default(),
            trusted_proxies: self.config.trusted_proxies,
            is_read_only: self.config.is_read_only,
            requires_login: self.config.requires_login,
            is_https: self.config.https != Https::Off,
            host_names: self.config.host_names,
        };
        let options = ServerOptions {
            // Queries contain ids, and browsers send the cookies of all local servers.
            head_bytes_max: 64 << 10,
            body_bytes_max: REQUEST_BYTES_MAX,
            // Behind a proxy, all users have the same address.
            connections_per_address_max: 48,
            stream_timeout: Duration::from_secs(15 * 60),
            keep_alive: true,
            tls: self.tls.as_ref().map(|(acceptor, _)| Arc::clone(acceptor)),
        };
        if let Some((acceptor, settings)) = self.tls {
            tokio::task::spawn_local(reload_tls(acceptor, settings));
        }
        let sign_on = self.config.single_sign_on;
        let provider = sign_on.and_then(|it| OpenIdProvider::new(it, &parts, self.port.network));
        let host = BrokerHost::new(parts, in_process, provider);
        let console = Console::new(Rc::new(host), settings);
        tokio::task::spawn_local(console.clone().run());
        http::serve(listener, Rc::new(ConsoleSite(console)), options, shutdown).await;
    }
}

/// Applies renewed certificates to new connections.
async fn reload_tls(acceptor: Arc<TlsAcceptor>, settings: TlsSettings) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        match acceptor.renew(settings.clone()) {
            Ok(false) => {}
            Ok(true) => log::info!("the web console reloaded its TLS certificates"),
            Err(error) => {
                log::warn!("the web console keeps its previous TLS certificates: {error}")
            }
        }
    }
}

struct ConsoleSite(Console);

impl Site for ConsoleSite {
    fn respond(&self, request: Request, peer: IpAddr) -> LocalBoxFuture<'_, Response> {
        Box::pin(async move {
            self.0.handle(request, peer).await.map(|body| match body {
                milena_console::Body::Full(bytes) => Body::Full(bytes),
                milena_console::Body::Stream(chunks) => Body::Stream(chunks),
            })
        })
    }
}
