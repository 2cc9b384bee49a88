//! The actor that serves one accepted connection.
//!
//! The handshake and [`serve_in_slot`] run as a single future inside this actor, so a panic in a request
//! handler closes only this connection.

use actix::prelude::*;

use super::panic_watch::PanicWatch;
use milena_net::{
    ConnectionContext, ConnectionSlot, LocalBoxFuture, Service, Transport, serve_in_slot,
};

/// An accepted connection.
pub enum Opening {
    /// Ready for requests.
    Open(Transport),
    /// A handshake must complete first. It yields `None` if it fails.
    ShakingHands(LocalBoxFuture<'static, Option<Transport>>),
}

impl From<Transport> for Opening {
    fn from(transport: Transport) -> Opening {
        Opening::Open(transport)
    }
}

/// Runs one connection and stops when it closes.
pub struct ConnectionActor<S: Service> {
    parts: Option<(Opening, S, ConnectionContext)>,
    /// Counts against the connection limits until the connection has closed.
    slot: Option<ConnectionSlot>,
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
            _watch: watch,
        }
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
            let transport = match opening {
                Opening::Open(transport) => Some(transport),
                Opening::ShakingHands(opening) => opening.await,
            };
            if let Some(transport) = transport {
                serve_in_slot(transport, service, context, slot).await;
            }
        };
        ctx.spawn(served.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}
