//! Advances the rebalance on the active controller, and removes the votes of drained brokers.
//!
//! The controller state machine makes every decision. Invariant: at most one step is in progress.

use std::collections::BTreeMap;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::{ControllerActor, RemoteControllerRequest};
use crate::raft::{ChangeMember, MemberError};
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_metadata::controller::{ADVANCE_INTERVAL, Controller, Reply, Request};
use milena_metadata::waiting_moves::{Wait, waiting_moves};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::BrokerId;
use milena_wire::model::operations::ClusterRebalanceState;

/// The actor's state for executing rebalances.
pub(super) struct Operations {
    /// The local quorum actor.
    members: Recipient<ChangeMember>,
    metrics: Metrics,
    /// Starts the thread of each large plan.
    pub(super) threads: ThreadSource,
    /// The number of those plans in progress.
    pub(super) plans: usize,
    is_advancing: bool,
    /// The id and state of the rebalance at the previous step.
    seen: Option<(u64, ClusterRebalanceState)>,
}

impl ControllerActor {
    /// Enables the execution of rebalances, for a cluster that can have other brokers.
    pub fn with_operations(
        mut self,
        members: Recipient<ChangeMember>,
        metrics: &Metrics,
        threads: ThreadSource,
    ) -> ControllerActor {
        self.operations = Some(Operations {
            members,
            metrics: metrics.clone(),
            threads,
            plans: 0,
            is_advancing: false,
            seen: None,
        });
        self
    }

    pub(super) fn schedule_operations(&self, ctx: &mut Context<Self>) {
        if self.operations.is_some() {
            ctx.run_interval(ADVANCE_INTERVAL, ControllerActor::advance_operations);
        }
    }

    fn advance_operations(&mut self, ctx: &mut Context<Self>) {
        let Some(operations) = self.operations.as_mut().filter(|it| !it.is_advancing) else {
            return;
        };
        let rebalance = self.pipeline.planned().operations.rebalance.as_deref();
        let state = rebalance.map(|rebalance| (rebalance.id, rebalance.state));
        let has_changed = std::mem::replace(&mut operations.seen, state) != state;
        count_waiting_moves(self.pipeline.active(), &operations.metrics);
        if !self.pipeline.leads() {
            return;
        }
        if let Some(rebalance) = rebalance.filter(|_| has_changed) {
            log::info!(
                "{rebalance} is {}: {} of {} moves are done",
                rebalance.state,
                rebalance.moves_done,
                rebalance.moves
            );
        }
        operations.is_advancing = true;
        let step = step(ctx.address(), operations.members.clone()).into_actor(self);
        ctx.spawn(step.map(|(), actor, _| {
            if let Some(operations) = &mut actor.operations {
                operations.is_advancing = false;
            }
        }));
    }
}

/// Updates the metrics. `controller` is `None` unless this node is the active one.
fn count_waiting_moves(controller: Option<&Controller>, metrics: &Metrics) {
    let mut counts = BTreeMap::from(Wait::REASONS.map(|reason| (reason, 0)));
    if let Some(controller) = controller {
        for (_, wait) in waiting_moves(controller.planned(), &controller.slow_copies()) {
            *counts.entry(wait.reason()).or_default() += 1;
        }
    }
    for (reason, moves) in counts {
        metrics.set_waiting_moves(reason, moves);
    }
}

/// Takes one step. Whatever fails is repeated by the next step, possibly on another controller.
async fn step(controller: Addr<ControllerActor>, members: Recipient<ChangeMember>) {
    let mut without_vote = Vec::new();
    for node in advance(&controller, Vec::new()).await {
        match members.send(ChangeMember::RemoveVoter { node }).await {
            Ok(Ok(()) | Err(MemberError::NoVoter(_))) => without_vote.push(node),
            Ok(Err(error)) => log::debug!("cannot remove the vote of broker {node} yet: {error}"),
            // The quorum has stopped.
            Err(_) => return,
        }
    }
    if !without_vote.is_empty() {
        advance(&controller, without_vote).await;
    }
}

/// Returns the drained brokers, once the step is committed.
async fn advance(controller: &Addr<ControllerActor>, without_vote: Vec<BrokerId>) -> Vec<BrokerId> {
    let (reply_tx, outcome) = oneshot::channel();
    let request = Request::AdvanceOperations { without_vote };
    controller.do_send(RemoteControllerRequest { request, reply_tx });
    match outcome.await {
        Ok(Ok((_, Reply::AdvanceOperations(drained)))) => drained,
        _ => Vec::new(),
    }
}
