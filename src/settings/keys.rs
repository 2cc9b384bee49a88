//! The definitions of all configuration keys, in one file per subsystem, and the tables built from
//! them.
//!
//! Used by `config` to parse `server.properties`, by the controller to validate dynamic changes,
//! and by DescribeConfigs. Invariant: every key that a stock Kafka 4.4 broker describes is defined
//! here, and every difference from Kafka is recorded in the key's `deviation`.

mod cleaner;
mod engine;
mod entry;
mod governance;
mod group;
mod group_coordinator;
mod listeners;
mod log;
mod metrics;
mod name;
mod object_store;
mod quorum;
mod quotas;
mod remote;
mod replication;
mod security;
mod security_oauth;
mod security_tls;
mod server;
mod share_groups;
mod tables;
mod topic;
mod transactions;

#[doc(hidden)]
pub use self::name::KeyName;
use crate::config_key::{ConfigKey, ConfigTable};

/// A section of `config/reference.md`: its title and its keys.
#[doc(hidden)]
pub type Chapter = (&'static str, &'static [ConfigKey]);

/// The keys of `server.properties`, by subsystem.
#[doc(hidden)]
pub const BROKER_CHAPTERS: &[Chapter] = &[
    ("Node, requests and topics", server::KEYS),
    ("Milena-specific keys", engine::KEYS),
    ("Listeners and connections", listeners::KEYS),
    ("Log", log::KEYS),
    ("Compaction", cleaner::KEYS),
    ("Replication", replication::KEYS),
    ("Metadata quorum", quorum::KEYS),
    ("Producers and transactions", transactions::KEYS),
    (
        "Groups and their coordinator",
        group_coordinator::COORDINATOR,
    ),
    ("Consumer groups", group_coordinator::CONSUMER),
    ("Share groups", share_groups::KEYS),
    ("Streams groups", group_coordinator::STREAMS),
    ("Authentication and authorization", security::KEYS),
    ("OAUTHBEARER", security_oauth::KEYS),
    ("TLS", security_tls::KEYS),
    ("Audit log", governance::AUDIT),
    ("Topic policy", governance::TOPIC_POLICY),
    ("Quotas", quotas::KEYS),
    ("Tiered storage", remote::KEYS),
    ("Object store", object_store::KEYS),
    ("Iceberg tables", tables::KEYS),
    ("Metrics", metrics::KEYS),
];

/// The keys that cannot be set in `server.properties`.
#[doc(hidden)]
pub const OTHER_CHAPTERS: &[Chapter] = &[
    ("Dynamic-only broker keys", quotas::DYNAMIC_ONLY),
    ("Topics", topic::KEYS),
    ("Groups", group::KEYS),
    ("Client metrics subscriptions", group::CLIENT_METRICS),
];

fn joined(chapters: &[Chapter]) -> ConfigTable {
    let parts: Vec<&'static [ConfigKey]> = chapters.iter().map(|(_, keys)| *keys).collect();
    ConfigTable::new(&parts)
}

/// Returns the keys that `server.properties` may contain.
pub fn broker_table() -> ConfigTable {
    joined(BROKER_CHAPTERS)
}

/// Returns the broker keys that can only be set dynamically. Kafka describes these only if they are
/// set.
pub fn dynamic_only_table() -> ConfigTable {
    ConfigTable::new(&[quotas::DYNAMIC_ONLY])
}

/// Returns the topic keys.
pub fn topic_table() -> ConfigTable {
    ConfigTable::new(&[topic::KEYS])
}

/// Returns the group keys.
pub fn group_table() -> ConfigTable {
    ConfigTable::new(&[group::KEYS])
}

/// Returns the keys of a client metrics subscription.
pub fn client_metrics_table() -> ConfigTable {
    ConfigTable::new(&[group::CLIENT_METRICS])
}
