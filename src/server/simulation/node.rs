//! A simulated machine: a disk and at most one broker, which a test can start, pause and kill.
//!
//! All tasks of a broker belong to its node, and a crash drops them together. Invariant: work that
//! a killed broker had in progress neither continues nor reaches the disk.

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
use super::wake_filter::WakeFilter;
use crate::broker::{BrokerHandle, Environment, StartError, World, run_broker};
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::disk_threads::{Pace, ThreadSource};
use milena_config::ServerConfig;
use milena_random::SplitMix64;
use milena_storage::disk::Call;
use milena_storage::disk::seeded::{Fault, SeededDisk};
use milena_telemetry::metrics::Metrics;
use milena_tier::ObjectStore;

tokio::task_local! {
    /// The name of the node that owns the current task.
    pub(super) static CURRENT_NODE: String;
}

/// The result of a start that is in progress.
pub(super) type Startup = oneshot::Receiver<Result<BrokerHandle, StartError>>;

/// A simulated machine that runs one broker at a time.
pub struct Node {
    name: String,
    network: SimulatedNetwork,
    disk: SeededDisk,
    random: Arc<Mutex<SplitMix64>>,
    /// The latency of disk jobs while the disk is slow.
    slow: Arc<Mutex<Option<RangeInclusive<Duration>>>>,
    clock: Clock,
    /// The offset of this node's wall clock from the simulation's, in milliseconds.
    clock_ahead_ms: &'static AtomicI64,
    broker_task: Option<JoinHandle<()>>,
    pause: Pause,
    /// Replaces the store that the broker's configuration names.
    pub(super) object_store: Option<Arc<dyn ObjectStore>>,
    /// The metrics of the broker that was started last.
    pub(super) metrics: Metrics,
}

impl Node {
    pub(super) fn new(name: &str, seed: u64, network: SimulatedNetwork, clock: Clock) -> Node {
        // `Clock` is `Copy` and needs a `'static` reference, so the offset is leaked.
        let clock_ahead_ms: &AtomicI64 = Box::leak(Box::default());
        Node {
            name: name.to_owned(),
            network,
            disk: SeededDisk::new(seed),
            random: Arc::new(Mutex::new(SplitMix64::new(seed))),
            slow: Arc::default(),
            clock: clock.set_by(clock_ahead_ms),
            clock_ahead_ms,
            broker_task: None,
            pause: Pause::default(),
            object_store: None,
            metrics: Metrics::default(),
        }
    }

    /// Returns the node's host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Starts a broker and waits until it serves requests. Kills the previous broker first.
    ///
    /// # Errors
    /// As [`Broker::start`](crate::broker::Broker::start).
    pub async fn start(&mut self, config: ServerConfig) -> Result<BrokerHandle, StartError> {
        let started = self.launch(config).await;
        let ended =
            || StartError::Threads(std::io::Error::other("the node was killed during startup"));
        started.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Starts a broker without waiting for it, so that faults can hit the start itself.
    pub(super) async fn launch(&mut self, config: ServerConfig) -> Startup {
        self.kill().await;
        let world = self.world();
        self.metrics = Metrics::default();
        let environment = self.environment();
        let (started_tx, started_rx) = oneshot::channel();
        let broker_task = CURRENT_NODE.scope(self.name.clone(), async {
            let tasks = LocalSet::new();
            let broker_task = WakeFilter::new(run_broker(world, config, environment, started_tx));
            let notify_stopped = tasks.run_until(broker_task).await;
            drop(tasks);
            notify_stopped();
        });
        #[cfg(test)]
        let broker_task = super::spin_guard::guard(self.name.clone(), broker_task);
        self.broker_task = Some(tokio::task::spawn_local(
            self.pause.clone().run(broker_task),
        ));
        started_rx
    }

    /// Suspends the broker as SIGSTOP does, until [`Node::resume`] or a kill. Its connections stay
    /// open and its clocks keep running. Calls on its handle wait.
    pub fn pause(&self) {
        self.pause.pause();
    }

    /// Resumes a paused broker, as SIGCONT does.
    pub fn resume(&self) {
        self.pause.resume();
    }

    /// Lets the broker run only in a tenth of each period, as a CPU quota does.
    #[cfg(test)]
    pub(super) fn throttle(&self, period: Option<Duration>) {
        self.pause.throttle(period);
    }

    /// Gives the disk to the machine with this name. The former one drops all packets from now on.
    #[cfg(test)]
    pub(super) async fn move_to(&mut self, name: &str) {
        self.network.isolate(&self.name);
        self.kill().await;
        self.network.host(name);
        self.network.misdirect(&self.name, name);
        name.clone_into(&mut self.name);
    }

    /// Kills the broker as `kill -9` does. Everything it wrote stays on the disk, flushed or not.
    pub async fn kill(&mut self) {
        self.disk.end_process();
        self.network.crash(&self.name);
        if let Some(broker_task) = self.broker_task.take() {
            broker_task.abort();
            // The task is dropped in the next scheduler turn, before any other task runs.
            let _ = broker_task.await;
        }
        self.resume();
    }

    /// Kills the broker as a power loss does. Writes that were not flushed may be lost.
    pub async fn lose_power(&mut self) {
        self.disk.lose_power();
        self.kill().await;
    }

    /// Kills the broker after `disk_calls` more disk operations, to interrupt it mid-operation.
    /// Returns once it is dead.
    pub async fn kill_after(&mut self, disk_calls: u64) {
        self.disk.end_after(disk_calls);
        while !self.disk.has_ended() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.kill().await;
    }

    /// Makes the disk full after `bytes` more bytes are written. `None` removes the limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.disk.limit_space(bytes);
    }

    /// Makes every flush fail, as on a dying disk, until [`Node::repair_disk`].
    pub fn fail_flushes(&self) {
        self.disk.fail(Fault {
            call: Call::Sync,
            suffix: "",
            after: 0,
            lasting: true,
        });
    }

    /// Makes every operation in or below `directory` fail, as if its device had been removed, until
    /// [`Node::repair_disk`].
    pub fn fail_directory(&self, directory: &str) {
        self.disk.fail_below(directory.into());
    }

    /// Gives each disk-thread job, such as a flush or a cold read, a latency within `range`, until
    /// [`Node::repair_disk`].
    pub fn slow_disk(&self, range: RangeInclusive<Duration>) {
        *self.slow.lock().unwrap_or_else(PoisonError::into_inner) = Some(range);
    }

    /// Removes all disk faults, the added latency and the space limit. Log directories that the
    /// broker has taken offline return at its next start.
    pub fn repair_disk(&self) {
        *self.slow.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.disk.repair();
    }

    /// Sets the node's wall clock `ahead_ms` milliseconds ahead of the simulation's, or behind it
    /// if negative. Returns the previous offset.
    pub fn set_clock(&self, ahead_ms: i64) -> i64 {
        self.clock_ahead_ms.swap(ahead_ms, Ordering::Relaxed)
    }

    /// Returns the current contents of every file on the node's disk.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.disk.files()
    }

    /// Returns the node's disk, for commands that run while the node is down.
    #[cfg(test)]
    pub(super) fn disk(&self) -> Arc<dyn milena_storage::disk::Disk> {
        Arc::new(self.disk.clone())
    }

    /// Flips one bit in the byte at `position` of a file, to simulate media corruption.
    #[cfg(test)]
    pub(super) fn flip_bit(&self, path: &std::path::Path, position: usize) {
        self.flip_bit_at(path, position, 3);
    }

    #[cfg(test)]
    pub(super) fn flip_bit_at(&self, path: &std::path::Path, position: usize, bit: u8) {
        assert!(self.disk.flip_bit(path, position, bit), "no such file");
    }

    #[cfg(test)]
    pub(super) fn remove_directory(&self, path: &std::path::Path) {
        use milena_storage::disk::Disk;
        self.disk
            .remove_dir_all(path)
            .expect("remove the directory");
    }

    /// Writes a file to the node's disk, creating its parent directories.
    #[cfg(test)]
    pub(super) fn write_file(&self, path: &std::path::Path, bytes: &[u8]) {
        use milena_storage::disk::Disk;
        let directory = path.parent().expect("a path below the root");
        self.disk
            .create_dir_all(directory)
            .expect("create the directory");
        self.disk
            .write_file_atomically(path, bytes)
            .expect("write the file");
    }

    fn world(&self) -> World {
        World {
            clock: self.clock,
            network: Arc::new(self.network.host(&self.name)),
            outside: Arc::new(self.network.host(&self.name)),
            threads: ThreadSource::Simulated(self.pace()),
            one_thread: true,
            first_records: Arc::default(),
            object_store: self.object_store.clone(),
            faults: None,
            incarnation: Default::default(),
        }
    }

    fn environment(&self) -> Environment {
        let random = Arc::clone(&self.random);
        Environment {
            disk: Arc::new(self.disk.clone()),
            random: Arc::new(move || {
                let mut random = random.lock().unwrap_or_else(PoisonError::into_inner);
                let halves = [
                    random.next_u64().to_le_bytes(),
                    random.next_u64().to_le_bytes(),
                ];
                let mut bytes = [0; 16];
                bytes.copy_from_slice(halves.as_flattened());
                bytes
            }),
            metrics: self.metrics.clone(),
            ..Environment::in_memory()
        }
    }

    /// Returns the latency model of disk jobs: usually at most 2 ms, but up to 100 ms for 2% of
    /// them.
    fn pace(&self) -> Pace {
        let random = Arc::clone(&self.random);
        let slow = Arc::clone(&self.slow);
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
