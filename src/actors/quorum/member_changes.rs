//! What the leader of the quorum is asked about its members: who is there, who is to vote, who no more.
//!
//! Nodes say again and again that they are there, so that a new leader needs to know nothing of it. Who is
//! no member yet becomes a learner; one that is to vote does once it has caught up, as `members` has it.
//! Invariant: a change that was not committed is an error, and may be asked for again.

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
use super::types::{Membership, Metrics, Raft, broker_id};
use super::{QuorumActor, elections, members, voter_id};
use milena_wire::model::BrokerId;

/// How long a node may take to catch up before it votes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How often it is looked whether it has.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// How long the voters that stay may take to answer, and to lead.
const VOTER_TIMEOUT: Duration = Duration::from_secs(1);

/// A change of the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Message)]
#[rtype(result = "Result<(), MemberError>")]
pub enum ChangeMember {
    /// This node runs, and follows the quorum at least.
    Attend {
        /// Which one.
        node: BrokerId,
        /// Where others reach it, `host:port`; empty for one that asks and is not asked.
        address: String,
        /// Its configuration has it vote.
        votes: bool,
    },
    /// This node is to vote from now on (AddRaftVoter).
    AddVoter {
        /// Which one.
        node: BrokerId,
        /// Where others reach it.
        address: String,
    },
    /// This node votes no more (RemoveRaftVoter).
    RemoveVoter {
        /// Which one.
        node: BrokerId,
    },
}

/// Why the members are as they were.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberError {
    /// Somebody else has to be asked.
    #[error("another node leads the metadata quorum")]
    NotLeader {
        /// Who, if known.
        leader: Option<BrokerId>,
    },
    /// It is what it should become.
    #[error("node {0} votes already")]
    VotesAlready(BrokerId),
    /// There is no such voter.
    #[error("node {0} does not vote")]
    NoVoter(BrokerId),
    /// There is no way to other nodes.
    #[error(
        "this node has no controller listener that others could reach; add one, and restart it"
    )]
    Alone,
    /// It did not get the metadata log in time.
    #[error("node {0} has not caught up with the metadata quorum in time; look whether it runs")]
    Behind(BrokerId),
    /// Something else is to be done first.
    #[error("{0}")]
    NotDone(String),
    /// Another change is under way.
    #[error("another change of the voters is under way; try again")]
    Busy,
    /// It may take effect, or not.
    #[error("the fate of the change is not known; look who votes before you try again")]
    Undecided,
}

/// The members, as the leader may change them.
struct Members {
    raft: Raft,
    state: Rc<State>,
}

impl Members {
    async fn carry_out(&self, change: ChangeMember) -> Result<(), MemberError> {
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
                Err(MemberError::NotDone(format!("{node} is no node.id")))
            }
            ChangeMember::Attend {
                node,
                address,
                votes,
            } => self.attend(node, &address, votes).await,
            ChangeMember::AddVoter { node, address } => self.add_voter(node, &address).await,
            ChangeMember::RemoveVoter { node } => self.remove_voter(node).await,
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

    async fn attend(&self, node: BrokerId, address: &str, votes: bool) -> Result<(), MemberError> {
        let id = voter_id(node);
        self.state.attends(id, votes);
        let known = self
            .membership()
            .get_node(&id)
            .map(|node| node.addr.clone());
        let itself = BTreeMap::from([(id, BasicNode::new(address))]);
        match known {
            None => {
                log::info!("node {node} follows the metadata quorum");
                self.commit(ChangeMembers::AddNodes(itself)).await
            }
            Some(known) if known != address && !(address.is_empty() && self.is_voter(id)) => {
                self.commit(ChangeMembers::SetNodes(itself)).await
            }
            Some(_) => Ok(()),
        }
    }

    async fn add_voter(&self, node: BrokerId, address: &str) -> Result<(), MemberError> {
        let id = voter_id(node);
        if self.is_voter(id) {
            return Err(MemberError::VotesAlready(node));
        }
        let members = self.membership();
        let known = members.get_node(&id);
        if known.map_or(address, |known| &known.addr).is_empty() {
            return Err(MemberError::NotDone(format!(
                "node {node} has no controller listener, on which others would ask for its vote; add one, and restart it"
            )));
        }
        if known.is_none() {
            let itself = BTreeMap::from([(id, BasicNode::new(address))]);
            self.commit(ChangeMembers::AddNodes(itself)).await?;
        }
        self.state.is_to_vote(id);
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while !self.is_voter(id) {
            if Instant::now() >= deadline {
                self.state.is_not_to_vote(id);
                return Err(MemberError::Behind(node));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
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
        let attends = self.state.attendance(id);
        if attends == Some(true) {
            return Err(MemberError::NotDone(format!(
                "node {node} runs, and its configuration would have it vote again; stop it first, and ask again five seconds later"
            )));
        }
        // The change counts from when it is written, and cannot be taken back without that majority.
        let enough_run = |now: &Metrics| {
            let voters = now.membership_config.membership().voter_ids();
            let stay = voters.filter(|voter| *voter != id);
            let (run, silent): (Vec<_>, Vec<_>) =
                stay.partition(|id| *id == now.id || members::answers(now, *id));
            run.len() > silent.len()
        };
        let waiting = self.raft.wait(Some(VOTER_TIMEOUT));
        if waiting.metrics(enough_run, "enough run").await.is_err() {
            return Err(MemberError::NotDone(format!(
                "without node {node} too few voters would answer; start the others, or remove first who is gone"
            )));
        }
        self.state.is_not_to_vote(id);
        let gone = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        self.change(gone, attends.is_some()).await
    }

    /// Two voters decide only together, this as well: the one that goes has to run, and goes on as a learner.
    async fn remove_one_of_two(&self, node: BrokerId) -> Result<(), MemberError> {
        let id = voter_id(node);
        let both_run = |now: &Metrics| {
            let voters = now.membership_config.membership().voter_ids();
            let mut others = voters.filter(|voter| *voter != now.id);
            others.all(|other| members::answers(now, other))
        };
        let waiting = self.raft.wait(Some(VOTER_TIMEOUT));
        if waiting.metrics(both_run, "both run").await.is_err() {
            return Err(MemberError::NotDone(format!(
                "two voters decide only together, and one does not answer; start it, and remove node {node} while both run"
            )));
        }
        if id == *self.raft.node_id() {
            return Err(self.hand_over().await);
        }
        self.state.removes_running(id);
        let gone = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        self.change(gone, true).await
    }

    /// Has another voter lead, who is to be asked then.
    async fn hand_over(&self) -> MemberError {
        elections::hand_over(&self.raft, VOTER_TIMEOUT).await;
        let own_id = self.raft.node_id();
        let others_lead = |now: &Metrics| now.current_leader.is_some_and(|id| id != *own_id);
        let waiting = self.raft.wait(Some(VOTER_TIMEOUT));
        let next = waiting.metrics(others_lead, "another voter leads").await;
        let leader = next.ok().and_then(|now| now.current_leader);
        MemberError::NotLeader {
            leader: leader.map(broker_id),
        }
    }

    async fn commit(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), MemberError> {
        self.change(change, true).await
    }

    /// With `retain` a voter that is removed goes on as a learner.
    async fn change(
        &self,
        change: ChangeMembers<u64, BasicNode>,
        retain: bool,
    ) -> Result<(), MemberError> {
        match self.raft.change_membership(change, retain).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let leader = to.leader_id.map(broker_id);
                Err(MemberError::NotLeader { leader })
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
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
        let (raft, state) = (self.raft.clone(), Rc::clone(&self.state));
        let reaches_others = self.peers.reaches_others();
        Box::pin(async move {
            if !reaches_others {
                return Err(MemberError::Alone);
            }
            let raft = raft.ok_or(MemberError::NotLeader { leader: None })?;
            Members { raft, state }.carry_out(change).await
        })
    }
}
