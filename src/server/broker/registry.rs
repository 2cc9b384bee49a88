//! Starts the schema registry: its port and thread, and the hosts of its log's shard.
//!
//! While the registry is disabled, none of them exists. Without the Cargo feature `registry`, enabling
//! it is an error.

#[cfg(any(test, feature = "registry"))]
pub(super) mod service;

use std::sync::Arc;

use actix::Recipient;

use super::StartError;
use super::http_server::{HttpServer, Names};
use super::world::World;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::groups::context::CoordinatorSettings;
use milena_actors::partition::host::{HostIndex, PartitionRouter};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::placement::Placement;
use milena_actors::schema_log::SchemaLog;
use milena_api::registry_link::RegistryLink;
use milena_config::ServerConfig;
use milena_config::registry::{ENABLE, LISTENER, TLS_NAME};
use milena_net::NetError;

const NAMES: Names = Names {
    short: TLS_NAME,
    purpose: "the schema registry",
    listener_key: LISTENER,
};

pub(super) fn load(config: &ServerConfig, world: &World) -> Result<HttpServer, StartError> {
    match config.registry() {
        None => Ok(HttpServer::default()),
        Some(it) if cfg!(any(test, feature = "registry")) => {
            HttpServer::load(NAMES, it.address, it.https, config, world)
        }
        Some(it) => Err(StartError::Listener {
            listener: format!("registry ({ENABLE}=true)"),
            source: NetError::Bind {
                address: ([0, 0, 0, 0], it.address.port).into(),
                source: std::io::Error::other(
                    "the program was built without Milena's Cargo feature `registry`",
                ),
            },
        }),
    }
}

pub(super) fn link(config: &ServerConfig, server: &HttpServer) -> Option<Arc<RegistryLink>> {
    config
        .registry()
        .map(|_| Arc::new(RegistryLink::new(Arc::clone(&server.address))))
}

/// Starts one host per arbiter, and returns their metadata listeners.
pub(super) fn start_hosts(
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
