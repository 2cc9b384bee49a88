//! Reads and validates the voters of the metadata quorum.
//!
//! Called by `server_config`, and at startup through `ServerConfig::quorum_nodes`. Invariant: a
//! node that passes validation can either join a cluster or run as a single node.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::addresses::{Address, voter_address};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::roles::Roles;
use super::values::{Place, StaticValues};
use milena_settings::key;
use milena_wire::model::BrokerId;

const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// The settings with which a node finds its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct QuorumNodes {
    /// This node's roles.
    #[doc(hidden)]
    pub roles: Roles,
    /// `controller.quorum.voters`.
    #[doc(hidden)]
    pub voters: BTreeMap<BrokerId, Address>,
    /// `controller.quorum.bootstrap.servers`.
    #[doc(hidden)]
    pub servers: Vec<Address>,
    /// Whether this node becomes a voter as soon as it can, because it is a listed voter or
    /// auto-join is enabled.
    #[doc(hidden)]
    pub votes: bool,
    /// The address at which other nodes reach its controller listener, if it has one.
    #[doc(hidden)]
    pub address: Option<Address>,
}

impl QuorumNodes {
    pub(super) fn read(
        values: &StaticValues,
        listeners: &Listeners,
    ) -> Result<QuorumNodes, ConfigError> {
        let own = BrokerId(values.number(key!("node.id"))?);
        let voters = voters(values)?;
        let roles = Roles::of(values);
        let joins = values.boolean(key!("controller.quorum.auto.join.enable"))?;
        let listener = listeners.controller.first().filter(|_| roles.controller);
        Ok(QuorumNodes {
            roles,
            servers: servers(values)?,
            votes: roles.controller && (joins || voters.contains_key(&own)),
            address: listener.map(|listener| {
                let named = voters.get(&own);
                named.unwrap_or(&listener.advertised).clone()
            }),
            voters,
        })
    }

    /// Whether this is a single node that no other node can ever join.
    #[doc(hidden)]
    pub fn is_alone(&self) -> bool {
        self.roles.broker && self.address.is_none() && self.names_only_itself()
    }

    /// Whether the configuration names no other node.
    #[doc(hidden)]
    pub fn names_only_itself(&self) -> bool {
        let is_itself = |server: &Address| match &self.address {
            Some(own) => is_own(own, server),
            // Without a controller listener, a loopback bootstrap server is taken to mean this
            // node.
            None => server.is_loopback(),
        };
        self.roles.controller && self.voters.len() < 2 && self.servers.iter().all(is_itself)
    }
}

/// Whether `other` refers to this node, which is reached at `own`. Names are compared without DNS.
/// A loopback address with the same port is this node, whatever its advertised host.
fn is_own(own: &Address, other: &Address) -> bool {
    own.port == other.port && (other.is_loopback() || own.host.eq_ignore_ascii_case(&other.host))
}

fn reject(message: String) -> Result<(), ConfigError> {
    Err(ConfigError::combination(message))
}

/// Rejects roles and voters with which this node could never be part of a cluster.
pub(super) fn validate(values: &StaticValues) -> Result<(), ConfigError> {
    let roles = Roles::of(values);
    let voters = voters(values)?;
    let own = BrokerId(values.number(key!("node.id"))?);
    if !roles.broker && !roles.controller {
        return reject(
            "process.roles is empty; remove it, or set process.roles=broker,controller".to_owned(),
        );
    }
    if roles.controller && !voters.is_empty() && !voters.contains_key(&own) {
        return reject(format!(
            "{VOTERS} does not name this node, node.id={own}; add {own}@HOST:PORT to it on every node, or set process.roles=broker"
        ));
    }
    if roles.controller {
        return Ok(());
    }
    if voters.contains_key(&own) {
        return reject(format!(
            "{VOTERS} names this node, node.id={own}, but process.roles=broker cannot vote; remove it from the voters, or add controller to process.roles"
        ));
    }
    if voters.is_empty() && servers(values)?.is_empty() {
        return reject(format!(
            "process.roles=broker requires a controller; set {SERVERS}=HOST:PORT, or set process.roles=broker,controller"
        ));
    }
    Ok(())
}

/// Rejects a controller that other nodes must reach but that has no controller listener.
pub(super) fn validate_listeners(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<(), ConfigError> {
    let nodes = QuorumNodes::read(values, listeners)?;
    if !nodes.roles.controller || nodes.address.is_some() {
        return Ok(());
    }
    let own = BrokerId(values.number(key!("node.id"))?);
    if let Some(address) = nodes.voters.get(&own).filter(|_| nodes.voters.len() > 1) {
        return reject(format!(
            "{VOTERS} lists this node at {address}, but it has no controller listener; add CONTROLLER://{address} to listeners"
        ));
    }
    if !nodes.roles.broker || !nodes.names_only_itself() {
        return reject(format!(
            "{} has no controller listener for other nodes to connect to; add CONTROLLER://HOST:9093 to it",
            values.named("listeners")
        ));
    }
    Ok(())
}

/// Parses `controller.quorum.voters`.
fn voters(values: &StaticValues) -> Result<BTreeMap<BrokerId, Address>, ConfigError> {
    let mut voters = BTreeMap::new();
    for voter in values.list(key!(VOTERS)) {
        let (id, address) = voter_address(&voter).ok_or_else(|| {
            ConfigError::combination(format!(
                "{VOTERS} contains {voter}, which is not id@host:port; correct or remove it"
            ))
        })?;
        if let Some(other) = voters.insert(id, address) {
            return Err(ConfigError::combination(format!(
                "{VOTERS} names node {id} twice, at {other} as well; give each voter its own node.id"
            )));
        }
    }
    Ok(voters)
}

/// Parses `controller.quorum.bootstrap.servers`.
fn servers(values: &StaticValues) -> Result<Vec<Address>, ConfigError> {
    values
        .list(key!(SERVERS))
        .into_iter()
        .map(|server| {
            Address::read(&server).ok_or_else(|| {
                ConfigError::combination(format!(
                    "{SERVERS} contains {server}, which is not host:port; correct or remove it"
                ))
            })
        })
        .collect()
}

/// In a multi-node cluster, applies Kafka's replication defaults to the internal topics. A single
/// node could not satisfy them.
pub(super) fn replicate_internal_topics(
    values: &mut StaticValues,
    listeners: &Listeners,
) -> Result<(), ConfigError> {
    const REPLICAS: usize = 3;
    const IN_SYNC: usize = 2;
    let nodes = QuorumNodes::read(values, listeners)?;
    if nodes.names_only_itself() {
        return Ok(());
    }
    let (brokers, from) = match nodes.voters.len() {
        0 => (REPLICAS, SERVERS),
        // With a single voter, the number of brokers is unknown.
        1 => (REPLICAS, VOTERS),
        voters => (voters, VOTERS),
    };
    let table = Arc::clone(values.table());
    for (name, count) in [
        ("offsets.topic.replication.factor", REPLICAS),
        ("transaction.state.log.replication.factor", REPLICAS),
        ("transaction.state.log.min.isr", IN_SYNC),
        ("share.coordinator.state.topic.replication.factor", REPLICAS),
        ("share.coordinator.state.topic.min.isr", IN_SYNC),
    ] {
        if let (None, Some(key)) = (values.get_set(name), table.get(name)) {
            let count = count.min(brokers).to_string();
            values.set(key, count, Place::Derived(from));
        }
    }
    Ok(())
}

/// Whether the configuration describes a single node, which cannot satisfy replication factors
/// above 1.
pub(super) fn is_one_node(values: &StaticValues, listeners: &Listeners) -> bool {
    QuorumNodes::read(values, listeners).is_ok_and(|nodes| nodes.names_only_itself())
}
