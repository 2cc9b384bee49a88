//! Producing a single record.

use maud::html;

use super::topics::{partition_options, subpage, url};
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field};
use milena_client::{Destination, ProducerRecord};
use milena_security::acl::{AclOperation, ResourceType};

pub(crate) async fn form(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let formats = [
        ("", "Text"),
        ("json", "JSON (validated)"),
        ("hex", "Hex"),
        ("null", "Null (tombstone)"),
    ];
    let fields = html! {
        (field(cx, "key", "Key").hint("Leave empty for a null key.").input("text"))
        (field(cx, "value", "Value").text_area(8))
        div.row {
            (field(cx, "format", "Value format").select(formats))
            (field(cx, "partition", "Partition").select(partition_options(&topic, "Automatic")))
        }
        (field(cx, "headers", "Headers").hint("Optional. One name=value per line.").text_area(2))
    };
    Ok(subpage(
        cx,
        "Produce record",
        widgets::form(&fields, "Produce", &url(cx, "/topic/records")),
    ))
}

pub(crate) async fn send(cx: &Context) -> Result<String> {
    // Describing the topic first keeps the producer from creating it.
    let topic = cx.topic().await?.name;
    let key = Some(cx.params.get("key")).filter(|key| !key.is_empty());
    let mut record = ProducerRecord::new(value(cx)?).key(key);
    for (name, value) in cx.params.assignments("headers")? {
        record = record.header(name, value);
    }
    let destination = match cx.params.optional_number::<i32>("partition")? {
        Some(partition) => Destination::from((&topic, partition)),
        None => Destination::from(&topic),
    };
    let producer = cx.client()?.producer(&[
        ("linger.ms", "0"),
        ("request.timeout.ms", "5000"),
        ("delivery.timeout.ms", "10000"),
    ])?;
    let written = producer.send(destination, record).await?;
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

fn value(cx: &Context) -> Result<Option<Vec<u8>>> {
    // Browsers submit every line break as CRLF.
    let text = cx.params.get("value").replace("\r\n", "\n");
    match cx.params.get("format") {
        "null" => Ok(None),
        "hex" => {
            let invalid = || PageError::invalid("The value must consist of pairs of hex digits.");
            parse_hex(&text).map(Some).ok_or_else(invalid)
        }
        "json" => match serde_json::from_str::<serde::de::IgnoredAny>(&text) {
            Ok(_) => Ok(Some(text.into_bytes())),
            Err(error) => Err(PageError::invalid(format!(
                "The value is not valid JSON: {error}."
            ))),
        },
        _ => Ok(Some(text.into_bytes())),
    }
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.chars().filter(|character| !character.is_whitespace());
    let digits: Vec<u32> = digits
        .map(|digit| digit.to_digit(16))
        .collect::<Option<_>>()?;
    digits
        .chunks(2)
        .map(|pair| u8::try_from(pair[0] * 16 + pair.get(1)?).ok())
        .collect()
}
