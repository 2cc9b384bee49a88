//! The background thread that runs a client's actors, timers and connections.
//!
//! It is started by a `Client` and shared with everything that the client creates. It stops, with
//! all its actors, when the last owner is dropped.

use actix_rt::{ArbiterHandle, System};

use super::ClientError;

/// Owns the client thread and stops it on drop.
pub(crate) struct ClientThread {
    arbiter: ArbiterHandle,
    system: System,
}

impl ClientThread {
    pub(super) fn start() -> Result<ClientThread, ClientError> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let started = std::thread::Builder::new()
            .name("milena-client".to_owned())
            .spawn(move || {
                let runner = System::new();
                let system = System::current();
                let arbiter = system.arbiter().clone();
                // `start` is waiting on the receiver, so this cannot fail.
                let _ = sender.send(ClientThread { arbiter, system });
                // Runs until the system is stopped. There is no caller to report the result to.
                let _ = runner.run();
            });
        let failed =
            |why: String| ClientError::Invalid(format!("cannot start the client thread: {why}"));
        started.map_err(|error| failed(error.to_string()))?;
        receiver.recv().map_err(|error| failed(error.to_string()))
    }

    /// Returns the arbiter on which actors are started.
    pub(crate) fn arbiter(&self) -> &ArbiterHandle {
        &self.arbiter
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        self.system.stop();
    }
}
