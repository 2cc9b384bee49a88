//! The commands that a `BrokerHandle` sends to the task that runs its broker.

use std::net::SocketAddr;

use tokio::sync::oneshot;

use super::errors::AddListenerError;
use milena_metadata::controller::{ControllerUnavailable, Reply, Request};
use milena_wire::model::BrokerId;

/// A command from the handle to the running broker.
pub(crate) enum Command {
    /// Send a request to the controller.
    Controller {
        request: Request,
        reply_tx: oneshot::Sender<Result<Reply, ControllerUnavailable>>,
    },
    /// Open and advertise another listener.
    AddListener {
        address: String,
        reply_tx: oneshot::Sender<Result<SocketAddr, AddListenerError>>,
    },
    /// Reply once the metadata has at least this version and lists these brokers as unfenced, or
    /// after a timeout.
    AwaitBrokers {
        version: u64,
        brokers: Vec<BrokerId>,
        reply_tx: oneshot::Sender<()>,
    },
    /// Notify the components that the configuration file was reloaded.
    NotifyReloaded,
    /// Shut down cleanly.
    Stop,
    /// Stop abruptly, as in a crash.
    Kill,
}
