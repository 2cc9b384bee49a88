//! How handlers ask the controller for a change.

use std::time::Duration;

use actix::prelude::*;

use milena_actors::quorum::controller::{AskController as Ask, ControllerUnavailable};
use milena_metadata::controller::{Reply, Request};
use milena_net::LocalBoxFuture;

/// Asks the controller to change something.
pub trait AskController {
    /// Sends a request and waits for its reply: until the change is committed and published in
    /// this broker's image, at most `timeout`. Without one it is undecided.
    fn ask(
        &self,
        request: Request,
        timeout: Duration,
    ) -> LocalBoxFuture<'_, Result<Reply, ControllerUnavailable>>;
}

/// The controller, or who knows the way to it, asked through a mailbox.
pub struct Controller(pub Recipient<Ask>);

impl AskController for Controller {
    fn ask(
        &self,
        request: Request,
        timeout: Duration,
    ) -> LocalBoxFuture<'_, Result<Reply, ControllerUnavailable>> {
        Box::pin(async move {
            if timeout.is_zero() {
                // Kafka's controller drops what is overdue when it would begin it.
                return Err(ControllerUnavailable::Undecided);
            }
            match tokio::time::timeout(timeout, self.0.send(Ask(request))).await {
                Ok(Ok(reply)) => reply,
                Ok(Err(_)) | Err(_) => Err(ControllerUnavailable::Undecided),
            }
        })
    }
}
