//! Where the quorum's log is read and written: on a disk thread, or here.
//!
//! The arbiter never waits for a flush: openraft does, asynchronously. In tests of stopped time
//! everything happens here, because waiting for another thread would make the clock jump.
//! Invariant: one job at a time, in the order of [`QuorumDisk::begin`], whoever waits for its end.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::oneshot;

use super::stored_records::UnreadableRecord;
use crate::runtime::disk_threads::{DiskThreads, DiskThreadsEnded};
use milena_storage::StorageError;
use milena_storage::quorum_log::QuorumLog;
use milena_storage::quorum_log::codec::CodecError;

/// Why the quorum's storage failed, as a sentence. openraft stops at the first one.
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
        DiskFailure(format!("an entry of the metadata log: {error}"))
    }
}

impl From<UnreadableRecord> for DiskFailure {
    fn from(error: UnreadableRecord) -> DiskFailure {
        DiskFailure(error.to_string())
    }
}

/// The log and the thread it is used on. The thread, if any, is the only one of its pool.
#[derive(Debug, Clone)]
pub(super) struct QuorumDisk {
    log: Arc<Mutex<QuorumLog>>,
    thread: Option<DiskThreads>,
    first_failure: Rc<RefCell<Option<DiskFailure>>>,
}

impl QuorumDisk {
    pub(super) fn new(log: QuorumLog, thread: Option<DiskThreads>) -> QuorumDisk {
        QuorumDisk {
            log: Arc::new(Mutex::new(log)),
            thread,
            first_failure: Rc::default(),
        }
    }

    /// Does something with the log. After a failure the log may still be read.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut QuorumLog) -> Result<T, DiskFailure> + Send + 'static,
    ) -> Result<T, DiskFailure> {
        self.begin(job).await
    }

    /// The same, but begun when this returns: what is asked for later is done later.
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
        let job = move || {
            // Nobody waits any more when the engine has ended.
            let _ = done.send(locked());
        };
        match &self.thread {
            None => job(),
            // openraft has a few jobs under way, and ends when one of them is not done.
            Some(thread) => thread.begin(job),
        }
        let first_failure = Rc::clone(&self.first_failure);
        async move {
            let ended = |_| Err(DiskFailure(DiskThreadsEnded.to_string()));
            let result = result.await.unwrap_or_else(ended);
            if let Err(failure) = &result {
                let mut first = first_failure.borrow_mut();
                first.get_or_insert_with(|| failure.clone());
            }
            result
        }
    }

    /// The first thing that went wrong.
    pub(super) fn first_failure(&self) -> Option<DiskFailure> {
        self.first_failure.borrow().clone()
    }
}

/// openraft takes errors of the system's kind.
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
    async fn a_write_of_the_engine_finds_room_behind_any_number_of_jobs() {
        let log = QuorumLog::open(Arc::new(MemoryDisk::new()), "/quorum".into(), 4096).unwrap();
        let (thread, jobs) = DiskThreads::by_hand();
        let disk = QuorumDisk::new(log, Some(thread.clone()));
        for _ in 0..10_000 {
            thread.run_unwatched(|| ());
        }
        let written = disk.begin(|log| Ok(log.append(0, &[b"entry".to_vec()])?));
        jobs.work_off();
        assert_eq!(written.await, Ok(()));
    }
}
