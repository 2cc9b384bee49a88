//! Measures consumer group lag every `milena.lag.interval.ms`. Each scrape reports the latest
//! measurement.
//!
//! A broker reports only the groups that it coordinates, so each group appears once in the cluster.
//! The metric names are those of kafka_exporter and of Burrow. Invariant: at most
//! `milena.metrics.partitions.max` group partitions are tracked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use super::BrokerView;
use super::end_offsets::{EndOffsets, Ends};
use milena_actors::groups::commits::{GroupCommits, ReadCommits};
use milena_actors::groups::router::GroupRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_coordination::lag::{Commit, LagStatus, LagWindow};
use milena_metadata::Image;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, TopicPartition};

/// The timeout for reading the committed offsets from the coordinator's shards.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The serialized form of [`LagStatus`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "LagStatus")]
pub(super) enum SerializedStatus {
    Ok,
    Warning,
    Stop,
    Stall,
    Rewind,
}

/// A commit in the evaluation window. It serializes as in Burrow's responses.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SampledCommit {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    #[serde(rename = "observedAt")]
    observed_at: i64,
    lag: Option<i64>,
}

impl From<&Commit> for SampledCommit {
    fn from(commit: &Commit) -> SampledCommit {
        SampledCommit {
            offset: commit.offset.0,
            timestamp: commit.at.0,
            observed_at: commit.observed_at.0,
            lag: commit.lag,
        }
    }
}

/// The lag of one group on one partition.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PartitionLag {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) lag: i64,
    #[serde(with = "SerializedStatus")]
    pub(super) status: LagStatus,
    /// The oldest and the newest commit in the window, and the number of its commits.
    pub(super) first: SampledCommit,
    pub(super) last: SampledCommit,
    pub(super) commits: usize,
}

/// The result of the latest measurement.
#[derive(Default)]
pub(super) struct LagReport {
    /// The groups that have committed offsets, with their partitions sorted by topic. Partitions
    /// without a known end offset are omitted.
    pub(super) groups: BTreeMap<Arc<str>, Vec<PartitionLag>>,
    /// The number of group partitions omitted because of the limit.
    pub(super) left_out: usize,
    /// The partitions of `__consumer_offsets` that the broker led when it measured.
    pub(super) shards: Vec<usize>,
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
    pub(super) fn new(view: Arc<BrokerView>, parts: LagParts) -> LagMonitor {
        LagMonitor {
            ends: EndOffsets::default(),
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
        let shards = led_shards(&self.view.image.load(), self.view.broker);
        let groups = self.commits().await?;
        let partitions = groups
            .iter()
            .flat_map(|group| &group.offsets)
            .map(|it| TopicPartition::new(Arc::clone(&it.topic), it.partition))
            .collect();
        let image = self.view.image.load_full();
        let ends = self.ends.find(&self.view, &image, partitions).await;
        Some(LagReport {
            shards,
            ..self.evaluate(groups, &ends)
        })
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
            if group.offsets.is_empty() && group.left_out == 0 {
                continue;
            }
            let rows = report.groups.entry(Arc::clone(&group.group)).or_default();
            for committed in group.offsets {
                let partition = TopicPartition::new(committed.topic, committed.partition);
                let key = (Arc::clone(&group.group), partition.clone());
                let mut window = before.remove(&key).unwrap_or_default();
                // Without an end offset, skip the partition but keep its window.
                if let Some(end) = ends.get(&partition).copied() {
                    match committed.at {
                        Some(at) => window.record(committed.offset, at, end, now),
                        None => window.record_progress(committed.offset, end, now),
                    }
                    let commits = window.commits();
                    let bounds = commits.front().zip(commits.back());
                    rows.extend(bounds.map(|(first, last)| PartitionLag {
                        topic: partition.topic,
                        partition: partition.partition,
                        lag: (end - committed.offset).max(0),
                        status: window.status(end, now),
                        first: first.into(),
                        last: last.into(),
                        commits: commits.len(),
                    }));
                }
                self.windows.insert(key, window);
            }
        }
        report
    }
}

/// Returns the partitions of `__consumer_offsets` that `broker` leads.
fn led_shards(image: &Image, broker: BrokerId) -> Vec<usize> {
    let topic = image.topic(CONSUMER_OFFSETS);
    let partitions = topic.iter().flat_map(|topic| &topic.partitions);
    partitions
        .enumerate()
        .filter(|(_, partition)| partition.leader == broker)
        .map(|(index, _)| index)
        .collect()
}

/// Returns the worst status of these partitions.
pub(super) fn worst_status(rows: &[PartitionLag]) -> LagStatus {
    let statuses = rows.iter().map(|row| row.status);
    statuses.max().unwrap_or(LagStatus::Ok)
}

/// Returns the sum of the lag of these partitions.
pub(super) fn total_lag(rows: &[PartitionLag]) -> i64 {
    rows.iter().fold(0, |sum, row| sum.saturating_add(row.lag))
}

/// Returns the number and the name of Burrow's status of a group.
pub(super) fn group_status(rows: &[PartitionLag]) -> (i64, &'static str) {
    match worst_status(rows) {
        LagStatus::Ok => (1, "OK"),
        LagStatus::Warning => (2, "WARN"),
        LagStatus::Stop | LagStatus::Stall | LagStatus::Rewind => (3, "ERR"),
    }
}

const COMMITTED: &str = "The committed offset of a consumer group";
const LAG: &str = "The high watermark minus the committed offset";

/// The name, help and value of a metric family.
type Family<T> = (&'static str, &'static str, fn(&T) -> i64);

const PARTITION_FAMILIES: [Family<PartitionLag>; 5] = [
    ("kafka_consumergroup_current_offset", COMMITTED, |row| {
        row.last.offset
    }),
    ("kafka_consumergroup_lag", LAG, |row| row.lag),
    ("burrow_kafka_consumer_current_offset", COMMITTED, |row| {
        row.last.offset
    }),
    ("burrow_kafka_consumer_partition_lag", LAG, |row| row.lag),
    (
        "burrow_kafka_topic_partition_status",
        "The lag status of a group on a partition: 1 OK, 2 WARN, 4 STOP, 5 STALL, 6 REWIND",
        |row| row.status as i64,
    ),
];

const GROUP_FAMILIES: [Family<[PartitionLag]>; 2] = [
    (
        "burrow_kafka_consumer_status",
        "The lag status of a group: 1 OK, 2 WARN, 3 ERR",
        |rows| group_status(rows).0,
    ),
    (
        "burrow_kafka_consumer_lag_total",
        "The sum of a group's lag on all partitions",
        total_lag,
    ),
];

impl LagReport {
    pub(super) fn write(&self, text: &mut Exposition, cluster: &str) {
        for (name, help, value) in PARTITION_FAMILIES {
            text.family(name, Kind::Gauge, help);
            for (group, rows) in &self.groups {
                let of_group: &[(&str, &str)] = if name.starts_with("burrow_") {
                    &[("cluster", cluster), ("consumer_group", group)]
                } else {
                    &[("consumergroup", group)]
                };
                for row in rows {
                    let partition = row.partition.to_string();
                    let of_row = [("topic", &*row.topic), ("partition", &*partition)];
                    text.value(&labels(&[of_group, &of_row].concat()), value(row));
                }
            }
        }
        for (name, help, value) in GROUP_FAMILIES {
            text.family(name, Kind::Gauge, help);
            for (group, rows) in self.groups.iter().filter(|(_, rows)| !rows.is_empty()) {
                let labels = labels(&[("cluster", cluster), ("consumer_group", group)]);
                text.value(&labels, value(rows));
            }
        }
    }
}
