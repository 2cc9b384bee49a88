//! The components of a running broker, and the task that owns them and executes the handle's
//! commands.
//!
//! The task runs on the thread of the broker's actix `System`; the handle can be on any thread.
//! Dropping the handle stops the broker. Invariant: when a stop completes, all threads, sockets,
//! files and locks are released.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::Addr;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{mpsc, watch};

use super::connection_acceptor::{self, AcceptorParts};
use super::data_threads::DataThreads;
use super::directories::DirectoryServices;
use super::disks::Disks;
use super::guards::Guards;
use super::listeners::Listeners;
use super::quorum::Quorum;
use super::registrations::wait_for_brokers;
use super::tls::Tls;
use super::{Environment, Fatal, StopError, World};
use crate::embedding::{AddListenerError, Command};
use crate::handles::{Handles, LoginRules};
use crate::monitoring::{BrokerView, Monitoring, Peers, Stage};
use crate::sites::Sites;
use crate::tasks::mirrors::Mirrors;
use crate::threads::LocalThread;
use milena_actors::cleaner::{CleanerActor, StopCleaning};
use milena_actors::control_plane::{ControllerRequest, ControllerUnavailable};
use milena_actors::fetcher::{ReplicaFetchers, StopFetching};
use milena_actors::groups::memory::GroupMemory;
use milena_actors::log::device::Device;
use milena_actors::log_dir::reporter::Registered;
use milena_actors::mover::{Resume, StopMoves, UnfinishedCopy};
use milena_actors::partition::handover::wait_for_followers;
use milena_actors::partition::host::CloseAll;
use milena_actors::runtime::probe::{self, Point};
use milena_api::alter_replica_log_dirs::replica_here;
use milena_api::client_metrics::ClientMetrics;
use milena_api::cold_read_limits::ColdReadLimits;
use milena_api::gateway::ShareDelivery;
use milena_api::growth_memory::GrowthMemory;
use milena_api::throttling::ClientQuotas;
use milena_config::ServerConfig;
use milena_metadata::controller::BrokerRegistration;
use milena_net::ConnectionQuota;
use milena_quorum::metadata::{FileReloaded, MetadataActor};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, TopicId};

/// How long a stop waits for idle actors to exit.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
/// How often it checks for that.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// All components of a running broker.
pub(super) struct Running {
    pub(super) handles: Handles,
    pub(super) guards: Guards,
    pub(super) client_metrics: Arc<ClientMetrics>,
    pub(super) quota: ConnectionQuota,
    pub(super) shares: ShareDelivery,
    pub(super) cleaner: Addr<CleanerActor>,
    /// The memory of the cleaner's offset maps.
    pub(super) cleaner_memory: Gauge,
    pub(super) group_memory: GroupMemory,
    pub(super) fetchers: Addr<ReplicaFetchers>,
    pub(super) mirrors: Mirrors,
    pub(super) quorum: Quorum,
    pub(super) metadata: Addr<MetadataActor>,
    pub(super) directory_services: DirectoryServices,
    pub(super) disks: Disks,
    pub(super) threads: DataThreads,
    pub(super) listeners: Option<Listeners>,
    pub(super) tls: Arc<Tls>,
    pub(super) monitoring: Monitoring,
    pub(super) sites: Sites,
    /// The thread that writes Iceberg tables.
    pub(super) tables: Option<LocalThread>,
    pub(super) registration: BrokerRegistration,
    pub(super) broker_epoch: i64,
    pub(super) shutdown_timeout: Duration,
    /// The panic handler that every core actor holds. It shows when all of them have exited.
    pub(super) core: Weak<dyn Fn(&str) + Send + Sync>,
}

impl Drop for Running {
    /// Stops the background actors after a failed start too.
    fn drop(&mut self) {
        self.handles.shutdown.begin();
        self.fetchers.do_send(StopFetching);
        self.quorum.begin_stop();
        if let Some(reader) = self.handles.routers.partitions.tier_reader() {
            reader.stop();
        }
    }
}

/// Why the broker ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Stop,
    Kill,
    /// It cannot continue safely, for example because its metadata log has failed.
    Failure,
}

/// Serves the handle's commands until the broker is stopped or fails, and then shuts it down.
pub(super) async fn run_until_stopped(
    mut running: Running,
    commands: mpsc::UnboundedReceiver<Command>,
    mut fatal: watch::Receiver<Option<Fatal>>,
) -> Result<(), StopError> {
    let failure = async { fatal.wait_for(Option::is_some).await.ok()?.clone() };
    let ending = tokio::select! {
        biased;
        Some(Fatal(reason)) = failure => {
            log::warn!("stopping the broker after a fatal error: {reason}");
            Ending::Failure
        }
        ending = serve_commands(&mut running, commands) => ending,
    };
    if ending == Ending::Kill {
        running.kill().await;
        return Ok(());
    }
    running.stop(ending).await
}

async fn serve_commands(
    running: &mut Running,
    mut commands: mpsc::UnboundedReceiver<Command>,
) -> Ending {
    loop {
        match commands.recv().await {
            Some(Command::Controller { request, reply_tx }) => {
                let pending = running.quorum.controller.send(ControllerRequest(request));
                milena_net::spawn(async move {
                    let reply = pending
                        .await
                        .unwrap_or(Err(ControllerUnavailable::Undecided));
                    // The caller may have gone away.
                    let _ = reply_tx.send(reply);
                });
            }
            Some(Command::AddListener { address, reply_tx }) => {
                let _ = reply_tx.send(running.add_listener(&address).await);
            }
            Some(Command::AwaitBrokers {
                version,
                brokers,
                reply_tx,
            }) => {
                let (image, metadata) =
                    (Arc::clone(&running.handles.image), running.metadata.clone());
                milena_net::spawn(async move {
                    wait_for_brokers(&image, &metadata, version, &brokers).await;
                    let _ = reply_tx.send(());
                });
            }
            Some(Command::NotifyReloaded) => running.metadata.do_send(FileReloaded),
            Some(Command::Kill) => return Ending::Kill,
            // A dropped handle also stops the broker.
            Some(Command::Stop) | None => return Ending::Stop,
        }
    }
}

impl Running {
    /// Binds a port, advertises it, and starts accepting connections.
    async fn add_listener(&mut self, address: &str) -> Result<SocketAddr, AddListenerError> {
        let Some(listeners) = &mut self.listeners else {
            return Err(AddListenerError::Stopped);
        };
        if !self.handles.is_broker {
            let reason = "process.roles=controller serves no clients".to_owned();
            return Err(AddListenerError::Registration(reason));
        }
        let (endpoint, listener) = listeners.prepare(address)?;
        let name = endpoint.listener.clone();
        let bound = listener.address();
        let mut registration = self.registration.clone();
        registration.endpoints.push(endpoint);
        // The state found at startup was reported by the first registration.
        registration.unclean = false;
        registration.last_epoch = None;
        registration.directories = self.disks.online();
        self.quorum
            .register(registration.clone())
            .await
            .map_err(AddListenerError::Registration)?;
        self.registration = registration;
        let registered = Registered(self.broker_epoch);
        self.directory_services.reporter.do_send(registered);
        listeners.open(&name, listener);
        Ok(bound)
    }

    /// Finishes the startup of the log directories once the partitions are open: handles leftover
    /// directories, and resumes interrupted replica moves.
    pub(super) fn finish_directory_startup(
        &mut self,
        broker: BrokerId,
        deleted: BTreeSet<TopicId>,
    ) {
        let image = self.handles.image.load();
        self.disks.log_dirs.note_started();
        if self.quorum.heartbeats.is_some() {
            self.disks.note_boot(self.broker_epoch);
        }
        let registered = Registered(self.broker_epoch);
        self.directory_services.reporter.do_send(registered);
        let retained = image
            .deleted
            .oldest_first()
            .map(|retained| retained.topic.id);
        let all_deleted = Arc::new(retained.chain(deleted.iter().copied()).collect_tree());
        self.disks
            .handle_leftover_partitions(Arc::clone(&image), broker, deleted);
        let copies = std::mem::take(&mut self.disks.copies).into_iter();
        let known = |copy: UnfinishedCopy| {
            let key = replica_here(&image, &copy.name, broker);
            (copy, key)
        };
        self.directory_services.mover.do_send(Resume {
            copies: copies.map(known).collect(),
            deleted: all_deleted,
        });
    }

    /// Makes the broker's components visible to monitoring.
    pub(super) fn start_monitoring(
        &mut self,
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
    ) {
        let view = BrokerView {
            broker: config.node.id,
            cluster_id: self.disks.cluster_id.clone(),
            is_broker: self.handles.is_broker,
            incarnation: self.registration.incarnation,
            image: Arc::clone(&self.handles.image),
            log_dirs: Arc::clone(&self.disks.log_dirs),
            tier_reader: self.handles.routers.partitions.tier_reader().cloned(),
            tables: config.tables(),
            client_metrics: Arc::clone(&self.client_metrics),
            lease: Arc::clone(self.handles.routers.partitions.lease()),
            stalled: self.disks.watchdog.stalled.clone(),
            quorum: self.quorum.own_status(),
            quorum_node: self.quorum.node(),
            leader_quorum: self.quorum.status.clone(),
            controller: self.quorum.controller.downgrade(),
            clock: world.clock,
            token_keys: Default::default(),
            directories: Default::default(),
            disk_trends: Default::default(),
            hold: self.disks.hold.clone(),
            registry: self.sites.registry_link.clone(),
            mirrors: Arc::clone(&self.mirrors.link),
            peers: Peers {
                cluster_id: self.disks.cluster_id.clone(),
                network: world.to_brokers(config, environment),
                random: Arc::clone(&environment.random),
                listener: config.listeners.inter_broker.as_str().into(),
                client_id: format!("monitoring-{}", config.node.id),
            },
            data_threads: self.threads.runtime_metrics(),
        };
        let groups = self.handles.routers.groups.clone();
        self.monitoring.watch(config, view, groups, world.clock);
    }

    /// Collects the dependencies of the connection acceptors.
    pub(super) fn acceptor_parts(
        &self,
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        logins: LoginRules,
    ) -> AcceptorParts {
        let metrics = environment.metrics.clone();
        AcceptorParts {
            handles: self.handles.clone(),
            logins,
            quotas: Arc::new(
                ClientQuotas::new(&config.tables()).with_metrics(metrics.quotas.clone()),
            ),
            client_metrics: Arc::clone(&self.client_metrics),
            quorum: self.quorum.status.clone(),
            members: self.quorum.members.clone(),
            metadata: self.metadata.clone().recipient(),
            mover: self.directory_services.mover.clone(),
            log_levels: environment.log_levels.clone(),
            tls: Arc::clone(&self.tls),
            shares: self.shares.clone(),
            limits: connection_acceptor::data_limits(config),
            sessions_max: config.limits.fetch_sessions_max,
            session_partitions_max: config.memory().session_partitions() / self.threads.count(),
            descriptions: Default::default(),
            growth: GrowthMemory::new(config.memory().buffer_bytes()),
            loads: self.threads.loads(world.clock.now()),
            compute: self.threads.compute.clone(),
            producer_memory: Arc::clone(&self.disks.producer_memory),
            cold_reads: ColdReadLimits::new(
                Arc::clone(&self.disks.open_files),
                config.memory().buffer_bytes(),
            ),
            context: connection_acceptor::context(
                config,
                self.handles.shutdown.clone(),
                metrics.connections.clone(),
            ),
            on_panic: Arc::new(move |_| metrics.actor_panicked("connection")),
            faults: world.faults.clone(),
        }
    }

    /// Waits for the threads of the sites and tasks. The shutdown must have begun.
    async fn join_services(&mut self) {
        self.sites.join().await;
        if let Some(thread) = self.tables.take() {
            thread.join().await;
        }
        self.mirrors.join().await;
    }

    async fn stop(self, ending: Ending) -> Result<(), StopError> {
        self.monitoring.health.enter(Stage::Stopping);
        if ending == Ending::Failure {
            // Its metadata may be stale, so it serves no requests during the handover.
            self.handles.shutdown.begin();
        }
        if let Some(heartbeats) = &self.quorum.heartbeats {
            if ending == Ending::Stop {
                wait_for_followers(&self.handles.routers.partitions, self.shutdown_timeout).await;
            }
            heartbeats.leave().await;
        }
        probe::reach(Point::BrokerStopping);
        self.handles.shutdown.begin();
        self.wait_for_connections().await;
        // If the mover is gone, it has panicked and has no moves to stop.
        let stopped = self.directory_services.mover.send(StopMoves);
        if tokio::time::timeout(self.shutdown_timeout, stopped)
            .await
            .is_err()
        {
            log::warn!("timed out waiting for a replica move between log directories to stop");
        }
        self.stop_cleaning().await;
        self.fetchers.do_send(StopFetching);
        let mut closed = Ok(());
        for host in self.handles.routers.partitions.hosts() {
            // If a host is gone, it has panicked, and its logs will be recovered.
            closed = closed.and(host.send(CloseAll).await.unwrap_or(Ok(())));
        }
        self.quorum.stop().await;
        // A log that failed to close has marked its directory as unclean; the others are marked
        // clean. After a fatal error none is, so that the next start recovers every log.
        let left = match ending {
            Ending::Failure => closed,
            _ => closed.and(self.disks.leave_cleanly(self.broker_epoch).await),
        };
        self.release().await;
        left.map_err(StopError::NotFlushed)
    }

    /// Stops the cleaner. Segments that it has not swapped in by the timeout are discarded, because
    /// the logs close.
    async fn stop_cleaning(&self) {
        // A cleaner that is gone has nothing to stop.
        let stopped = self.cleaner.send(StopCleaning);
        if tokio::time::timeout(self.shutdown_timeout, stopped)
            .await
            .is_err()
        {
            log::warn!("timed out waiting for the log cleaner to stop");
        }
    }

    /// Cleans up after a failed start, without writing clean-shutdown files.
    pub(super) async fn abandon(self) {
        self.handles.shutdown.begin();
        self.stop_cleaning().await;
        self.quorum.stop().await;
        self.release().await;
    }

    /// Releases all remaining resources. The logs and the quorum must be closed.
    async fn release(mut self) {
        self.join_services().await;
        self.monitoring.close().await;
        if let Some(mut listeners) = self.listeners.take() {
            listeners.closed().await;
        }
        self.threads.end().await;
        self.disks.end_threads().await;
        self.guards.audit.stop().await;
        if !self.threads.are_threads() {
            return;
        }
        let core = self.core.clone();
        let directories = self.disks.watch_gone();
        drop(self);
        // An actor whose addresses are all dropped exits when it is next polled.
        let gone = async {
            while core.strong_count() > 0 || directories.iter().any(is_held) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(SHUTDOWN_GRACE, gone).await.is_err() {
            log::warn!("some actors of the stopped broker have not exited yet");
        }
    }

    /// Stops the threads without finishing their work. Actors on this thread end when the caller
    /// drops its tasks.
    async fn kill(mut self) {
        self.monitoring.close().await;
        self.threads.end().await;
        self.disks.end_threads().await;
        self.quorum.end_thread().await;
        self.handles.shutdown.begin();
        self.join_services().await;
    }

    async fn wait_for_connections(&self) {
        if tokio::time::timeout(self.shutdown_timeout, self.quota.empty())
            .await
            .is_err()
        {
            log::warn!(
                "closed {} connections that did not finish before the shutdown timeout",
                self.quota.open()
            );
        }
    }
}

fn is_held(directory: &Weak<Device>) -> bool {
    directory.strong_count() > 0
}
