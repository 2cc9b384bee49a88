//! Threads for the services that must not delay the broker's actors.

use tokio::sync::oneshot;
use tokio::task::LocalSet;

use milena_actors::runtime::disk_threads::DiskThreads;
use milena_net::LocalBoxFuture;
use milena_tier::Blocking;

/// A thread with a single-threaded runtime.
pub(crate) struct LocalThread {
    thread: std::thread::JoinHandle<()>,
    ended: oneshot::Receiver<()>,
}

impl LocalThread {
    /// Starts the thread `milena-<name>`, which ends with the future that `run` returns. A failure
    /// is logged. In the simulation, the future becomes a task of the current thread instead.
    pub(crate) fn spawn(
        name: &'static str,
        is_simulated: bool,
        run: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>,
    ) -> Option<LocalThread> {
        if is_simulated {
            milena_net::spawn(run());
            return None;
        }
        let (alive, ended) = oneshot::channel();
        let failed = move |error| log::warn!("cannot start the thread milena-{name}: {error}");
        let run = move || {
            let _alive: oneshot::Sender<()> = alive;
            match tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
            {
                Ok(runtime) => {
                    let tasks = LocalSet::new();
                    tasks.block_on(&runtime, run());
                    // The tasks may use the runtime while they are dropped.
                    let _context = runtime.enter();
                    drop(tasks);
                }
                Err(error) => failed(error),
            }
        };
        let thread = std::thread::Builder::new()
            .name(format!("milena-{name}"))
            .spawn(run);
        Some(LocalThread {
            thread: thread.map_err(failed).ok()?,
            ended,
        })
    }

    pub(crate) async fn join(self) {
        let _ = self.ended.await;
        // A thread that panicked has ended too.
        let _ = self.thread.join();
    }
}

pub(crate) fn blocking(threads: DiskThreads) -> Blocking {
    Blocking::new(move |job| {
        let threads = threads.clone();
        Box::pin(async move {
            // A job that did not run is reported through its own channel.
            let _ = threads.run(job).await;
        })
    })
}
