//! The states of mirrors, and the request and response of Milena's own Mirrors request.
//!
//! Clients exchange these types with a broker as JSON. The types in this file are also part of
//! metadata records and controller messages, so changing one requires a new version of both.

mod inventory;
mod status;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

pub use self::inventory::{Fate, Inventory, InventoryEntry};
pub use self::status::{
    Check, Finding, MirrorResponse, MirrorStatus, PartitionStatus, Progress, TopicStatus, Totals,
};
use super::{LeaderEpoch, Offset, Timestamp};

/// The lowest and the highest version of the request.
pub const VERSIONS: (i16, i16) = (0, 0);
/// The level of `milena.metadata.version` that mirrors require.
pub const LEVEL: i16 = 6;
/// The level from which a promotion appends no record and keeps the outcomes of transactions, and a
/// first copy follows the source's retention.
pub const SEAMLESS_LEVEL: i16 = 7;
/// The setting with which a mirror also copies schemas.
pub const REGISTRY_URL: &str = "schema.registry.url";

/// The properties of a mirror. They contain the credentials for its source.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    /// Returns the trimmed value of a key, unless it is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key).map(|value| value.trim());
        value.filter(|value| !value.is_empty())
    }

    /// Returns the properties that are known to contain no secret.
    pub fn public(&self) -> Properties {
        let is_public = |key: &str| {
            key.starts_with("mirror.")
                || ["bootstrap.servers", "security.protocol", "sasl.mechanism"].contains(&key)
        };
        let mut public = self.clone();
        public.0.retain(|key, _| is_public(key));
        public
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.public().0.fmt(f)
    }
}

/// An operation on the mirrors of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Operation {
    /// Returns the status of one mirror or of all.
    Describe {
        mirror: Option<String>,
    },
    /// Examines a source without changing anything. It uses `properties`, or else those of `mirror`.
    Check {
        mirror: Option<String>,
        properties: Option<Properties>,
        topics: String,
        exclude: Option<String>,
    },
    /// Lists what the source has now, and what becomes of it. It omits the topics that do not match.
    TakeInventory {
        mirror: String,
        topics: String,
    },
    Create {
        mirror: String,
        properties: Properties,
    },
    /// Replaces the properties, or with `is_partial` only those that are given.
    Alter {
        mirror: String,
        properties: Properties,
        is_partial: bool,
    },
    /// Applies an action to the topics that match a pattern.
    Apply {
        mirror: String,
        topics: String,
        action: Action,
    },
    /// Marks a group as moved, if it has stopped in the source and its offsets are copied.
    MoveGroup {
        mirror: String,
        group: String,
    },
    Delete {
        mirror: String,
    },
}

impl Operation {
    pub fn is_read_only(&self) -> bool {
        self.is_status() || matches!(self, Operation::Check { .. })
    }

    /// Whether it only describes existing mirrors.
    pub fn is_status(&self) -> bool {
        matches!(
            self,
            Operation::Describe { .. } | Operation::TakeInventory { .. }
        )
    }

    /// Returns the operation without its credentials.
    pub fn public(mut self) -> Operation {
        if let Operation::Create { properties, .. }
        | Operation::Alter { properties, .. }
        | Operation::Check {
            properties: Some(properties),
            ..
        } = &mut self
        {
            *properties = properties.public();
        }
        self
    }
}

/// What an operator does with topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Mirrors the source's present and future topics, except those that match `exclude`.
    Start {
        exclude: Option<String>,
    },
    Pause,
    /// Ends a pause or a pending promotion, and retries failed partitions as they are.
    Resume,
    /// Discards the records that keep failed partitions from continuing.
    Recover,
    /// Makes the topics writable once they have all records of the source.
    Promote,
    /// Makes the topics writable now.
    Stop,
}

/// What the operator has requested for a mirror topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TopicMode {
    Mirroring,
    Paused,
    /// A promotion or failover is in progress.
    Promoting,
    /// All partitions are promoted.
    Promoted,
}

/// The state of a partition of a mirror topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum PartitionState {
    /// The leader fetches from the source, unless the topic is paused.
    Copying,
    /// Only an operator can decide how to continue.
    Failed(Failure),
    /// The replicas move the end of their logs, so that copying can continue.
    Realigning(Realignment),
    /// The leader aborts the open transactions, and the replicas flush the copy.
    Sealing {
        /// The first leader epoch that is above those of the source.
        epoch: LeaderEpoch,
        /// In a planned promotion, the source's end offset.
        source_end: Option<Offset>,
    },
    /// The partition accepts writes.
    Promoted(Promotion),
}

impl PartitionState {
    /// Whether the log contains only copied batches.
    pub fn is_copy(&self) -> bool {
        !matches!(
            self,
            PartitionState::Sealing { .. } | PartitionState::Promoted(_)
        )
    }
}

/// How a partition's log changes before copying continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Realignment {
    /// A log that ends before this offset restarts at it.
    SkipTo(Offset),
    /// Removes the records from this offset on.
    TruncateTo(Offset),
}

/// Why a partition cannot follow its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Failure {
    #[error(
        "the source deleted offsets {log_end} to {} before they were copied; --recover discards the older records here too, and continues at {source_start}",
        *source_start + -1
    )]
    RecordsDeleted {
        log_end: Offset,
        source_start: Offset,
    },
    #[error(
        "the source has lost or replaced offsets {offset} to {}, so this may be their only copy; --recover sets them aside and follows the source, and --stop keeps them",
        *log_end + -1
    )]
    Diverged { offset: Offset, log_end: Offset },
    #[error(
        "the source compacted records from offset {log_end} on while the mirror lagged by more than delete.retention.ms, so deleted keys could remain here; --recover copies the partition again, and mirror.tombstone.check=false with --resume accepts that"
    )]
    TombstonesMissed { log_end: Offset },
    #[error(
        "the source's topic was deleted or recreated; --stop keeps the copy, deleting the topic here mirrors the new one, and --resume continues if the original has been restored"
    )]
    TopicReplaced,
}

/// The point at which a partition became writable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promotion {
    /// The offset after the last copied record.
    pub end: Offset,
    /// Whether the source had stopped, and all of its records were copied.
    pub is_planned: bool,
    /// The source's end offset at the last contact, and the time of that contact.
    pub source_end: Option<(Offset, Timestamp)>,
    /// The number of open transactions that were aborted.
    pub aborted_count: usize,
    /// The producer id and the first offset of the first [`Promotion::ABORTED_MAX`] of them.
    pub aborted: Vec<(i64, Offset)>,
}

impl Promotion {
    pub const ABORTED_MAX: usize = 20;
}

/// Separates a log's own batches from those of a mirror's source, or of the topic's former name.
///
/// Two clusters may have issued the same producer ids, and a producer starts at sequence 0 for each
/// name. New batches could pass as retries, so the log forgets the earlier producers at the boundary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyBoundary {
    /// The lowest leader epoch of an own batch.
    pub first_own_epoch: LeaderEpoch,
    /// The producer ids that this cluster never issues. Their state stays, so that retries are
    /// recognized.
    pub kept_producers: Range<i64>,
    /// Whether a mirror has copied earlier batches, which may have gaps between their offsets.
    pub is_mirrored: bool,
}
