//! The result of a lag measurement, and its translation into Burrow's statuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use milena_client::lag::{Lag, Verdict};
use milena_coordination::lag::Commit;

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
}

/// The lag of one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupLag {
    /// The partitions of the topics that the group has offsets for or subscribes to, sorted.
    pub(crate) partitions: Vec<PartitionLag>,
    /// The number of partitions omitted because of the limit.
    pub(crate) left_out: usize,
    /// The time of the measurement.
    pub(crate) measured_at: i64,
}

impl GroupLag {
    /// Returns the lag on all partitions.
    pub(crate) fn total(&self) -> Lag {
        self.sum(&self.partitions)
    }

    /// Returns the lag on some partitions of the group, to which the omitted ones may belong.
    pub(crate) fn sum(&self, partitions: &[PartitionLag]) -> Lag {
        let omitted = (self.left_out > 0).then_some(Lag::UNKNOWN);
        let lags = partitions.iter().map(|row| row.lag).chain(omitted);
        lags.fold(Lag::default(), Lag::plus)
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
        self.groups.values().map(|group| group.left_out).sum()
    }

    /// Returns the report that follows this one if the next measurement fails.
    pub(crate) fn to_unknown(&self) -> LagReport {
        let mut groups = self.groups.clone();
        for row in groups.values_mut().flat_map(|group| &mut group.partitions) {
            row.lag = Lag {
                deleted: row.lag.deleted,
                ..Lag::UNKNOWN
            };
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
