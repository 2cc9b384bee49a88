//! How a broker is watched: its metrics and its health, over HTTP (`milena.http.listener`).
//!
//! Opened before everything else and closed last, so that a start that takes long can be watched, and a stop
//! as well. Invariants: the broker runs whether the port can be opened or not; a scrape is gathered on a thread
//! of its own, from what partitions and groups show without being asked.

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

/// How long until a port that could not be opened is tried again.
const TRY_AGAIN: Duration = Duration::from_secs(10);

/// What is looked at, once the broker is put together.
pub(super) struct Watched {
    pub(super) broker: BrokerId,
    pub(super) cluster_id: ClusterId,
    /// It stores partitions; else it only votes.
    pub(super) is_broker: bool,
    /// This run of it, as it registers.
    pub(super) incarnation: Uuid,
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) log_dirs: Arc<LogDirs>,
    pub(super) tables: ConfigTables,
    pub(super) lease: Arc<LeaderLease>,
    pub(super) stalled: StalledDirectories,
    /// The quorum as this node sees it.
    pub(super) quorum: Recipient<QuorumStatus>,
    /// The OAUTHBEARER keys of each listener that accepts tokens.
    pub(super) token_keys: OnceLock<BTreeMap<String, Arc<TokenKeys>>>,
}

/// See the module.
pub(super) struct Monitoring {
    pub(super) health: Arc<Health>,
    /// Where it is served, if it is.
    pub(super) address: Arc<OnceLock<SocketAddr>>,
    watched: Arc<ArcSwapOption<Watched>>,
    lag: Arc<ArcSwap<LagReport>>,
    shutdown: Shutdown,
    serving: Option<JoinHandle<()>>,
    watching: Option<JoinHandle<()>>,
}

impl Monitoring {
    /// Serves from now on what there is to see, if the configuration wants it.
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
            serving: None,
            watching: None,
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
            let serving = port.serve(Rc::new(site), monitoring.shutdown.clone());
            monitoring.serving = Some(actix_rt::spawn(serving));
        }
        monitoring
    }

    /// The broker is put together: shows it, and how far its `groups` are behind.
    pub(super) fn watch(
        &mut self,
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        watched: Watched,
        groups: GroupRouter,
    ) {
        if self.serving.is_none() {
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
        let (shown, shutdown) = (Arc::clone(&self.lag), self.shutdown.clone());
        self.watching = Some(actix_rt::spawn(async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = watch.run(shown) => {}
            }
        }));
    }

    /// Makes readiness depend on these OAUTHBEARER keys.
    pub(super) fn require_token_keys(&self, keys: &BTreeMap<String, Arc<TokenKeys>>) {
        if let Some(watched) = &*self.watched.load() {
            let _ = watched.token_keys.set(keys.clone());
        }
    }

    /// Closes the port, and lets go of what was watched.
    pub(super) async fn close(&mut self) {
        self.shutdown.begin();
        for task in [self.serving.take(), self.watching.take()]
            .into_iter()
            .flatten()
        {
            // One that panicked has let go of what it had as well.
            let _ = task.await;
        }
        self.watched.store(None);
    }
}

impl Drop for Monitoring {
    /// Also when the broker did not come to run.
    fn drop(&mut self) {
        self.shutdown.begin();
    }
}

/// Where people and programs ask.
struct Port {
    network: Arc<dyn Network>,
    address: Address,
    opened: Arc<OnceLock<SocketAddr>>,
}

impl Port {
    async fn serve(self, site: Rc<BrokerSite>, shutdown: Shutdown) {
        let mut is_told = false;
        loop {
            match self.open() {
                Ok(listener) => {
                    let address = listener.address();
                    log::info!("metrics are served at http://{address}/metrics");
                    let _ = self.opened.set(address);
                    return http::serve(listener, site, shutdown).await;
                }
                Err(reason) if !is_told => log::warn!(
                    "metrics and health are not served, the broker goes on without: {reason}; tried again every {} s, or choose another milena.http.listener",
                    TRY_AGAIN.as_secs()
                ),
                Err(_) => {}
            }
            is_told = true;
            tokio::select! {
                () = shutdown.begun() => return,
                () = tokio::time::sleep(TRY_AGAIN) => {}
            }
        }
    }

    fn open(&self) -> Result<Listener, String> {
        let host = match self.address.host.as_str() {
            "" => "::",
            host => host,
        };
        let resolved = self.network.resolve(host, self.address.port);
        let address = resolved.map_err(|error| format!("{}: {error}", self.address))?;
        let listener = self.network.listen(address, &ListenOptions::default());
        listener.map_err(|error| error.to_string())
    }
}
