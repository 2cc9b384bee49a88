//! Runs the flushes of a directory's logs through its journal.
//!
//! The journal is created when two logs with a flush policy first flush small appends at the same
//! time, and is removed at a clean shutdown. Logs queue their jobs here, and one disk job at a time
//! writes all that are waiting. The queue is shared memory, because a message to another thread
//! would wake it for each append.
//!
//! Invariant: no job waits for space in the journal. One that it declines flushes its segment.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::device::{Device, lock};
use crate::runtime::disk_threads::JobFailure;
use crate::runtime::probe::{self, Point};
use milena_storage::journal::{BYTES_MIN, Journal, WriteBack};
use milena_storage::{FlushJob, Flushed, StorageError};
use milena_wire::model::Moment;

/// The delay before the next attempt to create a journal, for example on a full disk.
const CREATION_INTERVAL: Duration = Duration::from_secs(10);

/// The result of a job, or the job itself if the journal has declined it.
type Outcome = Result<Result<Flushed, FlushJob>, JobFailure>;

/// The journal of a directory, and the jobs that wait for it.
#[derive(Default)]
pub(crate) struct SharedJournal {
    /// Only disk threads lock it.
    writer: Mutex<Writer>,
    is_open: AtomicBool,
    queue: Mutex<Queue>,
    /// The number of running flushes that a journal could have replaced.
    small_flushes: AtomicUsize,
}

/// Counts a flush in [`SharedJournal::small_flushes`] until it is dropped.
struct SmallFlush<'a>(&'a AtomicUsize);

impl Drop for SmallFlush<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[derive(Default)]
struct Writer {
    journal: Option<Journal>,
    /// Whether the other half is being freed. It stays set if that has failed for good.
    is_writing_back: bool,
    /// Whether no journal may be created any more.
    is_closed: bool,
}

/// Each log has at most one job here.
#[derive(Default)]
struct Queue {
    jobs: Vec<FlushJob>,
    replies: Vec<oneshot::Sender<Outcome>>,
    /// Whether a task is running that will take these jobs.
    is_served: bool,
    next_creation: Option<Moment>,
}

impl SharedJournal {
    /// Whether the directory has a journal.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Relaxed)
    }
}

impl Device {
    /// Makes the appends of `job` durable, through the journal if possible. `small_at` is the time,
    /// if the topic's flush policy has caused the job and it has few bytes.
    pub(super) async fn flush(
        self: &Arc<Self>,
        mut job: FlushJob,
        small_at: Option<Moment>,
    ) -> Result<Result<Flushed, StorageError>, JobFailure> {
        if job.suits_journal() {
            match self.submit(job).await.unwrap_or(Err(JobFailure::Stopped))? {
                Ok(flushed) => return Ok(Ok(flushed)),
                Err(declined) => job = declined,
            }
        }
        let _counted = small_at.map(|now| self.count_small_flush(now));
        self.threads().run(move || job.run()).await
    }

    /// Counts a flush until the result is dropped. Creates the journal if another one is running.
    fn count_small_flush(self: &Arc<Self>, now: Moment) -> SmallFlush<'_> {
        let shared = self.journal();
        let is_another_running = shared.small_flushes.fetch_add(1, Relaxed) > 0;
        if is_another_running && !shared.is_open() {
            let mut queue = lock(&shared.queue);
            if queue.next_creation.is_none_or(|due| due <= now) {
                queue.next_creation = Some(now + CREATION_INTERVAL);
                drop(queue);
                let device = Arc::clone(self);
                self.threads().begin(move || device.create_journal());
            }
        }
        SmallFlush(&shared.small_flushes)
    }

    /// Blocks.
    fn create_journal(&self) {
        let mut writer = lock(&self.journal().writer);
        if writer.journal.is_some() || writer.is_closed || self.fail_if_gone() {
            return;
        }
        let Ok(level) = self.space().measure() else {
            return;
        };
        let bytes = self.journal_bytes().min(level.journal_bytes_max());
        if bytes < BYTES_MIN || !level.has_room_for(bytes) {
            return;
        }
        match Journal::create(Arc::clone(self.disk()), self.path(), bytes) {
            Ok(journal) => {
                log::info!(
                    "created a journal of {bytes} bytes in {}, so that its logs share their flushes",
                    self.path().display()
                );
                writer.journal = Some(journal);
                self.journal().is_open.store(true, Relaxed);
            }
            Err(error) => {
                log::warn!(
                    "could not create a journal, so each log is flushed separately: {error}"
                );
                // No record depends on these files, and a broken disk also fails the other flushes.
                writer.is_closed = !error.is_passing();
            }
        }
    }

    fn submit(self: &Arc<Self>, job: FlushJob) -> oneshot::Receiver<Outcome> {
        let (reply, result) = oneshot::channel();
        let mut queue = lock(&self.journal().queue);
        queue.jobs.push(job);
        queue.replies.push(reply);
        if !std::mem::replace(&mut queue.is_served, true) {
            milena_net::spawn(Arc::clone(self).serve_queue());
        }
        result
    }

    /// Writes the queued jobs, and replies to each. It runs on the arbiter of the first one, so that
    /// a busier arbiter collects more jobs for each flush.
    async fn serve_queue(self: Arc<Self>) {
        let mut jobs = Vec::new();
        let mut replies = Vec::new();
        loop {
            // Requests that have already arrived can still share this flush.
            tokio::task::yield_now().await;
            {
                let mut queue = lock(&self.journal().queue);
                jobs.append(&mut queue.jobs);
                replies.append(&mut queue.replies);
                queue.is_served = !jobs.is_empty();
            }
            if jobs.is_empty() {
                return;
            }
            let device = Arc::clone(&self);
            let write = move || (device.write_some(&jobs), jobs);
            let outcomes: Vec<Outcome>;
            (outcomes, jobs) = match self.threads().run(write).await {
                Ok((results, mut rest)) => {
                    let handled = rest.drain(..results.len()).zip(results);
                    let outcomes = handled.map(|(job, result)| Ok(result.ok_or(job)));
                    (outcomes.collect(), rest)
                }
                Err(failure) => (replies.iter().map(|_| Err(failure)).collect(), Vec::new()),
            };
            for (reply, outcome) in replies.drain(..outcomes.len()).zip(outcomes) {
                // The receiver is gone if the log's actor has stopped.
                let _ = reply.send(outcome);
            }
        }
    }

    /// Returns the results of the first jobs, as [`Journal::write`] does.
    fn write_some(self: &Arc<Self>, jobs: &[FlushJob]) -> Vec<Option<Flushed>> {
        let declined = || vec![None; jobs.len()];
        let mut guard = lock(&self.journal().writer);
        let writer = &mut *guard;
        let Some(journal) = writer.journal.as_mut().filter(|_| !self.is_offline()) else {
            return declined();
        };
        let results = journal.write(jobs).unwrap_or_else(|error| {
            self.fail_if_device(&error);
            declined()
        });
        let served = results.iter().flatten().count() as u64;
        probe::reach_if(Point::JournalWritten, || served > 0);
        self.metrics().journal_flushes.inc_by(served.min(1));
        self.metrics().journal_entries.inc_by(served);
        if !writer.is_writing_back
            && let Some(job) = journal.write_back()
        {
            writer.is_writing_back = true;
            drop(guard);
            let device = Arc::clone(self);
            self.threads().begin(move || device.write_back(&job));
        }
        results
    }

    /// Frees the other half of the journal. Blocks.
    fn write_back(&self, job: &WriteBack) {
        let result = job.run();
        let mut writer = lock(&self.journal().writer);
        match result {
            Ok(()) => {
                if let Some(journal) = &mut writer.journal {
                    journal.written_back();
                    probe::reach(Point::JournalHalfFreed);
                }
            }
            // The next write retries.
            Err(StorageError::TooManyFiles { .. }) => {}
            Err(error @ StorageError::Poisoned { .. }) => {
                return log::warn!(
                    "{error}; the journal keeps its records for the next start, and each log is flushed separately until then"
                );
            }
            Err(error) => return self.fail(&error),
        }
        writer.is_writing_back = false;
    }

    /// Flushes the segments that depend on the journal, and removes it. Blocks.
    ///
    /// # Errors
    /// See [`Journal::close`].
    pub(crate) fn close_journal(&self) -> Result<(), StorageError> {
        let mut writer = lock(&self.journal().writer);
        writer.is_closed = true;
        writer.journal.take().map_or(Ok(()), Journal::close)
    }
}
