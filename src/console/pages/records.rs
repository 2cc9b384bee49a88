//! The record browser: the newest records of a topic, or those from an offset or a time.

use maud::{Html, html};
use tokio::time::Instant;

use super::topics::{available, partition_options, tabbed};
use crate::context::Context;
use crate::displayed::{Content, Displayed};
use crate::error::{PageError, Result};
use crate::layout::Page;
use crate::params::link;
use crate::range_reader::{Ranges, Status, log_ranges};
use crate::record_filter::Filter;
use crate::scan::{self, Cursor, Direction, PAGE_RECORDS, READ_TIME, Scan};
use crate::widgets::{self, Tone, badge, field, table};
use crate::{format, record_filter, record_text};
use milena_client::{OffsetSpec, TopicDescription};
use milena_security::acl::{AclOperation, ResourceType};
use milena_toolkit::export::Fields;
use milena_wire::CollectTree as _;
use milena_wire::model::{TopicPartition, shown};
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
        let isolation = record_filter::isolation(cx);
        let mut ranges = log_ranges(cx, &topic.name, &available(&partitions), isolation).await?;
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

    /// Scans the page that follows the `cursor` parameter, or precedes the `before` parameter.
    /// Also returns the position before which the previous page ends.
    ///
    /// In both parameters, a partition without a position is at its first record.
    async fn scan_page(
        &self,
        cx: &Context,
        filter: &Filter,
        fields: Option<&Fields>,
    ) -> Result<(Scan<Html>, Option<Cursor>)> {
        let before: Cursor = scan::parse_cursor(cx.params.get("before"))?;
        if !before.is_empty() {
            let mut scan = self
                .scan(cx, filter, fields, &before, self.direction.reversed())
                .await?;
            // Without earlier matches, the first page is shown.
            if !scan.items.is_empty() || scan.next.is_some() {
                scan.items.reverse();
                let previous = scan.next.replace(before);
                return Ok((scan, previous));
            }
        }
        let mut start: Cursor = scan::parse_cursor(cx.params.get("cursor"))?;
        let previous = Some(start.clone()).filter(|start| !start.is_empty());
        if start.is_empty() && self.direction == Direction::NewestFirst {
            let all = self.ranges.keys().chain(&self.unavailable);
            start.extend(all.map(|index| (*index, i64::MAX)));
        }
        Ok((
            self.scan(cx, filter, fields, &start, self.direction)
                .await?,
            previous,
        ))
    }

    /// A partition that is unavailable keeps its position for the next page.
    async fn scan(
        &self,
        cx: &Context,
        filter: &Filter,
        fields: Option<&Fields>,
        start: &Cursor,
        direction: Direction,
    ) -> Result<Scan<Html>> {
        let mut ranges = self.ranges.clone();
        for (index, range) in &mut ranges {
            *range = direction.rest_of(range, start.get(index).copied().unwrap_or(0));
        }
        let row = async |cx: &Context, record: &ConsumerRecord, status| {
            row(cx, record, status, fields).await
        };
        let mut scan = scan::scan(cx, filter, ranges, direction, PAGE_RECORDS, row).await?;
        if let Some(next) = &mut scan.next {
            next.retain(|index, position| *position > self.ranges[index].start);
            next.extend(
                self.unavailable
                    .iter()
                    .filter_map(|it| start.get_key_value(it)),
            );
        }
        Ok(scan)
    }

    /// Returns how many percent of the offsets come before `next` in the order of the search.
    fn percent_before(&self, next: &Cursor) -> i64 {
        let length = |range: &std::ops::Range<i64>| range.end - range.start;
        let rest = self.ranges.iter().map(|(index, range)| {
            length(
                &self
                    .direction
                    .rest_of(range, next.get(index).copied().unwrap_or(0)),
            )
        });
        let all: i64 = self.ranges.values().map(length).sum();
        (all - rest.sum::<i64>()).saturating_mul(100) / all.max(1)
    }
}

/// Starts each range at the `time` parameter. Returns the partitions whose lookup failed.
async fn start_at_time(cx: &Context, topic: &str, ranges: &mut Ranges) -> Result<Vec<i32>> {
    let spec = OffsetSpec::ForTimestamp(cx.params.time("time", cx.now())?);
    let request = ranges
        .keys()
        .map(|index| (TopicPartition::new(topic, *index), spec));
    let mut failed = Vec::new();
    for (partition, listed) in cx
        .admin()?
        .list_offsets(request.collect_tree(), Default::default())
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

fn controls(cx: &Context, topic: &TopicDescription) -> Html {
    html! { form.toolbar #search role="search" {
        (widgets::hidden(cx, &["topic"]))
        (field(cx, "from", "Start at").select([("", "Newest"), ("oldest", "Oldest"), ("offset", "Offset"), ("time", "Time")]))
        (field(cx, "offset", "Offset").input("number"))
        (widgets::time_field(cx))
        (field(cx, "partition", "Partition").select(partition_options(topic, "All")))
        (field(cx, "q", "Containing").input("search"))
        (field(cx, "in", "In").select([("", "Any part"), ("key", "Key"), ("value", "Value"), ("headers", "Headers")]))
        div.conditions {
            (field(cx, "field", "Filter").example("key = customer-4 and (total > 5 or not paid = true)").input("search"))
            (field(cx, "header", "Header").example("source = web").input("search"))
            (field(cx, "fields", "Only these fields").example("key, customer.id").input("search"))
        }
        div.conditions {
            label.check title="Consider only the latest committed record of each key" {
                input type="checkbox" name="latest" checked[cx.params.has("latest")]; "Latest of each key"
            }
            label.check title="Show what a read_committed consumer receives" {
                input type="checkbox" name="committed" checked[cx.params.has("committed")]; "Committed only"
            }
            button { "Show" }
        }
    } }
}

async fn results(cx: &Context, topic: &TopicDescription) -> Result<Html> {
    let selection = Selection::of(cx, topic).await?;
    let mut filter = Filter::of(cx)?;
    if cx.params.has("latest") {
        let _permit = cx.state.scans.acquire().await;
        filter
            .find_latest(cx, &selection.ranges, Instant::now() + READ_TIME)
            .await?;
    }
    let fields = record_filter::fields(cx)?;
    let (scan, previous) = selection.scan_page(cx, &filter, fields.as_ref()).await?;
    let ends = selection
        .ranges
        .iter()
        .map(|(index, it)| (*index, it.end))
        .collect_tree();
    let missing = [&selection.unavailable[..], &scan.timed_out].concat();
    let tail = cx.params.link_with(
        "/topic/tail",
        &[("cursor", &scan::format_cursor(&ends)), ("before", "")],
    );
    let is_live = previous.is_none()
        && selection.direction == Direction::NewestFirst
        && !cx.params.has("latest");
    let rows = html! { @for row in &scan.items { (row) } };
    Ok(html! {
        (status_bar(cx, &summary(cx, &selection, &scan), is_live.then_some(&tail)))
        @if filter.has_met_dead_letter.get() && cx.is_writable() { p.notice.plain {
            "These are dead letters. "
            a href=(link("/topic/redrive", &[("topic", &topic.name), ("field", cx.params.get("field")), ("q", cx.params.get("q"))])) { "Send them back" }
        } }
        @for note in filter.notes().into_iter().chain(fields.iter().flat_map(Fields::notes)) { p.notice.warn { (note) } }
        @if !missing.is_empty() {
            p.notice.warn { "The records of " (format::numbered("partition", &missing)) " are not shown, because no leader responded." }
        }
        @if scan.undecoded > 0 {
            p.notice.warn { "The search read " (format::plural(scan.undecoded, "record")) " as bytes, because the schema is unknown, not permitted or does not match." }
        }
        div.records hidden[scan.items.is_empty()] {
            (table(&["Time (UTC)", "#Partition", "#Offset", "Key", "Value"], &rows))
        }
        @if scan.items.is_empty() { @if record_filter::is_set(cx) {
            (widgets::empty("No matching records", &html! { @if scan.next.is_some() {
                "Only a part of the topic was searched. Continue to search further."
            } @else {
                "Text is found in any case. A condition compares with = != < <= > >=, or finds text with ~. Combine conditions with and, or, not and parentheses."
            } }))
        } @else if missing.is_empty() {
            (widgets::empty("No records here", &html! { "Produce a record, or use the live tail to watch records arrive." }))
        } }
        (pager(cx, selection.direction, previous, scan.next))
    })
}

/// Its buttons submit the search form, so that they use the filter as it is typed.
fn status_bar(cx: &Context, summary: &str, tail: Option<&str>) -> Html {
    let formats = [
        ("", "JSON, as stored"),
        ("decoded-json", "JSON, decoded"),
        ("csv", "CSV"),
    ];
    html! { div.statusbar {
        span #status role="status" { (summary) }
        @if let Some(url) = tail { button.small #tail type="button" aria-pressed="false" data-url=(url) { "Live tail" } }
        button.small #count form="search" formaction="/topic/count" title="Count all matching records" { "Count" }
        select #format name="format" form="search" aria-label="Format of the export" { @for (value, label) in formats {
            option value=(value) selected[value == cx.params.get("format")] { (label) }
        } }
        button.small form="search" formaction="/topic/export" title="Download all matching records" { "Export" }
    } }
}

fn pager(
    cx: &Context,
    direction: Direction,
    previous: Option<Cursor>,
    next: Option<Cursor>,
) -> Html {
    let label = |direction| match direction {
        Direction::NewestFirst => "Older records",
        Direction::OldestFirst => "Newer records",
    };
    let to =
        |name, other, cursor| cx.link_with(&[(name, &scan::format_cursor(cursor)), (other, "")]);
    html! { @if previous.is_some() || next.is_some() { nav.pager aria-label="Pages" {
        @if let Some(previous) = &previous {
            a.button.small rel="prev" href=(to("before", "cursor", previous)) { (label(direction.reversed())) }
        }
        @if let Some(next) = &next { a.button.small rel="next" href=(to("cursor", "before", next)) {
            @if record_filter::is_set(cx) { "Continue search" } @else { (label(direction)) }
        } }
    } } }
}

fn summary(cx: &Context, selection: &Selection, scan: &Scan<Html>) -> String {
    let shown = format::plural(scan.items.len(), "record");
    if !record_filter::is_set(cx) {
        return shown + " shown";
    }
    let rest = match &scan.next {
        Some(next) => format!(
            "more remain after {}% of the records",
            selection.percent_before(next)
        ),
        None => "search complete".to_owned(),
    };
    let searched = format::count(scan.records_read);
    format!(
        "{shown} shown of {searched} searched ({}); {rest}",
        format::bytes(scan.bytes_read as u64)
    )
}

/// Returns a link to a route about one record.
pub(super) fn record_url(path: &str, topic: &str, partition: i32, offset: i64) -> String {
    let partition = partition.to_string();
    link(
        path,
        &[
            ("topic", topic),
            ("partition", &partition),
            ("offset", &offset.to_string()),
        ],
    )
}

/// Returns the tone, the label and the explanation of a record that is not committed.
pub(super) fn describe(status: Status) -> Option<(Tone, &'static str, &'static str)> {
    Some(match status {
        Status::Committed => return None,
        Status::Aborted => (
            Tone::Bad,
            "Aborted",
            "Its transaction was aborted, so read_committed consumers skip it.",
        ),
        Status::Uncommitted => (
            Tone::Warn,
            "Uncommitted",
            "Its transaction is still open, and may be aborted.",
        ),
        Status::HeldBack => (
            Tone::Plain,
            "Held back",
            "It follows an open transaction, for which read_committed consumers wait. If it has a transaction of its own, that outcome shows afterwards.",
        ),
    })
}

/// Renders a record as a table row without line breaks, which the live tail relies on.
pub(super) async fn row(
    cx: &Context,
    record: &ConsumerRecord,
    status: Status,
    fields: Option<&Fields>,
) -> Html {
    let target = record_url(
        "/topic/record",
        &record.topic,
        record.partition,
        record.offset.0,
    );
    let mut displayed = Displayed::of(cx, record).await;
    if let Some(fields) = fields {
        let object = fields.object(&displayed.view(record));
        displayed.value.bytes = Some(object.unwrap_or_else(|error| error.to_string()).into());
    }
    let Displayed { key, value } = displayed;
    html! { tr.aborted[status == Status::Aborted].undecided[!status.is_final()] data-record={ (record.partition) "." (record.offset) } {
        td {
            button.expand type="button" aria-expanded="false" aria-label="Details" {}
            a href=(target) { (format::exact_time(record.timestamp)) }
        }
        td.number data-label="Partition" { (record.partition) }
        td.number data-label="Offset" { (record.offset) }
        td.key { (cell(&key, 80)) }
        td.value {
            @if let Some((tone, label, meaning)) = describe(status) { span title=(meaning) { (badge(tone, label)) } " " }
            (cell(&value, 300))
        }
    } }
}

fn cell(content: &Content, bytes_max: usize) -> Html {
    html! {
        @if let Some(problem) = &content.problem { span title=(shown(problem)) { (badge(Tone::Plain, "Not decoded")) } " " }
        (preview(content.bytes.as_deref(), bytes_max))
    }
}

pub(super) fn preview(bytes: Option<&[u8]>, bytes_max: usize) -> Html {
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
