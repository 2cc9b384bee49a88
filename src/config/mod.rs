//! Configuration: tables of keys, `.properties` files, and the [`ServerConfig`] they add up to.
//!
//! Stands above every module it knows, because each declares what it needs and only this one knows what
//! the keys are called. `cli` and embedding programs load; `broker` hands sections out. Invariant:
//! nothing in here opens a file or a socket.

mod addresses;
mod authorizer;
mod cluster;
pub(crate) mod encoding;
mod error;
pub mod keys;
mod listener_values;
mod listeners;
mod monitoring;
mod notice;
pub mod properties;
mod reading;
pub mod reference;
mod removed;
mod rules;
mod sasl;
mod server_config;
mod suggest;
mod tls;
mod unknown;
mod values;
pub mod variables;

pub use addresses::Address;
pub(crate) use cluster::QuorumNodes;
pub use error::ConfigError;
pub use listeners::{Listener, Listeners, SecurityProtocol};
pub use monitoring::MonitoringConfig;
pub use notice::Notice;
pub use reading::Sources;
pub use sasl::{JwksSource, SaslConfig};
pub use server_config::{
    EngineConfig, LimitsConfig, LogDirsConfig, NodeConfig, QuorumConfig, ServerConfig,
    SocketConfig, TopicsConfig, UpkeepConfig,
};
pub use suggest::nearest;
pub use values::{Place, StaticValue, StaticValues};
