//! Runs the web console (`milena.console.listener`) on its own port and low-priority thread.

mod host;
mod openid;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use self::host::BrokerHost;
use self::openid::OpenIdProvider;
use super::server::{HttpServer, Names, Ports, SiteError};
use crate::embedding::InProcess;
use crate::handles::{Handles, LoginRules};
use milena_config::ServerConfig;
use milena_config::console::{Https, TLS_NAME};
use milena_console::{Console, REQUEST_BYTES_MAX, Settings};
use milena_net::LocalBoxFuture;
use milena_net::http::{Body, Request, Response, ServerOptions, Site};

const NAMES: Names = Names {
    short: TLS_NAME,
    purpose: "the web console",
    listener_key: "milena.console.listener",
    https_key: "milena.console.https",
};

/// A simulated broker has no console.
pub(super) fn load(config: &ServerConfig, ports: &Ports<'_>) -> Result<HttpServer, SiteError> {
    match config.console().filter(|_| !ports.is_simulated) {
        Some(console) => HttpServer::load(NAMES, console.address, console.https, config, ports),
        None => Ok(HttpServer::default()),
    }
}

pub(super) fn start(
    server: &mut HttpServer,
    config: &ServerConfig,
    handles: &Handles,
    logins: &LoginRules,
    in_process: &Arc<InProcess>,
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
    let shutdown = handles.shutdown.clone();
    let handles = handles.clone();
    let logins = logins.clone();
    let in_process = Arc::clone(in_process);
    let site = move |address| -> Rc<dyn Site> {
        milena_platform::process::lower_thread_priority();
        log::info!("the web console is served at {}", config.url(address));
        let (public_origin, base_path) = config
            .public_url
            .map(|url| (url.origin, url.base_path))
            .unzip();
        let settings = Settings {
            node_id: in_process.broker.0,
            cluster_id: handles.facts.cluster_id.clone(),
            has_registry: handles.registry.is_some(),
            public_origin,
            base_path: base_path.unwrap_or_default(),
            trusted_proxies: config.trusted_proxies,
            audit: handles.audit.clone(),
            is_read_only: config.is_read_only,
            requires_login: config.requires_login,
            is_kerberos_only: logins.is_kerberos_only(),
            is_https: config.https != Https::Off,
            host_names: config.host_names,
        };
        let provider = config
            .single_sign_on
            .and_then(|config| OpenIdProvider::new(config, &handles, &logins));
        let console = Console::new(
            Rc::new(BrokerHost::new(handles, &logins, in_process, provider)),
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
