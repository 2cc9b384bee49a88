//! The timer of an actor whose state machine reports its next deadline.
//!
//! A postponed deadline leaves the timer unchanged: it fires early, and the actor finds nothing due
//! and sets it again. Most events only postpone deadlines, so they never touch the runtime's timers.

use actix::prelude::*;

use super::clock::Clock;
use milena_wire::model::Moment;

/// The message of a [`DeadlineTimer`]. Its handler must first call [`DeadlineTimer::fired`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Timeout;

/// Sends [`Timeout`] to its actor. Like any future of the actor, a set timer keeps it alive.
#[derive(Default)]
pub(crate) struct DeadlineTimer {
    armed: Option<(Moment, SpawnHandle)>,
}

impl DeadlineTimer {
    /// Ensures that the timer fires no later than `deadline`, if there is one.
    pub(crate) fn fire_by<A>(
        &mut self,
        deadline: Option<Moment>,
        clock: Clock,
        ctx: &mut Context<A>,
    ) where
        A: Actor<Context = Context<A>> + Handler<Timeout>,
    {
        let Some(deadline) = deadline else {
            return;
        };
        if let Some((armed, timer)) = self.armed {
            if armed <= deadline {
                return;
            }
            ctx.cancel_future(timer);
        }
        self.armed = Some((deadline, ctx.notify_later(Timeout, clock.until(deadline))));
    }

    /// Notes that the timer is no longer set.
    pub(crate) fn fired(&mut self) {
        self.armed = None;
    }
}
