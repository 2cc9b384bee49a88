//! Starts the hosts of the share-partitions with their settings from the broker's configuration.

use std::sync::{Arc, OnceLock};

use actix::WeakRecipient;
use actix::prelude::*;

use super::Environment;
use super::connection_acceptor::data_limits;
use super::disks::Disks;
use super::quorum::Quorum;
use super::world::World;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::runtime::placement::Placement;
use milena_actors::share_partition::{ShareHost, ShareParts, ShareRouter};
use milena_actors::share_state::ShareStateClient;
use milena_api::data_path::produce_rules;
use milena_api::gateway::ShareDelivery;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;

/// The share-partition hosts of all arbiters.
pub(super) struct ShareHosts {
    pub(super) listeners: Vec<Recipient<MetadataChanged>>,
    delivery: ShareDelivery,
    controller: Arc<OnceLock<WeakRecipient<ControllerRequest>>>,
}

impl ShareHosts {
    /// Starts one host per arbiter.
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        disks: &Disks,
        (partitions, state): (&PartitionRouter, &ShareStateClient),
        threads: &[Placement],
    ) -> ShareHosts {
        let tables = config.tables();
        let file = EffectiveConfig::of_file(&tables);
        let clock = world.clock;
        let time = disks.hold.majority_time().clone();
        let limits = data_limits(config);
        let metrics = environment.metrics.clone();
        let parts = ShareParts {
            broker: config.node.id,
            clock,
            time: time.clone(),
            tables: tables.clone(),
            partitions: partitions.clone(),
            state: state.clone(),
            controller: Arc::default(),
            peers: world.peers(
                config,
                environment,
                &disks.cluster_id,
                file.millis(key!("request.timeout.ms")),
            ),
            produce_rules: Arc::new(move |settings| {
                let now = time.stamp(clock);
                produce_rules(settings, limits.decompressed_bytes_max, true, now)
            }),
            metrics: metrics.shares.clone(),
            problems: metrics.problems.clone(),
            on_panic: Arc::new(move |_| metrics.actor_panicked("share-partition")),
        };
        let start = |place: &Placement| {
            let parts = parts.clone();
            place.start(move |_| ShareHost::new(parts))
        };
        let hosts: Vec<Addr<ShareHost>> = threads.iter().map(start).collect();
        let sessions_max = file.read(key!("group.share.max.share.sessions"));
        let session_limits = (sessions_max, config.memory().session_partitions());
        let listeners = hosts.iter().cloned().map(Addr::recipient).collect();
        let delivery = ShareDelivery::new(ShareRouter::new(hosts), session_limits, parts.metrics);
        delivery.watch(&environment.metrics.problems, config.memory().total_bytes());
        ShareHosts {
            listeners,
            delivery,
            controller: parts.controller,
        }
    }

    /// Lets the hosts create dead-letter topics, and returns the handlers' access to them.
    pub(super) fn connect(self, quorum: &Quorum) -> ShareDelivery {
        self.controller
            .get_or_init(|| quorum.controller.downgrade());
        self.delivery
    }
}
