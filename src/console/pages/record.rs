//! A single record as JSON, text, hex or a number, and the download of its bytes.

use hyper::header::CONTENT_DISPOSITION;
use hyper::{Response, StatusCode};
use maud::{Markup, html};

use super::records::preview;
use super::topics::url;
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::record_text::{self, Token};
use crate::response::{self, Body};
use crate::scan::{RangeReader, Ranges};
use crate::widgets::{self, table};
use milena_client::deserializer::Deserializer;
use milena_wire::model::shown;
use milena_wire::record::ConsumerRecord;

/// The number of bytes of a key or value that the page shows.
const SHOWN_BYTES_MAX: usize = 128 << 10;
const SHOWN_HEADERS_MAX: usize = 200;

async fn fetch(cx: &Context) -> Result<ConsumerRecord> {
    let topic = cx.topic().await?;
    let partition: i32 = cx.params.number("partition")?;
    let offset: i64 = cx.params.number("offset")?;
    let absent = || {
        PageError::NotFound(format!(
            "Partition {partition} has no record at offset {offset}. It may have been deleted or compacted."
        ))
    };
    if !topic
        .partitions
        .iter()
        .any(|info| info.partition == partition)
    {
        return Err(absent());
    }
    let ranges = crate::scan::log_ranges(cx, &topic.name, &[partition]).await?;
    let unavailable = || PageError::Unavailable(format!("Partition {partition} is unavailable."));
    if !ranges
        .get(&partition)
        .ok_or_else(unavailable)?
        .contains(&offset)
    {
        return Err(absent());
    }
    let _permit = cx.state.scans.acquire().await;
    let mut reader = RangeReader::new(cx, &topic.name)?;
    reader
        .start(Ranges::from([(partition, offset..offset + 1)]))
        .await?;
    while !reader.pending.is_empty() {
        if let Some(record) = reader.poll().await?.pop() {
            return Ok(record);
        }
    }
    Err(absent())
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let record = fetch(cx).await?;
    let decoded = record_text::decode_internal(&record).unzip();
    let headers = html! { @for (name, value) in record.headers.iter().take(SHOWN_HEADERS_MAX) { tr {
        td.wrap { code { (shown(name)) } }
        td.wrap { (preview(value.as_deref(), 2_000)) }
    } } };
    let body = html! {
        (part(cx, "Key", "key", record.key.as_deref(), decoded.0))
        (part(cx, "Value", "value", record.value.as_deref(), decoded.1.flatten()))
        @if !record.headers.is_empty() { (widgets::card("Headers", &table(&["Name", "Value"], &headers))) }
        @if record.headers.len() > SHOWN_HEADERS_MAX {
            p.notice.plain { "Only the first " (SHOWN_HEADERS_MAX) " headers are shown. The export contains all." }
        }
    };
    let subtitle = html! {
        "Partition " (record.partition) " · " (format::exact_time(record.timestamp)) " UTC ("
        (format!("{:?}", record.timestamp_type)) ")"
    };
    let page = Page::new(format!("Offset {}", record.offset), body).subtitle(subtitle);
    Ok(page.parent(&record.topic, url(cx, "/topic/records")))
}

/// Shows a key or value in the view that the parameter `name` selects.
fn part(
    cx: &Context,
    title: &str,
    name: &str,
    bytes: Option<&[u8]>,
    decoded: Option<String>,
) -> Markup {
    let Some(bytes) = bytes else {
        return widgets::card(title, &html! { pre.muted { "null" } });
    };
    let start = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    let json = decoded
        .as_deref()
        .or_else(|| record_text::as_text(start))
        .and_then(record_text::indent_json);
    let is_text = record_text::as_text(bytes).is_some();
    let numbers = [
        Deserializer::Short,
        Deserializer::Integer,
        Deserializer::Long,
        Deserializer::Float,
        Deserializer::Double,
    ];
    let numbers: Vec<_> = numbers
        .into_iter()
        .filter_map(|kind| Some((kind, kind.number(bytes)?)))
        .collect();
    // The first view that applies is the default.
    let views = [
        ("JSON", json.is_some()),
        ("Text", is_text),
        ("Hex", true),
        ("Text", !is_text),
        ("Number", !is_text && !numbers.is_empty()),
    ];
    let views: Vec<_> = views
        .into_iter()
        .filter(|(_, applies)| *applies)
        .map(|(view, _)| view)
        .collect();
    let view = *views
        .iter()
        .find(|view| **view == cx.params.get(name))
        .unwrap_or(&views[0]);
    html! { section.card #(name) {
        header {
            h2 { (title) " " span.muted { (format::bytes(bytes.len() as u64)) } }
            nav.segments aria-label={ (title) " format" } { @for option in &views {
                a href=(cx.link_with(&[(name, option)])) aria-current=[(*option == view).then_some("true")] { (option) }
            } }
            a.button.small href=(cx.params.link_with("/topic/record/download", &[("part", name)])) { "Download" }
        }
        pre.hex[view == "Hex"] tabindex="0" { "\n" @match view {
            "JSON" => @for (token, text) in json.iter().flatten() { @match token {
                Token::Key => span.json-key { (text) },
                Token::String => span.json-string { (text) },
                Token::Literal => span.json-literal { (text) },
                Token::Punctuation => (text),
            } },
            "Text" => (record_text::visible(&String::from_utf8_lossy(start))),
            "Number" => @for (kind, number) in &numbers { (format!("{kind:?}: {number}\n")) },
            _ => (record_text::hex_dump(start)),
        } }
        @if start.len() < bytes.len() {
            p.notice.plain { "Only the first " (format::bytes(start.len() as u64)) " are shown. The download is complete." }
        }
    } }
}

pub(crate) async fn download(cx: &Context) -> Result<Response<Body>> {
    let record = fetch(cx).await?;
    let (part, bytes) = if cx.params.get("part") == "key" {
        ("key", record.key)
    } else {
        ("value", record.value)
    };
    let bytes =
        bytes.ok_or_else(|| PageError::NotFound(format!("The record's {part} is null.")))?;
    let response = response::new(
        StatusCode::OK,
        "application/octet-stream",
        Body::Full(bytes),
    );
    let name = format!(
        "{}-{}-{}.{part}",
        record.topic, record.partition, record.offset
    );
    Ok(response::with_header(
        response,
        CONTENT_DISPOSITION,
        &format!("attachment; filename=\"{name}\""),
    ))
}
