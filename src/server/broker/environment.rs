//! The resources that a host program provides to a broker.

use std::sync::Arc;

use milena_security::Authorizer;
use milena_storage::disk::{Disk, MemoryDisk, SystemDisk};
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::metrics::Metrics;

/// The disk, randomness, metrics, log levels and authorizer of a broker. Tests and host programs
/// can replace any of them.
#[derive(Clone)]
pub struct Environment {
    /// The file system. The broker accesses files only through it.
    pub disk: Arc<dyn Disk>,
    /// Returns 16 random bytes per call, for ids.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    /// The registry in which the broker records its metrics.
    pub metrics: Metrics,
    /// The levels that BROKER_LOGGER resources describe and alter. Set it if the host's logger
    /// follows them.
    pub log_levels: Option<Arc<LogLevels>>,
    /// An authorizer that replaces `authorizer.class.name`. Direct calls of the host program, such
    /// as [`BrokerHandle::create_topic`](super::BrokerHandle::create_topic), bypass it.
    pub authorizer: Option<Arc<dyn Authorizer>>,
}

impl Environment {
    /// Returns an environment with the real file system, system randomness, new metrics and no log
    /// levels.
    pub fn system() -> Environment {
        Environment {
            disk: Arc::new(SystemDisk),
            random: Arc::new(|| {
                let mut bytes = [0; 16];
                getrandom::fill(&mut bytes).expect("the system has randomness after its start");
                bytes
            }),
            metrics: Metrics::default(),
            log_levels: None,
            authorizer: None,
        }
    }

    /// Like [`Environment::system`], but keeps all data in memory and touches no file. The data
    /// lives as long as this environment or a clone of it, so a restarted broker finds it again.
    /// Topic retention (`retention.bytes`, `retention.ms`) bounds the memory use.
    pub fn in_memory() -> Environment {
        Environment {
            disk: Arc::new(MemoryDisk::volatile()),
            ..Environment::system()
        }
    }
}
