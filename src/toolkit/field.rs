//! The fields that filters test and exports print: paths into the value, and the record's own key,
//! headers, partition, offset and time.
//!
//! A name such as `key` means the record's own field, until a value has a member of that name. From
//! then on it means that member. `%key` always means the record's, and `.key` always the value's.

use std::cell::Cell;

use serde_json::Value;

use crate::json_path::{InvalidPath, JsonPath, unquote};
use crate::record_view::RecordView;
use crate::{dead_letter, json_text, time};
use milena_client::record_json::{self, members};
use milena_wire::model::{Timestamp, shown};
use milena_wire::record::schema_id::Part;

/// The content of a field.
#[derive(Clone, Copy)]
pub(crate) enum Datum<'a> {
    Json(&'a [u8]),
    /// Text or binary data that is not read as JSON.
    Bytes(&'a [u8]),
    /// A null key, value or header value.
    Null,
    Time(Timestamp),
    /// A time that is printed in milliseconds.
    Timestamp(Timestamp),
}

impl Datum<'_> {
    /// Returns one line of JSON, in which binary data has the form of [`record_json`].
    pub(crate) fn to_json(self) -> String {
        match self {
            Datum::Json(json) => json_text::compact(json),
            Datum::Bytes(bytes) => record_json::export_bytes(Some(bytes)).to_string(),
            Datum::Null => Value::Null.to_string(),
            Datum::Time(at) => json_text::quote(&time::format(at)),
            Datum::Timestamp(at) => at.0.to_string(),
        }
    }
}

type Visitor<'v> = &'v mut dyn FnMut(Datum<'_>) -> bool;

/// A field of the record itself.
enum Own {
    Topic,
    Partition,
    Offset,
    Time,
    Timestamp,
    Headers,
    Header(String),
    Whole(Part),
    Within(Part, JsonPath),
}

impl Own {
    fn parse(text: &str) -> Option<Own> {
        let (name, rest) = text.split_at(text.find(['.', '[']).unwrap_or(text.len()));
        let within = |part| Some(Own::Within(part, JsonPath::parse(rest).ok()?));
        Some(match (name, rest) {
            ("topic", "") => Own::Topic,
            ("partition", "") => Own::Partition,
            ("offset", "") => Own::Offset,
            ("time", "") => Own::Time,
            ("timestamp", "") => Own::Timestamp,
            ("headers", "") => Own::Headers,
            ("key", "") => Own::Whole(Part::Key),
            ("value", "") => Own::Whole(Part::Value),
            ("key", _) => within(Part::Key)?,
            ("value", _) => within(Part::Value)?,
            // The names of headers often contain dots, so all of the rest is the name.
            ("headers" | "header", _) => {
                let bracketed = rest
                    .strip_prefix('[')
                    .and_then(|rest| rest.strip_suffix(']'));
                Own::Header(unquote(bracketed.or(rest.strip_prefix('.'))?))
            }
            _ => return None,
        })
    }

    fn any(&self, view: &RecordView<'_>, visit: Visitor<'_>) -> bool {
        let record = view.record;
        match self {
            Own::Topic => visit(Datum::Bytes(record.topic.as_bytes())),
            Own::Partition => visit(Datum::Json(record.partition.to_string().as_bytes())),
            Own::Offset => visit(Datum::Json(record.offset.to_string().as_bytes())),
            Own::Time => visit(Datum::Time(record.timestamp)),
            Own::Timestamp => visit(Datum::Timestamp(record.timestamp)),
            Own::Headers => {
                let headers = record_json::export_headers(record).to_string();
                !record.headers.is_empty() && visit(Datum::Json(headers.as_bytes()))
            }
            Own::Header(wanted) => record.headers.iter().any(|(name, value)| {
                name.eq_ignore_ascii_case(wanted)
                    && match value.as_deref() {
                        None => visit(Datum::Json(b"null")),
                        Some(bytes) => match dead_letter::binary_number(name, bytes) {
                            Some(number) => visit(Datum::Json(number.to_string().as_bytes())),
                            None => visit(Datum::Bytes(bytes)),
                        },
                    }
            }),
            Own::Whole(part) => visit(match (view.json(*part), view.bytes(*part)) {
                (Some(json), _) => Datum::Json(json),
                (None, Some(bytes)) => Datum::Bytes(bytes),
                (None, None) => Datum::Null,
            }),
            Own::Within(part, path) => view
                .document(*part)
                .is_some_and(|json| path.any(json, &mut |json| visit(Datum::Json(json)))),
        }
    }
}

/// A named field, and what is known about its occurrence in the records that were read.
pub(crate) struct Field {
    pub(crate) name: String,
    in_value: Option<JsonPath>,
    own: Option<Own>,
    has_occurred: Cell<bool>,
    /// Whether a member of a value has taken the place of the record's own field.
    was_shadowed: Cell<bool>,
    /// Whether the record's own field was read before that.
    was_own: Cell<bool>,
}

impl Field {
    fn new(name: String, in_value: Option<JsonPath>, own: Option<Own>) -> Field {
        Field {
            name,
            in_value,
            own,
            has_occurred: Cell::new(false),
            was_shadowed: Cell::new(false),
            was_own: Cell::new(false),
        }
    }

    pub(crate) fn parse(name: &str) -> Result<Field, InvalidPath> {
        if let Some(own) = name.strip_prefix('%').and_then(Own::parse) {
            return Ok(Field::new(name.to_owned(), None, Some(own)));
        }
        let path = JsonPath::parse(name)?;
        Ok(Field::new(name.to_owned(), Some(path), Own::parse(name)))
    }

    pub(crate) fn header(name: String) -> Field {
        Field::new(format!("headers.{name}"), None, Some(Own::Header(name)))
    }

    /// Prepares the field for a test of its existence. Every record has an offset, so `offset`
    /// alone asks for the value's member.
    pub(crate) fn for_existence(mut self) -> Field {
        if self.in_value.is_some() && !self.name.contains(['.', '[']) {
            self.own = None;
        }
        self
    }

    /// Whether the field is the record's time, whatever the value contains.
    pub(crate) fn is_always_time(&self) -> bool {
        self.in_value.is_none() && matches!(self.own, Some(Own::Time | Own::Timestamp))
    }

    pub(crate) fn reads_content(&self) -> bool {
        self.in_value.is_some() || matches!(self.own, Some(Own::Whole(_) | Own::Within(..)))
    }

    /// Passes each occurrence of the field to `visit`, until that returns `true`.
    pub(crate) fn any(&self, view: &RecordView<'_>, visit: Visitor<'_>) -> bool {
        let mut visit = |datum: Datum<'_>| {
            if !matches!(datum, Datum::Null) {
                self.has_occurred.set(true);
            }
            visit(datum)
        };
        let in_value = self
            .in_value
            .as_ref()
            .and_then(|path| Some((path, view.document(Part::Value)?)));
        if let Some(own) = self.own.as_ref().filter(|_| !self.was_shadowed.get()) {
            if !in_value.is_some_and(|(path, json)| path.starts_in(json)) {
                self.was_own.set(true);
                return own.any(view, &mut visit);
            }
            self.was_shadowed.set(true);
        }
        in_value.is_some_and(|(path, json)| path.any(json, &mut |json| visit(Datum::Json(json))))
    }

    /// Looks for the field in a record whose test has not read it.
    pub(crate) fn observe(&self, view: &RecordView<'_>) {
        if !self.has_occurred.get() {
            self.any(view, &mut |_| true);
        }
    }

    /// Returns the field as JSON, which is an array if it occurs several times.
    pub(crate) fn json(&self, view: &RecordView<'_>) -> Option<String> {
        let mut found = Vec::new();
        self.any(view, &mut |datum| {
            found.push(datum.to_json());
            false
        });
        match found.len() {
            0 | 1 => found.pop(),
            _ => Some(format!("[{}]", found.join(","))),
        }
    }
}

/// Remembers an example of the records that were read, to explain fields that never occurred.
#[derive(Default)]
pub(crate) struct Observations {
    has_records: bool,
    /// The first members of the first value that was an object.
    example: Option<String>,
}

impl Observations {
    const EXAMPLE_MEMBERS_MAX: usize = 12;

    pub(crate) fn add(&mut self, view: &RecordView<'_>) {
        self.has_records = true;
        if self.example.is_none()
            && let Some(object) = view.document(Part::Value).filter(|json| json[0] == b'{')
        {
            let names = members(object).take(Self::EXAMPLE_MEMBERS_MAX);
            let names: Vec<_> = names.map(|(name, _)| shown(name).to_string()).collect();
            self.example = Some(names.join(", ")).filter(|names| !names.is_empty());
        }
    }

    /// Returns a sentence for each field that never occurred or had two meanings.
    pub(crate) fn notes<'f>(&self, fields: impl Iterator<Item = &'f Field>) -> Vec<String> {
        let mut notes = Vec::new();
        for field in fields.filter(|_| self.has_records) {
            let name = shown(&field.name);
            let note = match &self.example {
                _ if field.was_shadowed.get() && field.was_own.get() => format!(
                    "“{name}” meant the record's own field, until a value had such a field. Write %{name} for the record's own, or .{name} for the value's."
                ),
                _ if field.was_shadowed.get() => format!(
                    "“{name}” was read from the value, which has such a field. Write %{name} for the record's own, or .{name} for the value's."
                ),
                _ if field.has_occurred.get() => continue,
                _ if field.own.is_some() => format!("No record has the field “{name}”."),
                Some(example) => format!(
                    "No record has the field “{name}”. The first value has the fields {example}."
                ),
                None => format!("No record has the field “{name}”. No value is a JSON object."),
            };
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        notes
    }
}
