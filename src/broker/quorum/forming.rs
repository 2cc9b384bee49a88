//! How several fresh nodes become one cluster, and how a new one finds the cluster there is.
//!
//! The founders are the nodes of `controller.quorum.voters`, or else those at
//! `controller.quorum.bootstrap.servers`. The one with the lowest id names the cluster, once every other one
//! has said that it knows of none; the others take the name over. Then each begins the metadata log, if all name
//! the same founders and nobody knows of more than its first entry. Everybody else, and a node that lost its
//! log, gets the log from the leader, as `actors/quorum` has it. Invariant: a node that cannot ask waits, and
//! says for whom; it never guesses.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::asking::NoAnswer;
use super::node::{Contact, QuorumNode};
use super::node_messages::Introduction;
use crate::config::Address;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// How long until those who have not answered are asked once more.
const PAUSE: Duration = Duration::from_millis(50);
/// How often it is said that others are waited for, and how long nothing is said.
const TELL_INTERVAL: Duration = Duration::from_secs(10);
const SILENCE: Duration = Duration::from_secs(3);

const ALL_ANSWER: &str = "the voters, which all answer; those that have lost their metadata log cannot vote, so a majority must have its disks back";

/// Who is waited for, and when that was said last.
pub(super) struct Missing {
    /// How the sentence begins.
    what: &'static str,
    nodes: Vec<String>,
    next_told: Instant,
    since: Instant,
}

impl Missing {
    pub(super) fn new(what: &'static str) -> Missing {
        Missing {
            what,
            nodes: Vec::new(),
            next_told: Instant::now() + SILENCE,
            since: Instant::now(),
        }
    }

    fn add(&mut self, contact: &Contact, reason: &str) {
        let address = &contact.address;
        self.nodes.push(match contact.node {
            Some(node) => format!("node {node} at {address} ({reason})"),
            None => format!("a controller at {address} ({reason})"),
        });
    }

    /// Whether the wait is still short enough for stale names to explain it.
    fn may_be_stale(&self, node: &QuorumNode) -> bool {
        self.since.elapsed() < node.stale_name_timeout
    }

    /// Whether it is time to say for whom.
    fn is_due(&self) -> bool {
        Instant::now() >= self.next_told
    }

    /// Waits a little, and now and then says for whom.
    pub(super) async fn pause(&mut self) {
        let nodes = std::mem::take(&mut self.nodes);
        if self.is_due() && !nodes.is_empty() {
            log::warn!("{} {}", self.what, nodes.join(", "));
            self.next_told = Instant::now() + TELL_INTERVAL;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// What one round of questions has found.
struct Round {
    met: Vec<Introduction>,
    /// Everybody that this node was told of has answered.
    is_complete: bool,
    /// This node was among them, or the configuration says that it is.
    is_founder: bool,
}

/// Asks everybody once. The error is the sentence of a node that refuses this one.
async fn ask_all(node: &QuorumNode, missing: &mut Missing) -> Result<Round, String> {
    let mut round = Round {
        met: Vec::new(),
        is_complete: true,
        is_founder: node.state().founders.is_some(),
    };
    // Its own address is left out where the letters say that it is its own.
    let own = |server: &Address| server.to_string() == node.address;
    let is_listed = node.servers.iter().any(own);
    let mut responded = BTreeSet::from_iter(is_listed.then_some(node.run));
    for contact in node.contacts() {
        let is_server = contact.node.is_none();
        match node.meet(&contact).await {
            // One node responds under two names, so a founder may be hidden behind a stale one.
            Ok(met) if is_server && !responded.insert(met.run) && missing.may_be_stale(node) => {
                round.is_complete = false;
                missing.add(
                    &contact,
                    &format!("node {} responds here and at another address", met.node),
                );
            }
            Ok(met) if met.run == node.run => round.is_founder = true,
            Ok(met) => round.met.push(met),
            Err(NoAnswer::Refused(reason)) => return Err(reason),
            Err(error) => {
                round.is_complete = false;
                missing.add(&contact, &error.to_string());
            }
        }
    }
    round.is_founder |= is_listed;
    round.is_founder &= !node.address.is_empty();
    Ok(round)
}

/// Who would begin a cluster with this node, after everybody has answered.
fn founders(node: &QuorumNode, round: &Round) -> BTreeSet<BrokerId> {
    let others = round.met.iter().map(|met| met.node);
    others.chain([node.id]).collect()
}

/// The id of the cluster that this node belongs to from now on; `drawn` if it begins one. The error is
/// the sentence of a node that refuses this one.
pub(super) async fn find_cluster(node: &QuorumNode, drawn: Uuid) -> Result<ClusterId, String> {
    let mut missing = Missing::new("this node is new, and waits for");
    loop {
        refuse_another_self(node).await?;
        let round = ask_all(node, &mut missing).await?;
        if let Some(cluster) = round.met.iter().find_map(|met| met.cluster.clone()) {
            return Ok(cluster);
        }
        let is_first = founders(node, &round).first() == Some(&node.id);
        if round.is_founder && round.is_complete && is_first {
            return Ok(drawn.to_string());
        }
        if round.is_complete && !round.is_founder {
            let wait = "it knows of no cluster yet";
            node.contacts()
                .iter()
                .for_each(|contact| missing.add(contact, wait));
        }
        missing.pause().await;
    }
}

/// Who answers at this node's own address should be itself.
async fn refuse_another_self(node: &QuorumNode) -> Result<(), String> {
    let Some(address) = node.voters.get(&node.id).cloned() else {
        return Ok(());
    };
    let own = Contact {
        node: Some(node.id),
        address,
    };
    match node.meet(&own).await {
        Err(NoAnswer::Refused(reason)) => Err(reason),
        _ => Ok(()),
    }
}

/// Whether a node whose metadata log is empty takes part in beginning the cluster: it is one of the founders,
/// all of them agree who they are, and nobody knows of more than that. Otherwise the log is somewhere else.
pub(super) async fn is_new(node: &QuorumNode) -> Result<bool, String> {
    if node.address.is_empty() {
        return Ok(false);
    }
    let mut missing = Missing::new("the new cluster waits for");
    loop {
        let round = ask_all(node, &mut missing).await?;
        if round.met.iter().any(|met| met.has_begun == Some(true)) {
            return Ok(false);
        }
        if round.is_complete {
            if !round.is_founder {
                return Ok(false);
            }
            let named = node.state().founders.clone();
            // The others read it before they begin, so that two sets never begin both.
            let ours = named.clone().unwrap_or_else(|| founders(node, &round));
            node.state().founders = Some(ours.clone());
            if let Some(other) = round
                .met
                .iter()
                .find(|met| met.founders.as_ref().is_some_and(|theirs| *theirs != ours))
            {
                return Err(disagreement(node, &ours, other));
            }
            let agrees = |met: &Introduction| met.founders.is_some() && met.has_begun.is_some();
            if named.is_some() && round.met.iter().all(agrees) {
                return Ok(true);
            }
        }
        missing.pause().await;
    }
}

/// Looks who may be the reason that nobody leads the quorum, when it is time to say so.
pub(super) async fn look_for_voters(node: &QuorumNode, missing: &mut Missing) {
    if !missing.is_due() {
        return;
    }
    for contact in node.contacts() {
        match node.meet(&contact).await {
            Ok(met) => note_move(node, met.node, &contact.address).await,
            Err(error) => missing.add(&contact, &error.to_string()),
        }
    }
    if missing.nodes.is_empty() {
        missing.nodes.push(ALL_ANSWER.to_owned());
    }
}

/// A node has answered at this address, and has moved if it does not where it was known to be. Without a leader nobody
/// writes that down.
async fn note_move(node: &QuorumNode, met: BrokerId, at: &Address) {
    let Some(address) = node.address_of(met).filter(|known| known != at) else {
        return;
    };
    let before = Contact {
        node: None,
        address,
    };
    if !node
        .meet(&before)
        .await
        .is_ok_and(|there| there.node == met)
    {
        node.learn(met, &at.to_string());
    }
}

fn disagreement(node: &QuorumNode, ours: &BTreeSet<BrokerId>, other: &Introduction) -> String {
    let list = |nodes: &BTreeSet<BrokerId>| {
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        nodes.join(",")
    };
    format!(
        "node {} would begin a cluster of the voters {}, and node {} one of {}; give all of them the same controller.quorum.voters",
        node.id,
        list(ours),
        other.node,
        list(other.founders.as_ref().unwrap_or(ours))
    )
}
