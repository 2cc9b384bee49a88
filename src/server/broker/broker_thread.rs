//! Runs a broker on a dedicated thread with its own actix `System`.
//!
//! Used by `Broker::spawn` and `EmbeddedCluster`. Invariant: the thread ends with the broker, and
//! the owner is notified only after the `System` has ended.

use std::sync::Mutex;
use std::thread;

use tokio::sync::oneshot;

use super::lifecycle::run_broker;
use super::{BrokerHandle, Environment, StartError, World};
use milena_config::ServerConfig;

/// A broker that is starting on its thread.
pub(super) struct BrokerThread {
    /// `None` once the thread is joined or handed to the broker's handle.
    thread: Option<thread::JoinHandle<()>>,
    handle_rx: oneshot::Receiver<Result<BrokerHandle, StartError>>,
    /// Closes when the thread exits.
    ended: oneshot::Receiver<()>,
}

impl BrokerThread {
    /// Spawns the thread and starts the broker on it.
    pub(super) fn begin(
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerThread, StartError> {
        BrokerThread::begin_in(World::system(), config, environment)
    }

    /// Like [`Self::begin`], with the given [`World`].
    pub(super) fn begin_in(
        world: World,
        config: ServerConfig,
        environment: Environment,
    ) -> Result<BrokerThread, StartError> {
        let (handle_tx, handle_rx) = oneshot::channel();
        let (alive, ended) = oneshot::channel();
        let thread = thread::Builder::new()
            .name("milena".to_owned())
            .spawn(move || {
                let _alive: oneshot::Sender<()> = alive;
                run(world, config, environment, handle_tx);
            })
            .map_err(StartError::Threads)?;
        Ok(BrokerThread {
            thread: Some(thread),
            handle_rx,
            ended,
        })
    }

    /// Waits until the broker serves requests. Dropping `self` before that cancels the start.
    pub(super) async fn finish(&mut self) -> Result<BrokerHandle, StartError> {
        match (&mut self.handle_rx).await {
            Ok(Ok(handle)) => Ok(BrokerHandle {
                thread: Mutex::new(self.thread.take()),
                ..handle
            }),
            Ok(Err(error)) => {
                self.end().await;
                Err(error)
            }
            Err(_) => Err(StartError::Threads(std::io::Error::other(
                "the broker's thread panicked",
            ))),
        }
    }

    /// Cancels the start, and returns once the broker's resources are released.
    pub(super) async fn end(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.handle_rx.close();
            // Dropping a handle that arrived meanwhile stops the broker.
            drop(self.handle_rx.try_recv());
            let _ = (&mut self.ended).await;
            let _ = thread.join();
        }
    }
}

fn run(
    world: World,
    config: ServerConfig,
    environment: Environment,
    handle_tx: oneshot::Sender<Result<BrokerHandle, StartError>>,
) {
    let system = actix_rt::System::new();
    let notify_owner = system.block_on(run_broker(world, config, environment, handle_tx));
    drop(system);
    notify_owner();
}

/// Starts a broker on its own thread, with these records as the initial metadata of its cluster.
#[doc(hidden)]
pub async fn spawn_with_metadata(
    config: ServerConfig,
    environment: Environment,
    records: Vec<milena_metadata::MetadataRecord>,
) -> Result<BrokerHandle, StartError> {
    let world = World {
        first_records: records.into(),
        ..World::system()
    };
    BrokerThread::begin_in(world, config, environment)?
        .finish()
        .await
}
