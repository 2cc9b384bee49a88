//! Version 2 of Confluent's REST proxy, with the headers, timestamps and text format of Strimzi's bridge.

use std::rc::Rc;

use super::record::{self, Encoding, Field, Record};
use super::{Envelope, Outcome, write_error, write_offset};
use crate::error::{ApiError, Code, Result};
use crate::json::{Json, Parsed, invalid, repeated, unknown_field, write_number};
use crate::request::{Format, MEDIA_TYPES, media_types};
use crate::schemas::{Selector, Version};
use milena_net::http::Request;
use milena_net::http::header::CONTENT_TYPE;
use milena_registry::client::SchemaType;
use milena_wire::model::Timestamp;
use milena_wire::record::schema_id::Part;

fn format(request: &Request) -> Result<Format> {
    let media_type = media_types(request, CONTENT_TYPE)
        .next()
        .unwrap_or_default();
    Format::of_any_media_type(media_type).ok_or_else(|| {
        Code::UnsupportedMediaType.because(format!(
            "the Content-Type must be {MEDIA_TYPES}; to store any body as one record, use POST /topics/TOPIC/raw"
        ))
    })
}

pub(super) fn parse<'a>(
    request: &Request,
    body: &'a [u8],
    partition: Option<i32>,
    records_max: usize,
) -> Result<Vec<Record<'a>>> {
    let format = format(request)?;
    let mut records = Vec::new();
    let mut ids = [None, None];
    let mut texts = [None, None];
    Json::read(body, |json| {
        json.object(|field, json| {
            let part = usize::from(field.starts_with("value"));
            match field {
                "records" if !records.is_empty() => return Err(repeated()),
                "records" => {
                    records = json.array(records_max, |json| record(json, format, partition))?
                }
                "key_schema_id" | "value_schema_id" => ids[part] = json.nullable(Json::count)?,
                "key_schema" | "value_schema" => texts[part] = json.nullable(Json::string)?,
                _ => {
                    return unknown_field(
                        "records, key_schema, key_schema_id, value_schema and value_schema_id",
                    );
                }
            }
            Ok(())
        })
    })?;
    if records.is_empty() {
        return Err(invalid("records: the request needs at least one record"));
    }
    for ((part, id), text) in Part::BOTH.into_iter().zip(ids).zip(texts) {
        let version = id
            .map(Version::Id)
            .or(text.map(|text| Version::Text(text.into_owned())));
        match format {
            Format::Schema(kind) => select_schema(&mut records, part, kind, version)?,
            // Ignoring it would store records that the schema's consumers cannot read.
            _ if version.is_some() => {
                return Err(invalid(format!(
                    "the {} has a schema, so the format in the Content-Type must be avro, protobuf or jsonschema",
                    part.name()
                )));
            }
            _ => {}
        }
    }
    Ok(records)
}

fn record<'a>(json: &mut Json<'a>, format: Format, of_path: Option<i32>) -> Parsed<Record<'a>> {
    let mut record = Record {
        partition: of_path,
        ..Record::default()
    };
    json.object(|field, json| {
        match field {
            "key" => record.key = Field::new(format, json.nullable(Json::value)?)?,
            "value" => record.value = Field::new(format, json.nullable(Json::value)?)?,
            "partition" => record.partition = json.nullable(Json::count)?.or(of_path),
            "timestamp" => record.timestamp = json.nullable(Json::count)?.map(Timestamp),
            "headers" => record.headers = record::headers(json, "key")?,
            _ => return unknown_field("key, value, partition, timestamp and headers"),
        }
        if of_path.is_some() && record.partition != of_path {
            return Err(invalid("it differs from the partition in the path"));
        }
        Ok(())
    })?;
    Ok(record)
}

fn select_schema(
    records: &mut [Record<'_>],
    part: Part,
    kind: SchemaType,
    version: Option<Version>,
) -> Result<()> {
    let selector = version.map(|version| {
        Rc::new(Selector {
            subject: None,
            version,
            kind: Some(kind),
        })
    });
    for (index, record) in records.iter_mut().enumerate() {
        let field = part.select(&mut record.key, &mut record.value);
        if field.bytes.as_bytes().is_none() {
            continue;
        }
        let selector = selector.clone().ok_or_else(|| {
            let code = part.select(Code::KeySchemaMissing, Code::ValueSchemaMissing);
            let error = code.because(format!(
                "the request needs {0}_schema_id or {0}_schema",
                part.name()
            ));
            error.at(&Envelope::V2(None).place(index, part.name()))
        })?;
        field.encoding = Encoding::Pending(selector);
    }
    Ok(())
}

pub(super) fn response(
    records: &[Record<'_>],
    outcomes: &[Outcome],
    error: Option<&ApiError>,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(64 + 72 * outcomes.len());
    out.push(b'{');
    if let Some(error) = error {
        write_error(&mut out, "message", error);
        out.push(b',');
    }
    out.extend(b"\"offsets\":[");
    for outcome in outcomes {
        match outcome {
            Ok(stored) => {
                write_number(&mut out, "{\"partition\":", stored.partition);
                write_offset(&mut out, ",\"offset\":", stored.offset);
                out.extend(b",\"error_code\":null,\"error\":null},");
            }
            Err(error) => {
                out.extend(b"{\"partition\":null,\"offset\":null,");
                write_error(&mut out, "error", &error.clone().into());
                out.extend(b"},");
            }
        }
    }
    out.pop_if(|last| *last == b',');
    out.push(b']');
    for part in Part::BOTH {
        out.extend(part.select(&b",\"key_schema_id\":"[..], b",\"value_schema_id\":"));
        let id = |record: &Record<'_>| match &part.select(&record.key, &record.value).encoding {
            Encoding::Encoded(schema) => Some(schema.id),
            _ => None,
        };
        match records.iter().find_map(id) {
            Some(id) => write_number(&mut out, "", id),
            None => out.extend(b"null"),
        }
    }
    out.extend(b"}\n");
    out
}
