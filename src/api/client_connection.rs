//! Starts the actor of a connection on a broker's listener.
//!
//! The server's acceptors call it. Generic code is compiled in the crate that instantiates it, and
//! this code runs for each request. It is therefore here and not in the server, which is optimized
//! for size.

use actix::Actor as _;

use crate::dispatch::Dispatcher;
use crate::sasl::Authenticated;
use milena_actors::runtime::connection::{ConnectionActor, HandOver, Opening};
use milena_actors::runtime::panic_watch::PanicWatch;
use milena_net::{ConnectionContext, ConnectionSlot};

/// Serves a connection on the current arbiter, until it closes or is passed to `hand_over`.
#[inline(never)]
pub fn start(
    opening: Opening,
    service: Authenticated<Dispatcher>,
    context: ConnectionContext,
    slot: Option<ConnectionSlot>,
    watch: PanicWatch,
    hand_over: HandOver<Authenticated<Dispatcher>>,
) {
    ConnectionActor::new(opening, service, context, slot, watch)
        .movable(hand_over)
        .start();
}
