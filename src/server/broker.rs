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
mod broker_thread;
mod builder;
mod cleaner;
mod connection_acceptor;
#[doc(hidden)]
pub mod connection_limits;
mod controller_listeners;
mod data_threads;
mod directories;
mod disks;
mod embedded_cluster;
mod environment;
mod errors;
mod fatal;
mod fetchers;
mod groups;
mod guards;
mod lifecycle;
mod listeners;
mod memory_pools;
mod metadata_listeners;
mod metadata_log;
#[doc(hidden)]
pub mod object_store;
mod quorum;
mod registrations;
mod running;
mod share_partitions;
mod share_state;
mod startup;
mod state_limits;
mod tier_reader;
mod tiering;
mod tls;
mod transactions;
mod upgrade_epochs;
mod world;

use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};

use self::guards::Guards;
use milena_actors::cleaner::StopCleaning;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_api::client_metrics::ClientMetrics;
use milena_api::gateway::StaticConfig;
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
use crate::handles::{Handles, LoginRules, kerberos_listeners};
use crate::monitoring::{Monitoring, Stage};
use crate::sites::{Ports, SiteError, Sites};
#[doc(hidden)]
pub use crate::tasks::bootstrap_users;
use crate::tasks::{
    cluster_min_isr, deletion_hold, jwks, load_reports, metadata_expiry, mirrors, tables,
    tier_tasks,
};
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
        let shared = (&image, &guards, &monitoring, &sites);
        let inputs = (&config, &environment, &world);
        let handles = handles(inputs, &parts, &quorum, &disks, shared);
        parts.controller_tasks.start(&quorum, parts.opening);
        let running = Running {
            registration: startup::registration(&config, world.incarnation, &disks, &bound),
            handles,
            guards,
            client_metrics: Arc::new(ClientMetrics::new(&config.tables(), world.clock)),
            quota: parts.quota,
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
            tables: None,
            broker_epoch: -1,
            shutdown_timeout: Duration::from_millis(config.engine.shutdown_timeout_ms),
            core,
        };
        let entering = running.enter(fatal.clone(), &config, &environment, &world);
        Ok((entering.await?).serve(&config, &environment, world, bound, fatal))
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
    services.connect(&quorum, &parts.routers.partitions);
    Ok(quorum)
}

fn handles(
    (config, environment, world): (&ServerConfig, &Environment, &World),
    parts: &MetadataListeners,
    quorum: &Quorum,
    disks: &Disks,
    (image, guards, monitoring, sites): (&Arc<ArcSwap<Image>>, &Guards, &Monitoring, &Sites),
) -> Handles {
    Handles {
        node: config.node.id,
        incarnation: world.incarnation,
        is_broker: config.is_broker(),
        is_clustered: quorum.heartbeats.is_some(),
        is_simulated: world.one_thread,
        facts: Arc::new(StaticConfig::new(
            disks.cluster_id.clone(),
            config.node.id,
            config.tables(),
        )),
        image: Arc::clone(image),
        settings: Arc::clone(&parts.opening.settings),
        controller: quorum.controller.clone(),
        routers: parts.routers.clone(),
        log_dirs: Arc::clone(&disks.log_dirs),
        hold: disks.hold.clone(),
        registry: sites.registry_link.clone(),
        authorization: guards.authorization.clone(),
        audit: guards.audit.log.clone(),
        metrics: environment.metrics.clone(),
        reporter: monitoring.reporter.clone(),
        shutdown: Shutdown::new(),
        clock: world.clock,
        random: Arc::clone(&environment.random),
        disk: Arc::clone(&environment.disk),
        threads: world.threads.clone(),
        outside: Arc::clone(&world.outside),
    }
}

/// Loads the TLS certificates, then binds the client listeners and the monitoring port.
fn open(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    image: &Arc<ArcSwap<Image>>,
) -> Result<(Arc<Tls>, Vec<Listener>, Monitoring, Sites), StartError> {
    config.kerberos().check().map_err(errors::kerberos)?;
    let tls = Tls::load(config, world)?;
    tls.follow(image, &environment.metrics, world.clock);
    let ports = Ports {
        network: &world.outside,
        is_simulated: world.one_thread,
        metrics: &environment.metrics,
        clock: world.clock,
    };
    let sites = Sites::load(config, &ports)
        .map_err(|SiteError { listener, source }| StartError::Listener { listener, source })?;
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
        match startup::enter(&self, metadata, fatal).await {
            Ok(broker_epoch) => {
                self.broker_epoch = broker_epoch;
                if self.handles.is_broker {
                    let deleted = metadata.send(TakeDeletedTopics).await.unwrap_or_default();
                    self.finish_directory_startup(config.node.id, deleted);
                }
                deletion_hold::start_review(&self.handles, self.disks.tier.get(), sets_hold);
                self.disks.tier.surveys.finish_startup().await;
                bootstrap_users::store_at_startup(&self.handles, config).await;
                cluster_min_isr::start(&self.handles, config.tables(), self.quorum.began_empty)
                    .await;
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
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Started {
        let logins = LoginRules {
            sasl: config.sasl.listeners.clone(),
            kerberos: kerberos_listeners(config),
            token_keys: jwks::begin(
                config,
                &config.listeners.open,
                (&environment.disk, &environment.metrics.problems),
                &world.outside,
                &self.handles.shutdown,
            ),
        };
        self.monitoring.require_token_keys(&logins.token_keys);
        let parts = self.acceptor_parts(config, environment, &world, logins.clone());
        self.quota.set_admission(ConnectionRateLimiter {
            quotas: Arc::clone(&parts.quotas),
            image: Arc::clone(&self.handles.image),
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
        let handles = &self.handles.clone();
        metadata_expiry::begin(handles, config);
        load_reports::begin(handles);
        let tier = &self.disks.tier;
        let tiering = tier.tiering.get().and_then(Weak::upgrade);
        tier_tasks::start_tasks(handles, config, tier.get(), tiering);
        self.monitoring.health.enter(Stage::Serving);
        let mut started = self.with_handle(config, network, &acceptors, fatal);
        let in_process = &started.handle.in_process;
        let running = &mut started.running;
        running.sites.start(config, handles, logins, in_process);
        let places = running.threads.list();
        mirrors::start(
            handles,
            config,
            &mut running.mirrors,
            places,
            Arc::clone(in_process),
        );
        running.tables = tables::start(handles, config, in_process);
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
        let shutdown = self.handles.shutdown.clone();
        let tls = Arc::clone(&self.tls);
        // The dynamic settings may be stricter than the file, so they apply before the first
        // handshake.
        tls.renew(&self.handles.image.load());
        let mut listeners = Listeners::new(config, network, tls, acceptors, quota, shutdown);
        for (named, listener) in config.listeners.open.iter().zip(bound) {
            listeners.open(&named.name, listener);
        }
        self.listeners = Some(listeners);
    }

    fn with_handle(
        self,
        config: &ServerConfig,
        network: Arc<dyn Network>,
        acceptors: &[Addr<ConnectionAcceptor>],
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Started {
        let (commands, receiver) = mpsc::unbounded_channel();
        let (stop_result_tx, end) = stop_result_channel();
        let context = PartitionContext {
            image: Arc::clone(&self.handles.image),
            broker: config.node.id,
            router: self.handles.routers.partitions.clone(),
            clock: self.handles.clock,
            majority_time: self.disks.hold.majority_time().clone(),
            limits: connection_acceptor::data_limits(config),
            settings: Arc::clone(&self.handles.settings),
            shutdown: self.handles.shutdown.clone(),
        };
        let in_process = InProcess {
            network,
            listener: config.listeners.inter_broker.clone(),
            has_authorizer: self.guards.authorization.is_some(),
            broker: config.node.id,
            image: Arc::clone(&self.handles.image),
            shutdown: self.handles.shutdown.clone(),
            quota: self.quota.clone(),
            acceptors: acceptors.iter().cloned().map(Addr::recipient).collect(),
            turn: AtomicUsize::new(0),
        };
        let listening = self.listeners.as_ref().map(Listeners::listening);
        let handle = BrokerHandle {
            cluster_id: self.disks.cluster_id.clone(),
            image: Arc::clone(&self.handles.image),
            fatal: fatal.clone(),
            shutdown: self.handles.shutdown.clone(),
            listening: listening.unwrap_or_default(),
            http: Arc::clone(&self.monitoring.address),
            console: Arc::clone(&self.sites.console.address),
            registry: Arc::clone(&self.sites.registry.address),
            http_api: Arc::clone(&self.sites.api.address),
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
