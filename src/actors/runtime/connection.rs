//! The actor of one connection: `net::connection::serve` with an address.
//!
//! Everything a connection does, from its handshake on, is one future, which this actor hosts, so that a
//! panic in a handler ends this connection and nothing else.

use actix::prelude::*;

use super::panic_watch::PanicWatch;
use milena_net::{ConnectionContext, ConnectionSlot, LocalBoxFuture, Service, Transport, serve};

/// A connection that was accepted.
pub enum Opening {
    /// Requests may come.
    Open(Transport),
    /// There is a handshake first, after which there may be no connection.
    ShakingHands(LocalBoxFuture<'static, Option<Transport>>),
}

impl From<Transport> for Opening {
    fn from(transport: Transport) -> Opening {
        Opening::Open(transport)
    }
}

/// See the module.
pub struct ConnectionActor<S: Service> {
    parts: Option<(Opening, S, ConnectionContext)>,
    /// Counts the connection as open until the actor is gone.
    _slot: Option<ConnectionSlot>,
    _watch: PanicWatch,
}

impl<S: Service + Unpin> ConnectionActor<S> {
    /// A connection, answered by `service`.
    pub fn new(
        opening: impl Into<Opening>,
        service: S,
        context: ConnectionContext,
        slot: Option<ConnectionSlot>,
        watch: PanicWatch,
    ) -> ConnectionActor<S> {
        ConnectionActor {
            parts: Some((opening.into(), service, context)),
            _slot: slot,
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
        let served = async move {
            let transport = match opening {
                Opening::Open(transport) => Some(transport),
                Opening::ShakingHands(opening) => opening.await,
            };
            if let Some(transport) = transport {
                serve(transport, service, context).await;
            }
        };
        ctx.spawn(served.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}
