//! Delays a requested unclean election, or its dry run, until the live replicas have reported their
//! logs.
//!
//! Invariant: the request is planned after [`REPORT_TIMEOUT`] at the latest.

use std::time::Duration;

use actix::prelude::*;

use super::{Caller, ControllerActor, ControllerUnavailable};
use milena_metadata::controller::{REPORT_TIMEOUT, Request};

/// How many requests may be delayed. Each check of one may scan all partitions.
const DELAYED_MAX: usize = 8;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl ControllerActor {
    pub(super) fn awaits_reports(&self, request: &Request) -> bool {
        let controller = self.pipeline.active();
        controller.is_some_and(|controller| controller.awaits_reports(request))
    }

    pub(super) fn plan_when_reported(
        &mut self,
        request: Request,
        caller: Caller,
        ctx: &mut Context<Self>,
    ) {
        if self.delayed_elections >= DELAYED_MAX {
            return caller.respond(Err(ControllerUnavailable::Busy));
        }
        self.delayed_elections += 1;
        check_later(request, caller, REPORT_TIMEOUT, ctx);
    }
}

fn check_later(
    request: Request,
    caller: Caller,
    remaining: Duration,
    ctx: &mut Context<ControllerActor>,
) {
    ctx.run_later(CHECK_INTERVAL, move |actor, ctx| {
        let remaining = remaining.saturating_sub(CHECK_INTERVAL);
        if !remaining.is_zero() && actor.awaits_reports(&request) {
            return check_later(request, caller, remaining, ctx);
        }
        actor.delayed_elections -= 1;
        actor.plan_in_slices(request, caller, ctx);
    });
}
