//! Random disasters: all brokers fail at once, several lose their disks, and an operator follows the
//! runbooks, with a quorum recovery and unclean elections where they are needed.
//!
//! The rule: if any disk still has an acknowledged record, the recovery keeps it. If every broker
//! is back before a leader is chosen, the partition serves the record. Otherwise it may be among
//! the truncated records instead. A log that is younger than its broker's last checkpoint can lose
//! its topic id, and is then kept as a stray directory.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;

use super::admin_workloads::elect_unclean;
use super::client::Client;
use super::deletion_hold::set_hold;
use super::plan::{choose, host};
use super::reassignment::{connect, create_named};
use super::*;
use crate::broker::BrokerHandle;
use milena_quorum::raft::recovery::SurvivingLog;
use milena_storage::log_dir::truncated::Truncated;
use milena_storage::replica_state::read_topic_ids;
use milena_wire::model::{BrokerId, TopicPartition};
use milena_wire::record::{ConsumerRecords, batches, verify_crc};

const BROKERS: [usize; 3] = [1, 2, 3];
/// The dedicated controller, if the plan has one. It never loses its disk.
const CONTROLLER: usize = 11;
/// Each topic has one partition, with the replicas in this order.
const TOPICS: [(&str, [i32; 3]); 3] = [("a", [1, 2, 3]), ("b", [2, 3, 1]), ("c", [3, 2, 1])];
const DIRECTORY: &str = "/data";
const DISASTERS: usize = 3;
const SETTLE: Duration = Duration::from_secs(15);

/// A topic, and a value that was produced to it. Values are unique.
type Record = (&'static str, Bytes);

/// What a seed varies.
#[derive(Debug, Clone, Copy)]
struct Plan {
    has_dedicated_controller: bool,
    min_isr: &'static str,
    elects_automatically: bool,
    /// Whether the nodes start with a retention that only the hold keeps from deleting everything.
    has_outdated_retention: bool,
}

impl Plan {
    fn config(self, id: usize) -> ServerConfig {
        let broker = format!("PLAINTEXT://{}:9092", host(id));
        let controller = format!("CONTROLLER://{}:9093", host(id));
        let (roles, listeners) = match (self.has_dedicated_controller, id) {
            (true, CONTROLLER) => ("controller", controller),
            (true, _) => ("broker", broker),
            (false, _) => ("broker,controller", format!("{broker},{controller}")),
        };
        let voters = if self.has_dedicated_controller {
            "11@controller-11:9093"
        } else {
            scenario::VOTERS
        };
        let unclean = self.elects_automatically.to_string();
        let [retention, check_interval] = if self.has_outdated_retention {
            ["1", "1000"]
        } else {
            ["-1", "300000"]
        };
        ServerConfig::of(&[
            ("log.retention.ms", retention),
            ("log.retention.check.interval.ms", check_interval),
            ("node.id", &*id.to_string()),
            ("process.roles", roles),
            ("listeners", &listeners),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", voters),
            ("log.dirs", DIRECTORY),
            ("log.roll.ms", "3000"),
            ("min.insync.replicas", self.min_isr),
            ("unclean.leader.election.enable", &unclean),
        ])
        .unwrap()
    }
}

struct Cluster {
    simulation: Simulation,
    plan: Plan,
    nodes: BTreeMap<usize, Node>,
    running: BTreeMap<usize, BrokerHandle>,
    /// The acknowledged records that the cluster is expected to have.
    acknowledged: BTreeSet<Record>,
    next_value: u64,
}

impl Cluster {
    async fn form(simulation: Simulation) -> Cluster {
        let plan = Plan {
            has_dedicated_controller: simulation.below(2) == 0,
            min_isr: choose(&simulation, &["1", "2"]),
            elects_automatically: simulation.below(4) == 0,
            has_outdated_retention: false,
        };
        log::info!("{plan:?}");
        let controller = plan.has_dedicated_controller.then_some(CONTROLLER);
        let ids = BROKERS.into_iter().chain(controller);
        let mut cluster = Cluster {
            nodes: ids.map(|id| (id, simulation.node(&host(id)))).collect(),
            simulation,
            plan,
            running: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            next_value: 0,
        };
        cluster.start_all_but(None).await;
        let admin = connect(&cluster.simulation, &host(1));
        for (topic, replicas) in TOPICS {
            create_named(&admin, topic, &replicas).await;
        }
        cluster
    }

    fn node(&mut self, id: usize) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Starts the nodes that are down, a few seconds apart, and waits until they serve.
    async fn start_all_but(&mut self, absent: Option<usize>) {
        let is_due = |id: &usize| !self.running.contains_key(id) && Some(*id) != absent;
        let mut ids: Vec<usize> = self.nodes.keys().copied().filter(is_due).collect();
        let mut starts = Vec::new();
        while !ids.is_empty() {
            let id = ids.swap_remove(self.simulation.below(ids.len() as u64) as usize);
            let config = self.plan.config(id);
            starts.push((id, self.node(id).launch(config).await));
            self.pass_random(4000).await;
        }
        for (id, start) in starts {
            let started = tokio::time::timeout(8 * SETTLE, start).await;
            let started = started.unwrap_or_else(|_| panic!("node {id} does not start"));
            self.running.insert(id, started.unwrap().unwrap());
        }
    }

    async fn pass_random(&self, ms_max: u64) {
        let time = Duration::from_millis(self.simulation.below(ms_max));
        self.simulation.pass(time).await;
    }

    /// Produces with `acks=all` through whichever broker leads.
    async fn produce(&mut self) {
        for _ in 0..self.simulation.below(30) {
            let (topic, _) = choose(&self.simulation, &TOPICS);
            for broker in self.running.values() {
                self.next_value += 1;
                let value = self.next_value.to_string();
                let partition = broker.partition(topic, 0);
                if partition.send(value.clone()).await.is_ok() {
                    self.acknowledged.insert((topic, value.into()));
                }
            }
            self.pass_random(500).await;
        }
    }

    /// Ends a node's process in a random way. Most lose power.
    async fn fail(&mut self, id: usize) {
        let Some(handle) = self.running.remove(&id) else {
            return;
        };
        match self.simulation.below(5) {
            0 => handle.stop().await.unwrap(),
            1 => self.node(id).kill().await,
            _ => self.node(id).lose_power().await,
        }
    }

    /// Returns the brokers that have kept their disks.
    async fn strike(&mut self) -> Vec<usize> {
        self.produce().await;
        if self.simulation.below(2) == 0 {
            let lagging = choose(&self.simulation, &BROKERS);
            self.fail(lagging).await;
            self.simulation.pass(SETTLE).await;
            self.produce().await;
        }
        let mut survivors = BROKERS.to_vec();
        survivors.rotate_left(self.simulation.below(3) as usize);
        for id in survivors.iter().chain(&[CONTROLLER]) {
            self.fail(*id).await;
        }
        survivors.rotate_left(self.simulation.below(3) as usize);
        for id in survivors.split_off(1 + self.simulation.below(3) as usize) {
            let empty = self.simulation.node(&host(id));
            self.nodes.insert(id, empty);
        }
        log::info!("the brokers {survivors:?} have kept their disks");
        survivors
    }

    /// Makes the only voter with a disk the quorum, and perhaps restarts it before the others come.
    async fn recover_quorum(&mut self, id: usize) {
        self.plan.has_outdated_retention = true;
        let disk = self.node(id).disk();
        let metadata = Path::new(DIRECTORY);
        let log = SurvivingLog::read(&disk, metadata).unwrap().unwrap();
        let node = BrokerId(id.try_into().unwrap());
        let address = format!("{}:9093", host(id));
        log.recover(&disk, metadata, node, &address, self.simulation.now())
            .unwrap();
        for _ in 0..self.simulation.below(3) {
            if let Some(handle) = self.running.remove(&id) {
                handle.stop().await.unwrap();
            }
            let config = self.plan.config(id);
            let handle = self.node(id).start(config).await.unwrap();
            self.running.insert(id, handle);
            self.pass_random(4000).await;
        }
    }

    /// Follows the runbooks. Returns whether all replicas were compared.
    async fn recover(&mut self, survivors: &[usize]) -> bool {
        let is_dedicated = self.plan.has_dedicated_controller;
        if let (false, [only]) = (is_dedicated, survivors) {
            self.recover_quorum(*only).await;
        }
        let may_be_late = is_dedicated || survivors.len() == BROKERS.len();
        let late = may_be_late && self.simulation.below(3) == 0;
        let late = late.then(|| choose(&self.simulation, survivors));
        self.start_all_but(late).await;
        self.simulation.pass(SETTLE).await;
        let broker = host(*self.running.keys().next().unwrap());
        let operator = Client::of(&self.simulation, "operator", &broker, 9092);
        elect_unclean(&operator).await;
        self.produce().await;
        self.start_all_but(None).await;
        self.simulation.pass(SETTLE).await;
        // The only electable replica may have been the late one.
        elect_unclean(&operator).await;
        self.wait_until_in_sync().await;
        if std::mem::take(&mut self.plan.has_outdated_retention) {
            self.lift_hold().await;
        }
        late.is_none() && !self.plan.elects_automatically
    }

    /// Corrects the retention, and lifts the hold that the recovery has set.
    async fn lift_hold(&self) {
        for (id, broker) in &self.running {
            broker.reload(&self.plan.config(*id));
        }
        self.simulation.pass(SETTLE).await;
        set_hold(&self.running[&1], false).await;
    }

    async fn wait_until_in_sync(&self) {
        let is_in_sync = |(topic, _): &(&str, [i32; 3])| {
            let image = self.running[&1].image();
            image.topic(topic).unwrap().partitions[0].isr.len() == BROKERS.len()
        };
        for _ in 0..8 {
            self.simulation.pass(SETTLE).await;
            if TOPICS.iter().all(is_in_sync) {
                return;
            }
        }
        panic!(
            "the replicas are not in sync: {:?}",
            self.running[&1].image().topics
        );
    }

    /// Returns the records in all directories, on all disks, for whose name `topic_of` returns one.
    fn stored(&self, topic_of: impl Fn(&str) -> Option<String>) -> BTreeSet<Record> {
        let mut found = BTreeSet::new();
        for node in self.nodes.values() {
            let mut logs: BTreeMap<PathBuf, Vec<Vec<u8>>> = BTreeMap::new();
            for (path, bytes) in node.files() {
                if path.extension().is_some_and(|it| it == "log") {
                    let directory = path.parent().unwrap().to_owned();
                    logs.entry(directory).or_default().push(bytes);
                }
            }
            for (directory, segments) in logs {
                let name = topic_of(directory.file_name().unwrap().to_str().unwrap());
                let topic = TOPICS
                    .iter()
                    .find(|(topic, _)| Some(*topic) == name.as_deref());
                if let Some((topic, _)) = topic {
                    found.extend(intact_values(&segments).into_iter().map(|it| (*topic, it)));
                }
            }
        }
        found
    }

    /// Returns the topics that have a log on a disk whose checkpoints do not name them yet.
    fn unidentified_logs(&self) -> BTreeSet<&'static str> {
        let mut topics = BTreeSet::new();
        for node in self.nodes.values() {
            let disk = node.disk();
            let directory = Path::new(DIRECTORY);
            let known = read_topic_ids(&*disk, directory).unwrap_or_default();
            topics.extend(TOPICS.iter().map(|(topic, _)| *topic).filter(|topic| {
                disk.exists(&directory.join(format!("{topic}-0"))).unwrap()
                    && !known.contains_key(&TopicPartition::new(*topic, 0))
            }));
        }
        topics
    }

    async fn served(&self) -> BTreeSet<Record> {
        let mut found = BTreeSet::new();
        for (topic, _) in TOPICS {
            let leader = self.running[&1].image().topic(topic).unwrap().partitions[0].leader;
            let partition = self.running[&(leader.0 as usize)].partition(topic, 0);
            let end = partition.offsets().await.unwrap().end;
            let mut records = partition.stream(Offset::ZERO);
            for _ in 0..end.0 {
                found.insert((topic, records.next().await.unwrap().unwrap().value.unwrap()));
            }
        }
        found
    }
}

/// Returns the values in consecutive segments, up to the first batch that is torn or missing.
fn intact_values(segments: &[Vec<u8>]) -> Vec<Bytes> {
    let mut values = Vec::new();
    let mut next = None;
    for batch in segments
        .iter()
        .flat_map(|bytes| batches(bytes).map_while(Result::ok))
    {
        let (header, bytes) = batch;
        if !verify_crc(bytes) || next.is_some_and(|next| next != header.base_offset) {
            break;
        }
        next = Some(header.next_offset());
        let name = TopicPartition::new("", 0);
        let offsets = header.base_offset..header.next_offset();
        let records = ConsumerRecords::new(&name, Bytes::copy_from_slice(bytes), offsets, 1 << 20);
        values.extend(records.filter_map(|record| record.unwrap().value));
    }
    values
}

#[test]
fn a_disaster_recovery_keeps_every_record_that_a_disk_still_has() {
    for seed in seeds(6) {
        Simulation::run(seed, async |simulation| {
            init_logging(&simulation);
            let mut cluster = Cluster::form(simulation).await;
            for _ in 0..DISASTERS {
                let survivors = cluster.strike().await;
                let on_disks = cluster.stored(|name| Some(name.strip_suffix("-0")?.to_owned()));
                cluster
                    .acknowledged
                    .retain(|record| on_disks.contains(record));
                let unidentified = cluster.unidentified_logs();
                let was_compared = cluster.recover(&survivors).await;
                let served = cluster.served().await;
                let stray = |name: &str| {
                    let (topic, _) = name.strip_suffix("-stray")?.split_once('-')?;
                    unidentified.contains(topic).then(|| topic.to_owned())
                };
                let mut missing = &(&cluster.acknowledged - &served) - &cluster.stored(stray);
                if !was_compared {
                    let truncated =
                        |name: &str| Some(Truncated::parse(name)?.partition.topic.to_string());
                    missing = &missing - &cluster.stored(truncated);
                }
                assert!(
                    missing.is_empty(),
                    "records were destroyed: {missing:?}, seed {seed}"
                );
                cluster.acknowledged = served;
            }
        });
    }
}
