//! Reads the JSON partition lists that Kafka's tools take as input.

use std::path::Path;

use serde_json::Value;

use super::session::read_json;
use milena_wire::model::TopicPartition;

/// One element of the `partitions` array.
pub(super) struct Entry {
    pub(super) tp: TopicPartition,
    /// All fields of the element.
    fields: Value,
}

impl Entry {
    /// Returns a field unless it is missing or null.
    pub(super) fn field(&self, name: &str) -> Option<&Value> {
        self.fields.get(name).filter(|value| !value.is_null())
    }
}

/// Returns a whole number, which templates and spreadsheets may have quoted.
pub(super) fn integer(value: &Value) -> Option<i64> {
    value
        .as_i64()
        .or(value.as_str().and_then(|text| text.trim().parse().ok()))
}

/// Reads a file of the form `{"version":1,"partitions":[{"topic":"orders","partition":0, …}]}`.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>, String> {
    parse(read_json(path)?).map_err(|why| format!("{}: {why}", path.display()))
}

fn parse(mut file: Value) -> Result<Vec<Entry>, String> {
    if file
        .get("version")
        .is_some_and(|version| integer(version) != Some(1))
    {
        return Err("unsupported version: expected 1".to_owned());
    }
    let partitions = file.get_mut("partitions").map(Value::take);
    let Some(Value::Array(partitions)) = partitions else {
        return Err("the `partitions` array is missing".to_owned());
    };
    let mut entries: Vec<Entry> = Vec::new();
    for fields in partitions {
        let topic = fields.get("topic").and_then(Value::as_str);
        let number = fields.get("partition").and_then(integer);
        let number = number.and_then(|number| i32::try_from(number).ok());
        let (Some(topic), Some(number)) = (topic, number) else {
            return Err(format!("{fields} lacks a `topic` or a `partition`"));
        };
        let tp = TopicPartition::new(topic, number);
        if entries.iter().any(|entry| entry.tp == tp) {
            return Err(format!("{topic}-{number} is listed twice"));
        }
        entries.push(Entry { tp, fields });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn malformed_files_and_duplicate_partitions_are_rejected() {
        let read = |file: Value| parse(file).map(|entries| entries.len());
        let item = json!({"topic": "letters", "partition": 0, "offset": 3});
        assert_eq!(read(json!({"partitions": [item]})), Ok(1));
        let quoted = json!({"version": "1", "partitions": [{"topic": "a", "partition": "0"}]});
        assert_eq!(read(quoted), Ok(1));
        let twice = read(json!({"version": 1, "partitions": [item, item]}));
        assert_eq!(twice.unwrap_err(), "letters-0 is listed twice");
        for invalid in [
            json!([]),
            json!({"version": 2, "partitions": []}),
            json!({"partitions": [{}]}),
        ] {
            assert!(read(invalid).is_err());
        }
    }
}
