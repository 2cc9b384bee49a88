//! Resetting a group's offsets. The preview's form carries the exact offsets that are committed.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::group_parts::{is_share, url};
use super::groups;
use crate::context::Context;
use crate::error::{PageError, Result, all_applied};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, field, table};
use milena_client::offset_reset::{ResetError, ResetTarget};
use milena_client::{OffsetAndMetadata, OffsetSpec};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition};

pub(crate) async fn form(cx: &Context) -> Result<Page> {
    let group = groups::describe(cx).await?;
    let committed = groups::committed(cx, &group).await?;
    let topics: BTreeSet<&str> = committed
        .keys()
        .map(|partition| &*partition.topic)
        .chain(cx.params.all("topic").filter(|topic| !topic.is_empty()))
        .collect_tree();
    let topics = [("", "All topics")]
        .into_iter()
        .chain(topics.into_iter().map(|topic| (topic, topic)));
    let targets = [
        ("earliest", "Earliest"),
        ("latest", "Latest"),
        ("time", "Time"),
        ("offset", "Offset"),
        ("shift", "Shift"),
    ];
    let is_empty = group.state == "Empty";
    let body = html! {
        @if !is_empty { p.notice.warn { "The group has active members. Stop its consumers before you reset its offsets." } }
        section.card {
            form.toolbar {
                (widgets::hidden(cx, &["group"]))
                (field(cx, "topic", "Topic").select(topics))
                (field(cx, "partition", "Partition").example("All").input("number"))
                (field(cx, "to", "Reset to").select(targets))
                (widgets::time_field(cx))
                (field(cx, "offset", "Offset").input("number"))
                (field(cx, "shift", "Records (negative rewinds)").input("number"))
                button { "Preview" }
            }
            @if committed.is_empty() && !cx.params.has("partition") {
                (widgets::empty("No offsets to reset", &html! { "The group has not committed any offsets." }))
            } @else if cx.params.has("to") {
                (preview(cx, &committed, is_empty).await.unwrap_or_else(|error| widgets::error_notice(&error)))
            } @else {
                (widgets::empty("Choose a position", &html! { "You will see the new offsets before anything is changed." }))
            }
        }
    };
    Ok(Page::new("Reset offsets", body).parent(&group.group_id, url(cx, "/group")))
}

fn target(cx: &Context) -> Result<ResetTarget> {
    Ok(match cx.params.get("to") {
        "earliest" => ResetTarget::Lookup(OffsetSpec::Earliest),
        "latest" => ResetTarget::Lookup(OffsetSpec::Latest),
        "time" => ResetTarget::Lookup(OffsetSpec::ForTimestamp(cx.params.time("time", cx.now())?)),
        "offset" => ResetTarget::Offset(Offset(cx.params.number("offset")?)),
        "shift" => ResetTarget::Shift(cx.params.number("shift")?),
        _ => return Err(PageError::invalid("Choose the position to reset to.")),
    })
}

/// A single partition can be selected although the group has no offset for it.
fn selected(
    cx: &Context,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeSet<TopicPartition>> {
    let topic = cx.params.get("topic");
    let of_topic = committed
        .keys()
        .filter(|partition| topic.is_empty() || *partition.topic == *topic);
    let Some(index) = cx.params.optional_number("partition")? else {
        return Ok(of_topic.cloned().collect_tree());
    };
    let mut topics: BTreeSet<&str> = of_topic.map(|partition| &*partition.topic).collect_tree();
    topics.extend(Some(topic).filter(|topic| !topic.is_empty()));
    match Vec::from_iter(topics)[..] {
        [topic] => Ok(BTreeSet::from([TopicPartition::new(topic, index)])),
        _ => Err(PageError::invalid("Choose the topic of the partition.")),
    }
}

async fn preview(
    cx: &Context,
    committed: &BTreeMap<TopicPartition, i64>,
    is_empty: bool,
) -> Result<Html> {
    let partitions = selected(cx, committed)?;
    let is_wide_shift = cx.params.get("to") == "shift" && partitions.len() > 1;
    let current = committed
        .iter()
        .map(|(partition, offset)| (partition.clone(), Offset(*offset)))
        .collect_tree();
    let plan = cx
        .admin()?
        .plan_offset_reset(partitions, &current, target(cx)?)
        .await;
    let plan = plan.map_err(|error| match error {
        ResetError::Client(error) | ResetError::Partition(_, error) => error.into(),
        ResetError::NotCommitted(_) => PageError::invalid(error.to_string()),
    })?;
    let rows = html! { @for (partition, offset) in &plan.offsets {
        @let current = committed.get(partition).copied();
        tr {
            td.wrap { (partition.topic) input type="hidden" name="commit" value={ (partition.topic) ":" (partition.partition) ":" (offset) }; }
            td.number { (partition.partition) }
            td.number { (current.map_or("–".to_owned(), format::count)) }
            td.number { strong { (format::count(offset)) } }
            td { @match current.map(|current| offset.0.saturating_sub(current)) {
                None => "Starts here",
                Some(0) => span.muted { "No change" },
                Some(change @ 1..) => { "Skips " (format::count(change)) },
                Some(change) => { "Rereads " (format::count(change.unsigned_abs())) },
            } }
        }
    } };
    Ok(html! { form method="post" {
        @if is_wide_shift { p.notice.warn { "The shift applies to each of these partitions. To skip one record, enter its partition." } }
        @if !plan.clamped.is_empty() {
            p.notice.plain { "The position is outside the log of " (format::plural(plan.clamped.len(), "partition")) ", so the nearest offset is used there." }
        }
        (table(&["Topic", "#Partition", "#Committed", "#New offset", "Effect"], &rows))
        div.pager { a.button href=(url(cx, "/group")) { "Cancel" } button.danger disabled[!is_empty] { "Reset offsets" } }
    } })
}

pub(crate) async fn commit(cx: &Context) -> Result<String> {
    let parse = |text: &str| {
        let mut parts = text.split(':');
        let partition = TopicPartition::new(parts.next()?, parts.next()?.parse().ok()?);
        let offset = parts.next()?.parse().ok().filter(|offset| *offset >= 0)?;
        Some((partition, Offset(offset)))
    };
    let offsets: Option<BTreeMap<_, _>> = cx.params.all("commit").map(parse).collect();
    let offsets = offsets.filter(|offsets| !offsets.is_empty());
    let offsets = offsets.ok_or_else(|| PageError::invalid("Preview the new offsets first."))?;
    cx.audit("commit", Vec::from_iter(cx.params.all("commit")).join(","));
    let group = groups::describe(cx).await?;
    if group.state != "Empty" {
        return Err(PageError::invalid(
            "The group has active members. Nothing was changed.",
        ));
    }
    let admin = cx.admin()?;
    all_applied(if is_share(&group) {
        admin
            .alter_share_group_offsets(&group.group_id, offsets)
            .await?
    } else {
        let commits = offsets
            .into_iter()
            .map(|(partition, offset)| (partition, OffsetAndMetadata::from(offset)));
        admin
            .alter_consumer_group_offsets(&group.group_id, commits.collect_tree())
            .await?
    })?;
    Ok(link(
        "/group",
        &[("group", &group.group_id), ("done", "reset")],
    ))
}
