//! The JSON form of a record, which `consume --output json`, `dump-log --output json` and the
//! console's export write, and `produce --input json` reads.
//!
//! Invariant: no byte is lost. Bytes are a string if they are valid UTF-8, and otherwise
//! `{"base64": "…"}`.

use serde_json::{Value, json};

use milena_security::sasl::{decode_base64, encode_base64};
use milena_wire::model::Timestamp;
use milena_wire::record::{ConsumerRecord, ProducerRecord};

/// The beginning of the message with which a failed export ends.
const INCOMPLETE: &str = "The export is incomplete.";

/// Converts a key, value or header value. UTF-8 is a string if `is_text` accepts it.
fn bytes_to_json(bytes: Option<&[u8]>, is_text: fn(&str) -> bool) -> Value {
    match bytes.map(|bytes| (bytes, str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) if is_text(text) => text.into(),
        Some((bytes, _)) => json!({ "base64": encode_base64(bytes) }),
    }
}

fn object(record: &ConsumerRecord, is_text: fn(&str) -> bool) -> Value {
    let field = |bytes: Option<&[u8]>| bytes_to_json(bytes, is_text);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| json!([name, field(value.as_deref())]));
    json!({
        "topic": &*record.topic,
        "partition": record.partition,
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": field(record.key.as_deref()),
        "value": field(record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    })
}

/// Converts a record as the commands print it.
pub fn to_json(record: &ConsumerRecord) -> Value {
    object(record, |_| true)
}

/// Formats a record as a line of the console's export, which adds `timestampType` and also uses
/// Base64 for text with a zero byte.
pub fn export_line(record: &ConsumerRecord) -> String {
    let mut line = object(record, |text| !text.contains('\0'));
    line["timestampType"] = format!("{:?}", record.timestamp_type).into();
    format!("{line}\n")
}

/// Formats the last line of an export that failed.
pub fn failed_export_line(error: &dyn std::fmt::Display) -> String {
    format!("{}\n", json!({ "error": format!("{INCOMPLETE} {error}") }))
}

/// Why a line is not a record.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    /// The line starts with the byte order mark of UTF-16.
    #[error("the input is UTF-16; save it as UTF-8")]
    Utf16,
    /// The line is not JSON.
    #[error("invalid JSON at column {}; each line must be one object, as from `milena consume --output json`", .0.column())]
    Syntax(#[from] serde_json::Error),
    /// The line is the one with which the console ends a failed export.
    #[error("the export ended with an error, so records are missing: {0}")]
    FailedExport(String),
    /// The line is not an object with a `value`.
    #[error("expected an object with a \"value\"; to send JSON documents as values, omit --input")]
    NoValue,
    /// The object has a field that records do not have.
    #[error("unknown field {0:?}; the fields are key, value, headers, timestamp and partition")]
    UnknownField(String),
    /// A field does not have the expected type.
    #[error("\"{0}\" must be {1}")]
    Field(&'static str, &'static str),
}

/// A record that was read from JSON.
#[derive(Debug, PartialEq, Eq)]
pub struct JsonRecord {
    /// The partition, if the line names one.
    pub partition: Option<i32>,
    timestamp: Option<Timestamp>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

impl JsonRecord {
    /// Parses a line. Returns `None` if it is blank.
    pub fn parse(line: &[u8]) -> Result<Option<JsonRecord>, JsonError> {
        const FIELDS: &[&str] = &[
            "key",
            "value",
            "headers",
            "timestamp",
            "partition",
            "topic",
            "offset",
            "timestampType",
        ];
        if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
            return Err(JsonError::Utf16);
        }
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let record: Value = serde_json::from_slice(line)?;
        if let (Value::String(error), None) = (&record["error"], record.get("value"))
            && error.starts_with(INCOMPLETE)
        {
            return Err(JsonError::FailedExport(format!("{error:?}")));
        }
        let fields = record
            .as_object()
            .filter(|fields| fields.contains_key("value"));
        let mut names = fields.ok_or(JsonError::NoValue)?.keys();
        if let Some(name) = names.find(|name| !FIELDS.contains(&name.as_str())) {
            return Err(JsonError::UnknownField(name.clone()));
        }
        Ok(Some(JsonRecord {
            partition: number(&record, "partition")?,
            timestamp: number(&record, "timestamp")?.map(Timestamp),
            key: bytes(&record["key"], "key")?,
            value: bytes(&record["value"], "value")?,
            headers: headers(&record["headers"])?,
        }))
    }

    /// Returns the record to send, without its partition.
    pub fn record(&self) -> ProducerRecord<'_> {
        let mut record = ProducerRecord::new(self.value.as_deref()).key(self.key.as_deref());
        for (name, value) in &self.headers {
            record = record.header(name, value.as_deref());
        }
        match self.timestamp {
            Some(timestamp) => record.timestamp(timestamp),
            None => record,
        }
    }
}

/// Reads a non-negative integer. As in Kafka, -1 means that there is none.
fn number<T: TryFrom<i64>>(record: &Value, name: &'static str) -> Result<Option<T>, JsonError> {
    let value = &record[name];
    if value.is_null() || *value == -1 {
        return Ok(None);
    }
    let number = value.as_i64().filter(|number| *number >= 0);
    let number = number.and_then(|number| T::try_from(number).ok());
    number
        .map(Some)
        .ok_or(JsonError::Field(name, "a non-negative integer"))
}

fn bytes(value: &Value, name: &'static str) -> Result<Option<Vec<u8>>, JsonError> {
    let bytes = match value {
        Value::Null => return Ok(None),
        Value::String(text) => Some(text.clone().into_bytes()),
        Value::Object(fields) if fields.len() == 1 => value["base64"]
            .as_str()
            .and_then(|text| decode_base64(text.as_bytes())),
        _ => None,
    };
    let expected = "a string, null, or {\"base64\": \"…\"} with valid Base64";
    bytes.map(Some).ok_or(JsonError::Field(name, expected))
}

type Header = (String, Option<Vec<u8>>);

fn headers(headers: &Value) -> Result<Vec<Header>, JsonError> {
    let invalid = || JsonError::Field("headers", "a list of [name, value] pairs");
    let header = |pair: &Value| match pair.as_array().map(Vec::as_slice) {
        Some([Value::String(name), value]) => Ok((name.clone(), bytes(value, "headers")?)),
        _ => Err(invalid()),
    };
    match headers {
        Value::Null => Ok(Vec::new()),
        Value::Array(pairs) => pairs.iter().map(header).collect(),
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive_the_round_trip() {
        for original in [
            None,
            Some(&b""[..]),
            Some(b"caf\xc3\xa9\n\0"),
            Some(b"caf\xe9"),
        ] {
            let converted = bytes(&bytes_to_json(original, |_| true), "value").unwrap();
            assert_eq!(converted.as_deref(), original);
        }
    }

    #[test]
    fn a_line_that_is_not_a_record_is_rejected_with_the_cause() {
        let error = |line: &[u8]| JsonRecord::parse(line).unwrap_err().to_string();
        assert!(error(b"\xff\xfe{\0").contains("UTF-16"));
        assert!(error(b"{").contains("each line must be one object"));
        assert!(error(br#"{"name": "Franz"}"#).contains("omit --input"));
        assert!(error(br#"{"value": "", "keys": ""}"#).contains("\"keys\""));
        assert!(error(br#"{"value": {"name": "Franz"}}"#).contains("must be a string"));
        assert!(error(br#"{"value": "", "partition": 1.5}"#).contains("\"partition\""));
        assert!(error(failed_export_line(&"Timeout").as_bytes()).contains("records are missing"));
        assert_eq!(JsonRecord::parse(b"\xef\xbb\xbf ").unwrap(), None);
    }
}
