//! Starts the components that react to metadata changes: the hosts of partitions, groups,
//! transactions and share state, the cleaner, the replica fetchers and the limits.
//!
//! They start before the quorum, so that they miss no change. Invariant: partitions receive a
//! change before the components that write to them or read from them.

use std::sync::Arc;

use actix::prelude::*;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::mpsc;

use super::connection_limits::ConnectionLimitUpdater;
use super::data_threads::DataThreads;
use super::disks::Disks;
use super::quorum::Quorum;
use super::share_partitions::ShareHosts;
use super::state_limits::StateLimits;
use super::world::World;
use super::{Environment, cleaner, fetchers, groups, share_state, startup, tiering, transactions};
use crate::handles::Routers;
use crate::sites::registry;
use crate::tasks::mirrors::Mirrors;
use milena_actors::cleaner::CleanerActor;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::fetcher::ReplicaFetchers;
use milena_actors::groups::memory::GroupMemory;
use milena_actors::partition::isr_changes::{AlterIsr, send_isr_changes};
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::transactions::router::TransactionRouter;
use milena_config::ServerConfig;
use milena_net::ConnectionQuota;

/// The started components, and the order in which they are notified.
pub(super) struct MetadataListeners {
    pub(super) opening: PartitionOpener,
    pub(super) routers: Routers,
    pub(super) shares: ShareHosts,
    pub(super) cleaner: Addr<CleanerActor>,
    pub(super) fetchers: Addr<ReplicaFetchers>,
    pub(super) mirrors: Mirrors,
    /// The connection limits, which follow the dynamic configuration.
    pub(super) quota: ConnectionQuota,
    /// The memory of all groups.
    pub(super) group_memory: GroupMemory,
    /// The memory of the cleaner's offset maps.
    pub(super) cleaner_memory: Gauge,
    /// The listeners. Stages are notified in order, and the listeners within a stage concurrently.
    pub(super) stages: Vec<Vec<Recipient<MetadataChanged>>>,
    pub(super) controller_tasks: ControllerTasks,
}

/// The tasks that send the components' requests to the controller, which starts later.
pub(super) struct ControllerTasks {
    /// The ISR changes that partition leaders request.
    isr_wanted: mpsc::UnboundedReceiver<AlterIsr>,
    share_state_topic: share_state::TopicCreator,
}

impl ControllerTasks {
    /// Starts the tasks, and those of tiered storage. Drops `opening`, which would prevent the log
    /// directories from being released.
    pub(super) fn start(self, quorum: &Quorum, opening: PartitionOpener) {
        tiering::connect(quorum, &opening);
        milena_net::spawn(send_isr_changes(
            opening.broker,
            Arc::clone(&opening.latest_image),
            quorum.controller.downgrade(),
            self.isr_wanted,
        ));
        milena_net::spawn(self.share_state_topic.run(quorum.controller.downgrade()));
    }
}

impl MetadataListeners {
    /// Starts the components during broker startup. The hosts and the fetchers are spread over the
    /// data threads.
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        disks: &Disks,
        threads: &DataThreads,
    ) -> MetadataListeners {
        let clock = world.clock;
        let tables = config.tables();
        let places = threads.list();
        let id = &disks.cluster_id;
        let (isr_changes, isr_wanted) = mpsc::unbounded_channel();
        let mut opening = startup::opening(config, environment, disks, clock, &tables, isr_changes);
        let image = &opening.latest_image;
        let transactions = TransactionRouter::default();
        let verifier =
            transactions::start_verifier(config, environment, world, id, image, &transactions);
        opening.verifier = Some(verifier.clone().recipient());
        let (share_state, share_state_topic) =
            share_state::start_client(config, environment, world, id, image, &places);
        let lease = startup::leader_lease(&tables, &opening);
        let reader = super::tier_reader::start(config, environment, disks, image);
        let router = startup::start_hosts(&places, &opening)
            .with_lease(lease)
            .with_tier_reader(reader);
        let mut settings =
            groups::settings(config, environment, world.incarnation, disks, &opening);
        settings.share_state = share_state.client.clone();
        let groups = groups::start_hosts(&places, clock, &router, &settings);
        let mut others = groups.listeners;
        let routers = (&router, &transactions);
        let (hosts, ids) =
            transactions::start_hosts(config, environment, world, id, &settings, routers, &places);
        others.extend(hosts);
        let routers = (&router, &share_state.router);
        let hosts =
            share_state::start_hosts(config, environment, world, id, &settings, routers, &places);
        others.extend(hosts);
        let (schema_log, hosts) = registry::start_hosts(config, &places, clock, &router, &settings);
        others.extend(hosts);
        let sources = (&router, &share_state.client);
        let mut shares = ShareHosts::start(config, environment, world, disks, sources, &places);
        others.append(&mut shares.listeners);
        let (cleaner, cleaner_memory) = cleaner::start(config, environment, disks, world, &tables);
        let targets = (&router, &opening.throttles);
        let logs = (disks, image);
        let fetchers = fetchers::start(config, environment, world, &tables, targets, places, logs);
        let (quota, updater) = ConnectionLimitUpdater::watch(config, &environment.metrics);
        let limits = StateLimits::watch(&tables, &settings, ids, &disks.producer_memory, image);
        others.extend([cleaner.clone().recipient(), fetchers.clone().recipient()]);
        let (mirrors, forwarder) = Mirrors::new(config);
        others.extend([updater, verifier.recipient(), forwarder]);
        others.extend(share_state.client.listeners());
        let hosts = router.hosts().iter().cloned().map(Addr::recipient);
        let hold = disks.hold.listen(tables);
        MetadataListeners {
            opening,
            cleaner,
            fetchers,
            mirrors,
            quota,
            group_memory: settings.memory,
            cleaner_memory,
            stages: vec![vec![limits, hold], hosts.collect(), others],
            shares,
            routers: Routers {
                partitions: router,
                groups: groups.router,
                transactions,
                share_state,
                schema_log,
            },
            controller_tasks: ControllerTasks {
                isr_wanted,
                share_state_topic,
            },
        }
    }
}
