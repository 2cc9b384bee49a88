//! Producing a single record, new or as a copy of a stored one.
//!
//! Invariant: an unedited copy has the same key, value and headers, byte for byte.

use std::time::Duration;

use maud::{Html, html};

use super::record;
use super::topics::{available, partition_options, subpage, url};
use crate::context::Context;
use crate::error::{PageError, Result, single};
use crate::layout::Page;
use crate::params::link;
use crate::range_reader::log_ranges;
use crate::record_filter::Filter;
use crate::scan::{Direction, PAGE_RECORDS};
use crate::widgets::{self, field};
use crate::{REQUEST_BYTES_MAX, record_text, registry, scan};
use milena_client::record_json::{self, Header};
use milena_client::{
    ConfigEntry, ConfigResource, ConfigResourceType, Destination, KeyHash, ProducerRecord,
    TopicDescription,
};
use milena_security::acl::{AclOperation, ResourceType};
use milena_toolkit::schedule;
use milena_toolkit::time::parse_duration;
use milena_wire::model::{Timestamp, is_hidden};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

const WITH_SCHEMA: &str = "schema";
const SCHEMA_FIELDS: [&str; 3] = ["subject", "version", "message"];
const HASHES: [(&str, &str, KeyHash); 3] = [
    ("murmur2", "By key, as Java", KeyHash::Murmur2),
    ("crc32", "By key, as librdkafka", KeyHash::Crc32),
    ("fnv1a", "By key, as Sarama", KeyHash::Fnv1a),
];
const VALUE_FORMATS: [(&str, &str); 5] = [
    ("", "Text"),
    ("crlf", "Text with CRLF"),
    ("json", "JSON (validated)"),
    ("hex", "Hex"),
    ("null", "Null (tombstone)"),
];

/// The format and the text of a part of the form.
type Input = (&'static str, String);

/// The initial contents of the form.
#[derive(Default)]
struct Draft {
    key: Input,
    value: Input,
    headers: Input,
    /// The topic from which a dead letter came, if the caller may describe it.
    origin: Option<TopicDescription>,
    partition: String,
    /// The values of [`SCHEMA_FIELDS`] for the key and the value.
    schemas: [[String; 3]; 2],
}

impl Draft {
    /// Selects the topic's schemas, if it has any.
    async fn blank(cx: &Context) -> Draft {
        let mut draft = Draft::default();
        for part in Part::BOTH {
            if registry::has_subject(cx, &part.subject(cx.params.get("topic"))).await {
                part.select(&mut draft.key, &mut draft.value).0 = WITH_SCHEMA;
            }
        }
        draft
    }

    /// Returns the record in the `source` parameter, unless the form has been submitted.
    async fn load(cx: &Context) -> Result<Draft> {
        if cx.params.is_submitted() {
            return Ok(Draft::default());
        }
        let Some(record) = source(cx).await? else {
            return Ok(Draft::blank(cx).await);
        };
        record::check_convertible(&record)?;
        let mut draft = Draft {
            key: record.key.as_deref().map(key_text).unwrap_or_default(),
            value: record
                .value
                .as_deref()
                .map_or(("null", String::new()), value_text),
            headers: headers_text(&record),
            partition: record.partition.to_string(),
            ..Draft::default()
        };
        if let Some(origin) = record::origin(&record)
            && let Ok(topic) = cx.describe_topic(&origin.topic).await
        {
            draft.partition = origin
                .partition
                .map(|index| index.to_string())
                .unwrap_or_default();
            draft.origin = Some(topic);
        }
        for part in Part::BOTH {
            if let Some((json, schema)) = registry::editable(cx, &record, part).await {
                *part.select(&mut draft.key, &mut draft.value) = (WITH_SCHEMA, json);
                draft.schemas[part as usize] = schema;
            }
        }
        let texts =
            [&draft.key.1, &draft.value.1, &draft.headers.1].map(|it| it.replace('\n', "\r\n"));
        let encoded = texts
            .iter()
            .flat_map(|it| form_urlencoded::byte_serialize(it.as_bytes()));
        if encoded.map(str::len).sum::<usize>() >= REQUEST_BYTES_MAX {
            return Err(PageError::invalid(
                "The record is too large for a form. Export it, and send it with milena produce --input json.",
            ));
        }
        Ok(draft)
    }
}

async fn source(cx: &Context) -> Result<Option<ConsumerRecord>> {
    let source: Vec<_> = scan::parse_cursor(cx.params.get("source"))?;
    let Some((partition, offset)) = source.first() else {
        return Ok(None);
    };
    Ok(Some(record::fetch(cx, *partition, *offset).await?.0))
}

/// Returns the stored bytes of a decoded part that was not edited. Encoding it could give others.
async fn unedited(cx: &Context, part: Part, json: &[u8]) -> Option<Vec<u8>> {
    let record = source(cx).await.ok()??;
    let (offered, schema) = registry::editable(cx, &record, part).await?;
    let submitted = SCHEMA_FIELDS.map(|it| cx.params.get(&format!("{}-{it}", part.name())));
    let stored = part.select(record.key, record.value)?;
    (offered.as_bytes() == json && schema == submitted).then(|| stored.to_vec())
}

fn as_line(bytes: &[u8]) -> Option<&str> {
    record_text::as_text(bytes).filter(|text| !text.contains(is_hidden))
}

fn key_text(key: &[u8]) -> Input {
    match as_line(key) {
        Some(text) if !text.is_empty() => ("", text.to_owned()),
        _ => ("hex", record_text::hex(key)),
    }
}

fn value_text(value: &[u8]) -> Input {
    match record_text::as_text(value) {
        Some(text) if !text.contains('\r') => {
            let is_json = text.starts_with(['{', '[']) && check_json(text).is_ok();
            (if is_json { "json" } else { "" }, text.to_owned())
        }
        Some(text) if !text.replace("\r\n", "").contains(['\r', '\n']) => ("crlf", text.to_owned()),
        _ => ("hex", record_text::hex(value)),
    }
}

fn headers_text(record: &ConsumerRecord) -> Input {
    let lines = record.headers.iter().map(|(name, value)| {
        let trimmed = |bytes| as_line(bytes).filter(|text| *text == text.trim());
        let name = trimmed(name.as_bytes()).filter(|name| !name.contains('='))?;
        Some(format!("{name}={}\n", trimmed(value.as_deref()?)?))
    });
    match lines.collect() {
        Some(lines) => ("", lines),
        None => ("json", record_json::to_json(record)["headers"].to_string()),
    }
}

pub(crate) async fn form(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let is_copy = cx.params.has("source");
    let Draft {
        key,
        value,
        headers,
        origin,
        partition,
        schemas,
    } = Draft::load(cx).await?;
    let with_schema = cx
        .state
        .settings
        .has_registry
        .then_some((WITH_SCHEMA, "With a schema"));
    let fields = html! {
        @if is_copy { p { "This appends a new record with the current time. The original stays as it is." } }
        @if origin.is_some() { p { "This dead letter returns to the topic and the partition that its headers name. All groups of that topic receive it." } }
        (destination_fields(cx, origin.as_ref().unwrap_or(&topic), &partition))
        div.row.uneven {
            (field(cx, "key", "Key").initial(&key.1).hint("Empty text is a null key.").input("text"))
            (field(cx, "key-format", "Key format").initial(key.0).select([("", "Text"), ("hex", "Hex")].into_iter().chain(with_schema)))
        }
        (schema_fields(cx, Part::Key, &schemas[0]))
        div.row.uneven {
            (field(cx, "value", "Value").initial(&value.1).text_area(10))
            (field(cx, "format", "Value format").initial(value.0).select(VALUE_FORMATS.into_iter().chain(with_schema)))
        }
        (schema_fields(cx, Part::Value, &schemas[1]))
        div.row.uneven {
            (field(cx, "headers", "Headers").initial(&headers.1).hint("Optional. One name=value per line, or JSON as in the export.").text_area(3))
            (field(cx, "header-format", "Header format").initial(headers.0).select([("", "Lines"), ("json", "JSON")]))
        }
        @if can_delay(cx, origin.as_ref().unwrap_or(&topic)).await {
            (field(cx, "delay", "Delay").example("15m").hint("Optional. Share groups receive the record only after this time.").input("text"))
        }
    };
    let form = widgets::form(&fields, "Produce", &url(cx, "/topic/records"));
    Ok(subpage(
        cx,
        if is_copy {
            "Send again"
        } else {
            "Produce record"
        },
        form,
    ))
}

async fn config_of(cx: &Context, topic: &str) -> Result<Vec<ConfigEntry>> {
    let resource = ConfigResource::new(ConfigResourceType::Topic, topic);
    single(cx.admin()?.describe_configs(vec![resource]).await?)
}

async fn due_time(cx: &Context, topic: &str) -> Result<Timestamp> {
    let delay = parse_duration(cx.params.get("delay")).map_err(PageError::from_input)?;
    schedule::check_delay(&config_of(cx, topic).await?, delay).map_err(PageError::from_input)?;
    Ok(schedule::after(cx.now(), delay))
}

async fn can_delay(cx: &Context, topic: &TopicDescription) -> bool {
    let config = config_of(cx, &topic.name).await;
    config.is_ok_and(|config| schedule::check_delay(&config, Duration::ZERO).is_ok())
}

fn destination_fields(cx: &Context, topic: &TopicDescription, partition: &str) -> Html {
    let mut options = partition_options(topic, "Automatic");
    options.splice(
        1..1,
        HASHES.map(|(value, label, _)| (value.to_owned(), label.to_owned())),
    );
    html! { div.row.uneven {
        (field(cx, "destination", "Topic").initial(&topic.name).required().input("text"))
        (field(cx, "partition", "Partition").initial(partition).select(options))
    } }
}

/// Returns the partition that the form selects, or `None` to leave the choice to the producer.
async fn partition(
    cx: &Context,
    topic: &TopicDescription,
    key: Option<&[u8]>,
) -> Result<Option<i32>> {
    let count = topic.partitions.len().max(1);
    let by_key = |hash: KeyHash| key.map(|key| hash.partition(key, count) as i32);
    if let Some((.., hash)) = HASHES
        .iter()
        .find(|(value, ..)| *value == cx.params.get("partition"))
    {
        return Ok(by_key(*hash));
    }
    if let Some(index) = cx.params.optional_number("partition")? {
        return Ok(Some(index));
    }
    // The copy of a record that has been deleted meanwhile is sent like a new one.
    let Ok(Some(original)) = source(cx).await else {
        return Ok(None);
    };
    let origin = record::origin(&original).filter(|origin| origin.topic == topic.name);
    let (index, original_count) = match origin.and_then(|origin| origin.partition) {
        Some(index) => (index, count),
        None => (
            original.partition,
            cx.topic().await?.partitions.len().max(1),
        ),
    };
    let Some(original_key) = original.key.as_deref() else {
        return Ok(None);
    };
    if key == Some(original_key) && count == original_count {
        return Ok(Some(index));
    }
    // Another key or count is hashed as the original's producer probably did.
    let explains = |hash: &KeyHash| hash.partition(original_key, original_count) as i32 == index;
    let hashes = Vec::from_iter(HASHES.iter().map(|(.., hash)| *hash).filter(explains));
    Ok(likeliest(cx, hashes).await?.and_then(by_key))
}

/// Returns the hash that explains the partitions of the most recent records of the source topic, or
/// the first of several.
async fn likeliest(cx: &Context, hashes: Vec<KeyHash>) -> Result<Option<KeyHash>> {
    if hashes.len() < 2 {
        return Ok(hashes.first().copied());
    }
    let topic = cx.topic().await?;
    let count = topic.partitions.len().max(1);
    let ranges = log_ranges(
        cx,
        &topic.name,
        &available(&topic.partitions),
        Default::default(),
    )
    .await?;
    let explaining = async |_: &Context, record: &ConsumerRecord, _| {
        let explains = |hash: &&KeyHash| {
            record
                .key
                .as_ref()
                .is_some_and(|key| hash.partition(key, count) as i32 == record.partition)
        };
        Vec::from_iter(hashes.iter().filter(explains).copied())
    };
    let sample = scan::scan(
        cx,
        &Filter::of(cx)?,
        ranges,
        Direction::NewestFirst,
        PAGE_RECORDS,
        explaining,
    )
    .await?;
    let votes = |hash: &&KeyHash| {
        sample
            .items
            .iter()
            .filter(|fitting| fitting.contains(hash))
            .count()
    };
    Ok(hashes.iter().rev().max_by_key(votes).copied())
}

/// The style sheet shows these fields only while the format before them needs a schema.
fn schema_fields(cx: &Context, part: Part, initial: &[String; 3]) -> Html {
    let [subject, version, message] = SCHEMA_FIELDS.map(|it| format!("{}-{it}", part.name()));
    html! { @if cx.state.settings.has_registry { div.row.schema-fields {
        (field(cx, &subject, "Subject").initial(&initial[0]).example(&part.subject(cx.params.get("topic"))).input("text"))
        (field(cx, &version, "Version").initial(&initial[1]).example("Latest").input("number"))
        (field(cx, &message, "Protobuf message").initial(&initial[2]).example("The first").input("text"))
    } } }
}

pub(crate) async fn send(cx: &Context) -> Result<String> {
    let name = if cx.params.has("destination") {
        "destination"
    } else {
        "topic"
    };
    let topic = cx.params.required(name)?.trim().to_owned();
    cx.audit("topic", &topic);
    // Describing the topic first keeps the producer from creating it.
    let described = cx.describe_topic(&topic).await?;
    let mut headers = headers(cx)?;
    let mut parts = [key(cx)?, value(cx)?];
    for (part, bytes) in Part::BOTH.into_iter().zip(&mut parts) {
        if let Some(bytes) = bytes
            && cx.params.get(part.select("key-format", "format")) == WITH_SCHEMA
        {
            if let Some(stored) = unedited(cx, part, bytes).await {
                *bytes = stored;
            } else {
                *bytes = registry::encode(cx, &topic, part, bytes).await?;
                headers.retain(|(name, _)| name != part.id_header());
            }
        }
    }
    let [key, value] = parts;
    let partition = partition(cx, &described, key.as_deref()).await?;
    let mut record = ProducerRecord::new(value).key(key);
    for (name, value) in &headers {
        record = record.header(name, value.as_deref());
    }
    if cx.params.has("delay") {
        record = record.timestamp(due_time(cx, &topic).await?);
    }
    let destination = match partition {
        Some(index)
            if described
                .partitions
                .iter()
                .all(|info| info.partition != index) =>
        {
            return Err(PageError::invalid(format!(
                "{topic} has no partition {index}."
            )));
        }
        Some(index) => Destination::from((&topic, index)),
        None => Destination::from(&topic),
    };
    let producer = cx.client()?.producer(&[
        ("linger.ms", "0"),
        ("max.request.size", &REQUEST_BYTES_MAX.to_string()),
        ("request.timeout.ms", "5000"),
        ("delivery.timeout.ms", "10000"),
    ])?;
    let written = producer.send(destination, record).await?;
    cx.audit("partition", written.partition);
    cx.audit("offset", written.offset);
    let is_readable = cx.permits(AclOperation::Read, ResourceType::Topic, &topic);
    Ok(link(
        if is_readable {
            "/topic/record"
        } else {
            "/topic"
        },
        &[
            ("topic", &topic),
            ("partition", &written.partition.to_string()),
            ("offset", &written.offset.to_string()),
            ("done", "produced"),
        ],
    ))
}

fn key(cx: &Context) -> Result<Option<Vec<u8>>> {
    let text = cx.params.get("key");
    if cx.params.get("key-format") == "hex" {
        return parse_hex("key", text).map(Some);
    }
    Ok((!text.is_empty()).then(|| text.into()))
}

fn value(cx: &Context) -> Result<Option<Vec<u8>>> {
    // Browsers submit every line break as CRLF.
    let text = cx.params.get("value").replace("\r\n", "\n");
    Ok(Some(match cx.params.get("format") {
        "null" => return Ok(None),
        "hex" => parse_hex("value", &text)?,
        "crlf" => text.replace('\n', "\r\n").into_bytes(),
        "json" => check_json(&text).map(|()| text.into_bytes())?,
        _ => text.into_bytes(),
    }))
}

fn headers(cx: &Context) -> Result<Vec<Header>> {
    let text = cx.params.get("headers").trim();
    if cx.params.get("header-format") == "json" && !text.is_empty() {
        let expected = r#"The headers must be JSON such as [["a","text"],["b",null],["c",{"base64":"/wA="}]]."#;
        return record_json::parse_headers(text).map_err(|_| PageError::invalid(expected));
    }
    let lines = cx.params.assignments("headers")?.into_iter();
    Ok(lines
        .map(|(name, value)| (name.to_owned(), Some(value.into())))
        .collect())
}

fn check_json(text: &str) -> Result<()> {
    serde_json::from_str::<serde::de::IgnoredAny>(text)
        .map(drop)
        .map_err(|error| PageError::invalid(format!("The value is not valid JSON: {error}.")))
}

fn parse_hex(part: &str, text: &str) -> Result<Vec<u8>> {
    let mut digits = text.chars().filter(|character| !character.is_whitespace());
    let byte = |high: char, low: Option<char>| {
        u8::try_from(high.to_digit(16)? * 16 + low?.to_digit(16)?).ok()
    };
    std::iter::from_fn(|| Some(byte(digits.next()?, digits.next())))
        .collect::<Option<_>>()
        .ok_or_else(|| {
            PageError::invalid(format!("The {part} must consist of pairs of hex digits."))
        })
}
