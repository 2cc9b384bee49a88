//! Runs one broker from its start to its stop.
//!
//! Called by `broker_thread` and by the simulation, which both drop the broker's tasks when this
//! returns. Invariant: the owner is notified of the stop only after that.

use tokio::sync::oneshot;

use super::running::run_until_stopped;
use super::{Broker, BrokerHandle, Environment, StartError, World};
use milena_config::ServerConfig;

/// Starts a broker, sends its handle to `handle_tx`, and serves the handle's commands until the
/// broker stops. The start is cancelled if the receiver is dropped. Returns a callback, which the
/// caller must invoke after it has dropped the broker's tasks.
pub(crate) async fn run_broker(
    world: World,
    config: ServerConfig,
    environment: Environment,
    mut handle_tx: oneshot::Sender<Result<BrokerHandle, StartError>>,
) -> Box<dyn FnOnce()> {
    let started = tokio::select! {
        biased;
        started = Broker::begin(world, config, environment) => started,
        // The start can wait indefinitely for other brokers.
        () = handle_tx.closed() => return Box::new(|| {}),
    };
    match started {
        // The receiver may be gone by then.
        Err(error) => Box::new(|| drop(handle_tx.send(Err(error)))),
        Ok(started) => {
            // If the receiver is gone, the handle is dropped, which stops the broker.
            let _ = handle_tx.send(Ok(started.handle));
            let outcome = run_until_stopped(started.running, started.commands, started.fatal).await;
            Box::new(|| started.stop_result_tx.send(outcome))
        }
    }
}
