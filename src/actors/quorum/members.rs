//! What a leader does for nodes that have nothing: those that lost their disk, and new ones.
//!
//! One that voted is made a learner, which takes a majority of the others; only then it is let in, and
//! when it has caught up it votes again. Until then what it promised before counts for nobody, and
//! what it knows now cannot elect a leader that lacks committed entries.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::{BasicNode, ChangeMembers, Instant, ServerState};

use super::peer_messages::{Incarnation, PeerRequest};
use super::peers::Network;
use super::runtime::Runtime;
use super::state::State;
use super::types::{Metrics, Raft};

/// How often a leader looks after the others.
const ROUND: Duration = Duration::from_millis(500);
/// How long a node may take to answer that it takes part again.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Who has not answered for so long may be gone.
const SILENCE: Duration = Duration::from_secs(1);
/// A node that does not vote is no member any more when it was silent for so long, and is no broker.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// A learner that lacks at most so many entries is made a voter.
const ENTRIES_BEHIND_MAX: u64 = 10;

/// The one thing that is due next.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Due {
    /// Who changed the voters has ended in the middle of it: until it is done, a majority of the old ones is
    /// needed as well.
    FinishChange,
    /// It has lost its log, and still votes.
    TakeVote(u64),
    /// It has lost its log, and votes no more.
    Admit(u64, Incarnation, BasicNode),
    /// It has caught up.
    GiveVote(u64),
    /// It is gone for good. Should it come back, it becomes a member again.
    Forget(u64),
}

/// Looks after the others whenever this node leads some, until the engine ends.
pub(super) fn look_after(raft: Raft, network: Network, state: Rc<State>) {
    Runtime::spawn(async move {
        let mut server = raft.server_metrics();
        let mut leads_since = None;
        loop {
            let leads_others = {
                let now = server.borrow_and_update();
                let members = now.membership_config.membership();
                now.state == ServerState::Leader && members.nodes().count() > 1
            };
            if !leads_others {
                leads_since = None;
                match server.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            }
            let leads_since = *leads_since.get_or_insert_with(|| {
                // Another leader may have admitted them since. Who is empty says so at the next sign of life.
                network.emptied.borrow_mut().clear();
                tokio::time::Instant::now()
            });
            tokio::time::sleep(ROUND).await;
            let due = {
                let metrics = raft.metrics();
                let now = metrics.borrow_watched();
                if now.running_state.is_err() {
                    return;
                }
                due(&now, &network, &state, leads_since.elapsed())
            };
            if let Some(due) = due {
                carry_out(&raft, &network, &state, due).await;
            }
        }
    });
}

/// Whether another node has answered this leader lately.
pub(super) fn answers(now: &Metrics, id: u64) -> bool {
    let heard = now.heartbeat.as_ref().and_then(|heard| heard.get(&id));
    let heard = heard.and_then(Option::as_ref);
    heard.is_some_and(|heard| heard.elapsed() < SILENCE)
}

fn due(now: &Metrics, network: &Network, state: &State, led_for: Duration) -> Option<Due> {
    let members = now.membership_config.membership();
    let is_settled = now.membership_config == now.committed_membership_config;
    let replication = now.replication.as_ref()?;
    if !is_settled {
        return None;
    }
    if members.get_joint_config().len() > 1 {
        return Some(Due::FinishChange);
    }
    let is_voter = |peer: u64| members.voter_ids().any(|id| id == peer);
    let emptied = network.emptied.borrow();
    for (peer, incarnation) in emptied.iter() {
        if is_voter(*peer) {
            return Some(Due::TakeVote(*peer));
        }
        if let Some(node) = members.get_node(peer) {
            return Some(Due::Admit(*peer, *incarnation, node.clone()));
        }
    }
    let has_caught_up = |learner: &u64| {
        let reached = replication.get(learner).and_then(|last| last.as_ref());
        let reached = reached.map(|last| last.index.saturating_add(ENTRIES_BEHIND_MAX));
        reached.is_some() && reached >= now.last_log_index
    };
    // One that is gone would have everything, too, where nothing is written.
    let listens = |id: &u64| members.get_node(id).is_some_and(|at| !at.addr.is_empty());
    let mut learners = members
        .learner_ids()
        .filter(|id| state.should_vote(*id) && answers(now, *id) && listens(id));
    if let Some(learner) = learners.find(has_caught_up) {
        return Some(Due::GiveVote(learner));
    }
    let is_forgotten = |id: &u64| {
        led_for >= FORGOTTEN_AFTER && !answers(now, *id) && state.is_forgotten(*id, FORGOTTEN_AFTER)
    };
    members.learner_ids().find(is_forgotten).map(Due::Forget)
}

/// What fails is due again in the next round.
async fn carry_out(raft: &Raft, network: &Network, state: &State, due: Due) {
    match due {
        Due::FinishChange => {
            let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
            if let Err(error) = raft.change_membership(nothing_more, true).await {
                log::warn!("a change of the voters cannot be finished: {error}");
            }
        }
        Due::TakeVote(peer) => {
            log::warn!("voter {peer} of the metadata quorum has lost its log: it starts over");
            let change = ChangeMembers::RemoveVoters(BTreeSet::from([peer]));
            if let Err(error) = raft.change_membership(change, true).await {
                log::warn!("voter {peer} cannot be made a learner: {error}");
            }
            // Only now: who loses his vote is to have none.
            state.is_to_vote(peer);
        }
        Due::Admit(peer, incarnation, node) => {
            // What it had is sent again from the beginning.
            if !matches!(
                raft.trigger().allow_next_revert(&peer, true).await,
                Ok(Ok(()))
            ) {
                return;
            }
            let connection = network.connect(peer, &node);
            let admit = PeerRequest::Admit(incarnation);
            let _ = connection.ask(&admit, ADMIT_TIMEOUT).await;
        }
        Due::Forget(peer) => {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([peer]));
            match raft.change_membership(change, true).await {
                Ok(_) => {
                    log::info!("node {peer} is gone, and no member of the metadata quorum any more")
                }
                Err(error) => log::warn!("node {peer}, which is gone, cannot be removed: {error}"),
            }
        }
        Due::GiveVote(peer) => {
            let change = ChangeMembers::AddVoterIds(BTreeSet::from([peer]));
            match raft.change_membership(change, true).await {
                Ok(_) => log::info!("node {peer} votes in the metadata quorum"),
                Err(error) => log::warn!("node {peer} cannot be made a voter: {error}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::super::NoPeers;
    use super::super::state::SnapshotLimits;
    use super::super::types::{Membership, StoredMembership};
    use super::*;

    /// What is due under these voters, of three nodes, for a leader that has led for so long.
    fn due_with(voters: &[&[u64]], led_for: Duration) -> Option<Due> {
        let voters = voters.iter().map(|ids| ids.iter().copied().collect());
        let members = Membership::new_with_defaults(voters.collect(), [1, 2, 3]);
        let members = Arc::new(StoredMembership::new(None, members));
        let now = Metrics {
            membership_config: Arc::clone(&members),
            committed_membership_config: members,
            replication: Some(BTreeMap::new()),
            ..Metrics::new_initial(1)
        };
        let network = Network {
            peers: Rc::new(NoPeers),
            emptied: Rc::default(),
            asked_for_vote: Rc::default(),
        };
        let limits = SnapshotLimits {
            entries: 1,
            bytes: 1,
        };
        due(&now, &network, &State::new(1, None, limits), led_for)
    }

    #[test]
    fn a_change_of_voters_is_finished_by_whoever_leads_next() {
        let between = due_with(&[&[1, 2], &[1, 2, 3]], Duration::ZERO);
        assert_eq!(between, Some(Due::FinishChange));
        assert_eq!(due_with(&[&[1, 2, 3]], FORGOTTEN_AFTER), None);
    }

    #[test]
    fn a_node_that_does_not_vote_is_forgotten_when_nobody_has_heard_of_it_for_long() {
        assert_eq!(due_with(&[&[1, 2]], Duration::ZERO), None);
        assert_eq!(due_with(&[&[1, 2]], FORGOTTEN_AFTER), Some(Due::Forget(3)));
    }
}
