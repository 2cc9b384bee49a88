//! The thread pool that runs a log directory's blocking I/O.
//!
//! Log actors submit flushes, appends under backpressure, recovery and deletion as jobs. Fetches
//! have further threads, so that a backlog delays no flush. The pool does not order the jobs of a
//! log; its actor has at most one of each kind in flight. A simulation has no threads, and
//! each job takes simulated time instead.
//!
//! Invariants: the pool never blocks an arbiter ([`DiskThreads::run`] waits asynchronously when it
//! is full), and a job whose result is awaited is never dropped for lack of room.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use tokio::sync::{Semaphore, oneshot};

use milena_storage::disk::Disk;

use super::allocator;

type Job = Box<dyn FnOnce() + Send>;

/// A worker thread, and a channel that closes after its last job.
type Worker = (oneshot::Receiver<()>, JoinHandle<()>);

/// The maximum awaited jobs that are queued or running. Further callers wait asynchronously.
const JOBS_MAX: usize = 1024;
/// The queue length above which fire-and-forget jobs are dropped.
const QUEUED_MAX: usize = 2 * JOBS_MAX;
/// The minimum time between a thread's releases of unused memory. Each release costs page faults.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the duration of the next job in a simulation.
pub type Pace = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Determines how a broker runs blocking jobs.
#[derive(Clone)]
pub enum ThreadSource {
    /// On operating system threads.
    System,
    /// Inline, on the caller's thread.
    Inline,
    /// On the caller's thread after a simulated delay, with the concurrency of a real pool.
    Simulated(Pace),
}

impl ThreadSource {
    /// Starts a pool for `disk`. A disk that never blocks gets no threads.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start(&self, disk: &dyn Disk, name: &str, count: usize) -> std::io::Result<DiskThreads> {
        match self {
            ThreadSource::System if disk.waits() => DiskThreads::start(name, count),
            ThreadSource::System | ThreadSource::Inline => Ok(DiskThreads::inline()),
            ThreadSource::Simulated(pace) => Ok(DiskThreads::simulated(name, count, pace)),
        }
    }

    /// Starts a low-priority pool for CPU-bound background work.
    ///
    /// # Errors
    /// As [`ThreadSource::start`].
    pub fn start_low_priority(&self, name: &str, count: usize) -> std::io::Result<DiskThreads> {
        match self {
            ThreadSource::System => DiskThreads::start_low_priority(name, count),
            ThreadSource::Inline => Ok(DiskThreads::inline()),
            ThreadSource::Simulated(pace) => Ok(DiskThreads::simulated(name, count, pace)),
        }
    }

    /// Whether jobs run on threads of their own, and may therefore sleep.
    pub fn has_threads(&self) -> bool {
        matches!(self, ThreadSource::System)
    }
}

/// A pool of named threads. Cheap to clone; the threads exit when the last clone is dropped.
#[derive(Clone)]
pub struct DiskThreads {
    jobs: Jobs,
    permits: Arc<Semaphore>,
    name: Arc<str>,
    workers: Arc<Mutex<Vec<Worker>>>,
    reads: Option<Arc<ReadThreads>>,
}

/// Two handles to the threads for reads.
struct ReadThreads {
    of_nodes: DiskThreads,
    /// Leaves one thread free.
    of_clients: DiskThreads,
}

/// The way in which jobs are executed.
#[derive(Clone)]
enum Jobs {
    Threads(Sender<Option<Job>>),
    /// On the caller's thread, immediately.
    Inline,
    /// On the caller's thread, after a simulated delay.
    Simulated(Simulated),
}

/// A simulated pool, with one semaphore permit per thread.
#[derive(Clone)]
struct Simulated {
    turns: Arc<Semaphore>,
    count: u32,
    pace: Pace,
}

impl Simulated {
    /// Runs the job as a task of the calling node, so that a simulated crash cancels it. The crash
    /// may come before the job, or between the job and the delivery of its result.
    fn begin(&self, job: Job) {
        let turns = Arc::clone(&self.turns);
        let pace = Arc::clone(&self.pace);
        milena_net::spawn(async move {
            let Ok(_turn) = turns.acquire_owned().await else {
                return;
            };
            tokio::time::sleep(pace()).await;
            run_job(job);
        });
    }

    async fn end(&self) {
        // The semaphore is fair, so all earlier jobs have finished once this is acquired.
        let all = self.turns.acquire_many(self.count).await;
        self.turns.close();
        drop(all);
    }
}

/// The reason why a job returned no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JobFailure {
    #[error("a disk job panicked; see the panic message above")]
    Panicked,
    /// The pool was stopped before the job ran.
    #[error("the broker is stopping")]
    Stopped,
}

impl DiskThreads {
    /// Starts `count` threads named after `name`.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start(name: &str, count: usize) -> std::io::Result<DiskThreads> {
        DiskThreads::start_with(name, count, || {})
    }

    /// Like [`DiskThreads::start`], at low priority: under CPU contention these threads get about a
    /// third of the share of other threads.
    ///
    /// # Errors
    /// As [`DiskThreads::start`].
    pub fn start_low_priority(name: &str, count: usize) -> std::io::Result<DiskThreads> {
        DiskThreads::start_with(name, count, milena_platform::process::lower_thread_priority)
    }

    fn start_with(name: &str, count: usize, begin: fn()) -> std::io::Result<DiskThreads> {
        // The queue is unbounded because each way of submitting has its own limit.
        let (jobs, queue) = unbounded();
        let mut workers = Vec::new();
        for index in 0..count.max(1) {
            let queue = queue.clone();
            let (alive, ended) = oneshot::channel();
            let thread = thread::Builder::new()
                .name(format!("{name}-{index}"))
                .spawn(move || {
                    begin();
                    run_worker(queue);
                    drop(alive);
                })?;
            workers.push((ended, thread));
        }
        let permits = Arc::new(Semaphore::new(JOBS_MAX));
        Ok(DiskThreads {
            jobs: Jobs::Threads(jobs),
            permits,
            name: name.into(),
            workers: Arc::new(Mutex::new(workers)),
            reads: None,
        })
    }

    /// Returns a pool without threads, which runs each job inline. For tests with paused time, and
    /// for disks that never block.
    pub fn inline() -> DiskThreads {
        DiskThreads {
            jobs: Jobs::Inline,
            permits: Arc::new(Semaphore::new(JOBS_MAX)),
            name: "inline".into(),
            workers: Arc::default(),
            reads: None,
        }
    }

    fn simulated(name: &str, count: usize, pace: &Pace) -> DiskThreads {
        let count = u32::try_from(count.max(1)).unwrap_or(1);
        DiskThreads {
            jobs: Jobs::Simulated(Simulated {
                turns: Arc::new(Semaphore::new(count as usize)),
                count,
                pace: Arc::clone(pace),
            }),
            permits: Arc::new(Semaphore::new(JOBS_MAX)),
            name: name.into(),
            workers: Arc::default(),
            reads: None,
        }
    }

    /// Adds a pool of `count` threads for reads, of which clients may occupy all but one. Reads
    /// wait outside the pool's queue, so that an abandoned read costs nothing.
    pub fn with_read_threads(self, pool: &DiskThreads, count: usize) -> DiskThreads {
        let reads = ReadThreads {
            of_nodes: pool.limited_to(count),
            of_clients: pool.limited_to(count.saturating_sub(1)),
        };
        DiskThreads {
            reads: Some(Arc::new(reads)),
            ..self
        }
    }

    /// Returns a handle to the same threads, through which at most `jobs` jobs are queued or running.
    pub(super) fn limited_to(&self, jobs: usize) -> DiskThreads {
        DiskThreads {
            permits: Arc::new(Semaphore::new(jobs.max(1))),
            ..self.clone()
        }
    }

    /// Returns the pool for the reads of clients.
    pub fn for_client_reads(&self) -> &DiskThreads {
        self.reads.as_ref().map_or(self, |reads| &reads.of_clients)
    }

    /// Returns the pool for the reads of other nodes.
    pub fn for_node_reads(&self) -> &DiskThreads {
        self.reads.as_ref().map_or(self, |reads| &reads.of_nodes)
    }

    /// Runs the queued jobs, then stops and joins the threads. Later jobs fail, also through
    /// clones.
    pub async fn end(&self) {
        if let Some(reads) = &self.reads {
            reads.of_nodes.end_own_threads().await;
        }
        self.end_own_threads().await;
    }

    async fn end_own_threads(&self) {
        let workers =
            std::mem::take(&mut *self.workers.lock().unwrap_or_else(PoisonError::into_inner));
        let jobs = match &self.jobs {
            Jobs::Threads(jobs) => jobs,
            Jobs::Inline => return,
            Jobs::Simulated(simulated) => return simulated.end().await,
        };
        for _ in &workers {
            // Sending fails only if the threads have already exited.
            let _ = jobs.send(None);
        }
        for (ended, thread) in workers {
            // The sender is only ever dropped.
            let _ = ended.await;
            // This does not block: the thread has finished its work, and job panics are caught.
            let _ = thread.join();
        }
    }

    /// Returns a pool without threads, whose jobs stay queued until the test runs them.
    #[cfg(any(test, feature = "test-support"))]
    pub fn manual() -> (DiskThreads, ManualJobs) {
        let (jobs, queue) = unbounded();
        let threads = DiskThreads {
            jobs: Jobs::Threads(jobs),
            permits: Arc::new(Semaphore::new(JOBS_MAX)),
            name: "manual".into(),
            workers: Arc::default(),
            reads: None,
        };
        (threads, ManualJobs(queue))
    }

    /// Runs a job on the pool and returns its result.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JobFailure> {
        let permits = Arc::clone(&self.permits);
        let permit = permits
            .acquire_owned()
            .await
            .map_err(|_| JobFailure::Stopped)?;
        let (done, result) = oneshot::channel();
        self.begin(move || {
            let _permit = permit;
            let outcome = catch_unwind(AssertUnwindSafe(job));
            // The receiver is gone if the calling actor has stopped.
            let _ = done.send(outcome.map_err(|_| JobFailure::Panicked));
        });
        // A stopped pool drops the job, which closes the channel.
        result.await.unwrap_or(Err(JobFailure::Stopped))
    }

    /// Queues a job immediately, ignoring the limits. For callers that have few jobs in flight and
    /// need them queued in order. A stopped pool drops the job.
    pub fn begin(&self, job: impl FnOnce() + Send + 'static) {
        match &self.jobs {
            Jobs::Inline => run_job(Box::new(job)),
            Jobs::Simulated(simulated) => simulated.begin(Box::new(job)),
            Jobs::Threads(jobs) => drop(jobs.send(Some(Box::new(job)))),
        }
    }

    /// Queues a fire-and-forget job, or drops it if the queue is full.
    pub fn run_unwatched(&self, job: impl FnOnce() + Send + 'static) {
        // These jobs only clean up, and the next start repeats any that were dropped.
        if self.queued() < QUEUED_MAX {
            self.begin(job);
        }
    }

    fn queued(&self) -> usize {
        match &self.jobs {
            Jobs::Threads(jobs) => jobs.len(),
            Jobs::Inline | Jobs::Simulated(_) => 0,
        }
    }
}

impl std::fmt::Debug for DiskThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DiskThreads({}, {} queued)", self.name, self.queued())
    }
}

/// Runs jobs until the pool stops, and releases the memory that they have freed. The release waits
/// for an empty queue. A thread that has had no job since its last release does not wake up.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the queue closes when the last thread has dropped its end"
)]
fn run_worker(queue: Receiver<Option<Job>>) {
    while let Ok(Some(job)) = queue.recv() {
        run_job(job);
        #[allow(clippy::disallowed_methods, reason = "a simulation has no threads")]
        let deadline = Instant::now() + RELEASE_INTERVAL;
        loop {
            match queue.recv_deadline(deadline) {
                Ok(Some(job)) => run_job(job),
                Err(RecvTimeoutError::Timeout) => break,
                Ok(None) | Err(RecvTimeoutError::Disconnected) => return,
            }
        }
        allocator::release_unused();
    }
}

/// Runs a job and catches its panic. The caller sees a closed channel, and the thread survives.
fn run_job(job: Job) {
    let _ = catch_unwind(AssertUnwindSafe(job));
}

/// The job queue of a pool from [`DiskThreads::manual`].
#[cfg(any(test, feature = "test-support"))]
pub struct ManualJobs(Receiver<Option<Job>>);

#[cfg(any(test, feature = "test-support"))]
impl ManualJobs {
    /// Runs all queued jobs and returns their number.
    pub fn work_off(&self) -> usize {
        self.0.try_iter().flatten().map(run_job).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panicking_job_returns_an_error_and_the_thread_survives() {
        let threads = DiskThreads::start("test-disk", 1).unwrap();
        let broken: Result<(), _> = threads.run(|| panic!("expected in this test")).await;
        assert_eq!(broken, Err(JobFailure::Panicked));
        assert_eq!(threads.run(|| 7).await, Ok(7));
    }

    #[tokio::test]
    async fn stalled_reads_of_clients_delay_neither_a_flush_nor_a_follower() {
        let readers = DiskThreads::start("test-read", 2).unwrap();
        let threads = DiskThreads::start("test-disk", 1).unwrap();
        let threads = threads.with_read_threads(&readers, 2);
        let (release, stalled) = unbounded::<()>();
        let mut reads = Vec::new();
        for _ in 0..3 {
            let stalled = stalled.clone();
            let pool = threads.for_client_reads().clone();
            reads.push(tokio::spawn(async move {
                pool.run(move || stalled.recv()).await
            }));
        }
        tokio::task::yield_now().await;
        assert_eq!(threads.run(|| "flush").await, Ok("flush"));
        assert_eq!(threads.for_node_reads().run(|| "read").await, Ok("read"));
        drop(release);
        for read in reads {
            assert!(read.await.unwrap().is_ok());
        }
    }

    #[tokio::test]
    async fn a_stopped_pool_finishes_queued_jobs_and_rejects_new_ones() {
        let threads = DiskThreads::start("test-disk", 2).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        threads.run_unwatched(move || sender.send(1).unwrap());
        let clone = threads.clone();
        threads.end().await;
        assert_eq!(receiver.recv(), Ok(1));
        assert_eq!(clone.run(|| 7).await, Err(JobFailure::Stopped));
    }
}
