//! The HTTP API, which produces and fetches records as its callers.
//!
//! `routes` selects a handler. The handlers check topics in the broker's metadata (`topics`), and reach
//! their leaders with the Kafka clients of the caller's `sessions`. Everything runs on one thread, within
//! the pools of `memory`.
//!
//! Invariant: a write gets the status 200 if all of it is stored, 504 if any of it may be stored, and
//! another status only if none of it is.
//!
//! This crate is part of Milena; programs use it through the `milena` crate.

mod describe;
mod error;
mod fetch;
mod json;
mod memory;
mod offsets;
mod produce;
mod request;
mod routes;
mod schemas;
mod sessions;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

pub use self::error::ApiError;
pub use self::memory::Memory;
use self::schemas::Schemas;
use self::sessions::Sessions;
use self::topics::Topics;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::majority_time::MajorityTime;
use milena_api::authorization::DenialLogging;
use milena_api::gateway::StaticConfig;
use milena_api::registry_link::RegistryLink;
use milena_metadata::Image;
use milena_net::connector::Random;
use milena_net::{LocalBoxFuture, Network, Shutdown};
use milena_security::acl::AclOperation;
use milena_security::identity::Identity;
use milena_telemetry::metrics::Metrics;

/// The broker's services that do not fit in [`Parts`].
pub trait Host {
    fn permits(
        &self,
        caller: &Identity,
        operation: AclOperation,
        topic: &str,
        logging: DenialLogging,
    ) -> bool;

    /// Returns a network on which every connection has this identity, and its bootstrap address.
    fn network(&self, identity: Identity) -> (Arc<dyn Network>, &'static str);

    /// Waits for the committed metadata. Returns the reason if the image may still lack some.
    fn staleness(&self) -> LocalBoxFuture<'_, Option<String>>;
}

/// What the API needs from its broker.
pub struct Parts {
    pub host: Box<dyn Host>,
    pub facts: Arc<StaticConfig>,
    pub image: Arc<ArcSwap<Image>>,
    pub settings: SettingsSource,
    pub registry: Option<Arc<RegistryLink>>,
    pub metrics: Metrics,
    pub shutdown: Shutdown,
    pub clock: Clock,
    /// The source of the records' timestamps.
    pub time: MajorityTime,
    pub random: Random,
    pub memory: Memory,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// Whether ACLs or the audit log see the addresses of producers and consumers.
    pub tracks_addresses: bool,
}

pub struct Api {
    parts: Parts,
    topics: Topics,
    sessions: Sessions,
    schemas: Schemas,
}

impl Api {
    pub fn new(parts: Parts) -> Api {
        Api {
            topics: Topics::default(),
            sessions: Sessions::default(),
            schemas: Schemas::new(parts.memory.schema_bytes_max),
            parts,
        }
    }

    /// Ends unused sessions and reports the use of memory, until it is dropped.
    pub async fn maintain(&self) {
        let Parts {
            memory, metrics, ..
        } = &self.parts;
        let mut alarm = memory.register(metrics);
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.sessions.expire(memory);
            alarm.report(memory.level(), &|| None);
        }
    }
}
