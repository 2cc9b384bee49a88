//! The plan of a trial, drawn from its seed: the cluster's layout and settings, and the enabled
//! faults and workloads.
//!
//! Each seed enables only a random subset (swarm testing), so that a combination of a few rare
//! events fills a whole trial. Invariant: no plan combines faults under which Kafka's contract
//! allows the loss of acknowledged records.

use std::sync::Arc;

use super::faults::{FLOOR_BYTES, Fault};
use super::overload::TINY_REQUEST_BYTES;
use super::slowness::Slowness;
use super::tiering;
use crate::simulation::Simulation;
use milena_actors::runtime::probe::Point;
use milena_config::ServerConfig;
use milena_tier::{ObjectStore, SeededStore};

type Setting = (&'static str, &'static str);

/// Dedicated controllers have the node ids from this one on.
const FIRST_CONTROLLER: usize = 11;
/// The broker that joins and leaves a running cluster. It is not a voter.
pub(super) const EXTRA_BROKER: usize = 4;

/// Settings of every node. The intervals are short, so that a trial of two minutes rolls, compacts
/// and deletes segments.
const COMMON: &[Setting] = &[
    ("log.dirs", "/one,/two"),
    // The trial must not depend on the memory of the machine.
    ("milena.memory.bytes", "17179869184"),
    ("milena.data.threads", "2"),
    ("log.roll.ms", "40000"),
    ("log.retention.check.interval.ms", "10000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("log.segment.delete.delay.ms", "10000"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("milena.share.state.prune.interval.ms", "10000"),
    ("group.initial.rebalance.delay.ms", "0"),
];

const REPLICATED: &[Setting] = &[
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    ("min.insync.replicas", "2"),
    ("controller.listener.names", "CONTROLLER"),
];

/// Each of these applies with a probability of one third. They make small logs behave like large
/// ones, and rare events frequent.
const UNUSUAL: &[Setting] = &[
    ("log.roll.ms", "10000"),
    ("metadata.log.max.record.bytes.between.snapshots", "20000"),
    ("log.index.interval.bytes", "100"),
    ("compression.type", "lz4"),
    ("log.flush.offset.checkpoint.interval.ms", "2000"),
    ("milena.data.threads", "1"),
    ("milena.disk.threads.per.log.dir", "1"),
    ("milena.open.files.max", "64"),
    ("milena.scrub.interval.ms", "60000"),
    ("offsets.load.buffer.size", "1000"),
    ("transaction.state.log.load.buffer.size", "1000"),
    (
        "share.coordinator.snapshot.update.records.per.snapshot",
        "3",
    ),
    ("max.incremental.fetch.session.cache.slots", "1"),
    ("replica.fetch.max.bytes", "2000"),
    ("replica.fetch.response.max.bytes", "3000"),
    ("replica.high.watermark.checkpoint.interval.ms", "600000"),
    ("replica.lag.time.max.ms", "3000"),
    ("num.replica.fetchers", "2"),
    ("broker.session.timeout.ms", "3000"),
    ("leader.imbalance.check.interval.seconds", "20"),
    ("milena.memory.bytes", "67108864"),
    ("milena.requests.per.connection.max", "2"),
    ("milena.request.bytes.per.connection.max", "1000"),
    ("milena.unflushed.bytes.max", "1048576"),
    ("milena.sendfile.bytes.min", "0"),
    ("max.connections", "96"),
];

/// No journal, two that are often full, and one that lasts for seconds.
const JOURNAL_BYTES: &[&str] = &["0", "16384", "131072", "1048576"];

/// Which nodes a trial has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// One broker.
    Single,
    /// Three nodes that are brokers and voters.
    Combined,
    /// Like `Combined`, but grown from a single broker.
    Grown,
    /// Three brokers, and this many nodes that are only controllers.
    Dedicated(usize),
}

/// Activity beside the producers and consumers that every trial has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    CompactionAndRetention,
    ConsumerGroup,
    StreamsGroup,
    ShareGroup,
    DeleteRecords,
    TopicChurn,
    ConfigAppends,
    Transactions,
    Reassignments,
    /// Balances, replication factor changes and maintenance mode.
    Rebalancing,
    /// `milena.balance.enable`.
    AutomaticBalancing,
    UncleanTopic,
    VoterChanges,
    SettingChanges,
    /// Between rounds of faults, a fourth broker joins or leaves.
    Resizing,
    /// Between rounds of faults, a node loses its unflushed writes or its disk.
    DataLoss,
    /// Between rounds of faults, bits flip in any files of one node.
    FlippedBits,
    /// Between rounds of faults, a log directory is removed or declared lost, and later returns.
    LostDirectory,
    /// Many clients connect and write at once, during faults and between them.
    Bursts,
    SchemaRegistry,
}

const SINGLE_BROKER_WORKLOADS: &[Workload] = &[
    Workload::CompactionAndRetention,
    Workload::ConsumerGroup,
    Workload::StreamsGroup,
    Workload::ShareGroup,
    Workload::DeleteRecords,
    Workload::TopicChurn,
    Workload::ConfigAppends,
    Workload::Bursts,
];

const CLUSTER_WORKLOADS: &[Workload] = &[
    Workload::Transactions,
    Workload::Reassignments,
    Workload::Rebalancing,
    Workload::AutomaticBalancing,
    Workload::UncleanTopic,
    Workload::VoterChanges,
    Workload::SettingChanges,
    Workload::Resizing,
    Workload::DataLoss,
    Workload::FlippedBits,
    Workload::LostDirectory,
];

/// Everything that the seed decides before a trial starts.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) layout: Layout,
    /// How many entries the metadata log has before the trial's topics are created.
    pub(super) metadata_history: u64,
    pub(super) faults: Vec<Fault>,
    /// The points at which faults are aimed, and steps are delayed.
    pub(super) points: Vec<Point>,
    workloads: Vec<Workload>,
    /// Whether each write is flushed before it is acknowledged.
    pub(super) flushes: bool,
    /// `milena.journal.bytes`.
    journal_bytes: &'static str,
    replication_factor: &'static str,
    has_racks: bool,
    /// Whether the request memory holds only a few small requests.
    has_tiny_pools: bool,
    /// One list for all nodes, or several, of which each node takes one.
    unusual: Vec<Vec<Setting>>,
    /// The node from whose configuration `/two` is removed at the moment.
    pub(super) has_one_directory: Option<usize>,
    pub(super) slowness: Slowness,
    /// The store that all nodes share, if the topics are tiered.
    pub(super) store: Option<SeededStore>,
}

/// Picks one of `items` at random.
pub(super) fn choose<T: Copy>(simulation: &Simulation, items: &[T]) -> T {
    items[simulation.below(items.len() as u64) as usize]
}

/// Picks each of `items` with a probability of one in `one_in`.
fn subset<T: Copy>(simulation: &Simulation, items: &[T], one_in: u64) -> Vec<T> {
    items
        .iter()
        .filter(|_| simulation.below(one_in) == 0)
        .copied()
        .collect()
}

impl Plan {
    /// The plan for one broker, which gets all workloads and faults that apply to it.
    pub(super) fn for_single_broker(simulation: &Simulation) -> Plan {
        let mut plan = Plan::draw(simulation, Layout::Single);
        plan.faults = Fault::OF_SINGLE_BROKER.to_vec();
        plan.workloads = SINGLE_BROKER_WORKLOADS.to_vec();
        plan.remove_unsafe_combinations();
        plan
    }

    pub(super) fn for_cluster(simulation: &Simulation) -> Plan {
        let dedicated = Layout::Dedicated(choose(simulation, &[1, 3]));
        let layout = choose(simulation, &[Layout::Combined, Layout::Grown, dedicated]);
        let mut plan = Plan::draw(simulation, layout);
        let workloads = [SINGLE_BROKER_WORKLOADS, CLUSTER_WORKLOADS].concat();
        plan.workloads = subset(simulation, &workloads, 2);
        // Longer than one append request, or than the entries that a snapshot leaves in the log.
        plan.metadata_history = match layout {
            Layout::Grown => choose(simulation, &[0, 400, 400, 700]),
            _ if simulation.below(8) == 0 => 1200,
            _ => 0,
        };
        while plan.faults.is_empty() {
            plan.faults = subset(simulation, Fault::ALL, choose(simulation, &[2, 4, 6]));
            // It can hit only one node in a round, and so needs more weight than the others.
            if simulation.below(4) == 0 {
                plan.faults.extend([Fault::ReplaceDisk; 2]);
            }
            plan.remove_unsafe_combinations();
        }
        plan
    }

    /// A plan whose links, disks or nodes are slow for the whole trial. It has no unusual settings,
    /// whose short timeouts and small fetches assume a fast cluster.
    pub(super) fn for_slow_cluster(simulation: &Simulation) -> Plan {
        let mut plan = Plan::for_cluster(simulation);
        plan.slowness = Slowness::draw(simulation);
        plan.unusual = vec![Vec::new()];
        plan.has_tiny_pools = false;
        plan.metadata_history = 0;
        plan.disable(Workload::Bursts);
        // A disk that does two jobs a second cannot flush each write of the workloads.
        plan.flushes &= !plan.slowness.has_slow_disks();
        plan.remove_unsafe_combinations();
        plan
    }

    /// A plan for a broker or a cluster that has a journal and often loses power.
    pub(super) fn for_journal(simulation: &Simulation) -> Plan {
        let mut plan = if simulation.below(2) == 0 {
            Plan::for_single_broker(simulation)
        } else {
            Plan::for_cluster(simulation)
        };
        plan.flushes = true;
        plan.journal_bytes = choose(simulation, &JOURNAL_BYTES[1..]);
        plan.metadata_history = 0;
        plan.faults.retain(|fault| *fault != Fault::ReplaceDisk);
        plan.faults.extend([Fault::PowerLoss; 3]);
        plan
    }

    /// A plan without other faults, which damages one disk after the other.
    pub(super) fn for_damage(simulation: &Simulation) -> Plan {
        use Workload::{
            CompactionAndRetention, ConsumerGroup, DeleteRecords, ShareGroup, Transactions,
        };
        let mut plan = Plan::draw(simulation, Layout::Combined);
        plan.workloads = subset(
            simulation,
            &[ConsumerGroup, DeleteRecords, ShareGroup, Transactions],
            2,
        );
        plan.workloads.push(CompactionAndRetention);
        if simulation.below(4) == 0 {
            return plan.tiered(simulation);
        }
        plan
    }

    /// A plan for a grown cluster whose nodes lose their disks, and are interrupted while they copy
    /// the metadata log. Few plans of [`Plan::for_cluster`] combine these.
    pub(super) fn for_replaced_disks(simulation: &Simulation) -> Plan {
        let mut plan = Plan::draw(simulation, Layout::Grown);
        plan.metadata_history = choose(simulation, &[400, 700]);
        plan.workloads = vec![Workload::ConfigAppends];
        plan.faults = vec![Fault::ReplaceDisk, Fault::Kill];
        plan.points = vec![
            Point::MetadataCatchingUp,
            Point::MetadataSnapshotInstalled,
            Point::VotersChanging,
        ];
        plan
    }

    /// Replaces the plan's workloads with one.
    pub(super) fn with_only(mut self, workload: Workload) -> Plan {
        self.workloads = vec![workload];
        self
    }

    /// Adds a workload that is safe under all faults.
    pub(super) fn with(mut self, workload: Workload) -> Plan {
        self.workloads.push(workload);
        self
    }

    /// Adds tiered storage to the plan.
    pub(super) fn tiered(mut self, simulation: &Simulation) -> Plan {
        self.store = Some(SeededStore::new(simulation.number()));
        self
    }

    pub(super) fn is_tiered(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn object_store(&self) -> Option<Arc<dyn ObjectStore>> {
        Some(Arc::new(self.store.clone()?))
    }

    fn draw(simulation: &Simulation, layout: Layout) -> Plan {
        let variants = choose(simulation, &[1, 4]);
        let unusual = (0..variants).map(|_| subset(simulation, UNUSUAL, 3));
        Plan {
            layout,
            metadata_history: 0,
            faults: Vec::new(),
            points: subset(simulation, Point::ALL, 2),
            workloads: Vec::new(),
            flushes: simulation.below(2) == 0,
            journal_bytes: choose(simulation, JOURNAL_BYTES),
            replication_factor: choose(simulation, &["2", "3"]),
            has_racks: simulation.below(3) == 0,
            has_tiny_pools: simulation.below(2) == 0,
            unusual: unusual.collect(),
            has_one_directory: None,
            slowness: Slowness::default(),
            store: None,
        }
    }

    /// A power loss destroys unflushed writes. A replaced disk destroys one copy of every record
    /// and one vote, so the second copy and the other votes must stay intact.
    fn remove_unsafe_combinations(&mut self) {
        if !self.flushes {
            self.faults.retain(|fault| *fault != Fault::PowerLoss);
        }
        if self.replaces_disks() {
            self.faults.retain(|fault| !fault.damages_disk());
            self.disable(Workload::SettingChanges);
        }
        if self.replaces_disks() || self.voters().len() == 1 {
            self.disable(Workload::VoterChanges);
        }
    }

    fn disable(&mut self, disabled: Workload) {
        self.workloads.retain(|workload| *workload != disabled);
    }

    pub(super) fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    /// Whether a disk can be replaced in the middle of other faults. Every partition then needs two
    /// replicas.
    pub(super) fn replaces_disks(&self) -> bool {
        self.faults.contains(&Fault::ReplaceDisk)
    }

    /// Whether every copy of a deleted partition may be lost, so that it stays offline when its topic
    /// is restored.
    pub(super) fn may_lose_copies(&self) -> bool {
        use Fault::{FailedDirectory, FillingDisks, FullDisk, PowerLoss, ReplaceDisk};
        use Workload::{DataLoss, FlippedBits, LostDirectory, Resizing};
        let faults = [
            FailedDirectory,
            FillingDisks,
            FullDisk,
            PowerLoss,
            ReplaceDisk,
        ];
        let workloads = [DataLoss, FlippedBits, LostDirectory, Resizing];
        faults.iter().any(|fault| self.faults.contains(fault))
            || workloads.iter().any(|workload| self.has(*workload))
    }

    /// How many brokers there are at the start.
    pub(super) fn brokers(&self) -> usize {
        if self.layout == Layout::Single { 1 } else { 3 }
    }

    /// The node ids of the voters.
    pub(super) fn voters(&self) -> Vec<usize> {
        match self.layout {
            Layout::Dedicated(count) => (FIRST_CONTROLLER..FIRST_CONTROLLER + count).collect(),
            _ => (1..=self.brokers()).collect(),
        }
    }

    /// The configuration of node `id` in a cluster with these voters.
    pub(super) fn config(&self, id: usize, voters: &[usize]) -> ServerConfig {
        let mut config = self.validated_config(id, voters);
        if self.has_tiny_pools {
            // The key cannot be this low without also limiting the size of a request.
            config.limits.queued_request_bytes_max = Some(TINY_REQUEST_BYTES);
        }
        config
    }

    fn validated_config(&self, id: usize, voters: &[usize]) -> ServerConfig {
        let flush = self.flushes.then_some(("log.flush.interval.messages", "1"));
        let unusual = &self.unusual[id % self.unusual.len()];
        let mut settings: Vec<(&str, &str)> = unusual.iter().copied().chain(flush).collect();
        settings.push(("milena.journal.bytes", self.journal_bytes));
        let is_overridden = |key| unusual.iter().any(|(unusual, _)| *unusual == key);
        settings.extend(COMMON.iter().filter(|(key, _)| !is_overridden(*key)));
        if self.has_one_directory == Some(id) {
            settings.retain(|(key, _)| *key != "log.dirs");
            settings.push(("log.dirs", "/one"));
        }
        let floor = FLOOR_BYTES.to_string();
        if self.faults.contains(&Fault::FillingDisks) {
            settings.push(("milena.disk.free.bytes.min", &floor));
        }
        let registry = format!("{}:8081", host(id));
        if self.has(Workload::SchemaRegistry) {
            settings.extend([
                ("milena.registry.enable", "true"),
                ("milena.registry.listener", &registry),
            ]);
        }
        if self.is_tiered() {
            settings.extend(tiering::BROKER_SETTINGS);
        }
        if self.layout == Layout::Single {
            settings.push(("listeners", "PLAINTEXT://broker-1:9092"));
            return ServerConfig::embedded(&settings).unwrap();
        }
        settings.extend(REPLICATED);
        if self.has(Workload::AutomaticBalancing) {
            settings.push(("milena.balance.enable", "true"));
        }
        settings.push(("default.replication.factor", self.replication_factor));
        if self.has_racks && is_broker(id) {
            settings.push(("broker.rack", ["east", "west"][id % 2]));
        }
        let identity = identity(id, voters);
        settings.extend(identity.iter().map(|(key, value)| (*key, value.as_str())));
        ServerConfig::of(&settings).unwrap()
    }
}

/// The id, roles and addresses of a node.
fn identity(id: usize, voters: &[usize]) -> [(&'static str, String); 4] {
    let for_clients = format!("PLAINTEXT://{}:9092", host(id));
    let for_nodes = format!("CONTROLLER://{}:9093", host(id));
    let (roles, listeners) = match (is_broker(id), voters.contains(&id)) {
        (true, true) => ("broker,controller", format!("{for_clients},{for_nodes}")),
        (true, false) => ("broker", for_clients),
        (false, _) => ("controller", for_nodes),
    };
    let list = |entry: fn(&usize) -> String| voters.iter().map(entry).collect::<Vec<_>>().join(",");
    let quorum = if voters.contains(&id) {
        let voters = list(|id| format!("{id}@{}:9093", host(*id)));
        ("controller.quorum.voters", voters)
    } else {
        let servers = list(|id| format!("{}:9093", host(*id)));
        ("controller.quorum.bootstrap.servers", servers)
    };
    [
        ("node.id", id.to_string()),
        ("process.roles", roles.to_owned()),
        ("listeners", listeners),
        quorum,
    ]
}

pub(super) fn is_broker(id: usize) -> bool {
    id < FIRST_CONTROLLER
}

/// The name of a node on the network.
pub(super) fn host(id: usize) -> String {
    let role = if is_broker(id) {
        "broker"
    } else {
        "controller"
    };
    format!("{role}-{id}")
}
