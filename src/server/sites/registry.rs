//! Starts the schema registry: its port and thread, and the hosts of its log's shard.
//!
//! While the registry is disabled, none of them exists. Without the Cargo feature `registry`, enabling
//! it is an error.

#[cfg(any(test, feature = "registry"))]
pub(super) mod service;

use std::sync::Arc;

use actix::Recipient;

use super::server::{HttpServer, Names, Ports, SiteError};
use milena_actors::control_plane::MetadataChanged;
use milena_actors::groups::context::CoordinatorSettings;
use milena_actors::partition::host::{HostIndex, PartitionRouter};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::placement::Placement;
use milena_actors::schema_log::SchemaLog;
use milena_api::registry_link::RegistryLink;
use milena_config::ServerConfig;
use milena_config::registry::{ENABLE, HTTPS, LISTENER, TLS_NAME};

const NAMES: Names = Names {
    short: TLS_NAME,
    purpose: "the schema registry",
    listener_key: LISTENER,
    https_key: HTTPS,
};

pub(super) fn load(config: &ServerConfig, ports: &Ports<'_>) -> Result<HttpServer, SiteError> {
    let Some(endpoint) = config.registry().map(|registry| registry.endpoint) else {
        return Ok(HttpServer::default());
    };
    if !cfg!(any(test, feature = "registry")) {
        return Err(SiteError::not_built(
            NAMES,
            ENABLE,
            "registry",
            endpoint.address.port,
        ));
    }
    HttpServer::load(NAMES, endpoint.address, endpoint.https, config, ports)
}

pub(super) fn link(config: &ServerConfig, server: &HttpServer) -> Option<Arc<RegistryLink>> {
    config
        .registry()
        .map(|_| Arc::new(RegistryLink::new(Arc::clone(&server.address))))
}

/// Starts one host per arbiter, and returns their metadata listeners.
pub(crate) fn start_hosts(
    config: &ServerConfig,
    threads: &[Placement],
    clock: Clock,
    partitions: &PartitionRouter,
    settings: &CoordinatorSettings,
) -> (SchemaLog, Vec<Recipient<MetadataChanged>>) {
    let log = SchemaLog::default();
    let count = config.registry().map_or(0, |_| threads.len());
    let start = |(index, place): (usize, &Placement)| {
        let log = log.clone();
        let partitions = partitions.clone();
        let settings = settings.clone();
        place
            .start(move |_| log.host(HostIndex { index, count }, clock, partitions, settings))
            .recipient()
    };
    let listeners = (0..count).zip(threads).map(start).collect();
    (log, listeners)
}
