//! How far groups are behind: looked at every `milena.lag.interval.ms`, and shown by each scrape as it was then.
//!
//! Each broker tells of the groups that it coordinates, so that every group is told of once. Names are those of
//! kafka_exporter, and of Burrow for its verdicts. Invariant: what is looked at and remembered has the limit
//! `milena.metrics.partitions.max`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::Watched;
use super::end_offsets::{EndOffsets, Ends, Peers};
use milena_actors::groups::commits::{GroupCommits, ReadCommits};
use milena_actors::groups::router::GroupRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_coordination::lag::{LagWindow, Verdict};
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::{Offset, TopicPartition};

/// How long groups may take to say what they have committed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One group and one partition.
struct GroupPartition {
    group: Arc<str>,
    partition: TopicPartition,
    committed: Offset,
    lag: i64,
    verdict: Verdict,
}

/// What was found when it was looked at last.
#[derive(Default)]
pub(super) struct LagReport {
    partitions: Vec<GroupPartition>,
    /// How many partitions of groups are not told of.
    pub(super) left_out: usize,
}

/// What is watched, and with what.
pub(super) struct LagParts {
    pub(super) groups: GroupRouter,
    pub(super) clock: Clock,
    pub(super) interval: Duration,
    pub(super) partitions_max: usize,
}

/// See the module.
pub(super) struct LagWatch {
    watched: Arc<Watched>,
    parts: LagParts,
    ends: EndOffsets,
    windows: BTreeMap<(Arc<str>, TopicPartition), LagWindow>,
}

impl LagWatch {
    pub(super) fn new(watched: Arc<Watched>, parts: LagParts, peers: Peers) -> LagWatch {
        let log_dirs = Arc::clone(&watched.log_dirs);
        LagWatch {
            ends: EndOffsets::new(watched.broker, log_dirs, peers),
            windows: BTreeMap::new(),
            watched,
            parts,
        }
    }

    /// Looks again and again, and shows what it finds.
    pub(super) async fn run(mut self, shown: Arc<ArcSwap<LagReport>>) {
        loop {
            // While a group does not answer, what was found before is shown.
            if let Some(report) = self.look().await {
                shown.store(Arc::new(report));
            }
            tokio::time::sleep(self.parts.interval).await;
        }
    }

    async fn look(&mut self) -> Option<LagReport> {
        let groups = self.commits().await?;
        let partitions = groups.iter().flat_map(|group| &group.offsets);
        let partitions =
            partitions.map(|it| TopicPartition::new(Arc::clone(&it.topic), it.partition));
        let partitions = partitions.collect();
        let image = self.watched.image.load_full();
        let ends = self.ends.find(&image, partitions).await;
        Some(self.judge(groups, &ends))
    }

    /// What the groups that are coordinated here have committed.
    async fn commits(&self) -> Option<Vec<GroupCommits>> {
        let room = Arc::new(AtomicUsize::new(self.parts.partitions_max));
        let shards = self.parts.groups.shards();
        let (slots, answers) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            let room = Arc::clone(&room);
            shard.do_send(ReadCommits { room, slot });
        }
        let answers = tokio::time::timeout(TIMEOUT, answers.all()).await;
        let answers = answers.ok()?.into_iter();
        Some(answers.flatten().flatten().collect())
    }

    fn judge(&mut self, groups: Vec<GroupCommits>, ends: &Ends) -> LagReport {
        let now = self.parts.clock.wall();
        let mut before = std::mem::take(&mut self.windows);
        let mut report = LagReport::default();
        for group in groups {
            report.left_out += group.left_out;
            for committed in group.offsets {
                let partition = TopicPartition::new(committed.topic, committed.partition);
                let key = (Arc::clone(&group.group), partition.clone());
                let mut window = before.remove(&key).unwrap_or_default();
                // Without an end nothing is known; what was is kept until there is one.
                if let Some(end) = ends.get(&partition).copied() {
                    window.note(committed.offset, committed.at, end, now);
                    report.partitions.push(GroupPartition {
                        group: Arc::clone(&group.group),
                        partition,
                        committed: committed.offset,
                        lag: (end - committed.offset).max(0),
                        verdict: window.verdict(end, now),
                    });
                }
                self.windows.insert(key, window);
            }
        }
        report
    }
}

/// A group as a whole: Burrow's OK, WARN or ERR, which is 3.
fn of_group(worst: Verdict) -> i32 {
    match worst {
        Verdict::Ok | Verdict::Warning => worst as i32,
        Verdict::Stop | Verdict::Stall | Verdict::Rewind => 3,
    }
}

impl LagReport {
    /// Writes all of it.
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
            "What a group has committed",
            |row| row.committed.0,
        );
        family("kafka_consumergroup_lag", "Records behind that", |row| {
            row.lag
        });
        text.family(
            "burrow_kafka_topic_partition_status",
            Kind::Gauge,
            "How a group keeps up with a partition: 1 OK, 2 WARN, 4 STOP, 5 STALL, 6 REWIND",
        );
        let mut groups: BTreeMap<&str, Verdict> = BTreeMap::new();
        for row in &self.partitions {
            let partition = row.partition.partition.to_string();
            let labels = labels(&[
                ("cluster", cluster),
                ("consumer_group", &row.group),
                ("topic", &row.partition.topic),
                ("partition", &partition),
            ]);
            text.value(&labels, row.verdict as i32);
            let worst = groups.entry(&row.group).or_insert(Verdict::Ok);
            *worst = row.verdict.max(*worst);
        }
        text.family(
            "burrow_kafka_consumer_status",
            Kind::Gauge,
            "How a group keeps up: 1 OK, 2 WARN, 3 ERR",
        );
        for (group, worst) in groups {
            let labels = labels(&[("cluster", cluster), ("consumer_group", group)]);
            text.value(&labels, of_group(worst));
        }
    }
}
