//! Bootstraps a new cluster from empty nodes, and lets an empty node discover an existing cluster.
//!
//! The founders are the nodes in `controller.quorum.voters`, or else those at
//! `controller.quorum.bootstrap.servers`. The founder with the lowest id generates the cluster id
//! once all others have reported that they know none, and the others adopt it. Each founder then
//! initializes the metadata log, provided that all agree on the set of founders and none has more
//! than the first entry. Any other node, including one that lost its log, replicates the log from
//! the leader (see `quorum/raft`).
//!
//! Invariant: a node that cannot reach the others waits and logs which ones are missing; it never
//! guesses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::node::{Contact, QuorumNode};
use super::node_messages::Introduction;
use super::rejections::PeerError;
use milena_config::Address;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The delay between rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between log lines about missing nodes, and the delay before the first.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_LOG_DELAY: Duration = Duration::from_secs(3);

const ALL_VOTERS_RESPOND: &str = "an election, which takes longer on slow links and disks; all voters respond, but those that lost their log cannot vote; only if disks were lost, reattach the original ones, never a backup, or see `milena storage recover-quorum --help`";

/// The nodes that are being waited for, and the schedule for logging them.
pub(super) struct MissingNodes {
    /// The start of the log line.
    prefix: &'static str,
    nodes: Vec<String>,
    next_log: Instant,
    since: Instant,
}

impl MissingNodes {
    pub(super) fn new(prefix: &'static str) -> MissingNodes {
        MissingNodes {
            prefix,
            nodes: Vec::new(),
            next_log: Instant::now() + FIRST_LOG_DELAY,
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

    /// Whether the next log line is due.
    fn is_due(&self) -> bool {
        Instant::now() >= self.next_log
    }

    /// Logs the missing nodes if that is due, and sleeps until the next round.
    pub(super) async fn pause(&mut self, node: &QuorumNode) {
        let nodes = std::mem::take(&mut self.nodes);
        if self.is_due() && !nodes.is_empty() {
            let description = format!("{} {}", self.prefix, nodes.join(", "));
            log::warn!("{description}");
            node.problems.set_awaited_nodes(description);
            self.next_log = Instant::now() + LOG_INTERVAL;
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// The result of contacting every known node once.
struct Round {
    peers: Vec<Introduction>,
    /// Whether every contact responded.
    is_complete: bool,
    /// Whether this node is a founder, by configuration or because it reached itself at a bootstrap
    /// address.
    is_founder: bool,
}

/// Contacts every known node once. Fails with the message of a node that rejects this one.
async fn contact_all(node: &QuorumNode, missing: &mut MissingNodes) -> Result<Round, String> {
    let mut round = Round {
        peers: Vec::new(),
        is_complete: true,
        is_founder: node.state().founders.is_some(),
    };
    // `contacts` omits an address that is textually equal to this node's own.
    let own = |server: &Address| server.to_string() == node.address;
    let is_listed = node.servers.iter().any(own);
    let mut responded = BTreeSet::from_iter(is_listed.then_some(node.incarnation_id));
    for contact in node.contacts() {
        let is_server = contact.node.is_none();
        match node.introduce_to(&contact).await {
            // One node responds under two names, so a founder may be hidden behind a stale one.
            Ok(peer)
                if is_server
                    && !responded.insert(peer.incarnation_id)
                    && missing.may_be_stale(node) =>
            {
                round.is_complete = false;
                missing.add(
                    &contact,
                    &format!("node {} responds here and at another address", peer.node),
                );
            }
            Ok(peer) if peer.incarnation_id == node.incarnation_id => round.is_founder = true,
            Ok(peer) => round.peers.push(peer),
            Err(PeerError::Refused(reason)) => return Err(reason),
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

/// Returns the founders according to a complete round.
fn founders(node: &QuorumNode, round: &Round) -> BTreeSet<BrokerId> {
    round
        .peers
        .iter()
        .map(|peer| peer.node)
        .chain([node.id])
        .collect_tree()
}

/// Returns the id of this node's cluster, which is `drawn` if this node creates it. Fails with the
/// message of a node that rejects this one.
pub async fn find_cluster(node: &QuorumNode, drawn: Uuid) -> Result<ClusterId, String> {
    let mut missing = MissingNodes::new("this node has no cluster id yet; waiting for");
    loop {
        check_own_address(node).await?;
        let round = contact_all(node, &mut missing).await?;
        if let Some(cluster) = round.peers.iter().find_map(|peer| peer.cluster.clone()) {
            return Ok(cluster);
        }
        let is_first = founders(node, &round).first() == Some(&node.id);
        if round.is_founder && round.is_complete && is_first {
            return Ok(drawn.to_string());
        }
        if round.is_complete && !round.is_founder {
            for contact in node.contacts() {
                missing.add(&contact, "it has no cluster id yet");
            }
        }
        missing.pause(node).await;
    }
}

/// Fails if another process with this node's id responds at its configured address.
async fn check_own_address(node: &QuorumNode) -> Result<(), String> {
    let Some(address) = node.voters.get(&node.id).cloned() else {
        return Ok(());
    };
    let own = Contact {
        node: Some(node.id),
        address,
    };
    match node.introduce_to(&own).await {
        Err(PeerError::Refused(reason)) => Err(reason),
        _ => Ok(()),
    }
}

/// Whether a node with an empty log takes part in initializing the cluster. That requires that it
/// is a founder, that all founders agree on their set, and that none has more than the first entry.
/// Otherwise it must replicate the log.
pub async fn is_new(node: &QuorumNode) -> Result<bool, String> {
    if node.address.is_empty() {
        return Ok(false);
    }
    let mut missing = MissingNodes::new("cannot initialize the new cluster yet; waiting for");
    loop {
        let round = contact_all(node, &mut missing).await?;
        if round.peers.iter().any(|peer| peer.has_begun == Some(true)) {
            return Ok(false);
        }
        if round.is_complete {
            if !round.is_founder {
                return Ok(false);
            }
            let named = node.state().founders.clone();
            // Publish the set before initializing, so that two different sets never both
            // initialize.
            let ours = named.clone().unwrap_or_else(|| founders(node, &round));
            node.state().founders = Some(ours.clone());
            if let Some(other) = round
                .peers
                .iter()
                .find(|peer| peer.founders.as_ref().is_some_and(|theirs| *theirs != ours))
            {
                return Err(disagreement(node, &ours, other));
            }
            let agrees = |peer: &Introduction| peer.founders.is_some() && peer.has_begun.is_some();
            if named.is_some() && round.peers.iter().all(agrees) {
                return Ok(true);
            }
        }
        missing.pause(node).await;
    }
}

/// Waits until another node leads the quorum. Returns `None` if this node knows no other one, or is
/// rejected.
pub async fn wait_for_other_leader(node: &QuorumNode) -> Option<BrokerId> {
    let mut missing = MissingNodes::new("the metadata log is damaged; waiting for");
    loop {
        let round = contact_all(node, &mut missing).await.ok()?;
        let leader = round
            .peers
            .iter()
            .find_map(|peer| peer.leader.filter(|id| *id != node.id));
        if leader.is_some() || round.is_complete && round.peers.is_empty() {
            return leader;
        }
        missing.pause(node).await;
    }
}

/// Probes the voters while the quorum has no leader, if a log line about them is due.
pub(super) async fn look_for_voters(node: &QuorumNode, missing: &mut MissingNodes) {
    if !missing.is_due() {
        return;
    }
    for contact in node.contacts() {
        match node.introduce_to(&contact).await {
            Ok(peer) => update_moved_address(node, peer.node, &contact.address).await,
            Err(error) => missing.add(&contact, &error.to_string()),
        }
    }
    if missing.nodes.is_empty() {
        missing.nodes.push(ALL_VOTERS_RESPOND.to_owned());
    }
}

/// Updates the address of a node that responded at `at` and no longer responds at its known
/// address. Without a leader, the move cannot be recorded in the log.
async fn update_moved_address(node: &QuorumNode, peer: BrokerId, at: &Address) {
    let Some(address) = node.address_of(peer).filter(|known| known != at) else {
        return;
    };
    let before = Contact {
        node: None,
        address,
    };
    if !node
        .introduce_to(&before)
        .await
        .is_ok_and(|there| there.node == peer)
    {
        node.learn(peer, &at.to_string());
    }
}

fn disagreement(node: &QuorumNode, ours: &BTreeSet<BrokerId>, other: &Introduction) -> String {
    let list = |nodes: &BTreeSet<BrokerId>| {
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        nodes.join(",")
    };
    format!(
        "node {} would create a cluster with the voters {}, but node {} with the voters {}; give all of them the same controller.quorum.voters",
        node.id,
        list(ours),
        other.node,
        list(other.founders.as_ref().unwrap_or(ours))
    )
}

/// Returns the initial voters of a new cluster with their addresses.
pub fn initial_voters(node: &QuorumNode) -> BTreeMap<BrokerId, String> {
    let founders = node.state().founders.clone().unwrap_or_default();
    let address = |id: BrokerId| match node.address_of(id) {
        _ if id == node.id => node.address.clone(),
        address => address
            .map(|address| address.to_string())
            .unwrap_or_default(),
    };
    founders
        .into_iter()
        .map(|id| (id, address(id)))
        .collect_tree()
}

/// Fails if this node is a cluster by itself although its configuration names nodes of another
/// cluster. The error is their rejection.
pub async fn check_not_foreign(node: &QuorumNode) -> Result<(), String> {
    if node.quorum_status().await.voters.len() > 1 {
        return Ok(());
    }
    for contact in node.contacts() {
        loop {
            match node.introduce_to(&contact).await {
                Err(PeerError::Refused(reason)) => return Err(reason),
                // Either the name is stale, or this becomes a refusal after the timeout.
                Err(PeerError::OtherCluster(_)) => tokio::time::sleep(ROUND_INTERVAL).await,
                _ => break,
            }
        }
    }
    Ok(())
}
