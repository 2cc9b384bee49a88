//! Brokers that a seed drives: all of them in one thread, on disks and a network that are not there,
//! in time that passes only when nobody has anything to do.
//!
//! For tests of programs that must live through a broker's end. The same seed gives the same run, so
//! a failure that was seen once can be looked at as often as you like; an hour of waiting takes
//! milliseconds. Needs the feature `simulation`.
//!
//! ```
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
//!     // A handle for your program, or a connection for its client: AsyncRead and AsyncWrite.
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
//! Nodes that name each other in `controller.quorum.voters` are one cluster. They wait for each other, so
//! start them together:
//!
//! ```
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
//! Your code takes part with tokio's timers and with what [`Simulation`] offers; real sockets, threads and
//! clocks are not simulated. What draws from the runtime's own dice (an unbiased `select!`, the order in which
//! several receivers of one `watch` wake) is another one in each run: write `biased;`.
//!
//! Invariant: nothing in a run of brokers depends on the machine, its load or its clock.

pub mod network;
mod node;
mod pause;
mod woken;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use milena_actors::runtime::clock::Clock;
use milena_storage::disk::seeded::Random;
use milena_wire::model::Timestamp;

use self::network::SimulatedNetwork;
pub use self::node::Node;
use self::woken::WhenWoken;

/// When every simulation begins: the first day of 2026.
const EPOCH: Timestamp = Timestamp(1_767_225_600_000);

/// A run. Clones are the same one.
#[derive(Clone)]
pub struct Simulation {
    random: Rc<RefCell<Random>>,
    network: SimulatedNetwork,
    clock: Clock,
}

impl Simulation {
    /// Runs what `scenario` does, with everything it starts, and gives what it gives.
    ///
    /// # Panics
    /// When the scenario does, or the system refuses a runtime.
    pub fn run<T, F>(seed: u64, scenario: impl FnOnce(Simulation) -> F) -> T
    where
        F: Future<Output = T>,
    {
        let runtime = || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_time().start_paused(true);
            runtime.build().expect("a runtime without sockets")
        };
        let system = actix_rt::System::with_tokio_rt(runtime);
        system.block_on(WhenWoken::new(async {
            let mut random = Random::new(seed);
            scenario(Simulation {
                network: SimulatedNetwork::new(random.next()),
                random: Rc::new(RefCell::new(random)),
                clock: Clock::simulated(EPOCH),
            })
            .await
        }))
    }

    /// A machine with an empty disk and this name on the network, on which a broker can be started.
    pub fn node(&self, name: &str) -> Node {
        Node::new(name, self.number(), self.network.clone(), self.clock)
    }

    /// What lies between nodes and clients, to be cut, slowed down and healed.
    pub fn network(&self) -> &SimulatedNetwork {
        &self.network
    }

    /// A number that follows from the seed, for whatever a scenario has to choose.
    pub fn number(&self) -> u64 {
        self.random.borrow_mut().next()
    }

    /// A number below `bound`, which follows from the seed; zero when there is none.
    pub fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    /// What clocks show.
    pub fn now(&self) -> Timestamp {
        self.clock.wall()
    }

    /// Lets so much time pass.
    pub async fn pass(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

#[cfg(test)]
mod tests;
