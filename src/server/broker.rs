//! Starts and stops a broker, and embeds one in another program.
//!
//! This is the composition root: it creates a broker's components in order and stops them in order.
//! The `milena` command runs one broker; a host program can start any number, each with its own
//! disk, metrics and threads. Nothing is global: the disk, randomness, metrics and log levels come
//! from the [`Environment`], no signal handler is installed, and all output goes through the `log`
//! crate.
//!
//! | host program | call | where the actors run |
//! |---|---|---|
//! | has an actix `System` | [`Broker::start`], on a thread of the `System` | on that thread, and on dedicated data threads |
//! | has another runtime, such as `#[tokio::main]` | [`Broker::spawn`] | on a new thread, and on dedicated data threads |
//! | needs several brokers | [`EmbeddedCluster::spawn`] | as for `spawn`, for each broker |
//!
//! Both calls return a [`BrokerHandle`], which can be used from any thread. A started broker has
//! opened all of its partitions, and a stopped one has released all of its threads, sockets, files
//! and locks.
//!
//! | task | methods |
//! |---|---|
//! | create, list, describe, alter and delete topics | [`BrokerHandle::create_topic`] and its siblings |
//! | write records | [`PartitionHandle::send`], [`PartitionHandle::send_all`] |
//! | read records | [`PartitionHandle::stream`], [`PartitionHandle::read`] |
//! | serve Kafka clients | [`BrokerHandle::add_listener`], [`BrokerHandle::connect`] |
//! | stop the broker | [`BrokerHandle::stop`], [`BrokerHandle::shutdown`] |
//!
//! ```
//! # use milena_server as milena;
//! use milena::broker::{Broker, Environment, ProducerRecord};
//! use milena::config::ServerConfig;
//! use milena::model::Offset;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let config = ServerConfig::embedded(&[])?;
//! let broker = Broker::spawn(config, Environment::in_memory()).await?;
//!
//! broker.create_topic("letters", 1, &[]).await?;
//! let letters = broker.partition("letters", 0);
//! letters.send(ProducerRecord::new("dear Milena").key("prague")).await?;
//!
//! let mut received = letters.stream(Offset::ZERO);
//! let record = received.next().await.ok_or("the broker stopped")??;
//! assert_eq!(record.value, Some("dear Milena".into()));
//!
//! // Other programs can connect once the broker has a listener.
//! let address = broker.add_listener("127.0.0.1:0").await?;
//! assert_ne!(address.port(), 0);
//!
//! broker.stop().await?;
//! # Ok(())
//! # }
//! ```

mod audit_log;
#[doc(hidden)]
pub mod bootstrap_users;
mod broker_thread;
mod builder;
mod certificate_watch;
mod cleaner;
mod cluster_min_isr;
mod connection_acceptor;
#[doc(hidden)]
pub mod connection_limits;
mod console;
mod controller_listeners;
mod data_threads;
mod deletion_hold;
mod directories;
mod disks;
mod embedded_cluster;
mod environment;
mod errors;
mod fatal;
mod fetchers;
mod groups;
mod guards;
mod http_logins;
mod http_server;
mod jwks;
mod lifecycle;
mod listeners;
mod load_reports;
mod local_thread;
mod memory_pools;
mod metadata_expiry;
mod metadata_listeners;
mod metadata_log;
mod mirrors;
#[doc(hidden)]
pub mod object_store;
mod quorum;
mod registrations;
mod registry;
mod running;
mod share_partitions;
mod share_state;
mod startup;
mod state_limits;
mod tables;
mod tier_guard;
mod tier_reader;
mod tier_tasks;
mod tiering;
mod tls;
mod transactions;
mod upgrade_epochs;
mod world;

use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};

use self::guards::Guards;
use milena_actors::cleaner::StopCleaning;
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_api::client_metrics::ClientMetrics;
use milena_api::throttling::ConnectionRateLimiter;
use milena_config::ServerConfig;
use milena_metadata::Image;
use milena_net::listener::Listener;
use milena_net::{Network, Shutdown};
use milena_quorum::metadata::{MetadataActor, TakeDeletedTopics};

pub use crate::embedding::{
    AddListenerError, AppendError, BrokerHandle, ConfigEntry, ConnectError, CreateTopicError,
    Fatal, Fetched, PartitionDescription, PartitionHandle, ReadError, Record, RecordStream,
    Reloaded, SendAllError, StopError, TopicDescription, TopicError,
};
use crate::embedding::{
    Command, InProcess, PartitionContext, StopResultSender, stop_result_channel,
};
use crate::monitoring::{Monitoring, Stage};
use broker_thread::BrokerThread;
#[doc(hidden)]
pub use broker_thread::spawn_with_metadata;
pub use builder::{BrokerBuilder, BuildError};
use connection_acceptor::ConnectionAcceptor;
use controller_listeners::Cluster;
use directories::DirectoryServices;
use disks::Disks;
pub use embedded_cluster::{EmbeddedCluster, EmbeddedClusterError};
pub use environment::Environment;
pub use errors::StartError;
use http_server::Sites;
#[cfg(any(test, feature = "simulation"))]
pub(crate) use lifecycle::run_broker;
use listeners::Listeners;
use metadata_listeners::MetadataListeners;
pub use milena_wire::record::{ConsumerRecord, ConsumerRecords, Payload, ProducerRecord};
use quorum::Quorum;
use running::{Running, run_until_stopped};
use tls::Tls;
#[doc(hidden)]
pub use world::World;

/// Starts brokers.
pub struct Broker;

/// A started broker, with its handle and the channels that connect the two.
struct Started {
    handle: BrokerHandle,
    running: Running,
    commands: mpsc::UnboundedReceiver<Command>,
    fatal: watch::Receiver<Option<Fatal>>,
    stop_result_tx: StopResultSender,
}

impl Started {
    /// Runs the broker in a task of its own.
    fn detach(self) -> BrokerHandle {
        milena_net::spawn(async move {
            let outcome = run_until_stopped(self.running, self.commands, self.fatal).await;
            self.stop_result_tx.send(outcome);
        });
        self.handle
    }
}

impl Broker {
    /// Starts a broker in the current thread's actix `System`, and returns once it serves requests.
    /// If the `System` ends before the broker is stopped, the effect is that of a crash.
    ///
    /// ```
    /// # use milena_server as milena;
    /// use milena::broker::{Broker, Environment};
    /// use milena::config::ServerConfig;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// actix_rt::System::new().block_on(async {
    ///     let config = ServerConfig::embedded(&[("listeners", "PLAINTEXT://127.0.0.1:0")])?;
    ///     let broker = Broker::start(config, Environment::in_memory()).await?;
    ///     assert_eq!(broker.listening()[0].0, "PLAINTEXT");
    ///     broker.stop().await?;
    ///     Ok(())
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if a listener, a log directory or the metadata log cannot be used. All resources are
    /// released by then, except for threads that are still exiting.
    pub async fn start(
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerHandle, StartError> {
        if System::try_current().is_none() {
            return Err(StartError::NoSystem);
        }
        let started = Broker::begin(World::system(), config, environment).await?;
        Ok(started.detach())
    }

    /// Starts a broker on a new thread with its own actix `System`, and returns once it serves
    /// requests. Works with any async runtime.
    ///
    /// # Errors
    /// The same as for [`Broker::start`].
    pub async fn spawn(
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerHandle, StartError> {
        BrokerThread::begin(config, environment)?.finish().await
    }

    /// Like [`Broker::spawn`], subject to a test's faults.
    #[doc(hidden)]
    pub async fn spawn_with_faults(
        config: ServerConfig,
        environment: Environment,
        faults: &milena_api::faults::Faults,
    ) -> Result<BrokerHandle, StartError> {
        let world = World::with_faults(faults.of_node(config.node.id.0));
        BrokerThread::begin_in(world, config, environment)?
            .finish()
            .await
    }

    /// Starts the components. The box keeps their code in this crate.
    fn begin(
        world: World,
        config: ServerConfig,
        environment: Environment,
    ) -> Pin<Box<dyn Future<Output = Result<Started, StartError>> + Send>> {
        Box::pin(Broker::start_components(world, config, environment))
    }

    async fn start_components(
        world: World,
        config: ServerConfig,
        environment: Environment,
    ) -> Result<Started, StartError> {
        let image = Arc::new(ArcSwap::from_pointee(Image::default()));
        let (tls, bound, monitoring, sites) = open(&config, &environment, &world, &image)?;
        let guards = Guards::start(&config, &environment, &world, &image)?;
        let cluster = Cluster::enter(&config, &environment, &world, &guards, &tls).await?;
        let world = tls.to_brokers(&world).with_new_incarnation(&environment);
        let disks = Disks::take(&config, &environment, &world, Cluster::id_of(&cluster))?;
        let (fatal_tx, fatal) = fatal::channel(disks.watch_gone());
        let fatal_panic = fatal::on_panic(&environment, fatal_tx.clone());
        let core = Arc::downgrade(&fatal_panic);
        let threads = world.broker_threads(&config, &environment)?;
        let services = DirectoryServices::start(
            &config,
            &environment,
            &disks,
            world.clock,
            &image,
            fatal_tx.clone(),
            &fatal_panic,
        );
        let mut parts = MetadataListeners::start(&config, &environment, &world, &disks, &threads);
        reserve_connections(&parts, &config, cluster.is_some());
        let metadata = start_metadata(&image, &mut parts, &services, &fatal_panic, &config, &world);
        let starting = Quorum::start(
            &config,
            &environment,
            &world,
            (cluster, &disks),
            metadata.clone(),
            fatal_tx,
            fatal_panic,
        );
        let quorum = connect_quorum(starting.await, &world, &services, &parts).await?;
        parts.controller_tasks.start(&quorum, &parts.opening);
        let running = Running {
            registration: startup::registration(&config, world.incarnation, &disks, &bound),
            image,
            guards,
            client_metrics: Arc::new(ClientMetrics::new(&config.tables(), world.clock)),
            shutdown: Shutdown::new(),
            quota: parts.quota,
            is_broker: config.is_broker(),
            router: parts.router,
            groups: parts.groups,
            transactions: parts.transactions,
            share_state: parts.share_state,
            schema_log: parts.schema_log,
            shares: parts.shares.connect(&quorum),
            cleaner: parts.cleaner,
            cleaner_memory: parts.cleaner_memory,
            group_memory: parts.group_memory,
            fetchers: parts.fetchers,
            mirrors: parts.mirrors,
            quorum,
            metadata,
            directory_services: services,
            disks,
            threads,
            listeners: None,
            tls,
            monitoring,
            sites,
            broker_epoch: -1,
            shutdown_timeout: Duration::from_millis(config.engine.shutdown_timeout_ms),
            core,
        };
        let settings = only_settings(parts.opening);
        let entering = running.enter(fatal.clone(), &config, &environment, &world);
        Ok((entering.await?).serve(&config, &environment, world, bound, settings, fatal))
    }
}

/// In a cluster, keeps the inter-broker listener open to nodes when clients hold every connection.
fn reserve_connections(parts: &MetadataListeners, config: &ServerConfig, is_clustered: bool) {
    if is_clustered {
        let listener = &config.listeners.inter_broker;
        parts.quota.reserve_for_nodes(listener);
    }
}

/// Commits the initial metadata records, and connects the directory services to the quorum.
async fn connect_quorum(
    started: Result<Quorum, StartError>,
    world: &World,
    services: &DirectoryServices,
    parts: &MetadataListeners,
) -> Result<Quorum, StartError> {
    // The cleaner's timer would keep it alive after a failed start.
    let quorum = started.inspect_err(|_| parts.cleaner.do_send(StopCleaning))?;
    quorum.begin_with(&world.first_records).await?;
    services.connect(&quorum, &parts.router);
    Ok(quorum)
}

/// Keeps the settings and drops the rest, which would prevent the log directories from being
/// released.
fn only_settings(opening: PartitionOpener) -> SettingsSource {
    opening.settings
}

/// Loads the TLS certificates, then binds the client listeners and the monitoring port.
fn open(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    image: &Arc<ArcSwap<Image>>,
) -> Result<(Arc<Tls>, Vec<Listener>, Monitoring, Sites), StartError> {
    let tls = Tls::load(config, world)?;
    tls.follow(image, &environment.metrics, world.clock);
    let registry = registry::load(config, world)?;
    let mut sites = Sites {
        console: console::load(config, world)?,
        registry_link: registry::link(config, &registry),
        registry,
        tables: None,
    };
    sites.watch_certificates(&environment.metrics, world.clock);
    let bound = listeners::bind(&config.listeners.open, config, world.network.as_ref())?;
    let monitoring = Monitoring::open(
        config,
        &environment.metrics,
        world.clock,
        &world.network,
        world.threads.has_threads(),
    );
    Ok((tls, bound, monitoring, sites))
}

/// Starts the metadata actor. On a broker, it publishes nothing until this incarnation is
/// registered.
fn start_metadata(
    image: &Arc<ArcSwap<Image>>,
    listeners: &mut MetadataListeners,
    services: &DirectoryServices,
    on_panic: &OnPanic,
    config: &ServerConfig,
    world: &World,
) -> Addr<MetadataActor> {
    let stages = [
        vec![services.stage()],
        std::mem::take(&mut listeners.stages),
    ]
    .concat();
    let watch = PanicWatch::new("metadata", Arc::clone(on_panic));
    let metadata = MetadataActor::new(Arc::clone(image), stages, watch);
    if !config.is_broker() {
        return metadata.start();
    }
    metadata
        .after_registration(config.node.id, world.incarnation)
        .with_partition_history(world.clock)
        .start()
}

impl Running {
    /// Starts monitoring and registers the broker, which also opens its partitions. On failure, stops
    /// everything that was started.
    async fn enter(
        mut self,
        fatal: watch::Receiver<Option<Fatal>>,
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
    ) -> Result<Running, StartError> {
        self.start_monitoring(config, environment, world);
        let metadata = &self.metadata.clone();
        let sets_hold = self.disks.hold.is_requested();
        match startup::enter(&self, metadata, fatal, world.clock).await {
            Ok(broker_epoch) => {
                self.broker_epoch = broker_epoch;
                if self.is_broker {
                    let deleted = metadata.send(TakeDeletedTopics).await.unwrap_or_default();
                    self.finish_directory_startup(config.node.id, deleted);
                }
                deletion_hold::start_review(&self, environment, world.clock, sets_hold);
                self.disks.tier.surveys.finish_startup().await;
                bootstrap_users::store_at_startup(&self, config, environment).await;
                cluster_min_isr::start(&self, config.tables()).await;
                Ok(self)
            }
            Err(reason) => {
                self.abandon().await;
                Err(StartError::Registration(reason))
            }
        }
    }

    /// Starts accepting connections and creates the handle.
    fn serve(
        mut self,
        config: &ServerConfig,
        environment: &Environment,
        world: World,
        bound: Vec<Listener>,
        settings: SettingsSource,
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Started {
        let mut parts = self.acceptor_parts(config, environment, world.clock, settings.clone());
        parts.faults.clone_from(&world.faults);
        parts.token_keys = jwks::begin(
            config,
            &config.listeners.open,
            environment,
            &world.outside,
            &self.shutdown,
        );
        self.monitoring.require_token_keys(&parts.token_keys);
        self.quota.set_admission(ConnectionRateLimiter {
            quotas: Arc::clone(&parts.quotas),
            image: Arc::clone(&self.image),
            clock: world.clock,
        });
        let pools = memory_pools::Pools {
            connections: &parts.context,
            groups: &self.group_memory,
            cleaner: &self.cleaner_memory,
            disks: &self.disks,
            mirrors: &self.mirrors.link,
        };
        memory_pools::report(config, &pools, &environment.metrics.memory);
        self.quorum.serve_admin_requests(&parts);
        let acceptors = connection_acceptor::start_all(&self.threads.list(), &parts);
        let network = Arc::clone(&world.network);
        self.open_listeners(config, network, bound, Arc::clone(&acceptors));
        let network = world.for_own_clients(config, environment);
        let world = World { network, ..world };
        metadata_expiry::begin(&self, config, world.clock);
        load_reports::begin(&self);
        tier_tasks::start_tasks(&self, config, environment, world.clock);
        self.monitoring.health.enter(Stage::Serving);
        let mut started = self.with_handle(config, world.clone(), settings, &acceptors, fatal);
        // The users of controller listeners cannot log in to the console or the registry.
        let open = &config.listeners.open;
        parts
            .sasl
            .retain(|name, _| open.iter().any(|listener| listener.name == *name));
        let running = &mut started.running;
        #[cfg(any(test, feature = "registry"))]
        registry::service::start(
            &mut running.sites.registry,
            config,
            &parts,
            running.shutdown.clone(),
        );
        let in_process = Arc::clone(&started.handle.in_process);
        mirrors::start(
            running,
            config,
            environment,
            &world,
            Arc::clone(&in_process),
        );
        tables::start(
            running,
            config,
            environment,
            &world,
            Arc::clone(&in_process),
        );
        console::start(
            &mut running.sites.console,
            config,
            parts,
            in_process,
            world.outside,
        );
        started
    }

    fn open_listeners(
        &mut self,
        config: &ServerConfig,
        network: Arc<dyn Network>,
        bound: Vec<Listener>,
        acceptors: Arc<[Addr<ConnectionAcceptor>]>,
    ) {
        let quota = self.quota.clone();
        let shutdown = self.shutdown.clone();
        let tls = Arc::clone(&self.tls);
        // The dynamic settings may be stricter than the file, so they apply before the first
        // handshake.
        tls.renew(&self.image.load());
        let mut listeners = Listeners::new(config, network, tls, acceptors, quota, shutdown);
        for (named, listener) in config.listeners.open.iter().zip(bound) {
            listeners.open(&named.name, listener);
        }
        self.listeners = Some(listeners);
    }

    fn with_handle(
        self,
        config: &ServerConfig,
        world: World,
        settings: SettingsSource,
        acceptors: &[Addr<ConnectionAcceptor>],
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Started {
        let (commands, receiver) = mpsc::unbounded_channel();
        let (stop_result_tx, end) = stop_result_channel();
        let context = PartitionContext {
            image: Arc::clone(&self.image),
            broker: config.node.id,
            router: self.router.clone(),
            clock: world.clock,
            majority_time: self.disks.hold.majority_time().clone(),
            limits: connection_acceptor::data_limits(config),
            settings,
            shutdown: self.shutdown.clone(),
        };
        let in_process = InProcess {
            network: world.network,
            listener: config.listeners.inter_broker.clone(),
            has_authorizer: self.guards.authorization.is_some(),
            broker: config.node.id,
            image: Arc::clone(&self.image),
            shutdown: self.shutdown.clone(),
            quota: self.quota.clone(),
            acceptors: acceptors.iter().cloned().map(Addr::recipient).collect(),
            turn: AtomicUsize::new(0),
        };
        let listening = self.listeners.as_ref().map(Listeners::listening);
        let handle = BrokerHandle {
            cluster_id: self.disks.cluster_id.clone(),
            image: Arc::clone(&self.image),
            fatal: fatal.clone(),
            shutdown: self.shutdown.clone(),
            listening: listening.unwrap_or_default(),
            http: Arc::clone(&self.monitoring.address),
            console: Arc::clone(&self.sites.console.address),
            registry: Arc::clone(&self.sites.registry.address),
            context: Arc::new(context),
            in_process: Arc::new(in_process),
            tables: config.tables(),
            commands,
            end,
            thread: Mutex::default(),
        };
        Started {
            handle,
            running: self,
            commands: receiver,
            fatal,
            stop_result_tx,
        }
    }
}
