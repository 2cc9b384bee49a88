//! What a broker has around it beside its `Environment`: time, threads, the network.
//!
//! [`World::system`] for every broker that runs, a simulated one for brokers that a seed drives: all
//! of it in one thread, in time that passes only when nobody has anything to do. Invariant: nothing
//! else in a broker reads the wall clock, opens a socket or starts a thread; intervals are tokio's.

use std::sync::Arc;

use super::Environment;
use super::running::DataThreads;
use crate::config::ServerConfig;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_metadata::MetadataRecord;
use milena_net::{SaslNetwork, Network, SystemNetwork};
use milena_security::sasl::ClientLogin;

/// See the module.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) clock: Clock,
    pub(crate) network: Arc<dyn Network>,
    /// The same without the TLS that other nodes ask for.
    pub(crate) outside: Arc<dyn Network>,
    /// For everything that can block.
    pub(crate) threads: ThreadSource,
    /// Whether everybody lives on the thread on which the broker was started.
    pub(crate) one_thread: bool,
    /// What a new cluster begins with, if it takes over another one's.
    pub(crate) first_records: Arc<[MetadataRecord]>,
}

impl World {
    /// The one outside.
    pub(crate) fn system() -> World {
        World {
            clock: Clock::system(),
            network: Arc::new(SystemNetwork),
            outside: Arc::new(SystemNetwork),
            threads: ThreadSource::System,
            one_thread: false,
            first_records: Arc::default(),
        }
    }

    /// The way to other brokers. This one logs in there where their listener asks for it.
    pub(super) fn to_brokers(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        self.logging_in(config.sasl.inter_broker.clone(), environment)
    }

    /// The way to controllers.
    pub(super) fn to_controllers(
        &self,
        config: &ServerConfig,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        self.logging_in(config.sasl.controller.clone(), environment)
    }

    fn logging_in(
        &self,
        login: Option<ClientLogin>,
        environment: &Environment,
    ) -> Arc<dyn Network> {
        let network = Arc::clone(&self.network);
        match login {
            Some(login) => {
                let random = Arc::clone(&environment.random);
                let network = SaslNetwork::over(network, login, random);
                Arc::new(network.with_issuer_network(Arc::clone(&self.outside)))
            }
            None => network,
        }
    }

    /// The threads of connections, partitions and groups: one for every two cores, where nobody says
    /// otherwise. The kernel's half of the work, the disk threads and the clients of a small machine
    /// want cores as well.
    pub(super) fn data_threads(&self, wanted: Option<usize>) -> DataThreads {
        if self.one_thread {
            return DataThreads::none(wanted.unwrap_or(1));
        }
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        DataThreads::start(wanted.unwrap_or_else(|| (cores() / 2).max(1)))
    }
}
