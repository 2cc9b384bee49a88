//! Starts the replica fetchers with their settings from the broker's configuration.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;

use super::Environment;
use super::disks::Disks;
use super::world::World;
use milena_actors::fetcher::{
    CatchUpParts, FetcherCount, FetcherParts, Repairer, RepairerParts, ReplicaFetchers,
};
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::throttles::{Rates, Throttles};
use milena_actors::runtime::placement::Placement;
use milena_config::ServerConfig;
use milena_metadata::{ConfigTables, EffectiveConfig, Image, min_isr};
use milena_replication::fetcher::FetchLimits;
use milena_settings::key;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::BrokerId;

/// Starts the actor that manages the replica fetchers and log repairers.
pub(super) fn start(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    tables: &ConfigTables,
    (router, throttles): (&PartitionRouter, &Arc<Throttles>),
    places: Vec<Placement>,
    (disks, image): (&Disks, &Arc<ArcSwap<Image>>),
) -> Addr<ReplicaFetchers> {
    let file = EffectiveConfig::of_file(tables);
    let metrics = environment.metrics.clone();
    let parts = FetcherParts {
        broker: config.node.id,
        cluster_id: disks.cluster_id.clone(),
        router: router.clone(),
        clock: world.clock,
        network: world.to_brokers(config, environment),
        random: Arc::clone(&environment.random),
        limits: FetchLimits {
            partition_bytes_max: file.read(key!("replica.fetch.max.bytes")),
            bytes_max: file.read(key!("replica.fetch.response.max.bytes")),
            bytes_min: file.read(key!("replica.fetch.min.bytes")),
            wait_max: file.millis(key!("replica.fetch.wait.max.ms")),
            backoff: file.millis(key!("replica.fetch.backoff.ms")),
        },
        fetchers_per_leader: fetcher_count(tables, config.node.id),
        timeout: file.millis(key!("replica.socket.timeout.ms")),
        listener: config.listeners.inter_broker.as_str().into(),
        places,
        warnings: Arc::new(RateLimitedWarnings::new(
            "milena::replication",
            Duration::from_secs(1),
        )),
        throttles: (Arc::clone(throttles), rates(tables, config.node.id)),
        catch_up: catch_up(tables, config.node.id),
        lag_records: metrics.replication.lag_records.clone(),
        on_panic: Arc::new(move |_| metrics.actor_panicked("replica fetcher")),
    };
    let repairs = RepairerParts {
        broker: parts.broker,
        cluster_id: parts.cluster_id.clone(),
        listener: Arc::clone(&parts.listener),
        image: Arc::clone(image),
        router: router.clone(),
        dirs: Arc::clone(&disks.log_dirs),
        clock: parts.clock,
        network: Arc::clone(&parts.network),
        random: Arc::clone(&parts.random),
        timeout: parts.timeout,
    };
    let repairers = disks
        .log_dirs
        .all()
        .iter()
        .map(|dir| Repairer::new(Arc::clone(dir), repairs.clone()))
        .collect();
    ReplicaFetchers::new(parts).repairing(repairers).start()
}

fn fetcher_count(tables: &ConfigTables, node: BrokerId) -> FetcherCount {
    let tables = tables.clone();
    Arc::new(move |image| {
        EffectiveConfig::of_broker(image, &tables, node).read(key!("num.replica.fetchers"))
    })
}

fn catch_up(tables: &ConfigTables, node: BrokerId) -> CatchUpParts {
    let for_rate = tables.clone();
    let tables = tables.clone();
    CatchUpParts {
        shared: Arc::default(),
        rate: Arc::new(move |image| {
            EffectiveConfig::of_broker(image, &for_rate, node)
                .read(key!("milena.replica.catch.up.rate"))
        }),
        min_isr: Arc::new(move |image, topic| min_isr::of_topic(image, &tables, node, topic)),
    }
}

/// Returns a function that reads the leader and follower throttle rates from an image.
fn rates(tables: &ConfigTables, node: BrokerId) -> Rates {
    let tables = tables.clone();
    Arc::new(move |image| {
        let config = EffectiveConfig::of_broker(image, &tables, node);
        let keys = [
            key!("leader.replication.throttled.rate"),
            key!("follower.replication.throttled.rate"),
        ];
        keys.map(|key| match config.read(key) {
            i64::MAX => u64::MAX,
            rate => u64::try_from(rate).unwrap_or(0),
        })
    })
}
