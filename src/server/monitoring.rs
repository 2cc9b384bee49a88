//! Serves a broker's metrics and health checks over HTTP (`milena.http.listener`), and
//! detects hanging disks.
//!
//! The endpoint opens first and closes last, so that a slow start or stop can be observed.
//! Invariants: the broker runs even if the port cannot be bound. A scrape runs on its own thread
//! and reads shared gauges; it sends no messages to partitions or groups.

mod burrow;
mod certificate_watch;
mod clock_watch;
mod cluster_families;
mod disk_trend;
mod disk_watchdog;
mod end_offsets;
mod full_disks;
mod health;
mod health_routes;
mod history_recorder;
mod kafka_families;
mod lag;
mod lag_monitor;
mod log_watch;
mod partition_families;
mod peers;
mod port;
mod problem_table;
mod rates;
mod reports;
mod request_queue;
mod routes;
mod scrape;
mod scrape_options;
mod voter_check;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use actix::{Recipient, WeakRecipient};
use arc_swap::ArcSwap;
use tokio::runtime::RuntimeMetrics;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub(crate) use self::certificate_watch::CertificateWatch;
pub(crate) use self::disk_watchdog::DiskWatchdog;
pub(crate) use self::end_offsets::EndOffsetsOfNode;
pub(crate) use self::health::{Health, Stage};
use self::lag_monitor::{LagMonitor, LagParts};
pub(crate) use self::peers::Peers;
pub(crate) use self::port::HttpPort;
use self::problem_table::ProblemTable;
use self::reports::status;
pub(crate) use self::reports::{ClusterReports, Query, Report, Reporter};
use self::routes::BrokerSite;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::deletion_hold::DeletionHold;
use milena_actors::groups::router::GroupRouter;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::log_dir::stalled::StalledDirectories;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::clock::Clock;
use milena_api::client_metrics::ClientMetrics;
use milena_api::registry_link::RegistryLink;
use milena_api::sasl::TokenKeys;
use milena_config::ServerConfig;
use milena_metadata::health::DirectoryStatus;
use milena_metadata::{ConfigTables, Image};
use milena_net::http::{self, ServerOptions};
use milena_net::{Network, Shutdown};
use milena_quorum::cluster::QuorumNode;
use milena_quorum::raft::QuorumStatus;
use milena_telemetry::metrics::Metrics;
use milena_tier::reader::TierReader;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The parts of an assembled broker that metrics and health checks read.
pub(crate) struct BrokerView {
    pub(crate) broker: BrokerId,
    pub(crate) cluster_id: ClusterId,
    /// False on a controller-only node.
    pub(crate) is_broker: bool,
    /// The incarnation id with which the broker registers.
    pub(crate) incarnation: Uuid,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) log_dirs: Arc<LogDirs>,
    pub(crate) tier_reader: Option<TierReader>,
    pub(crate) tables: ConfigTables,
    pub(crate) client_metrics: Arc<ClientMetrics>,
    pub(crate) lease: Arc<LeaderLease>,
    pub(crate) stalled: StalledDirectories,
    /// The local quorum actor.
    pub(crate) quorum: Recipient<QuorumStatus>,
    /// Forwards to the leader of the quorum.
    pub(crate) leader_quorum: Recipient<QuorumStatus>,
    /// Reaches the other controllers. A single node has none.
    pub(crate) quorum_node: Weak<QuorumNode>,
    /// Forwards to the active controller.
    pub(crate) controller: WeakRecipient<ControllerRequest>,
    pub(crate) clock: Clock,
    /// The OAUTHBEARER keys of each listener that accepts tokens.
    pub(crate) token_keys: OnceLock<BTreeMap<String, Arc<TokenKeys>>>,
    /// The last measurement of each directory by its path, which stands in while its disk is slow to respond.
    pub(crate) directories: Arc<Mutex<BTreeMap<String, DirectoryStatus>>>,
    pub(crate) disk_trends: Arc<disk_trend::DiskTrends>,
    pub(crate) hold: DeletionHold,
    pub(crate) peers: Peers,
    pub(crate) registry: Option<Arc<RegistryLink>>,
    pub(crate) mirrors: Arc<milena_mirror::MirrorLink>,
    /// The runtime statistics of each data thread, once it runs.
    pub(crate) data_threads: Vec<Arc<OnceLock<RuntimeMetrics>>>,
}

impl BrokerView {
    /// Returns the other brokers that are not fenced.
    fn other_brokers(&self) -> Vec<BrokerId> {
        let image = self.image.load();
        image
            .alive_brokers()
            .map(|it| it.id)
            .filter(|id| *id != self.broker)
            .collect()
    }
}

/// The HTTP endpoint and the lag monitor of one node.
pub(crate) struct Monitoring {
    pub(crate) health: Arc<Health>,
    /// The bound address of the endpoint, once it is open.
    pub(crate) address: Arc<OnceLock<SocketAddr>>,
    pub(crate) reporter: Reporter,
    shutdown: Shutdown,
    server_task: Option<JoinHandle<()>>,
    table_task: Option<JoinHandle<()>>,
    /// Measures the lag of groups, and collects the status of other brokers.
    watch_task: Option<JoinHandle<()>>,
    /// Held until that task starts.
    collections: Option<mpsc::Receiver<status::Collect>>,
}

impl Monitoring {
    /// Starts the endpoint, if one is configured.
    pub(crate) fn open(
        config: &ServerConfig,
        metrics: &Metrics,
        clock: Clock,
        network: &Arc<dyn Network>,
        has_threads: bool,
    ) -> Monitoring {
        let health = Arc::<Health>::default();
        let (collector, collections) = mpsc::channel(status::COLLECTIONS_MAX);
        let table = ProblemTable::new(config.node.id, clock, metrics.problems.clone());
        let reporter = Reporter::new(
            Arc::clone(&health),
            metrics.clone(),
            table,
            collector,
            has_threads,
        );
        let shutdown = Shutdown::new();
        let mut monitoring = Monitoring {
            table_task: Some(spawn_until(&shutdown, problem_table::run(reporter.clone()))),
            reporter,
            health,
            address: Arc::default(),
            shutdown,
            server_task: None,
            watch_task: None,
            collections: Some(collections),
        };
        if let Some(address) = &config.monitoring.http {
            let reporter = monitoring.reporter.clone();
            let site = BrokerSite::new(reporter, clock, config.monitoring.partitions_max);
            let port = HttpPort {
                network: Arc::clone(network),
                address: address.clone(),
                bound: Arc::clone(&monitoring.address),
                purpose: "metrics and health checks",
                key: "milena.http.listener",
            };
            let server = serve(port, site, monitoring.shutdown.clone());
            monitoring.server_task = Some(milena_net::spawn(server));
        }
        monitoring
    }

    /// Asks the running brokers for the time, before this one may lead. Waits at most a second.
    pub(crate) async fn learn_majority_time(&self) {
        if let Some(view) = self.reporter.view.load_full() {
            clock_watch::learn_majority_time(&self.reporter, &view).await;
        }
    }

    /// Starts reporting on the assembled broker, and measuring the lag of its `groups`. Without an
    /// HTTP endpoint or a console, the measurement and the history start with the first report.
    pub(crate) fn watch(
        &mut self,
        config: &ServerConfig,
        view: BrokerView,
        groups: GroupRouter,
        clock: Clock,
    ) {
        let view = Arc::new(view);
        self.reporter.view.store(Some(Arc::clone(&view)));
        let clocks = clock_watch::run(self.reporter.clone(), Arc::clone(&view));
        let disks = full_disks::run(self.reporter.clone(), Arc::clone(&view));
        let parts = LagParts {
            groups,
            clock,
            interval: Duration::from_millis(config.monitoring.lag_interval_ms),
            partitions_max: config.monitoring.partitions_max,
        };
        let reporter = self.reporter.clone();
        let wanted = Arc::clone(&self.reporter.lag_wanted);
        if self.server_task.is_some() || config.console().is_some() {
            wanted.notify_one();
        }
        let measure = async move {
            wanted.notified().await;
            let history = history_recorder::run(reporter.clone(), Arc::clone(&view));
            tokio::join!(LagMonitor::new(view, reporter, parts).run(), history);
        };
        let reporter = self.reporter.clone();
        let collections = self.collections.take();
        let collect = async move {
            if let Some(collections) = collections {
                status::run_collector(reporter, collections).await;
            }
        };
        self.watch_task = Some(spawn_until(&self.shutdown, async {
            tokio::join!(measure, collect, clocks, disks);
        }));
    }

    /// Makes readiness depend on these OAUTHBEARER keys.
    pub(crate) fn require_token_keys(&self, keys: &BTreeMap<String, Arc<TokenKeys>>) {
        if let Some(view) = &*self.reporter.view.load() {
            let _ = view.token_keys.set(keys.clone());
        }
    }

    /// Closes the port and releases the references to the broker.
    pub(crate) async fn close(&mut self) {
        self.shutdown.begin();
        for task in [
            self.server_task.take(),
            self.table_task.take(),
            self.watch_task.take(),
        ]
        .into_iter()
        .flatten()
        {
            // A task that panicked has released its references too.
            let _ = task.await;
        }
        self.reporter.view.store(None);
    }
}

impl Drop for Monitoring {
    /// Stops the tasks after a failed start too.
    fn drop(&mut self) {
        self.shutdown.begin();
        self.reporter.view.store(None);
    }
}

/// Runs a task until `shutdown` begins.
pub(crate) fn spawn_until(
    shutdown: &Shutdown,
    task: impl Future<Output = ()> + 'static,
) -> JoinHandle<()> {
    let shutdown = shutdown.clone();
    let task = Box::pin(task);
    milena_net::spawn(async move {
        tokio::select! {
            biased;
            () = shutdown.begun() => {}
            () = task => {}
        }
    })
}

async fn serve(port: HttpPort, site: BrokerSite, shutdown: Shutdown) {
    if let Some(listener) = port.or_retry(port.bind(), &shutdown).await {
        log::info!(
            "metrics are served at http://{}/metrics",
            listener.address()
        );
        let options = ServerOptions {
            connections_max: routes::CONNECTIONS_MAX,
            ..ServerOptions::default()
        };
        http::serve(listener, Rc::new(site), options, shutdown).await;
    }
}

/// Starts a thread that yields the CPU to the threads that serve clients. The threads that it
/// starts inherit its priority.
pub(crate) fn spawn_low_priority(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(|| {
        milena_platform::process::lower_thread_priority();
        work();
    })
}
