//! A single record as JSON, text, hex or a number, its neighbours, and the download of its bytes.

use std::ops::Range;

use bytes::Bytes;
use hyper::header::CONTENT_DISPOSITION;
use hyper::{Response, StatusCode};
use maud::{Html, html};

use super::records::{describe, preview, record_url};
use super::topics::url;
use crate::context::Context;
use crate::displayed::{Content, Displayed};
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::range_reader::{RangeReader, Ranges, Status, log_ranges};
use crate::record_filter::Filter;
use crate::record_text::{self, Token};
use crate::response::{self, Body};
use crate::scan::{self, Direction};
use crate::widgets;
use milena_client::deserializer::Deserializer;
use milena_client::{IsolationLevel, record_json};
use milena_toolkit::dead_letter::{self, Origin};
use milena_wire::model::{Timestamp, is_internal, shown, truncate_utf8};
use milena_wire::record::ConsumerRecord;

/// The number of bytes of a key or value that the page shows.
const SHOWN_BYTES_MAX: usize = 128 << 10;
const SHOWN_HEADERS_MAX: usize = 200;
const NUMBERS: [Deserializer; 5] = [
    Deserializer::Short,
    Deserializer::Integer,
    Deserializer::Long,
    Deserializer::Float,
    Deserializer::Double,
];
/// The size of the largest record that is converted to text for the clipboard or for a form.
const CONVERTED_BYTES_MAX: usize = 2 << 20;

/// Returns the offsets of a partition of the topic in the `topic` parameter.
async fn log_range(cx: &Context, partition: i32) -> Result<Range<i64>> {
    let topic = cx.topic().await?;
    if !topic.partitions.iter().any(|it| it.partition == partition) {
        return Err(PageError::NotFound(
            "The topic has no such partition.".to_owned(),
        ));
    }
    let mut ranges = log_ranges(
        cx,
        &topic.name,
        &[partition],
        IsolationLevel::ReadUncommitted,
    )
    .await?;
    let unavailable = || PageError::Unavailable(format!("Partition {partition} is unavailable."));
    ranges.remove(&partition).ok_or_else(unavailable)
}

pub(super) async fn fetch(
    cx: &Context,
    partition: i32,
    offset: i64,
) -> Result<(ConsumerRecord, Status)> {
    if log_range(cx, partition).await?.contains(&offset) {
        let _permit = cx.state.scans.acquire().await;
        let mut reader = RangeReader::new(cx, cx.params.get("topic"))?;
        reader
            .start(cx, Ranges::from([(partition, offset..offset + 1)]))
            .await?;
        while !reader.is_done() {
            if let Some(found) = reader.poll().await?.pop() {
                return Ok(found);
            }
        }
    }
    Err(PageError::NotFound(format!(
        "Partition {partition} has no record at offset {offset}. It may have been deleted or compacted."
    )))
}

async fn requested(cx: &Context) -> Result<(ConsumerRecord, Status)> {
    fetch(
        cx,
        cx.params.number("partition")?,
        cx.params.number("offset")?,
    )
    .await
}

pub(super) fn check_convertible(record: &ConsumerRecord) -> Result<()> {
    if record.memory_bytes() > CONVERTED_BYTES_MAX {
        let limit = format::bytes(CONVERTED_BYTES_MAX as u64);
        return Err(PageError::invalid(format!(
            "The record is larger than {limit}. Download or export it instead."
        )));
    }
    Ok(())
}

/// Redirects to the nearest record in a direction. Transaction markers and compaction leave gaps
/// between the offsets of records.
pub(crate) async fn neighbour(cx: &Context, direction: Direction) -> Result<Response<Body>> {
    let topic = cx.params.get("topic");
    let partition = cx.params.number("partition")?;
    let offset: i64 = cx.params.number("offset")?;
    let (position, notice, start) = match direction {
        Direction::OldestFirst => (offset.saturating_add(1), "last-record", "oldest"),
        Direction::NewestFirst => (offset, "first-record", ""),
    };
    let ranges = [(
        partition,
        direction.rest_of(&log_range(cx, partition).await?, position),
    )];
    let scan = scan::scan(
        cx,
        &Filter::of(cx)?,
        ranges.into(),
        direction,
        1,
        async |_, it, _| it.offset.0,
    )
    .await?;
    let page = |offset| record_url("/topic/record", topic, partition, offset);
    Ok(response::redirect(
        &match (scan.items.first(), &scan.next) {
            (Some(found), _) => page(*found),
            (None, None) => format!("{}&done={notice}", page(offset)),
            // The list continues a scan that has reached its limit.
            (None, Some(next)) => {
                let changes = [
                    ("from", start),
                    ("offset", ""),
                    ("cursor", &scan::format_cursor(next)),
                ];
                cx.params.link_with("/topic/records", &changes)
            }
        },
    ))
}

fn actions(cx: &Context, record: &ConsumerRecord) -> Html {
    let to = |path| record_url(path, &record.topic, record.partition, record.offset.0);
    let source = format!("{}.{}", record.partition, record.offset);
    html! { div.actions {
        a.button.small rel="prev" href=(to("/topic/record/previous")) title="Previous record (k)" { "Previous" }
        a.button.small rel="next" href=(to("/topic/record/next")) title="Next record (j)" { "Next" }
        button.small.copy type="button" data-url=(to("/topic/record/text"))
            title="Copy the whole record, in the format of the export" { "Copy as JSON" }
        @if let Some(Origin { topic, partition: Some(partition), offset: Some(offset) }) = origin(record) {
            a.button.small href=(record_url("/topic/record", &topic, partition, offset)) title="The record from which this dead letter was made" { "Original" }
        }
        // The form can send to another topic, so it needs no permission on this one.
        @if cx.is_writable() && !is_internal(&record.topic) {
            a.button.small href=(link("/topic/produce", &[("topic", &record.topic), ("source", &source)])) { "Send again" }
            a.button.small href=(to("/topic/record/skip")) title="Let a group continue after this record" { "Skip in a group" }
        }
    } }
}

/// The record browser shows the `div.record` of this page in an expanded row.
pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (record, status) = requested(cx).await?;
    let _memory = cx.state.record_memory.reserve(record.memory_bytes())?;
    let displayed = Displayed::of(cx, &record).await;
    let headers = headers(&record);
    let body = html! { div.record {
        (actions(cx, &record))
        @if let Some((tone, label, meaning)) = describe(status) {
            p class={ "notice " (tone.class()) } { strong { (label) ". " } (meaning) }
        }
        (part(cx, "Key", "key", record.key.as_deref(), displayed.key))
        (part(cx, "Value", "value", record.value.as_deref(), displayed.value))
        @if !record.headers.is_empty() { (widgets::card("Headers", &headers)) }
        @if record.headers.len() > SHOWN_HEADERS_MAX {
            p.notice.plain { "Only the first " (SHOWN_HEADERS_MAX) " headers are shown. The export contains all." }
        }
    } };
    let subtitle = html! {
        "Partition " (record.partition) " · " (format::exact_time(record.timestamp)) " UTC ("
        (format!("{:?}", record.timestamp_type)) ")"
    };
    let page = Page::new(format!("Offset {}", record.offset), body).subtitle(subtitle);
    Ok(page.parent(&record.topic, url(cx, "/topic/records")))
}

/// Returns the topic and the position that the headers of a dead letter name.
pub(super) fn origin(record: &ConsumerRecord) -> Option<Origin> {
    dead_letter::origin(
        record
            .headers
            .iter()
            .map(|(name, value)| (&**name, value.as_deref())),
    )
}

/// Text with several lines, such as a stack trace, keeps them until the page has its share of bytes.
fn headers(record: &ConsumerRecord) -> Html {
    let mut remaining = SHOWN_BYTES_MAX;
    let mut content = |name: &str, value: Option<&[u8]>| {
        if let Some(number) = value.and_then(|bytes| dead_letter::binary_number(name, bytes)) {
            let time = name
                .ends_with("timestamp")
                .then(|| format::exact_time(Timestamp(number)));
            return html! { code { (number) } @if let Some(time) = time { span.muted { " (" (time) " UTC)" } } };
        }
        let lines = value
            .and_then(record_text::as_text)
            .filter(|text| text.trim_end().contains('\n') && remaining > 0);
        let Some(lines) = lines else {
            return preview(value, 2_000);
        };
        let start = truncate_utf8(lines, remaining);
        remaining -= lines.len().min(remaining);
        html! { pre tabindex="0" { "\n" (record_text::visible(&start.replace("\r\n", "\n"))) @if start.len() < lines.len() { "…" } } }
    };
    html! { dl.headers { @for (name, value) in record.headers.iter().take(SHOWN_HEADERS_MAX) {
        dt { code { (shown(name)) } }
        dd { (content(name, value.as_deref())) }
    } } }
}

/// Shows a key or value in the view that the parameter `name` selects.
fn part(cx: &Context, title: &str, name: &str, bytes: Option<&[u8]>, displayed: Content) -> Html {
    let Some(bytes) = bytes else {
        return widgets::card(title, &html! { pre.muted { "null" } });
    };
    let start = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    let text = displayed.bytes.as_deref().and_then(record_text::as_text);
    let is_long = text.is_some_and(|it| it.len() > SHOWN_BYTES_MAX);
    let json = text.and_then(|text| {
        if is_long {
            (text.as_bytes() != bytes).then(|| {
                vec![(
                    Token::Punctuation,
                    record_text::preview(text, SHOWN_BYTES_MAX),
                )]
            })
        } else {
            record_text::indent_json(text)
        }
    });
    let is_text = record_text::as_text(bytes).is_some();
    let numbers: Vec<_> = NUMBERS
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
            @if let Some((kind, target)) = &displayed.schema { a.button.small href=(target) title="Show the schema" { (kind) } }
            nav.segments aria-label={ (title) " format" } { @for option in &views {
                a href=(cx.link_with(&[(name, option)])) aria-current=[(*option == view).then_some("true")] { (option) }
            } }
            button.small.copy type="button" data-url=(cx.params.link_with("/topic/record/text", &[("part", name)])) { "Copy" }
            a.button.small href=(cx.params.link_with("/topic/record/download", &[("part", name)])) { "Download" }
        }
        @if let Some(problem) = &displayed.problem { p.notice.warn { "Shown as bytes: " (shown(problem).up_to(2_000)) } }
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
        @if (view == "JSON" && is_long) || (view != "JSON" && start.len() < bytes.len()) {
            p.notice.plain { "Only the first " (format::bytes(SHOWN_BYTES_MAX as u64)) " are shown. The download is complete." }
        }
    } }
}

/// Returns the text for the clipboard. Unlike the page, it is neither shortened nor escaped.
pub(crate) async fn text(cx: &Context) -> Result<Response<Body>> {
    let (record, _) = requested(cx).await?;
    check_convertible(&record)?;
    let _memory = cx.state.record_memory.reserve(record.memory_bytes())?;
    let part = cx.params.get("part");
    let convert = |displayed: Option<Bytes>, stored: &Option<Bytes>| {
        displayed
            .filter(|it| record_text::as_text(it).is_some() && cx.params.get(part) != "Hex")
            .unwrap_or_else(|| record_text::hex(stored.as_deref().unwrap_or_default()).into())
    };
    let text = match part {
        "key" => convert(Displayed::of(cx, &record).await.key.bytes, &record.key),
        "value" => convert(Displayed::of(cx, &record).await.value.bytes, &record.value),
        _ => record_json::export_line(&record).into(),
    };
    Ok(response::new(
        StatusCode::OK,
        "text/plain; charset=utf-8",
        Body::Full(cx.state.record_memory.charge(text)?),
    ))
}

pub(crate) async fn download(cx: &Context) -> Result<Response<Body>> {
    let (record, _) = requested(cx).await?;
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
        Body::Full(cx.state.record_memory.charge(bytes)?),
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
