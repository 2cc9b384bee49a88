//! This node among those of its cluster: whom it knows, and what it knows of itself.
//!
//! Lives on the thread of the quorum. `asking` has how it asks others, `answering` what it answers. Nodes
//! are found where the configuration has them, else where they said that they are, else where the metadata
//! log has them. Invariant: nodes that do not belong together tell each other so, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::Addr;

use super::asking::Connectors;
use super::rejections::Rejections;
use super::visitors::Visitors;
use crate::broker::disk_watchdog::StalledDirectories;
use crate::config::{Address, QuorumNodes};
use milena_actors::quorum::controller::ControllerActor;
use milena_actors::quorum::{QuorumActor, QuorumDescription, QuorumStatus};
use milena_net::Network;
use milena_net::connector::Random;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// Who answers here for what.
#[derive(Clone)]
pub(super) struct Answering {
    pub(super) quorum: Addr<QuorumActor>,
    pub(super) controller: Addr<ControllerActor>,
}

/// How far this node is with its metadata log.
#[derive(Default)]
pub(super) enum Log {
    #[default]
    NotOpen,
    Empty,
    Served(Answering),
}

#[derive(Default)]
pub(super) struct State {
    pub(super) cluster: Option<ClusterId>,
    pub(super) log: Log,
    /// The voters with which this node would begin a cluster.
    pub(super) founders: Option<BTreeSet<BrokerId>>,
    /// Runs of other nodes that were there before the cluster began.
    pub(super) first_runs: BTreeSet<Uuid>,
    /// This run began the cluster, and had nobody to ask whether there was one.
    pub(super) began_alone: bool,
    /// Why this node cannot go on: others have it as a member of their cluster.
    pub(super) is_missed: Option<String>,
    /// Where nodes are that the configuration does not name.
    pub(super) addresses: BTreeMap<BrokerId, Address>,
    /// Where the metadata log has them.
    in_log: BTreeMap<BrokerId, String>,
    /// Those that it has listen nowhere, wherever they were as controllers.
    pub(super) without_listener: BTreeSet<BrokerId>,
    pub(super) rejections: Rejections,
    pub(super) stalled: StalledDirectories,
    /// Whether the other voters form a majority without this node.
    is_dispensable: bool,
}

/// Somebody who may know the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contact {
    /// Who should be there, where that is known.
    pub(super) node: Option<BrokerId>,
    pub(super) address: Address,
}

/// See the module.
pub(super) struct QuorumNode {
    pub(super) id: BrokerId,
    pub(super) run: Uuid,
    /// Where others reach this one, `host:port`; empty if nobody does.
    pub(super) address: String,
    /// Its configuration has it vote.
    pub(super) votes: bool,
    /// Its configuration names no other node.
    pub(super) names_only_itself: bool,
    /// `controller.quorum.voters`.
    pub(super) voters: BTreeMap<BrokerId, Address>,
    /// `controller.quorum.bootstrap.servers`.
    pub(super) servers: Vec<Address>,
    /// How long a starting node assumes that names may be stale: `initial.broker.registration.timeout.ms`.
    pub(super) stale_name_timeout: Duration,
    pub(super) connectors: Connectors,
    pub(super) visitors: Visitors,
    state: Mutex<State>,
}

impl fmt::Debug for QuorumNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QuorumNode({})", self.id)
    }
}

impl QuorumNode {
    pub(super) fn new(
        id: BrokerId,
        nodes: QuorumNodes,
        stale_name_timeout: Duration,
        network: Arc<dyn Network>,
        random: Random,
    ) -> QuorumNode {
        let founders = match nodes.voters.is_empty() {
            _ if !nodes.roles.controller => None,
            false => Some(nodes.voters.keys().copied().collect()),
            true if nodes.names_only_itself() => Some(BTreeSet::from([id])),
            true => None,
        };
        let address = nodes.address.as_ref();
        QuorumNode {
            id,
            names_only_itself: nodes.names_only_itself(),
            run: Uuid::from_random(random()),
            address: address.map(ToString::to_string).unwrap_or_default(),
            votes: nodes.votes,
            voters: nodes.voters,
            servers: nodes.servers,
            stale_name_timeout,
            connectors: Connectors::new(id, network, random),
            visitors: Visitors::default(),
            state: Mutex::new(State {
                founders,
                rejections: Rejections::new(stale_name_timeout),
                ..State::default()
            }),
        }
    }

    /// All of it happens on one thread, and it is never held while anybody waits.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Everybody who may know the cluster, but for this node where its own address is known.
    pub(super) fn contacts(&self) -> Vec<Contact> {
        let voters = self
            .voters
            .iter()
            .map(|(id, address)| (Some(*id), address.clone()));
        let servers = self.servers.iter().map(|address| (None, address.clone()));
        let known = self.state().addresses.clone().into_iter();
        let known = known.map(|(id, address)| (Some(id), address));
        let mut contacts: Vec<Contact> = Vec::new();
        for (node, address) in voters.chain(servers).chain(known) {
            let is_known = contacts.iter().any(|contact| contact.address == address);
            if node != Some(self.id) && !is_known && address.to_string() != self.address {
                contacts.push(Contact { node, address });
            }
        }
        contacts
    }

    /// Where a node is, if this one knows. The configuration outranks what is said.
    pub(super) fn address_of(&self, node: BrokerId) -> Option<Address> {
        let configured = self.voters.get(&node).cloned();
        configured.or_else(|| self.state().addresses.get(&node).cloned())
    }

    /// A node said where it is.
    pub(super) fn learn(&self, node: BrokerId, address: &str) {
        if let Some(address) = Address::read(address).filter(|_| node != self.id) {
            self.state().addresses.insert(node, address);
        }
    }

    /// Somebody says where another node is, which counts where it has not said so itself.
    pub(super) fn learn_from_others(&self, node: BrokerId, address: &str) {
        if self.address_of(node).is_none() {
            self.learn(node, address);
        }
    }

    /// Another node responded at the address of `node`. If that address was learned, perhaps through a stale name, the
    /// one in the metadata log replaces it.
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

    /// The metadata log of this node says where one is. When that changes, the node has moved.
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

    /// Why this node takes no part in the quorum at the moment, if so. An active controller whose disk hangs could
    /// otherwise stay the leader without committing anything. One that cannot be replaced keeps accepting heartbeats.
    pub(super) fn withdrawal(&self) -> Option<String> {
        let state = self.state();
        let withdraws = state.is_dispensable && state.stalled.includes_metadata();
        withdraws.then(|| format!("the metadata directory of node {} hangs", self.id))
    }

    pub(super) fn join(&self, cluster: ClusterId) {
        self.state().cluster = Some(cluster);
    }

    /// The metadata log was opened, and has nothing.
    pub(super) fn found_empty_log(&self) {
        self.state().log = Log::Empty;
    }

    /// From now on questions are answered by these; by nobody once the broker has stopped.
    pub(super) fn serve(&self, answering: Option<Answering>) {
        self.state().log = answering.map_or(Log::NotOpen, Log::Served);
    }

    /// Whether the quorum and the controller of this node run.
    pub(super) fn is_served(&self) -> bool {
        self.answering().is_some()
    }

    pub(super) fn answering(&self) -> Option<Answering> {
        match &self.state().log {
            Log::Served(answering) => Some(answering.clone()),
            Log::NotOpen | Log::Empty => None,
        }
    }

    /// How the quorum is, seen from this node.
    pub(super) async fn quorum_status(&self) -> QuorumDescription {
        let Some(answering) = self.answering() else {
            return QuorumDescription::default();
        };
        let status = answering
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
        self.state().without_listener = observers.filter(nowhere).collect();
        status
    }

    /// Why this node does not belong to the cluster, if a majority of those it knows says so, or one that
    /// knows another node with its id.
    pub(super) fn refusal(&self) -> Option<String> {
        let known = self.contacts().len();
        self.state().rejections.fatal_reason(known)
    }
}
