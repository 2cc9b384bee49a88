//! The way to the controller, and to who leads the quorum, which is the same node, wherever it is (Kafka's `NodeToControllerChannelManager`).
//!
//! Takes the place of the controller's own mailbox where there are several voters. Invariant: whoever
//! asked is answered after the image of this node holds what the answer tells of, or has had the time;
//! and nothing is asked twice that may have happened.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::{Instant, timeout};

use super::node::QuorumNode;
use milena_actors::quorum::controller::{AskController, ControllerActor, ControllerUnavailable};
use milena_actors::quorum::metadata::{AwaitPublished, MetadataActor};
use milena_actors::quorum::{AwaitAnotherLeader, QuorumDescription, QuorumStatus};
use milena_metadata::controller::{Reply, Request};
use milena_wire::model::BrokerId;

/// How long a request waits for somebody to lead: longer than an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long until the next look for who leads.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// How long after a request it is looked whether the one that was asked still leads.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
/// How long one that leads no more is waited for. Within that a connection to a process that has ended is tried
/// again and refused, and what was never sent goes to the next leader.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_millis(400);
/// How long an answer waits for this node's readers.
const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Clone)]
pub(super) struct ControllerChannel {
    pub(super) node: Arc<QuorumNode>,
    /// The controller of this node, which knows who leads when it does not.
    pub(super) own: Addr<ControllerActor>,
    pub(super) metadata: Addr<MetadataActor>,
}

type Outcome = Result<Reply, ControllerUnavailable>;

impl ControllerChannel {
    pub(super) async fn ask(self, request: Request) -> Outcome {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let asked = self.own.send(AskController(request.clone())).await;
            let leader = match asked.unwrap_or(Err(ControllerUnavailable::Undecided)) {
                Err(ControllerUnavailable::NotController { leader }) => leader,
                outcome => return outcome,
            };
            if let Some(elsewhere) = leader.filter(|leader| *leader != self.node.id) {
                match self.ask_there(elsewhere, &request).await {
                    Err(ControllerUnavailable::NotController { .. }) => {}
                    outcome => return outcome,
                }
            }
            // A broker that has stopped is not kept by who still asks.
            if Instant::now() >= deadline || !self.node.is_served() {
                return Err(ControllerUnavailable::NotController { leader });
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    async fn ask_there(&self, leader: BrokerId, request: &Request) -> Outcome {
        let given_up = async {
            self.wait_for_another(leader).await;
            // The next heartbeat is wanted elsewhere at once, and does no harm twice.
            if !matches!(request, Request::Heartbeat(_)) {
                tokio::time::sleep(LAST_ANSWER_TIMEOUT).await;
            }
        };
        let (index, reply) = tokio::select! {
            biased;
            outcome = self.node.change(leader, request) => outcome?,
            // One that is cut off says nothing, and what it was asked may happen or not.
            () = given_up => return Err(ControllerUnavailable::Undecided),
        };
        if reply.is_to_stranger() {
            return Ok(reply);
        }
        let published = self.metadata.send(AwaitPublished(index));
        if !matches!(timeout(PUBLICATION_TIMEOUT, published).await, Ok(Ok(()))) {
            log::warn!("metadata version {index} is committed but not yet published here");
        }
        Ok(reply)
    }
}

impl ControllerChannel {
    /// Waits until this leader is one no more, as far as this node knows.
    async fn wait_for_another(&self, leader: BrokerId) {
        // Who leads may be known to the controller of this node a moment before its quorum tells it.
        tokio::time::sleep(LEADER_INTERVAL).await;
        if let Some(answering) = self.node.answering() {
            // A quorum that has ended knows of no leader.
            let _ = answering.quorum.send(AwaitAnotherLeader(leader)).await;
        }
    }
}

impl Actor for ControllerChannel {
    type Context = Context<Self>;
}

impl Handler<AskController> for ControllerChannel {
    type Result = ResponseFuture<Outcome>;

    fn handle(
        &mut self,
        AskController(request): AskController,
        _: &mut Context<Self>,
    ) -> Self::Result {
        Box::pin(self.clone().ask(request))
    }
}

impl Handler<QuorumStatus> for ControllerChannel {
    type Result = ResponseFuture<QuorumDescription>;

    fn handle(&mut self, _: QuorumStatus, _: &mut Context<Self>) -> Self::Result {
        let node = Arc::clone(&self.node);
        Box::pin(async move { node.status_of_leader().await })
    }
}
