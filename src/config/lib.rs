//! Broker configuration: reads `.properties` files, environment variables and overrides into a
//! validated [`ServerConfig`].
//!
//! `cli` and embedding programs load a configuration, and `broker` passes its sections to the
//! components. Invariant: nothing here opens a socket, and only config providers open files.

#![warn(missing_docs)]

mod addresses;
#[doc(hidden)]
pub mod api_endpoint;
#[doc(hidden)]
pub mod audit;
mod authorizer;
mod cluster;
#[doc(hidden)]
pub mod console;
mod error;
#[doc(hidden)]
pub mod http_api;
mod jaas_file;
mod java_classes;
mod listener_values;
mod listeners;
mod log_dirs;
#[doc(hidden)]
pub mod memory;
mod memory_budget;
mod monitoring;
mod notice;
mod object_store;
pub mod properties;
pub mod reference;
#[doc(hidden)]
pub mod registry;
mod removed_keys;
mod roles;
mod sasl;
mod server_config;
mod sources;
mod tls;
mod unknown_keys;
mod validation;
mod values;
pub mod variables;

pub use addresses::Address;
#[doc(hidden)]
pub use cluster::QuorumNodes;
pub use error::ConfigError;
pub use listeners::{Listener, Listeners, SecurityProtocol};
pub use log_dirs::LogDirsConfig;
#[doc(inline)]
pub use milena_settings::keys;
pub use milena_settings::properties::suggest::nearest;
pub use monitoring::MonitoringConfig;
pub use notice::Notice;
#[doc(hidden)]
pub use sasl::kerberos::KerberosConfig;
pub use sasl::{JwksSource, SaslConfig};
pub use server_config::{
    EngineConfig, LimitsConfig, LogMaintenanceConfig, NodeConfig, QuorumConfig, ServerConfig,
    SocketConfig, TopicsConfig,
};
#[doc(hidden)]
pub use sources::ProcessSettings;
pub use sources::Sources;
pub use values::{Place, StaticValue, StaticValues};

// The names of earlier releases.
#[doc(hidden)]
pub use self::LogMaintenanceConfig as UpkeepConfig;
