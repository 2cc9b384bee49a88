//! The response to the Mirrors request. A new field needs a default.

use serde::{Deserialize, Serialize};

use super::{Inventory, PartitionState, Properties, TopicMode};
use crate::model::{BrokerId, Offset, TopicId};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorResponse {
    pub error_code: i16,
    pub error_message: Option<String>,
    pub mirrors: Vec<MirrorStatus>,
    pub check: Check,
    /// Why a group cannot be moved yet.
    pub pending: Option<String>,
    pub inventory: Option<Inventory>,
}

/// The result of examining a source.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Check {
    pub source_cluster_id: String,
    pub topics: Vec<String>,
    pub partitions: usize,
    pub groups: usize,
    /// The size of the copy with all its replicas, if the source reports sizes.
    pub bytes: Option<u64>,
    /// The free space of this cluster.
    pub free_bytes: Option<u64>,
    /// They include what the inventory leaves behind, and its warnings.
    pub findings: Vec<Finding>,
    pub inventory: Option<Inventory>,
}

/// Something that will not be copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// Whether the operator should correct it before the start.
    pub is_error: bool,
    pub message: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorStatus {
    pub name: String,
    pub source_cluster_id: String,
    /// The properties without credentials.
    pub properties: Properties,
    /// The topic patterns, each with whether it includes. The last one that matches decides.
    pub rules: Vec<(String, bool)>,
    /// The groups that consume in this cluster.
    pub moved_groups: Vec<String>,
    /// Whether the schema registry rejects new schemas because of this mirror.
    pub is_holding_registry: bool,
    pub topics: Vec<TopicStatus>,
    /// What is not being copied, and what a promotion waits for.
    pub notes: Vec<String>,
    pub bytes_per_second: u64,
    /// The time until the lag is zero, if it is known and shrinks.
    pub seconds_left: Option<u64>,
    /// The latest inventory of the source, if the coordinating broker has taken one.
    pub inventory: Option<Inventory>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    pub name: String,
    /// Zero if the source has no topic ids.
    pub source_id: TopicId,
    pub mode: TopicMode,
    pub partitions: Vec<PartitionStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionStatus {
    pub state: PartitionState,
    pub leader: BrokerId,
    pub progress: Progress,
}

/// What a partition's leader has measured. `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub log_end: Option<Offset>,
    /// The source's start and end offsets at the last contact.
    pub source_bounds: Option<(Offset, Offset)>,
    /// The offsets that remain to be copied.
    pub lag: Option<i64>,
    /// The age of the newest state of the source that the log contains.
    pub lag_ms: Option<u64>,
    /// The time since the source's last response.
    pub last_contact_ms: Option<u64>,
    pub error: Option<String>,
    /// Whether the partition has neither advanced nor been up to date for a long time.
    pub is_stalled: bool,
    /// Whether the leader's log has no known damage.
    pub is_intact: Option<bool>,
}

impl PartitionStatus {
    /// Returns the state as commands and metrics show it.
    pub fn label(&self, mode: TopicMode) -> &'static str {
        match (&self.state, mode) {
            (PartitionState::Promoted(_), _) => "promoted",
            (PartitionState::Failed(_), _) => "failed",
            (_, TopicMode::Paused) => "paused",
            _ if self.progress.is_stalled => "stalled",
            (PartitionState::Realigning(_), _) => "aligning",
            (_, TopicMode::Mirroring) => "mirroring",
            _ => "promoting",
        }
    }

    /// Returns why the partition does not advance.
    pub fn error(&self) -> Option<String> {
        match &self.state {
            PartitionState::Failed(failure) => Some(failure.to_string()),
            PartitionState::Promoted(_) => None,
            _ => self.progress.error.clone(),
        }
    }
}

/// The sums over partitions that are not promoted. Each is unknown if one of its parts is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    pub lag: Option<i64>,
    /// The largest lag in time.
    pub lag_ms: Option<u64>,
    /// The offsets that the source has.
    pub offsets: Option<i64>,
}

impl Totals {
    pub fn of<'a>(partitions: impl IntoIterator<Item = &'a PartitionStatus>) -> Totals {
        let mut totals = Totals {
            lag: Some(0),
            lag_ms: Some(0),
            offsets: Some(0),
        };
        let sum = |(a, b): (i64, i64)| a.saturating_add(b);
        for partition in partitions.into_iter().filter(|it| it.state.is_copy()) {
            let progress = &partition.progress;
            let offsets = progress.source_bounds.map(|(start, end)| end - start);
            totals.lag = totals.lag.zip(progress.lag).map(sum);
            totals.lag_ms = totals.lag_ms.zip(progress.lag_ms).map(|(a, b)| a.max(b));
            totals.offsets = totals.offsets.zip(offsets).map(sum);
        }
        totals
    }

    /// Returns the copied part of the offsets. It is 100 only without any lag.
    pub fn percent(self) -> Option<u8> {
        let (lag, offsets) = self.lag.zip(self.offsets)?;
        let copied = i128::from(offsets.saturating_sub(lag).max(0));
        match lag {
            0 => Some(100),
            _ => u8::try_from(copied * 100 / i128::from(offsets.max(1))).ok(),
        }
    }
}

impl MirrorStatus {
    pub fn totals(&self) -> Totals {
        Totals::of(self.topics.iter().flat_map(|topic| &topic.partitions))
    }
}

impl TopicStatus {
    /// Returns the label of the partition that needs the most attention.
    pub fn label(&self) -> &'static str {
        let labels = [
            "failed",
            "stalled",
            "paused",
            "aligning",
            "promoting",
            "mirroring",
        ];
        let is_used = |label: &&str| {
            self.partitions
                .iter()
                .any(|it| it.label(self.mode) == *label)
        };
        labels.into_iter().find(is_used).unwrap_or("promoted")
    }
}
