//! The network between the voters of a simulation: it delays, loses and cuts off as its seed has it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;

use crate::quorum::{AnswerPeer, PeerAnswer, PeerUnreachable, Peers, QuorumActor, voter_id};
use milena_storage::disk::seeded::Random;
use milena_wire::model::BrokerId;

/// The longest way, in milliseconds.
const DELAY_MS_MAX: u64 = 3;

#[derive(Debug)]
struct State {
    random: Random,
    nodes: BTreeMap<u64, Addr<QuorumActor>>,
    cut_off: BTreeSet<u64>,
    /// So many messages in a hundred are lost.
    lost: u64,
}

/// See the module; clones are the same network.
#[derive(Debug, Clone)]
pub(super) struct Network(Rc<RefCell<State>>);

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network(Rc::new(RefCell::new(State {
            random: Random::new(seed),
            nodes: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            lost: 0,
        })))
    }

    /// What a node is given to ask the others.
    pub(super) fn of(&self, node: u64) -> Rc<dyn Peers> {
        let network = self.clone();
        Rc::new(Line { network, node })
    }

    pub(super) fn join(&self, node: u64, quorum: Addr<QuorumActor>) {
        self.0.borrow_mut().nodes.insert(node, quorum);
    }

    pub(super) fn leave(&self, node: u64) {
        self.0.borrow_mut().nodes.remove(&node);
    }

    /// From now on nothing comes from or to this node.
    pub(super) fn cut_off(&self, node: i32) {
        let node = voter_id(BrokerId(node));
        self.0.borrow_mut().cut_off.insert(node);
    }

    /// Everybody reaches everybody again.
    pub(super) fn heal(&self) {
        self.0.borrow_mut().cut_off.clear();
    }

    pub(super) fn lose(&self, percent: u64) {
        self.0.borrow_mut().lost = percent;
    }

    /// Comes back when a message has arrived, never when it is lost.
    async fn travel(&self, from: u64, to: u64) {
        let (delay, is_lost) = {
            let State { random, lost, .. } = &mut *self.0.borrow_mut();
            (1 + random.below(DELAY_MS_MAX), random.percent(*lost))
        };
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let is_cut = |node| self.0.borrow().cut_off.contains(&node);
        if is_lost || is_cut(from) || is_cut(to) {
            std::future::pending().await
        }
    }
}

/// The network as one node sees it.
#[derive(Debug)]
struct Line {
    network: Network,
    node: u64,
}

impl Peers for Line {
    fn ask(&self, peer: u64, _address: &str, request: Vec<u8>) -> PeerAnswer {
        let (network, node) = (self.network.clone(), self.node);
        Box::pin(async move {
            network.travel(node, peer).await;
            let there = network.0.borrow().nodes.get(&peer).cloned();
            let refused = || PeerUnreachable {
                peer,
                reason: "it is down".to_owned(),
            };
            let answer = there.ok_or_else(refused)?.send(AnswerPeer(request)).await;
            network.travel(peer, node).await;
            answer.map_err(|_| refused())?
        })
    }
}
