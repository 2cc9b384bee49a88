//! Handles the requests of other nodes, which arrive on the controller listener
//! (`api::controller_listener`).
//!
//! Invariant: a sender from another cluster, or with the id of a running node, is rejected with a
//! message that names the setting to change.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::controller_messages::{Message, Outcome};
use super::node::{Contact, LocalActors, Log, QuorumNode};
use super::node_messages::{self, Introduction, RequestKind, Sender};
use super::observer_requests::{ObserverPoll, Occupied, encode_poll_response};
use super::rejections::{PeerError, WRONG_NODE};
use crate::client::QuorumClient;
use crate::controller::RemoteControllerRequest;
use crate::node_request::{NodeRequestHandler, Refused};
use crate::raft::{
    ChangeMember, HandlePeerRequest, MemberError, PeerResponseFuture, PeerUnreachable, Peers,
    QuorumDescription,
};
use milena_actors::control_plane::ControllerUnavailable;
use milena_metadata::controller::{Reply, Request};
use milena_net::LocalBoxFuture;
use milena_wire::codec::{decode, encode};
use milena_wire::model::{BrokerId, ClusterId, ErrorCode};
use milena_wire::release;

fn unavailable(reason: impl ToString) -> Refused {
    Refused {
        code: ErrorCode::BrokerNotAvailable,
        reason: reason.to_string(),
    }
}

fn invalid(reason: impl ToString) -> Refused {
    Refused {
        code: ErrorCode::InvalidRequest,
        reason: reason.to_string(),
    }
}

fn in_use(node: BrokerId) -> Refused {
    Refused {
        code: ErrorCode::DuplicateBrokerRegistration,
        reason: format!("node.id={node} is in use by another broker; configure a unique node.id"),
    }
}

impl QuorumNode {
    /// Rejects a request that is meant for another node, duplicates this node's id, or comes from
    /// another cluster.
    fn validate_sender(&self, sender: &Sender) -> Result<(), Refused> {
        let Sender { node, to, .. } = sender;
        if let Some(to) = to.filter(|to| *to != self.id) {
            return Err(Refused {
                code: ErrorCode::InconsistentVoterSet,
                reason: format!(
                    "node {} {WRONG_NODE} {to}; if this persists, check DNS and controller.quorum.voters",
                    self.id
                ),
            });
        }
        if *node == self.id && sender.incarnation_id != self.incarnation_id {
            return Err(in_use(*node));
        }
        let mut state = self.state();
        let (theirs, ours) = match (&sender.cluster, &state.cluster) {
            (Some(theirs), Some(ours)) if theirs != ours => (theirs, ours.clone()),
            _ => return Ok(()),
        };
        if to.is_some() && state.began_alone {
            state.fatal_error = Some(format!(
                "this node created a new cluster, but node {node} knows node.id={} as a member of cluster {theirs}, so this node has lost its data; add another controller of that cluster to controller.quorum.bootstrap.servers, rename the log directories that this node has just created, and start it again",
                self.id
            ));
        }
        Err(Refused {
            code: ErrorCode::InconsistentClusterId,
            reason: format!(
                "node {node} belongs to cluster {theirs}, and node {} to cluster {ours}; keep its data, and configure the controllers of its own cluster; if those have lost their disks, see `milena storage recover-quorum --help`",
                self.id
            ),
        })
    }

    /// Rejects a sender whose id belongs to another process that still responds at its known
    /// address.
    async fn validate_address(&self, sender: &Sender) -> Result<(), Refused> {
        let known = self.address_of(sender.node);
        if let Some(address) = known.filter(|known| known.to_string() != sender.address) {
            let node = Some(sender.node);
            let other = self.introduce_to(&Contact { node, address }).await;
            if other.is_ok_and(|other| other.incarnation_id != sender.incarnation_id) {
                return Err(in_use(sender.node));
            }
        }
        self.learn(sender.node, &sender.address);
        Ok(())
    }

    /// Rejects a voter that has no controller listener, and so could not receive vote requests.
    async fn validate_role(&self, Sender { node, address, .. }: &Sender) -> Result<(), Refused> {
        if !address.is_empty() {
            return Ok(());
        }
        let voters = self.quorum_status().await.voters;
        if !voters.iter().any(|voter| voter.id == *node) {
            return Ok(());
        }
        Err(Refused {
            code: ErrorCode::InconsistentVoterSet,
            reason: format!(
                "node {node} is a voter but has no controller listener; add one, or remove the voter with: milena quorum remove-controller --controller-id {node}"
            ),
        })
    }

    /// A second process with a node's id sends no Raft requests, and its announcements are rejected.
    fn note_sender(&self, sender: &Sender, request_kind: RequestKind) {
        let is_current = request_kind == RequestKind::Raft;
        self.connectors.note_sender(sender, is_current);
    }

    async fn introduce(&self, sender: &Sender) -> Introduction {
        let status = self.quorum_status().await;
        let has_begun = match &self.state().log {
            // The engine is starting, so the state of the log is not known yet.
            Log::Served(_) if status.voters.is_empty() => None,
            // The first entry is written before any election, so it does not count.
            Log::Served(_) => Some(own_log_end(&status, self.id) > 1),
            Log::Empty => Some(false),
            Log::NotOpen => None,
        };
        let mut state = self.state();
        if has_begun == Some(false) {
            state.founding_incarnations.insert(sender.incarnation_id);
        }
        let is_first = state.founding_incarnations.contains(&sender.incarnation_id);
        Introduction {
            node: self.id,
            cluster: state.cluster.clone(),
            incarnation_id: self.incarnation_id,
            has_begun: if is_first { Some(false) } else { has_begun },
            founders: state.founders.clone(),
            leader: status.leader,
            addresses: status.addresses,
        }
    }

    async fn handle_request(&self, body: Bytes) -> Result<Vec<u8>, Refused> {
        let (request_kind, sender, bytes) = node_messages::read(body).map_err(invalid)?;
        self.validate_sender(&sender)?;
        if let Some(reason) = self.withdrawal() {
            return Err(unavailable(reason));
        }
        self.note_sender(&sender, request_kind);
        if request_kind == RequestKind::Introduce {
            return encode(&self.introduce(&sender).await).map_err(unavailable);
        }
        if request_kind == RequestKind::Describe {
            return encode(&self.quorum_status().await).map_err(unavailable);
        }
        let starting = || unavailable(format!("node {} is starting", self.id));
        let local_actors = self.local_actors().ok_or_else(starting)?;
        match request_kind {
            RequestKind::Raft => local_actors
                .quorum
                .send(HandlePeerRequest(bytes.into()))
                .await
                .map_err(|_| unavailable("the node's quorum has stopped"))?
                .map_err(|error| unavailable(error.reason)),
            RequestKind::Membership => {
                self.handle_member_change(&local_actors, &sender, &bytes)
                    .await
            }
            RequestKind::Version => Ok(release::description().into()),
            RequestKind::Problems => Ok(self.state().problems.clone()),
            RequestKind::Features => {
                let recorded = self.state().feature_reports.record(&sender, &bytes);
                recorded.map(|()| Vec::new()).map_err(invalid)
            }
            RequestKind::ObserverPoll => {
                if self.quorum_status().await.leader != Some(self.id) {
                    return Err(unavailable("another node leads the metadata quorum"));
                }
                let poll =
                    ObserverPoll::read(bytes).ok_or_else(|| invalid("malformed observer poll"))?;
                let request = self
                    .observer_requests
                    .poll(sender.node, sender.incarnation_id, poll)
                    .await
                    .map_err(|occupied| match occupied {
                        Occupied::ByLiveProcess => in_use(sender.node),
                        Occupied::ByEarlierPolls => {
                            unavailable("the polls of this node's previous process have not ended")
                        }
                    })?;
                Ok(encode_poll_response(request))
            }
            RequestKind::Introduce
            | RequestKind::Describe
            | RequestKind::Controller
            | RequestKind::Heartbeat => {
                let request = Request::read(&bytes).map_err(unavailable)?;
                if let Err(refusal) = self.check_feature_support(&request).await {
                    let outcome: Outcome = Ok((0, Reply::UpdateFeatures(Err(refusal))));
                    return outcome.write().map_err(unavailable);
                }
                let (reply_tx, outcome) = oneshot::channel();
                local_actors
                    .controller
                    .do_send(RemoteControllerRequest { request, reply_tx });
                let outcome: Outcome = outcome
                    .await
                    .unwrap_or(Err(ControllerUnavailable::Undecided));
                outcome.write().map_err(unavailable)
            }
        }
    }

    async fn handle_member_change(
        &self,
        local_actors: &LocalActors,
        sender: &Sender,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Refused> {
        let change: ChangeMember = decode(bytes).map_err(invalid)?;
        if matches!(change, ChangeMember::Announce { .. }) {
            self.validate_address(sender).await?;
            self.validate_role(sender).await?;
            self.connectors.note_sender(sender, true);
            self.state().feature_reports.discard_stale(sender);
        }
        let outcome = local_actors
            .quorum
            .send(change)
            .await
            .unwrap_or(Err(MemberError::NotLeader { leader: None }));
        encode(&outcome).map_err(unavailable)
    }
}

fn own_log_end(status: &QuorumDescription, id: BrokerId) -> u64 {
    status
        .voters
        .iter()
        .chain(&status.observers)
        .find(|replica| replica.id == id)
        .and_then(|own| own.log_end_offset)
        .unwrap_or(0)
}

/// A shared [`QuorumNode`], which implements the traits of the quorum's transport and of the
/// controller listener.
#[derive(Debug, Clone)]
pub struct SharedNode(pub Arc<QuorumNode>);

impl Peers for SharedNode {
    fn send_request(&self, peer: u64, address: &str, request: Bytes) -> PeerResponseFuture {
        let node = Arc::clone(&self.0);
        let to = BrokerId(i32::try_from(peer).unwrap_or(BrokerId::NONE.0));
        node.learn_from_others(to, address);
        Box::pin(async move {
            let answer = node.send_request(to, RequestKind::Raft, request).await;
            let unreachable = |error: PeerError| PeerUnreachable {
                peer,
                reason: error.to_string(),
            };
            answer.map(Vec::from).map_err(unreachable)
        })
    }
}

impl QuorumClient for SharedNode {
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription> {
        Box::pin(self.0.status_of_leader())
    }

    fn change(&self, change: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move { self.0.change_member(&change).await })
    }
}

impl NodeRequestHandler for SharedNode {
    fn cluster_id(&self) -> Option<ClusterId> {
        self.0.state().cluster.clone()
    }

    fn handle(&self, body: Bytes) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>> {
        let node = Arc::clone(&self.0);
        Box::pin(async move { node.handle_request(body).await })
    }
}
