//! The actor that serves one accepted connection.
//!
//! The handshake and [`Suspended::serve`] run as a single future inside this actor, so a panic in a request
//! handler closes only this connection.

use actix::prelude::*;

use super::panic_watch::PanicWatch;
use milena_net::{
    ConnectionContext, ConnectionSlot, LocalBoxFuture, Served, Service, Suspended, Transport,
};

/// An accepted connection.
pub enum Opening {
    /// Ready for requests.
    Open(Transport),
    /// A handshake must complete first. It yields `None` if it fails.
    ShakingHands(LocalBoxFuture<'static, Option<Transport>>),
    /// It comes from another thread, with its slot.
    Moved(Box<Suspended>),
}

impl From<Transport> for Opening {
    fn from(transport: Transport) -> Opening {
        Opening::Open(transport)
    }
}

/// Sends a connection and the state of its service to another thread.
pub type HandOver<S> = Box<dyn FnOnce(Box<Suspended>, S)>;

/// Runs one connection and stops when it closes or moves.
pub struct ConnectionActor<S: Service> {
    parts: Option<(Opening, S, ConnectionContext)>,
    /// Counts against the connection limits until the connection has closed.
    slot: Option<ConnectionSlot>,
    hand_over: Option<HandOver<S>>,
    _watch: PanicWatch,
}

impl<S: Service + Unpin> ConnectionActor<S> {
    /// Creates the actor for a connection whose requests `service` handles.
    pub fn new(
        opening: impl Into<Opening>,
        service: S,
        context: ConnectionContext,
        slot: Option<ConnectionSlot>,
        watch: PanicWatch,
    ) -> ConnectionActor<S> {
        ConnectionActor {
            parts: Some((opening.into(), service, context)),
            slot,
            hand_over: None,
            _watch: watch,
        }
    }

    /// Sets the function that takes the connection when its service wants to move.
    #[must_use]
    pub fn movable(mut self, hand_over: HandOver<S>) -> Self {
        self.hand_over = Some(hand_over);
        self
    }
}

impl<S: Service + Unpin> Actor for ConnectionActor<S> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some((opening, service, context)) = self.parts.take() else {
            return ctx.stop();
        };
        let mut slot = self.slot.take();
        if let Some(slot) = &mut slot {
            let dismissal = slot.dismissal().into_actor(self);
            ctx.spawn(dismissal.map(|(), _, ctx| ctx.stop()));
        }
        let served = async move {
            let connection = match opening {
                Opening::Open(transport) => Suspended::new(transport, &context, slot),
                Opening::ShakingHands(opening) => Suspended::new(opening.await?, &context, slot),
                Opening::Moved(connection) => *connection,
            };
            Some(connection.serve(service, context).await)
        };
        ctx.spawn(served.into_actor(self).map(|served, actor, ctx| {
            if let Some(Served::Suspended(connection, service)) = served
                && let Some(hand_over) = actor.hand_over.take()
            {
                hand_over(connection, service);
            }
            ctx.stop();
        }));
    }
}
