//! The dependencies and settings that the broker passes to its replica fetchers.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus_client::metrics::gauge::Gauge;

use crate::log_dir::assignment::LogDirs;
use crate::partition::host::PartitionRouter;
use crate::partition::throttles::{Rates, Throttles};
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use crate::runtime::placement::Placement;
use milena_metadata::{Image, PartitionImage};
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_replication::PartitionKey;
use milena_replication::catch_up::CatchUpRate;
use milena_replication::fetcher::FetchLimits;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ClusterId, TopicPartition};

/// Returns `num.replica.fetchers` under a metadata image.
pub type FetcherCount = Arc<dyn Fn(&Image) -> usize + Send + Sync>;

/// Returns the `min.insync.replicas` of a topic under a metadata image.
type MinIsr = Arc<dyn Fn(&Image, &str) -> usize + Send + Sync>;

/// The throttle for followers that are catching up, and the sources of its settings.
#[derive(Clone)]
pub struct CatchUpParts {
    pub shared: Arc<CatchUpRate>,
    /// Returns `milena.replica.catch.up.rate` under a metadata image.
    pub rate: Arc<dyn Fn(&Image) -> u64 + Send + Sync>,
    pub min_isr: MinIsr,
}

/// The dependencies and settings of the replica fetchers.
#[derive(Clone)]
pub struct FetcherParts {
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    pub router: PartitionRouter,
    pub clock: Clock,
    pub network: Arc<dyn Network>,
    /// Provides the jitter for the reconnect backoff.
    pub random: Random,
    pub limits: FetchLimits,
    /// `num.replica.fetchers`.
    pub fetchers_per_leader: FetcherCount,
    /// `replica.socket.timeout.ms`: the request timeout.
    pub timeout: Duration,
    /// The name of the inter-broker listener.
    pub listener: Arc<str>,
    /// The arbiters of the partition hosts, by host index.
    pub places: Vec<Placement>,
    /// Rate-limits the warnings about failed fetches and appends.
    pub warnings: Arc<RateLimitedWarnings>,
    /// The replication throttles, and the source of their rates.
    pub throttles: (Arc<Throttles>, Rates),
    pub catch_up: CatchUpParts,
    /// The gauge for the total replica lag.
    pub lag_records: Gauge,
    pub on_panic: OnPanic,
}

/// The dependencies of the repair of damaged logs.
#[derive(Clone)]
pub struct RepairerParts {
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The name of the inter-broker listener.
    pub listener: Arc<str>,
    /// The newest metadata.
    pub image: Arc<ArcSwap<Image>>,
    pub router: PartitionRouter,
    pub dirs: Arc<LogDirs>,
    pub clock: Clock,
    pub network: Arc<dyn Network>,
    /// Provides the jitter for the reconnect backoff.
    pub random: Random,
    /// The request timeout.
    pub timeout: Duration,
}

impl RepairerParts {
    /// Returns the current metadata of a partition, if this broker has a replica of it.
    pub(super) fn partition(
        &self,
        name: &TopicPartition,
    ) -> Option<(PartitionKey, PartitionImage)> {
        let image = self.image.load();
        let topic = image.topic(&name.topic)?;
        let partition = topic.partition(name.partition)?;
        partition
            .replicas
            .contains(&self.broker)
            .then(|| ((topic.id, name.partition), partition.clone()))
    }

    /// Connects to another broker, unless it is fenced.
    pub(super) fn connect(&self, id: BrokerId) -> Option<Connector> {
        let image = self.image.load();
        let broker = image
            .brokers
            .get(&id)
            .filter(|it| !it.fenced && id != self.broker)?;
        let endpoint = broker.endpoint(&self.listener)?;
        let options = ConnectorOptions {
            client_id: format!("broker-{}-repairer", self.broker),
            request_timeout: self.timeout,
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&self.network);
        let check = PeerCheck::broker(&self.cluster_id, id);
        let address = (endpoint.host.as_str(), endpoint.port);
        Some(Connector::start_checked(
            network,
            address,
            check,
            options,
            Arc::clone(&self.random),
        ))
    }
}
