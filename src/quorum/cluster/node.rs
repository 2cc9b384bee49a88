//! The state that a node keeps about itself and its peers.
//!
//! Used on the quorum's thread; `peer_client` sends its requests and `peer_server` handles those of
//! its peers. A peer's address comes from the configuration, else from the peer itself, else from
//! the metadata log. Invariant: nodes of different clusters exchange only rejections.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::Addr;

use super::connectors::Connectors;
use super::feature_reports::FeatureReports;
use super::observer_requests::ObserverRequests;
use super::rejections::Rejections;
use crate::controller::ControllerActor;
use crate::metadata::MetadataActor;
use crate::raft::{QuorumActor, QuorumDescription, QuorumStatus};
use crate::timeouts::Timeouts;
use milena_actors::log_dir::stalled::StalledDirectories;
use milena_config::{Address, QuorumNodes};
use milena_net::Network;
use milena_net::connector::Random;
use milena_telemetry::problems::Problems;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The local actors that handle the requests of peers.
#[derive(Clone)]
pub struct LocalActors {
    pub quorum: Addr<QuorumActor>,
    pub controller: Addr<ControllerActor>,
    pub metadata: Addr<MetadataActor>,
}

/// The state of this node's metadata log.
#[derive(Default)]
pub(super) enum Log {
    #[default]
    NotOpen,
    Empty,
    Served(LocalActors),
}

#[derive(Default)]
pub(super) struct State {
    pub(super) cluster: Option<ClusterId>,
    pub(super) log: Log,
    /// The initial voters with which this node would create a cluster.
    pub(super) founders: Option<BTreeSet<BrokerId>>,
    /// The incarnations of peers that were seen before the cluster was initialized.
    pub(super) founding_incarnations: BTreeSet<Uuid>,
    /// Whether this incarnation created the cluster without any peer to consult.
    pub(super) began_alone: bool,
    /// A fatal error: peers know this node as a member of a different cluster.
    pub(super) fatal_error: Option<String>,
    /// The learned addresses of nodes that the configuration does not list.
    pub(super) addresses: BTreeMap<BrokerId, Address>,
    /// The addresses recorded in the metadata log.
    in_log: BTreeMap<BrokerId, String>,
    /// Observers that have no address in the log, even if they once had one as controllers.
    pub(super) without_listener: BTreeSet<BrokerId>,
    pub(super) rejections: Rejections,
    pub(super) feature_reports: FeatureReports,
    pub(super) stalled: StalledDirectories,
    /// The response to a request for this node's problems.
    pub(super) problems: Vec<u8>,
    /// Whether the other voters form a majority without this node.
    is_dispensable: bool,
}

/// An address at which a node of the cluster may be found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contact {
    /// The node expected there, if known.
    pub(super) node: Option<BrokerId>,
    pub(super) address: Address,
}

/// This node as a participant of the node-to-node protocol.
pub struct QuorumNode {
    pub id: BrokerId,
    pub(super) incarnation_id: Uuid,
    /// This node's controller listener as `host:port`; empty if it has none.
    pub(super) address: String,
    /// Whether the configuration makes this node a voter.
    pub votes: bool,
    /// Whether the configuration names no other node.
    pub(super) names_only_itself: bool,
    /// `controller.quorum.voters`.
    pub(super) voters: BTreeMap<BrokerId, Address>,
    /// `controller.quorum.bootstrap.servers`.
    pub(super) servers: Vec<Address>,
    /// How long a starting node assumes that names may be stale:
    /// `initial.broker.registration.timeout.ms`.
    pub(super) stale_name_timeout: Duration,
    pub timeouts: Timeouts,
    pub(super) connectors: Connectors,
    pub(super) observer_requests: ObserverRequests,
    pub(super) problems: Problems,
    state: Mutex<State>,
}

impl fmt::Debug for QuorumNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QuorumNode({})", self.id)
    }
}

impl QuorumNode {
    pub fn new(
        id: BrokerId,
        nodes: QuorumNodes,
        stale_name_timeout: Duration,
        timeouts: Timeouts,
        network: Arc<dyn Network>,
        random: Random,
        problems: Problems,
    ) -> QuorumNode {
        let founders = match nodes.voters.is_empty() {
            _ if !nodes.roles.controller => None,
            false => Some(nodes.voters.keys().copied().collect_tree()),
            true if nodes.names_only_itself() => Some(BTreeSet::from([id])),
            true => None,
        };
        let address = nodes.address.as_ref();
        QuorumNode {
            id,
            names_only_itself: nodes.names_only_itself(),
            incarnation_id: Uuid::from_random(random()),
            address: address.map(ToString::to_string).unwrap_or_default(),
            votes: nodes.votes,
            voters: nodes.voters,
            servers: nodes.servers,
            stale_name_timeout,
            connectors: Connectors::new(id, network, random, timeouts.clone()),
            timeouts,
            observer_requests: ObserverRequests::default(),
            problems,
            state: Mutex::new(State {
                founders,
                rejections: Rejections::new(stale_name_timeout),
                ..State::default()
            }),
        }
    }

    /// Locks the state. The lock is used on one thread only, and never held across an `await`.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the distinct addresses of all known peers, without this node's own.
    pub(super) fn contacts(&self) -> Vec<Contact> {
        let voters = self
            .voters
            .iter()
            .map(|(id, address)| (Some(*id), address.clone()));
        let servers = self.servers.iter().map(|address| (None, address.clone()));
        let known = self
            .state()
            .addresses
            .clone()
            .into_iter()
            .map(|(id, address)| (Some(id), address));
        let mut contacts: Vec<Contact> = Vec::new();
        for (node, address) in voters.chain(servers).chain(known) {
            let is_known = contacts.iter().any(|contact| contact.address == address);
            if node != Some(self.id) && !is_known && address.to_string() != self.address {
                contacts.push(Contact { node, address });
            }
        }
        contacts
    }

    /// Returns a node's address. A configured address takes precedence over a learned one.
    pub(super) fn address_of(&self, node: BrokerId) -> Option<Address> {
        let configured = self.voters.get(&node).cloned();
        configured.or_else(|| self.state().addresses.get(&node).cloned())
    }

    /// Records an address that the node itself reported.
    pub(super) fn learn(&self, node: BrokerId, address: &str) {
        if let Some(address) = Address::read(address).filter(|_| node != self.id) {
            self.state().addresses.insert(node, address);
        }
    }

    /// Records an address reported by a third node, unless one is known already.
    pub(super) fn learn_from_others(&self, node: BrokerId, address: &str) {
        if self.address_of(node).is_none() {
            self.learn(node, address);
        }
    }

    /// Discards a learned address of `node` at which another node responded, and falls back to the
    /// address in the metadata log.
    pub(super) fn forget_address(&self, node: BrokerId, address: &Address) {
        let mut state = self.state();
        if state.addresses.get(&node) != Some(address) {
            return;
        }
        match state.in_log.get(&node).and_then(|text| Address::read(text)) {
            Some(in_log) => state.addresses.insert(node, in_log),
            None => state.addresses.remove(&node),
        };
    }

    /// Records a node's address from the metadata log. A change there means that the node has
    /// moved.
    fn learn_from_log(&self, node: BrokerId, address: &str) {
        let known = self.state().in_log.get(&node).map(|known| known == address);
        if known != Some(true) {
            self.state().in_log.insert(node, address.to_owned());
        }
        match known {
            Some(false) => self.learn(node, address),
            Some(true) | None => self.learn_from_others(node, address),
        }
    }

    /// Returns the reason if this node has withdrawn from the quorum because its metadata disk
    /// hangs. An active controller could otherwise stay the leader without committing anything.
    /// A node that the quorum needs for a majority does not withdraw, and keeps accepting
    /// heartbeats.
    pub(super) fn withdrawal(&self) -> Option<String> {
        let state = self.state();
        let withdraws = state.is_dispensable && state.stalled.includes_metadata();
        withdraws.then(|| format!("the metadata directory of node {} hangs", self.id))
    }

    pub fn join(&self, cluster: ClusterId) {
        self.state().cluster = Some(cluster);
    }

    /// Records that a node without a cluster id has finished looking for its cluster.
    pub fn record_cluster_found(&self) {
        self.state().began_alone = self.names_only_itself;
    }

    /// Sets the stall state on which heartbeats and `Self::withdrawal` depend.
    pub fn set_stalled_directories(&self, stalled: StalledDirectories) {
        self.state().stalled = stalled;
    }

    /// Sets the encoded problems that other nodes can request.
    pub fn set_problems(&self, problems: Vec<u8>) {
        self.state().problems = problems;
    }

    /// Records that the metadata log is open and empty.
    pub fn found_empty_log(&self) {
        self.state().log = Log::Empty;
    }

    /// Sets the actors that handle requests, or `None` when the broker has stopped.
    pub fn serve(&self, local_actors: Option<LocalActors>) {
        self.state().log = local_actors.map_or(Log::NotOpen, Log::Served);
    }

    /// Whether this node's quorum and controller are running.
    pub(super) fn is_served(&self) -> bool {
        self.local_actors().is_some()
    }

    pub(super) fn local_actors(&self) -> Option<LocalActors> {
        match &self.state().log {
            Log::Served(local_actors) => Some(local_actors.clone()),
            Log::NotOpen | Log::Empty => None,
        }
    }

    /// Returns the local view of the quorum, and updates the peer state from it.
    pub(super) async fn quorum_status(&self) -> QuorumDescription {
        let Some(local_actors) = self.local_actors() else {
            return QuorumDescription::default();
        };
        let status = local_actors
            .quorum
            .send(QuorumStatus)
            .await
            .unwrap_or_default();
        for (node, address) in &status.addresses {
            self.learn_from_log(*node, address);
        }
        let others = status.voters.iter().filter(|voter| voter.id != self.id);
        self.state().is_dispensable = 2 * others.count() > status.voters.len();
        let observers = status.observers.iter().map(|observer| observer.id);
        let nowhere = |id: &BrokerId| status.addresses.get(id).is_some_and(String::is_empty);
        self.state().without_listener = observers.filter(nowhere).collect_tree();
        status
    }

    /// Returns the reason to abort the start, if a majority of the contacts rejects this node or
    /// one reports a duplicate id.
    pub fn refusal(&self) -> Option<String> {
        let known = self.contacts().len();
        self.state().rejections.fatal_reason(known)
    }
}
