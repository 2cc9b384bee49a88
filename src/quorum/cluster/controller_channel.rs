//! Forwards requests to the active controller, which is also the quorum's leader (Kafka's
//! `NodeToControllerChannelManager`).
//!
//! In a cluster, components use this in place of the local controller's mailbox. Invariants: a
//! reply is returned only after this node has published the change, or after a timeout; only a
//! rejected registration is returned at once. A request that may have taken effect is never sent
//! twice.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::{Instant, timeout};

use super::node::QuorumNode;
use crate::controller::ControllerActor;
use crate::metadata::{AwaitPublished, MetadataActor};
use crate::raft::{AwaitLeaderChange, ChangeMember, MemberError, QuorumDescription, QuorumStatus};
use milena_actors::control_plane::{ControllerRequest, ControllerUnavailable};
use milena_metadata::controller::{Reply, Request};
use milena_wire::model::BrokerId;

/// How long a request waits for a leader. Longer than an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before looking for the leader again.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// The delay after sending a request before checking that its target still leads.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for the response of a deposed leader. Within this time, reconnecting to an
/// exited process fails, so that an unsent request can go to the next leader.
const DEPOSED_LEADER_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a reply waits for its change to be published on this node.
const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Routes controller requests to the active controller, local or remote.
#[derive(Clone)]
pub struct ControllerChannel {
    pub node: Arc<QuorumNode>,
    /// The local controller, which names the leader if it is not active itself.
    pub own: Addr<ControllerActor>,
    pub metadata: Addr<MetadataActor>,
}

type Outcome = Result<Reply, ControllerUnavailable>;

impl ControllerChannel {
    /// Sends a request to the local controller, and forwards it if another node is the leader.
    /// Retries for the time of an election while the outcome is `NotController`.
    pub(super) async fn send_request(self, request: Request) -> Outcome {
        let deadline = Instant::now() + self.node.timeouts.extend(LEADER_TIMEOUT, 4);
        loop {
            if let Err(refusal) = self.node.check_feature_support(&request).await {
                return Ok(Reply::UpdateFeatures(Err(refusal)));
            }
            let local_outcome = self.own.send(ControllerRequest(request.clone())).await;
            let leader = match local_outcome.unwrap_or(Err(ControllerUnavailable::Undecided)) {
                Err(ControllerUnavailable::NotController { leader }) => leader,
                outcome => return outcome,
            };
            if let Some(remote) = leader.filter(|leader| *leader != self.node.id) {
                match self.forward(remote, &request).await {
                    Err(ControllerUnavailable::NotController { .. }) => {}
                    outcome => return outcome,
                }
            }
            // Retries must not keep a stopped broker alive.
            if Instant::now() >= deadline || !self.node.is_served() {
                return Err(ControllerUnavailable::NotController { leader });
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn forward(&self, leader: BrokerId, request: &Request) -> Outcome {
        let leader_changed = async {
            self.wait_for_leader_change(leader).await;
            // Heartbeats are idempotent, and the new leader needs one immediately.
            if !matches!(request, Request::Heartbeat(_)) {
                tokio::time::sleep(self.node.timeouts.extend(DEPOSED_LEADER_TIMEOUT, 1)).await;
            }
        };
        let (index, reply) = tokio::select! {
            biased;
            outcome = self.node.change(leader, request) => outcome?,
            // A partitioned leader never responds, and the request may or may not take effect.
            () = leader_changed => return Err(ControllerUnavailable::Undecided),
        };
        if reply.is_rejected_registration() {
            return Ok(reply);
        }
        let published = self.metadata.send(AwaitPublished(index));
        if !matches!(timeout(PUBLICATION_TIMEOUT, published).await, Ok(Ok(()))) {
            log::warn!("metadata version {index} is committed but not yet published here");
        }
        Ok(reply)
    }

    /// Waits until this node no longer considers `leader` the leader.
    async fn wait_for_leader_change(&self, leader: BrokerId) {
        // The local controller can learn of a leader slightly before the quorum's metrics show it.
        tokio::time::sleep(LEADER_INTERVAL).await;
        if let Some(local_actors) = self.node.local_actors() {
            // An error means that the quorum has stopped, so there is no leader.
            let _ = local_actors.quorum.send(AwaitLeaderChange(leader)).await;
        }
    }
}

impl Actor for ControllerChannel {
    type Context = Context<Self>;
}

impl Handler<ControllerRequest> for ControllerChannel {
    type Result = ResponseFuture<Outcome>;

    fn handle(
        &mut self,
        ControllerRequest(request): ControllerRequest,
        _: &mut Context<Self>,
    ) -> Self::Result {
        Box::pin(self.clone().send_request(request))
    }
}

impl Handler<QuorumStatus> for ControllerChannel {
    type Result = ResponseFuture<QuorumDescription>;

    fn handle(&mut self, _: QuorumStatus, _: &mut Context<Self>) -> Self::Result {
        let node = Arc::clone(&self.node);
        Box::pin(async move { node.status_of_leader().await })
    }
}

impl Handler<ChangeMember> for ControllerChannel {
    type Result = ResponseFuture<Result<(), MemberError>>;

    fn handle(&mut self, change: ChangeMember, _: &mut Context<Self>) -> Self::Result {
        let node = Arc::clone(&self.node);
        Box::pin(async move { node.change_member(&change).await })
    }
}
