//! Version 3 of Confluent's REST proxy. A body has one or more records, and its response a line for each.

use std::borrow::Cow;
use std::rc::Rc;

use chrono::DateTime;

use super::record::{self, Encoding, Field, Record};
use super::{Outcome, write_error, write_offset};
use crate::error::{Code, Result};
use crate::json::{Json, Parsed, invalid, unknown_field, write_number, write_string};
use crate::request::{FORMATS, Format};
use crate::schemas::{Selector, Version};
use milena_toolkit::time;
use milena_wire::model::Timestamp;

pub(super) fn parse(body: &[u8], records_max: usize) -> Result<Vec<Record<'_>>> {
    let mut records = Vec::new();
    Json::read(body, |json| {
        while records.is_empty() || !json.is_at_end() {
            if records.len() >= records_max {
                return Err(Code::TooLarge.because(format!("the limit is {records_max} records")));
            }
            let result = record(json);
            records.push(json.within(|| format!("records[{}]", records.len()), result)?);
        }
        Ok(())
    })?;
    Ok(records)
}

fn record<'a>(json: &mut Json<'a>) -> Parsed<Record<'a>> {
    let mut record = Record::default();
    json.object(|name, json| {
        match name {
            "key" => record.key = json.nullable(field)?.unwrap_or_default(),
            "value" => record.value = json.nullable(field)?.unwrap_or_default(),
            "partition_id" => record.partition = json.nullable(Json::count)?,
            "timestamp" => record.timestamp = json.nullable(timestamp)?,
            "headers" => record.headers = record::headers(json, "name")?,
            _ => return unknown_field("key, value, partition_id, timestamp and headers"),
        }
        Ok(())
    })?;
    Ok(record)
}

fn timestamp(json: &mut Json<'_>) -> Parsed<Timestamp> {
    let time = DateTime::parse_from_rfc3339(&json.string()?).ok();
    let time = time
        .map(|time| Timestamp(time.timestamp_millis()))
        .filter(|time| time.0 >= 0);
    time.ok_or_else(|| invalid("expected a time since 1970, such as 2027-01-31T12:00:00Z"))
}

fn format(json: &mut Json<'_>) -> Parsed<Format> {
    let name = json.string()?;
    let found = FORMATS
        .iter()
        .find(|(.., known)| known.eq_ignore_ascii_case(&name));
    let found = found
        .ok_or_else(|| invalid("expected JSON, STRING, BINARY, AVRO, PROTOBUF or JSONSCHEMA"))?;
    Ok(found.0)
}

fn field<'a>(json: &mut Json<'a>) -> Parsed<Field<'a>> {
    let mut data = None;
    let mut given = None;
    let mut subject = None;
    let mut strategy = None;
    let mut versions = Vec::new();
    json.object(|name, json| {
        match name {
            "data" => data = json.nullable(Json::value)?,
            "type" => given = json.nullable(format)?,
            "subject" => subject = json.nullable(Json::string)?.map(Cow::into_owned),
            "subject_name_strategy" => strategy = json.nullable(Json::string)?,
            "schema_id" => versions.extend(json.nullable(Json::count)?.map(Version::Id)),
            "schema_version" => versions.extend(json.nullable(Json::count)?.map(Version::Number)),
            "schema" => versions.extend(json.nullable(Json::string)?.map(|text| Version::Text(text.into_owned()))),
            _ => return unknown_field("type, data, subject, subject_name_strategy, schema_id, schema_version and schema"),
        }
        if versions.len() > 1 {
            return Err(invalid("only one of schema_id, schema_version and schema may be set"));
        }
        Ok(())
    })?;
    let kind = match given {
        None => None,
        Some(Format::Schema(kind)) => Some(kind),
        Some(_) if subject.is_some() || !versions.is_empty() => {
            return Err(invalid("this type cannot have a schema"));
        }
        Some(format) => return json.within(|| ".data".to_owned(), Field::new(format, data)),
    };
    let version = versions.pop().unwrap_or_default();
    // An id identifies its schema under any strategy.
    if subject.is_none()
        && !matches!(version, Version::Id(_))
        && strategy.is_some_and(|name| name != "TOPIC_NAME")
    {
        return Err(invalid(
            "this subject_name_strategy needs subject or schema_id",
        ));
    }
    Ok(data.map_or_else(Field::default, |data| Field {
        bytes: data.into(),
        encoding: Encoding::Pending(Rc::new(Selector {
            subject,
            version,
            kind,
        })),
    }))
}

pub(super) fn response(cluster_id: &str, records: &[Record<'_>], outcomes: &[Outcome]) -> Vec<u8> {
    let mut out = Vec::with_capacity(256 * outcomes.len());
    for (record, outcome) in records.iter().zip(outcomes) {
        out.push(b'{');
        match outcome {
            Ok(stored) => {
                out.extend(b"\"error_code\":200,\"cluster_id\":");
                write_string(&mut out, cluster_id);
                out.extend(b",\"topic_name\":");
                write_string(&mut out, &stored.topic);
                write_number(&mut out, ",\"partition_id\":", stored.partition);
                write_offset(&mut out, ",\"offset\":", stored.offset);
                out.extend(b",\"timestamp\":");
                write_string(&mut out, &time::format(stored.timestamp));
                describe(&mut out, ",\"key\":", &record.key);
                describe(&mut out, ",\"value\":", &record.value);
            }
            Err(error) => write_error(&mut out, "message", &error.clone().into()),
        }
        out.extend(b"}\n");
    }
    out
}

fn describe(out: &mut Vec<u8>, member: &str, field: &Field<'_>) {
    let (format, schema) = match &field.encoding {
        Encoding::Absent | Encoding::Pending(_) => return,
        Encoding::Plain(format) => (*format, None),
        Encoding::Encoded(schema) => (Format::Schema(schema.kind), Some(schema)),
    };
    out.extend(member.as_bytes());
    out.extend(b"{\"type\":");
    write_string(out, format.names().1);
    if let Some(schema) = schema {
        out.extend(b",\"subject\":");
        write_string(out, &schema.subject);
        write_number(out, ",\"schema_id\":", schema.id);
        if let Some(version) = schema.version {
            write_number(out, ",\"schema_version\":", version);
        }
    }
    write_number(out, ",\"size\":", field.len() as i64);
    out.push(b'}');
}
