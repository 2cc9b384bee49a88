//! The background thread that runs a client's actors, timers and connections.
//!
//! It is started by a `Client` and shared with everything that the client creates. It stops, with
//! all its actors, when the last owner is dropped.

use actix::{Actor, Addr, Context};
use actix_rt::System;

use super::ClientError;

/// Owns the client thread and stops it on drop.
pub(crate) struct ClientThread(Option<System>);

impl ClientThread {
    /// Stands for the thread that creates the actors, which must run a `LocalSet`.
    pub(crate) const CURRENT: ClientThread = ClientThread(None);

    pub(super) fn start() -> Result<ClientThread, ClientError> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let started = std::thread::Builder::new()
            .name("milena-client".to_owned())
            .spawn(move || {
                let runner = System::new();
                // `start` is waiting on the receiver, so this cannot fail.
                let _ = sender.send(ClientThread(Some(System::current())));
                // Runs until the system is stopped. There is no caller to report the result to.
                let _ = runner.run();
            });
        let failed =
            |why: String| ClientError::Invalid(format!("cannot start the client thread: {why}"));
        started.map_err(|error| failed(error.to_string()))?;
        receiver.recv().map_err(|error| failed(error.to_string()))
    }

    /// Starts an actor on the thread.
    pub(crate) fn start_actor<A: Actor<Context = Context<A>>>(
        &self,
        begin: impl FnOnce(&mut Context<A>) -> A + Send + 'static,
    ) -> Addr<A> {
        match &self.0 {
            Some(system) => A::start_in_arbiter(system.arbiter(), begin),
            None => A::create(begin),
        }
    }

    /// Calls a function on the thread.
    pub(crate) fn run(&self, function: impl FnOnce() + Send + 'static) {
        match &self.0 {
            Some(system) => drop(system.arbiter().spawn_fn(function)),
            None => function(),
        }
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        self.0.iter().for_each(System::stop);
    }
}
