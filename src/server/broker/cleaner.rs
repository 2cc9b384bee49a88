//! Starts the log cleaner with its settings from the broker's configuration.

use std::sync::Arc;

use actix::prelude::*;
use prometheus_client::metrics::gauge::Gauge;

use super::Environment;
use super::disks::Disks;
use super::world::World;
use milena_actors::cleaner::settings::CleanerSettings;
use milena_actors::cleaner::{CleanerActor, CleanerParts};
use milena_config::ServerConfig;
use milena_metadata::{ConfigTables, Image};

/// Starts the cleaner of all log directories. The gauge counts the memory of its offset maps.
pub(super) fn start(
    config: &ServerConfig,
    environment: &Environment,
    disks: &Disks,
    world: &World,
    tables: &ConfigTables,
) -> (Addr<CleanerActor>, Gauge) {
    let map_bytes = Gauge::default();
    let node = config.node.id;
    let tables = tables.clone();
    let settings = CleanerSettings::resolve(&Image::default(), &tables, node);
    let parts = CleanerParts {
        dirs: Arc::clone(&disks.log_dirs),
        clock: world.clock,
        settings,
        source: Arc::new(move |image| CleanerSettings::resolve(image, &tables, node)),
        metrics: environment.metrics.cleaner.clone(),
        problems: environment.metrics.problems.clone(),
        random: Arc::clone(&environment.random),
        threads: world.threads.clone(),
        buffer_bytes_max: config.memory().buffer_bytes(),
        map_bytes: map_bytes.clone(),
    };
    (CleanerActor::new(parts).start(), map_bytes)
}
