//! The requests and results of listing, restoring and purging deleted topics.
//!
//! Clients exchange these types as JSON. Nodes also serialize [`Undeletion`] as it is, in a
//! controller message, so changing it requires a new version of that.

use serde::{Deserialize, Serialize};

use super::{BrokerId, Offset, Timestamp, TopicId};

/// The level of `milena.metadata.version` from which deleted topics are retained.
pub const LEVEL: i16 = 7;

const ALIAS_PREFIX: &str = "#deleted/";

/// Returns the name under which groups keep their state for a retained topic. No topic can have it.
pub fn alias(id: TopicId) -> String {
    format!("{ALIAS_PREFIX}{id}")
}

/// Returns the topic id in an [`alias`], or `None` for any other name.
pub fn parse_alias(name: &str) -> Option<TopicId> {
    name.strip_prefix(ALIAS_PREFIX)?.parse().ok()
}

/// A request to restore a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undeletion {
    pub id: TopicId,
    /// Its earlier name, or a new one.
    pub name: String,
    /// The values that replace those which the topic had.
    pub configs: Vec<(String, String)>,
    /// Whether the controller only checks the request.
    #[serde(default)]
    pub validate_only: bool,
}

/// The deleted topics that one broker knows, with its own copies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeletedTopics {
    pub metadata_version: u64,
    pub topics: Vec<DeletedTopic>,
}

/// A deleted topic that can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
    pub deleted_at: Timestamp,
    pub expires_at: Timestamp,
    /// Its effective `retention.ms`, unless that is unlimited.
    pub retention_ms: Option<i64>,
    /// Whether its `cleanup.policy` includes `delete`.
    pub deletes: bool,
    pub partitions: Vec<DeletedPartition>,
    /// The brokers whose copies are listed. Those of other brokers are unknown.
    pub reported_by: Vec<BrokerId>,
}

/// One partition of a [`DeletedTopic`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeletedPartition {
    /// The registered brokers that had all its committed records.
    pub in_sync: Vec<BrokerId>,
    pub copies: Vec<ReplicaCopy>,
    /// The size of its segments in the object store.
    pub tiered_bytes: u64,
    /// The largest timestamp in those segments.
    pub tiered_newest: Option<Timestamp>,
}

/// The copy that one broker has of a deleted partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReplicaCopy {
    pub broker: BrokerId,
    /// Whether it has all that the replica had when the topic was deleted.
    pub is_intact: bool,
    pub contents: CopyContents,
}

/// The records in a closed log. Brokers also store this beside the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CopyContents {
    pub start_offset: Offset,
    pub end_offset: Offset,
    /// The size of its segments.
    pub size_bytes: u64,
    /// The timestamp of the first record.
    pub oldest: Option<Timestamp>,
    /// The largest timestamp.
    pub newest: Option<Timestamp>,
    /// The producer id and the first offset of the oldest open transactions.
    pub open_transactions: Vec<(i64, Offset)>,
}
