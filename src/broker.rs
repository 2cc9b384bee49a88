//! The composition root: starts a broker in order, stops it in order.
//!
//! `cli` runs one; a host program starts as many as it likes, each with a disk, metrics and threads of
//! its own. Nothing here is global: disk, randomness, metrics and log levels come with
//! the [`Environment`], no signal is caught, and nothing is written but through the `log` crate.
//!
//! | the host has | it calls | the broker's actors live |
//! |---|---|---|
//! | an actix `System` | [`Broker::start`], on a thread of the `System` | there, and on threads of their own for data |
//! | another runtime, such as `#[tokio::main]` | [`Broker::spawn`] | on a thread that the broker starts, and as above |
//! | the same, and wants several brokers | [`EmbeddedCluster::spawn`] | each as above |
//!
//! The [`BrokerHandle`] is the same for both and may be used on any thread. Invariant: a broker that
//! is ready has opened every partition it holds, and one that has stopped has given back every
//! thread, socket, file and lock.
//!
//! | it wants to | it calls |
//! |---|---|
//! | make, list, describe, alter, delete topics | [`BrokerHandle::create_topic`] and the methods beside it |
//! | write records | [`PartitionHandle::send`], [`PartitionHandle::send_all`] |
//! | read them | [`PartitionHandle::stream`], [`PartitionHandle::read`] |
//! | be reached by Kafka's clients | [`BrokerHandle::add_listener`], [`BrokerHandle::connect`] |
//! | end it | [`BrokerHandle::stop`], [`BrokerHandle::shutdown`] |
//!
//! ```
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
//! let record = received.next().await.ok_or("it has stopped")??;
//! assert_eq!(record.value, Some("dear Milena".into()));
//!
//! // Other programs reach it once it listens somewhere.
//! let address = broker.add_listener("127.0.0.1:0").await?;
//! assert_ne!(address.port(), 0);
//!
//! broker.stop().await?;
//! # Ok(())
//! # }
//! ```

mod cleaner;
mod cluster_min_isr;
mod connection_acceptor;
pub(crate) mod connection_limits;
mod directories;
mod disk_watchdog;
mod disks;
mod embedded_cluster;
mod ending;
mod environment;
mod errors;
mod fetched;
mod fetchers;
pub(crate) mod first_users;
mod followers;
mod groups;
mod handle;
pub(crate) mod import;
mod in_process;
mod jwks;
mod life;
mod listeners;
mod monitoring;
mod own_thread;
mod partition;
mod partition_errors;
mod quorum;
mod record_stream;
mod reloading;
mod running;
mod sending;
mod starting;
mod tls;
mod token_expiry;
mod topics;
mod transactions;
mod world;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};

use crate::config::ServerConfig;
use milena_actors::cleaner::StopCleaning;
use milena_actors::partition::isr_changes::{AlterIsr, send_isr_changes};
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::quorum::metadata::{MetadataActor, MetadataChanged, TakeDeletedTopics};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_actors::runtime::placement::Placement;
use milena_api::authorization::Authorization;
use milena_api::throttling::ConnectionRateLimiter;
use milena_metadata::Image;
use milena_net::listener::Listener;
use milena_net::{Network, Shutdown};
use milena_wire::model::Uuid;

use connection_acceptor::{AcceptorParts, ConnectionAcceptor};
use directories::DirectoryServices;
use disks::Disks;
pub use embedded_cluster::{EmbeddedCluster, EmbeddedClusterError};
use ending::TellEnd;
pub use environment::Environment;
pub use errors::{Fatal, StartError, StopError};
pub use fetched::{Fetched, Record};
use followers::Followers;
pub use handle::{BrokerHandle, ConnectError};
use in_process::InProcess;
#[cfg(any(test, feature = "simulation"))]
pub(crate) use life::live;
pub use listeners::AddListenerError;
use listeners::Listeners;
pub use milena_wire::record::{ConsumerRecord, ConsumerRecords, Payload, ProducerRecord};
use monitoring::{Monitoring, Stage};
use own_thread::Starting;
use partition::PartitionContext;
pub use partition::PartitionHandle;
pub use partition_errors::{AppendError, ReadError};
use quorum::{Cluster, Quorum};
pub use record_stream::RecordStream;
pub use reloading::Reloaded;
use running::{Order, Running, keep};
pub use sending::SendAllError;
use tls::Tls;
pub use topics::{
    ConfigEntry, CreateTopicError, PartitionDescription, TopicDescription, TopicError,
};
pub(crate) use world::World;

/// Starts brokers.
pub struct Broker;

/// A broker that runs, and what lies between it and its owner.
struct Begun {
    handle: BrokerHandle,
    running: Running,
    orders: mpsc::UnboundedReceiver<Order>,
    fatal: watch::Receiver<Option<Fatal>>,
    tell_end: TellEnd,
}

impl Broker {
    /// Starts a broker inside the actix `System` of this thread; returns when it serves. If the
    /// `System` ends before the broker was stopped, the broker ends as in a crash.
    ///
    /// ```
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
    /// When listeners, directories or the metadata log cannot be used. What was started has been
    /// given back then, but for threads that are ending.
    pub async fn start(
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerHandle, StartError> {
        if System::try_current().is_none() {
            return Err(StartError::NoSystem);
        }
        let begun = Broker::begin(World::system(), config, environment).await?;
        actix_rt::spawn(async move {
            let outcome = keep(begun.running, begun.orders, begun.fatal).await;
            begun.tell_end.tell(outcome);
        });
        Ok(begun.handle)
    }

    /// Starts a broker with an actix `System` of its own, on a thread of its own; returns when it
    /// serves. For every host that has no `System`, whatever its runtime.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub async fn spawn(
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerHandle, StartError> {
        Starting::begin(config, environment)?.finish().await
    }

    async fn begin(
        world: World,
        config: ServerConfig,
        environment: Environment,
    ) -> Result<Begun, StartError> {
        let (tls, bound, monitoring) = open(&config, &environment, &world)?;
        let image = Arc::new(ArcSwap::from_pointee(Image::default()));
        let authorization = authorization(&config, &environment, &image);
        let cluster = Cluster::enter(&config, &environment, &world, &authorization, &tls).await?;
        let world = tls.to_brokers(&world);
        let disks = Disks::take(&config, &environment, &world, Cluster::id_of(&cluster))?;
        let (tell_fatal, fatal) = ending::fatal_news(disks.watch_gone());
        let fatal_panic = ending::fatal_on_panic(&environment, tell_fatal.clone());
        let core = Arc::downgrade(&fatal_panic);
        let threads = world.data_threads(config.engine.data_threads);
        let services = DirectoryServices::start(
            &config,
            &environment,
            &disks,
            world.clock,
            &image,
            tell_fatal.clone(),
            &fatal_panic,
        );
        let followers = Followers::start(&config, &environment, &world, &disks, threads.list());
        let stages = [vec![services.stage()], followers.stages].concat();
        let run = (followers.incarnation, world.clock);
        let metadata = start_metadata(&image, stages, &fatal_panic, &config, run);
        let quorum = Quorum::start(
            &config,
            &environment,
            &world,
            cluster,
            metadata.clone(),
            tell_fatal,
            fatal_panic,
        )
        .await;
        // Its timer keeps it, whoever has forgotten it.
        let quorum = quorum.inspect_err(|_| followers.cleaner.do_send(StopCleaning))?;
        quorum.begin_with(&world.first_records).await?;
        services.meet(&quorum, &followers.router);
        ask_for_isrs(&quorum, &followers.opening, followers.isr_wanted);
        let registration = starting::registration(&config, followers.incarnation, &disks, &bound);
        let mut running = Running {
            image,
            authorization,
            shutdown: Shutdown::new(),
            quota: followers.quota,
            is_broker: config.is_broker(),
            registration,
            router: followers.router,
            groups: followers.groups,
            transactions: followers.transactions,
            cleaner: followers.cleaner,
            fetchers: followers.fetchers,
            quorum,
            metadata: metadata.clone(),
            directory_services: services,
            disks,
            threads,
            listeners: None,
            tls,
            monitoring,
            broker_epoch: -1,
            shutdown_timeout: Duration::from_millis(config.engine.shutdown_timeout_ms),
            core,
        };
        let settings = only_settings(followers.opening);
        running.show(&config, &environment, &world);
        let entered = running.enter(&metadata, fatal.clone(), &config, &environment);
        let running = entered.await?;
        Ok(running.serve(&config, &environment, world, bound, settings, fatal))
    }
}

/// The settings, and nothing else of it: whoever has the rest keeps log directories from being given back.
fn only_settings(opening: PartitionOpener) -> SettingsSource {
    opening.settings
}

/// Opens the ports of clients and of those who watch, once the certificates for them were read.
fn open(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
) -> Result<(Arc<Tls>, Vec<Listener>, Monitoring), StartError> {
    let tls = Tls::load(config, world)?;
    let bound = listeners::bind(&config.listeners.open, config, world.network.as_ref())?;
    Ok((tls, bound, Monitoring::open(config, environment, world)))
}

/// Who says what clients may do, if anybody does.
fn authorization(
    config: &ServerConfig,
    environment: &Environment,
    image: &Arc<ArcSwap<Image>>,
) -> Option<Arc<Authorization>> {
    let of_host = environment.authorizer.clone().map(Authorization::of_host);
    let of_acls = |authorizer| Authorization::of_acls(authorizer, Arc::clone(image));
    of_host
        .or_else(|| config.authorizer.clone().map(of_acls))
        .map(Arc::new)
}

/// Starts the metadata actor; that of a broker publishes nothing before this run is registered.
fn start_metadata(
    image: &Arc<ArcSwap<Image>>,
    stages: Vec<Vec<Recipient<MetadataChanged>>>,
    on_panic: &OnPanic,
    config: &ServerConfig,
    (incarnation, clock): (Uuid, Clock),
) -> Addr<MetadataActor> {
    let watch = PanicWatch::new("metadata", Arc::clone(on_panic));
    let metadata = MetadataActor::new(Arc::clone(image), stages, watch);
    let metadata = match config.is_broker() {
        true => metadata
            .after_registration(config.node.id, incarnation)
            .remembering(clock),
        false => metadata,
    };
    metadata.start()
}

/// Asks the controller, from now on, for the replicas in sync that leaders want.
fn ask_for_isrs(quorum: &Quorum, opening: &PartitionOpener, wanted: mpsc::UnboundedReceiver<AlterIsr>) {
    let (controller, told) = (quorum.controller.downgrade(), Arc::clone(&opening.latest_image));
    actix_rt::spawn(send_isr_changes(opening.broker, told, controller, wanted));
}

/// One acceptor of connections per place.
fn acceptors(threads: &[Placement], parts: &AcceptorParts) -> Arc<[Addr<ConnectionAcceptor>]> {
    let acceptors = threads.iter().map(|place| {
        let parts = parts.clone();
        place.start(move |_| ConnectionAcceptor::new(parts))
    });
    acceptors.collect()
}

impl Running {
    /// Registers the broker, and opens its partitions with that. Where that fails, everything that was
    /// begun has been ended.
    async fn enter(
        mut self,
        metadata: &Addr<MetadataActor>,
        fatal: watch::Receiver<Option<Fatal>>,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Result<Running, StartError> {
        match starting::enter(&self, metadata, fatal).await {
            Ok(broker_epoch) => {
                self.broker_epoch = broker_epoch;
                if self.is_broker {
                    let deleted = metadata.send(TakeDeletedTopics).await.unwrap_or_default();
                    self.look_after_directories(config.node.id, deleted);
                }
                first_users::take_over(&self, config, environment).await;
                cluster_min_isr::start(&self, config.tables()).await;
                Ok(self)
            }
            Err(reason) => {
                self.abandon().await;
                Err(StartError::Registration(reason))
            }
        }
    }

    /// Accepts connections from now on, and makes the owner's end.
    fn serve(
        mut self,
        config: &ServerConfig,
        environment: &Environment,
        world: World,
        bound: Vec<Listener>,
        settings: SettingsSource,
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Begun {
        let mut parts = self.acceptor_parts(config, environment, world.clock, settings.clone());
        let (disk, network) = (&environment.disk, &world.outside);
        parts.token_keys = jwks::begin(
            &config.sasl,
            &config.listeners.open,
            disk,
            network,
            &self.shutdown,
        );
        self.monitoring.require_token_keys(&parts.token_keys);
        self.quota.set_admission(ConnectionRateLimiter {
            quotas: Arc::clone(&parts.quotas),
            image: Arc::clone(&self.image),
            clock: world.clock,
        });
        let acceptors = acceptors(&self.threads.list(), &parts);
        let network = Arc::clone(&world.network);
        self.open_listeners(config, network, bound, Arc::clone(&acceptors));
        let network = world.to_brokers(config, environment);
        let world = World { network, ..world };
        token_expiry::begin(&self, config, world.clock);
        self.monitoring.health.enter(Stage::Serving);
        self.with_handle(config, world, settings, acceptors, fatal)
    }

    fn open_listeners(
        &mut self,
        config: &ServerConfig,
        network: Arc<dyn Network>,
        bound: Vec<Listener>,
        acceptors: Arc<[Addr<ConnectionAcceptor>]>,
    ) {
        let (quota, shutdown) = (self.quota.clone(), self.shutdown.clone());
        let (tls, image) = (Arc::clone(&self.tls), Arc::clone(&self.image));
        // The dynamic settings may be stricter than the file, so they apply before the first handshake.
        tls.renew(&image.load());
        actix_rt::spawn(Arc::clone(&tls).follow(image, shutdown.clone()));
        let mut listeners = Listeners::new(config, network, tls, acceptors, quota, shutdown);
        for (named, listener) in config.listeners.open.iter().zip(bound) {
            listeners.open(&named.name, listener);
        }
        self.listeners = Some(listeners);
    }

    /// Makes the owner's end.
    fn with_handle(
        self,
        config: &ServerConfig,
        world: World,
        settings: SettingsSource,
        acceptors: Arc<[Addr<ConnectionAcceptor>]>,
        fatal: watch::Receiver<Option<Fatal>>,
    ) -> Begun {
        let (orders, to_come) = mpsc::unbounded_channel();
        let (tell_end, end) = ending::news();
        let context = PartitionContext {
            image: Arc::clone(&self.image),
            broker: config.node.id,
            router: self.router.clone(),
            clock: world.clock,
            limits: connection_acceptor::data_limits(config),
            settings,
            shutdown: self.shutdown.clone(),
        };
        let in_process = InProcess {
            network: world.network,
            listener: config.listeners.inter_broker.clone(),
            has_authorizer: self.authorization.is_some(),
            broker: config.node.id,
            image: Arc::clone(&self.image),
            shutdown: self.shutdown.clone(),
            quota: self.quota.clone(),
            acceptors,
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
            context: Arc::new(context),
            in_process: Arc::new(in_process),
            tables: config.tables(),
            orders,
            end,
            thread: Mutex::default(),
        };
        Begun {
            handle,
            running: self,
            orders: to_come,
            fatal,
            tell_end,
        }
    }
}
