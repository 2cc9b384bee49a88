//! The steps of a broker's startup: creating the partition hosts, registering, and waiting to be
//! unfenced.
//!
//! Called by `Broker::start` in this order. Invariant: dropping the result of a step stops what the
//! step started.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;

use super::disks::Disks;
use super::registrations::wait_for_registration;
use super::running::Running;
use super::{Environment, Fatal, listeners, tiering};
use crate::monitoring::{Health, Stage};
use crate::tasks::deletion_hold;
use milena_actors::partition::host::{HostIndex, PartitionHost, PartitionRouter};
use milena_actors::partition::isr_changes::IsrChanges;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::partition::settings::{BrokerRules, BrokerRulesSource, SettingsSource};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::placement::Placement;
use milena_actors::runtime::probe::{self, Point};
use milena_config::ServerConfig;
use milena_metadata::controller::BrokerRegistration;
use milena_metadata::{BrokerImage, ConfigTables, EffectiveConfig, TopicSettings};
use milena_net::listener::Listener;
use milena_quorum::metadata::{BrokerStarted, MetadataActor};
use milena_settings::key;
use milena_wire::model::{BrokerId, Uuid};

/// The interval between log lines during a slow startup.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the context with which partitions are opened.
pub(super) fn opening(
    config: &ServerConfig,
    environment: &Environment,
    disks: &Disks,
    clock: Clock,
    tables: &ConfigTables,
    isr_changes: IsrChanges,
) -> PartitionOpener {
    let of_broker = broker_rules(tables.clone(), config.node.id);
    let node = config.node.id;
    let latest_image = Arc::default();
    let tiering = tiering::create((node, tables), environment, disks, clock, &latest_image);
    let tables = tables.clone();
    let settings: SettingsSource =
        Arc::new(move |image, topic| TopicSettings::resolve(image, &tables, node, topic));
    let metrics = environment.metrics.clone();
    PartitionOpener {
        broker: node,
        clock,
        dirs: Arc::clone(&disks.log_dirs),
        settings,
        latest_image,
        tiering,
        of_broker,
        isr_changes,
        verifier: None,
        throttles: Arc::default(),
        metrics: metrics.clone(),
        on_panic: Arc::new(move |_| metrics.actor_panicked("partition")),
        random: Arc::clone(&environment.random),
    }
}

fn broker_rules(tables: ConfigTables, node: BrokerId) -> BrokerRulesSource {
    Arc::new(move |image| {
        let config = EffectiveConfig::of_broker(image, &tables, node);
        BrokerRules {
            producer_id_expiration_ms: config.read(key!("producer.id.expiration.ms")),
            transaction_timeout_max_ms: config.read(key!("transaction.max.timeout.ms")),
            replica_lag_time_max: config.millis(key!("replica.lag.time.max.ms")),
        }
    })
}

/// Starts one partition host per data thread.
pub(super) fn start_hosts(threads: &[Placement], opening: &PartitionOpener) -> PartitionRouter {
    let count = threads.len();
    let hosts = threads.iter().enumerate().map(|(index, place)| {
        let opening = opening.clone();
        let host_index = HostIndex { index, count };
        place.start(move |_| PartitionHost::new(opening, host_index))
    });
    PartitionRouter::new(hosts.collect(), Arc::clone(&opening.latest_image))
        .with_problems(opening.metrics.problems.clone())
}

/// The lease under which the broker leads. A follower has a third of the session timeout for its
/// next fetch, beyond the time for which the last one may have waited.
pub(super) fn leader_lease(tables: &ConfigTables, opening: &PartitionOpener) -> LeaderLease {
    let file = EffectiveConfig::of_file(tables);
    let fetch_timeout = file.millis(key!("replica.fetch.wait.max.ms"))
        + file.millis(key!("broker.session.timeout.ms")) / 3;
    LeaderLease::new(opening.broker, opening.clock, fetch_timeout)
}

/// Builds the registration request of this incarnation.
pub(super) fn registration(
    config: &ServerConfig,
    incarnation: Uuid,
    disks: &Disks,
    bound: &[Listener],
) -> BrokerRegistration {
    let endpoints = listeners::endpoints(&config.listeners.open, bound, config.node.id);
    BrokerRegistration {
        broker: config.node.id,
        incarnation,
        endpoints,
        rack: config.node.rack.clone(),
        directories: disks.online(),
        unclean: disks.unclean,
        last_epoch: disks.last_epoch,
        fenced: false,
    }
}

/// The broker epoch of a controller-only node.
const NO_EPOCH: i64 = -1;

/// Registers the broker and waits until the registration is published, which implies that its
/// partitions are open. In a cluster, also waits until it is unfenced. A fatal error aborts the
/// wait.
pub(super) async fn enter(
    running: &Running,
    metadata: &Addr<MetadataActor>,
    mut fatal: watch::Receiver<Option<Fatal>>,
) -> Result<i64, String> {
    let registration = running.registration.clone();
    let health = &running.monitoring.health;
    running
        .quorum
        .withdraw_while(running.disks.watchdog.stalled.clone());
    let hold_stored = async {
        if !running.disks.hold.is_requested() {
            return Ok(());
        }
        let stored = deletion_hold::store(&running.handles);
        run_step(health, "a controller stores the hold on deletion", stored).await
    };
    let entered = async {
        if !running.handles.is_broker {
            running.quorum.wait_for_leader().await?;
            metadata.do_send(BrokerStarted);
            hold_stored.await?;
            return Ok(NO_EPOCH);
        }
        let broker = registration.broker;
        let registered = running.quorum.register(registration);
        let epoch = run_step(health, "a controller registers it", registered).await?;
        probe::reach(Point::BrokerRegistered);
        let is_expected = |known: &BrokerImage| known.broker_epoch == epoch;
        let opened = wait_for_registration(&running.handles.image, metadata, broker, is_expected);
        run_step(health, "its partitions are open", opened).await?;
        metadata.do_send(BrokerStarted);
        hold_stored.await?;
        if let Some(heartbeats) = &running.quorum.heartbeats {
            running.quorum.wait_for_vote().await;
            running.monitoring.learn_majority_time().await;
            let lease = Arc::clone(running.handles.routers.partitions.lease());
            heartbeats.begin(Arc::clone(&running.handles.image), broker, epoch, lease);
            let unfenced =
                wait_for_registration(&running.handles.image, metadata, broker, |known| {
                    !known.fenced
                });
            run_step(health, "the controller unfences it", unfenced).await?;
        }
        Ok(epoch)
    };
    tokio::select! {
        biased;
        entered = entered => entered,
        Ok(fatal) = fatal.wait_for(Option::is_some) => {
            Err(fatal.clone().map_or_else(String::new, |Fatal(reason)| reason))
        }
    }
}

/// Runs one startup step, and periodically logs the condition that it waits for.
async fn run_step<T>(health: &Health, until: &'static str, step: impl Future<Output = T>) -> T {
    health.enter(Stage::Until(until));
    let mut step = std::pin::pin!(step);
    loop {
        match tokio::time::timeout(LOG_INTERVAL, &mut step).await {
            Ok(done) => return done,
            Err(_) => log::info!("the broker is starting and waits until {until}"),
        }
    }
}
