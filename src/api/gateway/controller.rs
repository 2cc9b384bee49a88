//! The handlers' interface to the controller.

use std::time::Duration;

use actix::prelude::*;

use milena_actors::control_plane::{ControllerRequest as Ask, ControllerUnavailable};
use milena_metadata::controller::{Reply, Request};
use milena_net::LocalBoxFuture;

/// Submits metadata changes to the controller.
pub trait ControllerClient {
    /// Sends a request and waits until the change is committed and published in this broker's
    /// image. After `timeout`, the outcome is unknown.
    fn send(
        &self,
        request: Request,
        timeout: Duration,
    ) -> LocalBoxFuture<'_, Result<Reply, ControllerUnavailable>>;
}

/// The mailbox of the controller, or of the actor that forwards to it.
pub struct Controller(pub Recipient<Ask>);

impl ControllerClient for Controller {
    fn send(
        &self,
        request: Request,
        timeout: Duration,
    ) -> LocalBoxFuture<'_, Result<Reply, ControllerUnavailable>> {
        Box::pin(async move {
            if timeout.is_zero() {
                // Kafka's controller also drops a request whose deadline has already passed.
                return Err(ControllerUnavailable::Undecided);
            }
            match tokio::time::timeout(timeout, self.0.send(Ask(request))).await {
                Ok(Ok(reply)) => reply,
                Ok(Err(_)) | Err(_) => Err(ControllerUnavailable::Undecided),
            }
        })
    }
}
