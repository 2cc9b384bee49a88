//! Measures consumer group lag every `milena.lag.interval.ms`. Each scrape reports the latest
//! measurement.
//!
//! A broker reports only the groups that it coordinates, so each group appears once in the cluster.
//! The metric names are those of kafka_exporter, and of Burrow for the status. Invariant: at most
//! `milena.metrics.partitions.max` group partitions are tracked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::BrokerView;
use super::end_offsets::{EndOffsets, Ends, Peers};
use milena_actors::groups::commits::{GroupCommits, ReadCommits};
use milena_actors::groups::router::GroupRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_coordination::lag::{LagStatus, LagWindow};
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::{Offset, TopicPartition};

/// The timeout for reading the committed offsets from the coordinator's shards.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The lag of one group on one partition.
struct GroupPartition {
    group: Arc<str>,
    partition: TopicPartition,
    committed: Offset,
    lag: i64,
    status: LagStatus,
}

/// The result of the latest measurement.
#[derive(Default)]
pub(super) struct LagReport {
    partitions: Vec<GroupPartition>,
    /// The number of group partitions omitted because of the limit.
    pub(super) left_out: usize,
}

/// The dependencies and settings of the measurement.
pub(super) struct LagParts {
    pub(super) groups: GroupRouter,
    pub(super) clock: Clock,
    pub(super) interval: Duration,
    pub(super) partitions_max: usize,
}

/// The periodic task that measures lag and keeps each partition's evaluation window.
pub(super) struct LagMonitor {
    view: Arc<BrokerView>,
    parts: LagParts,
    ends: EndOffsets,
    windows: BTreeMap<(Arc<str>, TopicPartition), LagWindow>,
}

impl LagMonitor {
    pub(super) fn new(view: Arc<BrokerView>, parts: LagParts, peers: Peers) -> LagMonitor {
        let log_dirs = Arc::clone(&view.log_dirs);
        LagMonitor {
            ends: EndOffsets::new(view.broker, log_dirs, peers),
            windows: BTreeMap::new(),
            view,
            parts,
        }
    }

    /// Measures at each interval and publishes the report.
    pub(super) async fn run(mut self, published: Arc<ArcSwap<LagReport>>) {
        loop {
            // After a timeout, the previous report stays.
            if let Some(report) = self.measure().await {
                published.store(Arc::new(report));
            }
            tokio::time::sleep(self.parts.interval).await;
        }
    }

    async fn measure(&mut self) -> Option<LagReport> {
        let groups = self.commits().await?;
        let partitions = groups
            .iter()
            .flat_map(|group| &group.offsets)
            .map(|it| TopicPartition::new(Arc::clone(&it.topic), it.partition))
            .collect();
        let image = self.view.image.load_full();
        let ends = self.ends.find(&image, partitions).await;
        Some(self.evaluate(groups, &ends))
    }

    /// Returns the committed offsets of the groups that this broker coordinates.
    async fn commits(&self) -> Option<Vec<GroupCommits>> {
        let room = Arc::new(AtomicUsize::new(self.parts.partitions_max));
        let shards = self.parts.groups.shards();
        let (slots, replies) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            let room = Arc::clone(&room);
            shard.do_send(ReadCommits { room, slot });
        }
        let replies = tokio::time::timeout(TIMEOUT, replies.all()).await.ok()?;
        Some(replies.into_iter().flatten().flatten().collect())
    }

    fn evaluate(&mut self, groups: Vec<GroupCommits>, ends: &Ends) -> LagReport {
        let now = self.parts.clock.wall();
        let mut before = std::mem::take(&mut self.windows);
        let mut report = LagReport::default();
        for group in groups {
            report.left_out += group.left_out;
            for committed in group.offsets {
                let partition = TopicPartition::new(committed.topic, committed.partition);
                let key = (Arc::clone(&group.group), partition.clone());
                let mut window = before.remove(&key).unwrap_or_default();
                // Without an end offset, skip the partition but keep its window.
                if let Some(end) = ends.get(&partition).copied() {
                    window.record(committed.offset, committed.at, end, now);
                    report.partitions.push(GroupPartition {
                        group: Arc::clone(&group.group),
                        partition,
                        committed: committed.offset,
                        lag: (end - committed.offset).max(0),
                        status: window.status(end, now),
                    });
                }
                self.windows.insert(key, window);
            }
        }
        report
    }
}

/// Returns Burrow's group status for the worst partition status: OK, WARN, or ERR (3).
fn group_status(worst: LagStatus) -> i32 {
    match worst {
        LagStatus::Ok | LagStatus::Warning => worst as i32,
        LagStatus::Stop | LagStatus::Stall | LagStatus::Rewind => 3,
    }
}

impl LagReport {
    pub(super) fn write(&self, text: &mut Exposition, cluster: &str) {
        let mut family = |name, help, value: fn(&GroupPartition) -> i64| {
            text.family(name, Kind::Gauge, help);
            for row in &self.partitions {
                let partition = row.partition.partition.to_string();
                let labels = labels(&[
                    ("consumergroup", &row.group),
                    ("topic", &row.partition.topic),
                    ("partition", &partition),
                ]);
                text.value(&labels, value(row));
            }
        };
        family(
            "kafka_consumergroup_current_offset",
            "The committed offset of a consumer group",
            |row| row.committed.0,
        );
        family(
            "kafka_consumergroup_lag",
            "The high watermark minus the committed offset",
            |row| row.lag,
        );
        text.family(
            "burrow_kafka_topic_partition_status",
            Kind::Gauge,
            "The lag status of a group on a partition: 1 OK, 2 WARN, 4 STOP, 5 STALL, 6 REWIND",
        );
        let mut groups: BTreeMap<&str, LagStatus> = BTreeMap::new();
        for row in &self.partitions {
            let partition = row.partition.partition.to_string();
            let labels = labels(&[
                ("cluster", cluster),
                ("consumer_group", &row.group),
                ("topic", &row.partition.topic),
                ("partition", &partition),
            ]);
            text.value(&labels, row.status as i32);
            let worst = groups.entry(&row.group).or_insert(LagStatus::Ok);
            *worst = row.status.max(*worst);
        }
        text.family(
            "burrow_kafka_consumer_status",
            Kind::Gauge,
            "The lag status of a group: 1 OK, 2 WARN, 3 ERR",
        );
        for (group, worst) in groups {
            let labels = labels(&[("cluster", cluster), ("consumer_group", group)]);
            text.value(&labels, group_status(worst));
        }
    }
}
