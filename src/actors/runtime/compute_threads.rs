//! The thread pool for computations that would delay every connection and partition of an arbiter.
//!
//! Invariant: batches leave one thread free, so a handshake never waits for a batch. A connection has
//! at most one job, queued or running.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use super::disk_threads::{DiskThreads, JobFailure, ThreadSource};
use milena_storage::disk::Disk;

/// A broker's compute threads. Clones share them. The default runs each job on its caller's thread.
#[derive(Debug, Clone)]
pub struct ComputeThreads {
    batches: DiskThreads,
    handshakes: DiskThreads,
}

impl Default for ComputeThreads {
    fn default() -> ComputeThreads {
        ComputeThreads::over(&DiskThreads::inline(), 1)
    }
}

impl ComputeThreads {
    /// Starts `jobs` threads, and one more. A broker in memory gets none.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start(
        source: &ThreadSource,
        disk: &dyn Disk,
        jobs: usize,
    ) -> std::io::Result<ComputeThreads> {
        let pool = source.start(disk, "compute", jobs + 1)?;
        Ok(ComputeThreads::over(&pool, jobs))
    }

    /// Uses `pool` for up to `jobs` jobs of each kind at a time.
    pub fn over(pool: &DiskThreads, jobs: usize) -> ComputeThreads {
        ComputeThreads {
            batches: pool.limited_to(jobs),
            handshakes: pool.limited_to(jobs),
        }
    }

    /// Returns the pool that decompresses and recompresses batches.
    pub fn for_batches(&self) -> &DiskThreads {
        &self.batches
    }

    /// Completes a handshake. Each poll is a job, so it occupies no thread while it waits for its peer.
    pub async fn shake_hands<F>(&self, mut handshake: F) -> Result<F::Output, JobFailure>
    where
        F: Future<Output: Send> + Send + Unpin + 'static,
    {
        let woken = Arc::new(Woken::default());
        loop {
            let waker = Waker::from(Arc::clone(&woken));
            let poll = move || {
                let poll = Pin::new(&mut handshake).poll(&mut Context::from_waker(&waker));
                (poll, handshake)
            };
            handshake = match self.handshakes.run(poll).await? {
                (Poll::Ready(output), _) => return Ok(output),
                (Poll::Pending, handshake) => handshake,
            };
            woken.0.notified().await;
        }
    }

    /// Runs the queued jobs, then stops and joins the threads.
    pub async fn end(&self) {
        self.batches.end().await;
    }
}

/// Keeps a wake-up that arrives before the poll has returned.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn a_handshake_runs_on_the_pool_while_batches_are_queued() {
        let threads = ComputeThreads::over(&DiskThreads::start("compute", 2).unwrap(), 1);
        let (first, first_blocked) = mpsc::channel::<()>();
        let (second, second_blocked) = mpsc::channel::<()>();
        let handshake = async {
            let polls = Box::pin(async {
                let before = thread::current().id();
                tokio::task::yield_now().await;
                [before, thread::current().id()]
            });
            let polled_on = threads.shake_hands(polls).await;
            drop((first, second));
            polled_on.unwrap()
        };
        let (_, _, polled_on) = tokio::join!(
            threads.for_batches().run(move || first_blocked.recv()),
            threads.for_batches().run(move || second_blocked.recv()),
            handshake
        );
        assert!(!polled_on.contains(&thread::current().id()));
    }
}
