//! The entries of manifests and of manifest lists, in format version 2, with their Avro schemas.

use chrono::{DateTime, NaiveDate};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Bytes, which Avro's JSON has as one character each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct Binary(pub Vec<u8>);

impl From<String> for Binary {
    fn from(text: String) -> Binary {
        Binary(text.chars().map(|letter| letter as u8).collect())
    }
}

impl From<Binary> for String {
    fn from(bytes: Binary) -> String {
        bytes.0.into_iter().map(char::from).collect()
    }
}

/// A metric of the column with the id `key`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pair<T> {
    pub key: i32,
    pub value: T,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Metrics {
    pub value_counts: Option<Vec<Pair<i64>>>,
    pub null_value_counts: Option<Vec<Pair<i64>>>,
    pub nan_value_counts: Option<Vec<Pair<i64>>>,
    pub lower_bounds: Option<Vec<Pair<Binary>>>,
    pub upper_bounds: Option<Vec<Pair<Binary>>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DataFile {
    #[serde(default)]
    pub content: i32,
    pub file_path: String,
    pub file_format: String,
    pub partition: Map<String, Value>,
    pub record_count: u64,
    pub file_size_in_bytes: u64,
    #[serde(flatten)]
    pub metrics: Metrics,
    pub key_metadata: Option<Binary>,
    pub split_offsets: Option<Vec<i64>>,
    pub sort_order_id: Option<i32>,
}

impl DataFile {
    /// Returns the partition, if that is a day. Writers differ in its Avro type.
    pub(crate) fn day(&self) -> Option<i32> {
        let days = match self.partition.values().next()? {
            Value::String(date) => {
                (date.parse::<NaiveDate>().ok()? - DateTime::UNIX_EPOCH.date_naive()).num_days()
            }
            number => number.as_i64()?,
        };
        days.try_into().ok()
    }

    /// Returns the bounds of a column of the type `long`.
    pub(crate) fn bounds(&self, id: i32) -> Option<(i64, i64)> {
        let find = |bounds: &Option<Vec<Pair<Binary>>>| {
            let bound = bounds.as_ref()?.iter().find(|bound| bound.key == id)?;
            Some(i64::from_le_bytes(
                bound.value.0.as_slice().try_into().ok()?,
            ))
        };
        find(&self.metrics.lower_bounds).zip(find(&self.metrics.upper_bounds))
    }
}

pub(crate) const EXISTING: i32 = 0;
pub(crate) const ADDED: i32 = 1;
pub(crate) const DELETED: i32 = 2;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub status: i32,
    pub snapshot_id: Option<i64>,
    pub sequence_number: Option<i64>,
    pub file_sequence_number: Option<i64>,
    pub data_file: DataFile,
}

/// An entry of a manifest list.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub manifest_path: String,
    pub manifest_length: u64,
    pub partition_spec_id: i32,
    /// 0 for data files, and 1 for delete files.
    pub content: i32,
    pub sequence_number: i64,
    pub min_sequence_number: i64,
    pub added_snapshot_id: i64,
    #[serde(alias = "added_data_files_count")]
    pub added_files_count: u64,
    #[serde(alias = "existing_data_files_count")]
    pub existing_files_count: u64,
    #[serde(alias = "deleted_data_files_count")]
    pub deleted_files_count: u64,
    pub added_rows_count: u64,
    pub existing_rows_count: u64,
    pub deleted_rows_count: u64,
    pub partitions: Option<Vec<PartitionSummary>>,
    pub key_metadata: Option<Binary>,
}

impl Manifest {
    pub(crate) fn live_files(&self) -> u64 {
        self.added_files_count + self.existing_files_count
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PartitionSummary {
    pub contains_null: bool,
    pub contains_nan: Option<bool>,
    pub lower_bound: Option<Binary>,
    pub upper_bound: Option<Binary>,
}

fn required(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

fn optional(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: Vec<Value>) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// Returns the Avro schema of a manifest, whose partition field has this id and name.
pub(crate) fn entry_schema(partition_id: i32, partition_name: &str) -> String {
    let metric = |id, name, key: i32, kind: &str| {
        let pair = vec![
            required(key, "key", "int"),
            required(key + 1, "value", kind),
        ];
        optional(
            id,
            name,
            json!({"type": "array", "logicalType": "map", "items": record(&format!("k{key}_v{}", key + 1), pair)}),
        )
    };
    let day = optional(
        partition_id,
        partition_name,
        json!({"type": "int", "logicalType": "date"}),
    );
    let data_file = vec![
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", vec![day])),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        metric(109, "value_counts", 119, "long"),
        metric(110, "null_value_counts", 121, "long"),
        metric(137, "nan_value_counts", 138, "long"),
        metric(125, "lower_bounds", 126, "bytes"),
        metric(128, "upper_bounds", 129, "bytes"),
        optional(131, "key_metadata", "bytes"),
        optional(
            132,
            "split_offsets",
            json!({"type": "array", "items": "long", "element-id": 133}),
        ),
        optional(140, "sort_order_id", "int"),
    ];
    let fields = vec![
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", data_file)),
    ];
    record("manifest_entry", fields).to_string()
}

/// Returns the Avro schema of a manifest list.
pub(crate) fn list_schema() -> String {
    let summary = vec![
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let fields = vec![
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(
            507,
            "partitions",
            json!({"type": "array", "items": record("r508", summary), "element-id": 508}),
        ),
        optional(519, "key_metadata", "bytes"),
    ];
    record("manifest_file", fields).to_string()
}
