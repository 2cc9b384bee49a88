//! Reports the traffic of a large cluster when it is idle, in a fail-over and in a rolling restart.
//!
//! Brokers 1 to 3 are the voters. A message is one write to a connection, and bytes exclude the
//! headers of TCP. `docs/internals/testing.md` lists the parameters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::scenario::{BROKERS, VOTERS, host, node_config, voter_config};
use super::seeds::env_number;
use crate::broker::BrokerHandle;
use crate::simulation::{Node, Simulation};
use milena_config::ServerConfig;
use milena_metadata::PartitionImage;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::model::BrokerId;
use milena_wire::protocol::messages::DescribeClusterRequest;

const PARTITIONS_PER_TOPIC: u64 = 10;
/// A multiple of the intervals of the periodic requests.
const IDLE_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(120);
/// The target of 300 KB/s for thirty brokers, which larger clusters may exceed.
const IDLE_BYTES_PER_SECOND_MAX: f64 = 300_000.0;

fn config(id: i32) -> ServerConfig {
    if BROKERS.contains(&id) {
        return voter_config(id);
    }
    let listeners = format!("PLAINTEXT://{}:9092", host(id));
    let settings = [
        ("process.roles", "broker"),
        ("listeners", &listeners),
        ("controller.quorum.voters", VOTERS),
    ];
    node_config(&host(id), id, &settings)
}

struct Cluster {
    simulation: Simulation,
    nodes: BTreeMap<i32, Node>,
    running: BTreeMap<i32, BrokerHandle>,
}

impl Cluster {
    async fn form(simulation: Simulation, brokers: i32, topics: u64) -> Cluster {
        let mut cluster = Cluster {
            nodes: (1..=brokers)
                .map(|id| (id, simulation.node(&host(id))))
                .collect(),
            running: BTreeMap::new(),
            simulation,
        };
        cluster.start_all().await;
        for number in 0..topics {
            let name = format!("topic-{number}");
            cluster.running[&1]
                .create_topic(&name, PARTITIONS_PER_TOPIC as _, &[])
                .await
                .unwrap();
        }
        cluster.simulation.pass(IDLE_TIME / 2).await;
        cluster
    }

    /// Starts the nodes that are down, and waits until all replicas are in sync.
    async fn start_all(&mut self) {
        let mut starts = Vec::new();
        for (id, node) in &mut self.nodes {
            if !self.running.contains_key(id) {
                starts.push((*id, node.launch(config(*id)).await));
            }
        }
        for (id, start) in starts {
            let started = timeout(TIMEOUT, start)
                .await
                .unwrap_or_else(|_| panic!("broker {id} did not start"));
            self.running.insert(id, started.unwrap().unwrap());
        }
        self.wait_for("a full ISR", |it| it.isr.len() == it.replicas.len())
            .await;
    }

    /// Waits until every partition meets a condition in the metadata of every running broker.
    async fn wait_for(&self, description: &str, condition: impl Fn(&PartitionImage) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        for (id, broker) in &self.running {
            while !broker
                .image()
                .topics
                .values()
                .all(|topic| topic.partitions.iter().all(&condition))
            {
                assert!(
                    Instant::now() < deadline,
                    "broker {id} did not see {description}"
                );
                self.simulation.pass(POLL_INTERVAL).await;
            }
        }
    }

    async fn controller(&self) -> i32 {
        let network = Arc::new(self.simulation.network().host("client"));
        let connection = Connector::start(
            network,
            &host(1),
            9093,
            ConnectorOptions::default(),
            Arc::new(|| [7; 16]),
        );
        let request = message!(DescribeClusterRequest { endpoint_type: 2 });
        connection.send(request).await.unwrap().controller_id
    }

    async fn fail_over(&mut self, id: i32) {
        self.nodes.get_mut(&id).unwrap().kill().await;
        self.running.remove(&id);
        self.wait_for("new leaders", |it| {
            it.leader != BrokerId::NONE && !it.isr.contains(&BrokerId(id))
        })
        .await;
    }

    async fn restart(&mut self, brokers: i32) {
        for id in 1..=brokers {
            self.running.remove(&id).unwrap().stop().await.unwrap();
            self.start_all().await;
        }
    }

    fn sent(&self) -> Vec<(u64, u64)> {
        let network = self.simulation.network();
        self.nodes
            .values()
            .map(|node| network.sent_by(node.name()))
            .collect()
    }

    /// Runs a phase and prints its row. Returns the bytes per second of all nodes.
    async fn measure(&mut self, name: &str, phase: impl AsyncFnOnce(&mut Cluster)) -> f64 {
        let before = self.sent();
        let start = Instant::now();
        phase(self).await;
        let seconds = start.elapsed().as_secs_f64();
        let (messages, bytes): (Vec<u64>, Vec<u64>) = self
            .sent()
            .iter()
            .zip(before)
            .map(|(after, before)| (after.0 - before.0, after.1 - before.1))
            .unzip();
        let total = bytes.iter().sum::<u64>() as f64 / seconds;
        let [messages, bytes] = [(messages, 1.0), (bytes, 1e3)].map(|(mut counts, unit)| {
            counts.sort_unstable();
            let rate = |index: usize| counts[index] as f64 / seconds / unit;
            format!(
                "{:.1} / {:.1}",
                rate(counts.len() / 2),
                rate(counts.len() - 1)
            )
        });
        println!(
            "| {name} | {seconds:.2} s | {messages} | {bytes} | {:.0} |",
            total / 1e3
        );
        total
    }
}

fn report(brokers: i32, partitions: u64, restarts: i32) {
    Simulation::run(env_number("MILENA_SEED_FROM", 0), async |simulation| {
        let mut cluster =
            Cluster::form(simulation, brokers, partitions / PARTITIONS_PER_TOPIC).await;
        println!(
            "{brokers} brokers, {partitions} partitions; sent by the median / the busiest node"
        );
        println!("| Phase | Duration | Messages/s | KB/s | KB/s of all nodes |");
        let idle = cluster
            .measure("Idle", async |it| it.simulation.pass(IDLE_TIME).await)
            .await;
        for (name, id) in [
            ("A broker is killed", brokers),
            ("The controller is killed", cluster.controller().await),
        ] {
            cluster
                .measure(name, async |it| it.fail_over(id).await)
                .await;
            cluster.start_all().await;
            cluster.simulation.pass(IDLE_TIME / 6).await;
        }
        let name = format!("Rolling restart of {restarts}");
        cluster
            .measure(&name, async |it| it.restart(restarts).await)
            .await;
        assert!(
            brokers > 30 || idle < IDLE_BYTES_PER_SECOND_MAX,
            "the idle cluster sends {idle:.0} bytes/s"
        );
    });
}

#[test]
fn a_small_cluster_completes_all_phases() {
    report(5, 10, 4);
}

#[test]
#[ignore = "takes minutes; `.ci/full scale` runs it"]
fn traffic_of_a_large_cluster() {
    let brokers = env_number("MILENA_BROKERS", 200);
    let partitions = env_number("MILENA_PARTITIONS", 10 * brokers);
    let restarts = env_number("MILENA_RESTARTS", brokers).min(brokers);
    report(brokers as i32, partitions, restarts as i32);
}
