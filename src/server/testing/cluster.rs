//! An in-memory cluster for tests, whose brokers can be killed and restarted.

use std::thread;
use std::time::Duration;

use super::{Faults, SETTINGS, block_on, find_coordinator};
use crate::broker::{BrokerHandle, EmbeddedCluster, EmbeddedClusterError, Environment};

/// Defaults for fail-over tests: a dead broker is fenced within a second.
const CLUSTER_SETTINGS: &[(&str, &str)] = &[
    ("broker.heartbeat.interval.ms", "100"),
    ("broker.session.timeout.ms", "1000"),
];
/// The interval at which [`TestCluster::topic`] polls the brokers' metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An in-memory cluster on ephemeral ports that stops when it is dropped.
///
/// ```
/// # use milena_server as milena;
/// use milena::testing::TestCluster;
///
/// // Works in a `#[test]` and in a `#[tokio::test]`:
/// let mut cluster = TestCluster::start(); // three brokers
/// cluster.topic("letters", 1); // replicated to all three
/// let address = cluster.bootstrap_servers(); // for the program under test
/// assert_eq!(address.split(',').count(), 3);
///
/// let leader = cluster.leader("letters", 0);
/// cluster.kill(leader); // or `stop` for a controlled shutdown
/// // Here the program fails over to the other brokers.
/// cluster.start_again(leader); // with the same data and port
/// ```
#[derive(Debug)]
pub struct TestCluster {
    cluster: EmbeddedCluster,
    faults: Faults,
}

impl TestCluster {
    /// Starts three brokers.
    ///
    /// # Panics
    /// If a port cannot be bound or a thread cannot be spawned.
    pub fn start() -> TestCluster {
        TestCluster::with(3, &[])
    }

    /// Starts `brokers` brokers with the given `server.properties` settings.
    ///
    /// # Panics
    /// If a setting is invalid, a port cannot be bound or a thread cannot be spawned.
    pub fn with(brokers: usize, settings: &[(&str, &str)]) -> TestCluster {
        let faults = Faults::default();
        let cluster = spawn_cluster(brokers, settings, &faults);
        let cluster = block_on(cluster).unwrap_or_else(|error| panic!("{error}"));
        if let Some(broker) = cluster.running().next() {
            // If the settings make this fail, the first consumer retries FindCoordinator itself.
            let _ = block_on(find_coordinator(broker));
        }
        TestCluster { cluster, faults }
    }

    /// Returns the handle for isolating brokers, delaying their responses and failing requests.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns the value for a client's `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> &str {
        self.cluster.bootstrap_servers()
    }

    /// Creates a topic and waits until it is in the metadata of every reachable broker.
    ///
    /// # Panics
    /// If the topic already exists, the arguments are invalid or no broker is reachable.
    pub fn topic(&self, name: &str, partitions: i32) {
        self.topic_with(name, partitions, &[]);
    }

    /// Like [`TestCluster::topic`], with settings such as `("cleanup.policy", "compact")`.
    ///
    /// # Panics
    /// Also if a setting is invalid.
    pub fn topic_with(&self, name: &str, partitions: i32, settings: &[(&str, &str)]) {
        let brokers = reachable(&self.cluster, &self.faults);
        let broker = brokers.first().expect("no broker is reachable");
        block_on(broker.create_topic(name, partitions, settings))
            .unwrap_or_else(|error| panic!("{error}"));
        while brokers
            .iter()
            .any(|other| other.image().topic(name).is_none())
        {
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the broker with the given `node.id`. Ids start at 1.
    ///
    /// # Panics
    /// If that broker is not running.
    pub fn broker(&self, id: i32) -> &BrokerHandle {
        self.cluster
            .broker(id)
            .unwrap_or_else(|| panic!("broker {id} is not running"))
    }

    /// Returns the id of the partition's leader.
    ///
    /// # Panics
    /// If no running broker has the partition in its metadata.
    pub fn leader(&self, topic: &str, partition: i32) -> i32 {
        leader(&self.cluster, topic, partition)
            .unwrap_or_else(|| panic!("there is no partition {partition} of {topic}"))
    }

    /// Kills a broker as `kill -9` does: its connections break, without a controlled shutdown.
    pub fn kill(&mut self, id: i32) {
        block_on(self.cluster.kill_broker(id));
    }

    /// Stops a broker with a controlled shutdown, as in a rolling upgrade.
    ///
    /// # Panics
    /// If the broker cannot close its logs.
    pub fn stop(&mut self, id: i32) {
        block_on(self.cluster.stop_broker(id)).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Restarts a killed or stopped broker with the same data and port, and waits until it is
    /// ready.
    ///
    /// # Panics
    /// If the broker fails to start.
    pub fn start_again(&mut self, id: i32) {
        block_on(self.cluster.start_broker(id)).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// Starts an in-memory cluster with the defaults for tests.
pub async fn spawn_cluster(
    brokers: usize,
    settings: &[(&str, &str)],
    faults: &Faults,
) -> Result<EmbeddedCluster, EmbeddedClusterError> {
    let settings = [SETTINGS, CLUSTER_SETTINGS, settings].concat();
    EmbeddedCluster::spawn_with_faults(brokers, &settings, Environment::in_memory, Some(faults))
        .await
}

/// Returns a partition's leader according to the newest metadata, because that of an isolated
/// broker is stale.
pub fn leader(cluster: &EmbeddedCluster, topic: &str, partition: i32) -> Option<i32> {
    let images = cluster.running().map(BrokerHandle::image);
    let image = images.max_by_key(|image| image.version)?;
    Some(image.topic(topic)?.partition(partition)?.leader.0)
}

/// Returns the running brokers that are not isolated.
pub fn reachable<'a>(cluster: &'a EmbeddedCluster, faults: &Faults) -> Vec<&'a BrokerHandle> {
    let is_reachable = |broker: &&BrokerHandle| !faults.is_isolated(broker.in_process.broker.0);
    cluster.running().filter(is_reachable).collect()
}

impl Drop for TestCluster {
    /// Blocks until the threads have ended and the ports are released.
    fn drop(&mut self) {
        self.faults.clear();
        // The data was only in memory, so a failed shutdown does not matter.
        let _ = block_on(self.cluster.stop_all());
    }
}
