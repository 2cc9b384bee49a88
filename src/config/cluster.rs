//! Who forms a cluster with this node: its roles, the voters of the metadata quorum, and where they are.
//!
//! Called by `server_config`, and by `broker/quorum` through [`ServerConfig::quorum_nodes`]. Invariant: what
//! comes out of here can become part of a cluster, or is one by itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::addresses::{Address, voter_address};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::server_config::ServerConfig;
use super::values::{Place, StaticValues};
use milena_wire::model::BrokerId;

const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Roles {
    /// It stores partitions and serves clients.
    pub(crate) broker: bool,
    /// It may vote in the metadata quorum.
    pub(crate) controller: bool,
}

impl Roles {
    pub(super) fn of(values: &StaticValues) -> Roles {
        let roles = values.list("process.roles");
        let has = |role: &str| roles.iter().any(|given| given == role);
        Roles {
            broker: has("broker"),
            controller: has("controller"),
        }
    }
}

/// How a node finds its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QuorumNodes {
    /// What this node is.
    pub(crate) roles: Roles,
    /// `controller.quorum.voters`.
    pub(crate) voters: BTreeMap<BrokerId, Address>,
    /// `controller.quorum.bootstrap.servers`.
    pub(crate) servers: Vec<Address>,
    /// Whether this node votes as soon as it can: it is named as a voter, or joins by itself.
    pub(crate) votes: bool,
    /// Where others reach its controller listener; none if it has none.
    pub(crate) address: Option<Address>,
}

impl QuorumNodes {
    fn read(values: &StaticValues, listeners: &Listeners) -> Result<QuorumNodes, ConfigError> {
        let (own, voters) = (BrokerId(values.number("node.id")?), voters(values)?);
        let roles = Roles::of(values);
        let joins = values.boolean("controller.quorum.auto.join.enable")?;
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

    /// Whether no other node can ever be part of its cluster.
    pub(crate) fn is_alone(&self) -> bool {
        self.roles.broker && self.address.is_none() && self.names_only_itself()
    }

    /// Whether its configuration names no other node.
    pub(crate) fn names_only_itself(&self) -> bool {
        let is_itself = |server: &Address| match &self.address {
            Some(own) => is_own(own, server),
            // As long as nobody could reach it there, this was never looked at.
            None => server.is_this_machine(),
        };
        self.roles.controller && self.voters.len() < 2 && self.servers.iter().all(is_itself)
    }
}

/// Whether this node, which others reach at `own`, is the one at an address of its configuration, as far as the
/// letters tell. What has its port on this machine is nobody else, whatever others call the machine.
fn is_own(own: &Address, other: &Address) -> bool {
    own.port == other.port
        && (other.is_this_machine() || own.host.eq_ignore_ascii_case(&other.host))
}

impl ServerConfig {
    /// Whether it stores partitions and serves clients; else it only votes.
    pub(crate) fn is_broker(&self) -> bool {
        Roles::of(&self.values).broker
    }

    /// The nodes of its quorum, as far as the configuration knows them.
    pub(crate) fn quorum_nodes(&self) -> Result<QuorumNodes, ConfigError> {
        QuorumNodes::read(&self.values, &self.listeners)
    }
}

fn refuse(sentence: String) -> Result<(), ConfigError> {
    Err(ConfigError::combination(sentence))
}

/// Roles and voters with which this node could never be part of a cluster.
pub(super) fn judge(values: &StaticValues) -> Result<(), ConfigError> {
    let (roles, voters) = (Roles::of(values), voters(values)?);
    let own = BrokerId(values.number("node.id")?);
    if !roles.broker && !roles.controller {
        return refuse(
            "process.roles= names no role; leave it out, or set process.roles=broker,controller"
                .to_owned(),
        );
    }
    if roles.controller && !voters.is_empty() && !voters.contains_key(&own) {
        return refuse(format!(
            "{VOTERS} does not name this node, node.id={own}; add {own}@HOST:PORT there, on every node"
        ));
    }
    if roles.controller {
        return Ok(());
    }
    if voters.contains_key(&own) {
        return refuse(format!(
            "{VOTERS} names this node, node.id={own}, which does not vote with process.roles=broker; take it out there, or add controller to process.roles"
        ));
    }
    if voters.is_empty() && servers(values)?.is_empty() {
        return refuse(format!(
            "process.roles=broker has no controller to follow; name one, {SERVERS}=HOST:PORT, or set process.roles=broker,controller"
        ));
    }
    Ok(())
}

/// Nodes that others have to reach, and could not.
pub(super) fn judge_listeners(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<(), ConfigError> {
    let nodes = QuorumNodes::read(values, listeners)?;
    if !nodes.roles.controller || nodes.address.is_some() {
        return Ok(());
    }
    let own = BrokerId(values.number("node.id")?);
    if let Some(address) = nodes.voters.get(&own).filter(|_| nodes.voters.len() > 1) {
        return refuse(format!(
            "{VOTERS} says that other nodes reach this one at {address}, where it does not listen; add CONTROLLER://{address} to listeners"
        ));
    }
    if !nodes.roles.broker || !nodes.names_only_itself() {
        return refuse(format!(
            "{} has no listener at which other nodes reach this controller; add CONTROLLER://HOST:9093 there",
            values.named("listeners")
        ));
    }
    Ok(())
}

/// `controller.quorum.voters`: who votes, and where it is reached.
fn voters(values: &StaticValues) -> Result<BTreeMap<BrokerId, Address>, ConfigError> {
    let mut voters = BTreeMap::new();
    for voter in values.list(VOTERS) {
        let (id, address) = voter_address(&voter).ok_or_else(|| {
            ConfigError::combination(format!(
                "{VOTERS} holds {voter}, which is not id@host:port; correct it or leave it out"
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

/// `controller.quorum.bootstrap.servers`: where controllers can be found.
fn servers(values: &StaticValues) -> Result<Vec<Address>, ConfigError> {
    let servers = values.list(SERVERS).into_iter().map(|server| {
        Address::read(&server).ok_or_else(|| {
            ConfigError::combination(format!(
                "{SERVERS} holds {server}, which is not host:port; correct it or leave it out"
            ))
        })
    });
    servers.collect()
}

/// Internal topics of a cluster have Kafka's defaults, which one node could not satisfy.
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
        // Controllers alone: how many brokers there are is not known.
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

/// Whether replication factors above one can never be satisfied.
pub(super) fn is_one_node(values: &StaticValues, listeners: &Listeners) -> bool {
    QuorumNodes::read(values, listeners).is_ok_and(|nodes| nodes.names_only_itself())
}
