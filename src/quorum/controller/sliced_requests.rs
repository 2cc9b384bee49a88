//! Runs the slices of a large request one after the other.
//!
//! Each slice is planned only after the previous one is committed, so heartbeats and other requests
//! are served in between. Invariant: once a slice is committed, a failure is reported as undecided.

use actix::prelude::*;
use tokio::sync::oneshot;

use super::{
    Caller, ControllerActor, ControllerUnavailable, IndexedOutcome, RemoteControllerRequest,
};
use milena_metadata::controller::{Reply, Request, Step};

/// How many large requests may be in progress. They continue after their callers have disconnected.
const SLICED_REQUESTS_MAX: usize = 16;

impl ControllerActor {
    /// Plans a request at once if it is small, and otherwise slice by slice.
    pub(super) fn plan_in_slices(
        &mut self,
        request: Request,
        caller: Caller,
        ctx: &mut Context<Self>,
    ) {
        let slices = match <[Request; 1]>::try_from(request.into_slices()) {
            Ok([request]) => return self.plan(request, caller, ctx),
            Err(slices) => slices,
        };
        if self.sliced_requests >= SLICED_REQUESTS_MAX {
            return caller.respond(Err(ControllerUnavailable::Busy));
        }
        self.sliced_requests += 1;
        let outcome = run(ctx.address(), slices).into_actor(self);
        ctx.spawn(outcome.map(|outcome, actor, ctx| {
            actor.sliced_requests -= 1;
            match outcome {
                Ok((version, reply)) => {
                    actor.execute([Step::Answer(Some(version), vec![(caller, reply)])], ctx);
                }
                Err(unavailable) => caller.respond(Err(unavailable)),
            }
        }));
    }
}

async fn run(controller: Addr<ControllerActor>, slices: Vec<Request>) -> IndexedOutcome {
    let undecided = ControllerUnavailable::Undecided;
    let mut merged: Option<(u64, Reply)> = None;
    for request in slices {
        // Let other tasks run: a slice that writes nothing may complete without any I/O.
        tokio::task::yield_now().await;
        let (reply_tx, outcome) = oneshot::channel();
        controller.do_send(RemoteControllerRequest { request, reply_tx });
        let outcome = outcome.await.unwrap_or(Err(undecided));
        match &mut merged {
            None => merged = Some(outcome?),
            Some((version, reply)) => {
                let (next_version, next) = outcome.map_err(|_| undecided)?;
                *version = next_version.max(*version);
                reply.merge(next);
            }
        }
    }
    merged.ok_or(undecided)
}
