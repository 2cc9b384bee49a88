//! Deterministic simulation: brokers run on one thread, with simulated disks, network and time.
//!
//! Use it to test that a program survives broker failures. The same seed gives the same run, so
//! every failure can be reproduced. The clock advances only when all tasks are idle, so an hour of
//! waiting takes milliseconds. Requires the `simulation` feature.
//!
//! ```
//! # use milena_server as milena;
//! use std::time::Duration;
//! use milena::config::ServerConfig;
//! use milena::simulation::Simulation;
//!
//! // In a `#[test]`, for as many seeds as you like:
//! Simulation::run(7, async |simulation| {
//!     let config = || ServerConfig::embedded(&[("listeners", "PLAINTEXT://broker-1:9092")]);
//!     let mut node = simulation.node("broker-1");
//!     let broker = node.start(config()?).await?;
//!     broker.create_topic("letters", 1, &[]).await?;
//!
//!     // Give your program a handle, or give its client a connection (AsyncRead + AsyncWrite).
//!     broker.partition("letters", 0).send("dear Milena").await?;
//!     let _connection = simulation.network().host("program").open("broker-1", 9092).await?;
//!
//!     simulation.pass(Duration::from_secs(3600)).await; // takes no time
//!     node.kill().await;
//!     let broker = node.start(config()?).await?;
//!     assert_eq!(broker.partition("letters", 0).offsets().await?.end.0, 1);
//!     Ok::<(), Box<dyn std::error::Error>>(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Nodes that list each other in `controller.quorum.voters` form a cluster. Startup waits for the
//! quorum, so start them concurrently:
//!
//! ```
//! # use milena_server as milena;
//! use milena::config::ServerConfig;
//! use milena::simulation::Simulation;
//!
//! Simulation::run(7, async |simulation| {
//!     let config = |id: &str| {
//!         ServerConfig::of(&[
//!             ("node.id", id),
//!             ("listeners", &format!("PLAINTEXT://broker-{id}:9092,CONTROLLER://broker-{id}:9093")),
//!             ("controller.quorum.voters", "1@broker-1:9093,2@broker-2:9093,3@broker-3:9093"),
//!             ("default.replication.factor", "3"),
//!         ])
//!     };
//!     let [mut one, mut two, mut three] = ["broker-1", "broker-2", "broker-3"].map(|name| simulation.node(name));
//!     let started = tokio::join!(one.start(config("1")?), two.start(config("2")?), three.start(config("3")?));
//!     let (broker, other) = (started.0?, started.1?);
//!     broker.create_topic("letters", 1, &[]).await?;
//!     assert_eq!(broker.cluster_id(), other.cluster_id());
//!     Ok::<(), Box<dyn std::error::Error>>(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Your code must use tokio's timers and the methods of [`Simulation`]; real sockets, threads and
//! clocks are not simulated. The seed does not control tokio's own random number generator, which
//! decides the branch of an unbiased `select!` and the order in which the receivers of one `watch`
//! channel wake. Use `biased;` to keep runs reproducible.
//!
//! Invariant: a simulated broker's behaviour does not depend on the host machine, its load or its
//! clock.

// Only the trials use the hooks that are compiled for tests.
#![cfg_attr(all(test, not(feature = "trials")), allow(dead_code))]

pub mod network;
mod node;
mod pause;
#[cfg(test)]
mod spin_guard;
mod wake_filter;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use milena_actors::runtime::clock::Clock;
use milena_random::SplitMix64;
use milena_wire::model::Timestamp;

use self::network::SimulatedNetwork;
pub use self::node::Node;
use self::wake_filter::WakeFilter;

/// The wall-clock time at which every simulation starts: 2026-01-01T00:00:00Z.
const EPOCH: Timestamp = Timestamp(1_767_225_600_000);

/// A handle to a running simulation. Clones refer to the same run.
#[derive(Clone)]
pub struct Simulation {
    random: Rc<RefCell<SplitMix64>>,
    network: SimulatedNetwork,
    clock: Clock,
}

impl Simulation {
    /// Runs `scenario` and the tasks it spawns on a new simulated runtime, and returns its output.
    ///
    /// # Panics
    /// If the scenario panics or the runtime cannot be created.
    pub fn run<T, F>(seed: u64, scenario: impl FnOnce(Simulation) -> F) -> T
    where
        F: Future<Output = T>,
    {
        let runtime = || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_time().start_paused(true);
            runtime
                .build()
                .expect("failed to build the simulation runtime")
        };
        let system = actix_rt::System::with_tokio_rt(runtime);
        system.block_on(WakeFilter::new(async {
            let mut random = SplitMix64::new(seed);
            scenario(Simulation {
                network: SimulatedNetwork::new(random.next_u64()),
                random: Rc::new(RefCell::new(random)),
                clock: Clock::simulated(EPOCH),
            })
            .await
        }))
    }

    /// Creates a machine with an empty disk and the host name `name`, on which a broker can start.
    pub fn node(&self, name: &str) -> Node {
        Node::new(name, self.number(), self.network.clone(), self.clock)
    }

    /// Returns the network between nodes and clients, on which a test injects faults.
    pub fn network(&self) -> &SimulatedNetwork {
        &self.network
    }

    /// Returns the next pseudo-random number derived from the seed.
    pub fn number(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    /// Returns a pseudo-random number in `0..bound` derived from the seed, or 0 if `bound` is 0.
    pub fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    /// Returns the simulated wall-clock time.
    pub fn now(&self) -> Timestamp {
        self.clock.wall()
    }

    /// Sleeps for `time` of simulated time.
    pub async fn pass(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

#[cfg(test)]
#[cfg(feature = "trials")]
mod tests;
