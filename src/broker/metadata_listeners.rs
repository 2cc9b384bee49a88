//! Starts the components that react to metadata changes: the hosts of partitions, groups,
//! transactions and share state, the cleaner, the replica fetchers and the connection limits.
//!
//! They start before the quorum, so that they miss no change. Invariant: partitions receive a
//! change before the components that write to them or read from them.

use actix::prelude::*;
use tokio::sync::mpsc;

use super::connection_limits::ConnectionLimitUpdater;
use super::disks::Disks;
use super::share_partitions::ShareHosts;
use super::world::World;
use super::{
    Environment, cleaner, connection_acceptor, fetchers, groups, share_state, startup, transactions,
};
use crate::config::ServerConfig;
use milena_actors::cleaner::CleanerActor;
use milena_actors::fetcher::ReplicaFetchers;
use milena_actors::groups::router::GroupRouter;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::isr_changes::AlterIsr;
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::quorum::metadata::MetadataChanged;
use milena_actors::runtime::placement::Placement;
use milena_actors::transactions::router::TransactionRouter;
use milena_api::gateway::ShareStateAccess;
use milena_net::ConnectionQuota;
use milena_wire::model::Uuid;

/// The started components, and the order in which they are notified.
pub(super) struct MetadataListeners {
    pub(super) opening: PartitionOpener,
    pub(super) router: PartitionRouter,
    pub(super) groups: GroupRouter,
    pub(super) transactions: TransactionRouter,
    pub(super) share_state: ShareStateAccess,
    pub(super) share_state_topic: share_state::TopicCreator,
    pub(super) shares: ShareHosts,
    pub(super) cleaner: Addr<CleanerActor>,
    pub(super) fetchers: Addr<ReplicaFetchers>,
    /// The connection limits, which follow the dynamic configuration.
    pub(super) quota: ConnectionQuota,
    /// Identifies this start of the broker.
    pub(super) incarnation: Uuid,
    /// The listeners. Stages are notified in order, and the listeners within a stage concurrently.
    pub(super) stages: Vec<Vec<Recipient<MetadataChanged>>>,
    /// The ISR changes that partition leaders request from the controller.
    pub(super) isr_wanted: mpsc::UnboundedReceiver<AlterIsr>,
}

impl MetadataListeners {
    /// Starts the components during broker startup. The hosts and the fetchers are spread over the
    /// arbiters in `places`.
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        disks: &Disks,
        places: Vec<Placement>,
    ) -> MetadataListeners {
        let clock = world.clock;
        let tables = config.tables();
        let (isr_changes, isr_wanted) = mpsc::unbounded_channel();
        let mut opening = startup::opening(config, environment, disks, clock, &tables, isr_changes);
        let transactions = TransactionRouter::default();
        let verifier = transactions::start_verifier(
            config,
            environment,
            world,
            &disks.cluster_id,
            &opening.latest_image,
            &transactions,
        );
        opening.verifier = Some(verifier);
        let (share_state, share_state_topic) = share_state::start_client(
            config,
            environment,
            world,
            &disks.cluster_id,
            &opening.latest_image,
            &places,
        );
        let lease = startup::leader_lease(&tables, &opening);
        let reader = super::tier_reader::start(config, environment, disks, &opening.latest_image);
        let router = startup::start_hosts(&places, &opening)
            .with_lease(lease)
            .with_tier_reader(reader);
        let mut settings = groups::settings(config, environment, &tables, &opening.settings);
        settings.verifier = opening.verifier.clone();
        settings.share_state = share_state.client.clone();
        let groups = groups::start_hosts(&places, clock, &router, &settings);
        let coordinators = transactions::start_hosts(
            config,
            environment,
            world,
            &disks.cluster_id,
            &settings,
            (&router, &transactions),
            &places,
        );
        let routers = (&router, &share_state.router);
        let share_hosts = share_state::start_hosts(config, clock, &settings, routers, &places);
        let sources = (&router, &share_state.client);
        let shares = ShareHosts::start(config, environment, world, disks, sources, &places);
        let cleaner = cleaner::start(config, environment, disks, world, &tables);
        let fetchers = fetchers::start(
            config,
            environment,
            world,
            &tables,
            (&router, &opening.throttles),
            places,
            (disks, &opening.latest_image),
        );
        let hosts = router
            .hosts()
            .iter()
            .map(|host| host.clone().recipient())
            .collect();
        let quota = connection_acceptor::quota(config, &environment.metrics);
        let limits = ConnectionLimitUpdater::new(config, quota.clone()).start();
        let others = vec![
            cleaner.clone().recipient(),
            fetchers.clone().recipient(),
            limits.recipient(),
        ];
        MetadataListeners {
            opening,
            groups: groups.router,
            transactions,
            share_state,
            share_state_topic,
            cleaner,
            fetchers,
            quota,
            incarnation: settings.incarnation,
            stages: vec![
                hosts,
                [
                    groups.listeners,
                    coordinators,
                    share_hosts,
                    shares.listeners.clone(),
                    others,
                ]
                .concat(),
            ],
            shares,
            router,
            isr_wanted,
        }
    }
}
