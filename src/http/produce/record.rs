//! A record between its envelope and the producer. It borrows from the request where it can.

use std::borrow::Cow;
use std::rc::Rc;

use crate::json::{self, Json, Parsed, invalid, unknown_field};
use crate::request::Format;
use crate::schemas::{SchemaName, Selector};
use milena_client::{Payload, ProducerRecord};
use milena_wire::model::Timestamp;

/// The memory of a record without its contents, including its outcome and its part of the response.
pub(super) const RECORD_BYTES: usize = 384;
/// The most that the numbers of a record take in a batch, and those of a header.
const FRAMING_BYTES: (usize, usize) = (36, 10);
const HEADERS_MAX: usize = 1_000;

pub(super) type Header<'a> = (Cow<'a, str>, Payload<'a>);

#[derive(Default)]
pub(super) struct Record<'a> {
    pub partition: Option<i32>,
    pub timestamp: Option<Timestamp>,
    pub key: Field<'a>,
    pub value: Field<'a>,
    pub headers: Vec<Header<'a>>,
}

/// A key or a value.
#[derive(Default)]
pub(super) struct Field<'a> {
    pub bytes: Payload<'a>,
    pub encoding: Encoding,
}

#[derive(Default)]
pub(super) enum Encoding {
    /// The request does not have the field.
    #[default]
    Absent,
    Plain(Format),
    /// The bytes are still JSON.
    Pending(Rc<Selector>),
    Encoded(Rc<SchemaName>),
}

fn payload(text: Cow<'_, str>) -> Payload<'_> {
    match text {
        Cow::Borrowed(text) => text.into(),
        Cow::Owned(text) => text.into(),
    }
}

impl<'a> Field<'a> {
    /// Decodes a JSON value. With a schema, the bytes remain its text.
    pub(super) fn new(format: Format, value: Option<&'a str>) -> Parsed<Field<'a>> {
        let bytes = match (value, format) {
            (None, _) => Payload::default(),
            (Some(value), Format::Binary) => json::base64(value)?.into(),
            (Some(value), Format::Json) => payload(json::normalize(value)),
            (Some(value), Format::Text) => payload(json::string(value)?),
            (Some(value), Format::Schema(_)) => value.into(),
        };
        Ok(Field {
            bytes,
            encoding: Encoding::Plain(format),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.as_bytes().map_or(0, <[u8]>::len)
    }
}

impl Record<'_> {
    /// Returns an upper bound on its size in a batch.
    pub(super) fn size(&self) -> usize {
        let (of_record, of_header) = FRAMING_BYTES;
        let header = |(name, value): &Header<'_>| {
            of_header + name.len() + value.as_bytes().map_or(0, <[u8]>::len)
        };
        of_record
            + self.key.len()
            + self.value.len()
            + self.headers.iter().map(header).sum::<usize>()
    }

    /// Returns its memory here and in a batch.
    pub(super) fn memory(&self) -> usize {
        RECORD_BYTES + 2 * self.size() + self.headers.capacity() * size_of::<Header<'_>>()
    }

    pub(super) fn borrowed(&self) -> ProducerRecord<'_> {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| (&**name, value.as_bytes().into()));
        ProducerRecord {
            key: self.key.bytes.as_bytes().into(),
            value: self.value.bytes.as_bytes().into(),
            headers: headers.collect(),
            timestamp: self.timestamp,
        }
    }
}

/// Reads a list of headers, whose names are in the field `name_field` and whose values are in Base64.
pub(super) fn headers<'a>(json: &mut Json<'a>, name_field: &str) -> Parsed<Vec<Header<'a>>> {
    let header = |json: &mut Json<'a>| {
        let mut name = None;
        let mut value = None;
        json.object(|field, json| {
            match field {
                "value" => value = json.nullable(|json| json::base64(json.value()?))?,
                _ if field == name_field => name = Some(json.string()?),
                _ => return unknown_field(&format!("{name_field} and value")),
            }
            Ok(())
        })?;
        let name = name.ok_or_else(|| invalid(format!("the field {name_field} is missing")))?;
        Ok((name, value.into()))
    };
    let mut headers = json
        .nullable(|json| json.array(HEADERS_MAX, header))?
        .unwrap_or_default();
    headers.shrink_to_fit();
    Ok(headers)
}
