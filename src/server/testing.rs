//! In-memory brokers for testing programs that use any Kafka client.
//!
//! A [`TestBroker`] or [`TestCluster`] listens on a real port, is ready when its constructor
//! returns, and stops when it is dropped. A test needs no async runtime, files or fixed ports, and
//! any number of tests can run in parallel.
//!
//! ```
//! # use milena_server as milena;
//! use milena::testing::TestBroker;
//!
//! // Works in a `#[test]` and in a `#[tokio::test]`:
//! let broker = TestBroker::start();
//! broker.topic("letters", 3);
//! let address = broker.bootstrap_servers(); // for `bootstrap.servers` of any client
//! assert!(address.starts_with("127.0.0.1:"));
//! ```
//!
//! Drop clients before the broker. A closing client contacts the broker, and some keep retrying
//! until their session timeout. `examples/rdkafka` has complete tests that use the `rdkafka` crate.

use std::io;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::broker::{Broker, BrokerHandle, Environment};
use milena_config::ServerConfig;

mod cluster;

pub use cluster::TestCluster;
#[doc(hidden)]
pub use cluster::{leader, reachable, spawn_cluster};
pub use milena_api::faults::{FaultError, Faults, RequestFailure};

/// Defaults for tests: fast rebalances, small internal topics and a short shutdown timeout.
#[doc(hidden)]
pub const SETTINGS: &[(&str, &str)] = &[
    // No such directory exists; the name only appears in log messages.
    ("log.dirs", "/in-memory"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("milena.data.threads", "1"),
    ("milena.shutdown.timeout.ms", "1000"),
];

/// A running in-memory broker that stops when it is dropped.
///
/// It dereferences to a [`BrokerHandle`], so a test can write to and read from partitions, change
/// topic configurations, or stop the broker to check how the program reacts.
///
/// ```
/// # use milena_server as milena;
/// use milena::broker::ProducerRecord;
/// use milena::model::Offset;
/// use milena::testing::TestBroker;
///
/// # // `#[tokio::test]` where tests are compiled.
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let broker = TestBroker::start();
///     broker.topic("letters", 1);
///     let letters = broker.partition("letters", 0);
///     letters.send(ProducerRecord::new("dear Milena").key("prague")).await?;
///
///     // Here the program under test reads the record and writes a reply ...
///     # letters.send("dear F.").await?;
///
///     let mut written = letters.stream(Offset(1));
///     let reply = written.next().await.expect("the broker is running")?;
///     assert_eq!(reply.value, Some("dear F.".into()));
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct TestBroker {
    broker: BrokerHandle,
    bootstrap_servers: String,
    faults: Faults,
}

impl TestBroker {
    /// Starts a broker.
    ///
    /// # Panics
    /// If a port cannot be bound or a thread cannot be spawned.
    pub fn start() -> TestBroker {
        TestBroker::with(&[])
    }

    /// Starts a broker with the given `server.properties` settings.
    ///
    /// ```
    /// # use milena_server as milena;
    /// use milena::testing::TestBroker;
    ///
    /// let broker = TestBroker::with(&[("auto.create.topics.enable", "false")]);
    /// ```
    ///
    /// # Panics
    /// If a setting is invalid, a port cannot be bound or a thread cannot be spawned.
    pub fn with(settings: &[(&str, &str)]) -> TestBroker {
        let settings = [
            SETTINGS,
            &[("listeners", "PLAINTEXT://127.0.0.1:0")],
            settings,
        ]
        .concat();
        let config = ServerConfig::embedded(&settings).unwrap_or_else(|error| panic!("{error}"));
        let faults = Faults::default();
        let broker = block_on(Broker::spawn_with_faults(
            config,
            Environment::in_memory(),
            &faults,
        ))
        .unwrap_or_else(|error| panic!("{error}"));
        // If the settings make this fail, the first consumer retries FindCoordinator itself.
        let _ = block_on(find_coordinator(&broker));
        let addresses: Vec<_> = broker
            .listening()
            .into_iter()
            .map(|(_, address)| address.to_string())
            .collect();
        TestBroker {
            broker,
            bootstrap_servers: addresses.join(","),
            faults,
        }
    }

    /// Returns the value for a client's `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    /// Returns the handle for injecting faults. The broker's node id is 1, unless `node.id` is set.
    ///
    /// ```
    /// # use milena_server as milena;
    /// use milena::model::ErrorCode;
    /// use milena::testing::{RequestFailure, TestBroker};
    ///
    /// let broker = TestBroker::start();
    /// let failure = RequestFailure::new("Produce", ErrorCode::NotEnoughReplicas).times(3);
    /// broker.faults().fail(failure).unwrap();
    /// assert_eq!(broker.faults().pending_failures(), 3);
    /// ```
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Creates a topic.
    ///
    /// # Panics
    /// If the topic already exists or the arguments are invalid.
    pub fn topic(&self, name: &str, partitions: i32) {
        self.topic_with(name, partitions, &[]);
    }

    /// Creates a topic with settings such as `("cleanup.policy", "compact")`.
    ///
    /// # Panics
    /// If the topic already exists or the arguments are invalid.
    pub fn topic_with(&self, name: &str, partitions: i32, settings: &[(&str, &str)]) {
        block_on(self.broker.create_topic(name, partitions, settings))
            .unwrap_or_else(|error| panic!("{error}"));
    }
}

impl Deref for TestBroker {
    type Target = BrokerHandle;

    fn deref(&self) -> &BrokerHandle {
        &self.broker
    }
}

impl Drop for TestBroker {
    /// Blocks until the threads have ended and the ports are released.
    fn drop(&mut self) {
        self.faults.clear();
        // The data was only in memory, so a failed shutdown does not matter.
        let _ = block_on(self.broker.shutdown());
    }
}

/// Sends a FindCoordinator request so that the broker creates `__consumer_offsets`. Otherwise the
/// first consumer gets a retriable error and backs off for 100 ms.
#[doc(hidden)]
pub async fn find_coordinator(broker: &BrokerHandle) -> io::Result<()> {
    /// FindCoordinator version 0, correlation id 0, no client id, empty group id.
    const REQUEST: [u8; 16] = [0, 0, 0, 12, 0, 10, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0];
    let mut connection = broker.connect().map_err(io::Error::other)?;
    connection.write_all(&REQUEST).await?;
    let size = connection.read_u32().await?;
    connection.read_exact(&mut vec![0; size as usize]).await?;
    Ok(())
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks on `future`, inside or outside a runtime. The work it waits for must run on the broker's
/// threads.
fn block_on<F: Future>(future: F) -> F::Output {
    // Opt out of tokio's cooperative budget, which cannot be refilled while this thread blocks.
    let mut future = pin!(tokio::task::unconstrained(future));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        thread::park();
    }
}
