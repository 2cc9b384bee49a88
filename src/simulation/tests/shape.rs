//! How the brokers of a trial are configured. Each seed has other settings, since a fault may hide behind any default.

use super::cluster::config_with;
use crate::config::ServerConfig;
use crate::simulation::Simulation;

type Setting = (&'static str, &'static str);

const CONTROLLERS: &str = "broker-1:9093,broker-2:9093,broker-3:9093";

/// What every broker has, unless something below says otherwise.
const USUAL: &[Setting] = &[
    ("log.dirs", "/one,/two"),
    ("milena.data.threads", "2"),
    ("log.roll.ms", "600000"),
    ("log.retention.check.interval.ms", "60000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("log.segment.delete.delay.ms", "10000"),
    ("offsets.topic.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
];

const OF_CLUSTERS: &[Setting] = &[
    ("default.replication.factor", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("min.insync.replicas", "2"),
];

/// Each of these is there in one trial of three. They make small logs behave as large ones do, and rare events frequent.
const UNUSUAL: &[Setting] = &[
    ("log.roll.ms", "60000"),
    ("metadata.log.max.record.bytes.between.snapshots", "20000"),
    ("log.index.interval.bytes", "100"),
    ("compression.type", "lz4"),
    ("log.flush.offset.checkpoint.interval.ms", "2000"),
    ("milena.data.threads", "1"),
    ("milena.disk.threads.per.log.dir", "1"),
    ("milena.open.files.max", "64"),
    ("milena.scrub.interval.ms", "120000"),
    ("offsets.load.buffer.size", "1000"),
    ("transaction.state.log.load.buffer.size", "1000"),
    ("max.incremental.fetch.session.cache.slots", "1"),
    ("replica.fetch.max.bytes", "2000"),
    ("replica.fetch.response.max.bytes", "3000"),
    ("replica.high.watermark.checkpoint.interval.ms", "600000"),
    ("replica.lag.time.max.ms", "3000"),
    ("num.replica.fetchers", "2"),
    ("broker.session.timeout.ms", "3000"),
    ("leader.imbalance.check.interval.seconds", "20"),
];

/// What a trial is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    /// One, or three that are a cluster.
    pub(super) machines: usize,
    /// Whether each write is flushed before it is acknowledged.
    pub(super) flushes: bool,
    unusual: [Option<Setting>; UNUSUAL.len()],
}

impl Shape {
    pub(super) fn draw(simulation: &Simulation, machines: usize) -> Shape {
        let unusual = |at: usize| (simulation.below(3) == 0).then_some(UNUSUAL[at]);
        Shape {
            machines,
            flushes: simulation.below(2) == 0,
            unusual: std::array::from_fn(unusual),
        }
    }

    /// That of the broker with this id; the fourth has no vote.
    pub(super) fn config(self, id: usize) -> ServerConfig {
        let flush = self.flushes.then_some(("log.flush.interval.messages", "1"));
        let mut settings: Vec<_> = self.unusual.into_iter().flatten().chain(flush).collect();
        for usual in USUAL {
            if settings.iter().all(|(key, _)| *key != usual.0) {
                settings.push(*usual);
            }
        }
        let host = format!("broker-{id}");
        let (node, listener) = (id.to_string(), format!("PLAINTEXT://{host}:9092"));
        if self.machines == 1 {
            settings.push(("listeners", &listener));
            return ServerConfig::embedded(&settings).unwrap();
        }
        settings.extend(OF_CLUSTERS);
        if id <= 3 {
            return config_with(&host, id, &settings);
        }
        settings.extend([
            ("process.roles", "broker"),
            ("node.id", &node),
            ("listeners", &listener),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.bootstrap.servers", CONTROLLERS),
        ]);
        ServerConfig::of(&settings).unwrap()
    }
}
