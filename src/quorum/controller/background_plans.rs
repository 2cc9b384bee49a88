//! Plans the moves of a large rebalance on a thread of its own.
//!
//! That can take seconds, in which this thread must keep sending the quorum's heartbeats. The
//! request is handled afterwards, with the result. Invariant: every caller gets a response.

use actix::prelude::*;

use super::{Caller, ControllerActor, ControllerUnavailable};
use milena_metadata::controller::Request;

/// How many plans may be in progress. They continue after their callers have disconnected.
const PLANS_MAX: usize = 2;

impl ControllerActor {
    /// Handles a request that may need the moves of a rebalance.
    pub(super) fn plan_operation(
        &mut self,
        request: Request,
        caller: Caller,
        ctx: &mut Context<Self>,
    ) {
        let planning = self.pipeline.take_move_planning(&request);
        let (Some(planning), Some(operations)) = (planning, &mut self.operations) else {
            return self.plan(request, caller, ctx);
        };
        if operations.plans >= PLANS_MAX {
            return caller.respond(Err(ControllerUnavailable::Busy));
        }
        operations.plans += 1;
        let thread = operations.threads.start_low_priority("milena-planner", 1);
        let moves = async move { thread.ok()?.run(|| planning.run()).await.ok() };
        ctx.spawn(moves.into_actor(self).map(|moves, actor, ctx| {
            if let Some(operations) = &mut actor.operations {
                operations.plans -= 1;
            }
            let Some(moves) = moves else {
                log::error!("the thread that plans a rebalance has failed");
                return caller.respond(Err(ControllerUnavailable::Busy));
            };
            let random = &mut actor.random;
            let steps = actor
                .pipeline
                .handle_with_moves(request, moves, caller, random);
            actor.execute(steps, ctx);
        }));
    }
}
