//! Runs the web console (`milena.console.listener`) on its own port and low-priority thread.

mod host;
mod openid;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use self::host::BrokerHost;
use self::openid::OpenIdProvider;
use super::StartError;
use super::connection_acceptor::AcceptorParts;
use super::http_server::{HttpServer, Names};
use super::world::World;
use crate::embedding::InProcess;
use milena_config::ServerConfig;
use milena_config::console::{Https, TLS_NAME};
use milena_console::{Console, REQUEST_BYTES_MAX, Settings};
use milena_net::http::{Body, Request, Response, ServerOptions, Site};
use milena_net::{LocalBoxFuture, Network};

const NAMES: Names = Names {
    short: TLS_NAME,
    purpose: "the web console",
    listener_key: "milena.console.listener",
};

/// A simulated broker has no console.
pub(super) fn load(config: &ServerConfig, world: &World) -> Result<HttpServer, StartError> {
    match config.console().filter(|_| !world.one_thread) {
        Some(console) => HttpServer::load(NAMES, console.address, console.https, config, world),
        None => Ok(HttpServer::default()),
    }
}

/// `outside` is the network to the identity provider.
pub(super) fn start(
    server: &mut HttpServer,
    config: &ServerConfig,
    parts: AcceptorParts,
    in_process: Arc<InProcess>,
    outside: Arc<dyn Network>,
) {
    let Some(config) = config.console() else {
        return;
    };
    let options = ServerOptions {
        // Queries contain ids, and browsers send the cookies of all local servers.
        head_bytes_max: 64 << 10,
        body_bytes_max: REQUEST_BYTES_MAX,
        stream_timeout: Duration::from_secs(15 * 60),
        keep_alive: true,
        ..ServerOptions::default()
    };
    let shutdown = in_process.shutdown.clone();
    let site = move |address| -> Rc<dyn Site> {
        milena_platform::process::lower_thread_priority();
        log::info!("the web console is served at {}", config.url(address));
        let (public_origin, base_path) = config
            .public_url
            .map(|url| (url.origin, url.base_path))
            .unzip();
        let settings = Settings {
            node_id: in_process.broker.0,
            cluster_id: parts.facts.cluster_id.clone(),
            has_registry: parts.registry.is_some(),
            public_origin,
            base_path: base_path.unwrap_or_default(),
            trusted_proxies: config.trusted_proxies,
            audit: parts.audit.clone(),
            is_read_only: config.is_read_only,
            requires_login: config.requires_login,
            is_https: config.https != Https::Off,
            host_names: config.host_names,
        };
        let provider = config
            .single_sign_on
            .and_then(|it| OpenIdProvider::new(it, &parts, outside));
        let console = Console::new(
            Rc::new(BrokerHost::new(parts, in_process, provider)),
            settings,
        );
        milena_net::spawn(console.clone().run());
        Rc::new(ConsoleSite(console))
    };
    server.start(options, shutdown, || site);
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
