//! Starts the transaction coordinator's hosts and the verifier with their settings from the
//! broker's configuration.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;

use super::Environment;
use super::world::World;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::coordinator::quota::EntryQuota;
use milena_actors::groups::context::CoordinatorSettings;
use milena_actors::partition::host::{HostIndex, PartitionRouter};
use milena_actors::runtime::placement::Placement;
use milena_actors::transactions::context::TransactionSettings;
use milena_actors::transactions::host::TransactionHost;
use milena_actors::transactions::markers::MarkerParts;
use milena_actors::transactions::router::TransactionRouter;
use milena_actors::transactions::verifier::{Verifier, VerifierParts};
use milena_config::ServerConfig;
use milena_metadata::{EffectiveConfig, Image};
use milena_settings::key;
use milena_telemetry::warnings::RateLimitedWarnings;

/// Starts the actor that verifies this broker's partitions with transaction coordinators. `router`
/// finds the local coordinators.
pub(super) fn start_verifier(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    cluster_id: &str,
    latest_image: &Arc<ArcSwap<Image>>,
    router: &TransactionRouter,
) -> Addr<Verifier> {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let verifies = {
        let tables = tables.clone();
        let image = Arc::clone(latest_image);
        let node = config.node.id;
        move || {
            EffectiveConfig::of_broker(&image.load(), &tables, node)
                .read(key!("transaction.partition.verification.enable"))
        }
    };
    let parts = VerifierParts {
        broker: config.node.id,
        image: Arc::clone(latest_image),
        router: router.clone(),
        clock: world.clock,
        peers: world.peers(
            config,
            environment,
            cluster_id,
            file.millis(key!("request.timeout.ms")),
        ),
        verifies: Arc::new(verifies),
        retry: (
            file.millis(key!("add.partitions.to.txn.retry.backoff.ms")),
            file.millis(key!("add.partitions.to.txn.retry.backoff.max.ms")),
        ),
    };
    Verifier::new(parts).start()
}

/// Starts one transaction host per arbiter, with the same incarnation as the group coordinator.
/// Returns their metadata listeners by host index, and their limit of ids.
pub(super) fn start_hosts(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    cluster_id: &str,
    groups: &CoordinatorSettings,
    (partitions, router): (&PartitionRouter, &TransactionRouter),
    threads: &[Placement],
) -> (Vec<Recipient<MetadataChanged>>, EntryQuota) {
    let settings = settings(config, environment, groups);
    let markers = MarkerParts {
        broker: config.node.id,
        partitions: partitions.clone(),
        clock: world.clock,
        peers: world.peers(config, environment, cluster_id, settings.commit_timeout),
        warnings: Arc::new(RateLimitedWarnings::new(
            "milena::transactions",
            Duration::from_secs(10),
        )),
    };
    let count = threads.len();
    let hosts = threads
        .iter()
        .enumerate()
        .map(|(index, place)| {
            let host_index = HostIndex { index, count };
            let settings = settings.clone();
            let markers = markers.clone();
            let router = router.clone();
            place
                .start(move |_| TransactionHost::new(host_index, settings, markers, router))
                .recipient()
        })
        .collect();
    (hosts, settings.quota)
}

fn settings(
    config: &ServerConfig,
    environment: &Environment,
    groups: &CoordinatorSettings,
) -> TransactionSettings {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let metrics = environment.metrics.clone();
    TransactionSettings {
        broker: groups.broker,
        hold: groups.hold.clone(),
        incarnation: groups.incarnation,
        topics: Arc::clone(&groups.topics),
        load_bytes: file.read(key!("transaction.state.log.load.buffer.size")),
        time_out_interval: file.millis(key!(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms"
        )),
        expiry_interval: file.millis(key!(
            "transaction.remove.expired.transaction.cleanup.interval.ms"
        )),
        expiration: file.millis(key!("transactional.id.expiration.ms")),
        expiration_min: file.millis(key!("milena.transactional.id.expiration.min.ms")),
        commit_timeout: file.millis(key!("request.timeout.ms")),
        decompressed_bytes_max: groups.decompressed_bytes_max,
        quota: EntryQuota::new(file.read(key!("milena.transactional.ids.max"))),
        on_panic: Arc::new(move |_| metrics.actor_panicked("transactions")),
    }
}
