//! Combines the metadata and the brokers' measurements into descriptions, problems and metrics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use milena_metadata::Image;
use milena_metadata::mirrors::{Mirror, RegistryHold};
use milena_replication::PartitionKey;
use milena_telemetry::exposition::{Exposition, Kind as MetricKind, labels};
use milena_wire::CollectTree as _;
use milena_wire::model::BrokerId;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::mirror::{
    Inventory, MirrorStatus, PartitionStatus, Progress, TopicMode, TopicStatus, Totals,
};

/// A lag below this many milliseconds is that of a mirror that keeps up.
const CAUGHT_UP_MS: u64 = 1_000;

/// One broker's measurements, by mirror. Brokers exchange them as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BrokerReport(pub(crate) Vec<(String, MirrorReport)>);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MirrorReport {
    /// Sorted by key.
    pub(crate) partitions: Vec<(PartitionKey, Progress)>,
    pub(crate) notes: Vec<Note>,
    pub(crate) inventory: Option<Inventory>,
    pub(crate) bytes: u64,
    pub(crate) bytes_per_second: u64,
    pub(crate) lag_decrease_per_second: Option<f64>,
}

/// Something that the coordinator does not copy, or waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    pub(crate) text: String,
    pub(crate) is_problem: bool,
    /// Whether its cause also stalls the partitions, so that both are one problem.
    #[serde(default)]
    pub(crate) is_outage: bool,
}

impl Note {
    pub(crate) fn problem(text: impl ToString) -> Note {
        Note {
            text: text.to_string(),
            is_problem: true,
            is_outage: false,
        }
    }

    pub(crate) fn remark(text: String) -> Note {
        Note {
            text,
            is_problem: false,
            is_outage: false,
        }
    }
}

impl BrokerReport {
    fn of(&self, mirror: &str) -> Option<&MirrorReport> {
        self.0
            .iter()
            .find(|(name, _)| name == mirror)
            .map(|(_, it)| it)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds whether the log of each partition is intact.
    pub fn add_integrity(&mut self, is_intact: impl Fn(PartitionKey) -> Option<bool>) {
        let reports = self.0.iter_mut().map(|(_, report)| report);
        for (key, progress) in reports.flat_map(|report| &mut report.partitions) {
            progress.is_intact = is_intact(*key);
        }
    }
}

/// Returns what the leader of a mirror's partition has reported about damage.
pub(crate) fn is_intact(
    reports: &[(BrokerId, BrokerReport)],
    mirror: &str,
    (leader, key): (BrokerId, PartitionKey),
) -> Option<bool> {
    let (_, report) = reports.iter().find(|(broker, _)| *broker == leader)?;
    report.of(mirror)?.progress(key)?.is_intact
}

impl MirrorReport {
    fn progress(&self, key: PartitionKey) -> Option<&Progress> {
        let index = self.partitions.binary_search_by_key(&key, |(key, _)| *key);
        self.partitions
            .get(index.ok()?)
            .map(|(_, progress)| progress)
    }

    fn seconds_left(&self) -> Option<u64> {
        let is_behind = |it: &&Progress| it.lag_ms.is_none_or(|ms| ms >= CAUGHT_UP_MS);
        let behind = self.partitions.iter().map(|(_, it)| it).filter(is_behind);
        match behind.map(|it| Some(it.lag? as f64)).sum::<Option<f64>>()? {
            0.0 => Some(0),
            lag => {
                Some((lag / self.lag_decrease_per_second.filter(|it| *it >= 1.0)?).ceil() as u64)
            }
        }
    }
}

/// Describes a mirror. A partition whose leader has no report has an unknown progress.
pub(crate) fn describe(
    image: &Image,
    (name, mirror): (&str, &Mirror),
    reports: &[(BrokerId, BrokerReport)],
) -> MirrorStatus {
    let reports = reports
        .iter()
        .filter_map(|(broker, report)| Some((*broker, report.of(name)?)));
    let reports: BTreeMap<BrokerId, &MirrorReport> = reports.collect_tree();
    let topics = image.mirror_topics(name).map(|(topic, origin)| {
        let partitions = (0..)
            .zip(&topic.partitions)
            .filter_map(|(index, partition)| {
                let report = reports.get(&partition.leader);
                let unknown = || Progress {
                    error: report
                        .is_none()
                        .then(|| "it has no leader that responds".to_owned()),
                    ..Progress::default()
                };
                let progress = report.and_then(|it| it.progress((topic.id, index)));
                Some(PartitionStatus {
                    state: partition.mirror.as_ref()?.state.clone(),
                    leader: partition.leader,
                    progress: progress.cloned().unwrap_or_else(unknown),
                })
            });
        let status = TopicStatus {
            name: topic.name.to_string(),
            source_id: origin.source_id,
            mode: origin.mode,
            partitions: partitions.collect(),
        };
        (&topic.name, status)
    });
    let topics: BTreeMap<_, _> = topics.collect_tree();
    let notes = reports.values().flat_map(|it| &it.notes);
    let mut status = MirrorStatus {
        name: name.to_owned(),
        source_cluster_id: mirror.source_cluster_id.clone(),
        properties: mirror.properties.public(),
        rules: mirror.rules.clone(),
        moved_groups: mirror.moved_groups.iter().cloned().collect(),
        is_holding_registry: mirror.registry != RegistryHold::Free,
        topics: topics.into_values().collect(),
        notes: notes.map(|note| note.text.clone()).collect(),
        bytes_per_second: reports.values().map(|it| it.bytes_per_second).sum(),
        seconds_left: None,
        inventory: reports.values().find_map(|report| report.inventory.clone()),
    };
    if status.totals().lag.is_some() {
        let mut times = reports.values().map(|it| it.seconds_left());
        status.seconds_left = times.try_fold(0, |longest, time| Some(time?.max(longest)));
    }
    status
}

/// Returns the partitions that `broker` leads, with their topics and indexes.
fn led(
    status: &MirrorStatus,
    broker: BrokerId,
) -> impl Iterator<Item = (&TopicStatus, usize, &PartitionStatus)> {
    let partitions = status.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().enumerate();
        partitions.map(move |(index, partition)| (topic, index, partition))
    });
    partitions.filter(move |(_, _, partition)| partition.leader == broker)
}

/// Returns the problems of the partitions that a broker leads, and of what it coordinates.
pub(crate) fn problems(image: &Image, own: (BrokerId, BrokerReport)) -> Vec<Problem> {
    let broker = own.0;
    let reports = [own];
    let mut problems = Vec::new();
    for (name, mirror) in &image.mirrors.by_name {
        let describe_it = format!("run `milena mirrors --describe --mirror {name}`");
        let problem = |severity, subject: &str, text: &str| {
            let message = format!("the mirror {name} {text}");
            Problem::new(severity, Kind::Mirror, message, &describe_it)
                .about(format!("{name} {subject}"))
        };
        let status = describe(image, (name, mirror), &reports);
        for (topic, index, partition) in led(&status, broker) {
            let reason = partition.error().unwrap_or_default();
            let label = partition.label(topic.mode);
            let found = match label {
                "failed" => problem(Severity::Critical, label, &format!("has failed: {reason}")),
                "stalled" => problem(Severity::Warning, label, &format!("is stalled: {reason}")),
                "paused" => problem(
                    Severity::Notice,
                    label,
                    "is paused, so it falls behind its source",
                ),
                _ => continue,
            };
            problems.push(found.in_partition(format!("{}-{index}", topic.name)));
        }
        let notes = reports[0].1.of(name).into_iter().flat_map(|it| &it.notes);
        let noted = notes.filter(|note| note.is_problem).enumerate();
        problems.extend(noted.map(|(index, note)| {
            let own_subject = format!("note {index}");
            problem(
                Severity::Warning,
                if note.is_outage {
                    "stalled"
                } else {
                    &own_subject
                },
                &format!("is incomplete: {}", note.text),
            )
        }));
    }
    problems
}

/// Writes the metrics of the partitions that a broker leads. An unknown lag has no sample.
pub(crate) fn write_metrics(
    text: &mut Exposition,
    image: &Image,
    own: (BrokerId, BrokerReport),
    topics_max: usize,
) {
    let broker = own.0;
    let reports = [own];
    let mirrors = image.mirrors.by_name.iter();
    let mirrors: Vec<_> = mirrors
        .map(|(name, it)| describe(image, (name, it), &reports))
        .collect();
    let help = "Mirror partitions led by this broker, by state";
    text.family("milena_mirror_partitions", MetricKind::Gauge, help);
    for mirror in &mirrors {
        let mut counts = BTreeMap::from([("failed", 0), ("stalled", 0)]);
        for (topic, _, partition) in led(mirror, broker) {
            *counts.entry(partition.label(topic.mode)).or_default() += 1;
        }
        for (state, count) in counts {
            text.value(
                &labels(&[("mirror", &mirror.name), ("state", state)]),
                count,
            );
        }
    }
    let help = "Bytes that this broker has copied from the source";
    text.family("milena_mirror_bytes", MetricKind::Counter, help);
    for (name, report) in &reports[0].1.0 {
        text.value(&labels(&[("mirror", name)]), report.bytes);
    }
    let topics = mirrors
        .iter()
        .flat_map(|mirror| mirror.topics.iter().map(move |it| (mirror, it)));
    let lags = topics
        .filter(|(_, topic)| topic.mode != TopicMode::Promoted)
        .filter_map(|(mirror, topic)| {
            let mut own = topic
                .partitions
                .iter()
                .filter(|it| it.leader == broker)
                .peekable();
            own.peek()?;
            Some((
                labels(&[("mirror", &mirror.name), ("topic", &topic.name)]),
                Totals::of(own),
            ))
        });
    let lags: Vec<_> = lags.take(topics_max).collect();
    let help = "Offsets of the source that this broker's partitions lack";
    text.family("milena_mirror_lag_records", MetricKind::Gauge, help);
    for (labels, lag) in lags
        .iter()
        .filter_map(|(labels, it)| Some((labels, it.lag?)))
    {
        text.value(labels, lag);
    }
    let help = "Age of the newest state of the source that all of this broker's partitions have";
    text.family("milena_mirror_lag_seconds", MetricKind::Gauge, help);
    for (labels, ms) in lags
        .iter()
        .filter_map(|(labels, it)| Some((labels, it.lag_ms?)))
    {
        text.value(labels, ms as f64 / 1_000.0);
    }
}
