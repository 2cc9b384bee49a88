//! The candidates of an unclean leader election, as `milena elect-leaders` shows them.
//!
//! Clients receive these types as JSON. Nodes also serialize them as they are, in controller
//! messages, so changing one requires a new version of those.

use serde::{Deserialize, Serialize};

use super::{BrokerId, LeaderEpoch, Offset};

/// The end of one replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogEnd {
    /// The leader epoch of its last record, or `None` if it has no records.
    pub last_epoch: Option<LeaderEpoch>,
    pub end_offset: Offset,
    /// The offset below which the replica knows that records were committed.
    pub high_watermark: Offset,
}

impl LogEnd {
    /// Whether this log continues beyond `other`.
    ///
    /// A later epoch wins over a greater offset: its leader had every record that was committed
    /// before. A log that retention has emptied has no epoch, and is compared by its offset.
    pub fn is_ahead_of(&self, other: &LogEnd) -> bool {
        match (self.last_epoch, other.last_epoch) {
            (Some(own), Some(others)) if own != others => own > others,
            _ => self.end_offset > other.end_offset,
        }
    }

    /// Whether the log has never had a record.
    pub fn is_new(&self) -> bool {
        self.end_offset == Offset::ZERO
    }
}

/// The controller's knowledge of one replica of a partition without a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReplicaState {
    /// The replica can lead, and has this log.
    Online(LogEnd),
    /// The replica can lead, but its broker has not reported its log.
    Unreported,
    /// Its broker is fenced. The replica may have more records than all others.
    Fenced,
    /// Its log directory has failed, or its log cannot be opened. It may return with its records.
    Offline,
    /// Its broker runs without the log directory that had it.
    Lost,
    /// Its broker is not registered.
    Unregistered,
}

impl ReplicaState {
    pub fn log_end(&self) -> Option<&LogEnd> {
        match self {
            ReplicaState::Online(end) => Some(end),
            _ => None,
        }
    }

    /// Whether the replica cannot lead now, but may return with its records.
    pub fn may_return(&self) -> bool {
        matches!(self, ReplicaState::Fenced | ReplicaState::Offline)
    }
}

/// One replica of a partition without a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Candidate {
    pub broker: BrokerId,
    /// Whether it had every committed record before it failed.
    pub was_in_sync: bool,
    pub state: ReplicaState,
}

/// The outcome that an unclean election would have now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ElectionPlan {
    pub topic: String,
    pub partition: i32,
    /// The replicas, in assignment order.
    pub candidates: Vec<Candidate>,
    /// The replica that would lead, if any can.
    pub leader: Option<BrokerId>,
}

impl ElectionPlan {
    /// Returns how many offsets a log certainly lacks: up to the end of the most complete log, or to
    /// the highest high watermark. Replicas that are not online may have more.
    pub fn missing_offsets(&self, log: &LogEnd) -> i64 {
        let logs = self.candidates.iter().filter_map(|it| it.state.log_end());
        let known_ends = logs.map(|other| {
            if other.is_ahead_of(log) {
                other.end_offset
            } else {
                other.high_watermark
            }
        });
        known_ends.fold(log.end_offset, Offset::max) - log.end_offset
    }
}

/// The plans for the partitions that have no leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ElectionPlans {
    pub partitions: Vec<ElectionPlan>,
    /// The number of further partitions, which a long list leaves out.
    pub omitted: u64,
}
