//! Serves a broker's metrics and health checks over HTTP (`milena.http.listener`).
//!
//! The endpoint opens first and closes last, so that a slow start or stop can be observed.
//! Invariants: the broker runs even if the port cannot be bound. A scrape runs on its own thread
//! and reads shared gauges; it sends no messages to partitions or groups.

mod cluster_families;
mod end_offsets;
mod health;
mod kafka_families;
mod lag;
mod partition_families;
mod scrape;
mod site;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::Recipient;
use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::task::JoinHandle;

use self::end_offsets::Peers;
pub(super) use self::health::{Health, Stage};
use self::lag::{LagParts, LagReport, LagWatch};
use self::site::BrokerSite;
use super::Environment;
use super::disk_watchdog::StalledDirectories;
use super::world::World;
use crate::config::{Address, ServerConfig};
use milena_actors::groups::router::GroupRouter;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::quorum::QuorumStatus;
use milena_api::sasl::TokenKeys;
use milena_metadata::{ConfigTables, Image};
use milena_net::http;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Network, Shutdown};
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The delay before retrying to bind the port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of an assembled broker that metrics and health checks read.
pub(super) struct Watched {
    pub(super) broker: BrokerId,
    pub(super) cluster_id: ClusterId,
    /// False on a controller-only node.
    pub(super) is_broker: bool,
    /// The incarnation id with which the broker registers.
    pub(super) incarnation: Uuid,
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) log_dirs: Arc<LogDirs>,
    pub(super) tables: ConfigTables,
    pub(super) lease: Arc<LeaderLease>,
    pub(super) stalled: StalledDirectories,
    /// The local quorum actor.
    pub(super) quorum: Recipient<QuorumStatus>,
    /// The OAUTHBEARER keys of each listener that accepts tokens.
    pub(super) token_keys: OnceLock<BTreeMap<String, Arc<TokenKeys>>>,
}

/// The HTTP endpoint and the lag monitor of one node.
pub(super) struct Monitoring {
    pub(super) health: Arc<Health>,
    /// The bound address of the endpoint, once it is open.
    pub(super) address: Arc<OnceLock<SocketAddr>>,
    watched: Arc<ArcSwapOption<Watched>>,
    lag: Arc<ArcSwap<LagReport>>,
    shutdown: Shutdown,
    server_task: Option<JoinHandle<()>>,
    lag_task: Option<JoinHandle<()>>,
}

impl Monitoring {
    /// Starts the endpoint, if one is configured.
    pub(super) fn open(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
    ) -> Monitoring {
        let mut monitoring = Monitoring {
            health: Arc::default(),
            address: Arc::default(),
            watched: Arc::default(),
            lag: Arc::default(),
            shutdown: Shutdown::new(),
            server_task: None,
            lag_task: None,
        };
        if let Some(address) = &config.monitoring.http {
            let site = BrokerSite::new(
                Arc::clone(&monitoring.health),
                (Arc::clone(&monitoring.watched), Arc::clone(&monitoring.lag)),
                environment.metrics.clone(),
                world.clock,
                config.monitoring.partitions_max,
            );
            let port = Port {
                network: Arc::clone(&world.network),
                address: address.clone(),
                opened: Arc::clone(&monitoring.address),
            };
            let server_task = port.serve(Rc::new(site), monitoring.shutdown.clone());
            monitoring.server_task = Some(actix_rt::spawn(server_task));
        }
        monitoring
    }

    /// Starts reporting on the assembled broker, and measuring the lag of its `groups`.
    pub(super) fn watch(
        &mut self,
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        watched: Watched,
        groups: GroupRouter,
    ) {
        if self.server_task.is_none() {
            return;
        }
        let watched = Arc::new(watched);
        self.watched.store(Some(Arc::clone(&watched)));
        let parts = LagParts {
            groups,
            clock: world.clock,
            interval: Duration::from_millis(config.monitoring.lag_interval_ms),
            partitions_max: config.monitoring.partitions_max,
        };
        let peers = Peers {
            cluster_id: watched.cluster_id.clone(),
            network: world.to_brokers(config, environment),
            random: Arc::clone(&environment.random),
            listener: config.listeners.inter_broker.as_str().into(),
        };
        let watch = LagWatch::new(watched, parts, peers);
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
    pub(super) fn require_token_keys(&self, keys: &BTreeMap<String, Arc<TokenKeys>>) {
        if let Some(watched) = &*self.watched.load() {
            let _ = watched.token_keys.set(keys.clone());
        }
    }

    /// Closes the port and releases the references to the broker.
    pub(super) async fn close(&mut self) {
        self.shutdown.begin();
        for task in [self.server_task.take(), self.lag_task.take()]
            .into_iter()
            .flatten()
        {
            // A task that panicked has released its references too.
            let _ = task.await;
        }
        self.watched.store(None);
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
