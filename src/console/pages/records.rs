//! The record browser: the newest records of a topic, or those from an offset or a time.

use maud::{Markup, html};

use super::topics::{available, partition_options, tabbed};
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::params::link;
use crate::scan::{self, Cursor, Direction, Ranges, Scan};
use crate::widgets::{self, field, table};
use crate::{format, record_text};
use milena_client::{OffsetSpec, TopicDescription};
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::TopicPartition;
use milena_wire::record::ConsumerRecord;

/// The offsets that the parameters of a request select.
pub(super) struct Selection {
    pub(super) ranges: Ranges,
    direction: Direction,
    /// The selected partitions that have no leader or did not respond.
    pub(super) unavailable: Vec<i32>,
}

impl Selection {
    pub(super) async fn of(cx: &Context, topic: &TopicDescription) -> Result<Selection> {
        // An empty topic is never fetched from, so the broker would not reject the caller.
        if !cx.permits(AclOperation::Read, ResourceType::Topic, &topic.name) {
            return Err(PageError::Denied(
                "Viewing records requires the Read permission on the topic.".to_owned(),
            ));
        }
        let only: Option<i32> = cx.params.optional_number("partition")?;
        let mut partitions = topic.partitions.clone();
        partitions.retain(|info| only.is_none_or(|only| only == info.partition));
        if partitions.is_empty() {
            return Err(PageError::NotFound(
                "The topic has no such partition.".to_owned(),
            ));
        }
        let mut ranges = scan::log_ranges(cx, &topic.name, &available(&partitions)).await?;
        let indexes = partitions.iter().map(|info| info.partition);
        let mut unavailable: Vec<_> = indexes
            .filter(|index| !ranges.contains_key(index))
            .collect();
        let from = cx.params.get("from");
        if from == "offset" {
            let offset: i64 = cx.params.number("offset")?;
            for range in ranges.values_mut() {
                range.start = offset.clamp(range.start, range.end);
            }
        } else if from == "time" {
            unavailable.extend(start_at_time(cx, &topic.name, &mut ranges).await?);
        }
        let direction = if from.is_empty() {
            Direction::NewestFirst
        } else {
            Direction::OldestFirst
        };
        Ok(Selection {
            ranges,
            direction,
            unavailable,
        })
    }

    /// Removes the offsets that earlier pages have covered.
    fn continue_at(&mut self, cursor: &Cursor) {
        self.ranges.retain(|index, range| {
            let Some(position) = cursor.get(index) else {
                return false;
            };
            let position = (*position).clamp(range.start, range.end);
            match self.direction {
                Direction::OldestFirst => range.start = position,
                Direction::NewestFirst => range.end = position,
            }
            true
        });
    }
}

/// Starts each range at the `time` parameter. Returns the partitions whose lookup failed.
async fn start_at_time(cx: &Context, topic: &str, ranges: &mut Ranges) -> Result<Vec<i32>> {
    let spec = OffsetSpec::ForTimestamp(cx.params.time("time")?);
    let request = ranges
        .keys()
        .map(|index| (TopicPartition::new(topic, *index), spec));
    let mut failed = Vec::new();
    for (partition, listed) in cx
        .admin()?
        .list_offsets(request.collect(), Default::default())
        .await?
    {
        if listed.is_err() {
            failed.push(partition.partition);
        }
        if let Some(range) = ranges.get_mut(&partition.partition) {
            let offset = listed.ok().and_then(|listed| listed.offset);
            range.start = offset.map_or(range.end, |offset| offset.0.clamp(range.start, range.end));
        }
    }
    Ok(failed)
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let body = match results(cx, &topic).await {
        Err(error @ PageError::Denied(_)) => widgets::error_notice(&error),
        results => html! { section.card {
            (controls(cx, &topic))
            (results.unwrap_or_else(|error| widgets::error_notice(&error)))
        } },
    };
    Ok(tabbed(cx, &topic, body))
}

fn controls(cx: &Context, topic: &TopicDescription) -> Markup {
    html! { form.toolbar role="search" {
        (widgets::hidden(cx, &["topic"]))
        (field(cx, "from", "Start at").select([("", "Newest"), ("oldest", "Oldest"), ("offset", "Offset"), ("time", "Time")]))
        (field(cx, "offset", "Offset").input("number"))
        (field(cx, "time", "Time (UTC)").input("datetime-local"))
        (field(cx, "partition", "Partition").select(partition_options(topic, "All")))
        (field(cx, "q", "Containing").input("search"))
        (field(cx, "in", "In").select([("", "Any part"), ("key", "Key"), ("value", "Value"), ("headers", "Headers")]))
        button { "Show" }
    } }
}

async fn results(cx: &Context, topic: &TopicDescription) -> Result<Markup> {
    let mut selection = Selection::of(cx, topic).await?;
    let ends: Cursor = selection
        .ranges
        .iter()
        .map(|(index, range)| (*index, range.end))
        .collect();
    let is_first_page = !cx.params.has("cursor");
    if !is_first_page {
        selection.continue_at(&scan::parse_cursor(cx.params.get("cursor"))?);
    }
    let scan = scan::scan(cx, &topic.name, selection.ranges, selection.direction, row).await?;
    let missing: Vec<_> = selection
        .unavailable
        .iter()
        .chain(&scan.timed_out)
        .map(i32::to_string)
        .collect();
    let rows = html! { @for row in &scan.items { (row) } };
    Ok(html! {
        div.statusbar {
            span #status role="status" { (summary(cx, &scan)) }
            @if is_first_page && selection.direction == Direction::NewestFirst {
                button.small #tail type="button" aria-pressed="false"
                    data-url=(cx.params.link_with("/topic/tail", &[("cursor", &scan::format_cursor(&ends))])) { "Live tail" }
            }
            a.button.small href=(cx.params.link_with("/topic/export", &[("cursor", "")]))
                title="Download all matching records as JSON Lines" { "Export" }
        }
        @if !missing.is_empty() {
            p.notice.warn { "These partitions are offline or did not respond: " (missing.join(", ")) "." }
        }
        div.records hidden[scan.items.is_empty()] {
            (table(&["Time (UTC)", "#Partition", "#Offset", "Key", "Value"], &rows))
        }
        @if scan.items.is_empty() { @if cx.params.has("q") {
            (widgets::empty("No matching records", &html! { @if scan.next.is_some() {
                "The search reached its limit. Continue to search further."
            } @else { "The search matches plain text and ignores ASCII case." } }))
        } @else {
            (widgets::empty("No records here", &html! { "Produce a record, or use the live tail to watch records arrive." }))
        } }
        @if let Some(next) = &scan.next { nav.pager aria-label="Pages" {
            a.button.small rel="next" href=(cx.link_with(&[("cursor", &scan::format_cursor(next))])) {
                @if cx.params.has("q") { "Continue search" }
                @else if selection.direction == Direction::NewestFirst { "Older records" } @else { "Newer records" }
            }
        } }
    })
}

fn summary(cx: &Context, scan: &Scan<Markup>) -> String {
    let shown = format::plural(scan.items.len(), "record");
    if !cx.params.has("q") {
        return shown;
    }
    let rest = if scan.next.is_some() {
        "more remain"
    } else {
        "search complete"
    };
    let searched = format::count(scan.records_read);
    format!(
        "{shown} shown of {searched} searched ({}); {rest}",
        format::bytes(scan.bytes_read as u64)
    )
}

/// Renders a record as a table row without line breaks, which the live tail relies on.
pub(super) fn row(record: &ConsumerRecord) -> Markup {
    let target = link(
        "/topic/record",
        &[
            ("topic", &record.topic),
            ("partition", &record.partition.to_string()),
            ("offset", &record.offset.to_string()),
        ],
    );
    let decoded = record_text::decode_internal(record);
    let (key, value) = match &decoded {
        Some((key, value)) => (Some(key.as_bytes()), value.as_deref().map(str::as_bytes)),
        None => (record.key.as_deref(), record.value.as_deref()),
    };
    html! { tr {
        td { a href=(target) { (format::exact_time(record.timestamp)) } }
        td.number data-label="Partition" { (record.partition) }
        td.number data-label="Offset" { (record.offset) }
        td.key { (preview(key, 80)) }
        td.value { (preview(value, 300)) }
    } }
}

pub(super) fn preview(bytes: Option<&[u8]>, bytes_max: usize) -> Markup {
    html! { @match bytes.map(|bytes| (bytes, record_text::as_text(bytes))) {
        None => span.muted { "null" },
        Some(([], _)) => span.muted { "empty" },
        Some((_, Some(text))) => code { (record_text::preview(text, bytes_max)) },
        Some((bytes, None)) => {
            span.muted { "hex " }
            code { (record_text::hex(&bytes[..bytes.len().min(bytes_max / 3)])) @if bytes.len() > bytes_max / 3 { "…" } }
        },
    } }
}
