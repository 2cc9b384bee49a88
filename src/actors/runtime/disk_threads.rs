//! The threads of one log directory on which everything that can block is done.
//!
//! Log actors hand them flushes, throttled appends, cold reads, recovery and deletion as jobs and
//! hear of the end by message. Order between the jobs of one log is its actor's business: it has at
//! most one of each kind under way. In a simulation there are no threads, and a job takes simulated
//! time instead. Invariants: nobody waits here on an arbiter; [`DiskThreads::run`] waits asynchronously
//! when there is too much to do. A job that somebody waits for is never dropped.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use tokio::sync::{Semaphore, oneshot};

use milena_storage::disk::Disk;

type Job = Box<dyn FnOnce() + Send>;

/// A thread, and what is dropped when it has done its last job.
type Living = (oneshot::Receiver<()>, JoinHandle<()>);

/// Jobs under way or queued at once; who comes then waits for a place, without a thread.
const JOBS_MAX: usize = 1024;
/// Jobs queued at once, beyond which those that nobody waits for are dropped.
const QUEUED_MAX: usize = 2 * JOBS_MAX;

/// How long the next job takes, in a simulation.
pub type Pace = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Who makes the threads of a broker.
#[derive(Clone)]
pub enum ThreadSource {
    /// The system.
    System,
    /// Nobody: each job is done at once, where it is asked for.
    Nobody,
    /// A simulation: jobs are done on the thread of who asks, as many at once as there would be
    /// threads, and each takes its time.
    Simulated(Pace),
}

impl ThreadSource {
    /// Threads for a disk whose operations may wait, none for one that never does.
    ///
    /// # Errors
    /// When the system refuses a thread.
    pub fn start(&self, disk: &dyn Disk, name: &str, count: usize) -> std::io::Result<DiskThreads> {
        match self {
            ThreadSource::System if disk.waits() => DiskThreads::start(name, count),
            ThreadSource::System | ThreadSource::Nobody => Ok(DiskThreads::here()),
            ThreadSource::Simulated(pace) => Ok(DiskThreads::simulated(name, count, pace)),
        }
    }

    /// Threads for work that takes the processor and is in no hurry.
    ///
    /// # Errors
    /// As [`ThreadSource::start`].
    pub fn start_behind(&self, name: &str, count: usize) -> std::io::Result<DiskThreads> {
        match self {
            ThreadSource::System => DiskThreads::start_behind(name, count),
            ThreadSource::Nobody => Ok(DiskThreads::here()),
            ThreadSource::Simulated(pace) => Ok(DiskThreads::simulated(name, count, pace)),
        }
    }

    /// Whether a job may sleep: it has a thread to itself.
    pub fn has_threads(&self) -> bool {
        matches!(self, ThreadSource::System)
    }
}

/// The niceness of threads that give way: each step is a tenth of the processor.
const NICE: i32 = 5;

/// A pool of named threads. Cheap to clone; the threads end when the last clone is gone.
#[derive(Clone)]
pub struct DiskThreads {
    jobs: Jobs,
    places: Arc<Semaphore>,
    name: Arc<str>,
    living: Arc<Mutex<Vec<Living>>>,
}

/// Where jobs go.
#[derive(Clone)]
enum Jobs {
    Threads(Sender<Option<Job>>),
    /// Nowhere: they are done where they are asked for.
    Here,
    /// Nowhere, and later.
    Simulated(Simulated),
}

/// Threads that are not there: whoever has one of the turns does its job, and takes its time.
#[derive(Clone)]
struct Simulated {
    turns: Arc<Semaphore>,
    count: u32,
    pace: Pace,
}

impl Simulated {
    /// Does the job as a task of the node that asks, so that it ends with it. A crash finds it done
    /// or not, and its end told or not.
    fn begin(&self, job: Job) {
        let (turns, pace) = (Arc::clone(&self.turns), Arc::clone(&self.pace));
        actix_rt::spawn(async move {
            let Ok(_turn) = turns.acquire_owned().await else {
                return;
            };
            tokio::time::sleep(pace()).await;
            do_job(job);
        });
    }

    async fn end(&self) {
        // Turns are given in the order in which they were asked for: everything before this is done.
        let all = self.turns.acquire_many(self.count).await;
        self.turns.close();
        drop(all);
    }
}

/// The job's thread is gone: it panicked, or the pool was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the disk threads of this log directory have ended")]
pub struct DiskThreadsEnded;

impl DiskThreads {
    /// Starts `count` threads named after `name`.
    ///
    /// # Errors
    /// When the system refuses a thread.
    pub fn start(name: &str, count: usize) -> std::io::Result<DiskThreads> {
        DiskThreads::start_with(name, count, || {})
    }

    /// As [`DiskThreads::start`], of threads that give way: where there is not enough of the
    /// processor, they get a third of what others get.
    ///
    /// # Errors
    /// As [`DiskThreads::start`].
    pub fn start_behind(name: &str, count: usize) -> std::io::Result<DiskThreads> {
        // Of the calling thread, on Linux. Where it is refused, they are as all others.
        let give_way = || {
            let _ = rustix::process::setpriority_process(None, NICE);
        };
        DiskThreads::start_with(name, count, give_way)
    }

    fn start_with(name: &str, count: usize, begin: fn()) -> std::io::Result<DiskThreads> {
        // Whoever puts something in has a limit of its own.
        let (jobs, queue) = unbounded();
        let mut living = Vec::new();
        for index in 0..count.max(1) {
            let queue = queue.clone();
            let (alive, ended) = oneshot::channel();
            let thread = thread::Builder::new()
                .name(format!("{name}-{index}"))
                .spawn(move || {
                    begin();
                    work_off(queue);
                    drop(alive);
                })?;
            living.push((ended, thread));
        }
        let places = Arc::new(Semaphore::new(JOBS_MAX));
        Ok(DiskThreads {
            jobs: Jobs::Threads(jobs),
            places,
            name: name.into(),
            living: Arc::new(Mutex::new(living)),
        })
    }

    /// No threads: each job is done at once, where it is asked for. For tests whose time stands
    /// still, and for disks that never block.
    pub fn here() -> DiskThreads {
        DiskThreads {
            jobs: Jobs::Here,
            places: Arc::new(Semaphore::new(JOBS_MAX)),
            name: "here".into(),
            living: Arc::default(),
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
            places: Arc::new(Semaphore::new(JOBS_MAX)),
            name: name.into(),
            living: Arc::default(),
        }
    }

    /// Ends the threads once they have done what is queued, and waits for it; who comes later, also
    /// through a clone, is refused.
    pub async fn end(&self) {
        let living =
            std::mem::take(&mut *self.living.lock().unwrap_or_else(PoisonError::into_inner));
        let jobs = match &self.jobs {
            Jobs::Threads(jobs) => jobs,
            Jobs::Here => return,
            Jobs::Simulated(simulated) => return simulated.end().await,
        };
        for _ in &living {
            // Threads that have ended need no end.
            let _ = jobs.send(None);
        }
        for (ended, thread) in living {
            // It is dropped, never sent on.
            let _ = ended.await;
            // Jobs that panic are caught, and the thread has nothing left to do.
            let _ = thread.join();
        }
    }

    /// No threads: jobs gather until whoever holds the queue does them. For tests that look at what
    /// happens meanwhile.
    #[cfg(test)]
    pub(crate) fn by_hand() -> (DiskThreads, JobsByHand) {
        let (jobs, queue) = unbounded();
        let threads = DiskThreads {
            jobs: Jobs::Threads(jobs),
            places: Arc::new(Semaphore::new(JOBS_MAX)),
            name: "by hand".into(),
            living: Arc::default(),
        };
        (threads, JobsByHand(queue))
    }

    /// Runs a job on one of the threads and waits for what it returns.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, DiskThreadsEnded> {
        let places = Arc::clone(&self.places);
        let place = places.acquire_owned().await.map_err(|_| DiskThreadsEnded)?;
        let (done, result) = oneshot::channel();
        self.begin(move || {
            let _place = place;
            // Nobody waits any more when the caller's actor has stopped.
            let _ = done.send(job());
        });
        // A job that threads which have ended never did was dropped, and its end with it.
        result.await.map_err(|_| DiskThreadsEnded)
    }

    /// Begins a job behind all others, however many there are: for a caller that has few under way,
    /// and needs them done in its order. Threads that have ended drop it.
    pub fn begin(&self, job: impl FnOnce() + Send + 'static) {
        match &self.jobs {
            Jobs::Here => do_job(Box::new(job)),
            Jobs::Simulated(simulated) => simulated.begin(Box::new(job)),
            Jobs::Threads(jobs) => drop(jobs.send(Some(Box::new(job)))),
        }
    }

    /// Runs a job nobody waits for, when there is room for it in the queue.
    pub fn run_unwatched(&self, job: impl FnOnce() + Send + 'static) {
        // Such jobs only clean up; what is not done now is done after the next start.
        if self.queued() < QUEUED_MAX {
            self.begin(job);
        }
    }

    fn queued(&self) -> usize {
        match &self.jobs {
            Jobs::Threads(jobs) => jobs.len(),
            Jobs::Here | Jobs::Simulated(_) => 0,
        }
    }
}

impl std::fmt::Debug for DiskThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DiskThreads({}, {} queued)", self.name, self.queued())
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the queue closes when the last thread has dropped its end"
)]
fn work_off(queue: Receiver<Option<Job>>) {
    while let Ok(Some(job)) = queue.recv() {
        do_job(job);
    }
}

/// A job that panics answers nobody: its caller sees the closed channel. The thread lives.
fn do_job(job: Job) {
    let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
}

/// See [`DiskThreads::by_hand`].
#[cfg(test)]
pub(crate) struct JobsByHand(Receiver<Option<Job>>);

#[cfg(test)]
impl JobsByHand {
    /// Does everything that is queued; how much that was.
    pub(crate) fn work_off(&self) -> usize {
        self.0.try_iter().flatten().map(do_job).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_that_panics_is_told_and_the_thread_serves_the_next() {
        let threads = DiskThreads::start("test-disk", 1).unwrap();
        let broken: Result<(), _> = threads.run(|| panic!("expected in this test")).await;
        assert_eq!(broken, Err(DiskThreadsEnded));
        assert_eq!(threads.run(|| 7).await, Ok(7));
    }

    #[tokio::test]
    async fn threads_that_were_ended_do_what_was_queued_and_refuse_the_rest() {
        let threads = DiskThreads::start("test-disk", 2).unwrap();
        let (tell, told) = std::sync::mpsc::channel();
        threads.run_unwatched(move || tell.send(1).unwrap());
        let clone = threads.clone();
        threads.end().await;
        assert_eq!(told.recv(), Ok(1));
        assert_eq!(clone.run(|| 7).await, Err(DiskThreadsEnded));
    }
}
