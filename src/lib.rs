//! Milena: an Apache-Kafka-compatible broker made of message-passing actors.
//!
//! The binary runs one broker (`milena serve`) or a local cluster (`milena cluster`). A program can
//! embed any number of brokers:
//!
//! ```
//! use milena::broker::{Broker, Environment};
//! use milena::config::ServerConfig;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // In memory and without a listener. Keys are those of server.properties.
//! let config = ServerConfig::embedded(&[("num.partitions", "3")])?;
//! let broker = Broker::spawn(config, Environment::in_memory()).await?;
//!
//! // A connection that carries the Kafka protocol without a socket: AsyncRead and AsyncWrite.
//! let connection = broker.connect()?;
//! # drop(connection);
//! broker.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | module | purpose | feature |
//! |---|---|---|
//! | [`broker`], [`config`] | start, use and stop an embedded broker | `broker` |
//! | [`testing`] | a broker or cluster for the tests of a Kafka application | `broker` |
//! | `simulation` | brokers in simulated time, driven by a seed | `simulation` |
//! | [`client`] | producer, consumer and admin client for any Kafka cluster | `client` |
//! | [`storage`] | partition logs in Kafka's file format | `broker` |
//! | [`model`], [`record`], [`protocol`], [`security`] | Kafka's types, record batches, messages and principals | |
//!
//! These modules stay compatible in later releases. The default feature `cli` adds the command line,
//! and includes `broker` and `client`.

#![warn(missing_docs)]

#[doc(inline)]
pub use milena_security as security;
#[doc(inline)]
pub use milena_wire::{message, model, protocol, record};

#[cfg(feature = "client")]
#[doc(inline)]
pub use milena_client as client;
#[cfg(feature = "broker")]
#[doc(inline)]
pub use milena_storage as storage;

#[cfg(feature = "broker")]
mod backup;
#[cfg(feature = "broker")]
pub mod broker;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "broker")]
mod cluster;
#[cfg(feature = "broker")]
pub mod config;
#[cfg(feature = "broker")]
mod embedding;
#[cfg(feature = "cli")]
mod import;
#[cfg(feature = "broker")]
mod monitoring;
#[cfg(feature = "cli")]
mod restore;
#[cfg(all(feature = "broker", any(test, feature = "simulation")))]
pub mod simulation;
#[cfg(feature = "broker")]
pub mod testing;

// Internal layers. Tests and benchmarks use them; they may change in any release.
#[doc(hidden)]
pub use milena_wire::assignment;
#[cfg(feature = "broker")]
#[doc(hidden)]
pub use {
    milena_actors as actors, milena_api as api, milena_api::served_requests,
    milena_coordination as coordination, milena_metadata as metadata,
    milena_replication as replication,
};
#[cfg(feature = "client")]
#[doc(hidden)]
pub use {milena_net as net, milena_telemetry as telemetry};

/// Compiles the Rust blocks of the manual as doctests.
#[cfg(all(doctest, feature = "broker"))]
mod manual {
    #[doc = include_str!("../docs/getting-started.md")]
    struct GettingStarted;
    #[doc = include_str!("../docs/clients.md")]
    struct Clients;
    #[doc = include_str!("../docs/embedding.md")]
    struct Embedding;
}
