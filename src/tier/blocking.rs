//! A handle to the thread pool that runs the tier's file I/O and checksums.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::TierError;

/// A job that may block.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs on a pool that the broker provides.
#[derive(Clone)]
pub struct Blocking(Arc<dyn Fn(Job) -> BoxFuture<'static, ()> + Send + Sync>);

impl Blocking {
    /// Wraps a function that submits a job to a pool. A pool that has stopped drops the job.
    pub fn new(submit: impl Fn(Job) -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Blocking {
        Blocking(Arc::new(submit))
    }

    /// Returns a handle that runs each job on the calling thread, for tests and tools.
    pub fn inline() -> Blocking {
        Blocking::new(|job| Box::pin(async move { job() }))
    }

    /// Runs a job and returns its result.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, TierError> {
        let (result_tx, result_rx) = oneshot::channel();
        let submitted = (self.0)(Box::new(move || {
            // The caller may have been cancelled.
            let _ = result_tx.send(job());
        }));
        submitted.await;
        result_rx.await.map_err(|_| TierError::Stopped)
    }
}

impl fmt::Debug for Blocking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Blocking")
    }
}
