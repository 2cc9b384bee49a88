//! Runs the I/O of the metadata log, on a disk thread or inline.
//!
//! With a disk thread, the arbiter never blocks on a flush. Tests with paused time run the jobs
//! inline, because waiting for another thread would advance the clock. Invariant: jobs run one at a
//! time, in the order of the calls to [`QuorumDisk::begin`], whether or not their results are
//! awaited.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::stored_records::UnreadableRecord;
use milena_actors::runtime::disk_threads::{DiskThreads, JobFailure};
use milena_storage::StorageError;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::codec::CodecError;

/// A failure of the quorum's storage. openraft stops at the first one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct DiskFailure(pub(super) String);

impl From<StorageError> for DiskFailure {
    fn from(error: StorageError) -> DiskFailure {
        DiskFailure(error.to_string())
    }
}

impl From<CodecError> for DiskFailure {
    fn from(error: CodecError) -> DiskFailure {
        DiskFailure(format!("invalid entry in the metadata log: {error}"))
    }
}

impl From<UnreadableRecord> for DiskFailure {
    fn from(error: UnreadableRecord) -> DiskFailure {
        DiskFailure(error.to_string())
    }
}

/// The metadata log and its disk thread. The thread, if any, is the only one in its pool.
#[derive(Debug, Clone)]
pub(super) struct QuorumDisk {
    log: Arc<Mutex<QuorumLog>>,
    thread: Option<DiskThreads>,
    first_failure: Rc<RefCell<Option<DiskFailure>>>,
    pending: PendingJobs,
}

/// The times at which the unfinished jobs were queued, the oldest first.
#[derive(Debug, Clone, Default)]
struct PendingJobs(Arc<Mutex<VecDeque<Instant>>>);

impl PendingJobs {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QuorumDisk {
    pub(super) fn new(log: QuorumLog, thread: Option<DiskThreads>) -> QuorumDisk {
        QuorumDisk {
            log: Arc::new(Mutex::new(log)),
            thread,
            first_failure: Rc::default(),
            pending: PendingJobs::default(),
        }
    }

    /// Runs a job on the log. The log can still be read after a failure.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut QuorumLog) -> Result<T, DiskFailure> + Send + 'static,
    ) -> Result<T, DiskFailure> {
        self.begin(job).await
    }

    /// Like [`Self::run`], but queues the job before returning, so that jobs run in call order.
    pub(super) fn begin<T, J>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<T, DiskFailure>> + use<T, J>
    where
        T: Send + 'static,
        J: FnOnce(&mut QuorumLog) -> Result<T, DiskFailure> + Send + 'static,
    {
        let log = Arc::clone(&self.log);
        let locked = move || match log.lock() {
            Ok(mut log) => job(&mut log),
            Err(PoisonError { .. }) => Err(DiskFailure(
                "the thread that wrote the metadata log panicked".to_owned(),
            )),
        };
        let (done, result) = oneshot::channel();
        let pending = self.pending.clone();
        pending.lock().push_back(Instant::now());
        let job = move || {
            let result = locked();
            pending.lock().pop_front();
            // The receiver is gone if the engine has stopped.
            let _ = done.send(result);
        };
        match &self.thread {
            None => job(),
            // Never rejects a job: openraft has only a few in flight, and stops if one fails.
            Some(thread) => thread.begin(job),
        }
        let first_failure = Rc::clone(&self.first_failure);
        let log = Arc::downgrade(&self.log);
        async move {
            let result = result.await.unwrap_or_else(|_| {
                let reason = if log.upgrade().is_some_and(|log| log.is_poisoned()) {
                    JobFailure::Panicked
                } else {
                    JobFailure::Stopped
                };
                Err(DiskFailure(reason.to_string()))
            });
            if let Err(failure) = &result {
                let mut first = first_failure.borrow_mut();
                first.get_or_insert_with(|| failure.clone());
            }
            result
        }
    }

    /// Returns how long the oldest unfinished job has been waiting or running.
    pub(super) fn delay(&self) -> Option<Duration> {
        self.pending.lock().front().map(Instant::elapsed)
    }

    /// Returns the first failure of any job.
    pub(super) fn first_failure(&self) -> Option<DiskFailure> {
        self.first_failure.borrow().clone()
    }
}

/// openraft's storage traits return `io::Error`.
impl From<DiskFailure> for io::Error {
    fn from(failure: DiskFailure) -> io::Error {
        io::Error::other(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_storage::disk::MemoryDisk;

    #[tokio::test]
    async fn a_write_is_accepted_behind_any_number_of_queued_jobs() {
        let log = QuorumLog::open(Arc::new(MemoryDisk::new()), "/quorum".into(), 4096).unwrap();
        let (thread, jobs) = DiskThreads::manual();
        let disk = QuorumDisk::new(log, Some(thread.clone()));
        for _ in 0..10_000 {
            thread.run_unwatched(|| ());
        }
        let written = disk.begin(|log| Ok(log.append(0, &[b"entry".to_vec()])?));
        jobs.work_off();
        assert_eq!(written.await, Ok(()));
    }
}
