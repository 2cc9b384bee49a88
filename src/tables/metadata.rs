//! A table's metadata, and the changes to it, in the forms of the REST catalog's specification.
//!
//! Invariant: the members that a worker does not know survive its changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::error::{Result, TableError};
use crate::schema::Schema;
use milena_wire::model::Timestamp;

pub(crate) const MAIN: &str = "main";

pub(crate) type Properties = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Metadata {
    pub format_version: i32,
    pub table_uuid: String,
    pub location: String,
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub schemas: Vec<Schema>,
    pub current_schema_id: i32,
    pub partition_specs: Vec<PartitionSpec>,
    pub default_spec_id: i32,
    pub properties: Properties,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_snapshot_id: Option<i64>,
    pub snapshots: Vec<Snapshot>,
    pub snapshot_log: Vec<LogEntry>,
    pub refs: BTreeMap<String, Reference>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionSpec {
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionField {
    pub source_id: i32,
    pub field_id: i32,
    pub name: String,
    pub transform: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    pub summary: Properties,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<i32>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct LogEntry {
    pub snapshot_id: i64,
    pub timestamp_ms: i64,
}

/// A branch or a tag.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Reference {
    pub snapshot_id: i64,
    #[serde(rename = "type")]
    pub kind: String,
    /// Its retention.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(
    tag = "action",
    rename_all = "kebab-case",
    rename_all_fields = "kebab-case"
)]
pub(crate) enum Update {
    AddSchema {
        schema: Schema,
        last_column_id: i32,
    },
    /// -1 is the schema that the same commit adds.
    SetCurrentSchema {
        schema_id: i32,
    },
    AddSnapshot {
        snapshot: Snapshot,
    },
    SetSnapshotRef {
        ref_name: &'static str,
        #[serde(flatten)]
        reference: Reference,
    },
    RemoveSnapshots {
        snapshot_ids: Vec<i64>,
    },
    SetProperties {
        updates: Properties,
    },
}

impl Metadata {
    pub(crate) fn schema(&self) -> Result<&Schema> {
        let current = self
            .schemas
            .iter()
            .find(|schema| schema.schema_id == self.current_schema_id);
        current.ok_or_else(|| {
            TableError::Invalid("the table's metadata lacks its current schema".to_owned())
        })
    }

    fn snapshot(&self, id: Option<i64>) -> Option<&Snapshot> {
        self.snapshots
            .iter()
            .rfind(|snapshot| Some(snapshot.snapshot_id) == id)
    }

    pub(crate) fn current(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id)
    }

    /// Returns the current snapshot, and then its ancestors that have not expired.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = &Snapshot> {
        let parents = std::iter::successors(self.current(), |child| {
            self.snapshot(child.parent_snapshot_id)
        });
        parents.take(self.snapshots.len())
    }

    pub(crate) fn number(&self, property: &str) -> Option<i64> {
        self.properties.get(property)?.parse().ok()
    }

    /// Returns the conditions under which a commit that was planned with this metadata is right.
    pub(crate) fn requirements(&self) -> Value {
        json!([
            {"type": "assert-table-uuid", "uuid": self.table_uuid},
            {"type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": self.current().map(|snapshot| snapshot.snapshot_id)},
            {"type": "assert-current-schema-id", "current-schema-id": self.current_schema_id},
            {"type": "assert-last-assigned-field-id", "last-assigned-field-id": self.last_column_id},
        ])
    }

    /// Does what a catalog server would.
    pub(crate) fn apply(&mut self, updates: Vec<Update>, now: Timestamp) {
        self.last_updated_ms = self.last_updated_ms.max(now.0);
        for update in updates {
            match update {
                Update::AddSchema {
                    schema,
                    last_column_id,
                } => {
                    self.schemas.push(schema);
                    self.last_column_id = last_column_id;
                }
                Update::SetCurrentSchema { .. } => {
                    self.current_schema_id = self.schemas.last().map_or(0, |added| added.schema_id)
                }
                Update::AddSnapshot { snapshot } => {
                    self.last_sequence_number = snapshot.sequence_number;
                    self.last_updated_ms = self.last_updated_ms.max(snapshot.timestamp_ms);
                    self.snapshots.push(snapshot);
                }
                Update::SetSnapshotRef {
                    ref_name,
                    reference,
                } => {
                    self.current_snapshot_id = Some(reference.snapshot_id);
                    self.snapshot_log.push(LogEntry {
                        snapshot_id: reference.snapshot_id,
                        timestamp_ms: self.last_updated_ms,
                    });
                    self.refs.insert(ref_name.to_owned(), reference);
                }
                Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(&snapshot_ids),
                Update::SetProperties { updates } => self.properties.extend(updates),
            }
        }
    }

    fn remove_snapshots(&mut self, ids: &[i64]) {
        self.snapshots
            .retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
        // With a hole in the log, a query for an earlier time would get the wrong snapshot.
        let last = self
            .snapshot_log
            .iter()
            .rposition(|entry| ids.contains(&entry.snapshot_id));
        self.snapshot_log.drain(..last.map_or(0, |last| last + 1));
        for key in ["statistics", "partition-statistics"] {
            if let Some(Value::Array(files)) = self.other.get_mut(key) {
                files.retain(|file| {
                    file["snapshot-id"]
                        .as_i64()
                        .is_none_or(|id| !ids.contains(&id))
                });
            }
        }
    }
}
