//! The leader's background task that reconciles the quorum's membership: it admits nodes with an
//! empty log, promotes learners and removes departed ones.
//!
//! A voter that lost its disk is first demoted to a learner, which needs a majority of the other
//! voters. Only then is it admitted, and it is promoted again once it has caught up. Until then its
//! earlier votes and acknowledgements do not count, and its partial log cannot help to elect a
//! leader that lacks committed entries.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use log::Level;
use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, Instant, ServerState};

use super::elections;
use super::peer_messages::{Incarnation, PeerRequest};
use super::peers::Network;
use super::runtime::Runtime;
use super::state::State;
use super::state_machine::Raft;
use super::types::Metrics;

/// The interval between reconciliation rounds.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// A learner that is not a registered broker is removed after being unreachable for this long.
const REMOVE_AFTER: Duration = Duration::from_secs(300);
/// A learner counts as caught up when it lags by at most this many entries.
const ENTRIES_BEHIND_MAX: u64 = 10;

/// The next reconciliation step.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    /// Complete a joint membership that an earlier leader left behind. Until then, commits also
    /// need a majority of the old voters.
    FinishChange,
    /// Demote a voter that has lost its log.
    Demote(u64),
    /// Admit a learner with an empty log.
    Admit(u64, Incarnation, BasicNode),
    /// Promote a learner that has caught up.
    Promote(u64),
    /// Remove a departed learner. If it returns, it joins again.
    Remove(u64),
}

/// Spawns the task, which is active while this node leads other nodes and ends with the engine.
pub(super) fn spawn(raft: Raft, network: Network, state: Rc<State>) {
    Runtime::spawn(async move {
        let mut server = raft.server_metrics();
        let mut leads_since = None;
        let mut previous = None;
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
                // Another leader may have admitted these nodes since. A node that is still empty
                // reports that in its next heartbeat response.
                network.emptied.borrow_mut().clear();
                tokio::time::Instant::now()
            });
            tokio::time::sleep(RECONCILE_INTERVAL).await;
            let action = {
                let metrics = raft.metrics();
                let now = metrics.borrow_watched();
                if now.running_state.is_err() {
                    return;
                }
                next_action(&now, &network, &state, leads_since.elapsed())
            };
            if let Some(action) = action.clone() {
                // Without a majority, the same step fails in every round.
                let is_retry = previous.as_ref() == Some(&action);
                let level = if is_retry { Level::Debug } else { Level::Warn };
                execute(&raft, &network, &state, action, level).await;
            }
            previous = action;
        }
    });
}

/// Whether a node has responded to this leader recently.
pub(super) fn is_reachable(now: &Metrics, state: &State, id: u64) -> bool {
    now.heartbeat
        .as_ref()
        .and_then(|acks| acks.get(&id)?.as_ref())
        .is_some_and(|last_ack| last_ack.elapsed() < state.timeouts.voter_silence())
}

fn next_action(
    now: &Metrics,
    network: &Network,
    state: &State,
    led_for: Duration,
) -> Option<Action> {
    let members = now.membership_config.membership();
    let is_settled = now.membership_config == now.committed_membership_config;
    let replication = now.replication.as_ref()?;
    if !is_settled {
        return None;
    }
    if members.get_joint_config().len() > 1 {
        return Some(Action::FinishChange);
    }
    let is_voter = |peer: u64| members.voter_ids().any(|id| id == peer);
    let emptied = network.emptied.borrow();
    for (peer, incarnation) in emptied.iter() {
        if is_voter(*peer) {
            return Some(Action::Demote(*peer));
        }
        if let Some(node) = members.get_node(peer) {
            return Some(Action::Admit(*peer, *incarnation, node.clone()));
        }
    }
    let has_caught_up = |learner: &u64| {
        let reached = replication
            .get(learner)
            .and_then(|last| last.as_ref())
            .map(|last| last.index.saturating_add(ENTRIES_BEHIND_MAX));
        reached.is_some() && reached >= now.last_log_index
    };
    // Also require a recent response: while nothing is written, a dead learner looks caught up.
    let listens = |id: &u64| members.get_node(id).is_some_and(|at| !at.addr.is_empty());
    let mut learners = members.non_write_voter_ids().filter(|id| {
        state.is_marked_for_promotion(*id) && is_reachable(now, state, *id) && listens(id)
    });
    if let Some(learner) = learners.find(has_caught_up) {
        return Some(Action::Promote(learner));
    }
    let is_forgotten = |id: &u64| {
        led_for >= REMOVE_AFTER
            && !is_reachable(now, state, *id)
            && state.is_forgotten(*id, REMOVE_AFTER)
    };
    members
        .non_write_voter_ids()
        .find(is_forgotten)
        .map(Action::Remove)
}

/// Changes the membership. The error is the reason for the log.
async fn change_members(
    raft: &Raft,
    state: &State,
    change: ChangeMembers<u64, BasicNode>,
) -> Result<(), String> {
    let no_majority = || "a majority of the voters does not follow this node".to_owned();
    if elections::has_lost_majority(raft, state, state.timeouts.voter_silence()) {
        return Err(no_majority());
    }
    match raft.change_membership(change, true).await {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(no_majority()),
        Err(error) => Err(error.to_string()),
    }
}

/// Executes one step, and logs its warnings at `level`. A failed step is retried in the next round.
async fn execute(raft: &Raft, network: &Network, state: &State, action: Action, level: Level) {
    match action {
        Action::FinishChange => {
            let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
            if let Err(error) = change_members(raft, state, nothing_more).await {
                log::log!(
                    level,
                    "cannot complete the voter change of the metadata quorum: {error}"
                );
            }
        }
        Action::Demote(peer) => {
            log::log!(
                level,
                "voter {peer} of the metadata quorum has lost its log; demoting it until it has caught up"
            );
            let change = ChangeMembers::RemoveVoters(BTreeSet::from([peer]));
            if let Err(error) = change_members(raft, state, change).await {
                log::log!(level, "cannot demote voter {peer} to an observer: {error}");
            }
            // This must follow the change, because applying a demotion clears the flag.
            state.mark_for_promotion(peer);
        }
        Action::Admit(peer, incarnation, node) => {
            let connection = network.connect(peer, &node);
            let admit = PeerRequest::Admit(incarnation);
            let _ = connection.send_request(&admit).await;
        }
        Action::Remove(peer) => {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([peer]));
            match change_members(raft, state, change).await {
                Ok(()) => {
                    log::info!("removed unreachable observer {peer} from the metadata quorum")
                }
                Err(error) => {
                    log::log!(level, "cannot remove unreachable observer {peer}: {error}")
                }
            }
        }
        Action::Promote(peer) => {
            let change = ChangeMembers::AddVoterIds(BTreeSet::from([peer]));
            match change_members(raft, state, change).await {
                Ok(()) => log::info!("node {peer} is now a voter of the metadata quorum"),
                Err(error) => log::log!(level, "cannot promote node {peer} to a voter: {error}"),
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
    use crate::timeouts::Timeouts;

    /// Returns the next step for three nodes with these voter sets, after leading for `led_for`.
    fn next_action_with(voters: &[&[u64]], led_for: Duration) -> Option<Action> {
        let voters = voters.iter().map(|ids| ids.iter().copied().collect());
        let members = Membership::new_with_defaults(voters.collect(), [1, 2, 3]);
        let members = Arc::new(StoredMembership::new(None, members));
        let now = Metrics {
            membership_config: Arc::clone(&members),
            committed_membership_config: members,
            replication: Some(BTreeMap::new()),
            ..Metrics::new_initial(1)
        };
        let limits = SnapshotLimits {
            entries: 1,
            bytes: 1,
        };
        let state = State::new(1, None, limits, Timeouts::default());
        let network = Network::new(Rc::new(NoPeers), &state);
        next_action(&now, &network, &state, led_for)
    }

    #[test]
    fn the_next_leader_completes_a_joint_membership() {
        let between = next_action_with(&[&[1, 2], &[1, 2, 3]], Duration::ZERO);
        assert_eq!(between, Some(Action::FinishChange));
        assert_eq!(next_action_with(&[&[1, 2, 3]], REMOVE_AFTER), None);
    }

    #[test]
    fn a_long_unreachable_learner_is_removed() {
        assert_eq!(next_action_with(&[&[1, 2]], Duration::ZERO), None);
        assert_eq!(
            next_action_with(&[&[1, 2]], REMOVE_AFTER),
            Some(Action::Remove(3))
        );
    }
}
