//! What a broker takes from the world: disk, randomness, metrics, loggers.

use std::sync::Arc;

use milena_security::Authorizer;
use milena_storage::disk::{Disk, MemoryDisk, SystemDisk};
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::metrics::Metrics;

/// See the module. Tests and host programs replace what they like.
#[derive(Clone)]
pub struct Environment {
    /// Where files are, and the only way to them.
    pub disk: Arc<dyn Disk>,
    /// Sixteen random bytes at each call, for ids.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    /// Where everything is counted.
    pub metrics: Metrics,
    /// The levels that BROKER_LOGGER resources show and change, when the host's logger follows them.
    pub log_levels: Option<Arc<LogLevels>>,
    /// Who decides what clients may do, in the place of `authorizer.class.name`. Calls of the program itself, such as
    /// [`BrokerHandle::create_topic`](super::BrokerHandle::create_topic), are not asked about.
    pub authorizer: Option<Arc<dyn Authorizer>>,
}

impl Environment {
    /// The system's disk and randomness, metrics of its own, and no loggers.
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

    /// As [`Environment::system`], with all data in memory: it is there as long as this environment
    /// or a clone of it, also for the next broker that is started with it, and no file is touched. How
    /// much it comes to is what topics retain (`retention.bytes`, `retention.ms`).
    pub fn in_memory() -> Environment {
        Environment {
            disk: Arc::new(MemoryDisk::volatile()),
            ..Environment::system()
        }
    }
}
