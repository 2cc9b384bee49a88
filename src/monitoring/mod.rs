//! Serves a broker's metrics and health checks over HTTP (`milena.http.listener`), and
//! detects hanging disks.
//!
//! The endpoint opens first and closes last, so that a slow start or stop can be observed.
//! Invariants: the broker runs even if the port cannot be bound. A scrape runs on its own thread
//! and reads shared gauges; it sends no messages to partitions or groups.

mod cluster_families;
mod disk_watchdog;
mod end_offsets;
mod health;
mod kafka_families;
mod lag;
mod partition_families;
mod routes;
mod scrape;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::Recipient;
use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::task::JoinHandle;

pub(crate) use self::disk_watchdog::{DiskWatchdog, StalledDirectories};
use self::end_offsets::Peers;
pub(crate) use self::health::{Health, Stage};
use self::lag::{LagMonitor, LagParts, LagReport};
use self::routes::BrokerSite;
use crate::config::{Address, ServerConfig};
use milena_actors::groups::router::GroupRouter;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::quorum::QuorumStatus;
use milena_actors::runtime::clock::Clock;
use milena_api::sasl::TokenKeys;
use milena_metadata::{ConfigTables, Image};
use milena_net::connector::Random;
use milena_net::http;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Network, Shutdown};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The delay before retrying to bind the port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(10);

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
    pub(crate) tables: ConfigTables,
    pub(crate) lease: Arc<LeaderLease>,
    pub(crate) stalled: StalledDirectories,
    /// The local quorum actor.
    pub(crate) quorum: Recipient<QuorumStatus>,
    /// The OAUTHBEARER keys of each listener that accepts tokens.
    pub(crate) token_keys: OnceLock<BTreeMap<String, Arc<TokenKeys>>>,
}

/// The HTTP endpoint and the lag monitor of one node.
pub(crate) struct Monitoring {
    pub(crate) health: Arc<Health>,
    /// The bound address of the endpoint, once it is open.
    pub(crate) address: Arc<OnceLock<SocketAddr>>,
    view: Arc<ArcSwapOption<BrokerView>>,
    lag: Arc<ArcSwap<LagReport>>,
    shutdown: Shutdown,
    server_task: Option<JoinHandle<()>>,
    lag_task: Option<JoinHandle<()>>,
}

impl Monitoring {
    /// Starts the endpoint, if one is configured.
    pub(crate) fn open(
        config: &ServerConfig,
        metrics: &Metrics,
        clock: Clock,
        network: &Arc<dyn Network>,
    ) -> Monitoring {
        let mut monitoring = Monitoring {
            health: Arc::default(),
            address: Arc::default(),
            view: Arc::default(),
            lag: Arc::default(),
            shutdown: Shutdown::new(),
            server_task: None,
            lag_task: None,
        };
        if let Some(address) = &config.monitoring.http {
            let site = BrokerSite::new(
                Arc::clone(&monitoring.health),
                (Arc::clone(&monitoring.view), Arc::clone(&monitoring.lag)),
                metrics.clone(),
                clock,
                config.monitoring.partitions_max,
            );
            let port = Port {
                network: Arc::clone(network),
                address: address.clone(),
                opened: Arc::clone(&monitoring.address),
            };
            let server = port.serve(Rc::new(site), monitoring.shutdown.clone());
            monitoring.server_task = Some(actix_rt::spawn(server));
        }
        monitoring
    }

    /// Starts reporting on the assembled broker, and measuring the lag of its `groups`.
    /// `network` leads to the other brokers.
    pub(crate) fn watch(
        &mut self,
        config: &ServerConfig,
        view: BrokerView,
        groups: GroupRouter,
        clock: Clock,
        network: Arc<dyn Network>,
        random: Random,
    ) {
        if self.server_task.is_none() {
            return;
        }
        let view = Arc::new(view);
        self.view.store(Some(Arc::clone(&view)));
        let parts = LagParts {
            groups,
            clock,
            interval: Duration::from_millis(config.monitoring.lag_interval_ms),
            partitions_max: config.monitoring.partitions_max,
        };
        let peers = Peers {
            cluster_id: view.cluster_id.clone(),
            network,
            random,
            listener: config.listeners.inter_broker.as_str().into(),
        };
        let watch = LagMonitor::new(view, parts, peers);
        let report = Arc::clone(&self.lag);
        let shutdown = self.shutdown.clone();
        self.lag_task = Some(actix_rt::spawn(async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = watch.run(report) => {}
            }
        }));
    }

    /// Makes readiness depend on these OAUTHBEARER keys.
    pub(crate) fn require_token_keys(&self, keys: &BTreeMap<String, Arc<TokenKeys>>) {
        if let Some(view) = &*self.view.load() {
            let _ = view.token_keys.set(keys.clone());
        }
    }

    /// Closes the port and releases the references to the broker.
    pub(crate) async fn close(&mut self) {
        self.shutdown.begin();
        for task in [self.server_task.take(), self.lag_task.take()]
            .into_iter()
            .flatten()
        {
            // A task that panicked has released its references too.
            let _ = task.await;
        }
        self.view.store(None);
    }
}

impl Drop for Monitoring {
    /// Stops the tasks after a failed start too.
    fn drop(&mut self) {
        self.shutdown.begin();
    }
}

/// The address of the HTTP endpoint.
struct Port {
    network: Arc<dyn Network>,
    address: Address,
    opened: Arc<OnceLock<SocketAddr>>,
}

impl Port {
    async fn serve(self, site: Rc<BrokerSite>, shutdown: Shutdown) {
        let mut has_warned = false;
        loop {
            match self.open() {
                Ok(listener) => {
                    let address = listener.address();
                    log::info!("metrics are served at http://{address}/metrics");
                    let _ = self.opened.set(address);
                    return http::serve(listener, site, shutdown).await;
                }
                Err(reason) if !has_warned => log::warn!(
                    "cannot serve metrics and health checks: {reason}; retrying every {} s. Free the port or change milena.http.listener",
                    BIND_RETRY_INTERVAL.as_secs()
                ),
                Err(_) => {}
            }
            has_warned = true;
            tokio::select! {
                () = shutdown.begun() => return,
                () = tokio::time::sleep(BIND_RETRY_INTERVAL) => {}
            }
        }
    }

    fn open(&self) -> Result<Listener, String> {
        let host = match self.address.host.as_str() {
            "" => "::",
            host => host,
        };
        let address = self
            .network
            .resolve(host, self.address.port)
            .map_err(|error| format!("{}: {error}", self.address))?;
        self.network
            .listen(address, &ListenOptions::default())
            .map_err(|error| error.to_string())
    }
}
