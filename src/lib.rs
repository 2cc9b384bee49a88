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
//! | [`storage`] | the disk of an embedded broker | `broker` |
//! | [`model`], [`record`], [`security`] | Kafka's types, records, principals and ACLs | |
//!
//! These modules stay compatible in later releases. So do the released items that an embedding
//! program rarely needs, which are hidden here: Kafka's messages in `protocol`, and the rest of
//! `storage` and `security`. The crates `milena-wire`, `milena-storage` and `milena-security`
//! document them.
//!
//! The default feature `cli` adds the command line, and includes `broker` and `client`.

#![warn(missing_docs)]

#[doc(inline)]
pub use milena_wire::record;
#[doc(hidden)]
pub use milena_wire::{message, protocol};

#[cfg(feature = "cli")]
#[doc(hidden)]
pub use milena_cli as cli;
#[cfg(feature = "client")]
#[doc(inline)]
pub use milena_client as client;
#[cfg(feature = "simulation")]
#[doc(inline)]
pub use milena_server::simulation;
#[cfg(feature = "broker")]
#[doc(inline)]
pub use {milena_config as config, milena_server::broker, milena_server::testing};

/// Principals, ACLs, quotas and credentials, and the trait of a custom authorizer.
pub mod security {
    #[doc(hidden)]
    pub use milena_security::*;
    #[doc(inline)]
    pub use milena_security::{
        Acl, AclFilter, AclIndex, AclOperation, AclPattern, Action, Authorizer, DelegationToken,
        NameFilter, Permission, Principal, QuotaEntity, QuotaKey, QuotaName, QuotaValue,
        ResourceType, ScramCredential, ScramMechanism, StandardAuthorizer,
    };
}

/// The disks on which a broker can store its data.
#[cfg(feature = "broker")]
pub mod storage {
    #[doc(hidden)]
    pub use milena_storage::*;
    #[doc(inline)]
    pub use milena_storage::{StorageError, disk};
}

/// Basic value types: ids, offsets, epochs, timestamps, topic names and error codes.
pub mod model {
    #[doc(inline)]
    pub use milena_wire::model::*;
    #[doc(hidden)]
    pub use {
        milena_patterns::{java_regex, topic_pattern},
        milena_settings::{ProviderReference, config_key},
    };
}

// Internal layers. Tests and benchmarks use them; they may change in any release.
#[doc(hidden)]
pub use milena_wire::assignment;
#[cfg(feature = "broker")]
#[doc(hidden)]
pub use {
    milena_actors as actors, milena_api as api, milena_api::served_requests,
    milena_coordination as coordination, milena_metadata as metadata, milena_quorum as quorum,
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
    #[doc = include_str!("../docs/guides/rust-client.md")]
    struct Clients;
    #[doc = include_str!("../docs/guides/embedding.md")]
    struct Embedding;
}
