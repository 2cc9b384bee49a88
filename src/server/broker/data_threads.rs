//! The arbiters that run a broker's connections, partitions and coordinators.

use std::sync::{Arc, OnceLock};

use actix_rt::Arbiter;
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::oneshot;

use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::placement::Placement;
use milena_api::affinity::{BusyTime, ThreadLoads};
use milena_wire::model::Moment;

/// The threads that run connections, partitions and logs. Dropping this stops them.
pub(super) struct DataThreads {
    arbiters: Vec<(Arbiter, oneshot::Receiver<()>)>,
    /// The number of placements on the current thread, used instead of threads in the simulation.
    here: usize,
    /// The threads to which the arbiters pass slow computations.
    pub(super) compute: ComputeThreads,
}

impl DataThreads {
    /// Starts `count` threads, at least one.
    pub(super) fn start(count: usize) -> DataThreads {
        let start = || {
            let arbiter = Arbiter::new();
            let (alive, ended) = oneshot::channel();
            arbiter.spawn(async move {
                let _alive: oneshot::Sender<()> = alive;
                std::future::pending().await
            });
            (arbiter, ended)
        };
        DataThreads {
            arbiters: (0..count.max(1)).map(|_| start()).collect(),
            here: 0,
            compute: ComputeThreads::default(),
        }
    }

    /// Creates `count` placements on the current thread, and no threads.
    pub(super) fn none(count: usize) -> DataThreads {
        DataThreads {
            arbiters: Vec::new(),
            here: count.max(1),
            compute: ComputeThreads::default(),
        }
    }

    /// Whether the actors run on dedicated threads, as opposed to the current one.
    pub(super) fn are_threads(&self) -> bool {
        self.here == 0
    }

    pub(super) fn count(&self) -> usize {
        self.arbiters.len() + self.here
    }

    /// Returns one placement per thread.
    pub(super) fn list(&self) -> Vec<Placement> {
        self.arbiters
            .iter()
            .map(|(arbiter, _)| Placement::On(arbiter.handle()))
            .chain(std::iter::repeat_n(Placement::Here, self.here))
            .collect()
    }

    /// Returns the runtime statistics of each thread, which it fills in shortly.
    pub(super) fn runtime_metrics(&self) -> Vec<Arc<OnceLock<RuntimeMetrics>>> {
        self.arbiters
            .iter()
            .map(|(arbiter, _)| {
                let metrics = Arc::<OnceLock<_>>::default();
                let shared = Arc::clone(&metrics);
                arbiter.spawn_fn(move || {
                    shared.get_or_init(|| Handle::current().metrics());
                });
                metrics
            })
            .collect()
    }

    /// Returns the loads of the threads. Those of a simulation are never busy.
    pub(super) fn loads(&self, now: Moment) -> ThreadLoads {
        let mut metrics = self.runtime_metrics();
        metrics.extend(vec![Arc::default(); self.here]);
        let busy_times = metrics.into_iter().map(|metrics| -> BusyTime {
            Box::new(move || {
                let busy = metrics.get().map(|it| it.worker_total_busy_duration(0));
                busy.unwrap_or_default()
            })
        });
        ThreadLoads::new(busy_times.collect(), now)
    }

    /// Stops the threads with their actors, and joins them.
    pub(super) async fn end(&mut self) {
        for (arbiter, _) in &self.arbiters {
            arbiter.stop();
        }
        for (arbiter, ended) in self.arbiters.drain(..) {
            // The sender is dropped with the arbiter's tasks, so the join below is brief.
            let _ = ended.await;
            // A thread that panicked has ended too.
            let _ = arbiter.join();
        }
        self.compute.end().await;
    }
}

impl Drop for DataThreads {
    fn drop(&mut self) {
        for (arbiter, _) in &self.arbiters {
            arbiter.stop();
        }
    }
}
