//! A simulated machine: a disk, and a broker that can be started on it, stopped and killed.
//!
//! Everything of a broker is a task of its node, and a crash drops them all at once. Invariant: what
//! a killed broker had begun neither goes on nor reaches the disk.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};

use super::network::SimulatedNetwork;
use super::pause::Pause;
use super::woken::WhenWoken;
use crate::broker::{BrokerHandle, Environment, StartError, World, live};
use crate::config::ServerConfig;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::disk_threads::{Pace, ThreadSource};
use milena_storage::disk::Call;
use milena_storage::disk::seeded::{Fault, Random, SeededDisk};

tokio::task_local! {
    /// The name of the node whose broker is at work.
    pub(super) static AT_WORK: String;
}

/// The result of a start that is in progress.
pub(super) type Startup = oneshot::Receiver<Result<BrokerHandle, StartError>>;

/// A simulated machine that runs one broker at a time.
pub struct Node {
    name: String,
    network: SimulatedNetwork,
    disk: SeededDisk,
    random: Arc<Mutex<Random>>,
    /// How long jobs of the disk take, if it is slow.
    slow: Arc<Mutex<Option<RangeInclusive<Duration>>>>,
    clock: Clock,
    /// By how many milliseconds the wall clock is ahead of the simulation's.
    clock_ahead_ms: &'static AtomicI64,
    life: Option<JoinHandle<()>>,
    pause: Pause,
}

impl Node {
    pub(super) fn new(name: &str, seed: u64, network: SimulatedNetwork, clock: Clock) -> Node {
        // Clocks are copied to wherever time is asked for, so this number stays for good.
        let clock_ahead_ms: &AtomicI64 = Box::leak(Box::default());
        Node {
            name: name.to_owned(),
            network,
            disk: SeededDisk::new(seed),
            random: Arc::new(Mutex::new(Random::new(seed))),
            slow: Arc::default(),
            clock: clock.set_by(clock_ahead_ms),
            clock_ahead_ms,
            life: None,
            pause: Pause::default(),
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Starts a broker; returns when it serves. One that still runs here is killed first.
    ///
    /// # Errors
    /// As [`Broker::start`](crate::broker::Broker::start).
    pub async fn start(&mut self, config: ServerConfig) -> Result<BrokerHandle, StartError> {
        let started = self.launch(config).await;
        let ended = || StartError::Threads(std::io::Error::other("the node ended meanwhile"));
        started.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Starts a broker without waiting for it, so that faults can hit the start itself.
    pub(super) async fn launch(&mut self, config: ServerConfig) -> Startup {
        self.kill().await;
        let (world, environment) = (self.world(), self.environment());
        let (tell, told) = oneshot::channel();
        let life = AT_WORK.scope(self.name.clone(), async {
            let tasks = LocalSet::new();
            let life = WhenWoken::new(live(world, config, environment, tell));
            let life = tasks.run_until(life);
            let tell_end = life.await;
            drop(tasks);
            tell_end();
        });
        self.life = Some(tokio::task::spawn_local(self.pause.clone().run(life)));
        told
    }

    /// Suspends the broker as SIGSTOP does, until [`Node::resume`] or a kill. Its connections stay open and its clocks
    /// keep running. Calls on its handle wait.
    pub fn pause(&self) {
        self.pause.pause();
    }

    /// Resumes a paused broker, as SIGCONT does.
    pub fn resume(&self) {
        self.pause.resume();
    }

    /// Ends the broker as kill -9 does: what it wrote is on the disk, flushed or not.
    pub async fn kill(&mut self) {
        self.disk.end_process();
        self.network.crash(&self.name);
        if let Some(life) = self.life.take() {
            life.abort();
            // It ends with the next turn of the thread, and nobody else has one before.
            let _ = life.await;
        }
        self.resume();
    }

    /// Ends the broker as a loss of power does: what it wrote and did not flush is on the disk or not.
    pub async fn lose_power(&mut self) {
        self.disk.lose_power();
        self.kill().await;
    }

    /// Ends the broker in the middle of something: after its disk was used so many times more. Returns
    /// when it is dead.
    pub async fn kill_after(&mut self, disk_calls: u64) {
        self.disk.end_after(disk_calls);
        while !self.disk.has_ended() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.kill().await;
    }

    /// From now on so many bytes more can be written, then the disk is full; `None` for no limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.disk.limit_space(bytes);
    }

    /// From now on every flush fails, as on a dying disk, until [`Node::repair_disk`].
    pub fn fail_flushes(&self) {
        self.disk.fail(Fault {
            call: Call::Sync,
            suffix: "",
            after: 0,
            lasting: true,
        });
    }

    /// From now on everything fails that is about this directory or below it, as when its disk is gone, until
    /// [`Node::repair_disk`].
    pub fn fail_directory(&self, directory: &str) {
        self.disk.fail_below(directory.into());
    }

    /// From now on flushes, cold reads and all else that is left to the disk's threads take so long each,
    /// until [`Node::repair_disk`].
    pub fn slow_disk(&self, range: RangeInclusive<Duration>) {
        *self.slow.lock().unwrap_or_else(PoisonError::into_inner) = Some(range);
    }

    /// Nothing fails or is slow any more, and there is space. What a broker has given up it takes again at
    /// its next start.
    pub fn repair_disk(&self) {
        *self.slow.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.disk.repair();
    }

    /// Has the wall clock jump: from now on it is so many milliseconds ahead of all others, or behind.
    /// Gives what it was before.
    pub fn set_clock(&self, ahead_ms: i64) -> i64 {
        self.clock_ahead_ms.swap(ahead_ms, Ordering::Relaxed)
    }

    /// Every file on its disk, as a broker would find it now.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.disk.files()
    }

    /// Turns a bit of a file, as a failing medium does.
    #[cfg(test)]
    pub(super) fn flip_bit(&self, path: &std::path::Path, position: usize) {
        assert!(self.disk.flip_bit(path, position, 3), "no such file");
    }

    /// Takes a directory off its disk.
    #[cfg(test)]
    pub(super) fn remove_directory(&self, path: &std::path::Path) {
        use milena_storage::disk::Disk;
        self.disk.remove_dir_all(path).expect("a disk that works");
    }

    /// Puts a file on its disk.
    #[cfg(test)]
    pub(super) fn write_file(&self, path: &std::path::Path, bytes: &[u8]) {
        use milena_storage::disk::Disk;
        let directory = path.parent().expect("a path below the root");
        self.disk.create_dir_all(directory).expect("a directory");
        let written = self.disk.write_file_atomically(path, bytes);
        written.expect("a disk that works");
    }

    fn world(&self) -> World {
        World {
            clock: self.clock,
            network: Arc::new(self.network.host(&self.name)),
            outside: Arc::new(self.network.host(&self.name)),
            threads: ThreadSource::Simulated(self.pace()),
            one_thread: true,
            first_records: Arc::default(),
        }
    }

    fn environment(&self) -> Environment {
        let random = Arc::clone(&self.random);
        Environment {
            disk: Arc::new(self.disk.clone()),
            random: Arc::new(move || {
                let mut random = random.lock().unwrap_or_else(PoisonError::into_inner);
                let halves = [random.next().to_le_bytes(), random.next().to_le_bytes()];
                let mut bytes = [0; 16];
                bytes.copy_from_slice(halves.as_flattened());
                bytes
            }),
            ..Environment::in_memory()
        }
    }

    /// What is asked of the disk is mostly done within two milliseconds, and sometimes takes long.
    fn pace(&self) -> Pace {
        let (random, slow) = (Arc::clone(&self.random), Arc::clone(&self.slow));
        Arc::new(move || {
            let mut random = random.lock().unwrap_or_else(PoisonError::into_inner);
            let slow = slow.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if let Some((shortest, longest)) = slow.map(RangeInclusive::into_inner) {
                let spread = longest.saturating_sub(shortest).as_millis();
                let spread = u64::try_from(spread).unwrap_or(u64::MAX);
                return shortest + Duration::from_millis(random.below(spread));
            }
            let longest = if random.percent(2) { 100 } else { 3 };
            Duration::from_millis(random.below(longest))
        })
    }
}
