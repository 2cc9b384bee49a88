//! The simulated network between voters, with seeded delays, message loss and partitions.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use bytes::Bytes;

use crate::raft::{
    HandlePeerRequest, PeerResponseFuture, PeerUnreachable, Peers, QuorumActor, voter_id,
};
use milena_random::SplitMix64;
use milena_wire::model::BrokerId;

/// The maximum one-way delay.
const DELAY_MS_MAX: u64 = 3;

#[derive(Debug)]
struct State {
    random: SplitMix64,
    nodes: BTreeMap<u64, Addr<QuorumActor>>,
    cut_off: BTreeSet<u64>,
    cut_links: BTreeSet<(u64, u64)>,
    /// The percentage of messages that are lost.
    lost: u64,
    /// The delay that is added to each message.
    delay: Duration,
    /// The requests since [`Network::record_requests`].
    recorded: Option<Vec<Bytes>>,
}

/// A handle to the network. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct Network(Rc<RefCell<State>>);

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network(Rc::new(RefCell::new(State {
            random: SplitMix64::new(seed),
            nodes: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            lost: 0,
            delay: Duration::ZERO,
            recorded: None,
        })))
    }

    /// Returns the transport of one node.
    pub(super) fn of(&self, node: u64) -> Rc<dyn Peers> {
        let network = self.clone();
        Rc::new(Transport { network, node })
    }

    pub(super) fn join(&self, node: u64, quorum: Addr<QuorumActor>) {
        self.0.borrow_mut().nodes.insert(node, quorum);
    }

    pub(super) fn leave(&self, node: u64) {
        self.0.borrow_mut().nodes.remove(&node);
    }

    /// Drops all messages from and to this node.
    pub(super) fn cut_off(&self, node: i32) {
        let node = voter_id(BrokerId(node));
        self.0.borrow_mut().cut_off.insert(node);
    }

    /// Drops all messages between two nodes.
    pub(super) fn cut(&self, one: i32, other: i32) {
        let [one, other] = [one, other].map(|node| voter_id(BrokerId(node)));
        let cut_links = &mut self.0.borrow_mut().cut_links;
        cut_links.extend([(one, other), (other, one)]);
    }

    /// Ends all partitions.
    pub(super) fn heal(&self) {
        self.0.borrow_mut().cut_off.clear();
        self.0.borrow_mut().cut_links.clear();
    }

    pub(super) fn lose(&self, percent: u64) {
        self.0.borrow_mut().lost = percent;
    }

    pub(super) fn set_round_trip(&self, time: Duration) {
        self.0.borrow_mut().delay = time / 2;
    }

    /// Starts recording requests, and returns those since the previous call.
    pub(super) fn record_requests(&self) -> Vec<Bytes> {
        let recorded = self.0.borrow_mut().recorded.replace(Vec::new());
        recorded.unwrap_or_default()
    }

    /// Completes when a message has arrived, and never if it is lost.
    async fn transmit(&self, from: u64, to: u64) {
        let (delay, is_lost) = {
            let State { random, lost, .. } = &mut *self.0.borrow_mut();
            (1 + random.below(DELAY_MS_MAX), random.percent(*lost))
        };
        let delay = self.0.borrow().delay + Duration::from_millis(delay);
        tokio::time::sleep(delay).await;
        let is_cut = |node| self.0.borrow().cut_off.contains(&node);
        let is_link_cut = self.0.borrow().cut_links.contains(&(from, to));
        if is_lost || is_link_cut || is_cut(from) || is_cut(to) {
            std::future::pending().await
        }
    }
}

/// The transport of one node.
#[derive(Debug)]
struct Transport {
    network: Network,
    node: u64,
}

impl Peers for Transport {
    fn send_request(&self, peer: u64, _address: &str, request: Bytes) -> PeerResponseFuture {
        let network = self.network.clone();
        let node = self.node;
        if let Some(recorded) = &mut network.0.borrow_mut().recorded {
            recorded.push(request.clone());
        }
        Box::pin(async move {
            network.transmit(node, peer).await;
            let target = network.0.borrow().nodes.get(&peer).cloned();
            let refused = || PeerUnreachable {
                peer,
                reason: "it is down".to_owned(),
            };
            let response = target
                .ok_or_else(refused)?
                .send(HandlePeerRequest(request.into()))
                .await;
            network.transmit(peer, node).await;
            response.map_err(|_| refused())?
        })
    }
}
