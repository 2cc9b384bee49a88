//! The list of topics, and a topic's partitions and consumer groups.

use std::cmp::Reverse;

use maud::{Html, html};

use crate::activity::Load;
use crate::context::Context;
use crate::error::Result;
use crate::history::Subject;
use crate::host::TopicSummary;
use crate::layout::Page;
use crate::params::link;
use crate::range_reader::{Ranges, log_ranges};
use crate::widgets::{self, Tone, badge, stat, table};
use crate::{chart, format};
use milena_client::{IsolationLevel, TopicDescription, TopicPartitionInfo};
use milena_security::acl::{AclOperation, ResourceType};
use milena_telemetry::table_metrics::TableStatus;
use milena_wire::model::{TopicPartition, is_internal};

const READ_ONLY: &str = "Read-only mirror";
const COUNT_METHOD: &str = "counted by offsets, with transaction markers";

fn record_count(cx: &Context, topic: &str, partitions: usize, load: &Load) -> String {
    let records = load.records(partitions, cx.state.host.is_compacted(topic));
    records.describe(format::count)
}

pub(crate) fn list(cx: &Context) -> Page {
    let matches = widgets::search_filter(cx);
    let activity = cx.state.activity.borrow();
    let mut topics = cx.visible_topics();
    let sort = cx.params.get("sort");
    let shows_internal = cx.params.has("internal") || sort == "health";
    topics.retain(|topic| matches(&topic.name) && (shows_internal || !is_internal(&topic.name)));
    match sort {
        "size" => {
            topics.sort_by_cached_key(|topic| Reverse(activity.load(&topic.name).local_bytes))
        }
        "records" => topics.sort_by_cached_key(|topic| Reverse(activity.load(&topic.name).offsets)),
        "rate" => {
            topics.sort_by_cached_key(|topic| Reverse(activity.load(&topic.name).bytes_in as u64))
        }
        "health" => topics.sort_by_key(|topic| Reverse(topic.impaired_counts())),
        _ => {}
    }
    let (page, pager) = widgets::paginate(cx, &topics);
    let rows = html! { @for topic in page {
        @let load = activity.load(&topic.name);
        tr {
            td.wrap {
                (widgets::topic_link(&topic.name))
                @if cx.state.host.mirror_of(&topic.name).is_some() { " " (badge(Tone::Plain, READ_ONLY)) }
            }
            td { (health(topic)) }
            td.number { (format::count(topic.partitions)) }
            td.number { (topic.replication_factor) }
            td.number title=(COUNT_METHOD) { (record_count(cx, &topic.name, topic.partitions, &load)) }
            td.number { @if load.counted_partitions == 0 && load.local_bytes == 0 { "–" } @else { (format::bytes(load.local_bytes)) } }
            td.number { @if load.tiered_bytes == 0 { "–" } @else { (format::bytes(load.tiered_bytes)) } }
            td.number { (format::byte_rate(load.bytes_in)) }
            td.number { (format::byte_rate(load.bytes_out)) }
        }
    } };
    let options = html! {
        (widgets::sort_select(cx, &[("", "name"), ("records", "records"), ("size", "size"), ("rate", "traffic"), ("health", "health")]))
        label.check { input type="checkbox" name="internal" checked[shows_internal]; "Internal topics" }
    };
    let body = html! { section.card {
        (widgets::search(cx, "Search topics", &[], &options))
        @if !topics.is_empty() {
            (table(&["Topic", "Health", "#Partitions", "#Replicas", "#Records", "#Local", "#Tiered", "#In", "#Out"], &rows))
            (pager)
        } @else if cx.params.has("q") { (widgets::no_match()) } @else {
            (widgets::empty("No topics to show", &html! { "Topics that you are allowed to describe appear here as soon as they are created." }))
        }
    } };
    // An ACL on a name or prefix also allows creating topics, so the button is always offered.
    let actions = html! {
        @if cx.sees_cluster() { a.button href="/topics/deleted" { "Deleted topics" } }
        @if cx.is_writable() { a.button.primary href="/topics/create" { "Create topic" } }
    };
    Page::new("Topics", body)
        .subtitle(html! { (format::plural(topics.len(), "topic")) })
        .actions(actions)
        .live()
}

fn health(topic: &TopicSummary) -> Html {
    match topic.impaired_counts() {
        (0, 0) => badge(Tone::Good, "Healthy"),
        (0, count) => badge(Tone::Warn, format_args!("{count} under-replicated")),
        (count, _) => badge(Tone::Bad, format_args!("{count} offline")),
    }
}

/// Creates a page with the heading and tabs of a topic.
pub(super) fn tabbed(cx: &Context, topic: &TopicDescription, body: Html) -> Page {
    let to = |path| link(path, &[("topic", &topic.name)]);
    let offers =
        |operation| !topic.is_internal && cx.offers(operation, ResourceType::Topic, &topic.name);
    let mirror = cx.state.host.mirror_of(&topic.name);
    let offers_change = |operation| mirror.is_none() && offers(operation);
    let actions = html! {
        @if offers(AclOperation::Alter) || offers(AclOperation::Delete) { details.menu {
            summary.button { "Manage" }
            div {
                @if offers_change(AclOperation::Alter) { a href=(to("/topic/add-partitions")) { "Add partitions" } }
                @if cx.offers_on_cluster(AclOperation::Alter) { a href=(to("/balance/replicate")) { "Replication factor" } }
                @if offers_change(AclOperation::Delete) { a.destructive href=(to("/topic/delete-records")) { "Delete records" } }
                @if offers(AclOperation::Delete) { a.destructive href=(to("/topic/delete")) { "Delete topic" } }
            }
        } }
        @if offers_change(AclOperation::Write) { a.button.primary href=(to("/topic/produce")) { "Produce record" } }
    };
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |partition| partition.replicas.len());
    Page::new(&topic.name, body)
        .subtitle(html! {
            (format::plural(topic.partitions.len(), "partition")) " · replication factor " (replicas)
            @if let Some(mirror) = &mirror {
                " · " (badge(Tone::Plain, READ_ONLY)) " until " a href="/mirrors" { (widgets::name(mirror)) } " promotes it"
            }
        })
        .actions(actions)
        .tabs(vec![
            ("Overview", to("/topic")),
            ("Records", to("/topic/records")),
            ("Groups", to("/topic/groups")),
            ("Configuration", to("/topic/configs")),
        ])
}

/// Creates a page below the topic in the `topic` parameter.
pub(super) fn subpage(cx: &Context, title: &str, body: Html) -> Page {
    Page::new(title, body).parent(cx.params.get("topic"), url(cx, "/topic"))
}

/// Returns a link to a page of the topic in the `topic` parameter.
pub(super) fn url(cx: &Context, path: &str) -> String {
    link(path, &[("topic", cx.params.get("topic"))])
}

/// Returns the options of a partition selector. The first option has the empty value.
pub(super) fn partition_options(topic: &TopicDescription, first: &str) -> Vec<(String, String)> {
    let partitions = topic
        .partitions
        .iter()
        .map(|info| (info.partition.to_string(), info.partition.to_string()));
    [(String::new(), first.to_owned())]
        .into_iter()
        .chain(partitions)
        .collect()
}

/// Returns the indexes of the partitions that have a leader.
pub(super) fn available(partitions: &[TopicPartitionInfo]) -> Vec<i32> {
    partitions
        .iter()
        .filter(|info| info.leader.is_some())
        .map(|info| info.partition)
        .collect()
}

pub(crate) async fn partitions(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let (page, pager) = widgets::paginate(cx, &topic.partitions);
    let ranges = log_ranges(
        cx,
        &topic.name,
        &available(page),
        IsolationLevel::ReadUncommitted,
    )
    .await
    .unwrap_or_default();
    let may_reassign = cx.offers_on_cluster(AclOperation::Alter);
    let rows = html! { @for info in page {
        @let partition = TopicPartition::new(topic.name.as_str(), info.partition);
        @let to = |path| widgets::partition_url(path, &partition);
        tr {
            td { (info.partition) }
            td { @match info.leader { Some(leader) => { "Broker " (leader) }, None => (badge(Tone::Bad, "Offline")) } }
            td { (format::broker_ids(&info.replicas)) }
            td { (format::broker_ids(&info.isr)) @if info.isr.len() < info.replicas.len() { " " (badge(Tone::Warn, "Under-replicated")) } }
            @match ranges.get(&info.partition) {
                Some(range) => { td.number { (format::count(range.start)) } td.number { (format::count(range.end)) } },
                None => { td.number { "–" } td.number { "–" } },
            }
            td.links {
                a href=(to("/topic/records")) { "Records" }
                a href=(to("/topic/why")) { "Why" }
                @if may_reassign { a href=(to("/reassignments/start")) { "Reassign" } }
            }
        }
    } };
    let history = cx.state.history(Subject::Topic(topic.name.clone())).await;
    let series = history.throughput(cx.state.activity.borrow().load(&topic.name).throughput());
    let headings = [
        "Partition",
        "Leader",
        "Replicas",
        "ISR",
        "#Start offset",
        "#End offset",
        "",
    ];
    let body = html! {
        (stats(cx, &topic, &ranges))
        @if let Some(status) = cx.state.host.table(&topic.name) { (iceberg_table(status.await)) }
        @if series.is_active() { (chart::throughput(&series, cx.now())) (chart::omissions(&history)) }
        (widgets::card("Partitions", &html! { (table(&headings, &rows)) (pager) }))
    };
    Ok(tabbed(cx, &topic, body).live())
}

fn iceberg_table(status: Option<TableStatus>) -> Html {
    let state = match &status {
        None => badge(Tone::Warn, "Unknown"),
        Some(TableStatus {
            failure: Some(_), ..
        }) => badge(Tone::Bad, "Failing"),
        Some(TableStatus { location: None, .. }) => badge(Tone::Plain, "Starting"),
        Some(_) => badge(Tone::Good, "Running"),
    };
    let status = status.unwrap_or_default();
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "–".to_owned());
    let row = html! { tr {
        td { (state) @if let Some(failure) = &status.failure { " " (format::sentence(failure)) } }
        td { (widgets::name(or_unknown(status.location))) }
        td { (or_unknown(status.committed_at.map(format::time))) }
        td.number { (or_unknown(status.lag.map(format::count))) }
    } };
    widgets::card(
        "Iceberg table",
        &table(&["State", "Location", "Last commit", "#Lag"], &row),
    )
}

/// `ranges` are newer than the last sample, but cover only one page of partitions.
fn stats(cx: &Context, topic: &TopicDescription, ranges: &Ranges) -> Html {
    let mut load = cx.state.activity.borrow().load(&topic.name);
    if ranges.len() == topic.partitions.len() {
        load.offsets = ranges
            .values()
            .map(|it| it.end - it.start)
            .fold(0, i64::saturating_add);
        load.counted_partitions = ranges.len();
    }
    html! { dl.stats {
        (stat("Records", record_count(cx, &topic.name, topic.partitions.len(), &load), COUNT_METHOD))
        (stored(&load))
        (stat("In", format::byte_rate(load.bytes_in), format_args!("{} records/s", format::compact(load.records_in))))
        (stat("Out", format::byte_rate(load.bytes_out), "to consumers"))
    } }
}

pub(super) fn stored(load: &Load) -> Html {
    let tiered = match load.tiered_bytes {
        0 => "before replication".to_owned(),
        bytes => format!("and {} tiered", format::bytes(bytes)),
    };
    stat("Stored", format::bytes(load.local_bytes), tiered)
}

pub(crate) async fn consumers(cx: &Context) -> Result<Page> {
    let topic = cx.topic().await?;
    let activity = cx.state.activity.borrow();
    let lags: Vec<_> = activity
        .groups
        .values()
        .flatten()
        .filter(|lag| lag.topic == topic.name)
        .filter(|lag| cx.permits(AclOperation::Describe, ResourceType::Group, &lag.group))
        .collect();
    let (page, pager) = widgets::paginate(cx, &lags);
    let rows = html! { @for lag in page { tr {
        td.wrap { (widgets::group_link(&lag.group)) }
        (super::lag::cells(Some(lag.lag)))
    } } };
    let body = html! { section.card { @if lags.is_empty() {
        (widgets::empty("No groups consume this topic", &html! { "A group appears here shortly after it subscribes or commits an offset." }))
    } @else { (table(&[&["Group"], &super::lag::HEADINGS[..]].concat(), &rows)) (pager) } } };
    Ok(tabbed(cx, &topic, body).live())
}
