//! The JSON form of a record, which `consume --output json`, `dump-log --output json` and the
//! console's export write, and `produce --input json` reads. That also reads the output of kcat and rpk.
//!
//! Invariant: no byte is lost. Bytes are a string if they are valid UTF-8, and otherwise
//! `{"base64": "…"}`.

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use milena_security::sasl::{decode_base64, encode_base64};
use milena_wire::model::Timestamp;
use milena_wire::record::schema_id::Part;
use milena_wire::record::{ConsumerRecord, ProducerRecord};

/// The beginning of the message with which a failed export ends.
pub const INCOMPLETE: &str = "The export is incomplete.";
/// The fields other than the value and the timestamp. Only the first three are used.
const FIELDS: &[&str] = &[
    "key",
    "headers",
    "partition",
    "topic",
    "offset",
    "timestampType",
    "tstype",
    "broker",
    "decodedKey",
    "decodedValue",
];

/// Returns the field in which `consume --decode` adds the JSON of a key or value.
pub fn decoded_field(part: Part) -> &'static str {
    part.select("decodedKey", "decodedValue")
}

/// Converts a key, value or header value. UTF-8 is a string if `is_text` accepts it.
fn bytes_to_json(bytes: Option<&[u8]>, is_text: fn(&str) -> bool) -> Value {
    match bytes.map(|bytes| (bytes, str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) if is_text(text) => text.into(),
        Some((bytes, _)) => json!({ "base64": encode_base64(bytes) }),
    }
}

/// Text with a zero byte is probably binary data, which many programs cannot read as a string.
fn is_exported_as_text(text: &str) -> bool {
    !text.contains('\0')
}

fn headers_to_json(record: &ConsumerRecord, is_text: fn(&str) -> bool) -> Value {
    let pair = |(name, value): &(String, Option<Bytes>)| {
        json!([name, bytes_to_json(value.as_deref(), is_text)])
    };
    record.headers.iter().map(pair).collect()
}

/// Converts a key, value or header value as in [`export_line`].
pub fn export_bytes(bytes: Option<&[u8]>) -> Value {
    bytes_to_json(bytes, is_exported_as_text)
}

/// Converts the headers as in [`export_line`].
pub fn export_headers(record: &ConsumerRecord) -> Value {
    headers_to_json(record, is_exported_as_text)
}

fn object(record: &ConsumerRecord, is_text: fn(&str) -> bool) -> Value {
    json!({
        "topic": &*record.topic,
        "partition": record.partition,
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "key": bytes_to_json(record.key.as_deref(), is_text),
        "value": bytes_to_json(record.value.as_deref(), is_text),
        "headers": headers_to_json(record, is_text),
    })
}

/// Converts a record as the commands print it.
pub fn to_json(record: &ConsumerRecord) -> Value {
    object(record, |_| true)
}

/// Formats a record as a line of the console's export, which adds `timestampType` and also uses
/// Base64 for text with a zero byte.
pub fn export_line(record: &ConsumerRecord) -> String {
    let mut line = object(record, is_exported_as_text);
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
    #[error(
        "invalid JSON: {0} of this record; each record must be one object, as from `milena consume --output json`"
    )]
    Syntax(#[from] serde_json::Error),
    /// The line is the one with which the console ends a failed export.
    #[error("the export ended with an error, so records are missing: {0}")]
    FailedExport(String),
    /// The line is not an object with a `value`.
    #[error(
        "expected an object with a \"value\"; to send JSON documents as values, use --input documents"
    )]
    NoValue,
    /// The object has a field that records do not have.
    #[error(
        "unknown field {0:?}; the fields are key, value, headers, timestamp and partition. To send JSON documents as values, use --input documents"
    )]
    UnknownField(String),
    /// A field does not have the expected type.
    #[error("\"{0}\" must be {1}")]
    Field(&'static str, &'static str),
}

/// A record that was read from JSON.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct JsonRecord {
    /// The partition, if the line names one.
    pub partition: Option<i32>,
    timestamp: Option<Timestamp>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
}

impl JsonRecord {
    /// Parses the text of one object. Returns `None` if it is blank.
    pub fn parse(line: &[u8]) -> Result<Option<JsonRecord>, JsonError> {
        if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
            return Err(JsonError::Utf16);
        }
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let line = line.trim_ascii();
        if line.is_empty() {
            return Ok(None);
        }
        let record: Value = serde_json::from_slice(line)?;
        if let (Value::String(error), None) = (&record["error"], record.get("value"))
            && error.starts_with(INCOMPLETE)
        {
            return Err(JsonError::FailedExport(format!("{error:?}")));
        }
        let fields = record.as_object().ok_or(JsonError::NoValue)?;
        let is_kcat = !fields.contains_key("value");
        let [value, timestamp] = if is_kcat {
            ["payload", "ts"]
        } else {
            ["value", "timestamp"]
        };
        if !fields.contains_key(value) {
            return Err(JsonError::NoValue);
        }
        let is_known = |name: &str| [value, timestamp].contains(&name) || FIELDS.contains(&name);
        if let Some(name) = fields.keys().find(|name| !is_known(name)) {
            return Err(JsonError::UnknownField(name.clone()));
        }
        let text_of = |name: &str| {
            let found = members(line).filter(|(it, _)| it == name).last();
            found.map(|(_, text)| text).unwrap_or_default()
        };
        Ok(Some(JsonRecord {
            partition: number(&record, "partition")?,
            timestamp: number(&record, timestamp)?.map(Timestamp),
            key: bytes(&record["key"], "key", || text_of("key"))?,
            value: bytes(&record[value], value, || text_of(value))?,
            headers: headers(&record["headers"], is_kcat, || text_of("headers"))?,
        }))
    }

    /// Replaces a key or value that is not null with the encoding of its JSON, which is the decoded
    /// field if `line` has one. The header with its previous schema id is removed. `encode` receives
    /// that header, unless the JSON is the decoded field.
    pub fn encode<E>(
        &mut self,
        line: &[u8],
        part: Part,
        encode: impl FnOnce(Option<&[u8]>, &[u8]) -> Result<Vec<u8>, E>,
    ) -> Result<(), E> {
        let object = &line[line.iter().position(|it| *it == b'{').unwrap_or(0)..];
        let decoded = members(object).find(|(name, _)| name == decoded_field(part));
        if let Some(bytes) = part.select(&mut self.key, &mut self.value) {
            let header = self
                .headers
                .iter()
                .rfind(|(name, _)| name == part.id_header());
            *bytes = match decoded {
                Some((_, json)) => encode(None, json)?,
                None => encode(header.and_then(|(_, id)| id.as_deref()), bytes)?,
            };
        }
        self.headers.retain(|(name, _)| name != part.id_header());
        Ok(())
    }

    /// Returns the timestamp, if the text has one.
    pub fn timestamp(&self) -> Option<Timestamp> {
        self.timestamp
    }

    /// Removes the timestamp, so that the producer sets the current time.
    pub fn clear_timestamp(&mut self) {
        self.timestamp = None;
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

/// Returns the texts within a valid array or object: its elements, or its names and values in turn.
pub fn parts(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = text.get(1..).unwrap_or_default();
    std::iter::from_fn(move || {
        let start = rest.iter().position(|byte| !b",: \t\r\n".contains(byte))?;
        let mut values =
            serde_json::Deserializer::from_slice(&rest[start..]).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let part;
        (part, rest) = rest[start..].split_at(values.byte_offset());
        Some(part)
    })
}

/// Returns the names in a valid object with the texts of their values, in order and with repeats.
pub fn members(text: &[u8]) -> impl Iterator<Item = (String, &[u8])> {
    let mut parts = parts(text);
    std::iter::from_fn(move || {
        let name = serde_json::from_slice(parts.next()?).unwrap_or_default();
        Some((name, parts.next()?))
    })
}

/// Reads a key, value or header value. Anything but null, a string and Base64 stands for its own
/// text, in which numbers keep their digits.
fn bytes<'a>(
    value: &Value,
    name: &'static str,
    text: impl FnOnce() -> &'a [u8],
) -> Result<Option<Vec<u8>>, JsonError> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone().into_bytes())),
        Value::Object(fields) if fields.len() == 1 && fields.contains_key("base64") => {
            let encoded = value["base64"].as_str();
            let bytes = encoded.and_then(|text| decode_base64(text.as_bytes()));
            let expected = "valid Base64 if it has only the field \"base64\"";
            bytes.map(Some).ok_or(JsonError::Field(name, expected))
        }
        _ => Ok(Some(text().to_vec())),
    }
}

/// Parses the `key` or the `value` of a record by itself.
pub fn parse_bytes(part: Part, text: &str) -> Result<Option<Vec<u8>>, JsonError> {
    bytes(&serde_json::from_str(text)?, part.name(), || {
        text.as_bytes()
    })
}

/// The name and the value of a header.
pub type Header = (String, Option<Vec<u8>>);

/// Parses the `headers` field of a record by itself.
pub fn parse_headers(text: &str) -> Result<Vec<Header>, JsonError> {
    headers(&serde_json::from_str(text)?, false, || {
        text.trim().as_bytes()
    })
}

fn is_named_header(item: &Value) -> bool {
    let has_no_others =
        |it: &serde_json::Map<_, _>| it.keys().all(|it: &String| it == "key" || it == "value");
    item["key"].is_string() && item.as_object().is_some_and(has_no_others)
}

/// Reads an object, a list of pairs, rpk's list of objects, or kcat's list of names and values in
/// turn.
fn headers<'a>(
    headers: &Value,
    is_kcat: bool,
    text: impl FnOnce() -> &'a [u8],
) -> Result<Vec<Header>, JsonError> {
    let invalid = || JsonError::Field("headers", "an object, or a list of [name, value] pairs");
    let pairs: Vec<Vec<&[u8]>> = match headers {
        Value::Null => Vec::new(),
        Value::Array(items) if items.is_empty() => Vec::new(),
        Value::Array(items) if items.iter().all(Value::is_array) => {
            parts(text()).map(|pair| parts(pair).collect()).collect()
        }
        Value::Array(items) if items.iter().all(is_named_header) => {
            let pair = |header| {
                let field = |name: &str| members(header).find(|(it, _)| it == name);
                let [key, value] = ["key", "value"].map(|name| field(name).map(|(_, text)| text));
                vec![key.unwrap_or_default(), value.unwrap_or(b"null")]
            };
            parts(text()).map(pair).collect()
        }
        Value::Array(_) if !is_kcat => return Err(invalid()),
        Value::Array(_) | Value::Object(_) => Vec::from_iter(parts(text()))
            .chunks(2)
            .map(<[_]>::to_vec)
            .collect(),
        _ => return Err(invalid()),
    };
    let header = |pair: Vec<&[u8]>| {
        let [name, text] = pair[..] else {
            return Err(invalid());
        };
        let name = serde_json::from_slice(name).map_err(|_| invalid())?;
        Ok((
            name,
            bytes(&serde_json::from_slice(text)?, "headers", || text)?,
        ))
    };
    pairs.into_iter().map(header).collect()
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
            let line = json!({ "value": bytes_to_json(original, |_| true) });
            assert_eq!(parse(&line.to_string()).value.as_deref(), original);
        }
    }

    fn parse(text: &str) -> JsonRecord {
        JsonRecord::parse(text.as_bytes()).unwrap().unwrap()
    }

    #[test]
    fn a_value_that_is_not_a_string_keeps_its_text() {
        let value = r#"{"id":9007199254740993, "total":12.50,"a":["}"]}"#;
        let record = parse(&format!(r#"{{"key" : 1.0, "value": {value} }}"#));
        assert_eq!(record.key.unwrap(), b"1.0");
        assert_eq!(record.value.unwrap(), value.as_bytes());
    }

    #[test]
    fn the_records_of_kcat_and_all_forms_of_headers_are_read() {
        let expected =
            parse(r#"{"value":"v","timestamp":5,"headers":[["b","1"],["a",null],["b","2"]]}"#);
        assert_eq!(expected.headers.len(), 3);
        for text in [
            r#"{"payload":"v","tstype":"create","ts":5,"broker":1,"headers":["b","1","a",null,"b","2"]}"#,
            r#"{"value":"v","timestamp":5,"headers":{"b":1,"a":null,"b":"2"}}"#,
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }

    #[test]
    fn a_line_that_is_not_a_record_is_rejected_with_the_cause() {
        let error = |line: &[u8]| JsonRecord::parse(line).unwrap_err().to_string();
        assert!(error(b"\xff\xfe{\0").contains("UTF-16"));
        assert!(error(b"{").contains("each record must be one object"));
        assert!(error(br#"{"name": "Franz"}"#).contains("--input documents"));
        assert!(error(br#"{"value": "", "keys": ""}"#).contains("\"keys\""));
        assert!(error(br#"{"value": {"base64": "?"}}"#).contains("Base64"));
        assert!(error(br#"{"value": "", "payload": ""}"#).contains("\"payload\""));
        assert!(error(br#"{"value": "", "headers": ["a=b", "c=d"]}"#).contains("\"headers\""));
        assert!(error(br#"{"value": "", "partition": 1.5}"#).contains("\"partition\""));
        assert!(error(failed_export_line(&"Timeout").as_bytes()).contains("records are missing"));
        assert_eq!(JsonRecord::parse(b"\xef\xbb\xbf ").unwrap(), None);
    }
}
