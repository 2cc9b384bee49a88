//! Selects the thread on which an actor runs.
//!
//! The broker starts the arbiters and passes placements to its components. Tests use `Here` for
//! everything, so that all actors share one thread with paused time.

use actix::prelude::*;
use actix_rt::ArbiterHandle;

/// The thread for an actor.
#[derive(Debug, Clone)]
pub enum Placement {
    /// The thread that starts the actor.
    Here,
    /// The thread of this arbiter.
    On(ArbiterHandle),
}

impl Placement {
    /// Starts an actor on this thread. It is also constructed there, so it need not be `Send`.
    pub fn start<A>(&self, make: impl FnOnce(&mut Context<A>) -> A + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>>,
    {
        match self {
            Placement::Here => A::create(make),
            Placement::On(arbiter) => A::start_in_arbiter(arbiter, make),
        }
    }

    /// Runs a function on this thread.
    pub fn run(&self, function: impl FnOnce() + Send + 'static) {
        match self {
            Placement::Here => function(),
            // A stopped arbiter drops the function. That happens only during shutdown.
            Placement::On(arbiter) => {
                arbiter.spawn_fn(function);
            }
        }
    }
}
