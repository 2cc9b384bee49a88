//! Handles membership requests on the quorum leader: node announcements, AddRaftVoter,
//! RemoveRaftVoter and UnregisterController.
//!
//! Nodes announce themselves periodically, so a new leader needs no stored state about them. An
//! unknown node becomes a learner, and `reconciler` promotes an intended voter once it has caught
//! up. Invariant: a change that was not committed returns an error and can be retried.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, ServerState};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::state::State;
use super::state_machine::Raft;
use super::types::{Membership, Metrics, broker_id};
use super::{QuorumActor, elections, reconciler, voter_id};
use milena_wire::model::BrokerId;

/// How long a new voter may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How often its progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A request to change the quorum's membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[rtype(result = "Result<(), MemberError>")]
pub enum ChangeMember {
    /// Announces a running node, which becomes at least a learner.
    Announce {
        node: BrokerId,
        /// Its controller listener as `host:port`; empty for an observer without one.
        address: String,
        /// Whether its configuration makes it a voter.
        votes: bool,
    },
    /// Promotes a node to a voter (AddRaftVoter).
    AddVoter {
        node: BrokerId,
        /// Its controller listener as `host:port`.
        address: String,
    },
    /// Removes a voter (RemoveRaftVoter).
    RemoveVoter { node: BrokerId },
    /// Removes a stopped controller that is not a voter (UnregisterController). Nodes know this
    /// request from level 4 of `milena.metadata.version`.
    Unregister { node: BrokerId },
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberError {
    /// The request must be sent to the leader.
    #[error("another node leads the metadata quorum")]
    NotLeader { leader: Option<BrokerId> },
    #[error("node {0} is already a voter")]
    VotesAlready(BrokerId),
    #[error("node {0} is not a voter")]
    NoVoter(BrokerId),
    /// This node has no transport to other nodes.
    #[error(
        "this node has no controller listener that other nodes can reach; add one and restart the node"
    )]
    Alone,
    /// The new voter did not replicate the metadata log in time.
    #[error(
        "node {0} has not caught up with the metadata quorum in time; check that it is running"
    )]
    Behind(BrokerId),
    /// A precondition is not met; the message names it.
    #[error("{0}")]
    NotDone(String),
    #[error("another voter change is in progress; try again")]
    Busy,
    /// The change may or may not take effect.
    #[error("the outcome of the change is unknown; check the current voters before retrying")]
    Undecided,
    /// Returned only for [`ChangeMember::Unregister`].
    #[error("Controller ID {0} is not currently registered.")]
    NotRegistered(BrokerId),
}

/// Applies membership changes on the leader.
struct MembershipChanger {
    raft: Raft,
    state: Rc<State>,
}

impl MembershipChanger {
    async fn apply(&self, change: ChangeMember) -> Result<(), MemberError> {
        {
            let metrics = self.raft.metrics();
            let now = metrics.borrow_watched();
            if now.state != ServerState::Leader {
                let leader = now.current_leader.map(broker_id);
                return Err(MemberError::NotLeader { leader });
            }
        }
        match change {
            ChangeMember::AddVoter { node, .. } | ChangeMember::RemoveVoter { node }
                if node.0 < 0 =>
            {
                Err(MemberError::NotDone(format!(
                    "{node} is not a valid node.id"
                )))
            }
            ChangeMember::Announce {
                node,
                address,
                votes,
            } => self.announce(node, &address, votes).await,
            ChangeMember::AddVoter { node, address } => self.add_voter(node, &address).await,
            ChangeMember::RemoveVoter { node } => self.remove_voter(node).await,
            ChangeMember::Unregister { node } => self.unregister(node).await,
        }
    }

    fn membership(&self) -> Membership {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().clone()
    }

    fn is_voter(&self, id: u64) -> bool {
        self.membership().voter_ids().any(|voter| voter == id)
    }

    async fn announce(
        &self,
        node: BrokerId,
        address: &str,
        votes: bool,
    ) -> Result<(), MemberError> {
        let id = voter_id(node);
        self.state.record_announcement(id, votes);
        let known = self
            .membership()
            .get_node(&id)
            .map(|node| node.addr.clone());
        let nodes = BTreeMap::from([(id, BasicNode::new(address))]);
        match known {
            None => {
                log::info!("node {node} joins the metadata quorum as an observer");
                self.commit(ChangeMembers::AddNodes(nodes)).await
            }
            Some(known) if known != address && !(address.is_empty() && self.is_voter(id)) => {
                self.commit(ChangeMembers::SetNodes(nodes)).await
            }
            Some(_) => Ok(()),
        }
    }

    async fn add_voter(&self, node: BrokerId, address: &str) -> Result<(), MemberError> {
        let id = voter_id(node);
        if self.is_voter(id) {
            return Err(MemberError::VotesAlready(node));
        }
        if self.state.is_leaving(id) {
            return Err(MemberError::NotDone(format!(
                "node {node} is decommissioned or being drained, so it cannot become a voter"
            )));
        }
        let members = self.membership();
        let known = members.get_node(&id);
        if known.map_or(address, |known| &known.addr).is_empty() {
            return Err(MemberError::NotDone(format!(
                "node {node} has no controller listener, which a voter needs; add one and restart the node"
            )));
        }
        if known.is_none() {
            let nodes = BTreeMap::from([(id, BasicNode::new(address))]);
            self.commit(ChangeMembers::AddNodes(nodes)).await?;
        }
        self.state.mark_for_promotion(id);
        let deadline = Instant::now() + self.state.timeouts.extend(CATCH_UP_TIMEOUT, 3);
        while !self.is_voter(id) {
            if Instant::now() >= deadline {
                self.state.unmark_for_promotion(id);
                return Err(MemberError::Behind(node));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn remove_voter(&self, node: BrokerId) -> Result<(), MemberError> {
        let id = voter_id(node);
        if !self.is_voter(id) {
            return Err(MemberError::NoVoter(node));
        }
        if self.membership().voter_ids().count() == 1 {
            return Err(MemberError::NotDone(format!(
                "node {node} is the only voter; add another one first"
            )));
        }
        if self.membership().voter_ids().count() == 2 {
            return self.remove_one_of_two(node).await;
        }
        let announced = self.state.announced_as_voter(id);
        let is_leaving = self.state.is_leaving(id);
        if announced == Some(true) && !is_leaving {
            return Err(MemberError::NotDone(format!(
                "node {node} is running and configured as a voter, so it would be added again; stop it first, wait five seconds and retry"
            )));
        }
        // A membership takes effect when it is appended, and reverting it needs its majority.
        let majority_is_reachable = |now: &Metrics| {
            let (reachable, unreachable): (Vec<_>, Vec<_>) = now
                .membership_config
                .membership()
                .voter_ids()
                .filter(|voter| *voter != id)
                .partition(|id| *id == now.id || reconciler::is_reachable(now, &self.state, *id));
            reachable.len() > unreachable.len()
        };
        let waiting = self.raft.wait(Some(self.state.timeouts.voter_silence()));
        if waiting
            .metrics(majority_is_reachable, "enough run")
            .await
            .is_err()
        {
            return Err(MemberError::NotDone(format!(
                "without node {node}, too few voters would be reachable; start the other voters, or remove the failed ones first"
            )));
        }
        // A leader that removed itself would never hear of its successor.
        if id == *self.raft.node_id() {
            return Err(self.transfer_leadership().await);
        }
        self.state.unmark_for_promotion(id);
        let removal = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        self.change(removal, announced.is_some()).await
    }

    async fn unregister(&self, node: BrokerId) -> Result<(), MemberError> {
        let id = u64::try_from(node.0).map_err(|_| MemberError::NotRegistered(node))?;
        if self.is_voter(id) {
            return Err(MemberError::NotDone(format!(
                "node {node} is a voter; remove it first with: milena quorum remove-controller --controller-id {node}"
            )));
        }
        match self.membership().get_node(&id) {
            // Removing a stopped voter also removes it from the observers. Kafka's tools unregister
            // it next, and expect success.
            None if self.state.was_voter(id) => Ok(()),
            Some(known) if !known.addr.is_empty() => {
                if self.state.announced_as_voter(id).is_some() {
                    return Err(MemberError::NotDone(format!(
                        "node {node} is running, so it would register again; stop it first, wait five seconds and retry"
                    )));
                }
                self.commit(ChangeMembers::RemoveNodes(BTreeSet::from([id])))
                    .await
            }
            _ => Err(MemberError::NotRegistered(node)),
        }
    }

    /// Removes one of two voters. Both must be running to commit the change; the removed one
    /// becomes a learner.
    async fn remove_one_of_two(&self, node: BrokerId) -> Result<(), MemberError> {
        let id = voter_id(node);
        let both_are_reachable = |now: &Metrics| {
            now.membership_config
                .membership()
                .voter_ids()
                .filter(|voter| *voter != now.id)
                .all(|other| reconciler::is_reachable(now, &self.state, other))
        };
        let waiting = self.raft.wait(Some(self.state.timeouts.voter_silence()));
        if waiting
            .metrics(both_are_reachable, "both run")
            .await
            .is_err()
        {
            return Err(MemberError::NotDone(format!(
                "a quorum of two needs both voters, and one is not responding; start it, then remove node {node} while both are running"
            )));
        }
        if id == *self.raft.node_id() {
            return Err(self.transfer_leadership().await);
        }
        self.state.exclude_until_restart(id);
        let removal = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        self.change(removal, true).await
    }

    /// Transfers the leadership, and returns the error that redirects the caller to the new leader.
    async fn transfer_leadership(&self) -> MemberError {
        elections::transfer_leadership(&self.raft, &self.state.timeouts).await;
        let own_id = self.raft.node_id();
        let others_lead = |now: &Metrics| now.current_leader.is_some_and(|id| id != *own_id);
        let waiting = self.raft.wait(Some(self.state.timeouts.request()));
        let next = waiting.metrics(others_lead, "another voter leads").await;
        let leader = next.ok().and_then(|now| now.current_leader);
        MemberError::NotLeader {
            leader: leader.map(broker_id),
        }
    }

    async fn commit(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), MemberError> {
        self.change(change, true).await
    }

    /// Commits a membership change. With `retain`, a removed voter becomes a learner.
    async fn change(
        &self,
        change: ChangeMembers<u64, BasicNode>,
        retain: bool,
    ) -> Result<(), MemberError> {
        if elections::has_lost_majority(
            &self.raft,
            &self.state,
            self.state.timeouts.voter_silence(),
        ) {
            return Err(MemberError::NotLeader { leader: None });
        }
        match self.raft.change_membership(change, retain).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let leader = to.leader_id.map(broker_id);
                Err(MemberError::NotLeader { leader })
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ))) => Err(MemberError::Busy),
            Err(
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_),
            ) => Err(MemberError::Undecided),
            Err(RaftError::APIError(error)) => Err(MemberError::NotDone(error.to_string())),
        }
    }
}

impl Handler<ChangeMember> for QuorumActor {
    type Result = ResponseFuture<Result<(), MemberError>>;

    fn handle(&mut self, change: ChangeMember, _: &mut Context<Self>) -> Self::Result {
        let raft = self.raft.clone();
        let state = Rc::clone(&self.state);
        let reaches_others = self.peers.reaches_others();
        Box::pin(async move {
            if !reaches_others {
                return Err(MemberError::Alone);
            }
            let raft = raft.ok_or(MemberError::NotLeader { leader: None })?;
            MembershipChanger { raft, state }.apply(change).await
        })
    }
}
