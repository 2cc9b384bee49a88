//! The clock, threads and network of a broker, which the simulation replaces.
//!
//! Real brokers use [`World::system`]. Simulated ones run on a single thread, in time that advances
//! only when all tasks are idle. Invariant: no other part of a broker reads the wall clock, opens a
//! socket or starts a thread; timers are tokio's.

use std::sync::Arc;
use std::time::Duration;

use super::data_threads::DataThreads;
use super::{Environment, StartError};
use milena_actors::coordinator::peers::PeerSettings;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_api::faults::NodeFaults;
use milena_config::ServerConfig;
use milena_metadata::MetadataRecord;
use milena_net::{Network, NodeIdentity, NodeNetwork, SaslNetwork, SystemNetwork};
use milena_security::sasl::kerberos::KerberosLogin;
use milena_security::sasl::{ClientLogin, Credentials};
use milena_tier::ObjectStore;
use milena_wire::model::Uuid;

/// The parts of a broker's environment that are not public in [`Environment`].
#[derive(Clone)]
pub struct World {
    pub(crate) clock: Clock,
    pub(crate) network: Arc<dyn Network>,
    /// The network without inter-node TLS, for external services such as OAuth issuers.
    pub(crate) outside: Arc<dyn Network>,
    /// The source of threads for blocking work.
    pub(crate) threads: ThreadSource,
    /// Whether all actors run on the thread that started the broker.
    pub(crate) one_thread: bool,
    /// The initial metadata of a cluster that is imported from Kafka or restored from a bucket.
    pub(crate) first_records: Arc<[MetadataRecord]>,
    /// An object store that replaces the configured one.
    pub(crate) object_store: Option<Arc<dyn ObjectStore>>,
    /// The faults that a test injects.
    pub(crate) faults: Option<NodeFaults>,
    /// Identifies this start of the broker, once it has begun.
    pub(crate) incarnation: Uuid,
}

impl World {
    /// Whether a broker with this disk loses its data when it stops. The disks of a simulation are in
    /// memory too, but stand for real ones.
    pub(super) fn is_in_memory(&self, disk: &dyn milena_storage::disk::Disk) -> bool {
        self.threads.has_threads() && !disk.waits()
    }

    /// Returns the real clock, network and threads.
    pub fn system() -> World {
        World {
            clock: Clock::system(),
            network: Arc::new(SystemNetwork),
            outside: Arc::new(SystemNetwork),
            threads: ThreadSource::System,
            one_thread: false,
            first_records: Arc::default(),
            object_store: None,
            faults: None,
            incarnation: Uuid::default(),
        }
    }

    /// Returns the real clock, network and threads, subject to a test's faults.
    pub(crate) fn with_faults(faults: NodeFaults) -> World {
        World {
            network: faults.network(),
            faults: Some(faults),
            ..World::system()
        }
    }

    /// Draws the id of a new start.
    pub(super) fn with_new_incarnation(self, environment: &Environment) -> World {
        World {
            incarnation: Uuid::from_random((environment.random)()),
            ..self
        }
    }

    /// Returns the network for this broker's own connections to other brokers, which identify it as
    /// a node. They use SASL if the listener requires it.
    pub(super) fn to_brokers(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        let identity = NodeIdentity {
            id: config.node.id,
            incarnation: self.incarnation,
        };
        let world = World {
            network: Arc::new(NodeNetwork::over(Arc::clone(&self.network), identity)),
            ..self.clone()
        };
        world.for_own_clients(config, environment)
    }

    /// Returns the settings with which a coordinator connects to other brokers.
    pub(super) fn peers(
        &self,
        config: &ServerConfig,
        environment: &Environment,
        cluster_id: &str,
        timeout: Duration,
    ) -> PeerSettings {
        PeerSettings {
            cluster_id: cluster_id.to_owned(),
            network: self.to_brokers(config, environment),
            random: Arc::clone(&environment.random),
            listener: config.listeners.inter_broker.as_str().into(),
            timeout,
        }
    }

    /// Like [`World::to_brokers`], for the clients inside this process, which get no priority.
    pub(super) fn for_own_clients(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        self.logging_in(
            config.sasl.inter_broker.clone(),
            config.kerberos().inter_broker,
            environment,
        )
    }

    /// Returns the network for connections to controllers, with SASL if their listener requires it.
    pub(super) fn to_controllers(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        self.logging_in(
            config.sasl.controller.clone(),
            config.kerberos().controller,
            environment,
        )
    }

    fn logging_in(
        &self,
        secret: Option<ClientLogin>,
        kerberos: Option<(String, KerberosLogin)>,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        let network = Arc::clone(&self.network);
        let kerberos = kerberos.map(|(_, login)| Credentials::Kerberos(login));
        match secret.map(Credentials::Secret).or(kerberos) {
            Some(login) => {
                let random = Arc::clone(&environment.random);
                let network = SaslNetwork::with_credentials(network, login, random);
                Arc::new(network.with_issuer_network(Arc::clone(&self.outside)))
            }
            None => network,
        }
    }

    /// Starts a broker's data threads, and the compute threads that relieve them.
    pub(super) fn broker_threads(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Result<DataThreads, StartError> {
        let mut threads = self.data_threads(config.engine.data_threads);
        let count = threads.list().len().min(config.memory().compute_jobs());
        threads.compute = ComputeThreads::start(&self.threads, &*environment.disk, count)
            .map_err(StartError::Threads)?;
        Ok(threads)
    }

    /// Starts the threads for connections, partitions and groups. The default is one per two cores,
    /// which leaves room for the kernel's share of the work, the disk threads, and clients on the
    /// same machine.
    pub(super) fn data_threads(&self, wanted: Option<usize>) -> DataThreads {
        if self.one_thread {
            return DataThreads::none(wanted.unwrap_or(1));
        }
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        DataThreads::start(wanted.unwrap_or_else(|| (cores() / 2).max(1)))
    }
}
