//! The JSON files in which Kafka's tools are told about partitions.

use std::path::Path;

use serde_json::Value;

use super::session::read_json;
use milena_wire::model::TopicPartition;

/// What a file says of one partition.
pub(super) struct Entry {
    /// The partition.
    pub(super) at: TopicPartition,
    /// The whole entry.
    fields: Value,
}

impl Entry {
    /// A field of it, if it has one.
    pub(super) fn field(&self, name: &str) -> Option<&Value> {
        self.fields.get(name).filter(|value| !value.is_null())
    }
}

/// Reads `{"version":1,"partitions":[{"topic":"letters","partition":0, …}]}`. The error is a sentence.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>, String> {
    parse(read_json(path)?).map_err(|why| format!("{}: {why}", path.display()))
}

fn parse(mut file: Value) -> Result<Vec<Entry>, String> {
    if file.get("version").is_some_and(|version| *version != 1) {
        return Err("it has another version than 1".to_owned());
    }
    let partitions = file.get_mut("partitions").map(Value::take);
    let Some(Value::Array(partitions)) = partitions else {
        return Err("it has no list `partitions`".to_owned());
    };
    let mut entries: Vec<Entry> = Vec::new();
    for fields in partitions {
        let topic = fields.get("topic").and_then(Value::as_str);
        let number = fields.get("partition").and_then(Value::as_i64);
        let number = number.and_then(|number| i32::try_from(number).ok());
        let (Some(topic), Some(number)) = (topic, number) else {
            return Err(format!("{fields} names no `topic` and `partition`"));
        };
        let at = TopicPartition::new(topic, number);
        if entries.iter().any(|entry| entry.at == at) {
            return Err(format!("{topic}-{number} stands there twice"));
        }
        entries.push(Entry { at, fields });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_names_each_partition_once() {
        let read = |file: Value| parse(file).map(|entries| entries.len());
        let one = json!({"topic": "letters", "partition": 0, "offset": 3});
        assert_eq!(read(json!({"partitions": [one]})), Ok(1));
        let twice = read(json!({"version": 1, "partitions": [one, one]}));
        assert_eq!(twice.unwrap_err(), "letters-0 stands there twice");
        for wrong in [
            json!([]),
            json!({"version": 2, "partitions": []}),
            json!({"partitions": [{}]}),
        ] {
            assert!(read(wrong).is_err());
        }
    }
}
