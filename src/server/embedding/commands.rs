//! The commands that a `BrokerHandle` sends to the task that runs its broker.

use std::net::SocketAddr;

use tokio::sync::oneshot;

use super::errors::AddListenerError;
use milena_metadata::controller::{ControllerUnavailable, Reply, Request};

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
    /// Reply once this version of the metadata is published, or after a timeout.
    AwaitMetadata {
        version: u64,
        reply_tx: oneshot::Sender<()>,
    },
    /// Notify the components that the configuration file was reloaded.
    NotifyReloaded,
    /// Shut down cleanly.
    Stop,
    /// Stop abruptly, as in a crash.
    Kill,
}
