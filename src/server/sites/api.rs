//! Runs the HTTP API (`milena.http.api.listener`) on its own port and thread.
//!
//! While it is disabled, neither exists. Without the Cargo feature `http-api`, enabling it is an error.

#[cfg(feature = "http-api")]
pub(super) mod service;

use super::server::{HttpServer, Names, Ports, SiteError};
use milena_config::ServerConfig;
use milena_config::http_api::{ENABLE, HTTPS, LISTENER, TLS_NAME};

const NAMES: Names = Names {
    short: TLS_NAME,
    purpose: "the HTTP API",
    listener_key: LISTENER,
    https_key: HTTPS,
};

pub(super) fn load(config: &ServerConfig, ports: &Ports<'_>) -> Result<HttpServer, SiteError> {
    let Some(endpoint) = config.http_api().map(|api| api.endpoint) else {
        return Ok(HttpServer::default());
    };
    if !cfg!(feature = "http-api") {
        return Err(SiteError::not_built(
            NAMES,
            ENABLE,
            "http-api",
            endpoint.address.port,
        ));
    }
    HttpServer::load(NAMES, endpoint.address, endpoint.https, config, ports)
}
