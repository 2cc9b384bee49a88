//! Minimal brokers for replication tests: partition hosts, replica fetchers and request handlers on
//! simulated disks and a simulated network. They share one in-memory controller.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, LocalSet};

use crate::connection::Connection;
use crate::data_path::{DataLimits, DataPath};
use crate::dispatch::Dispatcher;
use crate::fetch_session::FetchSessions;
use crate::gateway::{Gateway, StaticConfig};
use crate::tests::fixture::Fixture;
use milena::simulation::Simulation;
use milena::simulation::network::SimulatedHost;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::control_plane::{ControllerRequest, ControllerUnavailable};
use milena_actors::fetcher::{CatchUpParts, FetcherParts, ReplicaFetchers};
use milena_actors::log::device::{DeviceParts, LogDirLimits};
use milena_actors::log_dir::LogDir;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::log_dir::setup::{ConfiguredDirectories, open_directories};
use milena_actors::log_dir::startup::LastRun;
use milena_actors::partition::host::{HostIndex, PartitionHost, PartitionRouter};
use milena_actors::partition::isr_changes::send_isr_changes;
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::partition::settings::{BrokerRules, SettingsSource};
use milena_actors::partition::throttles::Throttles;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_actors::runtime::placement::Placement;
use milena_actors::runtime::unfinished::unfinished;
use milena_metadata::controller::{BrokerRegistration, Reply, Request};
use milena_metadata::{ConfigTables, Delta, Endpoint, Image, TopicSettings};
use milena_net::listener::ListenOptions;
use milena_net::{
    ConnectionContext, ConnectionLimits, ConnectionQuota, Credits, Network, QuotaLimits, Shutdown,
    WaitingBytes, serve,
};
use milena_random::SplitMix64;
use milena_replication::fetcher::FetchLimits;
use milena_storage::OpenFiles;
use milena_storage::disk::Disk;
use milena_storage::disk::seeded::SeededDisk;
use milena_storage::log_dir::truncated::TruncatedRetention;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, Timestamp, Uuid};

pub(super) const PORT: u16 = 9092;
/// `milena.replica.catch.up.rate`: about 25 records a second.
const CATCH_UP_RATE: u64 = 2_000;
/// `replica.lag.time.max.ms`.
const LAG_MAX: Duration = Duration::from_secs(3);

/// The controller, and the brokers to which it publishes metadata images.
pub(super) struct TestController {
    fixture: Fixture,
    pub(super) clock: Clock,
    /// How many actors panicked.
    pub(super) panics: Arc<AtomicUsize>,
    subscribers: RefCell<BTreeMap<BrokerId, mpsc::UnboundedSender<Arc<Image>>>>,
}

impl TestController {
    pub(super) fn new(brokers: i32) -> Rc<TestController> {
        let fixture = Fixture::new();
        for id in 1..=brokers {
            fixture.register(id, &[("PLAINTEXT", PORT)]);
        }
        let subscribers = RefCell::default();
        let clock = Clock::simulated(Timestamp(1_700_000_000_000));
        Rc::new(TestController {
            fixture,
            clock,
            panics: Arc::default(),
            subscribers,
        })
    }

    pub(super) fn decide(&self, request: Request) -> Reply {
        let reply = self.fixture.controller.plan(request);
        let image = self.image();
        self.subscribers
            .borrow_mut()
            .retain(|_, broker| broker.send(Arc::clone(&image)).is_ok());
        reply
    }

    /// Registers a new incarnation of a broker and unfences it.
    pub(super) fn register(&self, id: BrokerId) {
        let incarnation = Uuid(u128::from(self.image().version).to_le_bytes());
        self.register_as(id, incarnation, &name_of(id), true);
        self.fence(id, false);
    }

    /// Changes the advertised host of a broker without changing its incarnation.
    pub(super) fn listens_on(&self, id: BrokerId, host: &str) {
        let incarnation = self.image().brokers.get(&id).unwrap().incarnation;
        self.register_as(id, incarnation, host, false);
    }

    fn register_as(&self, broker: BrokerId, incarnation: Uuid, host: &str, unclean: bool) {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: host.to_owned(),
            port: PORT,
        };
        self.decide(Request::RegisterBroker(BrokerRegistration {
            broker,
            incarnation,
            endpoints: vec![endpoint],
            rack: Some(format!("rack-{broker}")),
            directories: Vec::new(),
            unclean,
            last_epoch: None,
            fenced: false,
        }));
    }

    pub(super) fn fence(&self, broker: BrokerId, fenced: bool) {
        self.decide(Request::FenceBroker { broker, fenced });
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.fixture.gateway.image.load_full()
    }
}

/// An actor that gives a broker access to the controller.
struct ToController(Rc<TestController>);

impl Actor for ToController {
    type Context = Context<Self>;
}

impl Handler<ControllerRequest> for ToController {
    type Result = Result<Reply, ControllerUnavailable>;

    fn handle(
        &mut self,
        ControllerRequest(request): ControllerRequest,
        _: &mut Context<Self>,
    ) -> Self::Result {
        Ok(self.0.decide(request))
    }
}

/// A broker that is running or stopped. Its disk survives restarts.
pub(super) struct Broker {
    pub(super) id: BrokerId,
    disk: SeededDisk,
    random: Arc<Mutex<SplitMix64>>,
    pub(super) throttles: Arc<Throttles>,
    pub(super) selects_by_rack: bool,
    process: Option<(JoinHandle<()>, PartitionRouter, Addr<ReplicaFetchers>)>,
}

impl Broker {
    pub(super) fn new(id: i32, seed: u64) -> Broker {
        Broker {
            id: BrokerId(id),
            disk: SeededDisk::new(seed),
            random: Arc::new(Mutex::new(SplitMix64::new(seed))),
            throttles: Arc::default(),
            selects_by_rack: true,
            process: None,
        }
    }

    /// The partition router, while the broker is running.
    pub(super) fn router(&self) -> Option<&PartitionRouter> {
        self.process.as_ref().map(|(_, router, _)| router)
    }

    /// The replica fetchers, while the broker is running.
    pub(super) fn fetchers(&self) -> Option<&Addr<ReplicaFetchers>> {
        self.process.as_ref().map(|(.., fetchers)| fetchers)
    }

    pub(super) async fn start(&mut self, simulation: &Simulation, controller: &Rc<TestController>) {
        let (images, to_come) = mpsc::unbounded_channel();
        let (started, started_rx) = oneshot::channel();
        images.send(controller.image()).unwrap();
        controller.subscribers.borrow_mut().insert(self.id, images);
        let process = BrokerProcess {
            id: self.id,
            disk: Arc::new(self.disk.clone()),
            random: Arc::clone(&self.random),
            network: simulation.network().host(&name_of(self.id)),
            selects_by_rack: self.selects_by_rack,
            clock: controller.clock,
            throttles: Arc::clone(&self.throttles),
            controller: Rc::clone(controller),
        };
        let tasks = LocalSet::new();
        tasks.spawn_local(process.run(to_come, started));
        let tasks = tokio::task::spawn_local(tasks);
        let (router, fetchers) = started_rx.await.unwrap();
        self.process = Some((tasks, router, fetchers));
    }

    /// Simulates kill -9 or a power loss.
    pub(super) async fn kill(&mut self, simulation: &Simulation, loses_power: bool) {
        if loses_power {
            self.disk.lose_power();
        } else {
            self.disk.end_process();
        }
        simulation.network().crash(&name_of(self.id));
        if let Some((tasks, ..)) = self.process.take() {
            tasks.abort();
            let _ = tasks.await;
        }
    }
}

pub(super) fn name_of(id: BrokerId) -> String {
    format!("host-{id}")
}

struct BrokerProcess {
    id: BrokerId,
    disk: Arc<dyn Disk>,
    random: Arc<Mutex<SplitMix64>>,
    network: SimulatedHost,
    selects_by_rack: bool,
    clock: Clock,
    throttles: Arc<Throttles>,
    controller: Rc<TestController>,
}

impl BrokerProcess {
    fn below(&self, bound: u64) -> u64 {
        self.random.lock().unwrap().below(bound)
    }

    fn bytes(&self) -> Arc<dyn Fn() -> [u8; 16] + Send + Sync> {
        let random = Arc::clone(&self.random);
        Arc::new(move || {
            let mut random = random.lock().unwrap();
            (u128::from(random.next_u64()) << 64 | u128::from(random.next_u64())).to_le_bytes()
        })
    }

    async fn run(
        self,
        mut images: mpsc::UnboundedReceiver<Arc<Image>>,
        started: oneshot::Sender<(PartitionRouter, Addr<ReplicaFetchers>)>,
    ) {
        let (opening, _lock) = self.opening();
        let host = PartitionHost::new(opening.clone(), HostIndex { index: 0, count: 1 }).start();
        let router = PartitionRouter::new(vec![host.clone()], Arc::clone(&opening.latest_image));
        let fetchers = ReplicaFetchers::new(self.fetcher_parts(&router)).start();
        let published: Arc<ArcSwap<Image>> = Arc::default();
        self.listen(self.gateway(&router, &opening.settings, &published));
        let _ = started.send((router, fetchers.clone()));
        let mut before: Arc<Image> = Arc::default();
        while let Some(image) = images.recv().await {
            // Brokers receive metadata changes at different times.
            tokio::time::sleep(Duration::from_millis(self.below(40))).await;
            let delta = Arc::new(Delta::between(&before, &image));
            let (changed, _) = MetadataChanged::new(Arc::clone(&image), delta, unfinished().0);
            host.send(changed.clone()).await.unwrap();
            fetchers.do_send(changed);
            published.store(Arc::clone(&image));
            before = image;
        }
    }

    fn opening(&self) -> (PartitionOpener, impl Sized + use<>) {
        let paths = [PathBuf::from("/logs")];
        let configured = ConfiguredDirectories {
            log_dirs: &paths,
            metadata: &paths[0],
        };
        let cluster = "a-cluster".to_owned();
        let taken = open_directories(&*self.disk, configured, self.id, cluster, &*self.bytes());
        let taken = taken.unwrap().taken.pop().unwrap();
        let pace = Arc::clone(&self.random);
        let pace = Arc::new(move || Duration::from_millis(pace.lock().unwrap().below(3)));
        let threads = ThreadSource::Simulated(pace).start(&*self.disk, "disk", 2);
        let device = DeviceParts {
            hold: Default::default(),
            id: taken.id,
            path: taken.path,
            disk: Arc::clone(&self.disk),
            threads: threads.unwrap(),
            limits: LogDirLimits {
                unflushed_bytes_max: 1 << 30,
                write_back_bytes: 1 << 20,
                cached_bytes: None,
                free_bytes_min: None,
                journal_bytes: 0,
                truncated: TruncatedRetention {
                    ms: 60_000,
                    bytes: None,
                },
            },
            open_files: Arc::new(OpenFiles::new(10)),
            producer_memory: Arc::default(),
            lock: Arc::downgrade(&taken.lock),
            metrics: Default::default(),
        };
        let last_run = LastRun {
            replicas: taken.replicas,
            ..LastRun::default()
        };
        let found = taken.partitions.into_iter().map(|name| (name, 0));
        let dir = Arc::new(LogDir::new(device, last_run));
        let (isr_changes, wanted) = mpsc::unbounded_channel();
        let panics = Arc::clone(&self.controller.panics);
        let opening = PartitionOpener {
            broker: self.id,
            clock: self.clock,
            dirs: Arc::new(LogDirs::new(vec![dir], found.collect())),
            settings: settings(self.id),
            latest_image: Arc::default(),
            of_broker: Arc::new(|_| BrokerRules {
                producer_id_expiration_ms: 86_400_000,
                transaction_timeout_max_ms: 900_000,
                replica_lag_time_max: LAG_MAX,
            }),
            isr_changes,
            verifier: None,
            tiering: Arc::default(),
            throttles: Arc::clone(&self.throttles),
            on_panic: Arc::new(move |_| {
                panics.fetch_add(1, Ordering::Relaxed);
            }),
            metrics: Default::default(),
            random: self.bytes(),
        };
        let latest = Arc::clone(&opening.latest_image);
        let controller = ToController(Rc::clone(&self.controller)).start();
        let id = self.id;
        actix_rt::spawn(async move {
            let weak = Recipient::from(controller.clone()).downgrade();
            send_isr_changes(id, latest, weak, wanted).await;
        });
        (opening, taken.lock)
    }

    fn fetcher_parts(&self, router: &PartitionRouter) -> FetcherParts {
        FetcherParts {
            broker: self.id,
            cluster_id: self.controller.fixture.gateway.config.cluster_id.clone(),
            router: router.clone(),
            clock: self.clock,
            network: Arc::new(self.network.clone()),
            random: self.bytes(),
            limits: FetchLimits {
                partition_bytes_max: 300,
                bytes_max: 1000,
                bytes_min: 1,
                wait_max: Duration::from_millis(500),
                backoff: Duration::from_millis(200),
            },
            fetchers_per_leader: Arc::new(|_| 2),
            timeout: Duration::from_secs(2),
            listener: "PLAINTEXT".into(),
            places: vec![Placement::Here],
            warnings: warnings(),
            throttles: (Arc::clone(&self.throttles), Arc::new(|_| [u64::MAX; 2])),
            catch_up: CatchUpParts {
                shared: Arc::default(),
                rate: Arc::new(|_| CATCH_UP_RATE),
                min_isr: Arc::new(|_, _| 2),
            },
            lag_records: Default::default(),
            on_panic: Arc::new(|_| {}),
        }
    }

    fn gateway(
        &self,
        router: &PartitionRouter,
        settings: &SettingsSource,
        published: &Arc<ArcSwap<Image>>,
    ) -> Gateway {
        let limits = DataLimits {
            buffer_bytes_max: 128 << 20,
            request_elements_max: 250_000,
            decompressed_bytes_max: 1 << 20,
            sendfile_bytes_min: 1 << 18,
            fetch_bytes_max: 1 << 20,
            query_timeout: Duration::from_secs(1),
        };
        let random = Arc::clone(&self.random);
        let data = DataPath::new(
            router.clone(),
            self.clock,
            limits,
            Arc::clone(settings),
            FetchSessions::new(10, 10_000, Default::default()),
            Box::new(move || random.lock().unwrap().next_u64() as u32),
        );
        let static_config = StaticConfig {
            broker_id: self.id,
            selects_by_rack: self.selects_by_rack,
            ..(*self.controller.fixture.gateway.config).clone()
        };
        Gateway {
            image: Arc::clone(published),
            config: Arc::new(static_config),
            data: Rc::new(data),
            ..(*self.controller.fixture.gateway).clone()
        }
    }

    fn listen(&self, gateway: Gateway) {
        let address = self.network.resolve(&name_of(self.id), PORT).unwrap()[0];
        let listener = self.network.listen(address, &ListenOptions::default());
        let limits = QuotaLimits {
            total: 1000,
            per_address: 1000,
            overrides: HashMap::new(),
        };
        let quota = ConnectionQuota::new(limits, Default::default());
        let context = ConnectionContext {
            limits: Arc::new(ConnectionLimits::default()),
            credits: Credits::unlimited(),
            waiting: WaitingBytes::new(usize::MAX),
            shutdown: Shutdown::new(),
            warnings: warnings(),
            metrics: Arc::default(),
        };
        let shutdown = context.shutdown.clone();
        let gateway = Rc::new(gateway);
        let serve = move |accepted: milena_net::listener::Accepted| {
            let connection = Connection::anonymous("PLAINTEXT", "a broker");
            let service = Dispatcher::new(Rc::clone(&gateway), connection);
            let transport = accepted.stream.into_transport().unwrap();
            let slot = accepted.slot;
            let served = serve(transport, service, context.clone());
            actix_rt::spawn(async move {
                let _ = served.await;
                drop(slot);
            });
        };
        actix_rt::spawn(listener.unwrap().run(quota, shutdown, warnings(), serve));
    }
}

fn warnings() -> Arc<RateLimitedWarnings> {
    Arc::new(RateLimitedWarnings::new("test", Duration::from_secs(1)))
}

fn settings(broker: BrokerId) -> SettingsSource {
    let tables = ConfigTables {
        topic: Arc::new(milena_settings::keys::topic_table()),
        ..ConfigTables::default()
    };
    Arc::new(move |image, topic| TopicSettings::resolve(image, &tables, broker, topic))
}
