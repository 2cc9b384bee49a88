//! The result of a lag measurement, and its translation into Burrow's statuses.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use milena_client::lag::{Lag, Verdict};
use milena_coordination::lag::Commit;
use milena_wire::model::TopicPartition;
use milena_wire::model::share::Waiting;

/// A commit in the evaluation window. It serializes as in Burrow's responses.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SampledCommit {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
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
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartitionLag {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    /// The committed offset, if the group has one.
    pub(crate) offset: Option<i64>,
    pub(crate) lag: Lag,
    /// The oldest and the newest commit in the window, and the number of its commits.
    pub(crate) first: Option<SampledCommit>,
    pub(crate) last: Option<SampledCommit>,
    pub(crate) commits: usize,
    /// The records of a share group that are not due yet. `lag` does not count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) waiting: Option<Waiting>,
}

/// The lag of a group on the partitions beyond `milena.metrics.partitions.max`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Remainder {
    pub(crate) by_topic: BTreeMap<Arc<str>, Lag>,
    /// The number and the sums of the partitions that have a commit.
    #[serde(default)]
    pub(crate) committed: (usize, BTreeMap<Arc<str>, Lag>),
    /// The number of partitions with each verdict.
    #[serde(skip)]
    pub(crate) verdicts: BTreeMap<Verdict, usize>,
    /// The one that lags most. It has a row, and is not part of the sums.
    #[serde(skip)]
    pub(crate) representative: Option<TopicPartition>,
}

impl Remainder {
    /// Adds `count` partitions that together have `lag`.
    pub(crate) fn add(&mut self, topic: &Arc<str>, count: usize, lag: Lag) {
        if count > 0 {
            let sum = self.by_topic.entry(Arc::clone(topic)).or_default();
            *sum = sum.plus(lag);
            *self.verdicts.entry(lag.verdict).or_default() += count;
        }
    }

    pub(crate) fn partitions(&self) -> usize {
        self.verdicts.values().sum()
    }

    pub(crate) fn is_represented_by(&self, row: &PartitionLag) -> bool {
        let name = self.representative.as_ref();
        name.is_some_and(|it| it.topic == row.topic && it.partition == row.partition)
    }
}

/// The lag of one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupLag {
    /// The partitions of the topics that the group has offsets for or subscribes to, sorted.
    pub(crate) partitions: Vec<PartitionLag>,
    /// The number of partitions omitted because of the limit.
    pub(crate) left_out: usize,
    #[serde(default)]
    pub(crate) remainder: Remainder,
    /// Whether the group is known to have no members.
    #[serde(default)]
    pub(crate) is_inactive: bool,
    /// Whether the group is known to have committed an offset. A share group never has.
    #[serde(default)]
    pub(crate) has_commits: bool,
    /// The number of members, which only the coordinator's metrics show.
    #[serde(skip)]
    pub(crate) members: usize,
    /// The time of the measurement.
    pub(crate) measured_at: i64,
}

impl GroupLag {
    /// Returns the lag on all partitions.
    pub(crate) fn total(&self) -> Lag {
        let unknown = self.is_partial().then_some(Lag::UNKNOWN);
        self.parts()
            .map(|(_, lag)| lag)
            .chain(unknown)
            .fold(Lag::default(), Lag::plus)
    }

    /// Returns the lag as Burrow and kafka_exporter see it: without the partitions that have no
    /// commit. A group without any commit keeps them, because it would otherwise be invisible.
    pub(crate) fn as_exported(&self) -> Cow<'_, GroupLag> {
        if !self.has_commits {
            return Cow::Borrowed(self);
        }
        let mut exported = self.clone();
        exported.partitions.retain(|row| row.offset.is_some());
        (exported.left_out, exported.remainder.by_topic) = self.remainder.committed.clone();
        Cow::Owned(exported)
    }

    /// Returns the lag of each row, and that of the remainder on each topic.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (&Arc<str>, Lag)> {
        let rows = self.partitions.iter().map(|row| (&row.topic, row.lag));
        rows.chain(
            self.remainder
                .by_topic
                .iter()
                .map(|(topic, lag)| (topic, *lag)),
        )
    }

    /// Whether the lag of the omitted partitions is missing, as in the report of an earlier release.
    pub(crate) fn is_partial(&self) -> bool {
        self.left_out > 0 && self.remainder.by_topic.is_empty()
    }

    /// Returns the partitions of each topic.
    pub(crate) fn by_topic(&self) -> impl Iterator<Item = &[PartitionLag]> {
        self.partitions
            .chunk_by(|one, next| one.topic == next.topic)
    }
}

/// The result of the latest measurement.
#[derive(Default)]
pub(crate) struct LagReport {
    /// The groups that have offsets or subscriptions.
    pub(crate) groups: BTreeMap<Arc<str>, GroupLag>,
    /// The partitions of `__consumer_offsets` that the broker led when it measured, or none if one
    /// of them was not loaded.
    pub(crate) shards: Vec<usize>,
}

impl LagReport {
    /// Returns the number of group partitions omitted because of the limit.
    pub(crate) fn left_out(&self) -> usize {
        let count =
            |it: &GroupLag| it.left_out + usize::from(it.remainder.representative.is_some());
        self.groups.values().map(count).sum()
    }

    /// Returns the report that follows this one if the next measurement fails.
    pub(crate) fn to_unknown(&self) -> LagReport {
        let mut groups = self.groups.clone();
        for row in groups.values_mut().flat_map(|group| &mut group.partitions) {
            row.lag = Lag {
                deleted: row.lag.deleted,
                ..Lag::UNKNOWN
            };
            row.waiting = None;
        }
        for GroupLag {
            remainder,
            left_out,
            ..
        } in groups.values_mut()
        {
            remainder.verdicts = BTreeMap::from([(Verdict::Unknown, *left_out)]);
            let committed = remainder.committed.1.values_mut();
            for lag in remainder.by_topic.values_mut().chain(committed) {
                *lag = Lag::UNKNOWN;
            }
        }
        LagReport {
            groups,
            shards: Vec::new(),
        }
    }
}

/// Returns the number and the name of Burrow's status of a partition. Burrow has no status for
/// some verdicts, and its clients know only its own.
pub(crate) fn burrow_status(verdict: Verdict) -> (i64, &'static str) {
    match verdict {
        Verdict::Ok | Verdict::Pending => (1, "OK"),
        Verdict::Uncommitted | Verdict::Unknown | Verdict::Blocked | Verdict::FallingBehind => {
            (2, "WARN")
        }
        Verdict::BeyondEnd | Verdict::Deleted => (3, "ERR"),
        Verdict::Stopped => (4, "STOP"),
        Verdict::Stalled => (5, "STALL"),
        Verdict::Rewound => (6, "REWIND"),
    }
}

/// Returns the number and the name of Burrow's status of a group.
pub(crate) fn burrow_group_status(verdict: Verdict) -> (i64, &'static str) {
    burrow_status(verdict).min((3, "ERR"))
}
