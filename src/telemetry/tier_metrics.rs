//! Tiered storage metrics (the `Remote*` part of Kafka's `BrokerTopicMetrics`), and the current
//! failures for the table of problems and `milena why partition`.
//!
//! Part of [`Metrics`](super::metrics::Metrics). Updates happen once per object or chunk, so one
//! lock guards everything. The totals of the counters never decrease, even when a topic is deleted.

mod outage;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use self::outage::Outage;
use super::exposition::{Exposition, Kind, labels};
use milena_wire::model::health::Problem;
use milena_wire::model::{Offset, Timestamp, TopicPartition};

/// A counter of tiered storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierCount {
    /// `RemoteCopyBytesPerSec`.
    CopyBytes,
    /// `RemoteCopyRequestsPerSec`.
    CopyRequests,
    /// `RemoteCopyErrorsPerSec`.
    CopyErrors,
    /// `RemoteFetchBytesPerSec`.
    FetchBytes,
    /// `RemoteFetchRequestsPerSec`.
    FetchRequests,
    /// `RemoteFetchErrorsPerSec`.
    FetchErrors,
    /// `RemoteDeleteRequestsPerSec`.
    DeleteRequests,
    /// `RemoteDeleteErrorsPerSec`.
    DeleteErrors,
    /// `BuildRemoteLogAuxStateRequestsPerSec`.
    BuildAuxStateRequests,
    /// `BuildRemoteLogAuxStateErrorsPerSec`.
    BuildAuxStateErrors,
}

/// The name and help text of each [`TierCount`], in the order of its variants.
const COUNTS: [(&str, &str); 10] = [
    ("remotecopybytes", "Bytes uploaded to the remote store"),
    ("remotecopyrequests", "Segment uploads"),
    ("remotecopyerrors", "Segment uploads that failed"),
    ("remotefetchbytes", "Bytes downloaded from the remote store"),
    ("remotefetchrequests", "Reads from the remote store"),
    ("remotefetcherrors", "Remote reads that failed"),
    ("remotedeleterequests", "Deletions in the remote store"),
    ("remotedeleteerrors", "Remote deletions that failed"),
    (
        "buildremotelogauxstaterequests",
        "Rebuilds of leader epochs and producer state from the remote store",
    ),
    (
        "buildremotelogauxstateerrors",
        "Rebuilds from the remote store that failed",
    ),
];

/// A gauge of tiered storage. Only the leader of a partition sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierGauge {
    /// `RemoteCopyLagBytes`.
    CopyLagBytes,
    /// `RemoteCopyLagSegments`.
    CopyLagSegments,
    /// `RemoteDeleteLagBytes`.
    DeleteLagBytes,
    /// `RemoteDeleteLagSegments`.
    DeleteLagSegments,
    /// `RemoteLogSizeBytes`.
    SizeBytes,
    /// `RemoteLogMetadataCount`.
    Segments,
}

/// The name and help text of each [`TierGauge`], in the order of its variants.
const GAUGES: [(&str, &str); 6] = [
    ("remotecopylagbytes", "Bytes that wait for upload"),
    ("remotecopylagsegments", "Segments that wait for upload"),
    ("remotedeletelagbytes", "Remote bytes awaiting deletion"),
    (
        "remotedeletelagsegments",
        "Remote segments awaiting deletion",
    ),
    ("remotelogsizebytes", "Bytes in the remote store"),
    ("remotelogmetadatacount", "Segments in the remote store"),
];

/// An operation on the remote store that can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TierOperation {
    /// Uploading a segment and committing it.
    Copy,
    /// Reading records.
    Fetch,
    /// Deleting expired objects.
    Delete,
    /// Rebuilding a replica's leader epochs and producer state.
    BuildAuxState,
}

impl TierOperation {
    fn errors(self) -> TierCount {
        match self {
            TierOperation::Copy => TierCount::CopyErrors,
            TierOperation::Fetch => TierCount::FetchErrors,
            TierOperation::Delete => TierCount::DeleteErrors,
            TierOperation::BuildAuxState => TierCount::BuildAuxStateErrors,
        }
    }
}

/// The gauges and current failures of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TierStatus {
    gauges: [u64; GAUGES.len()],
    /// The time of the oldest record that is not uploaded yet.
    oldest_pending: Option<Timestamp>,
    /// The error of each operation whose last attempt failed.
    pub failures: BTreeMap<TierOperation, String>,
    outages: BTreeMap<TierOperation, Outage>,
}

impl TierStatus {
    /// Returns the value of a gauge.
    pub fn get(&self, gauge: TierGauge) -> u64 {
        self.gauges[gauge as usize]
    }
}

type Counts = [u64; COUNTS.len()];

#[derive(Debug, Default)]
struct Values {
    /// Each status lives as long as a [`PartitionTierMetrics`] refers to it.
    partitions: BTreeMap<TopicPartition, Weak<Mutex<TierStatus>>>,
    /// The number of partitions at which the unused ones are next removed.
    prune_at: usize,
    topics: BTreeMap<Arc<str>, Counts>,
    totals: Counts,
    /// When this broker's part of the backup was last complete, if it writes backups.
    backup_time: Option<Timestamp>,
    /// The time up to which the compacted partitions have snapshots, if this broker writes any.
    snapshot_time: Option<Timestamp>,
}

impl Values {
    fn write_backup_times(&self, text: &mut Exposition) {
        if let Some(time) = self.backup_time {
            let help = "When the broker last completed its part of the backup of metadata and \
                        group offsets; 0 if no backup is known";
            text.family("milena_tier_backup_timestamp_seconds", Kind::Gauge, help);
            text.value("", time.0 / 1000);
        }
        if let Some(time) = self.snapshot_time {
            let help = "When the snapshots of the compacted partitions that the broker leads were \
                        last complete, or when it started";
            text.family("milena_tier_snapshot_timestamp_seconds", Kind::Gauge, help);
            text.value("", time.0 / 1000);
        }
    }

    fn prune(&mut self) {
        self.partitions.retain(|_, it| it.strong_count() > 0);
        self.prune_at = 2 * self.partitions.len() + 16;
        let partitions = &self.partitions;
        self.topics.retain(|topic, _| {
            let first = TopicPartition::new(Arc::clone(topic), 0);
            let next = partitions.range(first..).next();
            next.is_some_and(|(name, _)| name.topic == *topic)
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The tiered storage metrics of a broker. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct TierMetrics(Arc<Mutex<Values>>);

impl TierMetrics {
    /// Returns the handle of a partition. Its gauges and failures last until all handles of the
    /// partition are dropped.
    pub fn partition(&self, name: &TopicPartition) -> PartitionTierMetrics {
        let mut values = lock(&self.0);
        if values.partitions.len() >= values.prune_at {
            values.prune();
        }
        let known = values.partitions.entry(name.clone()).or_default();
        let status = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&status);
        PartitionTierMetrics {
            all: self.clone(),
            topic: Arc::clone(&name.topic),
            status,
        }
    }

    /// Returns the status of a partition, if a handle of it exists.
    pub fn status(&self, name: &TopicPartition) -> Option<TierStatus> {
        let status = lock(&self.0).partitions.get(name)?.upgrade()?;
        Some(lock(&status).clone())
    }

    /// Returns a problem for each operation that keeps failing in a partition.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, status) in &lock(&self.0).partitions {
            let Some(status) = status.upgrade() else {
                continue;
            };
            let status = lock(&status);
            problems.extend(status.failures.iter().filter_map(|(operation, error)| {
                Some(
                    status
                        .outages
                        .get(operation)?
                        .problem(error)?
                        .in_partition(name),
                )
            }));
        }
        problems
    }

    /// Returns a counter's total over all topics.
    pub fn total(&self, count: TierCount) -> u64 {
        lock(&self.0).totals[count as usize]
    }

    /// Sets the time of this broker's last complete backup, or `None` if backups are disabled.
    pub fn set_backup_time(&self, time: Option<Timestamp>) {
        lock(&self.0).backup_time = time;
    }

    /// Sets the time at which the last complete round of snapshots began.
    pub fn set_snapshot_time(&self, time: Timestamp) {
        lock(&self.0).snapshot_time = Some(time);
    }

    /// Writes the totals, and the values of at most `topics_max` topics. Leaves those out if this
    /// broker has never had a tiered partition.
    pub fn write(&self, text: &mut Exposition, topics_max: usize) {
        let mut values = lock(&self.0);
        values.write_backup_times(text);
        if values.prune_at == 0 {
            return;
        }
        values.prune();
        let totals = values.totals;
        let counts = values.topics.clone();
        let partitions = values.partitions.clone();
        drop(values);
        let mut gauges = BTreeMap::<Arc<str>, [u64; GAUGES.len()]>::new();
        let mut pending = Vec::new();
        for (name, status) in partitions {
            let Some(status) = status.upgrade() else {
                continue;
            };
            pending.extend(lock(&status).oldest_pending);
            let sums = gauges.entry(name.topic).or_default();
            for (sum, value) in sums.iter_mut().zip(lock(&status).gauges) {
                *sum += value;
            }
        }
        if let Some(time) = pending.into_iter().min() {
            let help =
                "The time of the oldest record of a tiered partition that is not uploaded yet";
            text.family(
                "milena_tier_oldest_pending_timestamp_seconds",
                Kind::Gauge,
                help,
            );
            text.value("", time.0 / 1000);
        }
        let family = |name| format!("kafka_server_brokertopicmetrics_{name}");
        for (at, (name, help)) in COUNTS.into_iter().enumerate() {
            text.family(&family(name), Kind::Counter, help);
            text.value("", totals[at]);
            for topic in gauges.keys().take(topics_max) {
                let count = counts.get(topic).map_or(0, |counts| counts[at]);
                text.value(&labels(&[("topic", topic)]), count);
            }
        }
        for (at, (name, help)) in GAUGES.into_iter().enumerate() {
            text.family(&family(name), Kind::Gauge, help);
            text.value("", gauges.values().map(|sums| sums[at]).sum::<u64>());
            for (topic, sums) in gauges.iter().take(topics_max) {
                text.value(&labels(&[("topic", topic)]), sums[at]);
            }
        }
    }
}

/// Updates the tiered storage metrics of one partition.
#[derive(Debug, Clone)]
pub struct PartitionTierMetrics {
    all: TierMetrics,
    topic: Arc<str>,
    status: Arc<Mutex<TierStatus>>,
}

impl PartitionTierMetrics {
    /// Increases a counter.
    pub fn add(&self, count: TierCount, more: u64) {
        let mut values = lock(&self.all.0);
        values.totals[count as usize] += more;
        values.topics.entry(Arc::clone(&self.topic)).or_default()[count as usize] += more;
    }

    /// Sets a gauge.
    pub fn set(&self, gauge: TierGauge, value: u64) {
        lock(&self.status).gauges[gauge as usize] = value;
    }

    /// Sets the time of the oldest record that is not uploaded yet, if there is one.
    pub fn set_oldest_pending(&self, time: Option<Timestamp>) {
        lock(&self.status).oldest_pending = time;
    }

    /// Counts an error, and keeps its text until the operation succeeds.
    pub fn failed(&self, operation: TierOperation, error: &dyn fmt::Display) {
        self.add(operation.errors(), 1);
        self.stalled(operation, error.to_string());
    }

    /// Keeps the reason why an operation makes no progress, until it succeeds.
    pub fn stalled(&self, operation: TierOperation, error: String) {
        self.record_failure(operation, None, error);
    }

    /// Like [`failed`](Self::failed), for a read of the segment with this base offset, if of any.
    pub fn read_failed(&self, segment: Option<Offset>, error: &dyn fmt::Display) {
        self.add(TierOperation::Fetch.errors(), 1);
        self.record_failure(TierOperation::Fetch, segment, error.to_string());
    }

    /// Clears the failure of a read, unless it concerns another segment.
    pub fn read_succeeded(&self, segment: Option<Offset>) {
        let outage = lock(&self.status)
            .outages
            .get(&TierOperation::Fetch)
            .copied();
        if outage.is_none_or(|outage| outage.ends_with(segment)) {
            self.succeeded(TierOperation::Fetch);
        }
    }

    fn record_failure(&self, operation: TierOperation, segment: Option<Offset>, error: String) {
        let mut status = lock(&self.status);
        let outage = Outage::extend(status.outages.get(&operation), operation, segment);
        status.outages.insert(operation, outage);
        status.failures.insert(operation, error);
    }

    /// Clears the failure of an operation.
    pub fn succeeded(&self, operation: TierOperation) {
        let mut status = lock(&self.status);
        status.outages.remove(&operation);
        status.failures.remove(&operation);
    }

    /// Resets the gauges and failures, for example when the broker stops leading the partition.
    pub fn clear(&self) {
        *lock(&self.status) = TierStatus::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exposition::Format;

    fn lines(metrics: &TierMetrics, name: &str) -> Vec<String> {
        let mut text = Exposition::new(Format::OpenMetrics);
        metrics.write(&mut text, 10);
        let prefix = format!("kafka_server_brokertopicmetrics_{name}");
        let text = text.take();
        let values = text.lines().filter_map(|line| line.strip_prefix(&prefix));
        values.map(str::to_owned).collect()
    }

    #[test]
    fn reads_of_other_segments_do_not_hide_one_that_fails() {
        let metrics = TierMetrics::default();
        let name = TopicPartition::new("t", 0);
        let partition = metrics.partition(&name);
        let is_failing = || !metrics.status(&name).unwrap().failures.is_empty();
        partition.read_failed(Some(Offset(0)), &"no such object");
        partition.read_succeeded(Some(Offset(100)));
        assert!(is_failing());
        partition.read_succeeded(Some(Offset(0)));
        assert!(!is_failing());
    }

    #[test]
    fn partitions_are_summed_by_topic_and_only_counters_outlive_them() {
        let metrics = TierMetrics::default();
        assert!(lines(&metrics, "").is_empty());
        let handles = [0, 1].map(|index| metrics.partition(&TopicPartition::new("t", index)));
        for handle in &handles {
            handle.add(TierCount::CopyBytes, 5);
            handle.set(TierGauge::SizeBytes, 7);
        }
        let copied = ["_total 10", "_total{topic=\"t\"} 10"];
        assert_eq!(lines(&metrics, "remotecopybytes"), copied);
        let sizes = [" 14", "{topic=\"t\"} 14"];
        assert_eq!(lines(&metrics, "remotelogsizebytes"), sizes);
        drop(handles);
        assert_eq!(lines(&metrics, "remotecopybytes"), ["_total 10"]);
        assert_eq!(lines(&metrics, "remotelogsizebytes"), [" 0"]);
    }

    #[test]
    fn a_failure_is_reported_until_the_operation_succeeds() {
        let metrics = TierMetrics::default();
        let name = TopicPartition::new("t", 0);
        let handle = metrics.partition(&name);
        handle.failed(TierOperation::Copy, &"the bucket is full");
        handle.succeeded(TierOperation::Fetch);
        let failures = metrics.status(&name).unwrap().failures;
        assert_eq!(failures[&TierOperation::Copy], "the bucket is full");
        handle.succeeded(TierOperation::Copy);
        assert_eq!(metrics.status(&name), Some(TierStatus::default()));
        assert_eq!(metrics.total(TierCount::CopyErrors), 1);
    }
}
