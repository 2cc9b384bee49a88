//! A broker's life among tasks of its own, from its start to its end.
//!
//! Called by `own_thread` and by the simulation, which both end the broker's tasks when this returns.
//! Invariant: the owner is told of the end only after that.

use tokio::sync::oneshot;

use super::running::keep;
use super::{Broker, BrokerHandle, Environment, StartError, World};
use crate::config::ServerConfig;

/// Starts a broker, gives its handle to `tell`, and carries out what is asked of it until it has
/// stopped. If nobody waits for the handle any more, the start ends. Gives what is to be called when its tasks have ended, too.
pub(crate) async fn live(
    world: World,
    config: ServerConfig,
    environment: Environment,
    mut tell: oneshot::Sender<Result<BrokerHandle, StartError>>,
) -> Box<dyn FnOnce()> {
    let begun = tokio::select! {
        biased;
        begun = Broker::begin(world, config, environment) => begun,
        // It may wait for other brokers, for ever.
        () = tell.closed() => return Box::new(|| {}),
    };
    match begun {
        // Whoever has gone meanwhile need not know.
        Err(error) => Box::new(|| drop(tell.send(Err(error)))),
        Ok(begun) => {
            // An owner that does not wait any more has dropped the handle: the broker stops.
            let _ = tell.send(Ok(begun.handle));
            let outcome = keep(begun.running, begun.orders, begun.fatal).await;
            Box::new(|| begun.tell_end.tell(outcome))
        }
    }
}
